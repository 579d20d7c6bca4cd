//! The state that the tasks of a soak test share: the nodes' addresses, the writers' progress, and the observations.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::time::Duration;

use grapevine_storage::testdata::Random;

use super::ledger::{Progress, SECOND, Schedule, WRITERS};
use crate::bench::server::Target;
use crate::bench::wall_now_ns;

pub(super) const NODES: usize = 6;
/// The default replication factor.
pub(super) const REPLICAS: usize = 3;
/// Further violations are only counted.
const PRINTED_MAX: u64 = 20;
const PRINTED_CHARS_MAX: usize = 1500;

/// A node that is running, or paused.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) target: Target,
    pub(super) pid: u32,
}

/// The totals of a run.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) violations: u64,
    pub(super) pushes: u64,
    pub(super) retried_pushes: u64,
    pub(super) longest_push: Duration,
    pub(super) complete_queries: u64,
    pub(super) partial_queries: u64,
    pub(super) failed_queries: u64,
    pub(super) alerts: u64,
    pub(super) longest_alert: Duration,
    pub(super) faults: BTreeMap<&'static str, u64>,
    pub(super) lines_read_back: u64,
    pub(super) lines_expired: u64,
    pub(super) lines_restored: u64,
}

/// Shared by tasks on one thread.
pub(super) struct State {
    pub(super) schedule: Schedule,
    pub(super) progress: [Cell<Progress>; WRITERS],
    pub(super) processes: RefCell<[Option<Process>; NODES]>,
    counts: RefCell<Counts>,
}

impl State {
    pub(super) fn new(schedule: Schedule) -> Self {
        State {
            schedule,
            progress: Default::default(),
            processes: RefCell::default(),
            counts: RefCell::default(),
        }
    }

    pub(super) fn counts(&self) -> RefMut<'_, Counts> {
        self.counts.borrow_mut()
    }

    /// Whether the time for writes and faults is over.
    pub(super) fn is_over(&self) -> bool {
        wall_now_ns() >= self.schedule.end
    }

    pub(super) fn elapsed_s(&self) -> i64 {
        (wall_now_ns() - self.schedule.start) / SECOND
    }

    /// A separate generator for each task, so that one task's pace does not change what another draws.
    pub(super) fn random(&self, task: u64) -> Random {
        Random(Random(self.schedule.seed).draw() ^ Random(task).draw())
    }

    /// A random node that has a process, if any has.
    pub(super) fn any_target(&self, random: &mut Random) -> Option<Target> {
        let processes = self.processes.borrow();
        let running: Vec<&Process> = processes.iter().flatten().collect();
        running.get(random.below(running.len().max(1) as u64) as usize).map(|process| process.target.clone())
    }

    /// Writes to standard error; standard output has only the tables.
    pub(super) fn log(&self, text: &str) {
        eprintln!("[{:>5} s] {text}", self.elapsed_s());
    }

    /// Records a violated invariant. The run continues, and fails at its end.
    pub(super) fn violation(&self, text: String) {
        self.counts().violations += 1;
        if self.counts().violations <= PRINTED_MAX {
            self.log(&format!("VIOLATION: {text:.PRINTED_CHARS_MAX$}"));
        }
    }

    pub(super) fn print_summary(&self) {
        let counts = self.counts();
        let lines: u64 = self.progress.iter().map(|progress| progress.get().acknowledged).sum();
        let faults: Vec<String> =
            counts.faults.iter().map(|(name, count)| format!("{count} {name}")).collect();
        let Counts { pushes, retried_pushes, complete_queries, partial_queries, failed_queries, .. } =
            *counts;
        println!("\n| | |\n| --- | --- |\n| faults | {} |", faults.join(", "));
        println!("| pushes acknowledged; retries | {pushes}; {retried_pushes} |");
        println!("| longest push with its retries, s | {:.1} |", counts.longest_push.as_secs_f64());
        println!(
            "| queries complete; with a warning; failed | {complete_queries}; {partial_queries}; {failed_queries} |"
        );
        println!(
            "| alerts received; longest delay, s | {}; {} |",
            counts.alerts,
            counts.longest_alert.as_secs()
        );
        println!("| lines acknowledged | {lines} |");
        println!(
            "| lines read back at the end; removed by retention | {}; {} |",
            counts.lines_read_back, counts.lines_expired
        );
        println!("| lines counted in the restored backup | {} |", counts.lines_restored);
        println!("| violations | {} |", counts.violations);
    }
}
