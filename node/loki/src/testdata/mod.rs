//! Writes small Loki stores for tests.

mod chunk;
mod databases;
pub mod wal;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grapevine_storage::index::Day;

pub use self::chunk::{CODECS, Chunk, gzip};
pub use self::databases::{bbolt, delete_requests, index_file};
use crate::format::key::Naming;

/// A day in nanoseconds.
pub const DAY: i64 = 86_400_000_000_000;
/// Midnight at the start of 2025-11-08, in nanoseconds.
pub const START: i64 = 20_400 * DAY;

/// A configuration with the chunks in `chunks`, and Loki's local state in `state`.
pub const CONFIG: &str = "\
common: {path_prefix: state, storage: {filesystem: {chunks_directory: chunks}}}
schema_config:
  configs:
    - {from: 2020-01-01, store: tsdb, object_store: filesystem, schema: v13, index: {prefix: index_, period: 24h}}
";

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Nanoseconds since 1970.
    pub timestamp: i64,
    /// The line.
    pub line: Vec<u8>,
    /// The structured metadata.
    pub metadata: Vec<(String, String)>,
}

impl Entry {
    /// An entry without metadata, `offset` nanoseconds after [`START`].
    pub fn new(offset: i64, line: impl Into<Vec<u8>>) -> Entry {
        Entry { timestamp: START + offset, line: line.into(), metadata: Vec::new() }
    }

    /// Adds a metadata pair.
    pub fn with(mut self, name: &str, value: &str) -> Entry {
        self.metadata.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// Writes the objects of a store to a directory.
#[derive(Debug)]
pub struct Writer {
    /// The directory.
    pub root: PathBuf,
    /// The delimiter in the names of a bucket's chunks. Without one, they are named as in a filesystem store.
    pub delimiter: Option<u8>,
}

impl Writer {
    /// Writes `loki.yaml`, with [`CONFIG`] and further settings, and an empty write-ahead log.
    pub fn create(directory: &Path, settings: &str) -> Writer {
        write(&directory.join("loki.yaml"), format!("{CONFIG}{settings}"));
        write(&directory.join("state/wal/00000000"), "");
        write(&directory.join("chunks/loki_cluster_seed.json"), "{}");
        Writer { root: directory.join("chunks"), delimiter: None }
    }

    /// Writes a chunk, and returns its path. Versions before 3 get the names of the older schemas.
    pub fn chunk(&self, chunk: &Chunk) -> PathBuf {
        self.object(chunk, &chunk.object())
    }

    /// Writes any content as a chunk, with the right checksum in its name.
    pub fn object(&self, chunk: &Chunk, object: &[u8]) -> PathBuf {
        let naming = Naming {
            nested: chunk.version >= 3,
            base64: self.delimiter.is_none(),
            delimiter: self.delimiter.unwrap_or(b':'),
        };
        let path = self.root.join(chunk.key_of(object).name(&chunk.tenant, naming));
        write(&path, object);
        path
    }

    /// Writes an index file for each day of the chunks. See [`index_file`] for the formats.
    pub fn index(&self, chunks: &[Chunk], format: u8) {
        let mut days: BTreeMap<i32, Vec<Chunk>> = BTreeMap::new();
        for chunk in chunks {
            let key = chunk.key_of(&[]);
            (Day::of(key.first()).0..=Day::of(key.last()).0)
                .for_each(|day| days.entry(day).or_default().push(chunk.clone()));
        }
        for (day, chunks) in days {
            write(
                &self.root.join(format!("index/index_{day}/ingester.gz")),
                gzip(&index_file(&chunks, format)),
            );
        }
    }
}

/// Writes a file and creates its directory.
pub fn write(path: &Path, content: impl AsRef<[u8]>) {
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    created.and_then(|()| std::fs::write(path, content)).expect("a test's directory is writable");
}
