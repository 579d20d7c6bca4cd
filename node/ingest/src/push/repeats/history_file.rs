//! Keeps the history across restarts, in two files of which one is appended to.
//!
//! A record is its length and its XXH3 checksum, each as a little-endian u64, and a request in bincode. The files are not
//! synced, and no error fails a push: without a record, a node decides as it does for a request that it has forgotten.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use grapevine_storage::durable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::history::{History, LINES_MAX, weight};
use super::request::{Decisions, Pass, Request};

pub(super) const CURRENT: &str = "retries.bin";
const PREVIOUS: &str = "retries.previous.bin";
/// The seed of the checksums, so that the records of another format are ignored.
const VERSION: u64 = 1;
/// A full file has at most 6 MB.
const FILE_BYTES_MAX: usize = 16 << 20;
const CONFIG: Configuration<LittleEndian, Varint, Limit<FILE_BYTES_MAX>> =
    bincode::config::standard().with_limit();

/// A history with its files. Its methods block.
#[derive(Debug)]
pub struct SavedHistory {
    dir: PathBuf,
    /// `None` until the first request.
    history: Option<History>,
    file: Option<File>,
    /// The size and the weight of the intact records in the current file.
    bytes: u64,
    weight: usize,
    is_failing: bool,
}

impl SavedHistory {
    pub fn new(dir: &Path) -> Self {
        SavedHistory {
            dir: dir.to_owned(),
            history: None,
            file: None,
            bytes: 0,
            weight: 0,
            is_failing: false,
        }
    }

    /// Decides the timestamps of a request, and saves them.
    pub fn resolve(&mut self, mut request: Request) -> Decisions {
        let history = self.history.take().unwrap_or_else(|| self.load());
        self.history.insert(history).resolve(&mut request);
        let decisions = request.decisions();

        let error = self.append(request).err();
        if let Some(error) = error.as_ref().filter(|_| !self.is_failing) {
            tracing::info!(%error, "failed to write {CURRENT}; a retry after a restart may be stored twice");
        }
        self.is_failing = error.is_some();
        decisions
    }

    fn load(&mut self) -> History {
        let mut history = History::default();
        for name in [PREVIOUS, CURRENT] {
            let content = durable::read(&self.dir.join(name), FILE_BYTES_MAX as u64).inspect_err(
                |error| tracing::info!(%error, "failed to read {name}; a retry may be stored twice"),
            );
            let content = content.ok().flatten().unwrap_or_default();

            let mut rest = &content[..];
            self.weight = 0;
            while let Some((mut request, after)) = read_record(rest) {
                self.weight += weight(&request);
                history.resolve(&mut request);
                rest = after;
            }
            self.bytes = (content.len() - rest.len()) as u64;
        }
        history
    }

    fn append(&mut self, mut request: Request) -> io::Result<()> {
        request.pass = Pass::Final;
        if request.is_private {
            // A short secret could be guessed from its hash.
            request.name = None;
            request.keyed_content = None;
            request.lines.iter_mut().for_each(|line| line.id = line.own_place());
        }
        let body = bincode::encode_to_vec(&request, CONFIG).map_err(io::Error::other)?;
        let header = [body.len() as u64, xxh3_64_with_seed(&body, VERSION)].map(u64::to_le_bytes);
        let record = [header.as_flattened(), &body].concat();

        if self.weight >= LINES_MAX {
            self.file = None;
            self.bytes = 0;
            self.weight = 0;
            std::fs::rename(self.dir.join(CURRENT), self.dir.join(PREVIOUS))?;
        }

        let mut file = self.file.take().map_or_else(|| self.open(), Ok)?;
        file.write_all(&record)?;
        self.file = Some(file);
        self.bytes += record.len() as u64;
        self.weight += weight(&request);
        Ok(())
    }

    /// Opens the current file, and removes an incomplete record from its end.
    fn open(&self) -> io::Result<File> {
        let file = File::options().create(true).append(true).open(self.dir.join(CURRENT))?;
        file.set_len(self.bytes)?;
        Ok(file)
    }
}

fn read_record(bytes: &[u8]) -> Option<(Request, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u64::from_le_bytes(*length).try_into().ok()?)?;
    if xxh3_64_with_seed(body, VERSION) != u64::from_le_bytes(*checksum) {
        return None;
    }
    Some((bincode::decode_from_slice(body, CONFIG).ok()?.0, rest))
}
