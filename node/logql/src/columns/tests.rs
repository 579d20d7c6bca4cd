//! Compares evaluation on columns, and the reuse of fragments, with processing each line, on generated logs and queries.

use std::cell::Cell;
use std::collections::BTreeMap;

use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop, prop_oneof, proptest};
use proptest::sample::select;

use super::block::Loaded;
use super::{
    BlockFields, Cells, Column, ColumnPlan, Extracted, Origin, Outcomes, RowsNeeded, StreamColumns, View,
};
use crate::ast::Expr;
use crate::eval_limits::EvalLimits;
use crate::leaf_scan::LeafScan;
use crate::level::LevelSources;
use crate::parse::parse;
use crate::pipeline::{Options, Pipeline, Wanted};
use crate::plan::{Leaf, Plan, PlanOptions};
use crate::range::{Accumulator, Steps};
use crate::reservation::Reservation;

const SECOND: i64 = 1_000_000_000;
const NAMES: [&str; 10] = ["a", "a", "b", "n", "n", "a_extracted", "o_a", "app", "level", "detected_level"];
const VALUES: [&str; 10] = ["1", "1", "2.50", "-3", "x", "x", "", "5s", "WARNING", "y z"];
const OTHER_TERMS: [&str; 13] = [
    "\"y z\"",
    "warn*",
    "2.5",
    "5s",
    "log_pattern=\"an error in plain text\"",
    "user:x",
    "plain",
    "plain",
    "word:x",
    "message:x",
    "host=x",
    "log_format:own",
    "outcome=failure",
];
const LINE_FILTERS: [&str; 5] =
    [r#" |= "x""#, r#" != "WARN""#, r#" |~ "(?i)warn|panic""#, r#" |= "2.5""#, r#" |~ "a.*x""#];
/// Custom formats: one that adds fields, one with a level, and an envelope.
const PATTERNS: [&str; 3] =
    [r#"%{name:a}="%{quoted:n}.*"#, r#"\w+="(?<level>WARNING)?.*"#, r#""%{pairs}" %{message}"#];

#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) text: Vec<u8>,
    pub(super) metadata: Vec<(&'static str, &'static str)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Texts {
    values: Vec<String>,
    codes: Vec<u32>,
    counts: Vec<u32>,
}

thread_local! {
    static CODE_READS: Cell<usize> = const { Cell::new(0) };
}

impl Texts {
    /// How often this thread has read the codes of any column since the last call.
    pub(super) fn take_code_reads() -> usize {
        CODE_READS.take()
    }

    pub(super) fn push(&mut self, value: Option<&str>) {
        let code = value.map_or(0, |value| {
            if !self.values.iter().any(|known| known == value) {
                self.values.push(value.to_owned());
            }
            self.values.iter().position(|known| known == value).unwrap() as u32 + 1
        });
        self.codes.push(code);
        self.counts.resize(self.values.len() + 1, 0);
        self.counts[code as usize] += 1;
    }
}

impl Column for Texts {
    fn codes(&self) -> &[u32] {
        CODE_READS.set(CODE_READS.get() + 1);
        &self.codes
    }

    fn rows_by_code(&self) -> Option<&[u32]> {
        (self.values.len() <= 2).then_some(&self.counts)
    }

    fn ipv4_address(&self, code: u32) -> Option<std::net::Ipv4Addr> {
        self.values[code as usize - 1].parse().ok()
    }

    fn distinct(&self) -> u32 {
        self.values.len() as u32
    }

    fn text<'a>(&'a self, code: u32, _: &'a mut String) -> &'a str {
        &self.values[code as usize - 1]
    }

    fn number(&self, code: u32) -> Option<f64> {
        self.values[code as usize - 1].parse().ok()
    }
}

/// Builds a column without a layout. Returns `None` if a line is irregular.
pub(super) fn own_column(stream: &StreamColumns<'_>, index: usize, lines: &[Line]) -> Option<Texts> {
    let mut extractor = stream.extractor(&[index]);
    let mut column = Texts::default();

    for line in lines {
        let read = match extractor.read(None, &line.metadata) {
            Extracted::NeedsText => extractor.read(Some(&line.text), &line.metadata),
            read => read,
        };
        (read == Extracted::Values).then(|| column.push(extractor.values().next().unwrap()))?;
    }
    Some(column)
}

/// The layout of some lines, and their shared columns.
pub(super) fn shared_columns(
    lines: &[Line],
    wanted: Option<Vec<String>>,
) -> (Vec<u8>, BTreeMap<String, Texts>) {
    let text: Vec<u8> = lines.iter().flat_map(|line| line.text.clone()).collect();
    let mut fields = BlockFields::new(&text, wanted);
    let mut start = 0;
    for line in lines {
        fields.read(start..start + line.text.len(), &line.metadata);
        start += line.text.len();
    }

    let mut columns: BTreeMap<String, Texts> = BTreeMap::new();
    for (name, values) in fields.columns() {
        let column = columns.entry(name).or_default();
        values.for_each(|value| column.push(value));
    }
    (fields.layout(), columns)
}

/// Builds each column on its own, as different queries would. Returns `None` if a line is irregular.
pub(super) fn columns(stream: &StreamColumns<'_>, lines: &[Line]) -> Option<Vec<View<Texts>>> {
    let (layout, _) = shared_columns(lines, Some(Vec::new()));
    let column = |(index, origin): (usize, Origin)| {
        let stored = match &origin.cells {
            Cells::Own => Some(own_column(stream, index, lines)?),
            Cells::Shared(name) => {
                Some(shared_columns(lines, stream.shared_fields(&[index])).1.remove(name).unwrap())
            }
            Cells::Constant(_) => None,
        };
        Some(origin.view(stored, lines.len()))
    };

    stream.origins(Some(&layout)).into_iter().enumerate().map(column).collect()
}

fn may_match(stream: &StreamColumns<'_>, columns: &[View<Texts>]) -> bool {
    stream.may_match(|column, value| {
        (1..=columns[column].distinct()).any(|code| columns[column].text(code, &mut String::new()) == value)
    })
}

fn pairs(most: usize) -> impl Strategy<Value = Vec<(&'static str, &'static str)>> {
    let name = prop_oneof![100 => select(&NAMES[..]), 1 => Just("__error__")];
    prop::collection::vec((name, select(&VALUES[..])), 0..=most)
}

pub(super) fn line() -> impl Strategy<Value = Line> {
    let json = |pairs: &[(&str, &str)]| {
        let member = |(name, value): &(&str, &str)| match (*name, value.parse::<f64>()) {
            ("o_a", _) => format!(r#""o":{{"a":"{value}"}}"#),
            (_, Ok(_)) => format!(r#""{name}":{value}"#),
            _ => format!(r#""{name}":"{}""#, value.replace('x', r"\u0078")),
        };
        pairs.iter().map(member).collect::<Vec<_>>().join(",")
    };
    let logfmt = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|(name, value)| format!("{name}=\"{value}\" ")).collect::<String>()
    };
    let metadata = prop_oneof![2 => Just(Vec::new()), 1 => pairs(2)];
    (pairs(4), pairs(2), 0..28, metadata).prop_map(move |(head, tail, form, mut metadata)| {
        let text = match form {
            0 => format!("{{{} broken {}}}", json(&head), json(&tail)),
            1 => format!(r#"{{"o":{{"a":1,broken}},{}}}"#, json(&head)),
            2 => format!("{}=\"stray {}", logfmt(&head), logfmt(&tail)),
            3 => "an error in plain text".to_owned(),
            4 => String::new(),
            5 => format!("\x1b[31mPANIC\x1b[0m a:x n > 0 {{\"b\":[1,\"x\"],{}}}", json(&tail)),
            6 => format!("\"a=x\" b=\"x\x1f1\" {}", logfmt(&tail)),
            7..=15 => format!("{{{}}}", json(&[head, tail].concat())),
            24 => format!("Sep 22 04:51:01 x app: {}", logfmt(&head)),
            25 => format!("2026-09-22 04:51:01 ERROR {}", logfmt(&head)),
            26 => format!("Failed password for {} from ::1 port 1 ssh2", logfmt(&head)),
            27 => format!("message=x word=y {}", logfmt(&head)),
            _ => logfmt(&[head, tail].concat()),
        };
        metadata.sort_by_key(|(name, _)| *name);
        Line { text: text.into(), metadata }
    })
}

fn filter() -> impl Strategy<Value = String> {
    let one = || {
        let test =
            select(&[r#"="x""#, r#"="1""#, r#"="""#, r#"!="x""#, r#"=~"1|w.*""#, ">0", "<=1", ">1s"][..]);
        prop_oneof![
            6 => (select(&NAMES[..]), test).prop_map(|(name, test)| format!("{name}{test}")),
            1 => select(&[r#"__error__="""#, r#"__error__!="""#][..]).prop_map(str::to_owned),
        ]
    };
    let two = (one(), select(&["and", "or"][..]), one()).prop_map(|(a, join, b)| format!("{a} {join} {b}"));
    prop_oneof![3 => one(), 1 => two]
}

pub(super) fn search() -> impl Strategy<Value = String> {
    let test =
        select(&[":x", "=x", "=1", "!=1", " > 0", ":*", ":warn", ">=error", ":[1 TO 3]", r#"=~"w.*|1""#][..]);
    let field = (select(&NAMES[..]), test).prop_map(|(name, test)| format!("{name}{test}"));
    let term = (
        select(&[" ", " ", " -", " OR "][..]),
        prop_oneof![4 => field, 1 => select(&OTHER_TERMS[..]).prop_map(str::to_owned)],
    );
    prop::collection::vec(term.prop_map(|(join, term)| format!("{join}{term}")), 0..4)
        .prop_map(|terms| format!("__search__={:?}", terms.concat().trim_start_matches(" OR")))
}

fn stages() -> impl Strategy<Value = String> {
    let parser = || {
        select(
            &[
                "json",
                "json",
                "logfmt",
                "logfmt --strict",
                "logfmt --keep-empty",
                r#"__fields__="*""#,
                r#"json a="b", n"#,
                r#"json b="o.a""#,
                r#"logfmt n="a", app"#,
                "logfmt --strict a",
            ][..],
        )
        .prop_map(str::to_owned)
    };
    let name = || select(&NAMES[..]);
    let other = prop_oneof![
            2 => parser(),
            6 => filter(),
    4 => search(),
            2 => select(&PATTERNS[..]).prop_map(|pattern| {
                format!("__formats__={:?}", format!("[{:?}]", format!("name='own'\n[[messages]]\npattern='{pattern}'")))
            }),
            1 => name().prop_map(|name| format!("drop {name}")),
            1 => name().prop_map(|name| format!(r#"drop {name}="1""#)),
            1 => (name(), name()).prop_map(|(a, b)| format!("keep {a}, {b}")),
            1 => (name(), name()).prop_map(|(a, b)| format!("label_format {a}={b}")),
            1 => Just("drop __error__".to_owned()),
        ];
    let line_filter = prop::option::weighted(0.25, select(&LINE_FILTERS[..]));
    (prop::option::weighted(0.8, parser()), prop::collection::vec(other, 0..3), line_filter).prop_map(
        |(first, rest, last)| {
            first
                .into_iter()
                .chain(rest)
                .map(|stage| format!(" | {stage}"))
                .chain(last.map(str::to_owned))
                .collect()
        },
    )
}

pub(super) fn metric_query() -> impl Strategy<Value = String> {
    let forms = [
        "sum by (BY) (count_over_time(LOG [10s]))",
        "sum by (BY) (count_over_time(LOG | drop __error__ [3s]))",
        r#"sum by (BY) (bytes_over_time(LOG | __error__="" [20s]))"#,
        "sum by (BY) (sum_over_time(LOG | unwrap n [10s]))",
        r#"sum by (BY) (sum_over_time(LOG | unwrap n | __error__="" [10s]))"#,
        r#"sum(sum_over_time(LOG | unwrap duration(a) | __error__="" | b!="x" [10s]))"#,
        r#"max by (BY) (max_over_time(LOG | unwrap a_extracted | __error__="" [10s]))"#,
        r#"last_over_time(LOG | unwrap n | __error__="" [10s]) by (BY)"#,
        r#"quantile_over_time(0.5, LOG | unwrap a | __error__="" [10s]) by (BY)"#,
        "absent_over_time(LOG [3s])",
    ];
    let by = prop::collection::vec(prop_oneof![8 => select(&NAMES[..]), 1 => Just("__error__")], 0..3);
    (select(forms.to_vec()), by, stages()).prop_map(|(form, by, stages)| {
        form.replace("BY", &by.join(",")).replace("LOG", &format!("{{app=\"x\"}}{stages}"))
    })
}

/// Streams with their blocks.
type Streams = Vec<(Vec<(&'static str, &'static str)>, Vec<Vec<Line>>)>;

pub(super) fn streams() -> impl Strategy<Value = Streams> {
    let own = prop::option::of((select(&NAMES[..]), select(&["1", "x", "err"][..])));
    let labels = own
        .prop_map(|own| own.into_iter().filter(|(name, _)| *name != "app").chain([("app", "x")]).collect());
    prop::collection::vec((labels, prop::collection::vec(prop::collection::vec(line(), 1..5), 1..6)), 1..4)
}

pub(super) fn options(has_levels: bool) -> Options {
    Options { levels: has_levels.then(LevelSources::usual), now: 0 }
}

pub(super) fn leaf(query: &str, discover_levels: bool) -> Option<Leaf> {
    match Plan::new(&parse(query).ok()?, PlanOptions { discover_levels }).ok()? {
        Plan::Metric(plan) => plan.leaves.into_iter().next(),
        Plan::Log(_) => None,
    }
}

pub(super) fn timestamps(block: usize, lines: &[Line]) -> Vec<i64> {
    (0..lines.len()).map(|row| (block * 5 + row) as i64 * SECOND).collect()
}

pub(super) fn accumulator(leaf: &Leaf, from: i64, to: i64) -> Accumulator {
    let steps = Steps::range(from * SECOND, to * SECOND, 4 * SECOND).unwrap();
    Accumulator::new(leaf, leaf.windows(&steps), EvalLimits::DEFAULT)
}

pub(super) fn add_lines(
    scan: &LeafScan,
    labels: &[(&str, &str)],
    options: &Options,
    block: (usize, &[Line]),
    into: &mut Accumulator,
) -> u64 {
    let mut stream = scan.stream(labels, options);
    let rows = timestamps(block.0, block.1).into_iter().zip(block.1);
    rows.map(|(ts, line)| u64::from(stream.add(into, ts, &line.text, &line.metadata).unwrap())).sum()
}

/// Checks that both paths give the same result, and returns the number of blocks that were evaluated on columns.
fn check_aggregation(query: &str, streams: &Streams, has_levels: bool) -> usize {
    let Some(leaf) = leaf(query, has_levels) else { return 0 };
    let Ok(plan) = ColumnPlan::of_leaf(&leaf) else { return 0 };
    let (scan, options) = (LeafScan::compile(&leaf).unwrap(), options(has_levels));
    let (mut expected, mut found) = (accumulator(&leaf, 2, 22), accumulator(&leaf, 2, 22));
    let (mut outcomes, mut evaluated) = (Outcomes::new(1000, Reservation::default()), 0);
    for (labels, blocks) in streams {
        let mut stream = plan.stream(labels, &options);
        for (number, lines) in blocks.iter().enumerate() {
            let samples = add_lines(&scan, labels, &options, (number, lines), &mut expected);
            let added = columns(&stream, lines).and_then(|columns| {
                let is_wanted = may_match(&stream, &columns);
                let timestamps = timestamps(number, lines);
                let block = is_wanted.then(|| Loaded {
                    rows: timestamps.len(),
                    timestamps: &timestamps,
                    columns: &columns,
                });
                stream.aggregate(block.as_slice(), &mut outcomes, &mut found).unwrap()
            });
            evaluated += usize::from(added.is_some());
            let added =
                added.unwrap_or_else(|| add_lines(&scan, labels, &options, (number, lines), &mut found));
            assert_eq!(added, samples, "{query} {labels:?} {lines:?}");
        }
    }
    assert_eq!(found.finish(), expected.finish(), "{query}");
    evaluated
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn columns_give_the_samples_and_errors_that_lines_give(
        query in metric_query(), streams in streams(), has_levels in any::<bool>(),
    ) {
        check_aggregation(&query, &streams, has_levels);
    }

    #[test]
    fn every_line_that_passes_a_pipeline_is_selected(
        stages in stages(), last in filter(), streams in streams(), has_levels in any::<bool>(),
    ) {
        let query = format!("{{app=\"x\"}}{stages} | {last}");
        let Ok(Expr::Log(log)) = parse(&query) else { return Ok(()) };
        let Ok(plan) = ColumnPlan::of_filters(&log.stages) else { return Ok(()) };
        let (pipeline, options) = (Pipeline::compile(&log.stages, &Wanted::All).unwrap(), options(has_levels));
        let mut outcomes = Outcomes::new(1000, Reservation::default());
        for (labels, blocks) in &streams {
            let (mut stream, mut by_line) = (plan.stream(labels, &options), pipeline.stream(labels, &options));
            for lines in blocks {
                let Some(columns) = columns(&stream, lines) else { continue };
                let (is_wanted, rows) = (may_match(&stream, &columns), stream.select(&columns, lines.len(), &mut outcomes));
                for (row, line) in lines.iter().enumerate() {
                    let passes = by_line.process(0, &line.text, &line.metadata).is_some();
                    assert!(!passes || is_wanted && rows.contains(&row), "{query} {labels:?} {line:?}");
                }
            }
        }
    }

    #[test]
    fn a_fragment_can_be_reused_wherever_the_windows_divide_its_time_equally(
        query in metric_query(), streams in streams(), ranges in prop::collection::vec((-8..16i64, 0..30i64), 2..4),
    ) {
        let Some(leaf) = leaf(&query, true) else { return Ok(()) };
        let (scan, options) = (LeafScan::compile(&leaf).unwrap(), options(true));
        let mut cache = BTreeMap::new();
        for (from, length) in ranges {
            let [mut expected, mut found] = [(); 2].map(|()| accumulator(&leaf, from / 2 * 2, from / 2 * 2 + length));
            for (stream, (labels, blocks)) in streams.iter().enumerate() {
                for (number, lines) in blocks.iter().enumerate() {
                    add_lines(&scan, labels, &options, (number, lines), &mut expected);
                    let times = timestamps(number, lines);
                    let (first, last) = (times[0], times[times.len() - 1]);
                    let key = (stream, number, found.windows().division(first, last).collect::<Vec<_>>());
                    if let Some(fragment) = cache.get(&key) {
                        found.add_fragment(first, fragment).unwrap();
                        continue;
                    }
                    found.begin_fragment();
                    add_lines(&scan, labels, &options, (number, lines), &mut found);
                    cache.extend(found.end_fragment(first, 60).unwrap().map(|fragment| (key, fragment)));
                }
            }
            assert_eq!(found.finish(), expected.finish(), "{query}");
        }
    }
}

pub(super) fn block(texts: &[&str]) -> Vec<Line> {
    texts.iter().map(|text| Line { text: (*text).into(), metadata: Vec::new() }).collect()
}

#[test]
fn ordinary_lines_are_evaluated_on_columns_even_if_some_do_not_parse() {
    let lines = block(&[r#"{"a":"x","n":1}"#, "plain text", r#"{"o":{"a":2},"n":"NaN?"}"#, r#"{"n":2.5}"#]);
    let streams = vec![(vec![("app", "x")], vec![lines])];
    for query in [
        r#"sum by (a, o_a) (count_over_time({app="x"} | json | __error__="" [10s]))"#,
        r#"sum by (a) (sum_over_time({app="x"} | json | unwrap n | __error__="" [10s]))"#,
        r#"sum by (detected_level) (count_over_time({app="x"} | json | logfmt | drop __error__ [10s]))"#,
        r#"sum(bytes_rate({app="x"} [10s]))"#,
    ] {
        assert_eq!(check_aggregation(query, &streams, true), 1, "{query}");
    }
}

#[test]
fn filters_select_exactly_the_matching_rows_of_ordinary_lines() {
    let Ok(Expr::Log(log)) =
        parse(r#"{app="x"} |= "a" | logfmt | a="x" | n > 1 | line_format "{{.b}}" | b="1""#)
    else {
        panic!("a log query")
    };
    let plan = ColumnPlan::of_filters(&log.stages).unwrap();
    assert_eq!(plan.to_string(), "metadata `a`, metadata `n`, logfmt field `a`, logfmt field `n`");
    let mut stream = plan.stream(&[("app", "shop")], &options(true));
    let of = |texts: &[&str]| columns(&stream, &block(texts)).unwrap();
    let (with, without) = (of(&["a=x n=1", "a=x n=2", "a=y n=2", ""]), of(&["a=y n=2"]));
    assert!(may_match(&stream, &with) && !may_match(&stream, &without));
    assert_eq!(stream.select(&with, 4, &mut Outcomes::new(1000, Reservation::default())), [1]);
}

#[test]
fn a_query_that_columns_cannot_answer_has_a_reason() {
    for (log, by, reason) in [
        ("| json", "without (a)", RowsNeeded::AllLabels),
        (r#"| decolorize |= "x" | json"#, "by (a)", RowsNeeded::Stage),
        (r#"| regexp "(?P<a>.)""#, "by (a)", RowsNeeded::Stage),
        (r#"| json a="b", a="c""#, "by (a)", RowsNeeded::Stage),
        (r#"| json | a=ip("10.0.0.0/8")"#, "by (a)", RowsNeeded::Label),
        ("| json", "by (__error_details__)", RowsNeeded::Label),
        ("", "", RowsNeeded::NoField),
    ] {
        let query = format!("sum {by} (count_over_time({{app=\"x\"}} {log} [1m]))");
        assert_eq!(ColumnPlan::of_leaf(&leaf(&query, true).unwrap()).err(), Some(reason), "{query}");
    }
}

#[test]
fn a_search_for_any_value_needs_the_lines_even_beside_a_filter_on_a_field() {
    let query = r#"sum(count_over_time({app="a"} | json | n=1 | __any__="x" [1m]))"#;
    let leaf = leaf(query, false).unwrap();
    assert_eq!(ColumnPlan::of_leaf(&leaf).err(), Some(RowsNeeded::Label));
    assert_eq!(ColumnPlan::of_filters(&leaf.stages).unwrap().required, Vec::<String>::new());
}

#[test]
fn searches_and_named_fields_are_evaluated_on_columns() {
    let line = |text: &str| Line { text: text.into(), metadata: Vec::new() };
    let streams = vec![(vec![("app", "x")], vec![vec![line(r#"{"level":50,"n":502}"#); 4]])];
    for stage in [
        r#"__search__="level:error n>=500 app:x -b:1""#,
        r#"json a="n""#,
        r#"logfmt a="n""#,
        r#"__fields__="*""#,
    ] {
        let query = format!(r#"sum by (detected_level, a) (count_over_time({{app="x"}} | {stage} [10s]))"#);
        assert_eq!(check_aggregation(&query, &streams, true), 1, "{stage}");
    }
}
