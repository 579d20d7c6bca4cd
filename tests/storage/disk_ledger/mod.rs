//! Seeded workloads with real processes on small file systems. After each step, the free space, the open files and the
//! stored days are compared with what the test has done, and each search is compared with a ledger of the lines.
//!
//! `DISK_LEDGER_SEEDS=7,8` replaces the fixed seeds, and `DISK_LEDGER_WITHOUT=Search,Restart` leaves out kinds of steps.
//! A seed fixes the steps and the lines, but not the timing.

/// Which days a node may evict, and which it must.
mod eviction;
/// The lines that must exist.
mod ledger;
/// The steps of a seed.
mod plan;
/// Runs steps against nodes.
mod run;
/// A file system as the kernel reports it.
mod volume;

use std::panic::{AssertUnwindSafe, catch_unwind};

use self::ledger::Day;
use self::run::Run;
use self::volume::FileSystem;

#[test]
fn a_node_on_tmpfs_keeps_the_lines_and_frees_the_space_of_the_ledger() {
    run_seeds(FileSystem::Tmpfs, 1, &[1, 2]);
}

#[test]
fn a_node_on_ext4_keeps_the_lines_and_frees_the_space_of_the_ledger() {
    run_seeds(FileSystem::Ext4, 1, &[3]);
}

#[test]
fn a_cluster_on_tmpfs_keeps_the_lines_and_frees_the_space_of_the_ledger() {
    run_seeds(FileSystem::Tmpfs, 3, &[4]);
}

fn run_seeds(file_system: FileSystem, nodes: u8, fixed: &[u64]) {
    let parse = |seed: &String| seed.parse().expect("DISK_LEDGER_SEEDS must be a list such as 7,8");
    let selected: Vec<u64> = list_variable("DISK_LEDGER_SEEDS").iter().map(parse).collect();

    for &seed in if selected.is_empty() { fixed } else { &selected } {
        run_seed(file_system, nodes, seed);
    }
}

fn run_seed(file_system: FileSystem, nodes: u8, seed: u64) {
    let without = list_variable("DISK_LEDGER_WITHOUT");
    let steps = plan::draw(seed, nodes, &without);
    let today = Day::today();

    let mut history = String::from("setup");
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut run = Run::start(file_system, nodes, seed, today);

        for step in &steps {
            history += &format!("\n{step:?} at {}", run.summary());
            run.apply(*step);
        }

        history += "\nfinal search";
        run.finish();
    }));

    let Err(panic) = outcome else { return };
    if Day::today() != today {
        // Midnight changes which days are expired and which can be evicted.
        return run_seed(file_system, nodes, seed);
    }

    let cause = panic.downcast_ref::<String>().map_or("see the first panic", String::as_str);
    panic!("DISK_LEDGER_SEEDS={seed} failed in the last of these steps:\n{history}\n\n{cause}");
}

/// The comma-separated values of an environment variable.
fn list_variable(name: &str) -> Vec<String> {
    let text = std::env::var(name).unwrap_or_default();

    text.split(',').filter(|value| !value.is_empty()).map(str::to_owned).collect()
}
