//! Encodes the records and segments of a write-ahead log. A chunk's version selects the record formats of its time.

use prost::Message;

use super::START;
use super::chunk::{Chunk, positions};
use crate::format::codec::NONE;
use crate::format::reader::{put_string, put_svar, put_uvar};
use crate::format::record::{CheckpointChunk, CheckpointStream, LabelPair};
use crate::format::segment::{FRAGMENT_HEADER_BYTES, PAGE_BYTES};

/// The record that declares the chunk's stream.
pub fn stream(chunk: &Chunk) -> Vec<u8> {
    let mut record = vec![1];
    put_string(&mut record, chunk.tenant.as_bytes());
    record.push(1);
    record.extend(chunk.fingerprint.to_be_bytes());
    put_pairs(&mut record, &Vec::from_iter(chunk.labels.clone()));
    record
}

/// A record with the chunk's entries.
pub fn entries(chunk: &Chunk) -> Vec<u8> {
    let mut record = vec![if chunk.version >= 3 { chunk.version + 1 } else { 2 }];
    put_string(&mut record, chunk.tenant.as_bytes());
    record.extend(START.to_be_bytes());
    record.extend(chunk.fingerprint.to_be_bytes());
    if chunk.version >= 3 {
        record.extend(chunk.entries.len().to_be_bytes());
    }
    put_uvar(&mut record, chunk.entries.len());
    for entry in &chunk.entries {
        put_svar(&mut record, entry.timestamp - START);
        put_string(&mut record, &entry.line);
        if chunk.version == 4 {
            put_pairs(&mut record, &entry.metadata);
        }
    }
    record
}

/// A checkpoint record with half of the chunk's entries in the open block.
pub fn checkpoint(chunk: &Chunk) -> Vec<u8> {
    let ((closed, open), symbols) = (chunk.entries.split_at(chunk.entries.len() / 2), chunk.symbols());
    let mut open_block = vec![chunk.version.max(2) + 1];
    put_uvar(&mut open_block, open.len());
    if chunk.version <= 2 {
        open_block.extend([0, 0, 0]);
    }
    for entry in open {
        put_svar(&mut open_block, entry.timestamp);
        put_string(&mut open_block, &entry.line);
        if chunk.version == 4 {
            open_block.extend(positions(entry, &symbols));
        }
    }
    let stream = CheckpointStream {
        tenant: chunk.tenant.clone(),
        fingerprint: chunk.fingerprint,
        labels: chunk
            .labels
            .clone()
            .into_iter()
            .map(|(name, value)| LabelPair { name: name.into(), value: value.into() })
            .collect(),
        chunks: vec![CheckpointChunk { body: chunk.body(closed, NONE), open_block }],
    };
    [vec![3], stream.encode_to_vec()].concat()
}

/// A segment with these records. Its last page is not padded.
pub fn segment(records: &[Vec<u8>]) -> Vec<u8> {
    let mut file = Vec::new();
    for record in records {
        let mut rest = &record[..];
        while !rest.is_empty() {
            if PAGE_BYTES - file.len() % PAGE_BYTES <= FRAGMENT_HEADER_BYTES {
                file.resize(file.len().next_multiple_of(PAGE_BYTES), 0);
            }
            let (part, later) =
                rest.split_at(rest.len().min(PAGE_BYTES - file.len() % PAGE_BYTES - FRAGMENT_HEADER_BYTES));
            file.push(match (rest.len() == record.len(), later.is_empty()) {
                (true, true) => 1,
                (true, false) => 2,
                (false, false) => 3,
                (false, true) => 4,
            });
            file.extend(
                [&(part.len() as u16).to_be_bytes()[..], &crc32c::crc32c(part).to_be_bytes(), part].concat(),
            );
            rest = later;
        }
    }
    file
}

fn put_pairs(out: &mut Vec<u8>, pairs: &[(String, String)]) {
    put_uvar(out, pairs.len());
    pairs.iter().flat_map(|(name, value)| [name, value]).for_each(|text| put_string(out, text.as_bytes()));
}
