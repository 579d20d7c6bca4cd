//! Keeps splitting from filling the disk. A split needs room for the parts until its source is deleted.

use anyhow::{Result, ensure};
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::Disk;
use grapevine_base::disk::{Usage, Watermark, watermark};
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::error_text::TOO_FULL;
use grapevine_storage::index::{Index, IndexError};

use crate::compactor::retention::Expiry;
use crate::packs::removal::Remover;

/// A disk is nearly full within this many percentage points of a watermark.
const HEADROOM_PERCENT: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Room {
    Enough,
    /// The split would make the node reject pushes until the source is deleted.
    Tight,
    /// The split would evict a day or stop all writes.
    Lacking,
}

/// `baseline` is the watermark without the files that wait for deletion.
fn room(disk: &Disk, usage: Usage, baseline: Watermark, bytes: u64) -> Room {
    // The extra quarter is for the index, and for pushes that arrive meanwhile.
    let after =
        watermark(disk, Usage { used: usage.used.saturating_add(bytes.saturating_add(bytes / 4)), ..usage });
    match watermark(disk, usage) {
        _ if after == Watermark::ReadOnly => Room::Lacking,
        before if before == after && (after < Watermark::Refuse || baseline == after) => Room::Enough,
        Watermark::Free if disk.retention_percent > 0 => Room::Lacking,
        _ => Room::Tight,
    }
}

/// The disk has no room for the parts of a pack of this size.
#[derive(Debug, thiserror::Error)]
#[error("the disk {TOO_FULL} to split a pack of {0} bytes")]
pub(super) struct NoRoom(u64);

/// Whether packs of this total size can be split without reaching any limit of the disk.
pub(super) async fn is_ample(expiry: &Expiry, config: &Config, bytes: u64) -> Result<bool> {
    Ok(room(&config.disk, measure(expiry).await?, Watermark::Free, bytes) == Room::Enough)
}

async fn measure(expiry: &Expiry) -> Result<Usage> {
    let env = expiry.storage.env.clone();

    Ok(expiry.storage.env.exec.run(Lane::Disk, move || Usage::of(&env.exec, &env.data_dir, 0)).await?)
}

/// Returns whether a pack of this size can be split now. If not, it deletes the marked objects that no query can still
/// be reading, without waiting for `housekeeping.delete_after`. The calls of one round share `baseline`.
///
/// # Errors
/// The disk is too full, and nothing is left to delete.
pub(super) async fn make(
    expiry: &Expiry,
    config: &Config,
    baseline: &mut Watermark,
    bytes: u64,
) -> Result<bool> {
    let storage = &expiry.storage;
    // The parts pass through the spool, whose limit also rejects pushes.
    if expiry.metrics.spool_bytes.get().unsigned_abs() > config.disk.spool_size_max.0 / 2 {
        return Ok(false);
    }
    let usage = measure(expiry).await?;
    let (room, index) = (room(&config.disk, usage, *baseline, bytes), storage.index.clone());
    if room == Room::Enough || !storage.env.exec.run(Lane::Disk, move || has_marked_objects(&index)).await? {
        ensure!(room != Room::Lacking, NoRoom(bytes));
        *baseline = watermark(&config.disk, usage);
        return Ok(true);
    }
    expiry.delete_early(&Remover::lock(storage).await).await?;
    Ok(false)
}

/// Frees what it can on a nearly full disk. Returns whether the node still needs its remaining room, because it has packs
/// to move or files to delete.
pub(super) async fn is_needed(expiry: &Expiry, config: &Config, has_work: bool) -> Result<bool> {
    let storage = &expiry.storage;
    let index = storage.index.clone();
    let usage = measure(expiry).await?;
    let used = usage.used.saturating_add(usage.total / 100 * HEADROOM_PERCENT);
    if watermark(&config.disk, Usage { used, ..usage }) == Watermark::Free {
        return Ok(false);
    }
    expiry.delete_early(&Remover::lock(storage).await).await?;
    Ok(has_work || storage.env.exec.run(Lane::Disk, move || has_marked_objects(&index)).await?)
}

fn has_marked_objects(index: &Index) -> Result<bool, IndexError> {
    for day in index.days()? {
        if let Some(day) = index.day(day)?
            && !day.given_up()?.is_empty()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::{Disk, Room, Usage, Watermark, room};

    #[test]
    fn a_nearly_full_disk_has_room_but_a_split_never_evicts_a_day_or_stops_writes() {
        for (retention_percent, used, bytes, expected) in [
            (0, 900, 5, Room::Enough),
            (0, 915, 5, Room::Tight),
            (0, 930, 5, Room::Enough),
            (0, 900, 50, Room::Tight),
            (0, 930, 35, Room::Lacking),
            (80, 795, 5, Room::Lacking),
        ] {
            let disk =
                Disk { retention_percent, refuse_percent: 92, read_only_percent: 97, ..Disk::default() };
            assert_eq!(
                room(&disk, Usage { used, total: 1000, spool: 0 }, Watermark::Refuse, bytes),
                expected,
                "{used} {bytes}"
            );
        }
    }

    #[test]
    fn a_split_that_made_the_node_reject_pushes_is_not_followed_by_another() {
        let usage = Usage { used: 925, total: 1000, spool: 0 };
        assert_eq!(room(&Disk::default(), usage, Watermark::Free, 5), Room::Tight);
    }
}
