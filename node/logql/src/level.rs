//! Detects the level of a line: `detected_level`.
//!
//! Loki detects it at ingestion and stores it. Grapevine detects it at query time from the same sources in the same
//! order: a stream label, structured metadata, the OpenTelemetry severity number, and then the line itself, as JSON, as
//! logfmt, or by its first level keyword. The exception is a container runtime's priority: `info` comes last, and `error`
//! is no level.

use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::digits;
use crate::stage::{JSON_DEPTH_MAX, json_strings, logfmt_value};

/// The name under which the level appears, as structured metadata.
pub const LEVEL_LABEL: &str = "detected_level";
/// The level of a line for which none is detected.
pub const UNKNOWN: &str = "unknown";
/// The metadata that marks a line from the `syslog` or `journald` driver of a container runtime.
pub const CONTAINER_TAG: &str = "container_tag";
/// Where OpenTelemetry's senders put the severity.
const SEVERITY_NUMBER: &str = "severity_number";
/// The default depth to which nested JSON objects are searched for a level.
pub const USUAL_JSON_DEPTH: usize = 2;

/// The default names of labels, metadata and fields that hold a level, in order of priority.
pub const USUAL_FIELDS: [&str; 14] = [
    "level",
    "LEVEL",
    "Level",
    "log.level",
    "severity",
    "SEVERITY",
    "Severity",
    "SeverityText",
    "lvl",
    "LVL",
    "Lvl",
    "severity_text",
    "Severity_Text",
    "SEVERITY_TEXT",
];

/// Values of such a field, in any case, and the level they mean.
const LEVEL_VALUES: [(&str, &str); 14] = [
    ("trace", "trace"),
    ("trc", "trace"),
    ("debug", "debug"),
    ("dbg", "debug"),
    ("info", "info"),
    ("inf", "info"),
    ("information", "info"),
    ("warn", "warn"),
    ("wrn", "warn"),
    ("warning", "warn"),
    ("error", "error"),
    ("err", "error"),
    ("critical", "critical"),
    ("fatal", "fatal"),
];

/// Keywords in a line and the levels they indicate.
const LEVEL_WORDS: [(&str, &str); 9] = [
    ("trace", "trace"),
    ("debug", "debug"),
    ("fatal", "fatal"),
    ("critical", "critical"),
    ("error", "error"),
    ("err", "error"),
    ("warning", "warn"),
    ("warn", "warn"),
    ("info", "info"),
];

/// Where a level is looked for: Loki's `log_level_fields` and `log_level_from_json_max_depth`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelSources {
    fields: Vec<String>,
    json_depth: usize,
    digest: u64,
}

impl Default for LevelSources {
    fn default() -> Self {
        LevelSources::new(Vec::new(), USUAL_JSON_DEPTH)
    }
}

impl LevelSources {
    /// Looks up these label, metadata and field names in order of priority, down to `json_depth` nested objects. An
    /// empty list selects the default names, and a depth of 0 selects the parser's maximum depth.
    pub fn new(fields: Vec<String>, json_depth: usize) -> Self {
        let fields = if fields.is_empty() { USUAL_FIELDS.map(String::from).to_vec() } else { fields };
        let digest: u64 =
            fields.iter().fold(json_depth as u64, |seed, field| xxh3_64_with_seed(field.as_bytes(), seed));

        LevelSources { fields, json_depth, digest }
    }

    /// A hash of the sources, for the names of columns.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// The default sources.
    pub fn usual() -> Arc<Self> {
        static USUAL: LazyLock<Arc<LevelSources>> = LazyLock::new(Arc::default);
        USUAL.clone()
    }

    /// The names.
    pub fn fields(&self) -> &[String] {
        &self.fields
    }

    /// The JSON search depth. 0 means the parser's maximum.
    pub fn json_depth(&self) -> usize {
        self.json_depth
    }

    /// Detects the level of a line: `trace`, `debug`, `info`, `warn`, `error`, `critical`, `fatal`, `unknown`, or any
    /// other value found in a label or the metadata. `buffer` is scratch space.
    pub fn detect<'a>(
        &self,
        labels: &[(&str, &'a str)],
        metadata: &[(&str, &'a str)],
        line: &[u8],
        buffer: &mut Vec<u8>,
    ) -> &'a str {
        self.of_metadata(labels, metadata).unwrap_or_else(|| match self.of_line(line, buffer) {
            // Many programs write all their lines to standard error.
            UNKNOWN => {
                self.of_labels(metadata.iter().copied()).filter(|level| *level != "error").unwrap_or(UNKNOWN)
            }
            level => level,
        })
    }

    /// The level of a line, if it does not depend on the text.
    pub(crate) fn of_metadata<'a>(
        &self,
        labels: &[(&str, &'a str)],
        metadata: &[(&str, &'a str)],
    ) -> Option<&'a str> {
        let find =
            |of: &[(&str, &'a str)], name: &str| of.iter().find(|(n, _)| *n == name).map(|(_, value)| *value);
        if let Some(level) = find(metadata, LEVEL_LABEL) {
            return Some(plain(level));
        }
        if let Some(level) = self.of_labels(labels.iter().copied()) {
            return Some(level);
        }
        if let Some(level) = self.of_labels(metadata.iter().copied()) {
            return (!is_level_of_output(level, metadata)).then_some(level);
        }
        find(metadata, SEVERITY_NUMBER).filter(|number| !number.is_empty()).map(of_severity)
    }

    /// The level given by the labels, if any.
    pub(crate) fn of_labels<'a, 'n>(
        &self,
        labels: impl Iterator<Item = (&'n str, &'a str)>,
    ) -> Option<&'a str> {
        let rank = |name: &str| self.fields.iter().position(|known| *known == name);
        let known = labels.filter_map(|(name, value)| Some((rank(name)?, value)));
        let (_, value) = known.filter(|(_, value)| !value.is_empty()).min_by_key(|(rank, _)| *rank)?;
        Some(plain(value))
    }

    fn of_line(&self, line: &[u8], buffer: &mut Vec<u8>) -> &'static str {
        let trimmed = line.trim_ascii();
        let mut level = None;
        if trimmed.starts_with(b"{") && trimmed.ends_with(b"}") {
            let depth =
                if self.json_depth == 0 { JSON_DEPTH_MAX } else { self.json_depth.min(JSON_DEPTH_MAX) };
            json_strings(trimmed, depth, buffer, &mut |key, value| {
                let names_level = self.fields.iter().any(|name| name.as_bytes() == key);
                if names_level {
                    level = normal(value);
                }
                !names_level
            });
        } else if memchr::memchr(b'=', line).is_some() {
            level = logfmt_value(line, &self.fields, buffer, normal).flatten();
        }
        level.unwrap_or_else(|| first_word(line))
    }
}

/// Whether the level in the metadata only says which output of a container the line came from. Container runtimes send
/// `error` for standard error and `info` for standard output, so a level in the line takes precedence.
pub(crate) fn is_level_of_output(level: &str, metadata: &[(&str, &str)]) -> bool {
    let has = |wanted: &str| metadata.iter().any(|(name, _)| name.eq_ignore_ascii_case(wanted));

    // These are the fields of the drivers `journald` and `gelf`. Shippers add others, such as `container_id` alone, to
    // lines whose level is the program's own.
    matches!(level, "error" | "info")
        && (has(CONTAINER_TAG) || has("container_id_full") || has("image_name") && has("container_id"))
}

/// Normalizes a known level name, and returns any other unchanged.
pub(crate) fn plain(level: &str) -> &str {
    digits::read(level.as_bytes());
    normal(level.as_bytes()).unwrap_or(level)
}

/// Maps an OpenTelemetry severity number to a level. Each level spans four numbers. A non-numeric value counts as
/// `info`, and a negative one as `trace`.
fn of_severity(number: &str) -> &'static str {
    digits::read(number.as_bytes());
    match i64::from_str(number) {
        Err(_) => "info",
        Ok(0) => UNKNOWN,
        Ok(..=4) => "trace",
        Ok(5..=8) => "debug",
        Ok(9..=12) => "info",
        Ok(13..=16) => "warn",
        Ok(17..=20) => "error",
        Ok(21..=24) => "fatal",
        Ok(_) => UNKNOWN,
    }
}

fn normal(value: &[u8]) -> Option<&'static str> {
    let known = LEVEL_VALUES.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(value));
    known.map(|(_, level)| *level)
}

/// Bytes that may precede a level keyword.
const BEFORE: [bool; 256] = table(b" \t\n[({\"'=|");
/// Bytes that a level keyword may start with.
const FIRST: [bool; 256] = table(b"cdefitwCDEFITW");
/// Bytes that may follow a level keyword.
const AFTER: [bool; 256] = table(b" \t\n[](){}:,!\"'=|");

const fn table(bytes: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];
    let mut place = 0;
    while place < bytes.len() {
        table[bytes[place] as usize] = true;
        place += 1;
    }
    table
}

/// The level of the first level keyword in a line. A keyword counts only between delimiters, so `misc:error` and
/// `error.log` do not.
fn first_word(line: &[u8]) -> &'static str {
    let mut may_begin = true;
    for (at, byte) in line.iter().enumerate() {
        if may_begin
            && FIRST[usize::from(*byte)]
            && let Some(level) = word(&line[at..])
        {
            return level;
        }
        may_begin = BEFORE[usize::from(*byte)];
    }
    UNKNOWN
}

/// The level of the keyword that the text starts with, if any.
fn word(text: &[u8]) -> Option<&'static str> {
    let begins = |name: &str| {
        text.split_at_checked(name.len()).is_some_and(|(word, rest)| {
            let ends = rest.first().is_none_or(|byte| AFTER[usize::from(*byte)]);
            ends && word.eq_ignore_ascii_case(name.as_bytes())
        })
    };
    LEVEL_WORDS.iter().find(|(name, _)| begins(name)).map(|(_, level)| *level)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(labels: &[(&str, &str)], metadata: &[(&str, &str)], line: &str, expected: &str) {
        let found = LevelSources::usual().detect(labels, metadata, line.as_bytes(), &mut Vec::new());
        assert_eq!(found, expected, "{labels:?} {metadata:?} {line:?}");
    }

    #[test]
    fn labels_come_before_metadata_and_metadata_before_the_line() {
        check(&[("level", "WRN")], &[("level", "info")], "error", "warn");
        check(&[], &[("severity", "Information")], "error", "info");
        check(&[("level", "notice")], &[], "error", "notice");
        check(&[("level", "warn")], &[("detected_level", "mine")], "error", "mine");
        check(&[("level", "warn")], &[("detected_level", "ERR")], "info", "error");
    }

    #[test]
    fn severity_numbers_are_ranges_of_four() {
        for (number, level) in [
            ("1", "trace"),
            ("8", "debug"),
            ("9", "info"),
            ("24", "fatal"),
            ("0", "unknown"),
            ("-1", "trace"),
            ("25", "unknown"),
            ("x", "info"),
        ] {
            check(&[], &[("severity_number", number)], "error", level);
        }
    }

    #[test]
    fn lines_are_read_as_json_logfmt_or_words() {
        for (line, level) in [
            (r#"{"msg":"error","level":"debug"}"#, "debug"),
            (r#"{"log":{"lvl":"FATAL"}}"#, "fatal"),
            (r#"{"a":{"b":{"level":"fatal"}}}"#, "fatal"),
            (r#"{"level":7,"msg":"an error"}"#, "error"),
            ("LeVeL=wrn msg=error", "warn"),
            ("level=odd msg=\"an error\"", "error"),
            ("a=b info", "info"),
            // The name that comes first in the list decides, not the pair that comes first in the line.
            ("lvl=debug severity=fatal Level=warn", "warn"),
            ("lvl=debug lvl=fatal", "debug"),
            // An invalid pair ends the logfmt search.
            ("a\"b level=debug", "debug"),
            ("=x level=dbg", "unknown"),
            ("[WARNING] disk", "warn"),
            ("no errors, informational", "unknown"),
            ("misc:error error.log warn- <info> é info;", "unknown"),
            ("12:00|WARN|x", "warn"),
            ("an 'Err' (critical)", "error"),
            ("warned: warning!", "warn"),
            ("fatal: error", "fatal"),
            ("", "unknown"),
        ] {
            check(&[], &[], line, level);
        }
    }

    #[test]
    fn a_tenant_may_name_the_fields_and_the_depth() {
        let check = |depth: usize, line: &str, expected: &str| {
            let sources = LevelSources::new(vec!["prio".into(), "sev".into()], depth);
            assert_eq!(
                sources.detect(&[], &[], line.as_bytes(), &mut Vec::new()),
                expected,
                "{depth} {line}"
            );
        };
        check(2, "level=debug SEV=warn PRIO=fatal", "fatal");
        check(2, "level=debug SEV=warn", "warn");
        check(2, "level=dbg", "unknown");
        check(2, r#"{"Prio":"debug","sev":"warn"}"#, "warn");
        check(1, r#"{"a":{"sev":"wrn"}}"#, "unknown");
        check(2, r#"{"a":{"sev":"wrn"}}"#, "warn");
        check(2, r#"{"a":{"b":{"c":{"sev":"wrn"}}}}"#, "unknown");
        check(0, r#"{"a":{"b":{"c":{"sev":"wrn"}}}}"#, "warn");
        check(0, &format!("{}{}", "{\"a\":".repeat(100_000), "}".repeat(100_000)), "unknown");
        let sources = LevelSources::new(vec!["prio".into()], 2);
        assert_eq!(
            sources.detect(&[("level", "warn")], &[("prio", "ERR")], b"info", &mut Vec::new()),
            "error"
        );
    }
}
