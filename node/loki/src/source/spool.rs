//! Groups the entries of write-ahead logs by day and stream. A log can be larger than the memory, so they are kept in a
//! temporary file.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::rc::Rc;

use anyhow::{Context, Result};
use grapevine_storage::index::Day;
use grapevine_storage::stream::Labels;
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::xxh3_64;

use crate::format::block::{Block, Entry, MetadataFormat};

/// The size at which a run is written.
const RUN_BYTES: usize = 256 << 10;
/// The size of all open runs at which they are written, and of all written runs at which they move to a file.
const BUFFER_BYTES: usize = 16 << 20;

/// Some entries of one stream and day.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) labels: Labels,
    /// The earliest timestamp.
    pub(crate) first: i64,
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
    pub(crate) checksum: u64,
    offset: u64,
}

type RunKey = (Rc<str>, Day, Labels);

#[derive(Debug)]
pub(crate) struct Spool {
    /// The written runs, by tenant and day.
    pub(crate) runs: BTreeMap<String, BTreeMap<Day, Vec<Run>>>,
    open: BTreeMap<RunKey, (Run, Vec<u8>)>,
    open_bytes: usize,
    file: RefCell<SpooledTempFile>,
    /// The first write error, which `finish` returns.
    failure: Option<io::Error>,
}

impl Spool {
    pub(super) fn new() -> Spool {
        let file = RefCell::new(SpooledTempFile::new(BUFFER_BYTES));
        Spool { runs: BTreeMap::new(), open: BTreeMap::new(), open_bytes: 0, file, failure: None }
    }

    pub(super) fn add(&mut self, tenant: &str, labels: &Labels, block: &Block) {
        let mut entries = block.entries.iter().peekable();
        while let Some(&&Entry { timestamp: first, .. }) = entries.peek() {
            let key: RunKey = (tenant.into(), Day::of(first), labels.clone());
            let (run, data) =
                self.open.entry(key.clone()).or_insert_with(|| (Run { first, ..Run::default() }, Vec::new()));
            let before = data.len();
            while let Some(entry) =
                entries.next_if(|entry| Day::of(entry.timestamp) == key.1 && data.len() < RUN_BYTES)
            {
                block.write(entry, data);
                (run.first, run.entries) = (run.first.min(entry.timestamp), run.entries + 1);
            }
            self.open_bytes += data.len() - before;
            if data.len() >= RUN_BYTES
                && let Some(full) = self.open.remove(&key)
            {
                self.write(key, full);
            }
            if self.open_bytes >= BUFFER_BYTES {
                self.write_all();
            }
        }
    }

    pub(super) fn finish(mut self) -> Result<Spool> {
        self.write_all();
        let written = self.failure.take().map_or(Ok(self), Err);
        written.context("cannot write a temporary file (set TMPDIR to a directory with more space)")
    }

    fn write_all(&mut self) {
        std::mem::take(&mut self.open).into_iter().for_each(|(key, run)| self.write(key, run));
    }

    fn write(&mut self, (tenant, day, labels): RunKey, (run, data): (Run, Vec<u8>)) {
        self.open_bytes -= data.len();
        let file = self.file.get_mut();
        match file.stream_position().and_then(|offset| file.write_all(&data).map(|()| offset)) {
            Ok(offset) => {
                let run = Run { labels, offset, bytes: data.len() as u64, checksum: xxh3_64(&data), ..run };
                self.runs.entry(tenant.to_string()).or_default().entry(day).or_default().push(run);
            }
            Err(error) => self.failure = self.failure.take().or(Some(error)),
        }
    }

    pub(crate) fn of_day(&self, tenant: &str, day: Day) -> &[Run] {
        self.runs.get(tenant).and_then(|days| days.get(&day)).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn of_tenant(&self, tenant: &str) -> impl Iterator<Item = &Run> {
        self.runs.get(tenant).into_iter().flat_map(BTreeMap::values).flatten()
    }

    pub(crate) fn read(&self, run: &Run) -> Result<Block> {
        let (mut file, mut data) = (self.file.borrow_mut(), vec![0; run.bytes as usize]);
        file.seek(SeekFrom::Start(run.offset))
            .and_then(|_| file.read_exact(&mut data))
            .context("cannot read a temporary file")?;
        Block::decode(data, MetadataFormat::Strings, Rc::default())
    }
}
