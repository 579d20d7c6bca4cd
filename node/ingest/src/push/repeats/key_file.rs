//! Keeps the timestamps of requests with idempotency keys across restarts, in two files of which one is appended to.
//!
//! A record is a line's hash, its timestamp and a checksum of both, each as a little-endian u64. The files are not synced, and no
//! error fails a push: without a record, a retry is stored again.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use grapevine_storage::durable;

use super::keyed::{FirstTimes, GENERATION_MAX, LineTime};
use super::mix;

pub(super) const CURRENT: &str = "retries.bin";
const PREVIOUS: &str = "retries.previous.bin";
const RECORD_BYTES: usize = 24;
/// A full file has about 3 MB, and one of release 0.4.0, whose records are ignored, has 6 MB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The first timestamps of recent lines, with their files. Its methods block.
#[derive(Debug)]
pub struct KeyFile {
    dir: PathBuf,
    /// `None` until the first request.
    times: Option<FirstTimes>,
    /// The number of intact records in the current file.
    records: usize,
    is_failing: bool,
}

impl KeyFile {
    pub fn new(dir: &Path) -> Self {
        KeyFile { dir: dir.to_owned(), times: None, records: 0, is_failing: false }
    }

    /// Gives the known lines their first timestamps, and remembers the others. Private lines are not written to the file.
    pub fn resolve(&mut self, lines: &mut [LineTime], is_private: bool) {
        let mut times = self.times.take().unwrap_or_else(|| self.load());
        let mut records = Vec::new();
        for line in lines {
            if let Some(first) = times.get(line.0) {
                line.1 = first;
            } else {
                times.insert(*line);
                records.push(record(*line));
            }
        }
        self.times = Some(times);

        if is_private || records.is_empty() {
            return;
        }
        let error = self.append(&records).err();
        if let Some(error) = error.as_ref().filter(|_| !self.is_failing) {
            tracing::info!(%error, "failed to write {CURRENT}; a retry after a restart may be stored twice");
        }
        self.is_failing = error.is_some();
    }

    fn load(&mut self) -> FirstTimes {
        let mut times = FirstTimes::default();
        for name in [PREVIOUS, CURRENT] {
            let content = durable::read(&self.dir.join(name), FILE_BYTES_MAX).inspect_err(
                |error| tracing::info!(%error, "failed to read {name}; a retry may be stored twice"),
            );
            let content = content.ok().flatten().unwrap_or_default();

            self.records = 0;
            for line in content.as_chunks().0.iter().map_while(parse) {
                times.insert(line);
                self.records += 1;
            }
        }
        times
    }

    fn append(&mut self, records: &[[u8; RECORD_BYTES]]) -> io::Result<()> {
        if self.records >= GENERATION_MAX {
            self.records = 0;
            std::fs::rename(self.dir.join(CURRENT), self.dir.join(PREVIOUS))?;
        }

        let mut file = File::options().create(true).append(true).open(self.dir.join(CURRENT))?;
        // An incomplete record would hide all later ones.
        file.set_len((self.records * RECORD_BYTES) as u64)?;
        file.write_all(records.as_flattened())?;
        self.records += records.len();
        Ok(())
    }
}

fn record((line, time): LineTime) -> [u8; RECORD_BYTES] {
    let words = [line, time as u64, mix(line, time as u64)].map(u64::to_le_bytes);

    words.as_flattened().try_into().expect("a record has three words")
}

fn parse(bytes: &[u8; RECORD_BYTES]) -> Option<LineTime> {
    let words: &[[u8; 8]] = bytes.as_chunks().0;
    let line = (u64::from_le_bytes(words[0]), i64::from_le_bytes(words[1]));

    (record(line) == *bytes).then_some(line)
}
