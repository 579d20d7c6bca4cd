//! Maintains the search indexes (sidecars) of the newest packs, within the disk space that is allowed for
//! them. With sidecars, a selective query reads a thousandth of the Bloom filter data, none of it from the
//! chunk store, and few chunks that contain no match.

pub(super) mod columns;
mod postponed;
mod sidecar;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::workers::worker::Worker;
use grapevine_querier::columns::unflushed::UnflushedColumns;
use grapevine_storage::index::{DayIndex, IndexError, PackId, PackRecord, PackState};
use grapevine_storage::pack::PackSummary;
use grapevine_storage::skip_index::{SidecarDirectory, SidecarKind};

use self::sidecar::{PlannedSidecar, SidecarWriteError};
use super::cache_folders::list_if_changed;
use super::compaction::{is_over, is_transient};
use crate::compactor::search_index::columns::{LASTING_TEXT_BYTES_MIN, NewPackColumns, is_worth_columns};
use crate::packs::disk_budget::DiskBudget;
use crate::packs::disk_budget::budget::Budget;
use crate::packs::handoff::IndexedPack;
use crate::packs::storage::{Memo, Storage};

/// The total bytes of Bloom filters below which no bit-sliced filters are built, because queries cache them all. That
/// is about 1.2 GB of text. It does not apply to a bucket, where a query cannot otherwise tell which chunks have
/// structured metadata.
const FILTER_BYTES_MIN: u64 = 16 << 20;
/// A pack with fewer chunks is searched just as fast without bit-sliced filters.
const CHUNKS_MIN: u32 = 16;
/// A pack with less text is searched just as fast without an inverted index.
const TEXT_BYTES_MIN: u64 = 1 << 20;
/// A pack with little text still gets a metadata value index if its columns are this large.
const COLUMN_BYTES_MIN: u64 = 128 << 10;

/// The kind of problem for sidecars that the settings allow, but for which the disk has no room.
const SKIPPED: &str = "search_index_skipped";

/// Packs that are damaged or missing. They get no sidecars until they are repaired.
pub(crate) type UnindexablePacks = Mutex<BTreeSet<PackId>>;

/// Builds and deletes sidecars.
#[derive(Debug)]
pub(crate) struct SearchIndexer {
    pub(crate) storage: Arc<Storage>,
    pub(crate) budget: Arc<DiskBudget>,
    pub(crate) unreadable: Arc<UnindexablePacks>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
    pub(crate) columns: Option<NewPackColumns>,
    pub(crate) postponed: postponed::PostponedPacks,
}

/// A sidecar that exists or would be useful.
struct Candidate {
    wanted: PlannedSidecar,
    /// Its size in bytes, if it exists.
    kept: Option<u64>,
}

impl Candidate {
    /// Its actual or estimated size in bytes.
    fn bytes(&self) -> u64 {
        let PlannedSidecar { kind, record, .. } = &self.wanted;
        self.kept.unwrap_or(match kind {
            // Each filter grows by a kilobyte. When there are thousands of low-volume streams, none has its own
            // filter.
            SidecarKind::Sliced => {
                record.footer().filters_bytes + (16 + u64::from(record.chunks.min(4096))) * 1024
            }
            // It is usually a fifth of this. An underestimate would make the sidecar be deleted and rebuilt
            // repeatedly.
            SidecarKind::Inverted => record.bytes / 3,
            // It is usually only a few bytes.
            SidecarKind::Names => 4096 + record.footer().columns_bytes / 16,
            SidecarKind::Escapes => 4096,
            // With random IDs it is about a seventh of this. Short numbers compress better than their hashes.
            SidecarKind::Values => 4096 + record.footer().columns_bytes,
        })
    }
}

fn is_worth_building(kind: SidecarKind, record: &PackRecord) -> bool {
    match kind {
        SidecarKind::Sliced => record.chunks >= CHUNKS_MIN,
        SidecarKind::Inverted | SidecarKind::Escapes => record.text_bytes >= TEXT_BYTES_MIN,
        SidecarKind::Names => {
            is_worth_building(SidecarKind::Sliced, record) || is_worth_building(SidecarKind::Inverted, record)
        }
        SidecarKind::Values => {
            is_worth_building(SidecarKind::Names, record) || record.footer().columns_bytes >= COLUMN_BYTES_MIN
        }
    }
}

impl SearchIndexer {
    /// The total bytes of Bloom filters below which no bit-sliced filters are built.
    pub(crate) fn least(&self) -> u64 {
        if self.storage.store.is_directory() && self.storage.store.cold().is_none() {
            FILTER_BYTES_MIN
        } else {
            0
        }
    }

    /// Runs one round over all days. No bit-sliced filters are built while all Bloom filters total less than `least`
    /// bytes. With `may_postpone`, packs that are about to be compacted wait for the next round.
    pub(crate) async fn slice(&self, least: u64, may_postpone: bool) -> anyhow::Result<()> {
        let storage = self.storage.clone();
        let budget = self.budget.clone();
        let builder = self.columns.as_ref().and_then(NewPackColumns::builder);
        let now: i64 = self.storage.env.clock.now();
        let plan = move || {
            let (all, packs) = candidates(&storage, now)?;
            anyhow::Ok((
                make_room(all, budget.measure()?, budget.limits.search_index_percent, least)?,
                packs,
                builder.and_then(UnflushedColumns::plan),
            ))
        };
        let ((mut wanted, lacks_space), mut packs, unflushed) =
            self.storage.env.exec.run(Lane::Disk, plan).await?;
        self.report_space(lacks_space);
        if let Some(unflushed) = unflushed {
            unflushed.build().await?;
        }

        if may_postpone {
            let records = packs.iter().map(|pack| (pack.id, &pack.record));
            let skipped = self.postponed.select(records, now);
            wanted.retain(|wanted| !skipped.contains(&wanted.pack));
            // The first round must see every pack, or it would later mistake old ones for new.
            if self.columns.as_ref().is_some_and(NewPackColumns::has_started) {
                packs.retain(|pack| !skipped.contains(&pack.id));
            }
        }

        wanted.retain(|wanted| !lock(&self.unreadable).contains(&wanted.pack));
        let (total, mut known) = (wanted.len() as u64, None);
        for (done, wanted) in (1..).zip(wanted).take_while(|_| !self.worker.is_paused()) {
            let (pack, kind, key) = (wanted.pack, wanted.kind.name(), wanted.record.object_key.clone());
            match self.build_sidecar(wanted, &mut known).await {
                Ok(()) => {}
                Err(error) if is_transient(&error) || error.is::<SidecarWriteError>() => return Err(error),
                Err(error) => {
                    tracing::info!(%pack, kind, "failed to build a sidecar: {error:#}");
                    lock(&self.unreadable).insert(pack);
                    self.storage.damage.suspect(&key);
                }
            }
            self.worker.progress(done, total);
        }
        let Some(columns) = &self.columns else { return Ok(()) };
        Box::pin(columns.build(packs, &self.worker)).await
    }

    fn report_space(&self, lacks_space: bool) {
        let description =
            "the disk is too full for the search indexes and columns of some packs, so queries are slower";
        let fix = "grapevine capacity # then enlarge the disk, or move other files off it".to_owned();
        if !lacks_space {
            self.metrics.problems.clear(SKIPPED, "");
        } else if self.metrics.problems.report(
            SKIPPED,
            "",
            Problem { description: description.to_owned(), fix },
        ) {
            tracing::info!("{description}");
        }
    }

    /// Builds one sidecar. `known` caches the last pack's summary, because the sidecars of a pack are built
    /// consecutively.
    async fn build_sidecar(
        &self,
        wanted: PlannedSidecar,
        known: &mut Option<(PackId, Arc<PackSummary>)>,
    ) -> anyhow::Result<()> {
        let summary = match known.take().filter(|(pack, _)| *pack == wanted.pack) {
            Some((_, summary)) => summary,
            None => wanted.summary(&self.storage).await?,
        };
        *known = Some((wanted.pack, summary.clone()));
        wanted.build_sidecar(&self.storage, &self.worker, summary).await
    }
}

/// Lists the candidates and the packs that get columns, both newest first, and deletes the sidecars of packs that no longer
/// exist.
fn candidates(storage: &Storage, now: i64) -> anyhow::Result<(Vec<Candidate>, Vec<IndexedPack>)> {
    let mut with_columns = Vec::new();
    let mut all = Vec::new();
    let index = &storage.index;
    for day in index.days()? {
        let Some(day) = index.day(day)? else { continue };
        let read = || {
            let packs = day.read(|snapshot| snapshot.packs())?;
            let large = packs.iter().filter(|(_, record)| {
                is_worth_columns(record, true)
                    || SidecarKind::ALL.iter().any(|kind| is_worth_building(*kind, record))
            });
            Ok(large.cloned().collect::<Vec<_>>())
        };
        let packs = match Memo::LargePacks.get_or_compute(&day, LASTING_TEXT_BYTES_MIN.get(), read) {
            // The day is being deleted or rebuilt.
            Err(IndexError::Closed | IndexError::Corrupt { .. }) => continue,
            packs => packs?,
        };
        let large = packs.iter().filter(|(_, record)| {
            record.state == PackState::Shipped && is_worth_columns(record, is_over(day.day(), now))
        });
        with_columns.extend(large.map(|(id, record)| IndexedPack {
            index: day.clone(),
            id: *id,
            record: record.clone(),
        }));

        let mut sizes = sidecar_sizes(storage, &day).into_iter();
        for &kind in SidecarKind::ALL {
            let directory = day.sidecars().of_kind(kind);
            let mut kept = sizes.next().unwrap_or_default();
            for (pack, record) in &packs {
                if record.state == PackState::Shipped && is_worth_building(kind, record) {
                    let wanted =
                        PlannedSidecar { kind, pack: *pack, record: record.clone(), day: day.clone() };
                    all.push(Candidate { wanted, kept: kept.remove(pack) });
                }
            }
            kept.into_keys().try_for_each(|pack| directory.remove(pack))?;
        }
    }
    all.sort_by_key(|Candidate { wanted, .. }| (Reverse(wanted.record.last_ts), wanted.pack));
    with_columns.sort_by_key(|pack| (Reverse(pack.record.last_ts), pack.id));
    Ok((all, with_columns))
}

/// The sizes of a day's sidecars for each of [`SidecarKind::ALL`], or nothing if it has none.
fn sidecar_sizes(storage: &Storage, day: &DayIndex) -> Vec<BTreeMap<PackId, u64>> {
    let directories: Vec<_> = SidecarKind::ALL.iter().map(|kind| day.sidecars().of_kind(*kind)).collect();
    let folders: Vec<_> = directories.iter().map(SidecarDirectory::folder).collect();
    let list = |directory: &SidecarDirectory| match directory.try_list() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        sizes => Ok(sizes?),
    };

    list_if_changed(&storage.env, Memo::Sidecars, day, &folders, || directories.iter().map(list).collect())
        .unwrap_or_else(|_| directories.iter().map(SidecarDirectory::list).collect())
}

/// Deletes the sidecars that exceed the budget, and returns those to build. The two thresholds differ by a tenth of
/// the budget, so that no sidecar is repeatedly built and deleted. Also returns whether an emptier disk would have more of them.
fn make_room(
    all: Vec<Candidate>,
    disk: Budget,
    percent: u8,
    least: u64,
) -> anyhow::Result<(Vec<PlannedSidecar>, bool)> {
    let unconstrained = disk.emptied().cache_bytes_max(0, percent);
    let budget = disk.cache_bytes_max(all.iter().filter_map(|candidate| candidate.kept).sum(), percent);
    let mut lacks_space = false;

    let sliced =
        all.iter().map(|candidate| &candidate.wanted).filter(|wanted| wanted.kind == SidecarKind::Sliced);
    let slices = sliced.map(|wanted| wanted.record.footer().filters_bytes).sum::<u64>() >= least;
    let (mut to_make, mut bytes) = (Vec::new(), 0);
    for candidate in all {
        bytes += candidate.bytes();
        let Candidate { wanted, kept } = candidate;
        match kept {
            Some(_) if bytes > budget => wanted.directory().remove(wanted.pack)?,
            None if !slices && wanted.kind == SidecarKind::Sliced => {}
            None if bytes <= budget / 10 * 9 => to_make.push(wanted),
            None => lacks_space |= bytes <= unconstrained / 10 * 9,
            _ => {}
        }
    }

    // Where old days make room, the others get theirs in later rounds.
    Ok((to_make, lacks_space && !disk.displaces()))
}
