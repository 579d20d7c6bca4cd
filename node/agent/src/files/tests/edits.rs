//! Tests that an edited log continues after its known lines, and that no line is skipped on a guess.

use std::fs;
use std::io::Write;

use proptest::prelude::{ProptestConfig, any, proptest};

use super::Site;
use crate::files::known::SECOND;

const PATTERN: &str = "*.log";

type Edit = fn(&mut Vec<String>);

fn dated(number: usize) -> String {
    format!("2027-01-08 13:{:02}:{:02} step {number} finished\n", number / 180, number / 3 % 60)
}

pub(super) fn undated(number: usize) -> String {
    format!("step {number} finished\n")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Agent {
    HasItOpen,
    HasClosedIt,
    IsStopped,
}

pub(super) const AGENTS: [Agent; 3] = [Agent::HasItOpen, Agent::HasClosedIt, Agent::IsStopped];

/// Has the agent read a log, gives the log another text, and returns the lines that follow and the losses.
pub(super) fn change(
    before: &str,
    after: &str,
    is_in_place: bool,
    agent: Agent,
) -> (Vec<String>, Vec<String>) {
    let mut site = Site::new(PATTERN);
    site.append("a.log", before);
    assert_eq!(site.pass(7).len(), before.lines().count());
    if agent == Agent::HasClosedIt {
        site.now += 300 * SECOND;
        site.pass(2);
        assert_eq!(site.tracker.open_files(), 0);
    }

    if is_in_place {
        site.overwrite(after)
    } else {
        site.replace("a.log", after)
    }
    if agent == Agent::IsStopped {
        site.restart(PATTERN, |_| {});
    }
    let (mut lines, mut reasons) = (site.pass(8), site.reasons());

    site.restart(PATTERN, |_| {});
    lines.extend(site.pass(8));
    reasons.extend(site.reasons());
    (lines, reasons)
}

#[track_caller]
fn check_continues(line: fn(usize) -> String, count: usize, edit: Edit, is_in_place: bool) {
    let mut lines: Vec<String> = (0..count).map(line).collect();
    let before = lines.concat();
    edit(&mut lines);

    for agent in AGENTS {
        let (found, reasons) = change(&before, &(lines.concat() + "later\n"), is_in_place, agent);
        let case = format!("{count} {is_in_place} {agent:?} {}", lines[0]);
        assert_eq!(found, ["a.log: later"], "{case}");

        // A stopped agent cannot know how much a truncation has removed.
        let is_cut_off = is_in_place && before.starts_with(&lines.concat());
        assert_eq!(reasons.is_empty(), !is_cut_off || agent != Agent::IsStopped, "{case}");
    }
}

const TRIMS: [Edit; 3] = [
    |lines| drop(lines.drain(..lines.len() / 2)),
    |lines| *lines = lines[1..lines.len() - 1].to_vec(),
    |lines| {
        *lines = lines.split_off(lines.len() - 20);
        lines[0].drain(..7);
    },
];
const REMOVALS: [Edit; 3] = [
    |lines| drop(lines.remove(7)),
    |lines| drop(lines.pop()),
    |lines| lines.retain(|line| !line.contains("9 f")),
];

#[test]
fn a_dated_log_continues_after_any_edit() {
    let substitutions: [Edit; 2] = [
        |lines| lines[70] = lines[70].replace("step", "a step"),
        |lines| lines[..5].iter_mut().for_each(|line| *line = line.replace("step", "stage")),
    ];

    for (count, is_in_place) in [(100, false), (100, true), (3000, false)] {
        for edit in TRIMS.into_iter().chain(REMOVALS).chain(substitutions) {
            check_continues(dated, count, edit, is_in_place);
        }
    }
    TRIMS.into_iter().chain(REMOVALS).for_each(|edit| check_continues(dated, 3000, edit, true));
}

#[test]
fn a_log_without_dates_continues_after_lines_were_removed() {
    TRIMS.into_iter().chain(REMOVALS).for_each(|edit| check_continues(undated, 100, edit, false));
    TRIMS.into_iter().for_each(|edit| check_continues(undated, 100, edit, true));
}

#[test]
fn a_dated_log_continues_although_its_lines_repeat_within_each_second() {
    check_continues(|number| dated(number / 3 * 3), 99, TRIMS[0], true);
}

#[test]
fn a_log_that_keeps_its_size_continues_each_time() {
    let mut site = Site::new(PATTERN);
    let window = |end: usize| (end - 50..end).map(dated).collect::<String>();
    site.append("a.log", &window(150));
    site.pass(3);

    for end in 151..160 {
        site.overwrite(&window(end));
        assert_eq!(site.pass(3), [format!("a.log: {}", dated(end - 1).trim_end())]);
    }
    assert!(site.reasons().is_empty());
}

#[test]
fn text_that_may_be_new_is_read_whole() {
    let list = |range: std::ops::Range<usize>| range.map(undated).collect::<String>();
    let excerpt: String = (0..40).map(dated).collect();
    let cycle = [dated(0), dated(1), dated(2)].concat();

    for (before, after) in [
        ("ping\n".repeat(100), "ping\n".repeat(53)),
        (list(0..10).repeat(10), list(0..10).repeat(5)),
        (cycle.repeat(30), cycle.repeat(20)),
        (list(0..100), list(0..20)),
        (list(0..100), list(97..100)),
        (format!("Monday\n{}", list(0..40)), format!("Tuesday\n{}", list(10..40))),
        (format!("OK\n{excerpt}"), format!("FAILED\n{excerpt}")),
        (format!("2027-01-08 14:00:00 OK\n{excerpt}"), format!("2027-01-08 15:00:00 FAILED\n{excerpt}")),
    ] {
        for is_in_place in [false, true] {
            let (found, _) = change(&before, &after, is_in_place, Agent::HasItOpen);
            assert_eq!(found.len(), after.lines().count(), "{is_in_place} {after}");
        }
    }

    let (found, _) = change(&list(0..40), &(list(0..20) + &list(21..40)), true, Agent::HasItOpen);
    assert_eq!(found.len(), 39, "a job may have had one error less");
}

#[test]
fn a_trim_that_removes_unread_lines_is_a_loss() {
    let text = |range: std::ops::Range<usize>| range.map(dated).collect::<String>();

    for (is_in_place, reason) in [(true, "file_truncated"), (false, "file_gone")] {
        let (found, reasons) = change(&text(0..100), &text(110..160), is_in_place, Agent::IsStopped);
        assert_eq!((found.len(), reasons), (50, vec![reason.to_owned()]));
    }
}

#[test]
fn both_files_are_read_once_if_the_program_keeps_the_replaced_one_open() {
    for backup in [None, Some("a.log.bak")] {
        let mut site = Site::new(PATTERN);
        let text = |range: std::ops::Range<usize>| range.map(dated).collect::<String>();
        site.append("a.log", &text(0..100));
        site.pass(3);

        let mut program = fs::File::options().append(true).open(site.path("a.log")).unwrap();
        let end = if backup.is_some() { 100 } else { 200 };
        program.write_all(text(100..end).as_bytes()).unwrap();
        backup.inspect(|name| site.rename("a.log", name));
        site.replace("a.log", &text(end - 50..end));
        site.expect(&text(100..end));

        program.write_all(text(200..201).as_bytes()).unwrap();
        site.append("a.log", &text(201..202));
        site.expect(&text(200..202));
        assert!(site.reasons().is_empty());
    }
}

#[test]
fn lines_that_were_not_delivered_before_an_edit_survive_a_crash() {
    for seconds in [3, 20] {
        let mut site = Site::new(PATTERN);
        let text = |range: std::ops::Range<usize>| range.map(dated).collect::<String>();
        site.append("a.log", &text(0..100));
        site.pass(3);
        site.append("a.log", &text(100..110));
        drop(site.tracker.read(site.now).unwrap());

        site.overwrite(&text(60..111));
        let early = site.pass(seconds).len();
        site.restart(PATTERN, |_| {});
        assert_eq!(early + site.pass(10).len(), 11, "{seconds}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn lines_that_are_added_after_a_trim_are_never_skipped(
        kinds in proptest::collection::vec(0..4_u8, 2..80),
        removed in 1..80_usize,
        added in 1..20_usize,
        is_in_place in any::<bool>(),
    ) {
        let line = |(number, kind): (usize, &u8)| match kind {
            0 => dated(number),
            1 => undated(number),
            _ => "ping\n".to_owned(),
        };
        let lines: Vec<String> = ["begin\n".to_owned()].into_iter().chain(kinds.iter().enumerate().map(line)).collect();
        let after = lines[removed.min(lines.len())..].concat() + &"ping\n".repeat(added);

        let (found, _) = change(&lines.concat(), &after, is_in_place, Agent::HasItOpen);
        assert!(found.iter().filter(|line| *line == "a.log: ping").count() >= added);
    }
}
