//! Derives the inputs of a query from the layout of a block and its shared columns.

use std::net::Ipv4Addr;
use std::sync::OnceLock;

use super::layout::Syntax::{self, BrokenJson, Json, Text};
use super::layout::{FieldInfo, Layout, column_name};
use crate::columns::block::{Column, WordPlaces};
use crate::columns::plan::Source;
use crate::formats::Formats;
use crate::pipeline::Pipeline;
use crate::search::applies;
use crate::stage::fields::FieldParser;
use crate::stage::named::{NamedParser, REJECTED};

const ALL: &[Syntax] = &[Json, BrokenJson, Text];

/// Where the values of one input are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cells {
    /// In a column of its own, which an [`Extractor`](crate::columns::Extractor) builds.
    Own,
    /// In the column of [`BlockFields`](super::BlockFields) with this name.
    Shared(String),
    /// All lines have this value, or none.
    Constant(Option<&'static str>),
}

/// How one input of a query is obtained for one block.
#[derive(Clone, Debug)]
pub struct Origin {
    /// Where its values are.
    pub cells: Cells,
    /// Runs of lines, each with whether their values count. It is empty if all do.
    mask: Vec<(bool, u32)>,
    /// See [`Column::may_be_spelled`].
    may_be_spelled: bool,
}

impl Origin {
    /// The origin that is valid for any input and any block.
    pub const OWN: Origin = Origin { cells: Cells::Own, mask: Vec::new(), may_be_spelled: false };
    const ABSENT: Origin = Origin { cells: Cells::Constant(None), mask: Vec::new(), may_be_spelled: false };

    /// Where a word may match if all stored values are other words.
    pub fn places_of_absent_word(&self) -> WordPlaces {
        if self.may_be_spelled { WordPlaces::RowsWithoutValue } else { WordPlaces::Nowhere }
    }

    /// The input, given the stored column unless the cells are constant.
    pub fn view<C: Column>(&self, stored: Option<C>, rows: usize) -> View<C> {
        let constant = if let Cells::Constant(value) = self.cells { value } else { None };
        let mut constant_rows = [0; 2];
        constant_rows[usize::from(constant.is_some())] = rows as u32;

        View {
            stored,
            constant,
            constant_rows,
            mask: self.mask.clone(),
            may_be_spelled: self.may_be_spelled,
            codes: OnceLock::new(),
        }
    }
}

/// A stored column or a constant, limited to the lines that a parser reads.
#[derive(Debug)]
pub struct View<C> {
    stored: Option<C>,
    constant: Option<&'static str>,
    /// Without a stored column and a mask, the number of rows with each code.
    constant_rows: [u32; 2],
    mask: Vec<(bool, u32)>,
    may_be_spelled: bool,
    /// Unused if they are those of the stored column.
    codes: OnceLock<Vec<u32>>,
}

impl<C: Column> Column for View<C> {
    fn codes(&self) -> &[u32] {
        if let Some(stored) = self.stored.as_ref().filter(|_| self.mask.is_empty()) {
            return stored.codes();
        }

        self.codes.get_or_init(|| {
            let constant =
                || vec![u32::from(self.constant.is_some()); self.constant_rows.iter().sum::<u32>() as usize];
            let mut codes = self.stored.as_ref().map_or_else(constant, |stored| stored.codes().to_vec());

            let counts =
                self.mask.iter().flat_map(|(counts, rows)| std::iter::repeat_n(*counts, *rows as usize));
            codes.iter_mut().zip(counts).for_each(|(code, counts)| *code *= u32::from(counts));
            codes
        })
    }

    #[inline]
    fn ipv4_address(&self, code: u32) -> Option<Ipv4Addr> {
        self.stored.as_ref()?.ipv4_address(code)
    }

    fn rows_by_code(&self) -> Option<&[u32]> {
        match &self.stored {
            _ if !self.mask.is_empty() => None,
            Some(stored) => stored.rows_by_code(),
            None => Some(&self.constant_rows[..=self.distinct() as usize]),
        }
    }

    fn may_be_spelled(&self) -> bool {
        self.may_be_spelled
    }

    fn distinct(&self) -> u32 {
        self.stored.as_ref().map_or(self.constant.is_some().into(), C::distinct)
    }

    fn text<'a>(&'a self, code: u32, buffer: &'a mut String) -> &'a str {
        self.stored.as_ref().map_or(self.constant.unwrap_or_default(), |stored| stored.text(code, buffer))
    }

    fn number(&self, code: u32) -> Option<f64> {
        self.stored.as_ref()?.number(code)
    }
}

/// Finds the origins of a pipeline's inputs. Its methods return `None` where an input needs a column of its own.
pub(in crate::columns) struct Resolver<'a> {
    pub(in crate::columns) layout: &'a Layout<'a>,
    pub(in crate::columns) pipeline: &'a Pipeline,
    pub(in crate::columns) formats: &'a Formats,
    /// Whether the block's shapes can tell which lines spell out a term.
    pub(in crate::columns) has_shapes: bool,
}

impl Resolver<'_> {
    pub(in crate::columns) fn origin(&self, source: &Source) -> Option<Origin> {
        match source {
            _ if source.custom_formats(self.formats).is_some() => None,
            Source::Metadata(name) => self.listed(name, true)?.is_none().then_some(Origin::ABSENT),
            Source::Field(parser, name) => self.field(*parser, name),
            Source::Errors(parser) => self.errors(*parser),
            Source::Search(name) => self.search(name),
            Source::Level | Source::SearchLevel | Source::Message | Source::Length => None,
        }
    }

    /// The inner `None` means that no line has the name.
    fn listed(&self, name: &str, is_metadata: bool) -> Option<Option<&FieldInfo<'_>>> {
        let found = self.layout.field(name, is_metadata);

        (found.is_some() || !self.layout.exceptions.unlisted_names).then_some(found)
    }

    fn within(&self, kinds: &[Syntax], cells: Cells) -> Origin {
        let mask = match self.layout.rows(kinds) {
            0 => return Origin::ABSENT,
            rows if rows == self.layout.rows(ALL) => Vec::new(),
            _ => self.layout.runs.iter().map(|(syntax, rows)| (kinds.contains(syntax), *rows)).collect(),
        };

        Origin { cells, mask, may_be_spelled: false }
    }

    fn column(&self, kinds: &[Syntax], field: Option<&FieldInfo<'_>>) -> Origin {
        match field.filter(|field| field.rows > 0) {
            Some(field) => self.within(kinds, Cells::Shared(column_name(field.name, field.is_metadata))),
            None => Origin::ABSENT,
        }
    }

    /// The lines in which a parser finds fields.
    fn lines_of(&self, parser: FieldParser) -> Option<&'static [Syntax]> {
        let exceptions = self.layout.exceptions;

        match parser {
            FieldParser::Entry => Some(ALL),
            FieldParser::Json => Some(&[Json, BrokenJson]),
            FieldParser::Logfmt { strict: false, keep_empty: false } => {
                (!exceptions.logfmt).then_some(&[Text])
            }
            FieldParser::Named(_) if self.pipeline.named_parser(parser)?.is_json() => {
                (!exceptions.json_paths).then_some(&[Json])
            }
            FieldParser::Logfmt { .. } | FieldParser::Named(_) => {
                (!exceptions.logfmt_options).then_some(&[Text])
            }
        }
    }

    fn field(&self, parser: FieldParser, name: &str) -> Option<Origin> {
        // `__fields__` hides reserved names.
        let kinds = self.lines_of(parser).filter(|_| !name.starts_with("__"))?;
        let field = match self.pipeline.named_parser(parser) {
            Some(named) => self.named_field(named, name)?,
            None => self.listed(name, false)?,
        };
        let agrees = parser == FieldParser::Entry || field.is_none_or(|field| !field.differs);

        (agrees || self.layout.rows(kinds) == 0).then(|| self.column(kinds, field))
    }

    fn named_field(&self, named: &NamedParser, label: &str) -> Option<Option<&FieldInfo<'_>>> {
        let path = named.path_of(label)?;
        let field = self.listed(&path.name, false)?;

        let agrees = if named.is_json() {
            let keys = if path.keys == path.name { "" } else { &path.keys };
            field.is_none_or(|field| field.path == Some(keys))
        } else {
            // The last value wins, and a key with the name of the label sets it too.
            field.is_none_or(|field| !field.is_repeated)
                && (label == path.name || self.listed(label, false)?.is_none())
        };
        agrees.then_some(field)
    }

    fn errors(&self, parser: FieldParser) -> Option<Origin> {
        self.lines_of(parser)?;

        match self.pipeline.named_parser(parser) {
            Some(named) if !named.has_plain_paths() => None,
            Some(named) if named.is_json() => Some(self.within(&[Text], Cells::Constant(Some(REJECTED)))),
            _ if parser == FieldParser::Json => {
                Some(self.within(&[BrokenJson, Text], Cells::Constant(Some(""))))
            }
            _ => Some(Origin::ABSENT),
        }
    }

    fn search(&self, name: &str) -> Option<Origin> {
        let is_tested =
            |field: &FieldInfo<'_>| field.name == name || field.ignores_case && applies(name, field.name);
        let mut fields = self.layout.fields.iter().filter(|field| field.rows > 0 && is_tested(field));
        let field = fields.next();
        if fields.next().is_some()
            || field.is_some_and(|field| field.is_repeated)
            || self.layout.exceptions.unlisted_names
        {
            return None;
        }

        let is_in_all = field.is_some_and(|field| u64::from(field.rows) == self.layout.rows(ALL));
        let may_be_spelled = !is_in_all && self.may_be_spelled(name);

        (self.has_shapes || !may_be_spelled).then(|| Origin { may_be_spelled, ..self.column(ALL, field) })
    }

    /// Whether a line without a field may have a term with its name as text.
    fn may_be_spelled(&self, name: &str) -> bool {
        let operators = self.pipeline.search().map(|search| search.operators_of(name)).unwrap_or_default();
        let word = name.rsplit('_').next().unwrap_or_default().to_ascii_lowercase();

        // The scanner does not record the `=` after a key.
        let has_pairs = operators.contains(&b'=') && self.layout.rows(&[Text]) > 0;
        let is_similar_key = |field: &FieldInfo<'_>| {
            !field.is_metadata
                && !applies(name, field.name)
                && field.name.to_ascii_lowercase().ends_with(&word)
        };

        self.layout.mentions.may_have(&word, &operators)
            || has_pairs && self.layout.fields.iter().any(is_similar_key)
    }
}
