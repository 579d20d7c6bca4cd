//! Predicate pushdown: converts a query's selectors into index matchers, its line filters into block
//! filters, and its label filters into lookups by value.

use grapevine_logql::any_value::{self, ANY_LABEL};
use grapevine_logql::ast::{
    LabelFilter, LineFilter as AstFilter, LineOp, MatchOp, Matcher as AstMatcher, Stage,
};
use grapevine_logql::formats::{self, Formats};
use grapevine_logql::level::LEVEL_LABEL;
use grapevine_logql::pipeline::{Term, held, split_leading, terms};
use grapevine_logql::search::{self, Required};
use grapevine_logql::service::{SERVICE_LABEL, former};
use grapevine_storage::index::{Matcher, Test};
pub use grapevine_storage::scan::ParsedLabel;
use grapevine_storage::scan::{LineFilter, Needle, Predicate};
use grapevine_storage::skip_index::{TextScope, ValueOrigin};
use grapevine_storage::stream::Labels;

/// The maximum number of search terms that are looked up in skip indexes. Each is compiled to a regular expression.
const SEARCH_LOOKUPS_MAX: usize = 8;

/// An expression that does not compile. The message matches Loki's where Loki has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadExpression(pub String);

/// The line filters that apply to unmodified lines, combined into one block filter.
#[derive(Debug)]
pub struct Pushed {
    /// A filter that every line that matches the query passes.
    pub filter: LineFilter,
    /// Whether it implements all those line filters, so that they do not need to be applied again.
    pub exact: bool,
}

/// Pushes down the leading line filters of a query's stages.
///
/// # Errors
/// An expression that cannot be compiled.
pub fn of_stages(stages: &[Stage]) -> Result<Pushed, BadExpression> {
    let (filters, _) = split_leading(stages);
    of_filters(&filters)
}

/// Pushes down these line filters.
///
/// # Errors
/// An expression that cannot be compiled.
pub fn of_filters(filters: &[AstFilter]) -> Result<Pushed, BadExpression> {
    let (mut predicates, mut others) = (Vec::new(), Vec::new());
    for filter in filters {
        match predicate(filter)? {
            Some(predicate) => predicates.push(predicate),
            None => others.push(held(filter).map_err(|error| BadExpression(error.to_string()))?),
        }
    }
    let exact = others.is_empty();
    predicates.extend(others.iter().filter_map(|literals| with_longest(literals)));
    let mut filter = LineFilter::new(&predicates).map_err(|error| BadExpression(error.to_string()))?;
    others.iter().for_each(|literals| filter.demand(literals));
    Ok(Pushed { filter, exact })
}

/// Requires the longest literal of one of the lists, unless a list has none.
fn with_longest(lists: &[Vec<Vec<u8>>]) -> Option<Predicate> {
    let longest =
        |list: &Vec<Vec<u8>>| list.iter().max_by_key(|text| text.len()).cloned().map(Needle::Literal);
    let any_of: Vec<Needle> = lists.iter().map(longest).collect::<Option<_>>()?;

    (!any_of.is_empty()).then_some(Predicate { negated: false, any_of })
}

/// The values that a line's labels must have, as far as skip indexes can prune by them.
///
/// # Errors
/// Does not fail in practice, because a lookup that does not compile is left out.
pub fn parsed_labels(stages: &[Stage]) -> Result<Vec<ParsedLabel>, BadExpression> {
    let formats = Formats::of_stages(stages);
    let field_lookup =
        |name: &str, value: &str| field_lookup(name, value).filter(|_| !formats.has_constant(name));

    let (mut origin, mut has_fields, mut labels) = (ValueOrigin::Stored, false, Vec::new());
    for stage in stages {
        match stage {
            Stage::LineFilter(_) | Stage::Drop(_) | Stage::Keep(_) => {}
            Stage::Json(_) | Stage::Logfmt { .. } if !has_fields => origin = ValueOrigin::Parsed,
            _ if search::is_fields_stage(stage) && origin == ValueOrigin::Parsed => break,
            _ if search::is_fields_stage(stage) => has_fields = true,
            Stage::LabelFilter(filter) if has_fields => equal_labels(filter, &field_lookup, &mut labels),
            Stage::LabelFilter(filter) => {
                equal_labels(filter, &|name, value| ParsedLabel::with_value(name, value, origin), &mut labels)
            }
            // Any other stage may give a label a value that does not occur in the entry.
            _ => break,
        }
    }
    let any_values = stages.iter().filter_map(any_value::value_of);
    labels.extend(
        any_values.filter_map(|value| ParsedLabel::with_value(ANY_LABEL, value, ValueOrigin::Anywhere)),
    );
    let required =
        stages.iter().filter_map(search::text_of).flat_map(|text| search::required_with(text, &formats));
    labels.extend(required.take(SEARCH_LOOKUPS_MAX).filter_map(|required| text_lookup(&required)));
    Ok(labels)
}

fn text_lookup(required: &Required) -> Option<ParsedLabel> {
    let scope = if required.may_be_in_label { TextScope::MetadataAndLabels } else { TextScope::Metadata };
    ParsedLabel::with_literals(&required.any_of, scope)
}

/// The lookup for a value that `__fields__` may have extracted. Only its words are sure to be in the line.
fn field_lookup(name: &str, value: &str) -> Option<ParsedLabel> {
    if formats::is_generated(name, value) {
        return None;
    }

    let longest = search::verbatim_part(value);
    ParsedLabel::with_literals(
        &[longest.get(..48).unwrap_or(longest).to_owned()],
        TextScope::MetadataAndLabels,
    )
}

/// Collects the equality matchers that every line must satisfy, except those on labels that the pipeline generates.
fn equal_labels(
    filter: &LabelFilter,
    lookup: &dyn Fn(&str, &str) -> Option<ParsedLabel>,
    found: &mut Vec<ParsedLabel>,
) {
    match filter {
        // A derived service is a part of a label or of the entry.
        LabelFilter::Text(AstMatcher { name, op: MatchOp::Equal, value }) if name == SERVICE_LABEL => {
            found.extend(field_lookup(name, value));
        }
        // The detected level gets a suffix if the stream has a label of its name.
        LabelFilter::Text(AstMatcher { name, op: MatchOp::Equal, value })
            if !name.starts_with("__") && !name.starts_with(LEVEL_LABEL) =>
        {
            found.extend(lookup(name, value));
        }
        LabelFilter::And(a, b) => {
            equal_labels(a, lookup, found);
            equal_labels(b, lookup, found);
        }
        _ => {}
    }
}

/// Returns `None` for pattern and IP filters, of which the block scan checks only the literals.
fn predicate(filter: &AstFilter) -> Result<Option<Predicate>, BadExpression> {
    let negated = matches!(filter.op, LineOp::NotContains | LineOp::NotRegex);
    let needle = |term| match term {
        Term::Bytes(bytes) => Needle::Literal(bytes),
        Term::Regex(expression) => Needle::Regex(expression),
    };
    let terms = terms(filter).map_err(|error| BadExpression(error.to_string()))?;
    Ok(terms.map(|terms| Predicate { negated, any_of: terms.into_iter().map(needle).collect() }))
}

/// Compiles a selector.
///
/// # Errors
/// An expression that does not compile.
pub fn compile(selector: &[AstMatcher]) -> Result<Vec<Matcher>, BadExpression> {
    selector.iter().map(compile_one).collect()
}

fn compile_one(matcher: &AstMatcher) -> Result<Matcher, BadExpression> {
    let value = matcher.value.clone();
    let regex = |value: &str| Matcher::anchored(value).map_err(|error| BadExpression(error.to_string()));
    let test = match matcher.op {
        MatchOp::Equal => Test::Equal(value),
        MatchOp::NotEqual => Test::NotEqual(value),
        MatchOp::Regex => Test::Regex(regex(&value)?),
        MatchOp::NotRegex => Test::NotRegex(regex(&value)?),
    };
    Ok(Matcher { name: matcher.name.clone(), test })
}

/// Whether a label set satisfies every matcher. A missing label counts as empty.
pub fn matches(matchers: &[Matcher], labels: &Labels) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
}

/// Like [`matches()`], but a matcher for `service_name` selects or excludes a stream by its [other names](former) too.
pub fn matches_by_any_name<'a>(matchers: &[Matcher], value_of: &impl Fn(&str) -> Option<&'a str>) -> bool {
    matchers.iter().all(|matcher| {
        let excludes: bool = matches!(matcher.test, Test::NotEqual(_) | Test::NotRegex(_));

        former::test(&matcher.name, excludes, |value| matcher.matches(value), value_of)
    })
}

#[cfg(test)]
mod tests {
    use grapevine_logql::ast::Expr;
    use grapevine_logql::parse::parse;

    use super::{of_stages, parsed_labels};

    fn check(query: &str, exact: bool, passes: &[&str], fails: &[&str]) {
        let Expr::Log(log) = parse(query).unwrap() else { panic!("{query} asks for lines") };
        let pushed = of_stages(&log.stages).unwrap();
        assert_eq!(pushed.exact, exact, "{query}");
        passes.iter().for_each(|line| assert!(pushed.filter.is_match(line.as_bytes()), "{query}: {line}"));
        fails.iter().for_each(|line| assert!(!pushed.filter.is_match(line.as_bytes()), "{query}: {line}"));
    }

    #[test]
    fn line_filters_are_pushed_down_to_block_scans() {
        check(r#"{a="b"}"#, true, &["", "x"], &[]);
        check(r#"{a="b"} |= "x" != "y""#, true, &["x"], &["xy", ""]);
        check(r#"{a="b"} |= "x" or "z" |~ "^[xz]$""#, true, &["x", "z"], &["xz", "y"]);
        check(r#"{a="b"} |= "\xc3x""#, true, &[], &["x", "\u{e9}x"]);
        check(r#"{a="b"} !~ "x+|y""#, true, &["z"], &["xx", "ay"]);
        check(r#"{a="b"} | json |= "x""#, true, &["x"], &["y"]);
        check(r#"{a="b"} |= "" or "x""#, true, &["x"], &["y", ""]);
        check(r#"{a="b"} |~ "x|" |~ ".+""#, true, &["x"], &["y", ""]);
    }

    #[test]
    fn block_scans_check_the_literals_of_address_and_pattern_filters() {
        check(r#"{a="b"} |= ip("10.3.17.0/24")"#, false, &["from 10.3.17.5"], &["from 10.3.18.5"]);
        check(r#"{a="b"} |= ip("10.3.17.0/24") or "x""#, false, &["10.3.17.5", "x"], &["y"]);
        check(r#"{a="b"} |= ip("10.3.17.0/24") or ip("::1")"#, false, &["::1"], &[]);
        check(r#"{a="b"} |= ip("0.0.0.0/0")"#, false, &["1.2.3.4"], &[]);
        check(r#"{a="b"} != ip("10.3.17.0/24")"#, false, &["10.3.18.5", "10.3.17.x"], &[]);
        check(r#"{a="b"} |> "<_> order <_>""#, false, &["an order 1"], &["an invoice 1"]);
    }

    #[test]
    fn bloom_filters_are_used_for_filters_with_required_literals() {
        for (query, asks) in [
            (r#"{a="b"}"#, false),
            (r#"{a="b"} |= "abc""#, false),
            (r#"{a="b"} |= "order" or "invoice""#, true),
            (r#"{a="b"} |= "order" or "no""#, false),
            (r#"{a="b"} |~ "(?i)timed? out|lost""#, true),
            (r#"{a="b"} |= ip("10.1.2.3")"#, true),
            (r#"{a="b"} |= ip("10.1.2.0/24")"#, true),
            (r#"{a="b"} |= ip("10.0.0.0/8")"#, false),
            (r#"{a="b"} |= ip("10.1.2.3") or "no""#, false),
            (r#"{a="b"} != ip("10.1.2.3")"#, false),
            (r#"{a="b"} |> "<_> order <_>""#, true),
            (r#"{a="b"} !> "<_> order <_>""#, false),
        ] {
            let Expr::Log(log) = parse(query).unwrap() else { panic!("{query} asks for lines") };
            assert_eq!(of_stages(&log.stages).unwrap().filter.has_demands(), asks, "{query}");
        }
    }

    #[test]
    fn labels_whose_value_must_be_in_the_entry_are_pushed_down() {
        let cases: [(&str, &[&str]); 12] = [
            (r#"{a="b"} | json | user="customer-17" | status="500""#, &["user"]),
            (r#"{a="b"} |= "x" | logfmt | a="" | b="first" and c="second""#, &["b", "c"]),
            (r#"{a="b"} | json | user="first" or user="second""#, &[]),
            (r#"{a="b"} | json | user!="first" | user=~"second" | __error__="JSONParserErr""#, &[]),
            (r#"{a="b"} | user="customer-17" | status="500" | empty="""#, &["user", "status"]),
            (r#"{a="b"} | drop a | keep user | user="customer-17""#, &["user"]),
            (r#"{a="b"} | detected_level="error" | detected_level_extracted="error""#, &[]),
            (r#"{a="b"} | __tenant_id__="first" | __any__="ab""#, &[]),
            (r#"{a="b"} | unpack | user="customer-17" | __any__="customer-17""#, &["__any__"]),
            (r#"{a="b"} | regexp "(?P<user>.+)" | user="customer-17""#, &[]),
            (r#"{a="b"} | json | label_format user="customer-17" | user="customer-17""#, &[]),
            (r#"{a="b"} | json | word="Größe""#, &[]),
        ];
        for (query, names) in cases {
            let Expr::Log(log) = parse(query).unwrap() else { panic!("{query} asks for lines") };
            let found = parsed_labels(&log.stages).unwrap();
            assert_eq!(found.iter().map(|label| label.name.as_str()).collect::<Vec<_>>(), names, "{query}");
        }
    }

    #[test]
    fn filters_that_are_not_pushed_down_stay_in_the_pipeline() {
        check(r#"{a="b"} |= ip("1.2.3.4") |= "x""#, false, &["x 1.2.3.45"], &["1.2.3.4", "x"]);
        check(r#"{a="b"} |> "<_> y""#, false, &["any year"], &["anything"]);
        check(r#"{a="b"} | line_format "z" |= "x""#, true, &["anything"], &[]);
    }
}
