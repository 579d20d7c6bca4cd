//! Decides which errors are problems, and when a problem begins and ends. All of it follows from the logs.
//!
//! A failed unit, a severe error, a surge, and a lesser new error that lasts or is rare each have a [`Reason`]. Other new
//! errors only join a problem of their service, or wait for the summary.

pub mod lifecycle;
pub mod summary;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::SECOND;

/// A minute, ns.
pub const MINUTE: i64 = 60 * SECOND;
/// An hour, ns.
pub const HOUR: i64 = 60 * MINUTE;
/// A day, ns.
pub const DAY: i64 = 24 * HOUR;

/// A severe error is a problem again after so long without it, ns.
pub const RETURNS_AFTER: i64 = 3 * DAY;
/// A lesser error lasts if it has so many lines over so long, ns.
const LASTING_LINES: u64 = 20;
const LASTING_FOR: i64 = 5 * MINUTE;
/// A new error is rare if its service has had no other for so long, ns.
pub const RARE_AFTER: i64 = 14 * DAY;
/// Errors of a service that begin within this time of a problem's lines belong to it, ns.
const SAME_EVENT: i64 = 15 * MINUTE;
/// A problem without a failed unit ends after so long without a line, ns.
pub const ENDS_AFTER: i64 = HOUR;

/// A period in which a unit was failed on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// The site, the host and the unit.
    pub place: [String; 3],
    /// The times of its first and its last failure, ns.
    pub first: i64,
    pub last: i64,
    /// When it next succeeded, ns.
    pub recovered: Option<i64>,
}

/// Why an error is a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A crash, a failure, or a line of the level `critical` or above.
    Severe,
    Unit(Outage),
    /// The service's errors in the busiest hour, and in a usual one.
    Surge {
        peak: u64,
        usual: u64,
    },
    Lasting,
    Rare,
}

impl Reason {
    /// Whether it needs no history, or concerns many lines.
    pub fn is_severe(&self) -> bool {
        !matches!(self, Reason::Lasting | Reason::Rare)
    }
}

/// The lines of one message of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Error {
    pub service: String,
    /// The message, with placeholders.
    pub message: String,
    /// The other texts that the message has had, because its placeholders depend on the lines.
    pub aliases: Vec<String>,
    pub hosts: Vec<String>,
    pub count: u64,
    /// The times of the line with which it became new or a problem, and of its last line, ns.
    pub first: i64,
    pub last: i64,
    /// Whether its service had not logged it before.
    pub is_new: bool,
    /// False if the history that could be read is incomplete.
    pub is_certain: bool,
    /// Whether its lines only say that something has failed, and are no errors by their level or format.
    pub is_inferred: bool,
    /// The query for its lines, and that for all errors of its service.
    pub query: String,
    pub service_query: String,
    pub reason: Option<Reason>,
}

/// What the logs say about an error besides its own lines.
#[derive(Clone, Copy, Debug, Default)]
pub struct History {
    pub is_severe: bool,
    /// The time of its last earlier line in the preceding 30 days, ns.
    pub previous: Option<i64>,
    /// Whether it has no such line, although its service has had logs for an hour.
    pub is_first: bool,
    /// The latest earlier time at which an error of its service was new, apart from those of the same event, ns.
    pub other_new: Option<i64>,
    /// The start of the surge that it is a large part of (ns), and the numbers of [`Reason::Surge`].
    pub surge: Option<(i64, u64, u64)>,
}

impl History {
    /// The latest of some times that is not a part of the event at `first`, and precedes it.
    pub fn before_event(times: impl Iterator<Item = i64>, first: i64) -> Option<i64> {
        times.filter(|time| *time < first.saturating_sub(SAME_EVENT)).max()
    }
}

impl Error {
    /// Whether it is a problem unless its lines are expected.
    pub fn has_reason(&self, history: &History) -> bool {
        self.reason_of(history).is_some()
    }

    /// Sets the reason. `is_expected` says whether a requested stop, a restart or a reboot explains a line at a time (ns).
    pub fn judge(&mut self, mut history: History, is_expected: impl Fn(i64) -> bool) {
        if is_expected(self.last) && is_expected(self.first) && history.surge.is_none() {
            return;
        }

        // An expected line must not make a later one usual.
        history.previous.take_if(|previous| history.is_severe && is_expected(*previous));
        self.reason = self.reason_of(&history);

        match (&self.reason, history.surge) {
            (Some(Reason::Surge { .. }), Some((start, ..))) => self.first = start,
            (Some(_), _) if is_expected(self.first) => self.first = self.last,
            _ => {}
        }
    }

    fn reason_of(&self, history: &History) -> Option<Reason> {
        let is_apart =
            |earlier: Option<i64>, gap: i64| earlier.is_none_or(|time| self.first.saturating_sub(time) > gap);
        let length: i64 = self.last.saturating_sub(self.first);

        if history.is_severe && is_apart(history.previous, RETURNS_AFTER) {
            Some(Reason::Severe)
        } else if history.is_first && self.count >= LASTING_LINES && length >= LASTING_FOR {
            Some(Reason::Lasting)
        } else if let Some((_, peak, usual)) = history.surge {
            Some(Reason::Surge { peak, usual })
        } else {
            (self.is_new && is_apart(history.other_new, RARE_AFTER)).then_some(Reason::Rare)
        }
    }

    /// The failure of a unit that it stands for.
    pub fn outage(&self) -> Option<&Outage> {
        match &self.reason {
            Some(Reason::Unit(outage)) => Some(outage),
            _ => None,
        }
    }

    /// Whether its reason is severe.
    pub fn is_severe(&self) -> bool {
        self.reason.as_ref().is_some_and(Reason::is_severe)
    }

    /// The time of a line that stands for it, ns. A surge starts with a minute, and a unit has failed again since.
    pub fn sample_time(&self) -> i64 {
        if matches!(self.reason, Some(Reason::Surge { .. } | Reason::Unit(_))) {
            self.last
        } else {
            self.first
        }
    }
}

/// Errors of one service that belong together. One of them has a reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem(Vec<Error>);

impl Problem {
    /// The problem of all these errors, if one has a reason.
    pub fn new(mut errors: Vec<Error>) -> Option<Self> {
        errors.sort_by_key(|error| error.first);

        errors.iter().any(|error| error.reason.is_some()).then_some(Problem(errors))
    }

    /// Its errors, in the order in which they began.
    pub fn errors(&self) -> &[Error] {
        &self.0
    }

    /// The error that says most. A program's own crash tells more than systemd's report of it.
    pub fn cause(&self) -> &Error {
        let rank = |error: &&Error| match error.reason {
            Some(Reason::Severe) => 0,
            Some(Reason::Unit(_)) => 1,
            Some(_) => 2,
            None => 3,
        };

        self.0.iter().min_by_key(rank).expect("a problem has an error")
    }

    pub fn service(&self) -> &str {
        &self.cause().service
    }

    pub fn hosts(&self) -> Vec<String> {
        BTreeSet::from_iter(self.0.iter().flat_map(|error| &error.hosts)).into_iter().cloned().collect()
    }

    /// The times of its first and its last line, ns.
    pub fn span(&self) -> (i64, i64) {
        (self.0[0].first, self.0.iter().map(|error| error.last).fold(i64::MIN, i64::max))
    }

    pub fn is_severe(&self) -> bool {
        self.0.iter().any(Error::is_severe)
    }

    /// The query for its lines.
    pub fn query(&self) -> &str {
        match &self.0[..] {
            [only] => &only.query,
            _ => &self.cause().service_query,
        }
    }

    /// When it ended, unless it is open at `now`, ns.
    pub fn end(&self, now: i64) -> Option<i64> {
        let recoveries = self.0.iter().filter_map(Error::outage).map(|outage| outage.recovered);
        let recovered: Option<i64> = recoveries.collect::<Option<Vec<i64>>>()?.into_iter().max();
        let (_, last) = self.span();

        recovered
            .filter(|recovered| *recovered >= last)
            .or((now.saturating_sub(last) >= ENDS_AFTER).then_some(last))
    }

    fn takes(&self, error: &Error) -> bool {
        let (first, last) = self.span();
        let is_again = |own: &Outage| error.outage().is_some_and(|outage| outage.place == own.place);

        self.service() == error.service
            && (first.saturating_sub(SAME_EVENT)..=last.saturating_add(SAME_EVENT)).contains(&error.first)
            && !self.0.iter().filter_map(Error::outage).any(is_again)
    }
}

/// Divides errors into problems, the severe and recent ones first, and the new errors that belong to none.
pub fn group(mut errors: Vec<Error>) -> (Vec<Problem>, Vec<Error>) {
    errors.retain(|error| error.reason.is_some() || error.is_new);
    errors.sort_by(|one, other| {
        (&one.service, one.reason.is_none(), one.first).cmp(&(
            &other.service,
            other.reason.is_none(),
            other.first,
        ))
    });

    let mut problems: Vec<Problem> = Vec::new();
    let mut others: Vec<Error> = Vec::new();
    for error in errors {
        let of_service = problems.iter_mut().rev().take_while(|problem| problem.service() == error.service);
        let distance = |problem: &&mut Problem| problem.0[0].first.abs_diff(error.first);

        match of_service.filter(|problem| problem.takes(&error)).min_by_key(distance) {
            Some(Problem(own)) => {
                own.insert(own.partition_point(|earlier| earlier.first <= error.first), error)
            }
            None if error.reason.is_some() => problems.push(Problem(vec![error])),
            None => others.push(error),
        }
    }

    problems.sort_by_cached_key(|problem| (!problem.is_severe(), std::cmp::Reverse(problem.span().1)));
    (problems, others)
}
