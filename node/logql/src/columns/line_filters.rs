//! Tests line filters on the shapes of a block, as the words of a search are, so that a count need not read the text.

use regex_syntax::hir::{Class, Hir, HirKind};

use super::block::LazyBlock;
use super::matches::{Matches, Truth};
use crate::ast::{LineFilter as Source, Stage};
use crate::compile_error::CompileError;
use crate::search::shape::{self, KeptParts};
use crate::stage::line_filter::{LineFilter, Term, terms};

/// An expression that matches more texts, apart from their case, is tested on the lines.
const TEXTS_MAX: usize = 64;
/// These equal `s` and `k` if case is ignored, but end a word in a shape.
const ODD_LETTERS: [char; 2] = ['\u{17f}', '\u{212a}'];

/// The line filters of a pipeline that changes no line.
#[derive(Debug, Default)]
pub(super) struct LineFilters(Vec<(LineFilter, ShapeTest)>);

/// What the shape of a line tells about a filter.
#[derive(Debug)]
enum ShapeTest {
    /// The filter has the same result on the shape.
    Whole,
    /// A line lacks all terms if its shape lacks a part of each.
    Parts {
        of_terms: Vec<KeptParts>,
        is_negated: bool,
    },
    Nothing,
}

impl ShapeTest {
    fn of(source: &Source) -> Result<Self, CompileError> {
        let Some(terms) = terms(source)? else { return Ok(ShapeTest::Nothing) };
        let texts: Option<Vec<Vec<String>>> = terms.iter().map(texts_of_term).collect();
        let Some(texts) = texts else { return Ok(ShapeTest::Nothing) };
        let of_terms =
            Vec::from_iter(texts.iter().flatten().map(|text| KeptParts::of([text.as_str()].into_iter())));

        // The texts of an expression have lost their case.
        let has_case: bool = terms.iter().all(|term| matches!(term, Term::Bytes(_)));
        Ok(if of_terms.iter().all(|parts| parts.are_whole) {
            ShapeTest::Whole
        } else if has_case && of_terms.iter().all(KeptParts::are_selective) {
            ShapeTest::Parts { of_terms, is_negated: source.op.is_negative() }
        } else {
            ShapeTest::Nothing
        })
    }

    fn apply(&self, filter: &LineFilter, line: &str) -> Option<bool> {
        match self {
            ShapeTest::Whole => {
                (line.is_ascii() || !line.contains(ODD_LETTERS)).then(|| filter.passes(line.as_bytes()))
            }
            ShapeTest::Parts { of_terms, is_negated } => {
                (!of_terms.iter().any(|parts| parts.are_in(line.as_bytes()))).then_some(*is_negated)
            }
            ShapeTest::Nothing => None,
        }
    }
}

impl LineFilters {
    pub(super) fn of(stages: &[Stage]) -> Result<Self, CompileError> {
        let sources = stages
            .iter()
            .filter_map(|stage| if let Stage::LineFilter(source) = stage { Some(source) } else { None });

        sources
            .map(|source| Ok((LineFilter::compile(source)?, ShapeTest::of(source)?)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether there are filters, and shapes tell their result for nearly all lines.
    pub(super) fn are_decided_by_shapes(&self) -> bool {
        !self.is_empty() && self.0.iter().all(|(_, test)| matches!(test, ShapeTest::Whole))
    }

    pub(super) fn passes(&self, line: &[u8]) -> bool {
        self.0.iter().all(|(filter, _)| filter.passes(line))
    }

    /// Applies what the shapes of a block tell to the matches of its search.
    pub(super) fn narrow<'b, B: LazyBlock>(
        &self,
        matches: Matches<'b, B::Column>,
        block: &'b B,
    ) -> Matches<'b, B::Column> {
        if self.is_empty() || matches.are_all(Truth::No) {
            return matches;
        }

        let has_tests: bool = self.0.iter().any(|(_, test)| !matches!(test, ShapeTest::Nothing));
        let of_shapes =
            Matches::of_texts(has_tests.then(|| block.shapes()).flatten(), |shape| self.test(shape));
        matches.join(of_shapes, block.rows(), Truth::min)
    }

    fn test(&self, shape: &str) -> Option<bool> {
        let line: &str = shape::of_line(shape);
        let mut passes: Option<bool> = Some(true);

        for (filter, test) in &self.0 {
            match test.apply(filter, line) {
                Some(false) => return Some(false),
                Some(true) => {}
                None => passes = None,
            }
        }
        passes
    }
}

fn texts_of_term(term: &Term) -> Option<Vec<String>> {
    match term {
        Term::Bytes(bytes) => Some(vec![String::from_utf8(bytes.clone()).ok()?]),
        Term::Regex(expression) => texts(&regex_syntax::parse(expression).ok()?),
    }
}

/// All texts that an expression matches, in lower case and without [`ODD_LETTERS`], unless they are too many.
fn texts(hir: &Hir) -> Option<Vec<String>> {
    let mut all: Vec<String> = match hir.kind() {
        HirKind::Empty => vec![String::new()],
        HirKind::Literal(literal) => vec![str::from_utf8(&literal.0).ok()?.to_ascii_lowercase()],
        HirKind::Class(class) => {
            let class = match class {
                Class::Unicode(class) => class.clone(),
                Class::Bytes(class) => class.to_unicode_class()?,
            };
            let letters = class.iter().flat_map(|range| range.start()..=range.end()).take(4 * TEXTS_MAX);
            letters
                .filter(|letter| !ODD_LETTERS.contains(letter))
                .map(|letter| letter.to_ascii_lowercase().into())
                .collect()
        }
        HirKind::Capture(capture) => texts(&capture.sub)?,
        HirKind::Repetition(repetition) if (repetition.min, repetition.max) == (0, Some(1)) => {
            [vec![String::new()], texts(&repetition.sub)?].concat()
        }
        HirKind::Alternation(parts) => parts.iter().map(texts).collect::<Option<Vec<_>>>()?.concat(),
        HirKind::Concat(parts) => parts.iter().try_fold(vec![String::new()], |starts, part| {
            let ends: Vec<String> = texts(part).filter(|ends| starts.len() * ends.len() <= TEXTS_MAX)?;
            Some(
                starts.iter().flat_map(|start| ends.iter().map(move |end| format!("{start}{end}"))).collect(),
            )
        })?,
        HirKind::Look(_) | HirKind::Repetition(_) => return None,
    };

    all.sort_unstable();
    all.dedup();
    Some(all).filter(|all| (1..=TEXTS_MAX).contains(&all.len()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, prop, proptest};
    use proptest::sample::select;

    use super::LineFilters;
    use crate::columns::ShapeReader;
    use crate::parse::parse_log;
    use crate::quote::quote;

    const PIECES: &[&str] = &[
        "a", "B", "x", "X", "k", "S", "\u{17f}", "\u{212a}", "0", "17", " ", " ", "-", ":", "\n", "\0", "É",
        "é", r"\n", "\x1b[1m", "\u{fffd}",
    ];

    /// What the shape tells, and the truth.
    fn test(filter: &str, line: &[u8]) -> (Option<bool>, bool) {
        let filters = LineFilters::of(&parse_log(&format!(r#"{{a="b"}} {filter}"#)).unwrap().stages).unwrap();

        (filters.test(&ShapeReader::default().read(line, &[("name", "Refused x")])), filters.passes(line))
    }

    #[test]
    fn a_shape_decides_words_with_their_case_and_excludes_other_messages() {
        for (filter, expected) in [
            (r#"|= "Timeout""#, Some(true)),
            (r#"|= "timeout""#, Some(false)),
            (r#"|= "Refused""#, Some(false)),
            (r#"|= "Timeout" != "while""#, Some(false)),
            (r#"|~ "(?i)error|timed? ?out""#, Some(true)),
            (r#"!~ "(?i)(refused|reset)""#, Some(true)),
            (r#"!= "user731""#, Some(true)),
            (r#"|= "account731""#, None),
            (r#"|~ "Time.*while""#, None),
            (r#"|~ "^Timeout""#, None),
        ] {
            assert_eq!(
                test(filter, br#"12:01 Timeout while reading \"account731\""#).0,
                expected,
                "{filter}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn a_shape_never_contradicts_its_line(
            pieces in prop::collection::vec(select(PIECES), 1..4),
            others in prop::collection::vec(prop::collection::vec(select(PIECES), 0..3), 5),
        ) {
            let text = pieces.concat();
            let expression = regex::escape(&text);
            let filters = [
                format!("|= {}", quote(&text)),
                format!("!= {}", quote(&text)),
                format!("|~ {}", quote(&format!("(?i){expression}"))),
                format!("!~ {}", quote(&format!("(?i){expression}x?|[xs]k"))),
            ];

            for around in others.windows(3) {
                let [before, inner, after] = [0, 1, 2].map(|at| around[at].concat());
                let variants = [text.clone(), text.to_lowercase(), text.replace('0', &inner), text.replace('S', "\u{17f}")];

                for (filter, variant) in filters.iter().flat_map(|filter| variants.iter().map(move |one| (filter, one))) {
                    let line = [before.as_bytes(), variant.as_bytes(), after.as_bytes(), b"\xff"].concat();
                    let (told, passes) = test(filter, &line);
                    assert_ne!(told, Some(!passes), "{filter} {before:?} {variant:?} {after:?}");
                }
            }
        }
    }
}
