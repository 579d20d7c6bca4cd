//! The old stored forms of this crate: messages that saved searches, rules and dashboards have from earlier releases.

use super::{Definition, Template, write};
use crate::stage::entry::EntryScratch;

/// The fields that [`Definition::WithoutCauses`] ignores. It makes the message of such a line from the names of its fields.
const ADDED_FIELDS: [&str; 3] = ["fields_message", "body", "log"];

/// Whether a definition may take the message or the cause of a line from this field.
#[inline]
pub(crate) fn reads_field(definition: Definition, name: &str) -> bool {
    definition != Definition::WithoutCauses || !ADDED_FIELDS.contains(&name)
}

impl EntryScratch {
    /// Whether a template matches the message that a line had in an earlier release. It overwrites `buffer`.
    pub(crate) fn has_earlier_message(
        &mut self,
        template: &Template,
        line: &[u8],
        metadata: &[(&str, &str)],
        buffer: &mut String,
    ) -> bool {
        [Definition::WithContext, Definition::WithoutExceptions, Definition::WithoutCauses].into_iter().any(
            |definition| {
                self.read_earlier_message(definition, line, metadata, buffer);
                template.matches(buffer)
            },
        )
    }

    pub(super) fn read_earlier_message(
        &mut self,
        definition: Definition,
        line: &[u8],
        metadata: &[(&str, &str)],
        out: &mut String,
    ) {
        write(self.read_parts(line, metadata, definition), definition, out);
    }
}
