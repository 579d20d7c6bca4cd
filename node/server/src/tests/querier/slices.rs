//! Range queries whose intermediate results fit only if they are evaluated in slices of steps.

use std::time::Duration;

use grapevine_base::runtime::budget;
use grapevine_logql::eval_error::EvalError;
use grapevine_logql::eval_limits::EvalLimits;
use grapevine_logql::range::Steps;
use grapevine_logql::series::{QueryValue, Series};
use grapevine_querier::request::memory::admission;
use grapevine_querier::response::error::QueryError;
use grapevine_querier::response::result::{QueryResult, Value};
use grapevine_querier::{Querier, QueryContext};
use proptest::prelude::{ProptestConfig, Strategy, prop, prop_oneof, proptest};
use proptest::sample::select;

use super::reference::{
    LABELS, LENGTH, LIMITS, METRIC_QUERIES, NOW, START, STREAMS, Stored, near, push, query_context, stored,
};
use crate::testbed::{SECOND, Testbed};

/// Each line of [`requests`] is an inner series of this query. Its value is 5 for each window of ten lines.
pub(super) const PER_LINE: &str =
    r#"sum(avg_over_time({app=~".+"} | logfmt | unwrap duration(duration) [1s]))"#;

/// Ten lines in each of the first seconds after `START`, each with its own ID of 1,000 bytes.
pub(super) fn requests(seconds: i64) -> Vec<Stored> {
    let line = |n: i64| {
        let text = format!("id={n:01000} duration=500ms");
        (n as usize % LABELS.len(), START + n * SECOND / 10, text, Vec::new())
    };
    (1..=10 * seconds).map(line).collect()
}

/// One step at the end of each second of [`requests`].
pub(super) fn each_second(seconds: i64) -> Steps {
    Steps::range(START + SECOND, START + seconds * SECOND, SECOND).unwrap()
}

pub(super) async fn run_query(
    bed: &Testbed,
    limits: EvalLimits,
    query: &str,
    steps: &Steps,
) -> Result<QueryResult, QueryError> {
    let context = QueryContext { limits, explain: true, ..query_context() };
    bed.node.querier.numbers(&context, &Querier::parse(query).unwrap(), steps).await
}

fn matrix(result: &QueryResult) -> &[Series] {
    let Value::Numbers(QueryValue::Matrix(series)) = &result.value else { panic!("{result:?}") };
    series
}

pub(super) fn split_reason(result: &QueryResult) -> Option<&String> {
    result.explain.iter().find(|line| line.starts_with("split by time"))
}

/// Checks the result of [`PER_LINE`].
pub(super) fn assert_per_line(result: &QueryResult, steps: &Steps) {
    let points = (0..steps.count()).map(|step| (steps.millis(step), 5.0)).collect();
    assert_eq!(matrix(result), [Series { labels: Default::default(), points }]);
}

async fn bed_with(lines: &[Stored], settings: &[(&str, &str)]) -> Testbed {
    let bed = Testbed::new(NOW, settings).await;
    for lines in lines.chunks(1000) {
        push(&bed, lines).await;
        bed.flush().await;
    }
    bed
}

#[tokio::test]
async fn ten_times_the_range_is_answered_within_the_same_budget() {
    let bed = bed_with(&requests(2000), &[("memory.budget", "16MB")]).await;
    let (env, mut text_bytes) = (&bed.node.env, Vec::new());
    for seconds in [200, 2000] {
        let steps = each_second(seconds);
        let query = || async {
            let result = run_query(&bed, LIMITS, PER_LINE, &steps).await.unwrap();
            (result, budget::current().unwrap().used())
        };
        let run = env.exec.budget().run(admission(env, Duration::from_secs(3600)), query);
        let ((result, held), _) = run.await.unwrap();
        assert_per_line(&result, &steps);
        assert_eq!((result.stats.lines_passed, result.stats.streams), (10 * seconds as u64, STREAMS as u64));
        assert!(result.warnings.is_empty() && held < 64 << 10, "{held} {:?}", result.warnings);
        let reason = split_reason(&result);
        assert_eq!(
            reason.is_some_and(|reason| reason.contains("6 MB of memory")),
            seconds == 2000,
            "{reason:?}"
        );
        assert_eq!(result.explain.iter().filter(|line| *line == "leaf 0 reads:").count(), 1);
        text_bytes.push(result.stats.text_bytes);
    }
    // Adjacent slices share the blocks at their boundary, but on average no block is read twice.
    assert!(text_bytes[1] < 2 * 10 * text_bytes[0], "{text_bytes:?}");
    assert_eq!(bed.node.metrics.memory_reserved_queries.get(), 0);
    assert!(!bed.node.metrics.text().contains(r#"rejected_queries_total{reason="too_large"} 1"#));
}

#[tokio::test]
async fn a_query_fails_only_if_one_step_or_the_result_exceeds_a_limit() {
    let (bed, steps) = (bed_with(&requests(30), &[]).await, each_second(30));
    let limits = EvalLimits { leaf_series_max: 10, answer_series_max: 30, ..LIMITS };
    assert_per_line(&run_query(&bed, limits, PER_LINE, &steps).await.unwrap(), &steps);
    let error = async |limits: EvalLimits, query: &str| match run_query(&bed, limits, query, &steps).await {
        Err(QueryError::Evaluation(error)) => error,
        other => panic!("{other:?}"),
    };
    let tight = EvalLimits { leaf_series_max: 9, ..limits };
    assert_eq!(error(tight, PER_LINE).await, EvalError::TooManyGroups { limit: 9 });
    let top = r#"topk(1, count_over_time({app=~".+"} | logfmt [1s]))"#;
    assert_eq!(matrix(&run_query(&bed, limits, top, &steps).await.unwrap()).len(), 30);
    let few = EvalLimits { answer_series_max: 29, ..limits };
    assert_eq!(error(few, top).await, EvalError::TooManySeries { limit: 29 });
    assert_eq!(error(limits, &format!("approx_{top}")).await, EvalError::ApproxTopKOverRange);
}

#[tokio::test]
async fn one_window_may_have_more_than_a_hundred_thousand_series() {
    let line = |n: i64| (0, NOW - n, format!("id={n}"), Vec::new());
    let bed = Testbed::new(NOW, &[("memory.budget", "256MB")]).await;
    push(&bed, &(0..101_000).map(line).collect::<Vec<Stored>>()).await;
    let limits = QueryContext::of(&bed.node.limits, &["fake".into()]).limits;
    let query = r#"count(sum by (id) (count_over_time({app=~".+"} | logfmt [1m])))"#;
    let result = run_query(&bed, limits, query, &Steps::instant(NOW)).await.unwrap();
    let Value::Numbers(QueryValue::Vector(samples)) = &result.value else { panic!("{result:?}") };
    assert_eq!(samples[0].value, 101_000.0);
}

fn query() -> impl Strategy<Value = String> {
    let range = select(vec![
        r#"count_over_time({app=~".+"} | logfmt [R])"#,
        r#"bytes_over_time({app=~".+"} | json | drop __error__, __error_details__ [R])"#,
        r#"count_over_time({env="prod"} | json [R])"#,
        r#"max_over_time({app=~".+"} | logfmt | label_format id=`{{.n}}` | unwrap n | __error__="" [R])"#,
        r#"quantile_over_time(0.5, {app=~".+"} | logfmt | unwrap n | __error__="" [R])"#,
        r#"absent_over_time({app="api"} |= "error" [R])"#,
    ]);
    let leaf = (range, 5..400u32, select(vec!["", " offset 50s", " offset -35s"]))
        .prop_map(|(range, seconds, offset)| range.replace("[R]", &format!("[{seconds}s]{offset}")));
    let leaf = prop_oneof![6 => leaf, 1 => select(vec!["vector(2)".to_owned()])];
    let tree = leaf.prop_recursive(3, 6, 2, |inner| {
        let unary = select(vec![
            "sum(X)",
            "count(X)",
            "max by (level) (X)",
            "topk(2, X)",
            "bottomk by (app) (1, X)",
            "sort_desc(X)",
            "(X > 1)",
            r#"label_replace(X, "copy", "$1", "app", "(a.*)")"#,
        ]);
        let binary = select(vec!["+", "or", "unless", "and on (app)", "> bool", "* on (app) group_left ()"]);
        prop_oneof![
            3 => (unary, inner.clone()).prop_map(|(outer, inner)| outer.replace('X', &inner)),
            1 => (inner.clone(), binary, inner).prop_map(|(lhs, op, rhs)| format!("({lhs} {op} {rhs})")),
        ]
    });
    prop_oneof![3 => tree, 1 => select(METRIC_QUERIES.map(str::to_owned).to_vec())]
}

/// Compares a query under ever lower limits with its whole evaluation. Returns whether a split query succeeded.
async fn compare(bed: &Testbed, query: &str, steps: &Steps, lower: fn(usize) -> EvalLimits) -> bool {
    let (whole, mut was_split) = (run_query(bed, LIMITS, query, steps).await, false);
    for limits in [256, 64, 16, 4].map(lower) {
        match (&whole, run_query(bed, limits, query, steps).await) {
            (Ok(whole), Ok(sliced)) => {
                let same = |(a, b): (&Series, &Series)| {
                    let close = a.points.iter().zip(&b.points).all(|(a, b)| a.0 == b.0 && near(a.1, b.1));
                    a.labels == b.labels && a.points.len() == b.points.len() && close
                };
                let (found, expected) = (matrix(&sliced), matrix(whole));
                let all = found.len() == expected.len() && found.iter().zip(expected).all(same);
                assert!(all, "{query} {steps:?} {limits:?}\n found {found:?}\n expected {expected:?}");
                was_split |= split_reason(&sliced).is_some();
            }
            (Ok(_), Err(error)) => {
                let mut fits = true;
                for step in 0..steps.count() {
                    fits = fits && run_query(bed, limits, query, &steps.slice(step, 1)).await.is_ok();
                }
                assert!(!fits, "each step fits: {query} {steps:?} {limits:?} {error}");
                break;
            }
            (Err(error), sliced) => assert!(sliced.is_err(), "{query} {steps:?} {limits:?} {error}"),
        }
    }
    was_split
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, max_shrink_iters: 20, ..ProptestConfig::default() })]

    #[test]
    fn slices_give_the_result_of_the_whole_range(
        lines in prop::collection::vec((0..STREAMS, 0..LENGTH, 0..6u8), 100..200),
        queries in prop::collection::vec((query(), -60..600i64, 40..300i64), 24),
    ) {
        let lower: [fn(usize) -> EvalLimits; 3] = [
            |limit| EvalLimits { points_max: limit, ..LIMITS },
            |limit| EvalLimits { leaf_series_max: limit, ..LIMITS },
            |limit| EvalLimits { leaf_bytes_max: limit * 400, ..LIMITS },
        ];
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let lines: Vec<Stored> =
                lines.into_iter().map(|(stream, second, kind)| stored((stream, second, kind, false))).collect();
            let (bed, mut split) = (bed_with(&lines[..70], &[]).await, 0);
            push(&bed, &lines[70..]).await;
            for (n, (query, from, step)) in queries.iter().enumerate() {
                let steps = Steps::range(START + from * SECOND, NOW, step * SECOND).unwrap();
                split += usize::from(compare(&bed, query, &steps, lower[n % 3]).await);
            }
            assert!(split >= 3, "only {split} queries were split");
        });
    }
}
