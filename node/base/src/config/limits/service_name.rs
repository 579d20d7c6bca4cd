//! `discover_service_name`: the default labels from which `service_name` is derived.

/// Labels that Loki looks at by default, in order.
pub const DEFAULT_SOURCES: [&str; 13] = [
    "service",
    "app",
    "application",
    "app_name",
    "name",
    "app_kubernetes_io_name",
    "container",
    "container_name",
    "k8s_container_name",
    "component",
    "workload",
    "job",
    "k8s_job_name",
];
