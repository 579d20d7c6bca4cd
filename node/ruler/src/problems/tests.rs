//! Tests which errors are problems, and what systemd's lines say about them.

use jiff::tz::TimeZone;

use super::lifecycle::{Event, Step, explain, outages};
use super::summary::Summary;
use super::{DAY, Error, HOUR, History, MINUTE, Outage, Reason, group};
use crate::SECOND;

const FAILED: &str = "a.service: Failed with result 'exit-code'.";
const SUCCEEDED: &str = "a.service: Deactivated successfully.";
const STOPPING: &str = "Stopping a.service - A service...";
const STOPPED: &str = "Stopped a.service - A service.";
const STARTED: &str = "Started a.service - A service.";

fn events(lines: &[(i64, &str)]) -> Vec<Event> {
    let event = |(second, line): &(i64, &str)| Event {
        at: second * SECOND,
        step: Step::of(line).unwrap(),
        site: String::new(),
        host: "h".into(),
        unit: if line.contains("a.service") { "a.service" } else { "" }.into(),
        service: if line.contains("a.service") { "a" } else { "systemd" }.into(),
    };

    lines.iter().map(event).collect()
}

/// The seconds of the first and the last failure, and of the recovery.
fn failed(lines: &[(i64, &str)], now: i64) -> Vec<(i64, i64, Option<i64>)> {
    let seconds = |outage: Outage| {
        (outage.first / SECOND, outage.last / SECOND, outage.recovered.map(|at| at / SECOND))
    };

    outages(&events(lines), now * SECOND).into_iter().map(seconds).collect()
}

#[test]
fn a_unit_is_failed_until_it_succeeds_and_a_later_failure_is_another_outage() {
    let nights = [(0, FAILED), (86_400, FAILED), (172_800, SUCCEEDED), (259_200, FAILED)];

    assert_eq!(failed(&nights, 300_000), [(0, 86_400, Some(172_800)), (259_200, 259_200, None)]);
}

#[test]
fn a_crash_loop_is_one_outage_and_a_start_counts_once_it_has_lasted() {
    let crashes = [(0, FAILED), (1, STOPPED), (1, STARTED), (11, FAILED), (12, STOPPED), (12, STARTED)];
    assert_eq!(failed(&crashes, 30), [(0, 11, None)]);
    assert_eq!(failed(&crashes, 100), [(0, 11, Some(12))]);

    let long_job = [(0, STARTED), (1800, FAILED), (86_400, STARTED)];
    assert_eq!(failed(&long_job, 86_400 + 1700), [(1800, 1800, None)]);

    let daemon = [(0, STARTED), (500_000, FAILED), (500_001, STARTED)];
    assert_eq!(failed(&daemon, 500_100), [(500_000, 500_000, Some(500_001))]);
}

#[test]
fn a_failure_during_a_requested_stop_is_none_but_that_of_the_next_start_is() {
    assert_eq!(failed(&[(0, STOPPING), (1, FAILED), (1, STOPPED), (2, STARTED)], 10), []);
    assert_eq!(failed(&[(0, STOPPING), (1, SUCCEEDED), (1, STOPPED), (2, FAILED)], 10), [(2, 2, None)]);
    assert_eq!(failed(&[(0, STOPPING), (1, FAILED), (2, FAILED)], 10), [(2, 2, None)]);
    assert_eq!(failed(&[(0, STOPPING), (5000, FAILED)], 5010), [(5000, 5000, None)]);
}

#[test]
fn a_restart_and_a_boot_explain_only_the_errors_that_they_can_cause() {
    let boot = "Startup finished in 2.1s (kernel) + 9.3s (userspace) = 11.4s.";
    let shutdown = "Stopped target multi-user.target - Multi-User System.";
    let all = events(&[
        (100, STOPPING),
        (103, STOPPED),
        (110, STARTED),
        (950, shutdown),
        (980, STARTED),
        (1000, boot),
    ]);

    for (error, expected) in [
        (("a", "killed", true), &[102, 960][..]),
        (("a", "killed", false), &[102, 960, 990]),
        (("proxy", "Backend a has no server", true), &[102, 105, 130, 960, 990]),
        (("shop", "Connection refused", false), &[102, 105, 960, 990]),
        (("proxy", "the disk is full", false), &[960, 990]),
        (("kernel", "the network is down", true), &[960]),
    ] {
        let seconds = [90, 102, 105, 130, 200, 960, 990, 1100].into_iter();
        assert_eq!(
            Vec::from_iter(seconds.filter(|at| explain(&all, error, at * SECOND))),
            expected,
            "{error:?}"
        );
    }
}

#[test]
fn a_line_that_reports_an_operators_request_is_expected() {
    for (message, is_expected) in [
        ("Server <_> is going DOWN for maintenance. <_> active and <_> backup servers left.", true),
        ("terminating connection due to administrator command", true),
        ("Server <_> is going DOWN for maintenance (DNS timeout status). <_> active", false),
        ("backend portal has no server available!", false),
    ] {
        assert_eq!(explain(&[], ("a", message, true), SECOND), is_expected, "{message}");
    }
}

fn error(service: &str, first: i64, reason: Option<Reason>) -> Error {
    let hosts = vec!["h".to_owned()];

    Error {
        service: service.into(),
        message: format!("m{}", first / MINUTE),
        hosts,
        count: 1,
        first,
        last: first,
        is_new: true,
        reason,
        ..Error::default()
    }
}

#[test]
fn a_severe_error_needs_no_history_and_a_lesser_one_must_last_or_be_rare() {
    let now: i64 = 100 * DAY;
    let ago = |days: i64| Some(now - days * DAY);
    let [severe, first] = [
        History { is_severe: true, ..History::default() },
        History { is_first: true, other_new: ago(2), ..History::default() },
    ];

    for (history, is_new, (count, length), expected) in [
        (severe, false, (1, 0), Some(Reason::Severe)),
        (History { previous: ago(4), ..severe }, false, (1, 0), Some(Reason::Severe)),
        (History { previous: ago(1), ..severe }, false, (1, 0), None),
        (first, true, (1, 0), None),
        (first, true, (20, 5 * MINUTE), Some(Reason::Lasting)),
        (first, false, (20, 5 * MINUTE), Some(Reason::Lasting)),
        (first, true, (19, HOUR), None),
        (first, true, (500, MINUTE), None),
        (History { other_new: ago(15), ..first }, true, (1, 0), Some(Reason::Rare)),
        (History { other_new: None, ..first }, false, (1, 0), None),
    ] {
        let mut error = Error { is_new, count, last: now + length, ..error("a", now, None) };
        error.judge(history, |_| false);
        assert_eq!(error.reason, expected, "{history:?} {count}");
    }
}

#[test]
fn an_expected_line_is_no_problem_and_hides_no_later_one() {
    let judged = |previous: Option<i64>, last: i64| {
        let mut error = Error { last, is_new: false, ..error("a", DAY, None) };
        error.judge(History { is_severe: true, previous, ..History::default() }, |at| [0, DAY].contains(&at));
        error.reason.map(|_| error.first)
    };

    assert_eq!(
        [judged(None, DAY), judged(None, DAY + 7), judged(Some(0), DAY + 7), judged(Some(1), DAY + 7)],
        [None, Some(DAY + 7), Some(DAY + 7), None]
    );
}

fn outage(minute: i64, recovered: Option<i64>) -> Error {
    let outage = Outage { recovered: recovered.map(|minute| minute * MINUTE), ..Outage::default() };

    error("a", minute * MINUTE, Some(Reason::Unit(outage)))
}

#[test]
fn a_problem_collects_the_errors_around_it_and_ends_with_its_unit_or_after_an_hour() {
    let (problems, others) = group(vec![
        error("a", 9 * MINUTE, None),
        error("a", 10 * MINUTE, Some(Reason::Severe)),
        outage(11, Some(12)),
        outage(13, None),
        error("a", 200 * MINUTE, None),
        error("b", 10 * MINUTE, Some(Reason::Rare)),
    ]);

    let ends = |minute: i64| {
        Vec::from_iter(problems.iter().map(|problem| problem.end(minute * MINUTE).map(|end| end / MINUTE)))
    };
    assert_eq!(
        Vec::from_iter(problems.iter().map(|problem| (&*problem.cause().message, problem.errors().len()))),
        [("m13", 1), ("m10", 3), ("m10", 1)]
    );
    assert_eq!([ends(20), ends(9000)], [[None, Some(12), None], [None, Some(12), Some(10)]]);
    assert_eq!(others, [error("a", 200 * MINUTE, None)]);
}

#[test]
fn a_summary_is_short_and_standing_errors_are_no_news() {
    let standing = Error { is_new: false, count: 900, ..error("web", 0, None) };
    let mut summary = Summary { range: (DAY, 2 * DAY), errors: vec![standing], ..Summary::default() };
    assert_eq!((summary.has_news(), &*summary.title()), (false, "Summary: no problems"));

    summary
        .problems
        .extend(group(vec![outage(5, None)]).0.into_iter().map(|problem| (problem, "no\nspace".to_owned())));
    assert!(!summary.has_news());

    summary.errors.extend((0..100).map(|number| error(&format!("s{:02}", number / 2), DAY, None)));
    summary.reboots = vec!["h".into(), "h".into()];
    assert_eq!(
        (summary.has_news(), &*summary.title()),
        (true, "Summary: 1 open problem, 100 new errors, 2 reboots")
    );

    let text: String = summary.text(&TimeZone::get("Asia/Tokyo").unwrap());
    for part in [
        "Open problems:\n- Jan 1 09:05 h a: no space\n",
        "- h s04 (2 new): m1440\n- and 45 more\n",
        "- 900× web: m0\n",
        "- h, 2 times\n",
    ] {
        assert!(text.contains(part) && text.lines().count() == 14, "{part}: {text}");
    }
}
