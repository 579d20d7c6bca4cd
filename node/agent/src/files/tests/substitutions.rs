//! Tests that only the changed lines of a log without dates are sent after `sed -i`, and that none of them is skipped.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, proptest};

use super::edits::{AGENTS, Agent, change, undated};
use super::{Site, SystemDisk};

const PATTERN: &str = "*.log";
const NONE: [&str; 0] = [];

/// A log in which the lines with these numbers are masked.
fn masked(count: usize, numbers: &[usize]) -> String {
    let line = |number| if numbers.contains(&number) { format!("{number} ***\n") } else { undated(number) };

    (0..count).map(line).collect()
}

fn sent(numbers: &[usize]) -> Vec<String> {
    let lines = numbers.iter().map(|number| format!("a.log: {number} ***"));

    lines.chain(["a.log: later".to_owned()]).collect()
}

#[test]
fn only_the_changed_lines_are_sent_and_no_loss_is_reported() {
    for numbers in [&[50][..], &[1], &[98], &[99], &[10, 11, 12, 40, 70, 99]] {
        for agent in AGENTS {
            let found = change(&masked(100, &[]), &(masked(100, numbers) + "later\n"), false, agent);
            assert_eq!(found, (sent(numbers), Vec::new()), "{numbers:?} {agent:?}");
        }
    }
}

#[test]
fn a_changed_line_is_found_among_lines_that_repeat() {
    let log = |middle: &str| ["ping\npong\n".repeat(25), middle.into(), "ping\npong\n".repeat(25)].concat();

    for agent in AGENTS {
        let (found, reasons) =
            change(&log("password=x\n"), &(log("password=***\n") + "ping\n"), false, agent);
        assert_eq!(found, ["a.log: password=***", "a.log: ping"], "{agent:?}");
        assert_eq!(reasons, NONE, "{agent:?}");
    }
}

#[test]
fn a_long_file_is_compared_whole_if_it_is_open_and_otherwise_read_again() {
    for agent in AGENTS {
        let (found, reasons) =
            change(&masked(30_000, &[]), &(masked(30_000, &[900]) + "later\n"), false, agent);

        assert_eq!(found.len(), if agent == Agent::HasItOpen { 2 } else { 30_001 }, "{agent:?}");
        assert!(sent(&[900]).iter().all(|line| found.contains(line)), "{agent:?}");
        assert_eq!(reasons, NONE, "{agent:?}");
    }
}

#[test]
fn a_long_log_that_has_grown_for_minutes_continues_after_each_edit_during_a_stop() {
    let mut site = Site::new(PATTERN);
    site.append("a.log", &masked(2999, &[]));
    site.date("a.log", 1000);
    site.pass(3);
    site.append("a.log", &undated(2999));
    site.pass(3);

    site.restart(PATTERN, |site| site.replace("a.log", &(masked(3000, &[900, 2950]) + "later\n")));
    assert_eq!((site.pass(8), site.reasons()), (sent(&[2950]), Vec::new()));

    site.restart(PATTERN, |site| site.replace("a.log", &(masked(3000, &[900, 2950, 2960]) + "later\n")));
    assert_eq!(site.pass(8), ["a.log: 2960 ***"]);
    assert_eq!(site.reasons(), NONE);
}

#[test]
fn a_file_that_may_be_the_next_output_of_a_job_is_read_whole_and_is_no_loss() {
    for (count, number) in [(5, 2), (100, 0)] {
        let (found, reasons) =
            change(&masked(count, &[]), &masked(count, &[number]), false, Agent::IsStopped);
        assert_eq!((found.len(), reasons), (count, Vec::new()));
    }

    for agent in AGENTS {
        assert_eq!(change(&masked(100, &[]), &masked(100, &[50]), true, agent).0.len(), 100, "{agent:?}");
    }
}

#[test]
fn a_new_log_that_only_shares_routine_lines_with_the_earlier_one_is_a_loss() {
    let log = |run: usize| (0..30).map(|n| format!("ping\nping\njob {run}-{n}\n")).collect::<String>();

    for (before, after) in [(log(1), log(2)), (masked(100, &[]), masked(20, &[10]))] {
        let (found, reasons) = change(&before, &after, false, Agent::IsStopped);
        assert_eq!((found.len(), reasons), (after.lines().count(), vec!["file_gone".to_owned()]));
    }
}

#[test]
fn a_restart_before_the_changed_lines_are_delivered_neither_loses_nor_repeats_lines() {
    for second_edit in [&[][..], &[30, 50, 70]] {
        let mut site = Site::new(PATTERN);
        site.append("a.log", &masked(100, &[]));
        site.pass(7);
        site.replace("a.log", &(masked(100, &[30, 70]) + "later\n"));
        site.tracker.look(site.now + 1, &SystemDisk);

        if second_edit.is_empty() {
            site.restart(PATTERN, |_| {});
            assert_eq!(site.pass(8), sent(&[30, 70]));
        } else {
            site.restart(PATTERN, |site| site.replace("a.log", &(masked(100, second_edit) + "later\n")));
            let found = site.pass(8);
            assert!(sent(second_edit).iter().all(|line| found.contains(line)), "{found:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn changed_inserted_and_appended_lines_are_never_skipped(
        lines in vec((0..3_u8, 0..24_u8), 10..80),
        added in 0..10_usize,
    ) {
        let (mut before, mut after) = ("begin\n".to_owned(), "begin\n".to_owned());
        let mut owed = BTreeMap::from([("ping\n".to_owned(), added)]);
        for (number, (kind, action)) in lines.into_iter().enumerate() {
            let (old, new) = (if kind == 0 { "ping\n".into() } else { undated(number) }, format!("new {number}\n"));
            before += &old;
            match action {
                0 if kind > 0 => after += &new,
                1 => after += &(new.clone() + &old),
                2 if kind > 0 => {}
                _ => after += &old,
            }
            owed.insert(new.clone(), usize::from(after.contains(&new)));
        }

        let (found, _) = change(&before, &(after + &"ping\n".repeat(added)), false, Agent::HasItOpen);
        for (line, count) in owed {
            let line = format!("a.log: {}", line.trim_end());
            assert!(found.iter().filter(|found| **found == line).count() >= count, "{line}");
        }
    }
}
