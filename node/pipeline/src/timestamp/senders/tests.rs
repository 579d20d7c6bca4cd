//! Tests the times of syslog messages and documents.

use jiff::tz::{Offset, TimeZone};

use super::{Choice, DocumentTimes, HOSTS_MAX, SenderClocks};
use crate::clock::SECOND;
use crate::timestamp::Stated;

const NOW: i64 = 1_700_000_000 * SECOND;
const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// A time so many seconds after [`NOW`]. One without a zone is read in UTC.
fn stated(seconds: i64, has_zone: bool) -> Stated {
    let time = NOW + seconds * SECOND;

    Stated { civil: (!has_zone).then_some(time), ..Stated::absolute(time) }
}

/// Takes the arrival and the stated time of each message of a host, and returns the time that it gets.
fn times(has_zone: bool, messages: impl IntoIterator<Item = (i64, i64)>) -> Vec<i64> {
    let mut clocks = SenderClocks::default();
    let decide = |(arrival, time): (i64, i64)| match clocks.decide(
        [10, 0, 0, 7].into(),
        "gate",
        stated(time, has_zone),
        NOW + arrival * SECOND,
    ) {
        Choice::Own(time) => (time - NOW).div_euclid(SECOND),
        Choice::Arrival | Choice::WrongClock => arrival,
    };

    messages.into_iter().map(decide).collect()
}

#[test]
fn a_queue_keeps_its_times_while_it_passes_the_offsets_of_zones() {
    for has_zone in [true, false] {
        let queue = Vec::from_iter((0..2000).map(|at| (at / 20, at * 10 - 20_000)));

        assert_eq!(times(has_zone, queue.clone()), Vec::from_iter(queue.iter().map(|(_, time)| *time)));
    }
    assert_eq!(times(true, [(0, -3 * DAY)]), [-3 * DAY]);
    assert_eq!(times(false, [(0, 0), (3 * DAY, DAY), (3 * DAY, 3 * DAY - HOUR)]), [0, DAY, 3 * DAY - HOUR]);
}

#[test]
fn a_wrong_clock_gets_the_arrival_time() {
    for time in [-400 * DAY, -8 * DAY, 100, HOUR, 400 * DAY] {
        assert_eq!([true, false].map(|has_zone| times(has_zone, [(0, time)])), [[0], [0]], "{time}");
    }
    assert_eq!(times(false, [(0, -3 * DAY)]), [0]);

    let steady = [0, 2, 4, 6, 900].map(|at| (at, at - 1000));
    assert_eq!(times(true, steady), [-1000, -998, 4, 6, 900]);
}

#[test]
fn a_device_in_another_zone_is_current_and_its_queue_is_read_in_that_zone() {
    for offset in [-5 * HOUR, -HOUR * 7 / 2, HOUR * 11 / 2, 9 * HOUR] {
        let messages = [(0, 0), (2, 2), (4, 4), (5000, 1000), (5000, 1001)];

        assert_eq!(times(false, messages.map(|(at, time)| (at, time + offset))), [0, 2, 4, 1000, 1001]);
    }
}

#[test]
fn the_messages_of_one_second_keep_their_order() {
    let mut clocks = SenderClocks::default();
    let choices = [900, 1100]
        .map(|millis| clocks.decide([10, 0, 0, 7].into(), "", stated(0, true), NOW + millis * 1_000_000));

    assert_eq!(choices, [Choice::Arrival, Choice::Own(NOW + 900_000_001)]);
}

#[test]
fn the_number_of_remembered_hosts_is_limited() {
    let mut clocks = SenderClocks::default();
    for host in 0..=HOSTS_MAX {
        clocks.decide([10, 0, 0, 7].into(), &host.to_string(), stated(0, true), NOW + host as i64);
    }

    assert_eq!(clocks.hosts.len(), HOSTS_MAX / 2);
}

/// The times of a request's documents, on a node in the zone with this offset.
fn documents<const N: usize>(offset: i64, seconds: [i64; N]) -> [i64; N] {
    let zone = || TimeZone::fixed(Offset::from_seconds(offset as i32).unwrap());
    let mut times = DocumentTimes::default();

    seconds.map(|time| (times.choose_zone(stated(time, false), NOW, zone) - NOW) / SECOND)
}

#[test]
fn a_document_is_in_utc_or_in_the_zone_that_agrees_with_its_arrival() {
    for offset in [-5 * HOUR, -HOUR * 7 / 2, HOUR * 11 / 2] {
        assert_eq!(documents(offset, [offset - 200, -3, offset - 1]), [-200, -3, -1]);
    }
    assert_eq!(documents(9 * HOUR, [9 * HOUR - 1000]), [-1000]);
    assert_eq!(documents(0, [2 * HOUR - 1, 1000]), [-1, 1000]);
}

#[test]
fn a_backlog_of_documents_is_not_shifted() {
    let backlog = [-6 * HOUR, -5 * HOUR, -HOUR, 0];

    assert_eq!(documents(-5 * HOUR, backlog), backlog);
    assert_eq!(documents(0, [-5 * HOUR]), [-5 * HOUR]);
}
