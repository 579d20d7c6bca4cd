//! Replays the write-ahead log of an ingester: its last finished checkpoint, and then its segments.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Result, bail};
use grapevine_storage::stream::Labels;

use super::catalog::{Catalog, Selection};
use super::spool::Spool;
use super::store::{Object, Store};
use crate::format::record::{self, Item};
use crate::format::segment::{Condition, PAGE_BYTES, Segment};
use crate::report::Reporter;

struct Replay<'a> {
    catalog: &'a Catalog,
    selection: &'a Selection,
    spool: &'a mut Spool,
    /// The labels of each tenant's fingerprints.
    streams: BTreeMap<(u64, String), Labels>,
    /// The number of entries whose stream is unknown, and which no chunk can contain.
    orphans: usize,
}

/// Adds the selected entries of the log in `directory` to the spool.
pub(super) async fn replay(
    directory: &Path,
    catalog: &Catalog,
    selection: &Selection,
    spool: &mut Spool,
    reporter: &Reporter,
) -> Result<()> {
    let (files, shown) = (Store::Directory(directory.to_owned()).objects().await?, directory.display());
    let checkpoint = files.iter().filter_map(|file| checkpoint_of(&file.name)).max();
    let in_checkpoint = checkpoint.map_or(Vec::new(), |(_, folder)| segments(&files, &format!("{folder}/")));
    let segments = segments(&files, "");
    if in_checkpoint.is_empty() && segments.is_empty() {
        reporter.report_absent(directory, format!(
            "found no write-ahead log in `{shown}`, so the last hours may be missing; use --wal or --path-map, \
             or `--set ingester.wal.enabled=false` if Loki has flushed"
        ));
    }
    let covered = checkpoint.map(|(number, _)| number);
    let later = segments.iter().map(|(number, _)| *number).filter(|number| Some(*number) > covered);
    let numbers: Vec<u64> = covered.into_iter().chain(later).collect();
    if let Some(gap) = numbers.windows(2).find(|pair| pair[1] - pair[0] > 1) {
        reporter.error(format!("segment {:08} of the write-ahead log in `{shown}` is missing", gap[0] + 1));
    }
    let last_written = segments.iter().rfind(|(_, file)| file.bytes > 0).map(|(_, file)| &file.name);
    let mut replay = Replay { catalog, selection, spool, streams: BTreeMap::new(), orphans: 0 };
    for (_, file) in in_checkpoint.iter().chain(&segments) {
        let path = file.path();
        match replay.read(&directory.join(&file.name), last_written == Some(&file.name)) {
            Ok(Condition::Intact) => {}
            Ok(_) => reporter.warn(format!(
                "`{path}` ends in an unfinished record; unless Loki crashed or is running, the file is incomplete"
            )),
            Err(error) => reporter
                .error(format!("damaged write-ahead log `{path}`: {error:#}; importing its intact records")),
        }
    }
    if replay.orphans > 0 {
        reporter.error(format!(
            "the write-ahead log in `{shown}` has no labels for {} of its entries; skipping them",
            replay.orphans
        ));
    }
    Ok(())
}

/// The number and the folder of the finished checkpoint that contains a file.
fn checkpoint_of(name: &str) -> Option<(u64, &str)> {
    let (folder, _) = name.split_once('/')?;
    Some((folder.strip_prefix("checkpoint.")?.parse().ok()?, folder))
}

/// The segments in a folder, with their numbers.
fn segments<'a>(files: &'a [Object], folder: &str) -> Vec<(u64, &'a Object)> {
    let mut segments: Vec<_> =
        files.iter().filter_map(|file| Some((file.name.strip_prefix(folder)?.parse().ok()?, file))).collect();
    segments.sort_by_key(|(number, _)| *number);
    segments
}

impl Replay<'_> {
    /// Replays all intact records of a segment, and then returns the first error.
    fn read(&mut self, path: &Path, may_be_torn: bool) -> Result<Condition> {
        let (file, mut page) = (File::open(path)?, Vec::with_capacity(PAGE_BYTES));
        let (mut segment, mut decoded) = (Segment::default(), Ok(()));
        while (&file).take(PAGE_BYTES as u64).read_to_end(&mut page)? > 0 {
            for record in segment.read_page(&page) {
                decoded = decoded.and(record::visit(&record, &mut |tenant, fingerprint, item| {
                    self.add(tenant, fingerprint, item)
                }));
            }
            page.clear();
        }
        match segment.finish() {
            Condition::Damaged => bail!("a checksum does not match"),
            Condition::Torn if !may_be_torn => bail!("it is truncated"),
            condition => decoded.map(|()| condition),
        }
    }

    fn add(&mut self, tenant: &str, fingerprint: u64, item: Item) {
        let stream = (fingerprint, tenant.to_owned());
        match item {
            Item::Stream(labels) => {
                self.spool.runs.entry(tenant.to_owned()).or_default();
                self.streams.insert(stream, labels);
            }
            Item::Entries(mut block) if self.selection.has_tenant(tenant) => {
                block.entries.retain(|entry| self.selection.times.contains(&entry.timestamp));
                if let Some(labels) = self.streams.get(&stream) {
                    return self.spool.add(tenant, labels, &block);
                }
                // A checkpoint omits a stream that was flushed while the checkpoint was being written.
                let chunks = self.catalog.of_fingerprint(tenant, fingerprint);
                let is_flushed =
                    |time: i64| chunks.iter().rev().any(|chunk| chunk.key.overlaps(&(time..=time)));
                self.orphans += block.entries.iter().filter(|entry| !is_flushed(entry.timestamp)).count();
            }
            Item::Entries(_) => {}
        }
    }
}
