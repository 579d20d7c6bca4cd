//! The `timestamp` stage, which parses an entry's time from an extracted value.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_logql::lines::DateLayout;

use super::stage::{Change, Now, missing};
use crate::entry::Entry;
use crate::labels::Labels;
use crate::limits::STREAMS_KEPT_MAX;
use crate::loss::{Effect, Loss};
use crate::yaml::{Problem, Section};

const INVALID: Loss = Loss {
    effect: Effect::Altered,
    reason: "timestamp_invalid",
    message: "a timestamp does not match the format; using the previous line's time or the current time",
};
const MISSING: Loss = Loss {
    effect: Effect::Altered,
    reason: "timestamp_missing",
    message: "no stage extracted the source of the timestamp stage; using the previous line's time or the current time",
};

/// Maximum size of the labels of the streams whose last timestamp is kept. It applies only to unusually long labels.
const LABEL_BYTES_KEPT_MAX: usize = 16 << 20;

/// The layout of Docker and Kubernetes.
pub(super) const RFC3339_NANO: &str = "RFC3339Nano";

const LAYOUTS: [(&str, &str); 10] = [
    ("ANSIC", "Mon Jan _2 15:04:05 2006"),
    ("UnixDate", "Mon Jan _2 15:04:05 MST 2006"),
    ("RubyDate", "Mon Jan 02 15:04:05 -0700 2006"),
    ("RFC822", "02 Jan 06 15:04 MST"),
    ("RFC822Z", "02 Jan 06 15:04 -0700"),
    ("RFC850", "Monday, 02-Jan-06 15:04:05 MST"),
    ("RFC1123", "Mon, 02 Jan 2006 15:04:05 MST"),
    ("RFC1123Z", "Mon, 02 Jan 2006 15:04:05 -0700"),
    ("RFC3339", "2006-01-02T15:04:05Z07:00"),
    (RFC3339_NANO, "2006-01-02T15:04:05.999999999Z07:00"),
];

/// A timestamp format.
#[derive(Debug)]
enum Format {
    /// A Unix timestamp, with the length of its unit in nanoseconds.
    Unix(i64),
    Date(DateLayout),
}

impl Format {
    fn new(name: &str, location: Option<&str>) -> Option<Format> {
        Some(match name {
            "Unix" => Format::Unix(1_000_000_000),
            "UnixMs" => Format::Unix(1_000_000),
            "UnixUs" => Format::Unix(1_000),
            "UnixNs" => Format::Unix(1),
            _ => match LAYOUTS.iter().find(|(known, _)| *known == name) {
                Some((_, layout)) => Format::Date(DateLayout::new(layout, location)?),
                None => Format::Date(DateLayout::new(name, location)?),
            },
        })
    }

    fn read(&self, text: &str, now: i64) -> Option<i64> {
        let unit = match self {
            Format::Date(layout) => return layout.read(text, now),
            Format::Unix(unit) => *unit,
        };
        let (whole, fraction) = match text.split_once('.') {
            Some((whole, fraction)) if unit == 1_000_000_000 => (whole, fraction),
            _ => (text, "0"),
        };
        let nanos =
            fraction.parse::<i64>().ok()? as f64 * 10_f64.powi(9 - i32::try_from(fraction.len()).ok()?);
        Some(whole.parse::<i64>().ok()?.wrapping_mul(unit).wrapping_add(nanos as i64))
    }
}

/// The stage.
#[derive(Debug)]
pub(super) struct Timestamp {
    source: String,
    formats: Vec<Format>,
    /// False within `cri` and `docker`, which also pass lines in other formats.
    expects_source: bool,
    /// The last timestamp of each stream, for lines whose timestamp cannot be parsed. `None` if such lines keep their
    /// read time.
    last: Option<BTreeMap<Arc<Labels>, i64>>,
    /// The size of the labels in `last`.
    label_bytes: usize,
}

impl Timestamp {
    pub(super) fn read(section: &Section<'_>) -> Result<Timestamp, Problem> {
        let given = |name| section.text(name).map(|text| text.filter(|text| !text.is_empty()));
        let source =
            given("source")?.ok_or_else(|| missing(section, "a `source`, the name of an extracted value"))?;
        let format =
            given("format")?.ok_or_else(|| missing(section, "a `format`, such as RFC3339 or Unix"))?;
        let location = section.text("location")?;
        let unknown_location = || {
            let name = location.as_deref().unwrap_or_default();
            Problem::new(
                section.line,
                format!("unknown `location` `{name}`; expected a time zone such as Europe/Berlin"),
            )
        };
        DateLayout::new("", location.as_deref()).ok_or_else(unknown_location)?;
        let formats = [format].into_iter().chain(section.texts("fallback_formats")?);
        let read = |name: String| -> Result<Format, Problem> {
            let format = Format::new(&name, location.as_deref()).ok_or_else(unknown_location)?;
            // Promtail starts with such a format, so it is not an error.
            if matches!(&format, Format::Date(layout) if !layout.is_plausible()) {
                let message = format!(
                    "the time format `{name}` is unlikely to match any timestamp; use a name such \
                     as RFC3339 or UnixMs, or Go's reference time, as in `2006-01-02 \
                     15:04:05.000`"
                );
                section.remarks().add(section.line, message);
            }
            Ok(format)
        };
        let last = match section.text("action_on_failure")?.as_deref() {
            None | Some("fudge") => Some(BTreeMap::new()),
            Some("skip") => None,
            Some(other) => {
                let message = format!("invalid `action_on_failure` `{other}`; expected skip or fudge");
                return Err(Problem::new(section.line, message));
            }
        };
        Ok(Timestamp {
            source,
            formats: formats.map(read).collect::<Result<_, _>>()?,
            expects_source: true,
            last,
            label_bytes: 0,
        })
    }

    /// Creates the stage for the timestamp format of Docker and Kubernetes.
    pub(super) fn of(source: &str) -> Timestamp {
        let formats = Format::new(RFC3339_NANO, None).into_iter().collect();
        Timestamp {
            source: source.to_owned(),
            formats,
            expects_source: false,
            last: Some(BTreeMap::new()),
            label_bytes: 0,
        }
    }
}

impl Change for Timestamp {
    fn change(&mut self, entry: &mut Entry, now: &Now<'_>) {
        let text = entry.extracted.text(&self.source);
        let read = text.and_then(|text| self.formats.iter().find_map(|format| format.read(text, now.time)));
        match text {
            Some(text) if read.is_none() => now.report(&INVALID, entry, &format_args!("{text:.64}")),
            None if self.expects_source => now.report(&MISSING, entry, &self.source),
            _ => {}
        }
        let Some(last) = &mut self.last else {
            if let Some(time) = read {
                entry.set_own_time(time);
            }
            return;
        };
        // A line without a valid timestamp gets the previous line's, plus one nanosecond.
        let known = last.get_mut(&entry.labels);
        let Some(time) = read.or_else(|| known.as_ref().map(|last| last.wrapping_add(1))) else { return };
        entry.set_own_time(time);
        match known {
            Some(known) => *known = time,
            None => {
                if last.len() >= STREAMS_KEPT_MAX || self.label_bytes > LABEL_BYTES_KEPT_MAX {
                    last.clear();
                    self.label_bytes = 0;
                }
                self.label_bytes +=
                    entry.labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
                last.insert(entry.labels.clone(), time);
            }
        }
    }

    fn forget(&mut self) {
        self.last.iter_mut().for_each(BTreeMap::clear);
        self.label_bytes = 0;
    }
}
