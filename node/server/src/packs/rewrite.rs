//! Gives the result of a rewrite an ID that no replaced pack has had.
//!
//! A pack is named by its content. If all lines of one source are removed from a compacted pack, the result can be the other
//! source, byte for byte. The replicas have a tombstone for that, and would keep the pack with the removed lines.
//!
//! Likewise, compacting a pack with what a delete request has left of it gives the original. Each would then replace the other,
//! and two nodes could delete one each.

use std::fs::File;

use anyhow::Result;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::index::{DayIndex, PackId};
use grapevine_storage::pack::{PackReader, PackSummary};

use super::removal;

/// Returns a pack in the spool with the entries of `written`, which is there too. Its ID is not in `avoided` either. It blocks.
pub(crate) fn with_unused_id(
    index: &DayIndex,
    spool: &Spool,
    tenant: &str,
    mut written: PackSummary,
    avoided: &[PackId],
) -> Result<PackSummary> {
    let is_used = |id: PackId| index.is_gone(id).map(|is_gone| is_gone || avoided.contains(&id));

    while is_used(PackId(written.content_hash))? && !injected::is("reuses-pack-ids") {
        let key = object_key(tenant, index.day(), &written);
        let source = PackReader::open(File::open(spool.path(&key))?)?;

        written = spool.pad(tenant, index.day(), &source)?;
        removal::discard(spool, &key)?;
    }
    Ok(written)
}
