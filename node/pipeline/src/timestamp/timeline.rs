//! Decides whether a stated time is that of its line, from the time of the write or arrival, and the lines before it.
//!
//! Files, imports, syslog and documents all call [`Timeline::judge`]. They differ in what they can do about a doubtful time.
//! The agent waits for the next lines of the file, and asks [`Timeline::is_log`]. Network listeners cannot wait, and an
//! import has been told to keep the times.

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

use crate::clock::SECOND;

pub(super) const DAY_NS: i64 = 86_400 * SECOND;
/// How far a timestamp may be in the future. A node does not store later ones as they are by default.
pub(super) const FUTURE_MAX_NS: i64 = 600 * SECOND;

/// A time that is at most so long before its write needs no other evidence. Lines may also be so far out of order.
pub(crate) const CURRENT_NS: i64 = 60 * SECOND;
/// The last line of a write shows a zone if it is so close to the write in that zone. With a higher value, more lines of a
/// program that buffers would do so by chance.
const ZONE_DELAY_MAX_NS: i64 = 10 * SECOND;
/// An unexpected zone applies once so many writes have shown it, over at least this time.
const STEADY_WRITES: u32 = 3;
const STEADY_NS: i64 = 2 * SECOND;
/// The offsets in use that are not whole hours, in minutes.
const ODD_OFFSETS: [i64; 13] = [-570, -210, -150, 210, 270, 330, 345, 390, 525, 570, 630, 765, 825];
const MINUTE_NS: i64 = 60 * SECOND;
const HOUR_NS: i64 = 60 * MINUTE_NS;

/// The time that a text states. Times are in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stated {
    /// If the text has no zone, this is its reading in the usual one.
    pub time: i64,
    /// The reading in UTC of a text without a zone.
    pub(crate) civil: Option<i64>,
    pub(crate) place: Place,
}

/// Where a timestamp is in its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// In a header or a field that a format defines.
    Field,
    /// After a word, as in `Last backup: DATE`.
    Label,
    /// Anywhere else, such as at the start.
    Plain,
}

impl Stated {
    #[inline]
    pub(crate) fn absolute(time: i64) -> Stated {
        Stated { time, civil: None, place: Place::Field }
    }

    pub(crate) fn local(civil: DateTime, zone: &TimeZone) -> Option<Stated> {
        let nanos = |time: jiff::Timestamp| i64::try_from(time.as_nanosecond()).ok();
        let in_utc = nanos(Offset::UTC.to_timestamp(civil).ok()?)?;

        Some(Stated { civil: Some(in_utc), ..Stated::absolute(nanos(zone.to_timestamp(civil).ok()?)?) })
    }

    pub(super) fn plus(self, nanos: i64) -> Option<Stated> {
        let civil = self.civil.map(|civil| civil.saturating_add(nanos));

        Some(Stated { time: self.time.checked_add(nanos)?, civil, ..self })
    }

    /// Whether this date has a label, unlike the log's previous timestamp, and is not between that one and the write.
    pub(super) fn is_mentioned_after(self, previous: Stated, written: i64) -> bool {
        let span = previous.time.saturating_sub(CURRENT_NS)..=written.saturating_add(CURRENT_NS);

        self.place == Place::Label
            && previous.place != Place::Label
            && !span.is_empty()
            && !span.contains(&self.time)
    }

    /// The offset of the zone in which a time without one is within `tolerance` of `written`.
    pub(crate) fn zone_at(self, written: i64, tolerance: i64) -> Option<i64> {
        let ahead =
            self.civil?.checked_sub(written).filter(|ahead| ahead.unsigned_abs() < DAY_NS.unsigned_abs())?;
        let minutes = (ahead + 15 * MINUTE_NS / 2).div_euclid(15 * MINUTE_NS) * 15;
        let exists =
            minutes % 60 == 0 && (-12..=14).contains(&(minutes / 60)) || ODD_OFFSETS.contains(&minutes);

        Some(minutes * MINUTE_NS).filter(|offset| exists && (ahead - offset).abs() <= tolerance)
    }
}

/// What a stated time is to its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It agrees with the write.
    Current(i64),
    /// It is older, and continues the lines before it, as in a backlog or a program's buffer.
    Late(i64),
    /// It is older, and may be a mentioned date, the start of a copied log, or in another zone.
    Doubtful(i64),
    Future,
}

impl Verdict {
    pub(crate) fn time(self) -> Option<i64> {
        match self {
            Verdict::Current(time) | Verdict::Late(time) | Verdict::Doubtful(time) => Some(time),
            Verdict::Future => None,
        }
    }
}

/// Lines with doubtful times that were written together, and what surrounds them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// The number of lines with a time.
    pub(crate) dates: usize,
    /// The last of those times, and when its line was written.
    pub(crate) time: i64,
    pub(crate) written: i64,
    /// Whether all of them have a label.
    pub(crate) has_labels: bool,
    /// Whether the lines were read as soon as they were written.
    pub(crate) is_prompt: bool,
    /// Whether an event without a time comes before the first, and after the last.
    pub(crate) follows_undated: bool,
    pub(crate) precedes_undated: bool,
}

/// What the earlier lines of one log or sender have shown.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    /// The offset of timestamps without a zone, if it is not that of the usual zone.
    offset: Option<i64>,
    /// Whether such a timestamp has agreed with its write.
    knows_zone: bool,
    streak: Option<Streak>,
    /// The time that the log has reached, and its place.
    last: Option<(i64, Place)>,
    /// Whether a time has agreed with its write, and the log has continued from there.
    is_live: bool,
}

/// Consecutive writes that show the same other zone.
#[derive(Clone, Copy, Debug)]
struct Streak {
    offset: i64,
    writes: u32,
    /// The first write, and the time in it.
    written: i64,
    time: i64,
}

impl Timeline {
    /// Judges the time in a line that was written or has arrived at `written`.
    pub(crate) fn judge(&self, stated: Stated, written: i64, now: i64) -> Verdict {
        let latest = now.saturating_add(FUTURE_MAX_NS);
        let in_own_zone = stated.civil.zip(self.offset).map(|(civil, offset)| civil.saturating_sub(offset));
        let time = in_own_zone.filter(|time| *time <= latest).unwrap_or(stated.time);

        if time > latest {
            return Verdict::Future;
        }
        if time >= written.saturating_sub(CURRENT_NS) {
            return Verdict::Current(time);
        }

        let continues =
            self.last.is_some_and(|(last, place)| match (last.saturating_sub(time), stated.place) {
                (_, Place::Label) if place != Place::Label => false,
                (..=CURRENT_NS, _) => true,
                // A slow request is logged with the time of its start, and a syslog file has the queues of many hosts.
                (..DAY_NS, Place::Field) => stated.zone_at(written, ZONE_DELAY_MAX_NS).is_none(),
                _ => false,
            });
        if continues { Verdict::Late(time) } else { Verdict::Doubtful(time) }
    }

    /// Records that a line has got the time of this verdict.
    pub(crate) fn accept(&mut self, stated: Stated, verdict: Verdict) {
        let time = match verdict {
            Verdict::Current(time) => {
                self.is_live = true;
                self.knows_zone |= stated.civil.is_some();
                time
            }
            Verdict::Late(time) => {
                self.last.map_or(time, |(last, _)| if self.is_live { last.max(time) } else { time })
            }
            Verdict::Doubtful(time) => {
                self.is_live = false;
                time
            }
            Verdict::Future => return,
        };
        self.last = Some((time, stated.place));
    }

    /// The time that the log has reached. A late record of a live log does not set it back.
    pub(crate) fn reached(&self) -> Option<i64> {
        self.last.map(|(time, _)| time)
    }

    /// Whether a time is earlier than one that the log was seen to reach. A buffer or a backlog never is.
    pub(crate) fn steps_back(&self, time: i64) -> bool {
        self.is_live && self.reached().is_some_and(|last| last.saturating_sub(time) > CURRENT_NS)
    }

    /// Whether doubtful lines are a log with its own times, and not output that mentions dates. The more signs there are of a
    /// mention, the more lines it takes.
    pub(crate) fn is_log(&self, run: &Run) -> bool {
        // After a restart, nothing tells a backlog from a copy.
        if !run.is_prompt && !self.is_live {
            return !run.has_labels || run.dates > 1;
        }

        let steps_back = self.steps_back(run.time);
        let is_recent = run.written.saturating_sub(run.time) < DAY_NS;
        let dates_min = match (steps_back, run.has_labels, run.precedes_undated) {
            (false, false, false) => 1 + usize::from(run.follows_undated),
            (true, false, false) | (false, false, true) if is_recent => 2,
            (true, false, false) | (false, false, true) | (false, true, false) => 10,
            (false, true, true) => 50,
            (true, ..) => return false,
        };
        run.dates >= dates_min
    }

    /// Learns the zone from the last timestamp of a write. Returns whether it has changed.
    ///
    /// If `may_decide` is set, one write is enough for a zone that is to be expected: the usual one, UTC, or the other half of
    /// the year in the present one.
    pub(crate) fn observe(&mut self, stated: Stated, written: i64, may_decide: bool) -> bool {
        let Some(civil) = stated.civil.filter(|_| stated.place != Place::Label) else { return false };
        let streak = self.streak.take();
        let Some(offset) = stated.zone_at(written, ZONE_DELAY_MAX_NS) else { return false };

        let shown = Some(offset).filter(|offset| civil - offset != stated.time);
        if shown == self.offset {
            return false;
        }

        let first = Streak { offset, writes: 0, written, time: civil };
        let mut streak = streak.filter(|streak| streak.offset == offset).unwrap_or(first);
        streak.writes = streak.writes.saturating_add(1);
        let is_steady = streak.writes >= STEADY_WRITES
            && written.saturating_sub(streak.written).min(civil - streak.time) >= STEADY_NS;

        let is_seasonal = self.offset.is_some_and(|own| own != 0 && (own - offset).abs() <= HOUR_NS);
        let is_expected = shown.is_none() || offset == 0;
        // A buffer may be exactly as old as an offset, so a zone that has been seen yields only to a time that cannot be late.
        let is_behind = offset < self.offset.unwrap_or(civil - stated.time);
        let may_be_late =
            self.knows_zone && is_behind && matches!(self.judge(stated, written, written), Verdict::Late(_));

        let changes = is_steady || may_decide && (is_seasonal || is_expected && !may_be_late);
        if changes {
            self.offset = shown;
        } else {
            self.streak = Some(streak);
        }
        changes
    }

    /// Whether the last write has shown another zone, which further writes may confirm.
    pub(crate) fn suspects_zone(&self) -> bool {
        self.streak.is_some()
    }
}
