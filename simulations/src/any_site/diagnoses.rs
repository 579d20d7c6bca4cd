//! A small site for each fault, with what `doctor` must say about it. `site/doctor.rs` checks that.

use clap::ValueEnum;

use super::plan::Action;

const SINGLE: &str = "nodes = 1";
const PAIR: &str = "nodes = 2\n[config]\n'cluster.replication_factor' = '2'";
const TRIO: &str = "nodes = 3";
const FORGETFUL: &str = "nodes = 3\n[config]\n'cluster.forget_after' = '30s'";
const EXPIRING: &str = "nodes = 3\n[config]\n'limits.retention_period' = '30d'";
const EVICTING: &str = "nodes = 1\n[config]\n'disk.retention_percent' = '70'";
const REFUSING: &str = "nodes = 1\n[config]\n'disk.refuse_percent' = '75'";
const SHARED: &str = "nodes = 3\nshared_store = true";
const COLD: &str = "nodes = 3\ncold_store = true\nold_days = 2";

/// The name and the site file of each case.
pub fn diagnosed_sites() -> Vec<(String, String)> {
    let mut sites: Vec<(String, String)> = Vec::new();

    for &action in Action::value_variants() {
        for value in action.values() {
            for (diagnosis, layout, steps) in cases(action, value) {
                let file = format!("steps = [{steps}]\n[layout]\ndiagnosis = '{diagnosis}'\n{layout}\n");
                sites.push((format!("{action}/{value}/{diagnosis}"), file));
            }
        }
    }
    sites
}

/// The diagnosis, the layout and the steps of each case. `doctor` runs on the first node.
fn cases(action: Action, value: &str) -> Vec<(&'static str, &'static str, String)> {
    let step = |nodes: &str, length: &str, wait: &str| {
        format!(
            "{{ action = '{action}', value = '{value}', nodes = [{nodes}], length = '{length}', wait = '{wait}' }}"
        )
    };
    let after = |first: &str, step: String| format!("{{ action = '{first}' }}, {step}");
    let lasting = |nodes: &str| step(nodes, "100s", "40s");
    let brief = |nodes: &str| step(nodes, "10s", "20s");
    let (store_finding, store) =
        if value == "cold" { ("store_unavailable", COLD) } else { ("chunk_store_unavailable", SHARED) };

    match action {
        Action::Outage | Action::PowerCut if value == "never" => {
            vec![
                ("forgotten_node", FORGETFUL, step("2", "1s", "70s")),
                ("node_down", TRIO, step("2", "1s", "30s")),
            ]
        }
        Action::Crash | Action::Outage | Action::Stop | Action::PowerCut | Action::Shutdown => {
            vec![("node_down", TRIO, step("2", "1h", "30s"))]
        }
        Action::Pause => vec![("node_down", TRIO, lasting("2"))],
        Action::Partition => vec![("node_down", TRIO, lasting("2")), ("isolated_node", TRIO, lasting("0"))],
        Action::BlockedPair => vec![
            ("broken_link", TRIO, step("1, 2", "100s", "50s")),
            ("broken_link", TRIO, step("0, 2", "100s", "50s")),
        ],
        Action::SwitchedOff => vec![("retention_paused", EXPIRING, step("", "10d", "30s"))],
        Action::WrongClock => vec![("clock_skew", EXPIRING, lasting("2"))],
        Action::DiskFull => vec![("wal_failing", TRIO, lasting("2")), ("wal_failing", SINGLE, lasting(""))],
        Action::HungDisk => vec![("node_stuck", TRIO, lasting("2")), ("node_stuck", SINGLE, lasting(""))],
        Action::LargeFile => vec![
            ("eviction_stopped", EVICTING, step("", "100s", "70s")),
            ("disk_full", REFUSING, step("", "50s", "30s")),
        ],
        Action::StoreOut | Action::StoreHangs => vec![(store_finding, store, step("", "4m", "90s"))],
        Action::StoreUnmounted => {
            let steps = format!("{}, {{ action = 'crash', wait = '30s' }}", step("", "100s", "1s"));
            vec![(if value == "cold" { store_finding } else { "store_empty" }, store, steps)]
        }
        Action::Rot if value == "pack" => {
            vec![("damaged_pack", SINGLE, after("backup", brief(""))), ("heals", PAIR, brief("1"))]
        }
        Action::ReplaceDisk => {
            let single_copies =
                "nodes = 2\n[config]\n'cluster.replication_factor' = '1'\n'cluster.write_acks' = '1'";
            vec![
                ("heals", PAIR, brief("1")),
                ("lost_days", single_copies, after("backup", step("1", "2s", "60s"))),
            ]
        }
        Action::Leave => vec![("too_few_nodes", TRIO, brief("2"))],

        // A clone refuses to start, and slow requests still succeed.
        Action::Clone | Action::SlowDisk | Action::BadNetwork => {
            vec![("nothing", PAIR, step("1", "40s", "20s"))]
        }
        // The node retries, restarts, rebuilds the file or fetches it from a replica.
        Action::DiskError | Action::ReadError | Action::Rot => vec![("heals", PAIR, brief("1"))],
        Action::StoreSlow => vec![("heals", store, brief(""))],
        Action::Revert => {
            vec![("heals", PAIR, format!("{{ action = 'take-image', wait = '20s' }}, {}", brief("")))]
        }
        // An eviction is intended.
        Action::Burst => {
            vec![("nothing", "nodes = 3\nold_days = 3\ndisk_limit = 'size_max'", step("", "0s", "90s"))]
        }

        // These are not faults. Every run checks that `doctor` is content after them.
        Action::LateLines
        | Action::Join
        | Action::ChangeSetting
        | Action::ChangeStore
        | Action::DeleteLines
        | Action::Backup
        | Action::Restore
        | Action::Migrate
        | Action::RestoreDrill
        | Action::TakeImage
        | Action::RotateKey
        | Action::Settle
        | Action::Reimport
        | Action::JoinWithLogs
        | Action::SteadyState
        | Action::TestCopy => Vec::new(),
    }
}
