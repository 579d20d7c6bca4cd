//! What parsing a line adds to a [`Table`], in a form that applies to the table of any block.

use super::layout::Exceptions;
use super::mentions::Mentions;
use super::scanner::Scanner;
use super::table::Table;

/// The names and the flags that a line adds. Many [kinds](super::kinds) have the same, and a block needs them only once.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Effect {
    fields: Vec<FieldEffect>,
    mentions: Mentions,
    exceptions: Exceptions,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct FieldEffect {
    name: String,
    /// Whether the scanner has read a key of the field, and has thus decided on `path`.
    is_scanned: bool,
    path: Option<String>,
    is_repeated: bool,
    differs: bool,
    has_cells: bool,
}

impl Effect {
    /// The effect of the only line that a table and its scanner have read, without the fields of its metadata.
    pub(super) fn of(table: Table<'_>, scanner: &Scanner<'_>) -> Self {
        assert_eq!(table.row, 1);

        let own = table.fields.into_iter().take_while(|field| !field.is_metadata);
        let fields = own.enumerate().map(|(index, field)| FieldEffect {
            is_scanned: scanner.has_key_of(index),
            has_cells: field.is_wanted(),
            is_repeated: field.is_repeated,
            differs: field.differs,
            path: field.path,
            name: field.name,
        });

        Effect { fields: fields.collect(), mentions: table.mentions, exceptions: table.exceptions }
    }

    /// Returns the index that each field has in the table, unless they might not fit. The table is then unchanged.
    pub(super) fn apply(&self, table: &mut Table<'_>) -> Option<Vec<usize>> {
        if !table.has_room_for(self.fields.len()) {
            return None;
        }

        table.mentions.merge(&self.mentions);
        table.exceptions.merge(self.exceptions);
        Some(self.fields.iter().map(|field| field.apply(table)).collect())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let fields = self.fields.iter().map(|field| size_of::<FieldEffect>() + 2 * field.name.len());

        size_of::<Self>() + fields.sum::<usize>() + self.mentions.memory_bytes()
    }
}

impl FieldEffect {
    fn apply(&self, table: &mut Table<'_>) -> usize {
        let index: Option<usize> = if self.is_scanned {
            table.field_at(&self.name, self.path.as_deref())
        } else {
            table.field(&self.name, false)
        };
        let index: usize = index.expect("the table has room for the name");

        let field = &mut table.fields[index];
        field.is_repeated |= self.is_repeated;
        field.differs |= self.differs;
        if !self.has_cells {
            field.keep_if_common();
        }
        index
    }
}
