//! The labels that name the host of a stream.

/// In order of preference. The web UI has a copy, and the names of known hosts are stored, so the order must not change.
pub const HOST_LABELS: [&str; 11] = [
    "host",
    "hostname",
    "host_name",
    "node_name",
    "nodename",
    "k8s_node_name",
    "instance",
    "node",
    "machine",
    "pod",
    "server",
];

/// Those that are sure enough to name a machine that it can be reported as silent. The others only label rows.
pub const MONITORED_HOST_LABELS: &[&str] = HOST_LABELS.split_at(7).0;
