//! Keeps [sliced filters](grapevine_storage::pack::sliced) of the newest packs beside the index, as far as the disk has room
//! to spare. With them a needle reads a thousandth of the filters, and none of them from the chunk store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use anyhow::Context;
use grapevine_storage::index::{Index, IndexError, PackId, PackRecord, PackState, SlicedFolder};
use grapevine_storage::pack::{ChunkEntry, Filter, PackSummary};

use super::compact::is_passing;
use super::storage::Storage;
use crate::config::server::Disk;
use crate::disk::Usage;
use crate::exec::{Lane, lock};
use crate::ingester::quiet::QUIET_CHUNKS_MIN;
use crate::workers::worker::Worker;

/// Filters of all packs up to which none is sliced, bytes: queries keep them in memory. Some 1.2 GB of text have as many.
pub(super) const FILTER_BYTES_MIN: u64 = 16 << 20;
/// A pack of fewer chunks is searched as fast without.
const CHUNKS_MIN: u32 = 16;
/// How far below the first watermark of the disk they stay, percent: they must cost neither a day nor a push.
const HEADROOM_PERCENT: u8 = 10;

/// Slices filters.
#[derive(Debug)]
pub(super) struct Slicer {
    pub(super) storage: Arc<Storage>,
    /// Packs that are damaged or gone, of which others tell. They are tried again after a restart.
    pub(super) unreadable: Mutex<BTreeSet<PackId>>,
    pub(super) worker: Arc<Worker>,
}

/// A pack that is worth it.
struct Candidate {
    id: PackId,
    record: PackRecord,
    folder: SlicedFolder,
    is_sliced: bool,
}

impl Candidate {
    /// About what its sliced filters take: each filter grows by a kilobyte, and of thousands of quiet streams none has one.
    fn bytes(&self) -> u64 {
        self.record.footer().filters_bytes + (16 + u64::from(self.record.chunks.min(4096))) * 1024
    }
}

/// Bytes that sliced filters may take, which take `own` now.
fn budget(disk: &Disk, usage: Usage, own: u64) -> u64 {
    let of_disk = |percent: u8| usage.total / 100 * u64::from(percent);
    let first_watermark =
        if disk.retention_percent > 0 { disk.retention_percent } else { disk.refuse_percent };
    let room = (of_disk(first_watermark.saturating_sub(HEADROOM_PERCENT)) + own).saturating_sub(usage.used);
    room.min(of_disk(disk.sliced_filters_percent))
}

impl Slicer {
    /// One round over all days. Nothing is sliced while all filters together have no more than `least` bytes.
    pub(super) async fn slice(&self, disk: &Disk, least: u64) -> anyhow::Result<()> {
        let (env, index, disk) = (self.storage.env.clone(), self.storage.index.clone(), disk.clone());
        let plan =
            move || make_room(candidates(&index)?, &disk, Usage::of(&env.exec, &env.data_dir, 0)?, least);
        let mut wanted = self.storage.env.exec.run(Lane::Disk, plan).await?;
        wanted.retain(|pack| !lock(&self.unreadable).contains(&pack.id));
        let total = wanted.len() as u64;
        for (done, pack) in (1..).zip(wanted).take_while(|_| !self.worker.is_paused()) {
            let (id, bytes) = (pack.id, pack.bytes());
            match self.filters(&pack.record).await {
                Ok(filters) => {
                    let kept =
                        self.storage.env.exec.run(Lane::Disk, move || pack.folder.put(id, &filters)).await;
                    kept.with_context(|| format!("keep the sliced filters of pack {id}"))?;
                }
                Err(error) if is_passing(&error) => return Err(error),
                Err(error) => {
                    tracing::info!(pack = %id, "its filters are not sliced: {error:#}");
                    lock(&self.unreadable).insert(id);
                }
            }
            self.worker.progress(done, total);
            self.worker.spend(bytes).await;
        }
        Ok(())
    }

    /// The filters of a pack's chunks. Those too small to have one get one here, unless they are so many that they share theirs.
    async fn filters(&self, record: &PackRecord) -> anyhow::Result<BTreeMap<u32, Filter>> {
        let key = &record.object_key;
        let PackSummary { directory, footer, .. } =
            self.storage.tails().summary(key, Some(record.bytes)).await??;
        let takes_quiet =
            directory.chunks().filter(|chunk| chunk.filter.is_none()).count() < QUIET_CHUNKS_MIN;
        let place = |chunk: &ChunkEntry| match chunk.filter {
            Some(filter) => footer.filters().file_range_of(filter),
            None => takes_quiet.then(|| chunk.file_range()),
        };
        let placed =
            (0..).zip(directory.chunks()).filter_map(|(n, chunk)| Some((place(chunk)?, (n, chunk.clone()))));
        let (ranges, chunks): (Vec<_>, Vec<_>) = placed.unzip();
        let fetched = self.storage.store.get_ranges(key, &ranges).await?;
        let filter = move |((number, chunk), bytes): ((u32, ChunkEntry), _)| match chunk.filter {
            Some(filter) => Ok((number, Filter::parse(&footer.filters().piece(&bytes, filter)?)?)),
            None => Ok((number, Filter::of_blocks(&chunk, &bytes)?)),
        };
        self.storage
            .env
            .exec
            .run(Lane::Disk, move || chunks.into_iter().zip(fetched).map(filter).collect())
            .await
    }
}

/// The newest first. Deletes what was kept for packs that are no more.
fn candidates(index: &Index) -> anyhow::Result<Vec<Candidate>> {
    let mut all = Vec::new();
    for day in index.days()? {
        let Some(day) = index.day(day)? else { continue };
        let packs = match day.read(|snapshot| snapshot.packs()) {
            // It is being dropped or mended.
            Err(IndexError::Closed | IndexError::Corrupt { .. }) => continue,
            packs => packs?,
        };
        let mut sliced = BTreeSet::from_iter(day.sliced().packs());
        for (id, record) in packs {
            if record.state == PackState::Shipped && record.chunks >= CHUNKS_MIN {
                all.push(Candidate {
                    id,
                    record,
                    folder: day.sliced().clone(),
                    is_sliced: sliced.remove(&id),
                });
            }
        }
        sliced.into_iter().try_for_each(|id| day.sliced().remove(id))?;
    }
    all.sort_by_key(|pack| Reverse(pack.record.last_ts));
    Ok(all)
}

/// Deletes what there is no room for; gives back what is to be made. Between the two lies a tenth of the room, so that
/// nothing is made and deleted in turn.
fn make_room(packs: Vec<Candidate>, disk: &Disk, usage: Usage, least: u64) -> anyhow::Result<Vec<Candidate>> {
    let budget = budget(disk, usage, packs.iter().filter(|pack| pack.is_sliced).map(Candidate::bytes).sum());
    let is_worth_it = packs.iter().map(|pack| pack.record.footer().filters_bytes).sum::<u64>() > least;
    let (mut wanted, mut bytes) = (Vec::new(), 0);
    for pack in packs {
        bytes += pack.bytes();
        match pack.is_sliced {
            true if bytes > budget => pack.folder.remove(pack.id)?,
            false if is_worth_it && bytes <= budget / 10 * 9 => wanted.push(pack),
            _ => {}
        }
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use super::{Disk, Usage, budget};

    #[test]
    fn they_give_way_before_a_day_is_given_up_or_a_push_refused() {
        let disk = Disk { refuse_percent: 90, ..Disk::default() };
        let of = |disk: &Disk, used, own| budget(disk, Usage { used, total: 1000, spool: 0 }, own);
        assert_eq!(
            [of(&disk, 0, 0), of(&disk, 760, 0), of(&disk, 830, 100), of(&disk, 950, 100)],
            [100, 40, 70, 0]
        );
        assert_eq!(of(&Disk { retention_percent: 50, ..disk }, 390, 0), 10);
    }
}
