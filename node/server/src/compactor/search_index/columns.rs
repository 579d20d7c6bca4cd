//! Has the columns of new and compacted packs built ahead.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use grapevine_base::config::Config;
use grapevine_base::runtime::exec::lock;
use grapevine_base::workers::worker::Worker;
use grapevine_querier::columns::prebuild::ColumnPrebuilder;
use grapevine_storage::index::{IndexError, PackId, PackRecord};

use crate::packs::handoff::IndexedPack;

/// After a start, the packs of this time before the newest one count as new, in nanoseconds.
const RECENT: i64 = 24 * 3600 * 1_000_000_000;

/// A pack with less text is parsed in a few milliseconds, and is usually compacted soon.
const TEXT_BYTES_MIN: injected::Limit<u64> = injected::Limit { real: 1 << 20, simulated: 0 };
/// The same once its day is over. Such packs stay, and a long time range has hundreds of them.
pub(super) const LASTING_TEXT_BYTES_MIN: injected::Limit<u64> =
    injected::Limit { real: 64 << 10, simulated: 0 };

pub(super) fn is_worth_columns(record: &PackRecord, is_day_over: bool) -> bool {
    record.text_bytes >= if is_day_over { LASTING_TEXT_BYTES_MIN } else { TEXT_BYTES_MIN }.get()
}

/// Visits each pack once, so that columns which were evicted are built again only after a query has needed them.
#[derive(Debug)]
pub(crate) struct NewPackColumns {
    builder: ColumnPrebuilder,
    is_enabled: AtomicBool,
    visited: Mutex<Option<BTreeSet<PackId>>>,
}

impl NewPackColumns {
    pub(crate) fn new(builder: ColumnPrebuilder, config: &Config) -> Self {
        NewPackColumns {
            builder,
            is_enabled: config.disk.background_columns.into(),
            visited: Mutex::default(),
        }
    }

    pub(crate) fn reload(&self, config: &Config) {
        self.is_enabled.store(config.disk.background_columns, Ordering::Relaxed);
    }

    /// The builder, unless the setting is off.
    pub(super) fn builder(&self) -> Option<ColumnPrebuilder> {
        self.is_enabled.load(Ordering::Relaxed).then(|| self.builder.clone())
    }

    pub(super) fn has_started(&self) -> bool {
        lock(&self.visited).is_some()
    }

    /// Runs one round. `packs` starts with the newest.
    pub(super) async fn build(&self, packs: Vec<IndexedPack>, worker: &Worker) -> anyhow::Result<()> {
        for IndexedPack { id: pack, record, index: day } in self
            .unvisited(packs)
            .into_iter()
            .take_while(|_| self.is_enabled.load(Ordering::Relaxed) && !worker.is_paused())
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

    fn unvisited(&self, packs: Vec<IndexedPack>) -> Vec<IndexedPack> {
        let (mut visited, newest) =
            (lock(&self.visited), packs.first().map_or(0, |first| first.record.last_ts));
        let requested = self.builder.cache.take_requested();
        let (old, new): (Vec<_>, Vec<_>) = packs.into_iter().partition(|one| match &*visited {
            _ if requested.contains(&one.id) => false,
            Some(visited) => visited.contains(&one.id),
            None => one.record.last_ts < newest.saturating_sub(RECENT),
        });
        *visited = Some(old.iter().map(|one| one.id).collect());
        new
    }
}
