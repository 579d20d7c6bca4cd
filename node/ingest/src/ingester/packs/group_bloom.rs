//! Builds the group Bloom filters of low-volume streams for a newly written pack, and stores them in the
//! index.
//!
//! The filters only speed up queries, so a failure is logged and otherwise ignored.

use std::fs::File;

use grapevine_storage::pack::reader::FixedFile;
use grapevine_storage::pack::{PackReader, PackSummary};
use grapevine_storage::skip_index::{GroupBloomFilter, group_bloom_filters};

use super::spool::Spool;

/// The minimum number of chunks without their own Bloom filter. With fewer, group filters do not speed up a search.
pub const LOW_VOLUME_CHUNKS_MIN: usize = 1024;

/// Builds the group Bloom filters of a pack in the spool.
pub fn filters(spool: &Spool, object_key: &str, summary: &PackSummary) -> Vec<GroupBloomFilter> {
    let low_volume = summary.directory.chunks().filter(|chunk| chunk.filter.is_none()).count();
    if low_volume < LOW_VOLUME_CHUNKS_MIN {
        return Vec::new();
    }
    let make = || {
        let pack =
            PackReader::with_footer(FixedFile::new(File::open(spool.path(object_key))?)?, summary.footer);
        Ok::<_, anyhow::Error>(group_bloom_filters(&pack, &summary.directory)?)
    };
    make().unwrap_or_else(|error| {
        tracing::warn!(
            error = format!("{error:#}"),
            object_key,
            "failed to build group Bloom filters for low-volume streams"
        );
        Vec::new()
    })
}
