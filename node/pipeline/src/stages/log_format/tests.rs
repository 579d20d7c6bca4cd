//! Tests the times that the lines of a growing file get.

use std::num::NonZeroI64;

use jiff::tz::TimeZone;

use super::LogFormat;
use crate::clock::SECOND;
use crate::entry::Entry;
use crate::stages::Now;
use crate::stages::stage::Stage;
use crate::timestamp::LineClock;
use crate::yaml::{Remarks, Section, read};

/// 2026-01-15T12:00:00Z
const START: i64 = 1_768_478_400;
const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// The time so many seconds after [`START`], in UTC and without a zone.
fn at(seconds: i64) -> String {
    jiff::Timestamp::from_second(START + seconds).unwrap().strftime("%F %T").to_string()
}

/// A file that the agent follows. Times are in seconds after [`START`].
struct Followed {
    stage: LogFormat,
    times: Vec<i64>,
    losses: usize,
}

impl Followed {
    fn in_zone(zone: &str, settings: &str) -> Followed {
        let (config, remarks) = (read(settings).unwrap(), Remarks::default());
        let mut stage = LogFormat::read(&Section::new("log_format", &config, &remarks).unwrap()).unwrap();

        if stage.zone.is_none() {
            stage.position(&Entry::default(), &Now::silent(0), &mut drop);
            stage.streams[0].clock = LineClock::new(0, TimeZone::posix(zone).unwrap()).for_agent(None);
        }
        Followed { stage, times: Vec::new(), losses: 0 }
    }

    fn new() -> Followed {
        Followed::in_zone("UTC0", "{}")
    }

    fn write(&mut self, time: i64, lines: &[String]) -> &mut Self {
        self.read(time, time, lines)
    }

    fn read(&mut self, written: i64, read: i64, lines: &[String]) -> &mut Self {
        let now = Now::silent((START + read) * SECOND);
        let mut out = |entry: Entry| {
            self.times
                .extend(entry.line.split(|byte| *byte == b'\n').map(|_| entry.timestamp / SECOND - START));
        };
        self.stage.release(false, &now, &mut out);

        for (number, line) in (1..).zip(lines) {
            let mut entry = Entry { line: line.clone().into(), ..Entry::default() };
            entry.stamp(now.time);
            entry.extracted.modified = NonZeroI64::new((START + written) * SECOND);
            entry.extracted.is_last_in_file = number == lines.len();
            self.stage.process(entry, &now, &mut out);
        }
        self.losses += now.take_losses().len();
        self
    }

    /// The time of each line.
    fn times(&mut self) -> Vec<i64> {
        self.read(400 * DAY, 400 * DAY, &[]).times.clone()
    }
}

fn lines(times: impl IntoIterator<Item = i64>, text: &str) -> Vec<String> {
    times.into_iter().map(|time| format!("{} {text}", at(time))).collect()
}

fn text(line: &str) -> Vec<String> {
    vec![line.to_owned()]
}

#[test]
fn a_mentioned_date_moves_no_line() {
    for date in [at(-9 * DAY), at(-3 * HOUR - 400), at(30 * DAY)] {
        for mention in [
            format!("Last successful backup: {date}"),
            format!("Certificate expires {date}"),
            format!("Modify: {date}.000000000 +0000"),
            format!("-rw-r--r-- 1 root root 512 {date}.000000000 +0000 backup.tar"),
            format!("{date}       1024 backup.tar"),
        ] {
            for first in [lines([0], "Starting"), text("Starting"), Vec::new()] {
                for count in if date.starts_with(&at(0)[..10]) { 1..2 } else { 1..5 } {
                    let all = [first.clone(), vec![mention.clone(); count], text("ERROR: the step failed")]
                        .concat();

                    assert_eq!(Followed::new().write(0, &all).times(), vec![0; all.len()], "{all:?}");
                }
            }
        }
    }
}

#[test]
fn a_mention_needs_no_line_after_it_and_is_no_loss() {
    for mention in [
        format!("Last backup: {}", at(-HOUR)),
        format!("Next run: {}", at(300)),
        format!("Expires: {}", at(DAY)),
    ] {
        let mut file = Followed::new();

        assert_eq!(file.write(0, &text(&mention)).write(3, &text("failed")).times(), [0, 3]);
        assert_eq!(file.losses, 0);
    }

    let times = Followed::new().write(0, &lines([0], "a")).write(20, &lines([-9 * DAY], "b")).times();
    assert_eq!(times, [0, 20]);
}

#[test]
fn a_long_listing_between_the_lines_of_a_live_log_is_mentioned() {
    let all =
        [lines([0], "listing"), lines((-90..-1).map(|day| day * DAY), "a.tar"), text("ERROR: full")].concat();

    assert_eq!(Followed::new().write(0, &all).times(), vec![0; all.len()]);
}

#[test]
fn a_log_that_is_copied_in_keeps_its_times() {
    for count in [1, 3, 50, 2500] {
        let old = Vec::from_iter((0..count).map(|second| second - 9 * DAY));
        assert_eq!(Followed::new().write(0, &lines(old.clone(), "paid")).times(), old);

        if count >= 50 {
            let appended =
                Followed::new().write(0, &lines([0], "a")).write(5, &lines(old.clone(), "paid")).times();
            assert_eq!(appended[1..], old);

            let ended =
                Followed::new().write(0, &[lines(old.clone(), "paid"), text("done")].concat()).times();
            assert_eq!(ended, [old, vec![0]].concat());
        }
    }

    let crash = [lines([-DAY], "ERROR failed"), text("\tat a.B(B.java:1)")].concat();
    assert_eq!(Followed::new().write(0, &crash).write(3, &text("restarted")).times(), [-DAY, -DAY, 3]);
}

#[test]
fn a_buffer_or_a_backlog_is_not_shifted() {
    for zone in ["UTC0", "CET-1"] {
        let local = if zone == "UTC0" { 0 } else { HOUR };
        let written = |times: &[i64]| lines(times.iter().map(|time| time + local), "INFO paid");

        // Both buffers end exactly an hour before their write.
        let mut file = Followed::in_zone(zone, "{}");
        file.write(0, &written(&[0])).write(2 * HOUR, &written(&[10, HOUR]));
        assert_eq!(file.write(3 * HOUR, &written(&[2 * HOUR])).times(), [0, 10, HOUR, 2 * HOUR]);

        let backlog = Vec::from_iter((-2 * HOUR..=0).step_by(2));
        assert_eq!(Followed::in_zone(zone, "{}").write(0, &written(&backlog)).times(), backlog);
    }

    let late = [lines([-3000], "a"), text("note"), lines([0], "b")].concat();
    assert_eq!(Followed::new().read(0, HOUR, &late).times(), [-3000, -3000, 0]);
}

#[test]
fn a_late_record_keeps_its_time_and_moves_no_other_line() {
    let all = [lines([0, -1000], "INFO request"), text("ERROR: failed"), lines([0], "INFO request")].concat();

    assert_eq!(Followed::new().write(0, &all).times(), [0, -1000, 0, 0]);
}

#[test]
fn a_log_in_utc_is_current_from_its_first_line() {
    for zone in ["JST-9", "IST-5:30", "COT5", "NST3:30"] {
        let mut file = Followed::in_zone(zone, "{}");
        file.write(1, &lines([-500, 0], "ERROR a")).read(900, 5000, &lines([100, 200], "ERROR b"));

        assert_eq!((file.times(), file.losses), (vec![-500, 0, 100, 200], 0), "{zone}");
    }
}

#[test]
fn any_other_zone_applies_once_it_is_steady_and_follows_summer_time() {
    for offset in [-8 * HOUR, -HOUR * 7 / 2, HOUR * 23 / 4, 13 * HOUR] {
        let mut file = Followed::new();
        for time in [0, 2, 4] {
            file.write(time, &lines([time + offset], "ERROR a"));
        }
        file.write(900, &lines([300 + offset], "INFO buffered"));
        assert_eq!(file.times, [0, 2, 4]);

        if offset % HOUR == 0 {
            file.write(DAY, &lines([DAY + offset + HOUR], "INFO summer"));
            file.write(DAY + 9, &lines([DAY + 9 + offset], "INFO winter"));
            assert_eq!(file.times()[3..], [300, DAY, DAY + 9]);
        }
        assert_eq!(file.losses, 0);
    }
}

#[test]
fn programs_in_two_zones_can_share_a_file() {
    let mut file = Followed::in_zone("JST-9", "{}");
    for time in [0, 20] {
        file.write(time, &lines([time + 9 * HOUR, time, time + 9 * HOUR], "INFO a"));
    }

    assert_eq!(file.times(), [0, 0, 0, 20, 20, 20]);
}

#[test]
fn a_named_location_is_never_replaced() {
    let mut file = Followed::in_zone("", "{location: Asia/Tokyo}");
    for time in [0, 2, 4, 6] {
        file.write(time, &lines([time], "ERROR a"));
    }

    assert_eq!(file.times(), [0, 2, 4, 6].map(|time| time - 9 * HOUR));
}
