//! The columns that are built before any query needs them: the level, the message, and the fields that people search and
//! group by. Each kind of line is parsed once for all of them.

use std::ops::Range;

use super::BlockFields;
use super::compare::Comparer;
use super::effect::Effect;
use super::kinds::{Kind, LineKinds, Plan};
use super::layout::{Layout, Syntax, column_name};
use super::scanner::Scanner;
use super::table::{MessageValues, Table};
use crate::columns::plan::Source;
use crate::digits::{self, Recording};
use crate::formats::Formats;
use crate::level::LevelSources;
use crate::search::level::LevelReader;

/// Of the fields in the text format of a program, only these get a column in advance.
const COMMON_FIELDS: [&str; 12] = [
    "client_ip",
    "user",
    "action",
    "outcome",
    "status",
    "duration",
    "log_format",
    "log_failure",
    "log_client_error",
    "host",
    "program",
    "method",
];

pub(super) fn is_common(name: &str) -> bool {
    COMMON_FIELDS.iter().any(|common| common.eq_ignore_ascii_case(name))
}

/// A field or the metadata of one name.
#[derive(Debug)]
pub struct ListedField {
    pub name: String,
    /// The name of its shared column.
    pub column: String,
}

/// The fields that have a value in a block with this layout, or `None` if the block has no shared columns.
pub fn listed_fields(layout: &[u8]) -> Option<Vec<ListedField>> {
    let fields = Layout::decode(layout)?.fields.into_iter().filter(|field| field.rows > 0);

    Some(
        fields
            .map(|field| ListedField {
                name: field.name.to_owned(),
                column: column_name(field.name, field.is_metadata),
            })
            .collect(),
    )
}

/// Reads the common columns of one block.
#[derive(Debug)]
pub struct CommonColumns<'t> {
    pub(super) fields: BlockFields<'t>,
    levels: LevelReader,
    names: [String; 2],
    level: String,
    message: String,
    /// Custom formats do not report their digits, so they have no kinds.
    pub(super) kinds: Option<LineKinds>,
    /// For each kind, its first row in this block.
    first_rows: Vec<Option<u32>>,
    /// For each effect that this block has had, the indexes of its fields.
    field_indexes: Vec<Option<Vec<usize>>>,
    similar_row: Option<u32>,
}

impl<'t> CommonColumns<'t> {
    /// Starts on a block, with the built-in formats.
    pub fn new(text: &'t [u8], levels: Option<&LevelSources>) -> Self {
        Self::with_kinds(text, levels, LineKinds::default())
    }

    /// The same, with the kinds that [earlier blocks](Self::into_kinds) had.
    pub fn with_kinds(text: &'t [u8], levels: Option<&LevelSources>, kinds: LineKinds) -> Self {
        Self::with_formats(text, levels, &Formats::default(), kinds)
    }

    /// Ends the block.
    pub fn into_kinds(self) -> LineKinds {
        self.kinds.unwrap_or_default()
    }

    pub(in crate::columns) fn with_formats(
        text: &'t [u8],
        levels: Option<&LevelSources>,
        formats: &Formats,
        kinds: LineKinds,
    ) -> Self {
        CommonColumns {
            fields: BlockFields {
                comparer: Comparer::of_common_fields(formats),
                ..BlockFields::new(text, None)
            },
            levels: LevelReader::new(levels),
            names: [Source::SearchLevel, Source::Message].map(|source| source.name(levels, formats)),
            level: String::new(),
            message: String::new(),
            kinds: formats.custom().is_empty().then(|| kinds.start(levels)),
            first_rows: Vec::new(),
            field_indexes: Vec::new(),
            similar_row: None,
        }
    }

    /// The names of the columns of the level and of the message.
    pub fn names(&self) -> &[String; 2] {
        &self.names
    }

    /// Reads the next line, given its place in the text, and returns its level and its message. `labels` are further values
    /// that a pipeline has given it.
    ///
    /// # Panics
    /// If the line is not in the text.
    pub fn read(
        &mut self,
        line: Range<usize>,
        metadata: &[(&'t str, &'t str)],
        labels: &[(&'t str, &'t str)],
    ) -> [&str; 2] {
        let text: Option<&'t str> = self.fields.valid_line(line.clone());
        let plan = match (&mut self.kinds, text) {
            (Some(kinds), Some(text)) if labels.is_empty() && self.fields.table.lists_all_fields() => {
                kinds.plan(text, metadata)
            }
            _ => Plan::Parse,
        };

        let kind: Option<usize> = match (plan, text) {
            (Plan::Repeat(kind), _) => Some(kind),
            (Plan::Record(recording), Some(text)) => self.record(recording, line.clone(), text, metadata),
            _ => None,
        };

        self.similar_row = None;
        if let Some((kind, text)) = kind.zip(text)
            && self.repeat(kind, text, metadata).is_some()
        {
            let (kind, _) = &self.kinds.as_ref().expect("the kind was found").all[kind];
            return [&kind.level, &kind.message];
        }

        self.parse(line, metadata, labels);
        [&self.level, &self.message]
    }

    /// An earlier row that has the same level, `detected_level`, message and shape as the last line, if one is known.
    pub fn similar_row(&self) -> Option<usize> {
        self.similar_row.map(|row| row as usize)
    }

    /// Adds the fields of a line of a known kind, unless the table has no room for them.
    fn repeat(&mut self, index: usize, line: &'t str, metadata: &[(&'t str, &'t str)]) -> Option<()> {
        let kinds: &LineKinds = self.kinds.as_ref()?;
        let (kind, effect) = &kinds.all[index];
        self.first_rows.resize(kinds.all.len(), None);
        self.field_indexes.resize(kinds.effects.len(), None);

        let table = &mut self.fields.table;
        let indexes: &[usize] = match &mut self.field_indexes[*effect] {
            Some(indexes) => indexes,
            unknown => unknown.insert(kinds.effects[*effect].apply(table)?),
        };
        self.similar_row = self.first_rows[index];
        self.first_rows[index].get_or_insert(table.row);

        table.add_from(&kind.sources, indexes, line);
        table.add_metadata(metadata);
        table.end_row(Syntax::Text);
        Some(())
    }

    /// Parses a line into a table of its own, so that the result depends on no other line. Returns the index of its kind.
    fn record(
        &mut self,
        recording: Recording,
        place: Range<usize>,
        line: &str,
        metadata: &[(&'t str, &'t str)],
    ) -> Option<usize> {
        let capacity: usize = self.fields.comparer.entry().event.capacity();
        let mut table = std::mem::replace(&mut self.fields.table, Table::new(None));
        let mut scanner = std::mem::replace(&mut self.fields.scanner, Scanner::new());

        self.parse(place, metadata, &[]);
        if let Some(levels) = self.kinds.as_ref().and_then(LineKinds::levels) {
            levels.detect(&[], metadata, line.as_bytes(), &mut Vec::new());
        }
        std::mem::swap(&mut self.fields.table, &mut table);
        std::mem::swap(&mut self.fields.scanner, &mut scanner);

        // The addresses of the copies are known only if they have not moved. The next such line is recorded instead.
        if self.fields.comparer.entry().event.capacity() != capacity {
            return None;
        }

        let sources = std::mem::take(&mut table.sources);
        if !table.lists_all_fields() || !sources.are_within(line) {
            digits::give_up();
        }

        let kind = Kind { level: self.level.clone(), message: self.message.clone(), sources };
        self.kinds.as_mut()?.add(recording, kind, Effect::of(table, &scanner))
    }

    fn parse(&mut self, line: Range<usize>, metadata: &[(&'t str, &'t str)], labels: &[(&'t str, &'t str)]) {
        let fields = &mut self.fields;
        let bytes = &fields.text[line.clone()];
        let entry = fields.comparer.entry();
        let has_format = entry.recognize(bytes, metadata);

        self.level.clear();
        self.levels.of_recognized(entry, bytes, metadata).encode(&mut self.level);

        fields.table.message = MessageValues::default();
        fields.read_recognized(line, has_format, metadata, labels);

        let table = &fields.table;
        let entry = fields.comparer.entry();
        if table.lists_all_fields() {
            entry.write_message(bytes, table.message_texts(), &mut self.message);
        } else {
            entry.read_message(bytes, metadata, &mut self.message);
        }
    }

    /// Keeps the fields that a search sees although the last line was irregular. The result must then not be stored.
    pub fn ignore_irregular_line(&mut self) {
        self.fields.table.is_irregular = false;
    }

    pub fn layout(&self) -> Vec<u8> {
        self.fields.layout()
    }

    /// The name of each field's column, whether it is wanted at any size, and its values. The most important come first.
    pub fn columns(&self) -> impl Iterator<Item = (String, bool, impl Iterator<Item = Option<&str>>)> {
        let table = &self.fields.table;
        let mut fields = self.fields.fields_with_cells();

        // An ID that most lines have, such as that of a customer, is something to group by.
        fields.retain(|field| {
            let name = field.name.to_ascii_lowercase();
            name != "pid"
                && !name.ends_with("_port")
                && (!name.ends_with("id") || 2 * field.rows >= table.row)
        });
        fields.sort_by_key(|field| !field.is_common);

        fields
            .into_iter()
            .map(|field| (column_name(&field.name, field.is_metadata), field.is_common, table.values(field)))
    }
}
