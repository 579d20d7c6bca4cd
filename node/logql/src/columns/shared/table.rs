//! Collects the fields of a block, line by line.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;

use super::common::is_common;
use super::layout::{Exceptions, FieldInfo, Layout, Syntax};
use super::mentions::Mentions;
use crate::columns::extractor::LABELS_MAX;
use crate::digits;
use crate::labels::ERROR_LABEL;
use crate::message::{Texts, cause_of, cause_rank, field_rank};
use crate::search::{applies, column, fold};
use crate::stage::entry::inferred::Name;

/// The limits of the names that a layout lists. Each query on the block reads all of them.
const FIELDS_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 256;

#[derive(Clone, Debug)]
pub(super) enum Value<'t> {
    Text(&'t str),
    /// A part of [`Table::decoded`].
    Decoded(Range<usize>),
}

impl Value<'_> {
    #[inline]
    pub(super) fn text<'a>(&'a self, decoded: &'a str) -> &'a str {
        match self {
            Value::Text(text) => text,
            Value::Decoded(range) => &decoded[range.clone()],
        }
    }
}

/// How the lines of one [kind](super::kinds) get their values.
#[derive(Debug, Default)]
pub(super) struct ValueSources {
    values: Vec<ValueSource>,
    constants: String,
}

#[derive(Debug)]
struct ValueSource {
    /// An index into the fields of the recorded line.
    field: u16,
    is_shadowed: bool,
    /// The value is this part of the line, followed by this part of the constants.
    place: Range<u32>,
    constant: Range<u32>,
}

impl ValueSources {
    pub(super) fn are_within(&self, line: &str) -> bool {
        self.values.iter().all(|value| line.get(widen(&value.place)).is_some())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.values.capacity() * size_of::<ValueSource>() + self.constants.capacity()
    }
}

fn narrow(range: Range<usize>) -> Range<u32> {
    let [start, end] =
        [range.start, range.end].map(|at| u32::try_from(at).expect("a recorded line is short"));

    start..end
}

fn widen(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

/// The best fields for the message and for its cause, each with its rank.
#[derive(Debug, Default)]
pub(super) struct MessageValues<'t> {
    field: Option<(usize, Value<'t>)>,
    cause: Option<(usize, Value<'t>)>,
}

/// See [`FieldInfo`].
#[derive(Debug, Default)]
pub(super) struct Field<'t> {
    pub(super) name: String,
    pub(super) is_metadata: bool,
    pub(super) rows: u32,
    pub(super) path: Option<String>,
    pub(super) is_repeated: bool,
    pub(super) differs: bool,
    pub(super) is_common: bool,
    /// The number of values that are shadowed pairs.
    pub(super) shadowed: u32,
    /// What its name means for the inferred fields.
    pub(super) meaning: Option<Name>,
    message_rank: Option<usize>,
    cause_rank: Option<usize>,
    last_row: Option<u32>,
    /// The rows that have a value, if the field is wanted.
    cells: Option<Vec<(u32, Value<'t>)>>,
}

impl Field<'_> {
    pub(super) fn is_wanted(&self) -> bool {
        self.cells.is_some()
    }

    pub(super) fn has_cells(&self) -> bool {
        self.is_wanted() && self.rows > 0
    }

    /// Discards the values unless the field is a common one or may hold the message. Returns whether it keeps them.
    pub(super) fn keep_if_common(&mut self) -> bool {
        let is_kept = self.is_common || self.message_rank.is_some() || self.cause_rank.is_some();

        self.cells.take_if(|_| !is_kept);
        is_kept
    }
}

#[derive(Debug, Default)]
pub(super) struct Table<'t> {
    pub(super) fields: Vec<Field<'t>>,
    /// The values that are not in the text as they are.
    pub(super) decoded: String,
    pub(super) mentions: Mentions,
    pub(super) exceptions: Exceptions,
    /// Whether a line is [irregular](crate::columns::Extracted::Irregular) for some parser.
    pub(super) is_irregular: bool,
    wanted: Option<Vec<String>>,
    /// The indexes of the fields, and of the metadata. The maps are never iterated.
    by_name: [HashMap<String, usize, RandomState>; 2],
    runs: Vec<(Syntax, u32)>,
    pub(super) row: u32,
    /// The best fields since this was reset.
    pub(super) message: MessageValues<'t>,
    /// The values of the line whose digits are being recorded.
    pub(super) sources: ValueSources,
    folded: Vec<u8>,
}

impl<'t> Table<'t> {
    pub(super) fn new(wanted: Option<Vec<String>>) -> Self {
        Table { wanted, ..Table::default() }
    }

    pub(super) fn lists_all_fields(&self) -> bool {
        !self.is_irregular && !self.exceptions.unlisted_names
    }

    pub(super) fn has_room_for(&self, fields: usize) -> bool {
        self.fields.len() + fields <= FIELDS_MAX
    }

    /// Returns the index of a field, unless the layout has no room for it.
    pub(super) fn field(&mut self, name: &str, is_metadata: bool) -> Option<usize> {
        let by_name = &mut self.by_name[usize::from(is_metadata)];
        if let Some(known) = by_name.get(name) {
            return Some(*known);
        }

        self.is_irregular |= name == ERROR_LABEL;
        if self.fields.len() == FIELDS_MAX || name.len() > NAME_BYTES_MAX {
            self.exceptions.unlisted_names = true;
            return None;
        }

        let is_wanted = self.wanted.as_ref().is_none_or(|all| all.iter().any(|wanted| applies(wanted, name)));
        by_name.insert(name.to_owned(), self.fields.len());
        self.fields.push(Field {
            name: name.to_owned(),
            is_metadata,
            is_common: is_common(name),
            meaning: Name::of(name),
            message_rank: field_rank(name).filter(|_| !is_metadata),
            cause_rank: cause_rank(name).filter(|_| !is_metadata),
            cells: is_wanted.then(Vec::new),
            ..Field::default()
        });
        Some(self.fields.len() - 1)
    }

    /// Like [`Self::field`], for a field that these keys lead to. A field has a path only while all its keys are the same.
    pub(super) fn field_at(&mut self, name: &str, path: Option<&str>) -> Option<usize> {
        let unused: usize = self.fields.len();
        let index: usize = self.field(name, false)?;

        let known: &mut Option<String> = &mut self.fields[index].path;
        if index == unused {
            *known = path.map(str::to_owned);
        } else if known.as_deref() != path {
            *known = None;
        }
        Some(index)
    }

    /// Adds a value of the current line, and returns whether it is the first of its field.
    #[inline]
    pub(super) fn add(&mut self, field: usize, value: Value<'t>) -> bool {
        let field = &mut self.fields[field];
        if field.last_row.replace(self.row) == Some(self.row) {
            field.is_repeated = true;
            return false;
        }

        if let Some(rank) =
            field.message_rank.filter(|rank| self.message.field.as_ref().is_none_or(|(best, _)| rank < best))
        {
            self.message.field = Some((rank, value.clone()));
        }
        if let Some(rank) = field.cause_rank
            && self.message.cause.as_ref().is_none_or(|(best, _)| rank < *best)
            && cause_of(value.text(&self.decoded)).is_some()
        {
            self.message.cause = Some((rank, value.clone()));
        }

        field.rows += 1;
        if let Some(cells) = &mut field.cells {
            cells.push((self.row, value));
        }
        true
    }

    /// Records where the next value comes from, if the digits of its line are being recorded. Returns its position in the line.
    #[inline]
    pub(super) fn record_source(&mut self, field: usize, value: &[u8], is_shadowed: bool) -> Option<usize> {
        if !digits::is_recording() {
            return None;
        }

        let value: &[u8] = if self.fields[field].cells.is_some() { value } else { &[] };
        let place: Range<usize> = digits::place_of(value);
        let ValueSources { values, constants } = &mut self.sources;
        let start: usize = constants.len();
        constants.push_str(&String::from_utf8_lossy(&value[place.len()..]));

        let position: Option<usize> = (!place.is_empty()).then_some(place.start);
        values.push(ValueSource {
            field: u16::try_from(field).expect("the number of fields is limited"),
            is_shadowed,
            place: narrow(place),
            constant: narrow(start..constants.len()),
        });
        position
    }

    /// Adds the values of a line of a known kind. `indexes` is the result of applying its [effect](super::effect).
    pub(super) fn add_from(&mut self, sources: &ValueSources, indexes: &[usize], line: &'t str) {
        for ValueSource { field, is_shadowed, place, constant } in &sources.values {
            let field = &mut self.fields[indexes[usize::from(*field)]];
            field.shadowed += u32::from(*is_shadowed);
            if field.last_row.replace(self.row) == Some(self.row) {
                continue;
            }

            field.rows += 1;
            let Some(cells) = &mut field.cells else { continue };
            let value: Value<'t> = if constant.is_empty() {
                Value::Text(&line[widen(place)])
            } else {
                let start: usize = self.decoded.len();
                self.decoded.push_str(&line[widen(place)]);
                self.decoded.push_str(&sources.constants[widen(constant)]);
                Value::Decoded(start..self.decoded.len())
            };
            cells.push((self.row, value));
        }
    }

    pub(super) fn add_metadata(&mut self, metadata: &[(&'t str, &'t str)]) {
        self.is_irregular |= metadata.len() > LABELS_MAX;

        // Of two values with one name, a pipeline sees the last.
        for (name, value) in metadata.iter().rev() {
            let Some(field) = self.field(name, true) else { continue };
            self.add(field, Value::Text(value));

            if value.bytes().any(|byte| matches!(byte, ..b' ' | b':'..=b'>')) {
                self.fields[field].is_repeated |= !column::is_storable(value);
                self.mentions.add_text(fold(value.as_bytes(), &mut self.folded));
            }
        }
    }

    /// Adds values that a pipeline has given the current line, where it has no such fields. They are not its message.
    pub(super) fn add_labels(&mut self, labels: &[(&'t str, &'t str)]) {
        let message = std::mem::take(&mut self.message);

        for (name, value) in labels {
            if let Some(field) = self.field(name, false) {
                self.add(field, Value::Text(value));
            }
        }
        self.message = message;
    }

    pub(super) fn message_texts(&self) -> Texts<'_> {
        let [field, cause] = [&self.message.field, &self.message.cause]
            .map(|best| best.as_ref().map(|(_, value)| value.text(&self.decoded)));

        Texts { field, cause }
    }

    pub(super) fn end_row(&mut self, syntax: Syntax) {
        match self.runs.last_mut() {
            Some((last, rows)) if *last == syntax => *rows += 1,
            _ => self.runs.push((syntax, 1)),
        }
        self.row += 1;
    }

    /// The value of a wanted field in each line.
    pub(super) fn values<'a>(
        &'a self,
        field: &'a Field<'a>,
    ) -> impl Iterator<Item = Option<&'a str>> + use<'a> {
        let decoded = self.decoded.as_str();
        let mut cells = field.cells.as_deref().unwrap_or_default().iter().peekable();

        (0..self.row).map(move |row| Some(cells.next_if(|(at, _)| *at == row)?.1.text(decoded)))
    }

    pub(super) fn layout(&self) -> Option<Layout<'_>> {
        let fields = self.fields.iter().map(|field| FieldInfo {
            name: &field.name,
            is_metadata: field.is_metadata,
            rows: field.rows,
            path: field.path.as_deref().map(|path| if path == field.name { "" } else { path }),
            is_repeated: field.is_repeated,
            ignores_case: field.is_repeated || field.shadowed < field.rows,
            differs: field.differs,
        });

        (!self.is_irregular).then(|| Layout {
            runs: self.runs.clone(),
            fields: fields.collect(),
            mentions: self.mentions.clone(),
            exceptions: self.exceptions,
        })
    }
}
