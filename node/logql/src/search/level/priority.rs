//! Tells the priority that a program has chosen for a line from the default of its output.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::Level;
use crate::digits;
use crate::level::{LEVEL_LABEL, is_level_of_output};

/// The levels that the metadata and the documents around a line give it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Priority {
    pub(super) chosen: Option<Level>,
    /// It gives way to a level that the line states, but not to a word in a sentence.
    pub(super) default: Option<Level>,
    /// That of a container's standard output. It gives way to any level, so that all log drivers agree.
    pub(super) of_container: Option<Level>,
}

impl Priority {
    /// `level` is the one that the metadata states.
    pub(super) fn of_metadata(level: Option<Level>, metadata: &[(&str, &str)]) -> Self {
        let Some(level) = level else { return Priority::default() };
        let is_from_logger = || {
            metadata
                .iter()
                .any(|(name, _)| matches!(*name, "severity_text" | "severity_number" | LEVEL_LABEL))
        };

        if is_level_of_output(level.word(), metadata) {
            // Many programs write all their lines to standard error.
            Priority { of_container: (level == Level::INFO).then_some(level), ..Priority::default() }
        } else if level.is_default_priority() && !is_from_logger() {
            Priority { default: Some(level), ..Priority::default() }
        } else {
            Priority { chosen: Some(level), ..Priority::default() }
        }
    }

    /// Adds the level of a document around the line. Outside the journal, a logger has chosen it.
    pub(super) fn add_document(&mut self, level: Level, document: &[u8]) {
        if level.is_default_priority() && is_from_journal(document) {
            self.default = Some(level);
        } else {
            self.chosen = self.chosen.max(Some(level));
        }
    }
}

pub(super) fn is_from_journal(document: &[u8]) -> bool {
    static PRIORITY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\"PRIORITY\""));

    PRIORITY.find(document).is_some()
}

/// The level of a syslog priority such as `<134>` at the start of a line.
pub(super) fn of_syslog_header(line: &[u8]) -> Option<Level> {
    const SEVERITIES: [&str; 8] = ["emerg", "alert", "critical", "error", "warn", "notice", "info", "debug"];

    let rest = line.strip_prefix(b"<")?;
    let number = &rest[..rest.iter().take(4).position(|byte| *byte == b'>')?];
    digits::read(number);
    let priority: usize = str::from_utf8(number).ok()?.parse().ok().filter(|priority| *priority < 192)?;

    Level::exactly(SEVERITIES[priority % 8].as_bytes())
}
