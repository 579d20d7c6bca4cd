//! Reads a systemd journal file according to the documented format, without libsystemd.
//!
//! A file is a heap of objects that point to each other. Entries are listed in a chain of growing arrays, and each
//! entry lists its deduplicated fields. Only the ends of chains change after they are written, so a file can be read
//! while journald appends to it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::sync::Arc;

use grapevine_pipeline::compression::journal::{Packing, TEXT_BYTES_MAX, unpack};
use grapevine_pipeline::journal::CONTAINER_ID;
use grapevine_pipeline::loss::Loss;

use super::losses::{BAD_FIELD, DAMAGED_ENTRY, NOT_UTF8};
use crate::files::disk::{OpenFile, read_full};

const SIGNATURE: &[u8; 8] = b"LPKSHHRH";
/// The incompatible header flags that this reader supports: compression, keyed hashes and compact offsets.
const KNOWN_FLAGS: u32 = 0b1_1111;
const COMPACT: u32 = 1 << 4;
/// The header offsets of the first entry array and of the last entry's timestamp.
const ENTRIES_AT: u64 = 176;
const LAST_TIME_AT: u64 = 192;
/// The header offset of the file state, and the state of an archived file.
const STATE_AT: u64 = 16;
const ARCHIVED: u8 = 2;

/// Kinds of objects.
const DATA: u8 = 1;
const ENTRY: u8 = 3;
const ENTRY_ARRAY: u8 = 6;

/// Maximum size of a field. Larger ones are core dumps.
const FIELD_BYTES_MAX: u64 = TEXT_BYTES_MAX;
/// Maximum number of fields in an entry.
const FIELDS_MAX: usize = 4096;
/// Maximum number of cached fields. Most entries share most of their fields.
const FIELDS_KEPT_MAX: usize = 4096;
/// Longer fields are not cached, because entries rarely share them.
const FIELD_KEPT_BYTES: usize = 512;
/// Number of entry offsets read from an array at once.
const ITEMS: usize = 64;
/// No object starts beyond this offset; the limit keeps sums of damaged offsets from overflowing.
const OFFSET_MAX: u64 = 1 << 48;

/// A journal cursor, which identifies an entry across files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The sequence number ID, which identifies the writer.
    pub numbered_by: [u8; 16],
    /// The sequence number.
    pub number: u64,
    /// The boot ID.
    pub boot: [u8; 16],
    /// Microseconds since boot.
    pub monotonic: u64,
    /// Microseconds since the Unix epoch.
    pub realtime: u64,
    /// A hash of its fields.
    pub hash: u64,
}

/// An entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalEntry {
    /// The entry's cursor.
    pub place: Place,
    /// The entry's fields. For a repeated name, the last value.
    pub fields: BTreeMap<String, String>,
}

/// An entry together with the fields that it has more than once.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) entry: JournalEntry,
    /// The values that a later one of the same name replaced in the entry's fields.
    pub(super) repeated: Vec<(String, String)>,
    /// The bytes of a container's message that is not UTF-8, which has not been reported. A piece can end inside a character.
    pub(super) raw_message: Option<Vec<u8>>,
}

/// Is called for everything that is dropped or altered, with the cause.
type Report<'r> = &'r mut dyn FnMut(&Loss, &dyn Display);

/// A file, and how far its entries were read.
#[derive(Debug)]
pub struct JournalFile {
    file: Box<dyn OpenFile>,
    is_compact: bool,
    numbered_by: [u8; 16],
    /// The array that is read, and how many of its entries have been.
    array: u64,
    read: u64,
    fields: BTreeMap<u64, Arc<(String, String)>>,
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("corrupt journal file: {what}"))
}

fn number(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..at + 8).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)
}

fn id(bytes: &[u8], at: usize) -> [u8; 16] {
    bytes.get(at..at + 16).and_then(|bytes| bytes.try_into().ok()).unwrap_or_default()
}

impl JournalFile {
    /// Opens a file at its first entry.
    ///
    /// # Errors
    /// The file is not a journal file, or uses unsupported features.
    pub fn open(mut file: Box<dyn OpenFile>) -> io::Result<JournalFile> {
        let mut header = [0; 88];
        let read = read_full(&mut *file, &mut header, 0)?;
        if read < header.len() || !header.starts_with(SIGNATURE) {
            return Err(damaged("invalid header"));
        }
        let flags = u32::from_le_bytes([header[12], header[13], header[14], header[15]]);
        if flags & !KNOWN_FLAGS != 0 {
            return Err(damaged("the header has unsupported flags"));
        }
        let (is_compact, numbered_by) = (flags & COMPACT != 0, id(&header, 72));
        Ok(JournalFile { file, is_compact, numbered_by, array: 0, read: 0, fields: BTreeMap::new() })
    }

    /// The sequence number ID of the file's entries.
    pub(crate) fn numbered_by(&self) -> [u8; 16] {
        self.numbered_by
    }

    /// The time of its last entry, microseconds since the Unix epoch.
    ///
    /// # Errors
    /// Returns file system and corruption errors, as do the methods below.
    pub(crate) fn last_time(&mut self) -> io::Result<u64> {
        self.number_at(LAST_TIME_AT)
    }

    /// Whether nothing more will be written to it.
    pub fn is_archived(&mut self) -> io::Result<bool> {
        Ok(self.bytes(STATE_AT, 1)? == [ARCHIVED])
    }

    fn bytes(&mut self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        if offset > OFFSET_MAX {
            return Err(damaged("an offset is out of range"));
        }
        let mut bytes = vec![0; length];
        let read = read_full(&mut *self.file, &mut bytes, offset)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    fn number_at(&mut self, offset: u64) -> io::Result<u64> {
        let bytes = self.bytes(offset, 8)?;
        if bytes.len() < 8 { Err(damaged("unexpected end of file")) } else { Ok(number(&bytes, 0)) }
    }

    /// How many entries an array has room for.
    fn room(&mut self, array: u64) -> io::Result<u64> {
        let header = self.bytes(array, 16)?;
        if header.first() != Some(&ENTRY_ARRAY) {
            return Err(damaged("invalid entry array"));
        }
        Ok(number(&header, 8).min(OFFSET_MAX).saturating_sub(24) / self.item_bytes())
    }

    fn item_bytes(&self) -> u64 {
        if self.is_compact { 4 } else { 8 }
    }

    /// Reads entry offsets from an array, starting at index `from`. Unwritten slots are 0.
    fn items(&mut self, array: u64, from: u64, count: usize) -> io::Result<Vec<u64>> {
        let width = self.item_bytes();
        let bytes = self.bytes(array + 24 + from * width, count * width as usize)?;
        let item = |item: &[u8]| item.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte));
        Ok(bytes.chunks_exact(width as usize).map(item).collect())
    }

    /// Moves to the next array if this one is read; false if there is none yet.
    fn step(&mut self) -> io::Result<bool> {
        let next = if self.array == 0 {
            self.number_at(ENTRIES_AT)?
        } else if self.read < self.room(self.array)? {
            return Ok(true);
        } else {
            self.number_at(self.array + 16)?
        };
        if next == 0 {
            return Ok(false);
        }
        // Arrays are only appended, so requiring increasing offsets rules out cycles.
        if next <= self.array {
            return Err(damaged("the chain of entry arrays points backward"));
        }
        (self.array, self.read) = (next, 0);
        Ok(true)
    }

    /// The next entries, without the damaged ones; `None` if there is no further one yet.
    pub(super) fn next_records(&mut self, report: Report<'_>) -> io::Result<Option<Vec<Record>>> {
        if !self.step()? {
            return Ok(None);
        }
        let left = self.room(self.array)?.saturating_sub(self.read);
        let mut items =
            self.items(self.array, self.read, ITEMS.min(usize::try_from(left).unwrap_or(ITEMS)))?;
        // Empty slots at the end are not written yet. Those before a used one were lost in a power cut.
        items.truncate(items.iter().rposition(|item| *item != 0).map_or(0, |last| last + 1));
        if items.is_empty() {
            return Ok(None);
        }
        let mut records = Vec::with_capacity(items.len());
        for item in &items {
            match self.record(*item, report) {
                Ok(record) => records.push(record),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => report(&DAMAGED_ENTRY, &error),
                Err(error) => return Err(error),
            }
        }
        self.read += items.len() as u64;
        Ok(Some(records))
    }

    /// Skips leading entries for which `is_old` is true. Entries are ordered by time and sequence number.
    pub fn skip(&mut self, is_old: &dyn Fn(&Place) -> bool) -> io::Result<()> {
        self.count_skip(is_old).map(drop)
    }

    /// The number of entries that are not read yet.
    pub(super) fn count_unread(&mut self) -> io::Result<u64> {
        let position = (self.array, self.read);
        let count = self.count_skip(&|_| true);

        (self.array, self.read) = position;
        count
    }

    /// Like [`Self::skip`], and returns the number of skipped entries. Damage may end the search early.
    pub(super) fn count_skip(&mut self, is_old: &dyn Fn(&Place) -> bool) -> io::Result<u64> {
        let mut skipped = 0;
        while self.step()? {
            let room = self.room(self.array)?;
            // Entries that are damaged or not there yet are not old.
            let is_old_at = |file: &mut Self, at: u64| -> io::Result<bool> {
                let item = file.items(file.array, at, 1).map(|items| items.first().copied().unwrap_or(0));
                match item.and_then(|item| file.place(item)) {
                    Ok((place, _)) => Ok(is_old(&place)),
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(false),
                    Err(error) => Err(error),
                }
            };
            let (mut low, mut high) = (self.read, room);
            while low < high {
                let middle = low + (high - low) / 2;
                if is_old_at(self, middle)? { low = middle + 1 } else { high = middle }
            }
            skipped += low - self.read;
            self.read = low;
            if low < room {
                break;
            }
        }
        Ok(skipped)
    }

    /// Returns the cursor of the entry at `offset`, and the bytes that list its fields.
    fn place(&mut self, offset: u64) -> io::Result<(Place, Vec<u8>)> {
        const HEAD: usize = 64;
        let mut bytes = self.bytes(offset, HEAD + 32 * 16)?;
        if bytes.len() < HEAD || bytes[0] != ENTRY {
            return Err(damaged("invalid entry object"));
        }
        let length = usize::try_from(number(&bytes, 8)).unwrap_or(usize::MAX).min(HEAD + FIELDS_MAX * 16);
        if length > bytes.len() {
            bytes = self.bytes(offset, length)?;
        }
        bytes.truncate(length);
        let place = Place {
            numbered_by: self.numbered_by,
            number: number(&bytes, 16),
            realtime: number(&bytes, 24),
            monotonic: number(&bytes, 32),
            boot: id(&bytes, 40),
            hash: number(&bytes, 56),
        };
        Ok((place, bytes.split_off(HEAD.min(bytes.len()))))
    }

    fn record(&mut self, offset: u64, report: Report<'_>) -> io::Result<Record> {
        let (place, items) = self.place(offset)?;
        let (mut fields, mut repeated) = (BTreeMap::new(), Vec::new());
        let mut raw_message = None;
        // In the non-compact format, each offset is followed by a hash.
        for item in items.chunks_exact(if self.is_compact { 4 } else { 16 }) {
            let width = if self.is_compact { 4 } else { 8 };
            let offset = item[..width].iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte));
            match self.field(offset, &mut raw_message, report) {
                Ok(field) => {
                    let (name, value) = &*field;
                    repeated
                        .extend(fields.insert(name.clone(), value.clone()).map(|old| (name.clone(), old)));
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => report(&BAD_FIELD, &error),
                Err(error) => return Err(error),
            }
        }

        if raw_message.take_if(|_| !fields.contains_key(CONTAINER_ID)).is_some() {
            report(&NOT_UTF8, &"");
        }
        Ok(Record { entry: JournalEntry { place, fields }, repeated, raw_message })
    }

    /// Returns the name and the value. The bytes of a message that is not UTF-8 also go to `raw_message`.
    fn field(
        &mut self,
        offset: u64,
        raw_message: &mut Option<Vec<u8>>,
        report: Report<'_>,
    ) -> io::Result<Arc<(String, String)>> {
        if let Some(field) = self.fields.get(&offset) {
            return Ok(field.clone());
        }
        let start = if self.is_compact { 72 } else { 64 };
        let mut bytes = self.bytes(offset, 512)?;
        let length = number(&bytes, 8);
        if bytes.first() != Some(&DATA) || length < start as u64 {
            return Err(damaged("invalid data object"));
        }
        if length > FIELD_BYTES_MAX {
            report(&BAD_FIELD, &format_args!("the field has {length} bytes"));
            return Ok(Arc::new(("_TOO_LARGE".into(), format!("{length} bytes"))));
        }
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > bytes.len() {
            bytes = self.bytes(offset, length)?;
        }
        let payload = bytes.get(start..length).ok_or_else(|| damaged("a field is truncated"))?;
        let unpack = |packing| unpack(packing, payload).map_err(|error| damaged(&error.to_string()));
        let payload = match bytes[1] & 7 {
            0 => Cow::Borrowed(payload),
            1 => Cow::Owned(unpack(Packing::Xz)?),
            2 => Cow::Owned(unpack(Packing::Lz4)?),
            4 => Cow::Owned(unpack(Packing::Zstd)?),
            _ => return Err(damaged("a field uses an unsupported compression format")),
        };
        let text = String::from_utf8_lossy(&payload);
        let (name, value) = text.split_once('=').ok_or_else(|| damaged("a field has no name"))?;
        let field = Arc::new((name.to_owned(), value.to_owned()));
        if matches!(text, Cow::Owned(_)) && name == "MESSAGE" {
            *raw_message = Some(payload["MESSAGE=".len()..].to_vec());
        } else if payload.len() <= FIELD_KEPT_BYTES {
            if self.fields.len() >= FIELDS_KEPT_MAX {
                self.fields.clear();
            }
            self.fields.insert(offset, field.clone());
        }
        Ok(field)
    }
}
