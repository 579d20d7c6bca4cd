//! Encodes chunks in all versions and codecs.

use std::collections::BTreeMap;
use std::io::{self, Write};

use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::Entry;
use crate::format::chunk::MAGIC;
use crate::format::codec::{GZIP, NONE, SNAPPY};
use crate::format::key::{ChunkKey, MILLISECOND, Naming};
use crate::format::reader::{put_string, put_svar, put_uvar};

/// The codec bytes.
pub const CODECS: [u8; 9] = [0, 1, 3, 4, 5, 6, 7, 8, 9];

/// Entries of one stream, and how to encode them.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// The tenant.
    pub tenant: String,
    /// The stream's labels.
    pub labels: BTreeMap<String, String>,
    /// The hash of the labels.
    pub fingerprint: u64,
    /// The entries, sorted by time.
    pub entries: Vec<Entry>,
    /// The format version. Only version 4 stores metadata.
    pub version: u8,
    /// One of [`CODECS`].
    pub codec: u8,
    /// The number of entries in a block.
    pub block_entries: usize,
    /// Whether it has the wrong block offsets and the shorter header length that Loki tolerates.
    pub is_irregular: bool,
}

/// The symbols of a chunk, with their positions.
pub(super) type Symbols<'a> = BTreeMap<&'a str, usize>;

impl Chunk {
    /// A chunk in Loki's default format.
    pub fn new(tenant: &str, labels: &[(&str, &str)], entries: impl IntoIterator<Item = Entry>) -> Chunk {
        Chunk {
            tenant: tenant.to_owned(),
            labels: labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            fingerprint: xxh3_64(format!("{labels:?}").as_bytes()),
            entries: entries.into_iter().collect(),
            version: 4,
            codec: GZIP,
            block_entries: 1000,
            is_irregular: false,
        }
    }

    /// The key by which the index and the compactor refer to the chunk.
    pub fn name(&self) -> String {
        self.key_of(&self.object())
            .name(&self.tenant, Naming { nested: self.version >= 3, base64: false, delimiter: b':' })
    }

    pub(super) fn key_of(&self, object: &[u8]) -> ChunkKey {
        let first = recorded_times(&self.entries[..self.block_entries.min(self.entries.len())]).0;
        let through = (recorded_times(&self.entries).1 + MILLISECOND - 1) / MILLISECOND;
        ChunkKey {
            fingerprint: self.fingerprint,
            from: first / MILLISECOND,
            through,
            checksum: crc32c::crc32c(object),
        }
    }

    /// The content of the chunk's file.
    pub fn object(&self) -> Vec<u8> {
        let (mut metric, key) = (self.labels.clone(), self.key_of(&[]));
        metric.insert("__name__".to_owned(), "logs".to_owned());
        let header = json!({
            "fingerprint": self.fingerprint, "userID": self.tenant, "metric": metric, "encoding": 129,
            "from": key.from as f64 / 1e3, "through": key.through as f64 / 1e3,
        });
        let (header, body) =
            (compress(SNAPPY, header.to_string().as_bytes()), self.body(&self.entries, self.codec));
        let header_length = header.len() as u32 + if self.is_irregular { 0 } else { 4 };
        [&header_length.to_be_bytes()[..], &header, &(body.len() as u32).to_be_bytes(), &body].concat()
    }

    pub(super) fn symbols(&self) -> Symbols<'_> {
        let pairs = self.entries.iter().flat_map(|entry| &entry.metadata);
        let unique: Symbols<'_> =
            pairs.flat_map(|(name, value)| [(name.as_str(), 0), (value.as_str(), 0)]).collect();
        unique.into_keys().zip(0..).collect()
    }

    pub(super) fn body(&self, entries: &[Entry], symbols_codec: u8) -> Vec<u8> {
        let (mut body, mut footer, symbols) = (MAGIC.to_be_bytes().to_vec(), Vec::new(), self.symbols());
        body.push(self.version);
        body.extend((self.version > 1).then_some(self.codec));
        if self.version == 4 {
            let (mut section, mut table) = (Vec::new(), Vec::new());
            symbols.keys().for_each(|symbol| put_string(&mut table, symbol.as_bytes()));
            put_uvar(&mut section, symbols.len());
            section.extend(compress(symbols_codec, &table));
            footer.extend([section.len(), body.len()]);
            put_checked(&mut body, &section);
        }
        let mut directory = Vec::new();
        put_uvar(&mut directory, entries.len().div_ceil(self.block_entries));
        for block in entries.chunks(self.block_entries) {
            let stored =
                compress(if self.version == 1 { GZIP } else { self.codec }, &self.block(block, &symbols));
            let (first, last) = recorded_times(block);
            put_uvar(&mut directory, block.len());
            put_svar(&mut directory, first);
            put_svar(&mut directory, last);
            put_uvar(&mut directory, body.len() + 3 * usize::from(self.is_irregular));
            if self.version >= 3 {
                put_uvar(&mut directory, block.iter().map(|entry| entry.line.len()).sum());
            }
            put_uvar(&mut directory, stored.len());
            put_checked(&mut body, &stored);
        }
        footer.extend((self.version == 4).then_some(directory.len()));
        footer.push(body.len());
        put_checked(&mut body, &directory);
        body.extend(footer.into_iter().flat_map(usize::to_be_bytes));
        body
    }

    fn block(&self, entries: &[Entry], symbols: &Symbols<'_>) -> Vec<u8> {
        let mut block = Vec::new();
        for entry in entries {
            put_svar(&mut block, entry.timestamp);
            put_string(&mut block, &entry.line);
            if self.version == 4 {
                put_string(&mut block, &positions(entry, symbols));
            }
        }
        block
    }
}

/// The first and last time as Loki records them: leading empty lines do not count.
fn recorded_times(entries: &[Entry]) -> (i64, i64) {
    let last = entries[entries.len() - 1].timestamp;
    (entries.iter().find(|entry| !entry.line.is_empty()).map_or(last, |entry| entry.timestamp), last)
}

pub(super) fn positions(entry: &Entry, symbols: &Symbols<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    put_uvar(&mut out, entry.metadata.len());
    entry
        .metadata
        .iter()
        .flat_map(|(name, value)| [name, value])
        .for_each(|symbol| put_uvar(&mut out, symbols[symbol.as_str()]));
    out
}

pub(super) fn put_checked(out: &mut Vec<u8>, data: &[u8]) {
    out.extend(data);
    out.extend(crc32c::crc32c(data).to_be_bytes());
}

/// Compresses a file as Loki does before it uploads it.
pub fn gzip(data: &[u8]) -> Vec<u8> {
    compress(GZIP, data)
}

fn compress(codec: u8, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    // Each encoder finishes its stream when it is dropped.
    let written: io::Result<()> = match codec {
        NONE => out.write_all(data),
        GZIP => GzEncoder::new(&mut out, Compression::default()).write_all(data),
        SNAPPY => snap::write::FrameEncoder::new(&mut out).write_all(data),
        8 => DeflateEncoder::new(&mut out, Compression::default()).write_all(data),
        9 => out
            .write_all(&ruzstd::encoding::compress_to_vec(data, ruzstd::encoding::CompressionLevel::Fastest)),
        _ => lz4_flex::frame::FrameEncoder::new(&mut out).auto_finish().write_all(data),
    };
    written.expect("writing to memory cannot fail");
    out
}
