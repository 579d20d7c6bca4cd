//! Evaluates a search on a block. Each term is tested once for each distinct value of its column, and a column is read only
//! if the earlier terms leave rows undecided.

use super::block::{Column, LazyBlock, LineTest, WordPlaces};
use super::plan::Source;
use crate::search::shape::searched;
use crate::search::{Condition, FieldTerm, StreamSearch, Term, column};

/// In this order, `AND` is the minimum and `OR` the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    No,
    /// Only the line can tell.
    Unknown,
    Yes,
}

impl Truth {
    #[inline]
    fn of(holds: Option<bool>) -> Self {
        match holds {
            Some(false) => Truth::No,
            None => Truth::Unknown,
            Some(true) => Truth::Yes,
        }
    }

    fn negated(self) -> Self {
        [Truth::Yes, Truth::Unknown, Truth::No][self as usize]
    }
}

/// Whether each row of a block matches, in the form that takes the least work.
pub(super) enum Matches<'b, C> {
    All(Truth),
    ByCode(&'b C, Vec<Truth>),
    ByRow(Vec<Truth>),
}

impl<'b, C: Column> Matches<'b, C> {
    fn by_code(column: &'b C, truths: Vec<Truth>) -> Self {
        let counts = column.rows_by_code();
        let used =
            truths.iter().enumerate().filter(|(code, _)| counts.is_none_or(|counts| counts[*code] > 0));

        match only(used.map(|(_, truth)| *truth)) {
            Some(truth) => Matches::All(truth),
            None => Matches::ByCode(column, truths),
        }
    }

    fn by_row(truths: Vec<Truth>) -> Self {
        only(truths.iter().copied()).map_or(Matches::ByRow(truths), Matches::All)
    }

    /// Tests a column in which every row has a value.
    pub(super) fn of_texts(column: Option<&'b C>, mut test: impl FnMut(&str) -> Option<bool>) -> Self {
        let Some(column) = column.filter(|column| column.distinct() > 0) else {
            return Matches::All(Truth::Unknown);
        };
        let mut buffer = String::new();

        let truth = |code: u32| Truth::of(test(column.text(code.max(1), &mut buffer)));
        Self::by_code(column, (0..column.distinct() + 1).map(truth).collect())
    }

    fn map(self, change: impl Fn(Truth) -> Truth) -> Self {
        match self {
            Matches::All(truth) => Matches::All(change(truth)),
            Matches::ByCode(column, truths) => {
                Self::by_code(column, truths.into_iter().map(change).collect())
            }
            Matches::ByRow(truths) => Self::by_row(truths.into_iter().map(change).collect()),
        }
    }

    pub(super) fn join(self, other: Self, rows: usize, join: impl Fn(Truth, Truth) -> Truth) -> Self {
        let pairwise = |one: Vec<Truth>, other: Vec<Truth>| {
            one.into_iter().zip(other).map(|(a, b)| join(a, b)).collect()
        };

        match (self, other) {
            (Matches::All(all), some) | (some, Matches::All(all)) => some.map(|truth| join(truth, all)),
            (Matches::ByCode(column, one), Matches::ByCode(same, other)) if std::ptr::eq(column, same) => {
                Self::by_code(column, pairwise(one, other))
            }
            (one, other) => Self::by_row(pairwise(one.into_rows(rows), other.into_rows(rows))),
        }
    }

    pub(super) fn into_rows(self, rows: usize) -> Vec<Truth> {
        match self {
            Matches::All(truth) => vec![truth; rows],
            Matches::ByCode(column, truths) => {
                column.codes().iter().map(|code| truths[*code as usize]).collect()
            }
            Matches::ByRow(truths) => truths,
        }
    }

    pub(super) fn are_all(&self, truth: Truth) -> bool {
        matches!(self, Matches::All(all) if *all == truth)
    }

    /// Tests the lines that are undecided. Returns `None` if those are not available.
    pub(super) fn decided(self, block: &impl LazyBlock, test: &mut LineTest<'_>) -> Option<Self> {
        if !self.may_be_unknown() {
            return Some(self);
        }

        let mut truths = self.into_rows(block.rows());
        let unknown: Vec<usize> = (0..truths.len()).filter(|row| truths[*row] == Truth::Unknown).collect();
        if !unknown.is_empty() {
            unknown.iter().for_each(|row| truths[*row] = Truth::No);
            block.filter_lines(unknown, test)?.into_iter().for_each(|row| truths[row] = Truth::Yes);
        }
        Some(Matches::by_row(truths))
    }

    fn may_be_unknown(&self) -> bool {
        match self {
            Matches::All(truth) => *truth == Truth::Unknown,
            Matches::ByCode(_, truths) | Matches::ByRow(truths) => truths.contains(&Truth::Unknown),
        }
    }
}

fn only(mut truths: impl Iterator<Item = Truth>) -> Option<Truth> {
    let first = truths.next().unwrap_or(Truth::No);

    truths.all(|truth| truth == first).then_some(first)
}

/// The search of a stream, applied to one of its blocks.
pub(super) struct BlockSearch<'a, 'b, 'p, B> {
    pub(super) search: &'a mut StreamSearch<'p>,
    pub(super) sources: &'a [&'p Source],
    pub(super) block: &'b B,
}

impl<'b, B: LazyBlock> BlockSearch<'_, 'b, '_, B> {
    /// What the columns tell.
    pub(super) fn by_columns(&mut self) -> Matches<'b, B::Column> {
        self.of_condition(self.search.condition())
    }

    fn of_shapes(&self, test: impl Fn(&[u8]) -> Option<bool>) -> Matches<'b, B::Column> {
        let mut buffer = Vec::new();

        Matches::of_texts(self.block.shapes(), |shape| test(searched(shape, &mut buffer)))
    }

    fn of_condition(&mut self, condition: &Condition) -> Matches<'b, B::Column> {
        match condition {
            Condition::Term(term) => self.of_term(term),
            Condition::Not(inner) => self.of_condition(inner).map(Truth::negated),
            Condition::All(parts) => self.of_parts(parts, Truth::No, Truth::min),
            Condition::Any(parts) => self.of_parts(parts, Truth::Yes, Truth::max),
        }
    }

    fn of_parts(
        &mut self,
        parts: &[Condition],
        decisive: Truth,
        join: impl Fn(Truth, Truth) -> Truth,
    ) -> Matches<'b, B::Column> {
        // Words are first in a condition, but the shapes are the largest column.
        let Some((last, earlier)) = parts.split_last() else { return Matches::All(decisive.negated()) };
        let mut matches = self.of_condition(last);

        for part in earlier.iter().rev() {
            if !matches.are_all(decisive) {
                matches = matches.join(self.of_condition(part), self.block.rows(), &join);
            }
        }
        matches
    }

    fn index_of(&self, is_wanted: impl Fn(&Source) -> bool) -> Option<usize> {
        self.sources.iter().position(|source| is_wanted(source))
    }

    fn column(&self, is_wanted: impl Fn(&Source) -> bool) -> Option<&'b B::Column> {
        self.block.column(self.index_of(is_wanted)?)
    }

    fn of_term(&mut self, term: &Term) -> Matches<'b, B::Column> {
        match term {
            Term::Text(pattern) if !pattern.kept_parts().are_selective() => Matches::All(Truth::Unknown),
            Term::Text(pattern) => self.of_shapes(|shape| pattern.is_in_shape(shape)),
            Term::Level(levels) => {
                Matches::of_texts(self.column(|source| *source == Source::SearchLevel), |level| {
                    Some(levels.contains(&self.search.level_of_cell(level)))
                })
            }
            Term::Message(template) => {
                Matches::of_texts(self.column(|source| *source == Source::Message), |message| {
                    template.selects(message)
                })
            }
            Term::Field(term) if term.needs_line() => Matches::All(Truth::Unknown),
            Term::Field(term) => self.of_field(term),
        }
    }

    /// A field that exists decides. Only an entry without it is searched for the term as text.
    fn of_field(&mut self, term: &FieldTerm) -> Matches<'b, B::Column> {
        let of_labels = self.search.test_labels(term);
        if of_labels == Some(true) {
            return Matches::All(Truth::Yes);
        }
        if self.search.derives_from_lines(term) {
            return Matches::All(Truth::Unknown);
        }

        let is_own = |source: &Source| matches!(source, Source::Search(name) if name == term.spelling());
        let Some(index) = self.index_of(is_own) else { return Matches::All(Truth::Unknown) };
        let places = term.only_word().map_or(WordPlaces::Anywhere, |word| self.block.find_word(index, word));
        if places == WordPlaces::Nowhere && !term.searches_text() {
            return Matches::All(Truth::No);
        }
        let Some(cells) = self.block.column(index) else { return Matches::All(Truth::Unknown) };

        let mut buffer = String::new();
        let mut folded = Vec::new();
        let addresses = term.ipv4_range();
        let mut truths = vec![Truth::No; cells.distinct() as usize + 1];
        let mut spelling_codes =
            Vec::from_iter((term.searches_text() || cells.may_be_spelled()).then_some(0));
        for (code, truth) in (0_u32..).zip(&mut truths).skip(1).take_while(|_| places == WordPlaces::Anywhere)
        {
            if let Some((range, address)) = addresses.as_ref().zip(cells.ipv4_address(code)) {
                *truth = Truth::of(Some(range.contains(&address.to_bits())));
                continue;
            }

            let cell = cells.text(code, &mut buffer);
            *truth = Truth::of(column::has_match(term, cell, &mut folded));
            spelling_codes.extend(column::may_spell(term, cell).then_some(code as usize));
        }

        let mut may_spell = vec![Truth::No; truths.len()];
        let of_values = Matches::by_code(cells, truths);
        if of_labels.is_some() || spelling_codes.is_empty() {
            return of_values;
        }

        spelling_codes.into_iter().for_each(|code| may_spell[code] = Truth::Unknown);
        let in_shapes = self.of_shapes(|shape| Some(term.may_be_spelled_in_shape(shape)));
        let rows = self.block.rows();
        Matches::by_code(cells, may_spell).join(in_shapes, rows, Truth::min).join(of_values, rows, Truth::max)
    }
}
