//! Compares the results from summaries and background columns with those from the lines, after any history of a node.

use std::sync::Arc;

use grapevine_base::policy::Policy;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_logql::parse::parse_matchers;
use grapevine_logql::range::Steps;
use grapevine_storage::index::Day;
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop, prop_oneof, proptest};

use super::reference::{LABELS, NOW, STREAMS, Stored, check_numbers, check_numbers_of, push, reference};
use crate::testbed::{SECOND, Testbed, with_params};

const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
/// Two hours before a midnight.
const FIRST: i64 = 1_700_006_400 * SECOND - 26 * HOUR;
const QUERIES: [&str; 6] = [
    r#"sum by (detected_level) (count_over_time({app=~".+"} | __search__="" [1h] offset 1ns))"#,
    r#"sum by (app) (count_over_time({app=~".+"} | __search__="level>=error" [2h]))"#,
    r#"sum by (detected_level, env) (rate({app=~".+"} [1h]))"#,
    r#"sum by (env) (count_over_time({app=~".+"} [1h]))"#,
    r#"sum by (user) (count_over_time({app=~".+"} | logfmt | user!="u1" [1h]))"#,
    r#"sum(count_over_time({app=~".+"} | __search__="timeout user:u2" [1h]))"#,
];

#[derive(Clone, Debug)]
enum Event {
    /// Lines of a stream for some minutes from a minute on. Those of overlapping pushes are duplicates, unless they are late.
    Push {
        stream: usize,
        first: i64,
        minutes: i64,
        is_late: bool,
    },
    FlushAndBuild,
    Compact,
    /// Deletes the fatal lines of the last stream.
    Delete,
    /// Changes one byte of one file of columns.
    Damage(prop::sample::Index, prop::sample::Index),
}

fn event() -> impl Strategy<Value = Event> {
    let push = (0..STREAMS, 0..200_i64, 30..90_i64, any::<bool>());

    prop_oneof![
        4 => push.prop_map(|(stream, first, minutes, is_late)| Event::Push { stream, first, minutes, is_late }),
        3 => Just(Event::FlushAndBuild),
        1 => Just(Event::Compact),
        1 => Just(Event::Delete),
        2 => any::<(prop::sample::Index, prop::sample::Index)>().prop_map(|(file, byte)| Event::Damage(file, byte)),
    ]
}

/// The lines are long, because only large packs get columns in the background.
fn lines(stream: usize, minutes: std::ops::Range<i64>, is_late: bool) -> Vec<Stored> {
    let line = |minute: i64| {
        let level = ["info", "error", "fatal", "info", "warn"][(minute % 7 % 5) as usize];
        let text = format!(
            "level={level} user=u{} {} {}",
            minute % 3,
            ["ok", "timeout"][minute as usize % 2],
            "x".repeat(20_000)
        );
        (stream, FIRST + minute * MINUTE + i64::from(is_late) * SECOND, text, Vec::new())
    };

    minutes.map(line).collect()
}

async fn check(events: Vec<Event>) {
    let bed = Testbed::new(NOW, &[("memory.result_cache_size", "0")]).await;
    let mut all = Vec::new();
    let mut is_deleted = false;

    let start = (0..STREAMS).map(|stream| Event::Push { stream, first: 100, minutes: 40, is_late: false });
    for event in start.chain([Event::FlushAndBuild]).chain(events) {
        match event {
            // Whether a request also covers later lines is not the subject here.
            Event::Push { stream, .. } if is_deleted && stream == STREAMS - 1 => {}
            Event::Push { stream, first, minutes, is_late } => {
                let lines = lines(stream, first..first + minutes, is_late);
                push(&bed, &lines).await;
                all.extend(lines);
            }
            Event::FlushAndBuild => {
                bed.flush().await;
                bed.node.compactor.slice(0).await.unwrap();
            }
            Event::Compact => bed.node.compactor.compact().await.unwrap(),
            Event::Delete => {
                let params =
                    [("query", r#"{app="web"} |= "fatal""#), ("start", &(FIRST / SECOND).to_string())];
                assert!(
                    bed.call("POST", &with_params("/loki/api/v1/delete", &params), None).await.0.is_success()
                );
                all.retain(|(stream, _, line, _)| *stream != STREAMS - 1 || !line.contains("fatal"));
                is_deleted = true;
            }
            Event::Damage(file, byte) => {
                let of_day = |time| bed.node.index.day(Day::of(time)).unwrap().unwrap().columns().list();
                let files = [of_day(FIRST), of_day(FIRST + 2 * HOUR)].concat();
                let Some(file) = (!files.is_empty()).then(|| file.get(&files)).filter(|file| file.bytes > 0)
                else {
                    continue;
                };

                let mut bytes = std::fs::read(&file.path).unwrap();
                *byte.get_mut(&mut bytes) ^= 0x55;
                std::fs::write(&file.path, bytes).unwrap();
            }
        }
    }

    let mut filter = StreamFilter::default();
    let mut policy = Policy::default();
    filter.narrow(vec![parse_matchers(r#"{env="prod", app!="db"}"#).unwrap()]).unwrap();
    policy.allow("fake".into(), filter);
    let restricted = bed.node.querier.restricted(Arc::new(policy));
    let is_allowed = |line: &&Stored| matches!(LABELS[line.0], [("app", "api" | "web"), ("env", "prod"), _]);
    let allowed = reference(&Vec::from_iter(all.iter().filter(is_allowed).cloned()));
    let all = reference(&all);

    let steps = Steps::range(FIRST, FIRST + 5 * HOUR, HOUR).unwrap();
    for query in QUERIES {
        check_numbers(&bed, &all, query, &steps).await;
        check_numbers_of(&restricted, &allowed, query, &steps).await;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 30, ..ProptestConfig::default() })]

    #[test]
    fn results_equal_those_of_the_lines(events in prop::collection::vec(event(), 0..9)) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(check(events));
    }
}
