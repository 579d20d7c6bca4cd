//! Decides the times of syslog messages and documents, which are stored as they arrive.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::tz::{Offset, TimeZone};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::timeline::{CURRENT_NS, DAY_NS, Stated, Timeline, Verdict};
use crate::clock::{SECOND, TOLERANCE};

/// The number of hosts whose clocks are remembered. Each takes about 200 bytes. Beyond it, the quiet half is forgotten.
const HOSTS_MAX: usize = 1 << 15;
/// How long a relay may have queued a message. An older time is from a wrong clock.
const QUEUE_MAX_NS: i64 = 7 * DAY_NS;
/// The same for a time without a zone, from a host whose clock has never been right.
const UNKNOWN_QUEUE_MAX_NS: i64 = DAY_NS;
/// The delay of a clock varies by so much, because many headers have whole seconds.
const JITTER_NS: i64 = 2 * SECOND;
/// A clock is wrong if so many messages have the same delay for so long. A queue catches up instead.
const STEADY_MESSAGES: u32 = 3;
const STEADY_NS: i64 = 4 * SECOND;
/// How long a document may take to arrive, and still show its zone. With a higher value, more of a backlog in UTC would seem to
/// be in local time. With a lower one, a retry would get another time than the first attempt.
const DOCUMENT_DELAY_MAX_NS: i64 = 300 * SECOND;

/// The time that a syslog message gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// This time, which is that of its header.
    Own(i64),
    /// The arrival time.
    Arrival,
    /// The arrival time, because its header has no plausible one.
    WrongClock,
}

/// What is known about the clocks of the hosts that send syslog.
#[derive(Debug, Default)]
pub(crate) struct SenderClocks {
    hosts: BTreeMap<u64, Host>,
}

#[derive(Debug, Default)]
struct Host {
    timeline: Timeline,
    /// The delay of the recent messages, the arrival of the first of them, and their number.
    delay: i64,
    since: i64,
    messages: u32,
    /// Whether the delay has shrunk, and has not ended yet.
    is_catching_up: bool,
    is_wrong: bool,
    /// The arrival of the last message.
    seen: i64,
    /// The last stated time that was kept, and the time that its message got.
    kept: (i64, i64),
}

impl SenderClocks {
    /// Decides the time of a message from `host`, which `sender` has delivered.
    pub(crate) fn decide(&mut self, sender: IpAddr, host: &str, stated: Stated, arrival: i64) -> Choice {
        if self.hosts.len() >= HOSTS_MAX {
            let mut seen = Vec::from_iter(self.hosts.values().map(|host| host.seen));
            let middle = *seen.select_nth_unstable(HOSTS_MAX / 2).1;
            self.hosts.retain(|_, host| host.seen > middle);
        }

        let address = match sender {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        let key = xxh3_64_with_seed(host.as_bytes(), xxh3_64(&address.octets()));
        self.hosts.entry(key).or_default().decide(stated, arrival)
    }
}

impl Host {
    fn decide(&mut self, stated: Stated, arrival: i64) -> Choice {
        self.follow_delay(arrival.saturating_sub(stated.time), arrival);
        // A queue passes the offset of each zone while it catches up.
        if !self.is_catching_up {
            self.timeline.observe(stated, arrival, true);
        }

        let verdict = self.timeline.judge(stated, arrival, arrival);
        let age = verdict.time().map_or(i64::MIN, |time| arrival.saturating_sub(time));
        self.is_catching_up &= age > CURRENT_NS;
        if age.unsigned_abs() <= TOLERANCE.unsigned_abs() {
            return self.keep(stated, verdict, arrival);
        }

        let is_known_queue = matches!(verdict, Verdict::Late(_)) && !self.is_wrong;
        let is_queued = age > 0 && (self.is_catching_up || is_known_queue || age <= CURRENT_NS);
        if !is_queued && stated.zone_at(arrival, CURRENT_NS).is_some() {
            return Choice::Arrival;
        }

        let age_max = if stated.civil.is_none() || is_queued { QUEUE_MAX_NS } else { UNKNOWN_QUEUE_MAX_NS };
        if self.is_wrong || !(0..=age_max).contains(&age) {
            return Choice::WrongClock;
        }
        self.keep(stated, verdict, arrival)
    }

    fn follow_delay(&mut self, delay: i64, arrival: i64) {
        self.seen = arrival;

        // A clock that is known to be wrong may drift.
        let tolerance = if self.is_wrong { CURRENT_NS } else { JITTER_NS };
        if self.messages == 0 || delay.abs_diff(self.delay) > tolerance.unsigned_abs() {
            self.is_catching_up |= self.messages > 0 && (delay..=QUEUE_MAX_NS).contains(&self.delay);
            (self.delay, self.since, self.messages, self.is_wrong) = (delay, arrival, 0, false);
        }
        self.messages = self.messages.saturating_add(1);

        let steady_min = if self.is_catching_up { CURRENT_NS } else { STEADY_NS };
        if self.messages >= STEADY_MESSAGES && arrival.saturating_sub(self.since) >= steady_min {
            self.is_catching_up = false;
            self.is_wrong = delay.unsigned_abs() > TOLERANCE.unsigned_abs();
        }
    }

    /// The arrival time replaces a time that is ahead of it, or names only its second. Messages with one time stay in order.
    fn keep(&mut self, stated: Stated, verdict: Verdict, arrival: i64) -> Choice {
        let time = verdict.time().unwrap_or(arrival);
        self.timeline.accept(stated, verdict);

        let resolution = if time % SECOND == 0 { SECOND } else { 0 };
        if arrival < time.saturating_add(resolution) {
            self.kept = (time, arrival);
            return Choice::Arrival;
        }

        self.kept = (time, if self.kept.0 == time { self.kept.1.saturating_add(1) } else { time });
        Choice::Own(self.kept.1)
    }
}

/// Reads the times of the documents in one request. Other requests play no part, so any node gives a retry the same times.
#[derive(Debug, Default)]
pub struct DocumentTimes {
    /// Whether a time without a zone was old in every reading. A backlog passes the offset of the node's zone.
    is_backlog: bool,
}

impl DocumentTimes {
    #[inline]
    pub(super) fn decide(&mut self, stated: Stated, now: i64) -> i64 {
        if stated.civil.is_none() { stated.time } else { self.choose_zone(stated, now, TimeZone::system) }
    }

    fn choose_zone(&mut self, stated: Stated, now: i64, local: impl FnOnce() -> TimeZone) -> i64 {
        let judge =
            |stated: Stated| Timeline::default().judge(stated, now - DOCUMENT_DELAY_MAX_NS + CURRENT_NS, now);
        let usual = judge(stated);
        let is_open = usual == Verdict::Future || !self.is_backlog && !matches!(usual, Verdict::Current(_));
        let Some(civil) = stated.civil.filter(|_| is_open) else { return stated.time };

        let in_local_zone = jiff::Timestamp::from_nanosecond(civil.into())
            .ok()
            .and_then(|time| Stated::local(Offset::UTC.to_datetime(time), &local()));
        let others = [in_local_zone, Some(Stated::absolute(civil))].map(|other| other.map(judge));
        let mut others = others.into_iter().flatten();

        if let Some(Verdict::Current(time)) =
            others.clone().find(|other| matches!(other, Verdict::Current(time) if *time <= now + CURRENT_NS))
        {
            return time;
        }
        if usual != Verdict::Future {
            self.is_backlog = true;
            return stated.time;
        }

        // No delay explains a time in the future, so any zone that agrees is right.
        let in_any_zone = stated.zone_at(now, CURRENT_NS).map(|offset| civil - offset);
        in_any_zone.or_else(|| others.find_map(Verdict::time)).unwrap_or(stated.time)
    }
}

#[cfg(test)]
mod tests;
