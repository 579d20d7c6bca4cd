//! Tests the tables, and the decision what is new.

use grapevine_logql::parse::parse_log;
use proptest::prelude::{prop, prop_assert_eq, proptest};

use super::Purpose;
use super::report::{ErrorReport, Evidence, ROWS_MAX, Surges};
use super::table::{DAY, HISTORY, HOSTS_MAX, LEARNING, MESSAGES_MAX, Occurrences, Part, Table, Totals};
use crate::changes::Period;

const START: i64 = 100 * DAY;
const PERIOD: Period = Period { start: START, end: START + 90 * DAY };

fn add(table: &mut Table, service: &str, message: &str, time: i64) {
    let occurrences = Occurrences { lines: 1, episodes: vec![(time, time)], ..Occurrences::default() };

    table
        .add(&Part::Totals(service.to_owned(), Totals { lines: 1, oldest: Some(time), is_truncated: false }));
    table.add(&Part::Message(service.to_owned(), message.to_owned(), occurrences));
}

/// The report for errors of services whose first line has the time `oldest`.
fn report(errors: &[(&str, String, i64)], oldest: i64) -> ErrorReport {
    let [mut selected, mut history] = [(); 2].map(|()| Table::new(usize::MAX));
    for (service, message, time) in errors {
        add(if *time >= START { &mut selected } else { &mut history }, service, message, *time);
        history
            .add(&Part::Totals((*service).to_owned(), Totals { oldest: Some(oldest), ..Totals::default() }));
    }

    let evidence =
        Evidence { period: PERIOD, selected: &selected, history: &history, surges: &Surges::new() };
    evidence.report(&parse_log(r#"{app="shop"}"#).unwrap(), PERIOD.end, Purpose::List, true).0
}

fn new_at(times: &[i64], oldest: i64) -> Vec<i64> {
    let errors = Vec::from_iter(times.iter().map(|time| ("shop", "disk is full".to_owned(), *time)));

    report(&errors, oldest).rows.remove(0).new_at
}

/// A message whose punctuation differs from that of all others, so that it is in no family.
fn unique(number: usize) -> String {
    format!("rejected {}", format!("{number:b}").replace('0', "!").replace('1', "?"))
}

fn name(number: usize) -> String {
    number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect()
}

#[test]
fn an_error_is_new_after_more_than_thirty_days() {
    assert_eq!(new_at(&[START - HISTORY, START], 0), [0; 0]);
    assert_eq!(new_at(&[START - HISTORY - 1, START], 0), [START]);
    assert_eq!(new_at(&[START - DAY, START + HISTORY], 0), [START + HISTORY]);
    assert_eq!(new_at(&[START, START + DAY, START + 40 * DAY], 0), [START, START + 40 * DAY]);
}

#[test]
fn a_service_has_no_new_errors_in_its_first_week() {
    assert_eq!(new_at(&[START], START - LEARNING), [START]);
    assert_eq!(new_at(&[START], START - LEARNING + 1), [0; 0]);
    assert_eq!(new_at(&[START, START + 20 * DAY, START + 60 * DAY], START), [START + 60 * DAY]);
}

#[test]
fn a_known_error_with_another_name_is_not_new() {
    let error = |user: &str, time: i64| ("shop", format!("no mailbox for user {user} on this host"), time);
    let errors =
        [error("ann", START - 3), error("bob", START - 2), error("cyd", START - 1), error("dora", START)];
    let rows = report(&errors, 0).rows;

    assert_eq!((rows.len(), rows[0].is_new()), (1, false));
    assert_eq!(rows[0].message, errors[3].1);
}

#[test]
fn a_large_family_is_joined_instead_of_dropped() {
    let count: usize = 5 * MESSAGES_MAX;
    let errors =
        Vec::from_iter((0..count).map(|n| ("shop", format!("no mailbox for user {}", name(n)), START)));
    let ErrorReport { rows, .. } = report(&errors, 0);

    assert_eq!(rows.len(), 1);
    assert_eq!(
        (&*rows[0].message, rows[0].count, rows[0].is_exact),
        ("no mailbox for user <*>", count as u64, true)
    );
}

#[test]
fn a_service_whose_errors_never_repeat_keeps_its_frequent_ones_and_leaves_others_alone() {
    let mut errors = vec![("db", "disk is full".to_owned(), START)];
    for n in 0..5 * MESSAGES_MAX {
        errors.push(("forum", unique(n), START));
        errors.extend((n % 100 == 0).then(|| ("forum", "no database".to_owned(), START)));
    }
    let ErrorReport { rows, services, is_truncated, .. } = report(&errors, 0);

    assert!(is_truncated && rows.len() == ROWS_MAX);
    assert!(services[0].is_truncated && services[0].messages < 2 * MESSAGES_MAX);
    assert_eq!(services[0].count, errors.len() as u64 - 1);
    assert_eq!((&*rows[0].message, rows[0].count, rows[0].is_exact), ("no database", 100, false));

    let last = &rows[ROWS_MAX - 1];
    assert!(last.service == "db" && last.is_new() && last.is_exact, "{last:?}");
}

#[test]
fn a_dropped_history_makes_only_new_errors_uncertain() {
    let mut errors = Vec::from_iter((0..3 * MESSAGES_MAX).map(|n| ("forum", unique(n), START - DAY)));
    errors.extend([START - 2, START - 1, START].map(|time| ("forum", "no database".to_owned(), time)));
    assert!(report(&errors, 0).rows[0].is_exact);

    errors.push(("forum", "disk is full".to_owned(), START));
    assert!(!report(&errors, 0).rows[0].is_exact);
}

#[test]
fn many_varied_services_and_hosts_take_limited_memory() {
    let mut table = Table::new(1 << 20);
    for service in 0..20 {
        (0..1000).for_each(|n| add(&mut table, &name(service), &unique(n), START));
    }
    assert!(table.bytes() < 4 << 20, "{}", table.bytes());

    let mut occurrences = Occurrences::default();
    (0..1000).for_each(|host| occurrences.add_host(&name(host)));
    assert_eq!(occurrences.hosts.len(), HOSTS_MAX);
}

#[test]
fn a_message_without_a_time_from_another_node_is_invalid() {
    let part = |text: &str, episodes| {
        Part::Message(String::new(), text.to_owned(), Occurrences { episodes, ..Occurrences::default() })
    };

    assert!(part("a", vec![(i64::MIN, i64::MAX)]).is_valid());
    assert!(!part("a", Vec::new()).is_valid() && !part("a", vec![(2, 1)]).is_valid());
    assert!(!part(&"a".repeat(70_000), vec![(1, 1)]).is_valid());
}

proptest! {
    #[test]
    fn the_order_of_the_lines_does_not_change_when_an_error_is_new(days in prop::collection::vec(50..190_i64, 0..12)) {
        let times = Vec::from_iter(days.iter().map(|day| day * DAY).chain([START + 45 * DAY]));
        let is_new = |time: &i64| *time >= START && !times.iter().any(|other| (time - HISTORY..*time).contains(other));

        let mut expected = Vec::from_iter(times.iter().copied().filter(is_new));
        expected.sort_unstable();
        expected.dedup();
        prop_assert_eq!(new_at(&times, 0), expected);
    }
}

#[test]
fn a_frame_and_a_second_report_of_a_failure_are_rows_only_if_they_are_alone() {
    let [failed, restated, frame] =
        ["a.service: Failed with result 'exit-code'.", "Failed to start a.service - A.", "(stack trace)"];
    let rows = |messages: &[&str]| {
        let errors = Vec::from_iter(messages.iter().map(|message| ("a", (*message).to_owned(), START)));
        Vec::from_iter(report(&errors, 0).rows.into_iter().map(|row| row.message))
    };

    assert_eq!(
        [rows(&[failed, restated, frame]), rows(&[restated]), rows(&[frame])],
        [[failed], [restated], [frame]]
    );
}
