//! Compares the counts from summaries with those from the lines.

use proptest::prelude::{ProptestConfig, any, prop, prop_oneof, proptest};
use proptest::sample::select;
use proptest::strategy::Strategy;

use super::summary::{LevelSeries, SummarizedBlock, count_all, counts_levels, level_column, summarize};
use super::tests::{Line, block, leaf, line, options, own_column, search};
use super::{ColumnPlan, Outcomes};
use crate::eval_limits::EvalLimits;
use crate::leaf_scan::{Fate, LeafScan};
use crate::quote::quote;
use crate::range::{Accumulator, Steps};
use crate::reservation::Reservation;

const MINUTE: i64 = 60_000_000_000;
const HOUR: i64 = 60 * MINUTE;
const LABELS: [(&str, &str); 1] = [("app", "x")];

fn summary(labels: &[(&str, &str)], timestamps: &[i64], lines: &[Line]) -> Option<Vec<u8>> {
    let mut levels = Vec::new();
    for plan in ColumnPlan::of_levels() {
        let stream = plan.stream(labels, &options(true));
        if let Some((index, id)) = level_column(&stream) {
            levels.push((id, own_column(&stream, index, lines)?));
        }
    }

    summarize(timestamps, &levels, lines.iter().flat_map(|line| &line.metadata).map(|(name, _)| *name))
}

/// Returns whether the summary has sufficed. The steps are two hours long, from the second to the eighth hour.
fn check(query: &str, labels: &[(&str, &str)], timestamps: &[i64], lines: &[Line]) -> bool {
    let Some(leaf) = leaf(query, true) else { return false };
    let scan = LeafScan::compile(&leaf).unwrap();
    let windows = leaf.windows(&Steps::range(4 * HOUR, 8 * HOUR, 2 * HOUR).unwrap());
    let [mut expected, mut found] =
        [(); 2].map(|()| Accumulator::new(&leaf, windows.clone(), EvalLimits::DEFAULT));

    let summary = summary(labels, timestamps, lines).unwrap_or_default();
    let blocks =
        [SummarizedBlock { summary: &summary, time_range: (timestamps[0], timestamps[lines.len() - 1]) }];
    let counted = match (ColumnPlan::of_leaf(&leaf), scan.settle(labels, &options(true), &mut found)) {
        (_, Ok(Fate::Series(series))) if !leaf.reads_text => count_all(&blocks, series, &mut found),
        (Ok(plan), _) if counts_levels(&plan) => {
            let stream = || plan.stream(labels, &options(true));
            let mut outcomes = Outcomes::new(1000, Reservation::default());
            LevelSeries::new(&stream()).count(&blocks, stream, &mut outcomes, &mut found)
        }
        _ => return false,
    };

    let Some(counted) = counted.unwrap() else {
        assert_eq!(found.finish(), expected.finish(), "nothing is added");
        return false;
    };
    let mut stream = scan.stream(labels, &options(true));
    let add = |(ts, line): (&i64, &Line)| stream.add(&mut expected, *ts, &line.text, &line.metadata).unwrap();
    let by_lines = timestamps.iter().zip(lines).map(add).filter(|is_counted| *is_counted).count() as u64;

    assert_eq!((counted, found.finish()), (by_lines, expected.finish()), "{query} {timestamps:?} {lines:?}");
    true
}

fn volume(stages: &str, window: &str) -> String {
    format!(r#"sum by (detected_level, app) (count_over_time({{app="x"}} {stages} [{window}))"#)
}

#[test]
fn a_summary_suffices_for_levels_in_whole_minutes() {
    let lines = block(&["ERROR a", "level=info", "b", "FATAL timeout", "WARN c", "INFO d"]);
    let timestamps = [HOUR + 1, 2 * HOUR, 4 * HOUR - 1, 4 * HOUR, 4 * HOUR + 1, 5 * HOUR + 40 * MINUTE];

    for (query, suffices) in [
        (volume("", "2h]"), true),
        (volume(r#"| __search__="""#, "2h] offset 1ns"), true),
        (volume(r#"| __search__="level>=error""#, "1h]"), true),
        (volume(r#"| detected_level="warn""#, "3h]"), true),
        (volume(r#"| __search__="level:debug timeout""#, "2h]"), true),
        (volume(r#"| __search__="app:x""#, "2h]"), true),
        (r#"sum(rate({app="x"} [2h]))"#.to_owned(), true),
        (volume("", "7m]"), true),
        (volume("", "30s]"), false),
        (volume(r#"| __search__="level>=error timeout""#, "2h]"), false),
        (volume(r#"| __search__="status:500""#, "2h]"), false),
        (volume("", "2h]").replace("count", "bytes"), false),
    ] {
        assert_eq!(check(&query, &LABELS, &timestamps, &lines), suffices, "{query}");
    }
}

#[test]
fn periods_are_as_short_as_their_number_allows() {
    for (gap, lines, shortest) in
        [(15 * MINUTE, 8, "1m]"), (MINUTE / 30, 3000, "30m]"), (5 * MINUTE, 250, "1h]")]
    {
        let timestamps = Vec::from_iter((0..lines).map(|n| 3 * HOUR + 1 + n * gap));
        let lines = block(&vec!["ERROR a"; timestamps.len()]);

        let suffices = |window: &&str| check(&volume("", window), &LABELS, &timestamps, &lines);
        assert_eq!(
            ["1m]", "30m]", "1h]"].iter().rev().copied().take_while(suffices).last(),
            Some(shortest),
            "{gap}"
        );
    }
}

#[test]
fn streams_share_a_class_unless_a_label_matters_to_the_query() {
    for (stages, other, is_shared) in [
        ("", ("host", "b"), true),
        ("", ("level", "warn"), false),
        (r#"| host="a""#, ("host", "b"), false),
        (r#"| __search__="level:error""#, ("host", "b"), true),
        (r#"| __search__="level:error""#, ("severity", "err"), false),
        (r#"| __search__="host:a""#, ("host", "b"), false),
        (r#"| __search__="status:500 OR timeout""#, ("host", "b"), true),
        (r#"| __search__="service:b""#, ("service_name", "b"), false),
        (r#"| detected_service="x""#, ("service_name", "b"), false),
        (r#"| detected_service="x""#, ("host", "b"), true),
    ] {
        let plan = ColumnPlan::of_leaf(&leaf(&volume(stages, "1h]"), true).unwrap()).unwrap();
        let class = |labels: &[(&str, &str)]| plan.stream_class(labels, &options(true));

        assert_eq!(class(&LABELS) == class(&[LABELS[0], other]), is_shared, "{stages} {other:?}");
        assert_ne!(class(&LABELS), class(&[("app", "y")]));
    }
}

#[test]
fn metadata_that_a_query_reads_needs_its_column() {
    let query = volume("", "2h]").replace("app)", "shard)");

    for (name, suffices) in [("shard", false), ("trace", true)] {
        let lines = [Line { text: b"ERROR a".to_vec(), metadata: vec![(name, "1")] }];
        assert_eq!(check(&query, &LABELS, &[3 * HOUR], &lines), suffices);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn a_summary_gives_the_result_of_the_lines_or_none(
        stages in prop_oneof![
            select(vec!["", r#"| __search__="""#, r#"| __search__="-level<warn""#, r#"| detected_level!="error" | a="""#]).prop_map(str::to_owned),
            search().prop_map(|search| format!("| __search__={}", quote(&search))),
        ],
        window in select(vec!["2h]", "2h] offset 1ns", "1h]", "5h]", "90m]", "100m]", "30s]"]),
        level in select(vec![None, None, Some(("level", "warn")), Some(("detected_level", "err"))]),
        mut rows in prop::collection::vec((0..10_i64, select(vec![0, 0, 1, 20 * MINUTE, HOUR - 1]), line()), 1..8),
    ) {
        rows.sort_by_key(|(hour, offset, _)| (*hour, *offset));
        let (timestamps, lines): (Vec<_>, Vec<_>) =
            rows.into_iter().map(|(hour, offset, line)| (hour * HOUR + offset, line)).unzip();

        check(&volume(&stages, window), &Vec::from_iter(LABELS.into_iter().chain(level)), &timestamps, &lines);
    }

    #[test]
    fn a_damaged_summary_does_not_panic(at in any::<prop::sample::Index>(), byte in any::<u8>(), first in any::<i64>()) {
        let lines = block(&["ERROR a", "b"]);
        let mut summary = summary(&LABELS, &[3 * HOUR, 5 * HOUR], &lines).unwrap();
        *at.get_mut(&mut summary) = byte;

        let leaf = leaf(&volume("", "2h]"), true).unwrap();
        let plan = ColumnPlan::of_leaf(&leaf).unwrap();
        let stream = || plan.stream(&LABELS, &options(true));
        let mut found = Accumulator::new(&leaf, leaf.windows(&Steps::instant(4 * HOUR)), EvalLimits::DEFAULT);

        let ranges = [(3 * HOUR, 5 * HOUR), (first, i64::MAX)];
        let blocks = ranges.map(|time_range| SummarizedBlock { summary: &summary, time_range });
        let mut outcomes = Outcomes::new(1000, Reservation::default());
        LevelSeries::new(&stream()).count(&blocks, stream, &mut outcomes, &mut found).unwrap();
    }
}
