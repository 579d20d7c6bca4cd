//! Builds the object key and the index records that make a written pack visible to queries.

use grapevine_storage::head::Coverage;
use grapevine_storage::index::{Cover, Day, FlushMark, NewPack, PackState};
use grapevine_storage::pack::{PackSummary, StreamEntry};
use grapevine_storage::stream::StreamId;

/// Builds the object key of a pack: `<tenant>/<day>/<first token>-<last token>/<content hash>.gz`. The tokens are the
/// top 16 bits of those of the pack's first and last stream, so that a listing shows which ranges an object covers.
pub fn object_key(tenant: &str, day: Day, summary: &PackSummary) -> String {
    let token = |stream: Option<&StreamEntry>| stream.map_or(0, |stream| stream.id.token() >> 48);
    let streams = &summary.directory.streams;
    let (first, last) = (token(streams.first()), token(streams.last()));
    format!("{tenant}/{day}/{first:04x}-{last:04x}/{:032x}.gz", summary.content_hash)
}

/// The WAL records and pushes that a pack contains.
#[derive(Clone, Debug, Default)]
pub(crate) struct Covering {
    /// How far it covers the WAL, for each stream.
    pub log: Vec<(StreamId, Coverage)>,
    /// Which pushes it covers.
    pub pushes: Vec<Cover>,
    /// The current time, in nanoseconds since the Unix epoch.
    pub at: i64,
}

/// Converts WAL coverage to flush marks.
pub fn marks(log: &[(StreamId, Coverage)]) -> Vec<FlushMark> {
    let mark = |stream: StreamId| move |(wal_id, through)| FlushMark { wal_id, stream, through };
    log.iter().flat_map(|(stream, coverage)| coverage.iter().map(mark(*stream))).collect()
}

/// The index record of a pack that was just written to the spool.
pub(crate) fn spooled(tenant: &str, day: Day, summary: &PackSummary, covering: Covering) -> NewPack {
    let key = object_key(tenant, day, summary);
    let marks = marks(&covering.log);
    let mut pack = NewPack::of_summary(tenant, &key, PackState::Spooled, summary, marks);
    pack.covers = (covering.at, covering.pushes);
    pack
}
