//! Decodes the records of an ingester's write-ahead log and of its checkpoints.

use std::rc::Rc;

use anyhow::{Result, bail, ensure};
use grapevine_storage::stream::Labels;
use prost::Message;

use super::block::{Block, MetadataFormat, Symbols};
use super::chunk::Body;
use super::reader::Reader;

/// The maximum number of labels of a stream. Loki's default limit is 15.
const LABELS_MAX: usize = 1 << 16;

/// What a record says about one stream.
pub(crate) enum Item {
    Stream(Labels),
    Entries(Block),
}

/// Takes the tenant and the fingerprint of the stream.
type Visit<'a> = &'a mut dyn FnMut(&str, u64, Item);

#[derive(Message)]
pub(crate) struct CheckpointStream {
    #[prost(string, tag = "1")]
    pub(crate) tenant: String,
    #[prost(uint64, tag = "2")]
    pub(crate) fingerprint: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) labels: Vec<LabelPair>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) chunks: Vec<CheckpointChunk>,
}

#[derive(Message)]
pub(crate) struct LabelPair {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) value: Vec<u8>,
}

impl LabelPair {
    pub(crate) fn texts(&self) -> (String, String) {
        (String::from_utf8_lossy(&self.name).into_owned(), String::from_utf8_lossy(&self.value).into_owned())
    }
}

#[derive(Message)]
pub(crate) struct CheckpointChunk {
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) body: Vec<u8>,
    #[prost(bytes = "vec", tag = "8")]
    pub(crate) open_block: Vec<u8>,
}

/// Visits the streams and entries of a record.
pub(crate) fn visit(record: &[u8], visit: Visit<'_>) -> Result<()> {
    let mut record = Reader(record);
    match record.u8()? {
        1 => visit_streams(record, visit),
        3 => visit_checkpoint(CheckpointStream::decode(record.0)?, visit),
        kind @ (2 | 4 | 5) => visit_entries(record, kind, visit),
        kind => bail!("unknown record type {kind}"),
    }
}

fn visit_streams(mut record: Reader<'_>, visit: Visit<'_>) -> Result<()> {
    let (tenant, _series_type) = (record.text()?, record.u8()?);
    while !record.is_empty() {
        let (fingerprint, count) = (record.u64()?, record.uvar()?);
        ensure!(count <= LABELS_MAX, "a stream has {count} labels");
        let pairs: Result<Vec<_>> = (0..count).map(|_| Ok((record.text()?, record.text()?))).collect();
        visit(&tenant, fingerprint, Item::Stream(Labels::new(pairs?)));
    }
    Ok(())
}

fn visit_entries(mut record: Reader<'_>, kind: u8, visit: Visit<'_>) -> Result<()> {
    let tenant = record.text()?;
    let base = if record.is_empty() { 0 } else { record.u64()? as i64 };
    let format = if kind == 5 { MetadataFormat::Strings } else { MetadataFormat::Absent };
    while !record.is_empty() {
        let fingerprint = record.u64()?;
        if kind != 2 {
            // Loki skips repeated entries by this counter. The import compares the entries themselves.
            record.u64()?;
        }
        let count = record.uvar()?;
        let mut block = Block::read(&mut record, count, format, Rc::default())?;
        block.entries.iter_mut().for_each(|entry| entry.timestamp = entry.timestamp.wrapping_add(base));
        visit(&tenant, fingerprint, Item::Entries(block));
    }
    Ok(())
}

fn visit_checkpoint(stream: CheckpointStream, visit: Visit<'_>) -> Result<()> {
    let mut visit = |item| visit(&stream.tenant, stream.fingerprint, item);
    visit(Item::Stream(Labels::new(stream.labels.iter().map(LabelPair::texts))));
    for chunk in stream.chunks {
        let mut body = Body::parse(chunk.body, false)?;
        for block in &mut body {
            visit(Item::Entries(block?));
        }
        if !chunk.open_block.is_empty() {
            visit(Item::Entries(open_block(Reader(&chunk.open_block), body.symbols)?));
        }
    }
    Ok(())
}

fn open_block(mut block: Reader<'_>, symbols: Rc<Symbols>) -> Result<Block> {
    let (format, count) = (block.u8()?, block.uvar()?);
    ensure!((1..=5).contains(&format), "unknown block format {format}");
    if format <= 3 {
        let (_bytes, _first, _last) = (block.uvar()?, block.svar()?, block.svar()?);
    }
    let format = if format == 5 { MetadataFormat::Positions } else { MetadataFormat::Absent };
    Block::read(&mut block, count, format, symbols)
}
