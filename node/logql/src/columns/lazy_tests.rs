//! Evaluates queries on the columns that are built in advance, and checks both the result and what it took to get it.

use std::cell::Cell;
use std::collections::BTreeMap;

use proptest::prelude::{ProptestConfig, any, prop, proptest};

use super::tests::{
    Line, Texts, accumulator, add_lines, block, leaf, line, metric_query, options, own_column, search,
    shared_columns, streams, timestamps,
};
use super::{
    Cells, Column, ColumnPlan, CommonColumns, LazyBlock, LineTest, Origin, Outcomes, ShapeReader,
    StreamColumns, View, WordPlaces,
};
use crate::formats::built_in;
use crate::leaf_scan::LeafScan;
use crate::reservation::Reservation;

/// The layout and the columns of a bundle.
pub(super) fn common_columns(lines: &[Line], has_levels: bool) -> (Vec<u8>, BTreeMap<String, Texts>) {
    let text: Vec<u8> = lines.iter().flat_map(|line| line.text.clone()).collect();
    let mut common = CommonColumns::new(&text, options(has_levels).levels.as_deref());
    let mut columns: BTreeMap<String, Texts> = BTreeMap::new();

    let mut start = 0;
    for line in lines {
        let names = common.names().clone();
        for (name, value) in
            names.into_iter().zip(common.read(start..start + line.text.len(), &line.metadata, &[]))
        {
            columns.entry(name).or_default().push(Some(value));
        }
        columns
            .entry("shapes".into())
            .or_default()
            .push(Some(&ShapeReader::default().read(&line.text, &line.metadata)));
        start += line.text.len();
    }

    for (name, _, values) in common.columns() {
        let column = columns.entry(name).or_default();
        values.for_each(|value| column.push(value));
    }
    (common.layout(), columns)
}

struct Bundled<'a> {
    lines: &'a [Line],
    timestamps: Vec<i64>,
    columns: Vec<Option<View<Texts>>>,
    origins: Vec<Origin>,
    shapes: View<Texts>,
    lines_read: Cell<usize>,
    has_read_timestamps: Cell<bool>,
}

impl<'a> Bundled<'a> {
    /// Unless it `is_complete`, the block lacks the columns that only a query builds.
    fn new(
        stream: &StreamColumns<'_>,
        (number, lines): (usize, &'a [Line]),
        has_levels: bool,
        is_complete: bool,
    ) -> Self {
        let (layout, bundle) = common_columns(lines, has_levels);
        let column = |(index, (origin, own)): (usize, (Origin, String))| {
            let (name, built) = match &origin.cells {
                Cells::Constant(_) => return Some(origin.view(None, lines.len())),
                Cells::Own => (&own, own_column(stream, index, lines)),
                Cells::Shared(name) => {
                    (name, shared_columns(lines, stream.shared_fields(&[index])).1.remove(name))
                }
            };
            Some(origin.view(Some(bundle.get(name).cloned().or(built.filter(|_| is_complete))?), lines.len()))
        };
        let origins = stream.origins_with_shapes(Some(&layout), true);

        Bundled {
            lines,
            timestamps: timestamps(number, lines),
            columns: origins.iter().cloned().zip(stream.names()).enumerate().map(column).collect(),
            origins,
            shapes: Origin::OWN.view(bundle.get("shapes").cloned(), lines.len()),
            lines_read: Cell::new(0),
            has_read_timestamps: Cell::new(false),
        }
    }
}

impl LazyBlock for Bundled<'_> {
    type Column = View<Texts>;

    fn rows(&self) -> usize {
        self.lines.len()
    }

    fn time_range(&self) -> (i64, i64) {
        (self.timestamps[0], self.timestamps[self.rows() - 1])
    }

    fn timestamps(&self) -> Option<&[i64]> {
        self.has_read_timestamps.set(true);
        Some(&self.timestamps)
    }

    fn column(&self, index: usize) -> Option<&Self::Column> {
        self.columns[index].as_ref()
    }

    fn find_word(&self, index: usize, word: &str) -> WordPlaces {
        let is_other_word = |text: &str| {
            !text.is_empty()
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
                && !text.eq_ignore_ascii_case(word)
        };
        let has_only_others = |column: &View<Texts>| {
            (1..=column.distinct()).all(|code| is_other_word(column.text(code, &mut String::new())))
        };

        match &self.columns[index] {
            Some(column) if has_only_others(column) => self.origins[index].places_of_absent_word(),
            _ => WordPlaces::Anywhere,
        }
    }

    fn shapes(&self) -> Option<&Self::Column> {
        Some(&self.shapes)
    }

    fn filter_lines(&self, mut rows: Vec<usize>, test: &mut LineTest<'_>) -> Option<Vec<usize>> {
        self.lines_read.set(rows.len());
        rows.retain(|row| test(&self.lines[*row].text, &self.lines[*row].metadata));
        Some(rows)
    }
}

/// Compares the result for a block with that of its lines. Returns the number of samples and the block, unless it needs lines.
fn check<'a>(
    query: &str,
    labels: &[(&str, &str)],
    lines: (usize, &'a [Line]),
    (has_levels, is_complete): (bool, bool),
) -> Option<(u64, Bundled<'a>)> {
    let leaf = leaf(query, has_levels)?;
    let plan = ColumnPlan::of_leaf(&leaf).ok()?;
    let mut stream = plan.stream(labels, &options(has_levels));
    let block = Bundled::new(&stream, lines, has_levels, is_complete);

    let [mut expected, mut found] = [(); 2].map(|()| accumulator(&leaf, 8, 20));
    let mut outcomes = Outcomes::new(1000, Reservation::default());
    let samples = stream.aggregate(std::slice::from_ref(&block), &mut outcomes, &mut found).unwrap()?;

    let by_lines =
        add_lines(&LeafScan::compile(&leaf).unwrap(), labels, &options(has_levels), lines, &mut expected);
    assert_eq!((samples, found.finish()), (by_lines, expected.finish()), "{query} {labels:?} {lines:?}");
    Some((samples, block))
}

fn volume(stage: &str) -> String {
    format!(r#"sum by (detected_level) (count_over_time({{app="x"}} | {stage} [4s]))"#)
}

fn assert_levels_and_messages_are_right(lines: &[Line]) {
    let plan = ColumnPlan::of_messages(&[]);
    let stream = plan.stream(&[], &options(true));
    let (_, bundle) = common_columns(lines, true);

    for (index, name) in stream.names().enumerate() {
        if let Some(own) = own_column(&stream, index, lines) {
            assert_eq!(format!("{:?}", bundle[&name]), format!("{own:?}"), "{lines:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn common_columns_give_the_samples_that_lines_give(
        query in metric_query(), search in search(), streams in streams(), flags in any::<(bool, bool)>(),
    ) {
        let (labels, blocks) = &streams[0];

        for (number, lines) in blocks.iter().enumerate() {
            check(&query, labels, (number, lines), flags);
            check(&volume(&search), labels, (number, lines), flags);
        }
    }

    #[test]
    fn one_pass_finds_the_level_and_the_message_that_a_search_sees(lines in prop::collection::vec(line(), 1..4)) {
        assert_levels_and_messages_are_right(&lines);
    }
}

#[test]
fn one_pass_finds_the_level_and_the_message_in_every_format() {
    for format in built_in() {
        assert_levels_and_messages_are_right(&block(&Vec::from_iter(format.sample_lines())));
    }
}

const SITE: [&str; 4] = [
    "Failed password for root from 192.0.2.7 port 40112 ssh2",
    "Failed password for deploy from 192.0.2.70 port 40113 ssh2",
    "ERROR timeout of transaction: 731",
    "the audit shows action:login",
];

#[test]
fn a_count_reads_only_the_lines_that_no_column_decides() {
    let lines = block(&SITE);

    for (search, matches, lines_read) in [
        (r#""failed password""#, 2, 0),
        ("-timeout", 3, 0),
        ("client_ip:192.0.2.7", 1, 0),
        ("client_ip:192.0.2.0/24 OR level:error", 3, 0),
        (r#"log_pattern="the audit shows action:login""#, 1, 0),
        ("action:login", 3, 1),
        (r#""port 40112""#, 1, 2),
        ("user=root client_port=40112", 1, 1),
    ] {
        let (samples, block) =
            check(&volume(&format!("__search__={search:?}")), &[], (1, &lines), (true, false)).unwrap();

        assert_eq!((samples, block.lines_read.get()), (matches, lines_read), "{search}");
    }
}

#[test]
fn a_line_filter_reads_only_the_lines_that_no_shape_decides() {
    let lines = block(&SITE);

    for (filter, matches, lines_read) in [
        (r#"|= "Failed password""#, 2, 0),
        (r#"|= "failed password""#, 0, 0),
        (r#"|~ "(?i)failed|TIMEOUT" != "deploy""#, 2, 0),
        (r#"|= "port 40112""#, 1, 2),
        (r#"|~ "Failed.*root""#, 1, 4),
    ] {
        let (samples, block) =
            check(&volume(&format!("drop __error__ {filter}")), &[], (1, &lines), (true, true)).unwrap();

        assert_eq!((samples, block.lines_read.get()), (matches, lines_read), "{filter}");
    }
}

#[test]
fn a_block_within_one_step_is_counted_from_its_summary() {
    let lines = block(&SITE);

    for search in [r#"__search__="""#, r#"__search__="level:error""#] {
        for (number, crosses_step) in [(1, false), (2, true)] {
            Texts::take_code_reads();
            let (_, block) = check(&volume(search), &[], (number, &lines), (true, false)).unwrap();

            assert_eq!(
                [block.has_read_timestamps.get(), Texts::take_code_reads() > 0],
                [crosses_step; 2],
                "{search}"
            );
        }
    }
}

#[test]
fn ports_and_packet_ids_get_no_column_in_advance() {
    let line =
        "[UFW BLOCK] IN=eth0 OUT= SRC=192.0.2.7 DST=198.51.100.1 LEN=60 ID=4711 PROTO=TCP SPT=50211 DPT=23";
    let (_, bundle) = common_columns(&block(&[line]), true);

    let fields = Vec::from_iter(bundle.keys().filter_map(|name| name.strip_prefix("field ")));
    assert_eq!(fields, ["`action`", "`client_ip`", "`log_format`"]);
}
