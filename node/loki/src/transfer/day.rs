//! Reads the chunks and unflushed entries of one tenant and day, stream by stream.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use anyhow::Result;
use futures_util::{StreamExt, stream};
use grapevine_storage::index::Day;
use grapevine_storage::stream::Labels;
use xxhash_rust::xxh3::Xxh3;

use super::journal::Counts;
use super::merge::{Cursor, Merger};
use super::progress::{Meter, chunk_work, run_work};
use super::stream::Stream;
use crate::config::retention::Retention;
use crate::format::block::Block;
use crate::format::chunk::{self, Header};
use crate::format::reader::Reader;
use crate::report::Reporter;
use crate::source::Source;
use crate::source::catalog::{Chunk, Listing};
use crate::source::spool::Run;
use crate::source::store::is_outage;

/// The number of concurrent downloads. More of them hide more latency, and each holds a chunk in memory.
const READ_AHEAD: usize = 16;
/// How much of a chunk is read to get its header.
const HEADER_BYTES: u32 = 16 << 10;
/// The number of fingerprints whose group is remembered for the next days.
const CACHED_GROUPS_MAX: usize = 400_000;
/// Loki replaces colliding fingerprints with small numbers, which say nothing about the labels.
const SUBSTITUTE_MAX: u64 = 1 << 20;

/// Maps fingerprints to groups. A group is a hash of the labels without shard labels, so it has all inputs that can
/// contain the same entry. It only decides what is merged; each chunk is pushed with the labels of its own header.
pub(super) type Groups = HashMap<u64, u32>;

/// The inputs of one tenant and day.
#[derive(Debug)]
pub(super) struct TenantDay<'a> {
    pub(super) source: &'a Source,
    pub(super) reporter: &'a Reporter,
    pub(super) tenant: &'a str,
    pub(super) retention: &'a Retention,
    pub(super) day: Day,
    /// Sorted by key.
    pub(super) chunks: &'a [&'a Chunk],
    pub(super) runs: &'a [Run],
    /// Whether chunks that no index lists are skipped even if there is no sign that Loki has deleted them.
    pub(super) trusts_index: bool,
    pub(super) now: i64,
}

#[derive(Clone, Copy)]
enum Input<'a> {
    Chunk(&'a Chunk),
    Run(&'a Run),
}

impl Input<'_> {
    fn first(self) -> i64 {
        match self {
            Input::Chunk(chunk) => chunk.key.first(),
            Input::Run(run) => run.first,
        }
    }
}

impl<'a> TenantDay<'a> {
    /// A hash of everything that decides which entries are sent to the tenant `destination`.
    pub(super) fn digest(&self, destination: &str) -> u64 {
        let mut hasher = Xxh3::new();
        (self.tenant, destination, self.source.selection.clip(self.day.timestamps()), self.trusts_index)
            .hash(&mut hasher);
        for chunk in self.chunks {
            (chunk.key, chunk.bytes, chunk.listing.get(), chunk.is_marked.get()).hash(&mut hasher);
        }
        self.runs.iter().for_each(|run| (&run.labels, run.checksum).hash(&mut hasher));
        self.source.deletes.hash_tenant(self.tenant, &mut hasher);
        hasher.finish()
    }

    pub(super) fn work(&self) -> u64 {
        self.chunks.iter().copied().map(chunk_work).chain(self.runs.iter().map(run_work)).sum()
    }

    /// Passes all entries through the merger, and waits until the node has them.
    pub(super) async fn send(
        &self,
        merger: &mut Merger<'a>,
        groups: &mut Groups,
        meter: &mut Meter,
    ) -> Result<()> {
        let read = |(group, number): (u32, u32)| async move {
            let input = self.input(number);
            match input {
                Input::Chunk(chunk) if is_needed(chunk) => {
                    (group, input, Some(self.source.catalog.read(self.tenant, chunk, u32::MAX).await))
                }
                _ => (group, input, None),
            }
        };
        let mut inputs = stream::iter(self.order(groups).await?).map(read).buffered(READ_AHEAD);
        let mut current = None;
        while let Some((group, input, object)) = inputs.next().await {
            if current.replace(group) != Some(group) {
                merger.finish_stream().await?;
            }
            let (cursor, work) = match (input, object) {
                (Input::Run(run), _) => (self.open_run(run)?, run_work(run)),
                (Input::Chunk(chunk), Some(object)) => {
                    (self.open_chunk(chunk, object, &mut merger.sender.record.counts)?, chunk_work(chunk))
                }
                (Input::Chunk(chunk), None) => (None, chunk_work(chunk)),
            };
            if let Some(cursor) = cursor {
                merger.add(input.first(), cursor).await?;
            }
            self.report_blocks(merger);
            meter.advance(work, self.day, self.reporter);
        }
        merger.finish_stream().await?;
        self.report_blocks(merger);
        merger.sender.send().await?;
        merger.sender.wait().await
    }

    fn report_blocks(&self, merger: &mut Merger<'_>) {
        for (key, error) in merger.damage.drain(..) {
            let path = self.source.catalog.path(self.tenant, key);
            self.reporter
                .error(format!("damaged block in chunk `{path}`: {error:#}; importing the other blocks"));
        }
    }

    /// Inputs are numbered: first the chunks, then the runs.
    fn input(&self, number: u32) -> Input<'a> {
        let number = number as usize;
        self.chunks
            .get(number)
            .map_or_else(|| Input::Run(&self.runs[number - self.chunks.len()]), |chunk| Input::Chunk(chunk))
    }

    /// The group and number of each input, sorted by group and time.
    async fn order(&self, groups: &mut Groups) -> Result<Vec<(u32, u32)>> {
        if groups.len() >= CACHED_GROUPS_MAX {
            groups.clear();
        }
        let (known, mut learned) = (&*groups, Vec::new());
        let resolve = |chunks: &'a [&'a Chunk]| async move {
            let fingerprint = chunks[0].key.fingerprint;
            let group = match known.get(&fingerprint) {
                Some(group) => Some(*group),
                None => self.read_group(chunks).await?,
            };
            anyhow::Ok((fingerprint, group, chunks.len()))
        };
        let same_stream = |a: &&Chunk, b: &&Chunk| {
            a.key.fingerprint == b.key.fingerprint && a.key.fingerprint > SUBSTITUTE_MAX
        };
        let mut resolved = stream::iter(self.chunks.chunk_by(same_stream)).map(resolve).buffered(READ_AHEAD);
        let mut order = Vec::with_capacity(self.chunks.len() + self.runs.len());
        let mut add = |group: u32| order.push((group, order.len() as u32));
        while let Some((fingerprint, group, chunks)) = resolved.next().await.transpose()? {
            (0..chunks).for_each(|_| add(group.unwrap_or(fingerprint as u32)));
            if fingerprint > SUBSTITUTE_MAX && learned.len() < CACHED_GROUPS_MAX {
                learned.extend(Some(fingerprint).zip(group));
            }
        }
        drop(resolved);
        groups.extend(learned);
        self.runs.iter().for_each(|run| add(group_of(&run.labels)));
        order.sort_unstable_by_key(|&(group, number)| (group, self.input(number).first(), number));
        Ok(order)
    }

    /// Reads the first intact header. Damage is reported later, when the whole chunk is read.
    async fn read_group(&self, chunks: &[&Chunk]) -> Result<Option<u32>> {
        for chunk in chunks {
            match self
                .source
                .catalog
                .read(self.tenant, chunk, HEADER_BYTES)
                .await
                .and_then(|start| Header::read(&mut Reader(&start)))
            {
                Ok(header) => return Ok(Some(group_of(&header.labels()))),
                Err(error) if is_outage(&error) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    fn open_run(&self, run: &Run) -> Result<Option<Cursor<'a>>> {
        let Some(stream) = Stream::of(&run.labels) else { return Ok(None) };
        let times = self.day.timestamps();
        let deletes = self.source.deletes.filter(self.tenant, &Vec::from_iter(run.labels.iter()), &times);
        Ok(Some(Cursor {
            stream,
            deletes,
            times,
            chunk: None,
            block: self.source.spool.read(run)?,
            position: 0,
        }))
    }

    fn open_chunk(
        &self,
        chunk: &Chunk,
        object: Result<Vec<u8>>,
        counts: &mut Counts,
    ) -> Result<Option<Cursor<'a>>> {
        let key = chunk.key;
        let problem = if object.is_ok() { "damaged" } else { "unreadable" };
        let (header, mut body) = match object.and_then(|object| chunk::parse(object, self.tenant, key)) {
            Ok(parsed) => parsed,
            Err(error) if is_outage(&error) => return Err(error),
            Err(error) => {
                chunk.is_damaged.set(true);
                self.reporter.error(format!(
                    "{problem} chunk `{}`: {error:#}",
                    self.source.catalog.path(self.tenant, key)
                ));
                return Ok(None);
            }
        };
        let labels = header.labels();
        let pairs = Vec::from_iter(labels.iter());
        let Some(stream) = Stream::of(&labels).filter(|_| self.is_live(chunk, &header, &pairs, counts))
        else {
            return Ok(None);
        };
        // Entries outside the times in the key go with the chunk's first or last day.
        let (start, end) = self.day.timestamps().into_inner();
        let times = (if key.first() >= start { i64::MIN } else { start })..=(if key.last() <= end {
            i64::MAX
        } else {
            end
        });
        let times = self.source.selection.clip(times);
        body.restrict(&times);
        let deletes = self.source.deletes.filter(self.tenant, &pairs, &times);
        Ok(Some(Cursor {
            stream,
            deletes,
            times,
            chunk: Some((key, body)),
            block: Block::default(),
            position: 0,
        }))
    }

    /// Whether Loki shows a chunk, or would show it once the ingester has uploaded its index.
    fn is_live(&self, chunk: &Chunk, header: &Header, labels: &[(&str, &str)], counts: &mut Counts) -> bool {
        let written =
            if header.ingested_at > 0.0 { (header.ingested_at * 1e9) as i64 } else { chunk.key.last() };
        match chunk.listing.get() {
            Listing::Uploaded => true,
            _ if self.is_replaced(chunk, labels) => false,
            _ if self.retention.is_expired(labels, self.now.saturating_sub(written)) => {
                counts.expired += u64::from(!chunk.is_counted.replace(true));
                false
            }
            Listing::Local => true,
            Listing::None => {
                let count = if self.trusts_index {
                    &mut counts.unindexed_skipped
                } else {
                    &mut counts.unindexed_imported
                };
                *count += u64::from(!chunk.is_counted.replace(true));
                !self.trusts_index
            }
        }
    }

    /// Whether the index lists a chunk that the compactor has made from this one for a delete request.
    fn is_replaced(&self, chunk: &Chunk, labels: &[(&str, &str)]) -> bool {
        let key = chunk.key;
        let is_replacement = |other: &Chunk| {
            other.listing.get() == Listing::Uploaded
                && key.first() <= other.key.first()
                && other.key.last() <= key.last()
        };
        self.source.deletes.may_have_rewritten(self.tenant, labels, key)
            && self.source.catalog.of_fingerprint(self.tenant, key.fingerprint).iter().any(is_replacement)
    }
}

fn is_needed(chunk: &Chunk) -> bool {
    !chunk.is_damaged.get() && (chunk.listing.get() == Listing::Uploaded || !chunk.is_marked.get())
}

fn group_of(labels: &Labels) -> u32 {
    Stream::of(labels).map_or(0, |stream| stream.id as u32)
}
