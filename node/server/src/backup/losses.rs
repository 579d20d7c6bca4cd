//! Decides which earlier snapshots are held, because they have lines that the node has lost.
//!
//! A snapshot is suspect if the node does not remember it, as after a revert to a disk image, or if the node is much smaller
//! now. A [comparison](super::comparison) of the lines then decides, in every run until they are back.

use std::collections::BTreeSet;

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file::StateFile;

use super::catalog::{Entry, snapshots};
use super::comparison::Comparison;
use super::destinations::LastSnapshot;
use super::history::{before_loss, named_holds};
use super::manifest::Snapshot;
use super::status::Status;

/// The latest snapshots that the backup had when this node was restored from it. The operator chose what to leave out.
pub(super) const SEEN_BY_RESTORE: StateFile<Vec<LastSnapshot>> = StateFile::json("backup.restored", 1 << 20);

/// The outcome of the comparisons.
#[derive(Default)]
pub(super) struct Losses {
    /// See [`Snapshot::holds`].
    pub(super) holds: BTreeSet<u64>,
    /// Whether the node is much smaller, but has lost nothing.
    pub(super) is_smaller_on_purpose: bool,
    /// The comparisons that failed. Their snapshots are held.
    pub(super) errors: Vec<String>,
}

impl Losses {
    /// `entries` are the node's earlier snapshots, and `last` is the one that it remembers at this destination.
    pub(super) async fn find(
        comparison: &Comparison<'_>,
        entries: &[Entry],
        last: Option<&LastSnapshot>,
    ) -> Self {
        let mut history = snapshots(entries);
        let mut suspects = named_holds(&history);
        if !injected::is("overlooks-reverts") {
            suspects.extend(forgotten(comparison.env, &history, last).await);
        }

        history.push(&comparison.current.snapshot);
        let larger = before_loss(&history);
        let mut losses = Losses { is_smaller_on_purpose: !larger.is_empty(), ..Losses::default() };

        for (position, entry) in entries.iter().enumerate() {
            let is_suspect = suspects.contains(&position);
            let is_larger = larger.contains(&position);

            if (is_suspect || is_larger) && losses.compare(comparison, entry).await {
                losses.holds.extend(is_suspect.then_some(entry.snapshot.number));
                losses.is_smaller_on_purpose &= !is_larger;
            }
        }
        losses
    }

    /// Whether the node has lost lines of a snapshot, or may have.
    async fn compare(&mut self, comparison: &Comparison<'_>, entry: &Entry) -> bool {
        let is_lost = async {
            let earlier = entry.manifest(comparison.place).await?;
            Box::pin(comparison.has_lost_lines_of(&earlier)).await
        };

        match is_lost.await {
            Ok(is_lost) => is_lost || injected::is("holds-without-loss"),
            Err(error) => {
                self.errors
                    .push(format!("failed to compare with snapshot {}: {error:#}", entry.snapshot.id()));
                true
            }
        }
    }
}

/// The positions of the latest snapshot and of the latest complete one, unless the node remembers them or a later one.
async fn forgotten(env: &Env, history: &[&Snapshot], last: Option<&LastSnapshot>) -> Vec<usize> {
    let mut known = SEEN_BY_RESTORE.read(env).await.ok().flatten().unwrap_or_default();
    known.extend(last.cloned());

    // The status has no number, but it also covers the restores of release 0.5.0 and the backups without a `Destination`.
    let dir = env.data_dir.clone();
    let status = env.exec.run(Lane::Disk, move || Status::read(&dir).snapshot).await;
    let status = status.filter(|(_, time)| last.is_none_or(|last| last.time != *time));

    let is_known = |snapshot: &&Snapshot| {
        snapshot.is_imported
            || known.contains(&LastSnapshot::of(snapshot))
            || status.as_ref().is_some_and(|(node, time)| *node == snapshot.node && *time == snapshot.time)
    };
    let last_known = history.iter().rposition(is_known);
    let last_complete = history.iter().rposition(|snapshot| snapshot.missing.is_empty());

    [history.len().checked_sub(1), last_complete]
        .into_iter()
        .filter(|at| *at > last_known)
        .flatten()
        .collect()
}
