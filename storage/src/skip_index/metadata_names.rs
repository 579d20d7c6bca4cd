//! The metadata name index: which chunks of a pack have which names of structured metadata.
//!
//! The text indexes can prune by the value of a label only in chunks where structured metadata cannot supply that
//! label. This index and [`metadata_values`](super::metadata_values) identify those chunks.
//!
//! ```text
//! "GVN" | version 1 u8 | names varint | each: length varint, bytes, runs varint, run* | CRC-32C u32
//! run := first chunk varint | further chunks varint
//! ```
//!
//! The empty name matches every name.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Condition, RemainingChunks, SidecarKind, Sidecars, SkipIndex};
use crate::index::{IndexError, PackId};
use crate::pack::column::Column;
use crate::pack::cursor::{Cursor, put_string, put_varint, with_crc, without_crc};
use crate::pack::directory::ChunkEntry;
use crate::pack::error::{FormatError, PackError};
use crate::pack::reader::{ReadAt, read};
use crate::pack::sealed::BlockReader;

const PART: &str = "metadata name index";
const MAGIC: &[u8; 4] = b"GVN\x01";
/// Limits on the number and length of listed names. A chunk with an unlisted name matches every name.
const NAMES_MAX: usize = 512;
const NAME_BYTES_MAX: usize = 256;
/// The limit on runs for one name. The last run is extended to cover any later chunks.
const RUNS_MAX: usize = 2048;
/// Larger than any file that these limits allow.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Lists the names of a pack's metadata, chunk by chunk.
#[derive(Debug, Default)]
pub struct MetadataNamesWriter {
    reader: BlockReader,
    runs: BTreeMap<String, Vec<RangeInclusive<u32>>>,
}

impl MetadataNamesWriter {
    /// Adds a chunk from its [columns](ChunkEntry::columns). Call this for each chunk in order. A chunk with damaged
    /// columns matches every name.
    pub fn chunk(&mut self, number: u32, chunk: &ChunkEntry, columns: &[u8]) {
        for block in 0..chunk.blocks.len() {
            let column = chunk.column_range(block).and_then(|range| columns.get(range)).unwrap_or_default();
            let names = Column::parse(column).and_then(|column| self.reader.metadata_names(&column));
            for name in names.unwrap_or_else(|_| vec![String::new()]) {
                self.add(name, number);
            }
        }
    }

    fn add(&mut self, name: String, number: u32) {
        let fits =
            self.runs.len() < NAMES_MAX && name.len() <= NAME_BYTES_MAX || self.runs.contains_key(&name);
        let runs = self.runs.entry(if fits { name } else { String::new() }).or_default();
        let is_full = runs.len() == RUNS_MAX;
        match runs.last_mut().filter(|run| is_full || number <= run.end().saturating_add(1)) {
            Some(run) => *run = *run.start()..=number,
            None => runs.push(number..=number),
        }
    }

    /// The bytes of the file.
    pub fn finish(self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        put_varint(&mut bytes, self.runs.len() as u64);
        for (name, runs) in &self.runs {
            put_string(&mut bytes, name);
            put_varint(&mut bytes, runs.len() as u64);
            for run in runs {
                put_varint(&mut bytes, u64::from(*run.start()));
                put_varint(&mut bytes, u64::from(run.end() - run.start()));
            }
        }
        with_crc(bytes, 0)
    }
}

/// Returns the chunks whose metadata may produce `label`. Any name that is a prefix of it counts, because a query appends
/// a suffix to names that collide.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub fn chunks_with(source: &impl ReadAt, label: &str) -> Result<Vec<RangeInclusive<u32>>, PackError> {
    read_runs(source, Some(label))
}

/// Without a label, returns the chunks that have any metadata.
fn read_runs(source: &impl ReadAt, label: Option<&str>) -> Result<Vec<RangeInclusive<u32>>, PackError> {
    let length = source.length().map_err(|source| PackError::Read { offset: 0, length: 0, source })?;
    let bytes = without_crc(PART, &read(source, 0..length.min(FILE_BYTES_MAX))?, 0)?;
    Ok(runs_of(&bytes, label)?)
}

fn runs_of(bytes: &[u8], label: Option<&str>) -> Result<Vec<RangeInclusive<u32>>, FormatError> {
    let mut cursor = Cursor::new(PART, bytes);
    if cursor.take(MAGIC.len())? != MAGIC {
        return Err(cursor.error("unknown file type or version"));
    }
    let mut runs = Vec::new();
    for _ in 0..cursor.count(2)? {
        let name = cursor.string()?;
        let is_wanted = label.is_none_or(|label| label.starts_with(name));
        for _ in 0..cursor.count(2)? {
            let (first, further) = (cursor.varint_u32()?, cursor.varint_u32()?);
            runs.extend(is_wanted.then(|| first..=first.saturating_add(further)));
        }
    }
    cursor.finish()?;
    Ok(runs)
}

/// The metadata name indexes of a day's packs.
pub(super) struct MetadataNameSidecars<'a>(pub(super) &'a Sidecars);

impl SkipIndex for MetadataNameSidecars<'_> {
    fn prune(
        &self,
        pack: PackId,
        condition: Condition<'_>,
        remaining: &mut RemainingChunks,
    ) -> Result<(), IndexError> {
        let chunks = match condition {
            Condition::MetadataName(label) => self.0.chunks_with_metadata(pack, label),
            Condition::AnyMetadata => self.0.read(SidecarKind::Names, pack, |file| read_runs(&file, None)),
            _ => None,
        };
        if let Some(chunks) = chunks {
            remaining.retain(&chunks);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;

    use super::{MetadataNamesWriter, NAMES_MAX, RUNS_MAX, chunks_with, runs_of};
    use crate::entry::EntryRef;
    use crate::pack::{BlockText, ChunkBuilder, Level, PackReader, PackWriter, Sealer};
    use crate::stream::{Labels, StreamId};
    use crate::testdata::Random;

    /// The index of a pack with one chunk for each list of names, and each name in its own block.
    fn written(chunks: &[Vec<&str>], damaged: Option<u32>) -> Bytes {
        let (mut pack, mut sealer) = (PackWriter::new(Vec::new()), Sealer::new(Level::default()));
        for (stream, names) in (1..).map(StreamId).zip(chunks) {
            let mut chunk = ChunkBuilder::new();
            let metadata = names.iter().map(|name| vec![(*name, "value")]).chain([Vec::new()]);
            for (timestamp, metadata) in (0..).zip(metadata) {
                let mut block = BlockText::new();
                let _ = block.append(&EntryRef { timestamp, line: b"text", metadata: &metadata });
                sealer.seal(stream, &block, &mut chunk);
            }
            pack.chunk(stream, &Labels::new([("app", "a")]), &chunk.finish().unwrap()).unwrap();
        }
        let (summary, bytes) = pack.finish().unwrap();
        let (reader, mut writer) =
            (PackReader::open(Bytes::from(bytes)).unwrap(), MetadataNamesWriter::default());
        for (number, chunk) in (0..).zip(summary.directory.chunks()) {
            let columns = reader.columns(chunk).unwrap();
            writer.chunk(number, chunk, &columns[usize::from(damaged == Some(number))..]);
        }
        writer.finish().into()
    }

    fn with(file: &Bytes, label: &str) -> BTreeSet<u32> {
        chunks_with(file, label).unwrap().into_iter().flatten().collect()
    }

    #[test]
    fn exactly_the_chunks_with_a_name_are_listed_under_it() {
        let (names, mut random) = (["pod", "trace_id", "user"], Random(1));
        let some = |_| Vec::from_iter(names.into_iter().filter(|_| random.below(3) == 0));
        let chunks: Vec<Vec<&str>> = (0..200).map(some).collect();
        let file = written(&chunks, None);
        for name in names {
            let expected = (0..).zip(&chunks).filter(|(_, names)| names.contains(&name)).map(|(n, _)| n);
            assert_eq!(with(&file, name), expected.collect());
        }
        assert_eq!(with(&file, "user_extracted"), with(&file, "user"));
        assert_eq!(with(&file, "use"), BTreeSet::new());
    }

    #[test]
    fn a_chunk_whose_columns_are_damaged_may_have_any_name() {
        assert_eq!(with(&written(&[vec![], vec![], vec!["pod"]], Some(1)), "user"), [1].into());
    }

    #[test]
    fn beyond_the_limits_more_chunks_are_listed_and_never_fewer() {
        let (mut writer, count) = (MetadataNamesWriter::default(), 2 * RUNS_MAX as u32 + 100);
        for number in (0..count).step_by(2) {
            writer.add("even".into(), number);
            writer.add(format!("own_{number}_"), number);
        }
        assert_eq!((writer.runs.len(), writer.runs["even"].len()), (NAMES_MAX + 1, RUNS_MAX));
        let file = writer.finish().into();
        for number in (0..count).step_by(2).rev().step_by(50) {
            assert!(
                ["even", &format!("own_{number}_")].iter().all(|name| with(&file, name).contains(&number))
            );
        }
    }

    #[test]
    fn damage_is_noticed_and_no_bytes_make_it_panic() {
        let (file, mut random) = (written(&[vec!["pod"], vec![], vec!["pod", "user"]], None), Random(2));
        for _ in 0..2_000 {
            let mut bytes = file.to_vec();
            bytes[random.below(file.len() as u64) as usize] ^= 1 + random.below(255) as u8;
            drop(runs_of(&bytes[..bytes.len() - 4], Some("pod")));
            assert!(chunks_with(&Bytes::from(bytes), "pod").is_err());
        }
        assert!((0..file.len()).all(|length| chunks_with(&file.slice(..length), "pod").is_err()));
    }
}
