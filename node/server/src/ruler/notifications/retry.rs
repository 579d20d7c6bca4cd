//! Decides when to retry a destination after a failure, and which notification to send.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grapevine_storage::backoff;
use tokio::time::Instant;

use super::history::DeliveryError;
use super::outbox::Failure;
use crate::metadata::rules::kept::Name;

/// The first and the longest pause after a failure. It doubles in between.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// After this many rejections of a notification, a later one is tried to find out whether only this one is rejected. The
/// first number applies if the response blames the content, and the second one otherwise.
const REJECTIONS: (u32, u32) = (3, 15);

/// The state of a destination that has failed.
#[derive(Debug)]
pub(crate) struct Outage {
    pub(crate) failures: u32,
    pub(crate) error: DeliveryError,
    until: Instant,
    /// How often in a row it has rejected a notification permanently.
    rejections: u32,
    blames_content: bool,
    /// It accepted a later notification while it rejected the oldest.
    accepts_others: bool,
}

/// What decides whether the dead man's switch is called.
#[derive(Debug, Default)]
pub(crate) struct DeadmanState {
    pub(crate) called_at: Option<Instant>,
    /// The time of each group's last evaluation, and when it was seen to change. The wall clock cannot show that
    /// evaluations continue, since it may jump.
    pub(crate) progress: BTreeMap<Name, (i64, Option<Instant>)>,
}

/// The destinations that are busy or have failed, by name.
#[derive(Debug, Default)]
pub(crate) struct DestinationStates {
    busy: BTreeSet<String>,
    pub(crate) outages: BTreeMap<String, Outage>,
    /// How many notifications were dropped, and when the last one was.
    pub(crate) dropped: BTreeMap<String, (u64, Instant)>,
}

impl DestinationStates {
    /// Whether a destination may be called now.
    pub(crate) fn is_ready(&self, destination: &str, now: Instant) -> bool {
        !self.busy.contains(destination)
            && self.outages.get(destination).is_none_or(|outage| now >= outage.until)
    }

    /// Reserves a destination until [`Self::release`], if it is ready.
    pub(crate) fn reserve(&mut self, destination: &str, now: Instant) -> bool {
        self.is_ready(destination, now) && self.busy.insert(destination.to_owned())
    }

    pub(crate) fn release(&mut self, destination: &str) {
        self.busy.remove(destination);
    }

    /// The position of the notification to send next. `is_same_group` says for each queued one whether it belongs to the
    /// same group as the oldest.
    pub(crate) fn choose(&self, destination: &str, is_same_group: &[bool]) -> usize {
        let Some(outage) = self.outages.get(destination).filter(|outage| !outage.accepts_others) else {
            return 0;
        };
        let limit = if outage.blames_content { REJECTIONS.0 } else { REJECTIONS.1 };
        let Some(turn) = outage.rejections.checked_sub(limit).filter(|turn| turn % 2 == 0) else { return 0 };
        let later: Vec<usize> =
            (1..is_same_group.len()).filter(|at| outage.blames_content || !is_same_group[*at]).collect();
        later.get((turn / 2) as usize % later.len().max(1)).copied().unwrap_or(0)
    }

    /// The destination accepted the notification at this position.
    pub(crate) fn on_success(&mut self, destination: &str, position: usize) {
        match self.outages.get_mut(destination) {
            Some(outage) if position > 0 => outage.accepts_others = true,
            _ => drop(self.outages.remove(destination)),
        }
    }

    /// Records a failure. Returns true if the notification must be dropped, because the destination rejects only this one.
    pub(crate) fn on_failure(&mut self, destination: &str, failure: &Failure, now: Instant) -> bool {
        let is_rejected = failure.error.is_final;
        if is_rejected && self.outages.get(destination).is_some_and(|outage| outage.accepts_others) {
            self.outages.remove(destination);
            return true;
        }
        let (failures, rejections) =
            self.outages.get(destination).map_or((0, 0), |outage| (outage.failures, outage.rejections));
        let pause = backoff::delay(RETRY.0, RETRY.1, failures);
        let outage = Outage {
            failures: failures.saturating_add(1),
            error: failure.into(),
            until: now + failure.retry_after.map_or(pause, |wait| wait.clamp(RETRY.0, RETRY_AFTER_MAX)),
            rejections: if is_rejected { rejections.saturating_add(1) } else { 0 },
            blames_content: matches!(failure.status, Some(400 | 413 | 422 | 552 | 554)),
            accepts_others: false,
        };
        self.outages.insert(destination.to_owned(), outage);
        false
    }

    pub(crate) fn on_dropped(&mut self, destination: &str, count: u64, now: Instant) {
        let (total, last) = self.dropped.entry(destination.to_owned()).or_insert((0, now));
        (*total, *last) = (*total + count, now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::DestinationStates;
    use crate::ruler::notifications::outbox::{Failure, SendError};

    fn failure(status: u16) -> Failure {
        let error = SendError { is_final: status < 429, reason: status.to_string() };
        Failure { status: Some(status), ..error.into() }
    }

    #[test]
    fn retry_after_pauses_the_whole_destination_and_no_other() {
        let (mut sending, now) = (DestinationStates::default(), Instant::now());
        let minute = Duration::from_secs(60);
        sending.on_failure("a", &Failure { retry_after: Some(2 * minute), ..failure(429) }, now);
        assert_eq!([minute, 2 * minute].map(|later| sending.is_ready("a", now + later)), [false, true]);
        assert!(sending.reserve("b", now) && !sending.reserve("b", now));
    }

    #[test]
    fn only_a_notification_that_is_rejected_while_others_are_accepted_is_dropped() {
        let (mut sending, now, queued) = (DestinationStates::default(), Instant::now(), [true, true, false]);
        for _ in 0..100 {
            assert_eq!(sending.choose("a", &queued), 0, "an outage keeps the order");
            assert!(!sending.on_failure("a", &failure(503), now));
        }
        for _ in 0..100 {
            assert_ne!(sending.choose("a", &queued), 1, "a wrong token keeps the order of a group");
            assert!(!sending.on_failure("a", &failure(401), now));
        }
        (0..3).for_each(|_| assert!(!sending.on_failure("b", &failure(400), now)));
        assert_eq!(sending.choose("b", &queued), 1);
        sending.on_success("b", 1);
        assert_eq!(sending.choose("b", &queued), 0);
        assert!(sending.on_failure("b", &failure(400), now));
    }
}
