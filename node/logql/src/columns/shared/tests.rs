//! Compares the inputs that are derived from shared columns with those that each parser extracts.

use std::sync::LazyLock;

use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop, prop_oneof, proptest};
use proptest::sample::{Index, select};
use xxhash_rust::xxh3::Xxh3;

use super::{Cells, RULES_VERSION, is_structured};
use crate::columns::lazy_tests::common_columns;
use crate::columns::tests::{Line, block, leaf, options, own_column, shared_columns};
use crate::columns::{Column, ColumnPlan};
use crate::formats::{Event, Formats, built_in};

const KEYS: &[&str] = &["a", "a", "a", "b", "b", "o", "o", "A", "o_a", "o.a", "ba", "k"];
const ODD_KEYS: &[&str] = &["", " a", "1", "-a", "é", "a:", r"\u0061", "__error__", "a]", "service_name"];
const VALUES: &[&str] = &["1", "-2.5", "x", "true", "null", "12:30"];
const ODD_VALUES: &[&str] = &[
    "",
    "x y",
    "a:1",
    "a >1",
    " b=2 ",
    "x,",
    "x)",
    "(x)",
    "'x'",
    "é",
    "\u{fffd}",
    "\u{212a}:1",
    "x==",
    "1e+",
    "{",
    "#1",
    "#033[0mx",
    "\x1b[1mx",
    "\x1f",
    "\t",
    r"\n",
    r"\b",
    r"\'",
    r"\q",
    r"\é",
    r#"\""#,
    r"\\",
    r"\\x1b[0m",
    r"\u001b[0mx",
    r"\u001f",
    r"\u0078",
    r"a\u003e1",
    r"a\n:1",
    r"\u00e9",
    r"\ufffd",
    r"\ud83d\ude00",
    r"\ud83d",
    r"\ude00\ude00",
];
/// Each search has one operator, which follows the stage.
const STAGES: [(&str, char); 14] = [
    ("json", ' '),
    ("logfmt", ' '),
    ("logfmt --strict", ' '),
    ("logfmt --keep-empty", ' '),
    (r#"__fields__="*""#, ' '),
    (r#"json a="b", b="o.a", o"#, ' '),
    (r#"json a="[\"o.a\"]", b="o_a", o="o.o.b""#, ' '),
    (r#"json a="b[0]", o"#, ' '),
    (r#"logfmt a="b", o_a"#, ' '),
    (r#"logfmt --strict a="o", b="o""#, ' '),
    (r#"logfmt a="b", b="a""#, ' '),
    (r#"__search__="a:1 o_a:1 k:1 service:x""#, ':'),
    (r#"__search__="a=1 b=1 ba=1 o.a=1""#, '='),
    (r#"__search__="a>1""#, '>'),
];
static PLANS: LazyLock<[(ColumnPlan, char); 14]> =
    LazyLock::new(|| STAGES.map(|(stage, operator)| (plan(stage, "a, b, o, o_a, _1, __error__"), operator)));

fn plan(stage: &str, by: &str) -> ColumnPlan {
    let query = format!(r#"sum by ({by}) (count_over_time({{app="x"}} | {stage} [1m]))"#);

    ColumnPlan::of_leaf(&leaf(&query, true).unwrap()).unwrap()
}

fn key() -> impl Strategy<Value = &'static str> {
    prop_oneof![15 => select(KEYS), 1 => select(ODD_KEYS)]
}

fn value() -> impl Strategy<Value = &'static str> {
    prop_oneof![3 => select(VALUES), 1 => select(ODD_VALUES)]
}

fn object(value: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    let member = (key(), select(&["", "", " "][..]), value)
        .prop_map(|(key, space, value)| format!(r#"{space}"{key}"{space}:{space}{value}"#));

    prop::collection::vec(member, 0..4).prop_map(|members| format!("{{{}}}", members.join(",")))
}

fn line() -> impl Strategy<Value = Line> {
    let quoted = || value().prop_map(|value| format!("\"{value}\""));
    let scalar = prop_oneof![3 => quoted(), 1 => select(&["1", "-2.5e+3", "true", "null"][..]).prop_map(str::to_owned)];
    let json = object(scalar.prop_recursive(2, 4, 2, |inner| {
        prop_oneof![
            3 => object(inner.clone()),
            1 => prop::collection::vec(inner, 0..3).prop_map(|all| format!("[{}]", all.join(",")))
        ]
    }));

    let pair = (key(), prop_oneof![quoted(), value().prop_map(str::to_owned)])
        .prop_map(|(key, value)| format!("{key}={value}"));
    let word = prop_oneof![8 => pair, 1 => prop_oneof![key(), value()].prop_map(str::to_owned)];
    let pairs = prop::collection::vec(word, 0..4).prop_map(|words| words.join(" "));

    let damage = prop::option::weighted(
        0.2,
        (any::<Index>(), prop::option::of(select(&b" \n\x0c\"\\=:,{}[]x\xff"[..]))),
    );
    let metadata = prop_oneof![4 => Just(Vec::new()), 1 => prop::collection::vec((key(), value()), 0..3)];

    (prop_oneof![json, pairs], damage, metadata).prop_map(|(text, damage, metadata)| {
        let mut text = text.into_bytes();
        match damage {
            Some((at, Some(byte))) => text.insert(at.index(text.len() + 1), byte),
            Some((at, None)) => text.truncate(at.index(text.len() + 1)),
            None => {}
        }
        Line { text, metadata }
    })
}

fn cells(column: &impl Column) -> Vec<Option<String>> {
    column
        .codes()
        .iter()
        .map(|code| (*code > 0).then(|| column.text(*code, &mut String::new()).to_owned()))
        .collect()
}

fn assert_derived_inputs_are_right(lines: &[Line]) {
    let (layout, shared) = shared_columns(lines, None);
    assert_eq!(layout, shared_columns(lines, Some(Vec::new())).0);

    for (plan, operator) in &*PLANS {
        let stream = plan.stream(&[], &options(true));
        for (index, (origin, name)) in stream.origins(Some(&layout)).iter().zip(stream.names()).enumerate() {
            let stored = match &origin.cells {
                Cells::Own => continue,
                Cells::Shared(name) => Some(shared[name].clone()),
                Cells::Constant(_) => None,
            };

            // The operators that the search does not use decide nothing.
            let is_irrelevant = |cell: &mut String| {
                name.starts_with("search")
                    && cell.len() > 1
                    && cell.starts_with('\x1e')
                    && !cell.contains(*operator)
            };
            let expected = own_column(&stream, index, lines).map(|own| {
                let mut cells = cells(&own);
                cells.iter_mut().for_each(|cell| drop(cell.take_if(is_irrelevant)));
                cells
            });

            let texts = || Vec::from_iter(lines.iter().map(|line| String::from_utf8_lossy(&line.text)));
            assert_eq!(
                Some(cells(&origin.view(stored, lines.len()))),
                expected,
                "{name} of {plan} in {:?}",
                texts()
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn a_derived_input_equals_what_its_parser_extracts(lines in prop::collection::vec(line(), 1..4)) {
        assert_derived_inputs_are_right(&lines);
    }

    #[test]
    fn a_damaged_layout_causes_no_panic(line in line(), at in any::<Index>(), byte in any::<u8>()) {
        let (mut layout, _) = shared_columns(&[line], None);
        layout.insert(at.index(layout.len() + 1), byte);

        for origin in PLANS[0].0.stream(&[], &options(true)).origins(Some(&layout)) {
            assert_eq!(origin.view(None::<crate::columns::tests::Texts>, 1).codes().len(), 1);
        }
    }
}

#[test]
fn lines_beyond_the_limits_of_a_layout_keep_their_fields() {
    let many = |count: usize, item: fn(usize) -> String| (0..count).map(item).collect::<String>();

    for line in [
        many(1100, |n| format!("x{n}=1 ")),
        many(2100, |_| "b=1 ".to_owned()),
        many(676, |n| {
            format!("{}{}x:1 ", char::from(b'a' + (n / 26) as u8), char::from(b'a' + (n % 26) as u8))
        }),
        format!("{}1{}", r#"{"o":"#.repeat(70), "}".repeat(70)),
        format!("{}=1 b=2", "x".repeat(300)),
    ] {
        assert_derived_inputs_are_right(&block(&[&line, "a=1 k:1", r#"{"b":2}"#]));
    }
}

#[test]
fn the_shared_columns_have_the_fields_of_formats() {
    let mut event = Event::default();

    for sample in built_in().iter().flat_map(|format| format.sample_lines()) {
        let (_, shared) = shared_columns(&block(&[sample]), None);
        Formats::default().read(sample.as_bytes(), &mut event);

        for (name, _) in event.fields() {
            let first = event.fields().find(|(other, _)| *other == name).map(|(_, value)| value.into_owned());
            assert_eq!(cells(&shared[&format!("field `{name}`")]), [first], "{sample}");
        }
    }
}

#[test]
fn all_parsers_share_the_column_of_an_ordinary_field() {
    let json = block(&[
        r#"{"t":"12:00","o":{"a":1},"tags":["x"],"msg":"a \"b\""}"#,
        "a stack trace",
        r#"{"b":null}"#,
    ]);
    let logfmt = block(&[r#"t=12:00 o.a=1 msg="a \"b\"""#, "o.a=2"]);

    for (lines, stages) in
        [(json, ["json", r#"json o_a="o.a""#]), (logfmt, ["logfmt", "logfmt --strict o_a"])]
    {
        for stage in stages.into_iter().chain([r#"__fields__="*""#, r#"__search__="o.a:1 absent=2""#]) {
            let origins =
                plan(stage, "o_a").stream(&[], &options(true)).origins(Some(&shared_columns(&lines, None).0));
            let stored = origins
                .into_iter()
                .map(|origin| origin.cells)
                .filter(|cells| !matches!(cells, Cells::Constant(_)));

            assert_eq!(Vec::from_iter(stored), [Cells::Shared("field `o_a`".to_owned())], "{stage}");
        }
    }
}

#[test]
fn text_with_an_occasional_pair_is_not_structured() {
    assert!(!is_structured(["started", "exited with code=1", "a=1 b=2"].map(str::as_bytes).into_iter()));
    assert!(is_structured(["started", r#"{"a":1}"#, "a=1 b=2"].map(str::as_bytes).into_iter()));
}

/// Nodes keep their columns across an upgrade, so they would return the values of the former rules.
#[test]
fn the_version_of_the_rules_changes_with_any_value() {
    let levels = ColumnPlan::of_levels();
    let mut digest = Xxh3::new();
    digest.update(crate::formats::client_errors::LIST.as_bytes());
    for format in built_in() {
        digest.update(format.source().as_bytes());
        digest.update(
            format!("{:?}", common_columns(&block(&Vec::from_iter(format.sample_lines())), true)).as_bytes(),
        );
    }

    let with_keys = [KEYS, ODD_KEYS, &["level", "severity"]].concat().into_iter().map(|key| (key, "WARN"));
    for (key, value) in with_keys.chain([VALUES, ODD_VALUES].concat().into_iter().map(|value| ("a", value))) {
        let lines = block(&[
            &format!(r#"{{"{key}":"{value}","o":{{"{key}":["{value}"]}}}}"#),
            &format!(r#"{key}={value} b="{value}""#),
            &format!(r#"::1 - - [now] "GET /{key} HTTP/1.1" 200 5 {value}"#),
        ]);
        digest.update(format!("{:?}", shared_columns(&lines, None)).as_bytes());

        for stream in
            PLANS.iter().map(|(plan, _)| plan).chain(&levels).map(|plan| plan.stream(&[], &options(true)))
        {
            (0..stream.names().count()).for_each(|index| {
                digest.update(format!("{:?}", own_column(&stream, index, &lines)).as_bytes())
            });
        }
    }

    assert_eq!((RULES_VERSION, digest.digest()), ("0.8.0", 15_783_571_773_479_201_670), "change both");
}
