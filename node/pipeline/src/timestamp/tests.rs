//! Tests which timestamps are found in lines.

use jiff::tz::{Offset, TimeZone};
use proptest::prelude::*;

use super::LineClock;
use super::format::TimeFormat;

fn clock() -> LineClock {
    let written: jiff::Timestamp = "2026-01-02T12:00:00Z".parse().unwrap();
    let zone = TimeZone::fixed(Offset::from_seconds(3600).unwrap());
    LineClock::new(i64::try_from(written.as_nanosecond()).unwrap(), zone)
}

fn check(line: &str, time: &str) {
    let told = clock().time_of(line);
    assert_eq!(jiff::Timestamp::from_nanosecond(told.into()).unwrap().to_string(), time, "{line}");
}

#[test]
fn a_zone_counts_after_a_date_that_starts_with_a_weekday() {
    check("Mon Sep 22 2025 04:51:01 -0500 (Eastern Standard Time) started", "2025-09-22T09:51:01Z");
    check("Mon Sep 22 2025 04:51:01 GMT-0500 (Eastern Standard Time) started", "2025-09-22T09:51:01Z");
}

#[test]
fn usual_shapes_are_read() {
    check("2025-09-22T04:51:01.5+02:00 host x: y", "2025-09-22T02:51:01.5Z");
    check("2025-09-22T04:51:01Z x", "2025-09-22T04:51:01Z");
    check("2025-09-22 04:51:01 status installed", "2025-09-22T03:51:01Z");
    check("2025-09-22 04:51:01.123 UTC [7] LOG: x", "2025-09-22T04:51:01.123Z");
    check("2025/09/22 04:51:01 [error] 7#7: x", "2025-09-22T03:51:01Z");
    check("Start-Date: 2025-09-22  04:51:01", "2025-09-22T03:51:01Z");
    check("[2025-09-22 04:51:01,250] INFO x", "2025-09-22T03:51:01.25Z");
    check("10.0.0.1 - - [22/Sep/2025:04:51:01 -0200] \"GET / HTTP/1.1\" 200", "2025-09-22T06:51:01Z");
    check("[Mon Sep 22 04:51:01.5 2025] [core:notice] x", "2025-09-22T03:51:01.5Z");
    check("Jan  2 04:51:01 host sshd[1]: x", "2026-01-02T03:51:01Z");
}

#[test]
fn compact_short_and_numeric_formats_are_read() {
    check("09-22 04:51:01.250  811  902 D Radio: on", "2025-09-22T03:51:01.25Z");
    check("[09.22 04:51:01] app.exe - open", "2025-09-22T03:51:01Z");
    check("250922 045101 17 INFO x", "2025-09-22T03:51:01Z");
    check("25/09/22 04:51:01 INFO x", "2025-09-22T03:51:01Z");
    check("20250922-4:51:1:25|Steps|x", "2025-09-22T03:51:01.025Z");
    check("20250922T045101Z x", "2025-09-22T04:51:01Z");
    check("I0922 04:51:01.500000 7 main.go:1] x", "2025-09-22T03:51:01.5Z");
    check("22 Sep 04:51:01.5 x", "2025-09-22T03:51:01.5Z");
    check("2024 Sep 22 04:51:01 x", "2024-09-22T03:51:01Z");
    check("I20240922 04:51:01.5 x", "2024-09-22T03:51:01.5Z");
    check("7:M 22 Sep 2025 04:51:01.5 * ready", "2025-09-22T03:51:01.5Z");
    check("Sep 22, 2025 4:51:01 PM Main run", "2025-09-22T15:51:01Z");
    check("Mon Sep 22 04:51:01 UTC 2024 x", "2024-09-22T04:51:01Z");
    check("22.09.2025 04:51:01 x", "2025-09-22T03:51:01Z");
    check("9/22/2025 12:51:01 AM x", "2025-09-21T23:51:01Z");
    check("2025-09-22-04.51.01.500000 x", "2025-09-22T03:51:01.5Z");
    check("1758516661.5 12 10.0.0.1 TCP_MISS/200", "2025-09-22T04:51:01.5Z");
    check("81 rack-2 fan state.slow 1758516661 1 x", "2025-09-22T04:51:01Z");
    check(r#"{"level":"info","ts":1758516661250}"#, "2025-09-22T04:51:01.25Z");
}

#[test]
fn any_separator_and_an_offset_after_any_clock_are_read() {
    for gap in ["|", " | ", "\t", ", ", ";", "_", " - ", "][", "@"] {
        check(&format!("2025-09-22{gap}04:51:01.5|INFO"), "2025-09-22T03:51:01.5Z");
    }
    for line in [
        "09/22/2025 04:51:01 PM-0600 x",
        "2025-09-22 04:51:01 PM -06:00 x",
        "22.09.2025\t16:51:01 -0600 x",
        "20250922T165101-0600 x",
        "25/09/22 22:51:01 UTC x",
    ] {
        check(line, "2025-09-22T22:51:01Z");
    }
    check("api.log.2025-01-01_00:00:00 2025-09-22 04:51:01 x", "2025-09-22T03:51:01Z");
}

#[test]
fn a_date_with_several_readings_follows_the_time_of_the_file() {
    for date in
        ["24/12/25", "12/24/25", "25-12-24", "24/12", "12.24", "24/12/2025", "12/24/2025", "24-12-2025"]
    {
        check(&format!("{date} 04:51:01 x"), "2025-12-24T03:51:01Z");
    }
    check("02/01/2026 04:51:01 AM x", "2026-01-02T03:51:01Z");
    check("3/4/2025 04:51:01 AM x", "2025-03-04T03:51:01Z");
    check("02/01/2026 04:51:01 x", "2026-01-02T03:51:01Z");
    check("01/02/2026:04:51:01 GMT ns-1 0-PPE-0 : x", "2026-01-02T04:51:01Z");

    for (date, is_ambiguous) in [
        ("24/12/25", false),
        ("17/06/09", false),
        ("09/06/17", true),
        ("13/04/2019", false),
        ("04/04/2019", false),
        ("03/04/2019", true),
    ] {
        let mut clock = clock();
        clock.time_of(&format!("{date} 04:51:01 x"));
        assert_eq!(clock.has_ambiguous_date(), is_ambiguous, "{date}");
    }
}

#[test]
fn the_steps_between_the_dates_of_an_old_file_show_their_order() {
    let lines = ["09/06/17 01:00:00 a", "10/06/17 01:00:00 b", "11/06/17 01:00:00 c"];
    let (mut first, mut second) = (clock(), clock());
    for line in lines {
        first.time_of(line);
    }

    second.learn_from(&first);
    assert_eq!(lines.map(|line| second.time_of(line) / 86_400_000_000_000), [17_326, 17_327, 17_328]);
    assert!(first.needs_whole_file() && !second.has_ambiguous_date());
}

#[test]
fn an_import_passes_over_a_date_with_a_label_unless_it_continues_the_log() {
    let mut clock = clock().for_import(None);
    let first = clock.time_of("2025-09-22 04:51:01 starting");

    assert_eq!(clock.time_of("Last successful backup: 2025-09-13 04:00:00"), first + 1);
    assert_eq!(clock.time_of("Finished: 2025-09-22 04:51:02"), first + 1_000_000_000);
}

#[test]
fn a_pipe_gets_the_zone_that_agrees_with_it_steadily() {
    let mut clock = clock();
    let ages = [0, 2, 4, 6].map(|second| {
        let now = 1_767_355_200_000_000_000 + second * 1_000_000_000;
        clock.set_now(now);
        clock.handle_written(now);

        let time = clock.time_of(&format!("2026-01-02 12:00:0{second} x"));
        clock.handle_caught_up();
        (now - time) / 1_000_000_000
    });

    assert_eq!(ages, [3600, 3600, 3600, 0]);
}

#[test]
fn zone_names_and_short_offsets_are_applied() {
    check("2025-09-22 04:51:01.5 CEST [7] LOG: x", "2025-09-22T02:51:01.5Z");
    check("Sep 22 04:51:01 MESZ: x", "2025-09-22T02:51:01Z");
    check("2025-09-22 04:51:01 PDT x", "2025-09-22T11:51:01Z");
    check("2025-09-22 04:51:01 +03 [7] LOG: x", "2025-09-22T01:51:01Z");
    check("Mon Sep 22 04:51:01 JST 2025 x", "2025-09-21T19:51:01Z");
    // Neither is a zone, and `CST` has three meanings.
    for rest in ["GET /", "-12 degrees", "CST x"] {
        check(&format!("2025-09-22 04:51:01 {rest}"), "2025-09-22T03:51:01Z");
    }
}

#[test]
fn a_name_of_the_local_zone_decides_an_hour_that_occurs_twice() {
    let zone = TimeZone::posix("CST6CDT,M3.2.0,M11.1.0").unwrap();
    let mut clock = LineClock::new(i64::MAX / 2, zone);
    let summer = clock.time_of("2025-11-02 01:30:00 CDT x");
    assert_eq!(clock.time_of("2025-11-02 01:30:00 CST x") - summer, 3_600_000_000_000);
}

#[test]
fn the_first_timestamp_counts_and_other_numbers_do_not() {
    check("25/09/22 04:51:01 expires 2025-12-01 00:00:00", "2025-09-22T03:51:01Z");
    check("1234567890 2025-09-22 04:51:01 x", "2025-09-22T03:51:01Z");
    check("- 1758516661 n7 2025-09-21-21.51.01.5 x", "2025-09-22T04:51:01Z");
    let mut clock = clock();
    let first = clock.time_of("2025-09-22 04:51:01 failed");
    assert_eq!(clock.time_of("  order 1234567890"), first + 1);
}

#[test]
fn a_format_from_the_user_is_found_anywhere_in_the_line() {
    for (format, line) in [
        ("%d/%m/%Y %H:%M:%S", "till 3: 02/09/2025 04:51:01 paid"),
        ("02/01/06 15:04:05.000 -0700", "02/09/25 05:51:01.000 +0200 paid"),
        ("%Y年%m月%d日 %I:%M:%S %p", "2025年9月2日 4:51:01 am"),
        ("UnixMs", "id=7 at=1756785061000"),
    ] {
        let mut clock = clock().for_import(Some(TimeFormat::parse(format).unwrap()));
        assert_eq!(clock.time_of(line), 1_756_785_061_000_000_000, "{format}");
    }
    for format in ["yyyy-MM-dd HH:mm:ss", "%H:%M", "%m %d %Q", "%m %d %d"] {
        TimeFormat::parse(format).unwrap_err();
    }
}

#[test]
fn a_date_without_a_year_is_never_after_the_file() {
    check("Dec 31 04:51:01 host sshd[1]: x", "2025-12-31T03:51:01Z");
}

#[test]
fn no_time_or_an_impossible_one_is_that_of_the_file() {
    for line in ["hello", "", "2025-13-40 99:00:00 x", "2099-01-01 00:00:00 x", "Xyz 10 10:10:10 x"] {
        check(line, "2026-01-02T12:00:00Z");
    }
}

#[test]
fn lines_without_a_time_follow_the_one_before_and_lines_of_one_second_stay_apart() {
    let mut clock = clock();
    let first = clock.time_of("2025-09-22 04:51:01 x");
    let others = ["  at frame", "2025-09-22 04:51:01 x", "more"].map(|line| clock.time_of(line));
    assert_eq!(others, [first + 1, first + 2, first + 3]);
    assert_eq!(clock.time_of("2025-09-22 04:51:02 x"), first + 1_000_000_000);
    assert_eq!(clock.time_of("2025-09-22 04:51:01 x"), first + 4);
}

proptest! {
    #[test]
    fn no_line_is_too_strange(line in "\\PC{0,300}", stamp in "[0-9:/ TZ+.-]{0,40}") {
        clock().time_of(&line);
        clock().time_of(&stamp);
    }
}
