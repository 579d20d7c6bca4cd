//! What relays and collectors do to a message besides wrapping it in a header or a document.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use super::format::PATTERN_BYTES_MAX;
use super::matcher::Matcher;
use super::pattern::Pattern;

/// A timestamp, the container of `docker compose logs`, or that of `kubectl logs --prefix`.
const PREFIX: &str = r"(?:(?:%{datetime}|\[%{datetime}\]):?|[\w.-]+ +\||\[pod/[^ \]]+\])[ \t]+%{message}";

/// The labels, metadata and fields into which shippers put the name of the program.
pub(super) const PROGRAM_FIELDS: [&str; 11] = [
    "app",
    "app_name",
    "appname",
    "ident",
    "original_app",
    "program",
    "PROGRAM",
    "programname",
    "service_name",
    "syslog_identifier",
    "SYSLOG_IDENTIFIER",
];

/// The length of a prefix that has no fields.
pub(super) fn prefix_length(text: &[u8]) -> Option<usize> {
    static MATCHER: LazyLock<Matcher> = LazyLock::new(|| {
        let pattern = Pattern::parse(PREFIX, &BTreeMap::new(), &mut { PATTERN_BYTES_MAX });

        Matcher::unlimited([pattern.expect("the tests parse this constant").hir].iter())
    });

    MATCHER.find(text).map(|(_, end)| end)
}

/// A part of a text without white space or a byte order mark at its start.
pub(super) fn trim_start(text: &[u8], place: Range<usize>) -> Range<usize> {
    let rest = text[place.clone()].trim_ascii_start();
    let rest = rest.strip_prefix("\u{feff}".as_bytes()).map_or(rest, <[u8]>::trim_ascii_start);

    place.end - rest.len()..place.end
}

pub(super) fn names_program(name: &[u8]) -> bool {
    PROGRAM_FIELDS.iter().any(|known| known.as_bytes() == name)
}

/// Whether the name of a program is really the first word of its message. Relays cause this for devices that send no tag.
pub(super) fn is_first_word(program: &[u8]) -> bool {
    program.starts_with(b"%") || program.iter().any(|byte| matches!(byte, b'=' | b','))
}

/// Replaces the contents of `out` with a text whose tabs and line breaks rsyslog has escaped. Returns whether it had any.
pub(crate) fn unescape(text: &[u8], out: &mut Vec<u8>) -> bool {
    let mut copied: usize = 0;
    out.clear();

    for at in memchr::memchr_iter(b'#', text) {
        if let [b'0', b'1', last @ (b'1' | b'2' | b'5'), ..] = text[at + 1..] {
            out.extend_from_slice(&text[copied..at]);
            out.push(0o10 + (last - b'0'));
            copied = at + 4;
        }
    }

    if copied > 0 {
        out.extend_from_slice(&text[copied..]);
    }
    copied > 0
}
