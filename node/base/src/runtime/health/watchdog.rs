//! The loop that counts the seconds for [`Health`](super::Health), probes the disk, and reports a node that is stuck.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Work;
use crate::runtime::env::Env;
use crate::runtime::exec::{Lane, lock};

const TICK: Duration = Duration::from_secs(1);

/// Runs until the future is dropped. It has no timer while nothing is pending. `report` gets each change of the problem.
pub async fn run(env: Env, report: impl Fn(Option<String>)) {
    let (health, is_real) = (env.exec.health(), !env.exec.is_inline());
    let statistics: Option<PathBuf> = is_real.then(|| statistics_file(&env.data_dir)).flatten();
    let (mut probes, mut written) = (JoinSet::new(), None);

    while !injected::is("ignores-hung-disks") {
        if lock(&health.judge).is_idle() && health.check().is_ok() {
            health.has_work.notified().await;
        }
        sleep(TICK).await;

        let is_probing: bool = lock(&health.judge).is_probing();
        let sectors: Option<u64> = statistics.as_deref().filter(|_| is_probing).and_then(sectors_written);
        if std::mem::replace(&mut written, sectors).zip(sectors).is_some_and(|(before, now)| before != now) {
            health.on_progress();
        }

        if lock(&health.judge).tick() {
            while probes.try_join_next().is_some() {}
            let (exec, dir, pending) = (env.exec.clone(), env.data_dir.clone(), health.begin(Work::Probe));
            probes.spawn(async move {
                // An error is a response too, and has its own finding.
                exec.run(Lane::Probe, move || is_real.then(|| probe(&dir))).await;
                drop(pending);
            });
        }

        let overdue: Option<Work> = lock(&health.judge).overdue();
        if overdue != *health.overdue.borrow() {
            health.overdue.send_replace(overdue);
            report(overdue.map(|work| format!("it is stuck, because {}", work.description())));
            log(overdue);
        }
    }
}

fn log(overdue: Option<Work>) {
    match overdue.map(Work::description) {
        Some(cause) => tracing::warn!(cause, "the node is stuck; rejecting pushes until it makes progress"),
        None => tracing::info!("the node is making progress again"),
    }
}

fn probe(dir: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(b"\n")?;
    file.sync_data()
}

/// Where the kernel counts the operations of a directory's block device. A sync can wait for minutes behind other writes to a
/// slow card, and only these counts show the progress. Some file systems, such as ZFS, have none.
fn statistics_file(dir: &Path) -> Option<PathBuf> {
    let device = rustix::fs::stat(dir).ok()?.st_dev;

    Some(format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device)).into())
}

fn sectors_written(statistics: &Path) -> Option<u64> {
    std::fs::read_to_string(statistics).ok()?.split_whitespace().nth(6)?.parse().ok()
}
