//! Converts the possibly compressed entry stream of `systemd-journal-upload` to lines.
//!
//! Streams get the same labels as from the embedded agent: `job`, `unit` and `host`.

pub mod export;
pub mod packed;

use std::collections::BTreeMap;

use grapevine_logql::service::DESCRIBED_UNIT;
use grapevine_pipeline::distinct::{self, DistinctTimes};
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
}

impl Default for Gathered {
    fn default() -> Self {
        let times = DistinctTimes::with_capacity(TIMES_MAX);
        Gathered { streams: BTreeMap::new(), bytes: 0, losses: BTreeMap::new(), times }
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

    fn add(&mut self, entry: &Entry) {
        let line = to_line(entry);
        let is_invalid = entry.values().any(|value| str::from_utf8(value).is_err());
        for (applies, loss) in
            [(line.is_none(), EMPTY), (entry.contains_key(TRUNCATED), TOO_LONG), (is_invalid, NOT_UTF8)]
        {
            if applies {
                self.losses.entry(loss).or_insert_with(|| (host(entry), 0)).1 += 1;
            }
        }
        let Some((labels, mut line)) = line else { return };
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

    /// Parses more of the upload into `lines`.
    ///
    /// # Errors
    /// The rest of the upload cannot be read. The lines gathered so far are valid.
    pub fn add(&mut self, bytes: &[u8], lines: &mut Gathered) -> Result<(), UploadError> {
        self.read(lines, |unpacker, give| unpacker.add(bytes, give))
    }

    /// Parses the remaining input at the end of the upload.
    ///
    /// # Errors
    /// The upload is truncated.
    pub fn finish(&mut self, lines: &mut Gathered) -> Result<(), UploadError> {
        self.read(lines, |unpacker, give| unpacker.finish(give))?;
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
            entries.drain(..).for_each(|entry| lines.add(&entry));
        });
        unpacked?;
        Ok(read?)
    }
}

fn text(entry: &Entry, name: &str) -> Option<String> {
    let value = entry.get(name).filter(|value| !value.is_empty())?;
    Some(String::from_utf8_lossy(value).into_owned())
}

fn host(entry: &Entry) -> String {
    text(entry, "_HOSTNAME").unwrap_or_else(|| "unknown".to_owned())
}

/// The labels and the line of an entry, or `None` if it has no message.
fn to_line(entry: &Entry) -> Option<(Vec<(String, String)>, Line)> {
    let message = entry.get("MESSAGE")?;
    let written = text(entry, "__REALTIME_TIMESTAMP");
    let microseconds = written.as_ref().and_then(|written| written.parse::<i64>().ok());
    let timestamp = microseconds.and_then(|time| time.checked_mul(1000)).filter(|time| *time >= 0);
    let units = ["_SYSTEMD_USER_UNIT", "_SYSTEMD_UNIT"].into_iter().filter_map(|name| text(entry, name));
    // Skip scopes, because each login session has a different one.
    let unit = units.into_iter().find(|unit| !unit.ends_with(".scope"));
    let name = unit.or_else(|| text(entry, "SYSLOG_IDENTIFIER")).or_else(|| text(entry, "_COMM"));
    let mut name = name.unwrap_or_else(|| "unknown".to_owned());
    name.truncate(name.floor_char_boundary(UNIT_BYTES_MAX));
    let pair = |name: &str, value: String| (name.to_owned(), value);
    let labels = vec![pair("job", "journal".to_owned()), pair("unit", name), pair("host", host(entry))];

    let level = text(entry, "PRIORITY").and_then(|priority| priority.parse::<usize>().ok());
    let level = level.and_then(|level| LEVELS.get(level)).map(|level| pair("level", (*level).to_owned()));
    let others =
        [("identifier", "SYSLOG_IDENTIFIER"), ("pid", "_PID"), ("container_id_full", export::CONTAINER_ID)];
    let others = others.into_iter().filter_map(|(name, field)| Some(pair(name, text(entry, field)?)));
    let original = written.filter(|_| timestamp.is_none()).map(|written| pair(ORIGINAL_TIMESTAMP, written));
    let described = export::DESCRIBED_UNITS.into_iter().find_map(|field| text(entry, field));
    let described = described.map(|unit| pair(DESCRIBED_UNIT, unit));
    let metadata = level.into_iter().chain(others).chain(described).chain(original).collect();
    Some((labels, Line { timestamp: timestamp.unwrap_or(NO_TIMESTAMP), text: message.clone(), metadata }))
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
                "ssh.service: failed level=error identifier=sshd pid=7",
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
    fn a_truncated_upload_keeps_its_complete_entries() {
        let (mut upload, mut lines) = (Upload::new(None).unwrap(), Gathered::default());
        upload.add(b"__REALTIME_TIMESTAMP=1\nMESSAGE=a\n\nMESSAGE=b\n", &mut lines).unwrap();
        assert_eq!(upload.finish(&mut lines), Err(UploadError::CutOff));
        assert_eq!(lines.take().len(), 1);
    }
}
