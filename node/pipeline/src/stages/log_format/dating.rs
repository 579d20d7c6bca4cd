//! Gives the lines of one stream their times, and holds those whose time depends on what follows.
//!
//! An old date in a new line is either mentioned, or belongs to a log that is copied in or has been delayed. Lines without a
//! date after an old one are old too if the log continues, and as new as the write otherwise.

use crate::clock::SECOND;
use crate::entry::Entry;
use crate::events::Boundary;
use crate::loss::{Effect, Loss};
use crate::stages::stage::Now;
use crate::timestamp::{CURRENT_NS, Place, Run, Stated, Timeline, Verdict, is_indented};

const FUTURE: Loss = Loss {
    effect: Effect::Altered,
    reason: "timestamp_future",
    message: "a timestamp is in the future; treating the line as if it had none",
};

/// Writes that are at most this far apart count as simultaneous, in nanoseconds.
const SAME_WRITE_NS: u64 = 10_000_000_000;
/// If a file was written so long after a timestamp of its history, the lines at its end may be newer than that timestamp.
const LATER_WRITE_NS: i64 = 3600 * SECOND;
/// The end of a file that was not written for so long is history like the rest.
const RECENT_WRITE_NS: i64 = 7 * 86_400 * SECOND;
/// Maximum memory for the held lines. Any more are treated like the end of the file, so they are kept.
const HELD_BYTES_MAX: usize = 1 << 20;
/// So many doubtful lines in a row are a log, whatever follows. With a higher value, a backlog takes more memory.
const HELD_DATES_MAX: usize = 1000;

/// Takes a line that has its time.
type Out<'o> = &'o mut dyn FnMut(Entry, Option<Boundary>);

#[derive(Debug)]
pub(super) struct Line {
    pub(super) entry: Entry,
    /// It is missing if lines are not joined.
    pub(super) boundary: Option<Boundary>,
    pub(super) stated: Option<Stated>,
    pub(super) written: i64,
    pub(super) read: i64,
}

/// When a line was written at the latest, and whether it was the last line by then.
pub(super) fn write_of(entry: &Entry, now: i64) -> (i64, bool) {
    match entry.extracted.modified {
        Some(modified) => (modified.get().min(now), entry.extracted.is_last_in_file),
        // The journal and Docker have a time for each line.
        None if !entry.is_stamped() && entry.timestamp > 0 => (entry.timestamp.min(now), true),
        None => (now, false),
    }
}

impl Line {
    fn is_prompt(&self) -> bool {
        self.written.abs_diff(self.read) <= SAME_WRITE_NS
    }

    fn starts_event(&self) -> bool {
        self.boundary.map_or_else(|| !is_indented(&self.entry.line), |boundary| boundary == Boundary::Start)
    }
}

/// What follows the held lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sequel {
    /// A line with an old time.
    Old,
    /// A line with this time, which agrees with its write.
    Current(i64),
    Nothing,
}

#[derive(Debug, Default)]
pub(super) struct Dating {
    timeline: Timeline,
    /// The latest timestamp, and when its line was written.
    latest: Option<(i64, i64)>,
    /// When the last line that was read promptly was written.
    prompt_write: Option<i64>,
    /// Whether the previous event had no time.
    follows_undated: bool,
    /// The last timestamp without a zone, and when its line was written, until that write ends.
    zoneless: Option<(Stated, i64)>,
    held: Vec<Line>,
    held_bytes: usize,
    /// The number of held lines with a doubtful time. If there is none, the first line may have a late one.
    doubtful: usize,
}

impl Dating {
    pub(super) fn add(&mut self, line: Line, ends_write: bool, now: &Now<'_>, out: Out<'_>) {
        if line.entry.extracted.is_history {
            return self.add_history(line, now, out);
        }

        if self.doubtful > 0 && matches!(self.judge(&line), Some(Verdict::Current(_))) {
            self.end_interjection(now, out);
        }
        if let Some(stated) =
            line.stated.filter(|stated| stated.civil.is_some() && stated.place != Place::Label)
        {
            self.zoneless = Some((stated, line.written));
        }

        self.add_new(line, now, out);
        if ends_write {
            self.observe_zone(now, out);
        }
    }

    /// History keeps the times that it states.
    fn add_history(&mut self, line: Line, now: &Now<'_>, out: Out<'_>) {
        let may_be_newer = now.time.saturating_sub(line.written) < RECENT_WRITE_NS
            && self.latest.is_some_and(|(time, _)| line.written.saturating_sub(time) > LATER_WRITE_NS);
        if line.stated.is_none() && may_be_newer {
            return self.hold(line, now, out);
        }

        self.settle(if line.stated.is_some() { Sequel::Old } else { Sequel::Nothing }, now, out);
        let verdict = self.judge(&line);
        self.send(line, verdict, now, out);
    }

    fn add_new(&mut self, line: Line, now: &Now<'_>, out: Out<'_>) {
        let verdict = self.judge(&line);
        // A zone may explain a time in the future.
        let is_zoneless = line.stated.is_some_and(|stated| stated.civil.is_some());

        match verdict {
            Some(Verdict::Current(time)) => {
                self.settle(Sequel::Current(time), now, out);
                self.send(line, verdict, now, out);
            }
            Some(Verdict::Late(_)) => {
                self.settle(Sequel::Old, now, out);
                self.accept(&line, verdict);
                self.hold(line, now, out);
            }
            Some(_) if verdict != Some(Verdict::Future) || is_zoneless => {
                if self.doubtful == 0 {
                    self.settle(Sequel::Old, now, out);
                }
                self.doubtful += 1;
                self.hold(line, now, out);
            }
            _ if self.held.is_empty() && !self.is_behind(line.written) => self.send(line, verdict, now, out),
            _ => self.hold(line, now, out),
        }
    }

    fn judge(&self, line: &Line) -> Option<Verdict> {
        let stated = line.stated?;
        let verdict = self.timeline.judge(stated, line.written, line.read);
        let is_ahead = verdict.time().is_none_or(|time| time > line.read.saturating_add(CURRENT_NS));

        // A label announces an expiry or the next run.
        (!is_ahead || stated.place != Place::Label).then_some(verdict)
    }

    fn accept(&mut self, line: &Line, verdict: Option<Verdict>) {
        if let Some((stated, verdict)) = line.stated.zip(verdict) {
            self.timeline.accept(stated, verdict);
        }
    }

    /// Whether a line of this write would inherit an old time.
    fn is_behind(&self, written: i64) -> bool {
        self.latest.is_some_and(|(time, then)| {
            then.abs_diff(written) <= SAME_WRITE_NS && written.saturating_sub(time) > CURRENT_NS
        })
    }

    /// Held lines between two current ones may be from a second program that writes to the file in another zone.
    fn end_interjection(&mut self, now: &Now<'_>, out: Out<'_>) {
        let Some((stated, written)) = self.zoneless else { return };

        if self
            .timeline
            .judge(stated, written, now.time)
            .time()
            .is_none_or(|time| self.timeline.steps_back(time))
        {
            self.observe_zone(now, out);
        }
    }

    fn observe_zone(&mut self, now: &Now<'_>, out: Out<'_>) {
        let Some((stated, written)) = self.zoneless.take() else { return };

        if self.timeline.observe(stated, written, true) {
            for line in self.take_held() {
                self.add_new(line, now, out);
            }
        }
    }

    fn hold(&mut self, line: Line, now: &Now<'_>, out: Out<'_>) {
        self.held_bytes += size_of::<Line>() + line.entry.line.len();
        self.held.push(line);

        if self.doubtful >= HELD_DATES_MAX {
            self.release(true, Sequel::Old, now, out);
        } else if self.held_bytes > HELD_BYTES_MAX {
            self.flush(now, out);
        }
    }

    /// When the held lines are due. They wait longer if the next writes may confirm another zone.
    pub(super) fn due(&self, wait: i64, wait_max: i64) -> Option<i64> {
        let (first, last) = (self.held.first()?, self.held.last()?);
        let (quiet, limit) = (last.read.saturating_add(wait), first.read.saturating_add(wait_max));

        Some(match self.timeline.suspects_zone() {
            _ if first.entry.extracted.is_history => quiet,
            true => limit,
            false => quiet.min(limit),
        })
    }

    pub(super) fn flush(&mut self, now: &Now<'_>, out: Out<'_>) {
        self.settle(Sequel::Nothing, now, out);
    }

    fn settle(&mut self, sequel: Sequel, now: &Now<'_>, out: Out<'_>) {
        if !self.held.is_empty() {
            let keeps_times = self.doubtful == 0 || self.run().is_none_or(|run| self.timeline.is_log(&run));
            self.release(keeps_times, sequel, now, out);
        }
    }

    fn run(&self) -> Option<Run> {
        let dated = || self.held.iter().filter_map(|line| Some((line, self.judge(line)?.time()?)));
        let (last, time) = dated().next_back()?;

        Some(Run {
            dates: dated().count(),
            time,
            written: last.written,
            has_labels: dated()
                .all(|(line, _)| line.stated.is_some_and(|stated| stated.place == Place::Label)),
            is_prompt: last.is_prompt(),
            follows_undated: self.follows_undated,
            precedes_undated: self.undated_end() < self.held.len(),
        })
    }

    /// Where the held events without a time begin that no time follows.
    fn undated_end(&self) -> usize {
        let dated = self.held.iter().rposition(|line| self.judge(line).and_then(Verdict::time).is_some());
        let Some(last) = dated else { return 0 };

        (last + 1..self.held.len()).find(|at| self.held[*at].starts_event()).unwrap_or(self.held.len())
    }

    fn release(&mut self, keeps_times: bool, sequel: Sequel, now: &Now<'_>, out: Out<'_>) {
        let new_from = match sequel {
            Sequel::Old => usize::MAX,
            _ if keeps_times => self.undated_end(),
            _ => 0,
        };
        let mut held = self.take_held();

        for (at, mut line) in held.drain(..).enumerate() {
            if line.entry.extracted.is_history && sequel == Sequel::Nothing {
                // At the end of a file, an event that these lines continue is no longer history.
                line.entry.extracted.is_history = line.boundary != Some(Boundary::Continuation);
                line.entry.stamp(line.written);
                out(line.entry, line.boundary);
                continue;
            }

            if at == new_from && self.is_behind(line.written) {
                match sequel {
                    Sequel::Current(time) if line.is_prompt() => self.latest = Some((time, line.written)),
                    Sequel::Current(_) => {}
                    _ => self.latest = None,
                }
            }
            let verdict = self.judge(&line).filter(|verdict| keeps_times || *verdict == Verdict::Future);
            self.send(line, verdict, now, out);
        }

        // A backlog holds one line at a time.
        held.shrink_to(4);
        self.held = held;
    }

    fn take_held(&mut self) -> Vec<Line> {
        (self.held_bytes, self.doubtful) = (0, 0);
        std::mem::take(&mut self.held)
    }

    fn send(&mut self, mut line: Line, verdict: Option<Verdict>, now: &Now<'_>, out: Out<'_>) {
        match verdict.and_then(Verdict::time) {
            Some(time) => {
                self.accept(&line, verdict);
                let is_late = matches!(verdict, Some(Verdict::Late(_)));
                let reached = self.timeline.reached().filter(|_| is_late).unwrap_or(time);

                self.latest =
                    (reached <= line.read.saturating_add(CURRENT_NS)).then_some((reached, line.written));
                self.follows_undated = false;
                line.entry.set_own_time(time);
            }
            None => {
                let has_other_zone = |stated: Stated| stated.zone_at(line.written, CURRENT_NS).is_some();
                if verdict.is_some() && !line.stated.is_some_and(has_other_zone) {
                    now.report(&FUTURE, &line.entry, &"check the `location` of the log_format stage");
                }
                self.follows_undated |= line.starts_event();
                self.date_by_write(&mut line);
            }
        }
        out(line.entry, line.boundary);
    }

    /// A line without a time follows the timestamp of its write. If there is none, a new line keeps the time from its source.
    fn date_by_write(&mut self, line: &mut Line) {
        let is_same_write = |then: i64| then.abs_diff(line.written) <= SAME_WRITE_NS;

        match self.latest {
            Some((time, then)) if is_same_write(then) => line.entry.set_own_time(time),
            _ if line.is_prompt() => self.prompt_write = Some(line.written),
            // With the file's time, the rest of a delayed burst would sort before its beginning.
            _ if self.prompt_write.is_some_and(is_same_write) || line.entry.timestamp == line.written => {}
            _ => line.entry.stamp(line.written),
        }
    }
}
