//! Has the columns of new and compacted packs built ahead.

use std::collections::BTreeSet;
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use grapevine_base::workers::worker::Worker;
use grapevine_querier::columns::prebuild::ColumnPrebuilder;
use grapevine_storage::index::{IndexError, PackId};

use super::sidecar::PlannedSidecar;

/// After a start, the packs of this time before the newest one count as new, in nanoseconds.
const RECENT: i64 = 24 * 3600 * 1_000_000_000;

/// Visits each pack once, so that columns which were evicted are not built again.
#[derive(Debug)]
pub(crate) struct NewPackColumns {
    builder: ColumnPrebuilder,
    visited: Mutex<Option<BTreeSet<PackId>>>,
}

impl NewPackColumns {
    pub(crate) fn new(builder: ColumnPrebuilder) -> Self {
        NewPackColumns { builder, visited: Mutex::default() }
    }

    /// Runs one round. `packs` starts with the newest.
    pub(super) async fn build(&self, packs: Vec<PlannedSidecar>, worker: &Worker) -> anyhow::Result<()> {
        for PlannedSidecar { pack, record, day, .. } in
            self.unvisited(packs).into_iter().take_while(|_| !worker.is_paused())
        {
            let mut work = match self.builder.plan(day, pack, record).await {
                // The day is being deleted or rebuilt.
                Err(IndexError::Closed | IndexError::Corrupt { .. }) => continue,
                work => work?,
            };
            while let Some(bytes) = self.builder.step(&mut work).await? {
                worker.spend(bytes).await;
            }
            lock(&self.visited).get_or_insert_default().insert(pack);
        }
        Ok(())
    }

    fn unvisited(&self, packs: Vec<PlannedSidecar>) -> Vec<PlannedSidecar> {
        let (mut visited, newest) =
            (lock(&self.visited), packs.first().map_or(0, |first| first.record.last_ts));
        let (old, new): (Vec<_>, Vec<_>) = packs.into_iter().partition(|one| match &*visited {
            Some(visited) => visited.contains(&one.pack),
            None => one.record.last_ts < newest.saturating_sub(RECENT),
        });
        *visited = Some(old.iter().map(|one| one.pack).collect());
        new
    }
}
