//! Converts the possibly compressed entry stream of `systemd-journal-upload` to lines.
//!
//! Streams get the same labels as from the embedded agent: `job`, `unit` and `host`.

pub mod export;
pub mod packed;

use std::collections::BTreeMap;

use grapevine_logql::service::DESCRIBED_UNIT;
use grapevine_pipeline::distinct::{self, DistinctTimes};
use grapevine_pipeline::journal::{CONTAINER_ID, Joinable, Names, Piece, Pieces};
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::syslog::record::{EMPTY, ORIGINAL_TIMESTAMP};

use self::export::{Entry, Malformed, Reader, TRUNCATED};
use self::packed::{UnpackError, Unpacker};
use crate::push::checks::fit::NO_TIMESTAMP;
use crate::push::formats::lines::{Line, StreamLines};

const LEVELS: [&str; 8] = ["emerg", "alert", "crit", "error", "warn", "notice", "info", "debug"];

/// Maximum length of the unit name in a label.
const UNIT_BYTES_MAX: usize = 256;
/// The number of recent timestamps for which repeated lines are kept apart.
const TIMES_MAX: usize = 256;

const TOO_LONG: Loss = Loss {
    effect: Effect::Altered,
    reason: "entry_truncated",
    message: "truncated a journal entry whose message exceeds 4 MiB, or whose unit, host or identifier exceeds 1 KiB",
};
const NOT_UTF8: Loss = Loss {
    effect: Effect::Altered,
    reason: "invalid_utf8",
    message: "a journal entry has invalid UTF-8, which queries return as replacement characters",
};

/// Why an upload cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UploadError {
    /// The upload cannot be decompressed.
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    /// The upload is not in the journal export format.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The upload ends in the middle of an entry.
    #[error("the upload ends in the middle of an entry, which was not stored")]
    CutOff,
}

/// Buffered lines that are not stored yet, grouped by labels.
#[derive(Debug)]
pub struct Gathered {
    streams: BTreeMap<Vec<(String, String)>, Vec<Line>>,
    /// The size of their text and metadata, plus a small overhead per line.
    pub bytes: usize,
    /// The number of entries that were dropped or altered, by reason, and the host of the first.
    losses: BTreeMap<Loss, (String, u64)>,
    /// journald gives the same timestamp to all lines of a service that it reads at once.
    times: DistinctTimes,
    pieces: Pieces<Converted>,
}

/// The line of an entry, with its labels.
#[derive(Debug)]
struct Converted {
    unit: String,
    host: String,
    line: Line,
    /// Whether a field other than the message is not UTF-8.
    has_invalid_field: bool,
}

impl Joinable for Converted {
    fn timestamp(&self) -> i64 {
        self.line.timestamp
    }

    fn take_text(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.line.text)
    }

    fn set_text(&mut self, text: Vec<u8>) {
        self.line.text = text;
    }
}

impl Default for Gathered {
    fn default() -> Self {
        let times = DistinctTimes::with_capacity(TIMES_MAX);
        Gathered {
            streams: BTreeMap::new(),
            bytes: 0,
            losses: BTreeMap::new(),
            times,
            pieces: Pieces::default(),
        }
    }
}

impl Gathered {
    /// Whether no lines are buffered.
    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Removes and returns the buffered lines.
    pub fn take(&mut self) -> Vec<StreamLines> {
        self.bytes = 0;
        let streams = std::mem::take(&mut self.streams).into_iter();
        streams.map(|(labels, lines)| StreamLines { labels, lines }).collect()
    }

    /// Returns and resets the counts of dropped and altered entries, each with a host that sent one.
    pub fn take_losses(&mut self) -> BTreeMap<Loss, (String, u64)> {
        std::mem::take(&mut self.losses)
    }

    fn add(&mut self, mut entry: Entry) {
        let message = entry.remove("MESSAGE");
        let mut has_invalid_field = false;
        for value in entry.values_mut().filter(|value| str::from_utf8(value).is_err()) {
            *value = String::from_utf8_lossy(value).into_owned().into();
            has_invalid_field = true;
        }

        if entry.contains_key(TRUNCATED) {
            self.count(TOO_LONG, host(&entry));
        }
        let Some(message) = message else { return self.count(EMPTY, host(&entry)) };

        let converted = Converted { has_invalid_field, ..convert(&entry, message) };
        let mut finished = Vec::new();
        self.pieces.add(converted, Piece::of(|name| text(&entry, name)), &mut finished);
        finished.into_iter().for_each(|line| self.add_whole(line));
    }

    /// Adds the unfinished lines of containers. The uploader does not send an entry again once it has a response.
    fn release_pieces(&mut self) {
        self.pieces.release().into_iter().for_each(|line| self.add_whole(line));
    }

    fn count(&mut self, loss: Loss, host: &str) {
        self.losses.entry(loss).or_insert_with(|| (host.to_owned(), 0)).1 += 1;
    }

    fn add_whole(&mut self, Converted { unit, host, mut line, has_invalid_field }: Converted) {
        if has_invalid_field || str::from_utf8(&line.text).is_err() {
            self.count(NOT_UTF8, &host);
        }

        let labels: Vec<(String, String)> =
            vec![("job".into(), "journal".into()), ("unit".into(), unit), ("host".into(), host)];
        if line.timestamp != NO_TIMESTAMP {
            let key = distinct::key(labels.iter().map(|(name, value)| (name, value)), &line.text);
            line.timestamp = self.times.assign(key, line.timestamp);
        }
        self.bytes += line.text.len() + 200;
        self.streams.entry(labels).or_default().push(line);
    }
}

/// An upload that is parsed incrementally.
#[derive(Debug)]
pub struct Upload {
    unpacker: Unpacker,
    reader: Reader,
}

impl Upload {
    /// Starts an upload with this `Content-Encoding`.
    ///
    /// # Errors
    /// The encoding is not supported.
    pub fn new(encoding: Option<&str>) -> Result<Upload, UploadError> {
        Ok(Upload { unpacker: Unpacker::new(encoding)?, reader: Reader::default() })
    }

    /// An estimate of the memory that `lines` takes after this many more bytes of the upload, until it is stored.
    pub fn memory_after(&self, bytes: usize, lines: &Gathered) -> usize {
        2 * (lines.bytes + bytes * self.unpacker.expansion())
    }

    /// Parses more of the upload into `lines`.
    ///
    /// # Errors
    /// The rest of the upload cannot be read. The lines gathered so far are valid.
    pub fn add(&mut self, bytes: &[u8], lines: &mut Gathered) -> Result<(), UploadError> {
        self.read(lines, |unpacker, give| unpacker.add(bytes, give)).inspect_err(|_| lines.release_pieces())
    }

    /// Parses the remaining input at the end of the upload.
    ///
    /// # Errors
    /// The upload is truncated.
    pub fn finish(&mut self, lines: &mut Gathered) -> Result<(), UploadError> {
        let read = self.read(lines, |unpacker, give| unpacker.finish(give));
        lines.release_pieces();

        read?;
        if self.reader.is_between_entries() { Ok(()) } else { Err(UploadError::CutOff) }
    }

    fn read(
        &mut self,
        lines: &mut Gathered,
        unpack: impl FnOnce(&mut Unpacker, &mut dyn FnMut(&[u8])) -> Result<(), UnpackError>,
    ) -> Result<(), UploadError> {
        let (reader, mut entries, mut read) = (&mut self.reader, Vec::new(), Ok(()));
        let unpacked = unpack(&mut self.unpacker, &mut |text| {
            if read.is_ok() {
                read = reader.read(text, &mut entries);
            }
            entries.drain(..).for_each(|entry| lines.add(entry));
        });
        unpacked?;
        Ok(read?)
    }
}

fn text<'a>(entry: &'a Entry, name: &str) -> Option<&'a str> {
    str::from_utf8(entry.get(name)?).ok().filter(|value| !value.is_empty())
}

fn host(entry: &Entry) -> &str {
    text(entry, "_HOSTNAME").unwrap_or("unknown")
}

/// Converts an entry whose fields are UTF-8.
fn convert(entry: &Entry, message: Vec<u8>) -> Converted {
    let written = text(entry, "__REALTIME_TIMESTAMP");
    let microseconds = written.and_then(|written| written.parse::<i64>().ok());
    let timestamp = microseconds.and_then(|time| time.checked_mul(1000)).filter(|time| *time >= 0);

    let names = Names::of(|name| text(entry, name));
    let unit = names.unit.as_deref().unwrap_or("unknown");
    let priority = text(entry, "PRIORITY").and_then(|priority| priority.parse::<usize>().ok());
    let metadata = [
        ("level", priority.and_then(|priority| LEVELS.get(priority).copied())),
        ("identifier", text(entry, "SYSLOG_IDENTIFIER")),
        ("program", names.program),
        ("pid", text(entry, "_PID")),
        ("container", text(entry, "CONTAINER_NAME")),
        ("container_id_full", text(entry, CONTAINER_ID)),
        ("unit_instance", names.unit_instance),
        (DESCRIBED_UNIT, names.described_unit),
        (ORIGINAL_TIMESTAMP, written.filter(|_| timestamp.is_none())),
    ];
    let metadata =
        metadata.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));

    Converted {
        unit: unit[..unit.floor_char_boundary(UNIT_BYTES_MAX)].to_owned(),
        host: host(entry).to_owned(),
        line: Line {
            timestamp: timestamp.unwrap_or(NO_TIMESTAMP),
            text: message,
            metadata: metadata.collect(),
        },
        has_invalid_field: false,
    }
}

#[cfg(test)]
mod tests {
    use super::{Gathered, Upload, UploadError};

    #[test]
    fn entries_become_lines_of_their_unit() {
        let (mut upload, mut lines) = (Upload::new(None).unwrap(), Gathered::default());
        let entry =
            |fields: &str| format!("__REALTIME_TIMESTAMP=1700000000000001\n_HOSTNAME=till-3\n{fields}\n\n");
        let stream = [
            entry("_SYSTEMD_UNIT=ssh.service\nSYSLOG_IDENTIFIER=sshd\n_PID=7\nPRIORITY=3\nMESSAGE=failed"),
            entry("_SYSTEMD_UNIT=session-3.scope\n_COMM=sudo\nMESSAGE=x"),
            entry("_SYSTEMD_UNIT=init.scope\nSYSLOG_IDENTIFIER=systemd\nUNIT=a.service\nMESSAGE=Started A."),
            entry("_SYSTEMD_UNIT=silent.service"),
            entry("_SYSTEMD_UNIT=sshd@3-4711-0.service\nSYSLOG_IDENTIFIER=sshd\nMESSAGE=closed"),
            "MESSAGE=at no time\n\n".to_owned(),
        ];
        upload.add(stream.concat().as_bytes(), &mut lines).unwrap();
        upload.finish(&mut lines).unwrap();
        let shown: Vec<_> = lines
            .take()
            .into_iter()
            .flat_map(|stream| {
                let unit = stream.labels[1].1.clone();
                stream.lines.into_iter().map(move |line| {
                    let pairs = line.metadata.iter().map(|(name, value)| format!(" {name}={value}"));
                    format!("{unit}: {}{}", String::from_utf8_lossy(&line.text), pairs.collect::<String>())
                })
            })
            .collect();
        assert_eq!(
            shown,
            [
                "ssh.service: failed level=error identifier=sshd program=sshd pid=7",
                "sshd@.service: closed identifier=sshd unit_instance=sshd@3-4711-0.service",
                "sudo: x",
                "systemd: Started A. identifier=systemd described_unit=a.service",
                "unknown: at no time"
            ]
        );
        let losses: Vec<_> =
            lines.take_losses().into_iter().map(|(loss, count)| (loss.reason, count)).collect();
        assert_eq!(losses, [("empty_message", ("till-3".to_owned(), 1))]);
        assert!(lines.is_empty());
    }

    #[test]
    fn invalid_utf8_in_a_message_is_reported() {
        let (mut upload, mut lines) = (Upload::new(None).unwrap(), Gathered::default());
        upload.add(b"_HOSTNAME=till-3\nMESSAGE=K\xFChlung\n\n", &mut lines).unwrap();
        let losses: Vec<_> =
            lines.take_losses().into_iter().map(|(loss, count)| (loss.reason, count)).collect();
        assert_eq!(losses, [("invalid_utf8", ("till-3".to_owned(), 1))]);
    }

    #[test]
    fn the_pieces_of_a_containers_line_are_joined_even_inside_a_character() {
        let (mut upload, mut lines) = (Upload::new(None).unwrap(), Gathered::default());
        for (piece, is_partial) in [(&b"K\xC3"[..], true), (b"\xBChlung\n", false), (b"no line break", true)]
        {
            let mark = if is_partial { "CONTAINER_PARTIAL_MESSAGE=true\n" } else { "" };
            let fields = format!("__REALTIME_TIMESTAMP=1\nCONTAINER_ID_FULL=5f1c\n{mark}MESSAGE\n");
            let entry = [fields.as_bytes(), &(piece.len() as u64).to_le_bytes(), piece, b"\n\n"].concat();
            upload.add(&entry, &mut lines).unwrap();
        }
        upload.finish(&mut lines).unwrap();

        let texts: Vec<Vec<u8>> = lines.take().remove(0).lines.into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["K\u{fc}hlung".as_bytes(), b"no line break"]);
        assert!(lines.take_losses().is_empty());
    }

    #[test]
    fn a_truncated_upload_keeps_its_complete_entries() {
        let (mut upload, mut lines) = (Upload::new(None).unwrap(), Gathered::default());
        upload.add(b"__REALTIME_TIMESTAMP=1\nMESSAGE=a\n\nMESSAGE=b\n", &mut lines).unwrap();
        assert_eq!(upload.finish(&mut lines), Err(UploadError::CutOff));
        assert_eq!(lines.take().len(), 1);
    }
}
