//! An incremental parser for the export format of systemd's journal.
//!
//! An entry is a sequence of fields followed by an empty line. A field is `NAME=value` and a newline. If the value is binary or
//! contains newlines, the field is `NAME`, a newline, the length (u64, little-endian), the value and a newline. Only the fields
//! that are stored are kept in memory; others, such as core dumps, are skipped regardless of their size.

use std::collections::BTreeMap;

use grapevine_pipeline::journal::{CONTAINER_ID, DESCRIBED_UNITS, PARTIAL_ID, PARTIAL_MESSAGE};
use memchr::{memchr, memchr2};

/// Maximum length of a field name. systemd allows 64 bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum length of a message, and of any other value. The rest is skipped.
const VALUE_BYTES_MAX: usize = 4 << 20;
const OTHER_BYTES_MAX: usize = 1 << 10;
/// A key that an [`Entry`] has if one of its values was truncated.
pub(super) const TRUNCATED: &str = "truncated";

/// The fields of a container's output. They are kept like those in [`FIELDS`].
const CONTAINER_FIELDS: [&str; 4] = [CONTAINER_ID, "CONTAINER_NAME", PARTIAL_ID, PARTIAL_MESSAGE];

/// The fields that are kept in an entry, besides those of a container and of a described unit. All others are skipped.
pub const FIELDS: [&str; 9] = [
    "__REALTIME_TIMESTAMP",
    "MESSAGE",
    "PRIORITY",
    "SYSLOG_IDENTIFIER",
    "_COMM",
    "_HOSTNAME",
    "_PID",
    "_SYSTEMD_UNIT",
    "_SYSTEMD_USER_UNIT",
];

/// The values of an entry, by the names in [`FIELDS`]. Several messages are joined by line breaks. Of any other repeated
/// field, the last value counts.
pub type Entry = BTreeMap<&'static str, Vec<u8>>;

/// The input is not in the journal export format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid journal export format: {0}")]
pub struct Malformed(&'static str);

/// The parser's position within an entry. A skipped field has no name here.
#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Name(Vec<u8>),
    Text(Option<&'static str>),
    Length { field: Option<&'static str>, length: u64, bytes: u32 },
    Data { field: Option<&'static str>, left: u64 },
    DataEnd,
}

/// An incremental parser of journal entries.
#[derive(Debug)]
pub struct Reader {
    state: State,
    entry: Entry,
    /// Whether the entry has fields, kept or not.
    has_begun: bool,
}

impl Default for Reader {
    fn default() -> Self {
        Reader { state: State::Name(Vec::new()), entry: Entry::new(), has_begun: false }
    }
}

impl Reader {
    /// Parses more input, and appends the entries that it completes.
    ///
    /// # Errors
    /// The input is malformed. The rest of the stream cannot be read.
    pub fn read(&mut self, mut rest: &[u8], entries: &mut Vec<Entry>) -> Result<(), Malformed> {
        while let Some(first) = rest.first().copied() {
            match &mut self.state {
                State::Name(name) => {
                    let end = memchr2(b'=', b'\n', rest);
                    let (part, behind) = rest.split_at(end.unwrap_or(rest.len()));
                    name.extend_from_slice(&part[..part.len().min(NAME_BYTES_MAX + 1)]);
                    if name.len() > NAME_BYTES_MAX {
                        return Err(Malformed("a field name is too long"));
                    }
                    let Some((end, behind)) = behind.split_first() else { return Ok(()) };
                    rest = behind;
                    let name = std::mem::take(name);
                    self.end_name(&name, *end == b'=', entries)?;
                }
                State::Text(field) => {
                    let (field, end) = (*field, memchr(b'\n', rest));
                    let (part, behind) = rest.split_at(end.unwrap_or(rest.len()));
                    self.keep(field, part);
                    if end.is_some() {
                        self.state = State::Name(Vec::new());
                    }
                    rest = behind.get(1..).unwrap_or_default();
                }
                State::Length { field, length, bytes } => {
                    *length |= u64::from(first) << (8 * *bytes);
                    *bytes += 1;
                    rest = &rest[1..];
                    if *bytes == 8 {
                        self.state = match *length {
                            0 => State::DataEnd,
                            left => State::Data { field: *field, left },
                        };
                    }
                }
                State::Data { field, left } => {
                    let length = usize::try_from(*left).unwrap_or(usize::MAX).min(rest.len());
                    let (part, behind) = rest.split_at(length);
                    *left -= length as u64;
                    let (field, left) = (*field, *left);
                    self.keep(field, part);
                    if left == 0 {
                        self.state = State::DataEnd;
                    }
                    rest = behind;
                }
                State::DataEnd => {
                    if first != b'\n' {
                        return Err(Malformed("a value is longer than its declared length"));
                    }
                    self.state = State::Name(Vec::new());
                    rest = &rest[1..];
                }
            }
        }
        Ok(())
    }

    fn end_name(&mut self, name: &[u8], is_text: bool, entries: &mut Vec<Entry>) -> Result<(), Malformed> {
        if name.is_empty() {
            if is_text {
                return Err(Malformed("a field has no name"));
            }
            if std::mem::take(&mut self.has_begun) {
                entries.push(std::mem::take(&mut self.entry));
            }
            return Ok(());
        }
        self.has_begun = true;
        let field = FIELDS
            .into_iter()
            .chain(CONTAINER_FIELDS)
            .chain(DESCRIBED_UNITS)
            .find(|field| field.as_bytes() == name);
        if field == Some("MESSAGE") && self.entry.contains_key("MESSAGE") {
            self.keep(field, b"\n");
        } else if let Some(field) = field {
            self.entry.insert(field, Vec::new());
        }
        self.state = if is_text { State::Text(field) } else { State::Length { field, length: 0, bytes: 0 } };
        Ok(())
    }

    fn keep(&mut self, field: Option<&'static str>, part: &[u8]) {
        if let Some(value) = field.and_then(|field| self.entry.get_mut(field)) {
            let room = if field == Some("MESSAGE") { VALUE_BYTES_MAX } else { OTHER_BYTES_MAX } - value.len();
            value.extend_from_slice(&part[..part.len().min(room)]);
            if part.len() > room {
                self.entry.insert(TRUNCATED, Vec::new());
            }
        }
    }

    /// Whether no entry is partially read.
    pub(crate) fn is_between_entries(&self) -> bool {
        !self.has_begun && self.state == State::Name(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Entry, Reader, TRUNCATED, VALUE_BYTES_MAX};

    fn read(pieces: &[&[u8]]) -> (Vec<Entry>, Reader) {
        let (mut reader, mut entries) = (Reader::default(), Vec::new());
        for piece in pieces {
            reader.read(piece, &mut entries).unwrap();
        }
        (entries, reader)
    }

    #[test]
    fn text_and_binary_fields_are_parsed_and_unknown_ones_are_skipped() {
        let stream = b"__CURSOR=s=1\nMESSAGE=a=b\nPRIORITY=6\n\nMESSAGE\n\x03\0\0\0\0\0\0\0x\ny\n\
                       COREDUMP\n\x02\0\0\0\0\0\0\0\n\n\n_PID=7\n\n\nMESSAGE\n\0\0\0\0\0\0\0\0\n\n";
        let (entries, reader) = read(&[stream]);
        let shown: Vec<Vec<_>> = entries
            .iter()
            .map(|entry| {
                entry
                    .iter()
                    .map(|(name, value)| (*name, String::from_utf8_lossy(value).into_owned()))
                    .collect()
            })
            .collect();
        let pair = |name, value: &str| (name, value.to_owned());
        assert_eq!(
            shown,
            [
                vec![pair("MESSAGE", "a=b"), pair("PRIORITY", "6")],
                vec![pair("MESSAGE", "x\ny"), pair("_PID", "7")],
                vec![pair("MESSAGE", "")]
            ]
        );
        assert!(reader.is_between_entries());
        assert!(!read(&[b"MESSAGE=x\n"]).1.is_between_entries());
    }

    #[test]
    fn the_memory_of_a_value_is_limited() {
        let long = vec![b'x'; VALUE_BYTES_MAX + 10];
        let (entries, _) = read(&[b"MESSAGE=", &long, &long, b"\nOTHER=", &long, b"\n\n"]);
        assert_eq!(entries[0]["MESSAGE"].len(), VALUE_BYTES_MAX);
        assert!(entries[0].contains_key(TRUNCATED));
    }

    #[test]
    fn an_invalid_journal_export_is_rejected() {
        let long = [b'x'; 300];
        for stream in [&b"=x\n"[..], &long, b"MESSAGE\n\x01\0\0\0\0\0\0\0xy"] {
            Reader::default().read(stream, &mut Vec::new()).unwrap_err();
        }
    }

    fn field() -> impl Strategy<Value = (bool, bool, Vec<u8>)> {
        (any::<bool>(), any::<bool>(), prop::collection::vec(any::<u8>(), 0..20))
    }

    proptest! {
        #[test]
        fn entries_round_trip_however_the_input_is_split(
            all in prop::collection::vec(prop::collection::vec(field(), 1..5), 0..5),
            size in 1_usize..40,
        ) {
            let (mut stream, mut expected) = (Vec::new(), Vec::new());
            for fields in &all {
                let mut entry = Entry::new();
                for (is_kept, is_data, value) in fields {
                    let name = if *is_kept { "MESSAGE" } else { "OTHER" };
                    stream.extend(name.bytes());
                    if *is_data || value.contains(&b'\n') {
                        stream.push(b'\n');
                        stream.extend((value.len() as u64).to_le_bytes());
                    } else {
                        stream.push(b'=');
                    }
                    stream.extend(value);
                    stream.push(b'\n');
                    if *is_kept {
                        let joined = entry.get("MESSAGE").map(|before| [before, &b"\n"[..], value].concat());
                        entry.insert("MESSAGE", joined.unwrap_or_else(|| value.clone()));
                    }
                }
                stream.push(b'\n');
                expected.push(entry);
            }
            let pieces: Vec<&[u8]> = stream.chunks(size).collect();
            let (entries, reader) = read(&pieces);
            prop_assert_eq!(entries, expected);
            prop_assert!(reader.is_between_entries());
        }

        #[test]
        fn parsing_arbitrary_input_never_panics(
            bytes in prop::collection::vec(prop::sample::select(b"M=\n\x01\0x".to_vec()), 0..60)
        ) {
            let _ = Reader::default().read(&bytes, &mut Vec::new());
        }
    }
}
