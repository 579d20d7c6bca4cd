//! What the nodes have observed of a host. It is a state-based CRDT: of each kind of event, the latest wins.
//!
//! Ages are measured in *listening time*, which passes only while the node runs. Neither an outage of the node nor a jump of
//! its clock therefore makes a host look silent.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use grapevine_base::state_file::StateFile;
use grapevine_ruler::SECOND;
use serde::{Deserialize, Serialize};

use crate::metadata::saved::Name;

/// The file with all sightings. There and in messages, listening time 0 is the present.
pub(crate) const FILE: StateFile<Vec<(Name, Sighting)>> = StateFile::json("hosts-seen.json", 1 << 27);

/// The period that one bit of [`Sighting::slots`] stands for.
const SLOT_SECONDS: i64 = 15 * 60;
/// The slots of one day.
const DAY_SLOTS: u32 = 96;

/// The kinds of events. The numbers are stored, and a release keeps those that it does not know.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Joined = 0,
    /// Lines arrived under its name.
    Lines = 1,
    /// A push arrived with its credential.
    Push = 2,
    Report = 3,
    /// Its agent reported new losses.
    Loss = 4,
    /// Two processes used its credential.
    Clone = 5,
    /// A push exceeded its budget.
    Throttled = 6,
    /// Another name in its lines was replaced.
    Renamed = 7,
    /// A request had a wrong or revoked credential.
    Rejected = 8,
    /// Its agent reported again after a gap.
    Resumed = 9,
    /// The node was restored, and had nothing later of the host. The order is the time of the backup.
    Restored = 10,
    /// Its agent has delivered lines after that backup. The time is that of its last push.
    Missing = 11,
    /// That restore has lost none of its lines, or an operator has acknowledged the loss.
    Settled = 12,
    /// It has lost lines for a further reason, which is worth another notification.
    FurtherLoss = 13,
}

/// A moment on both clocks of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// In Unix nanoseconds.
    pub(crate) wall: i64,
    /// In seconds.
    pub(crate) listening: i64,
}

/// When an event last happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub(crate) struct Stamp {
    /// The wall time in nanoseconds, or more if that is needed to exceed the order of all earlier events.
    pub(crate) order: i64,
    /// In Unix seconds.
    pub(crate) time: i64,
    pub(crate) listening: i64,
}

/// The checked content of an agent's report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(default)]
pub(crate) struct Health {
    pub(crate) version: String,
    pub(crate) process: u32,
    pub(crate) config: u32,
    pub(crate) clock_skew_seconds: i64,
    pub(crate) unread_bytes: u64,
    pub(crate) lag_seconds: u64,
    pub(crate) problems: Vec<String>,
    /// The sum of all losses of the process.
    pub(crate) lost: u64,
    pub(crate) is_stopping: bool,
}

/// The observations of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(default)]
pub(crate) struct Sighting {
    events: BTreeMap<u8, Stamp>,
    /// The label that had its name at [`Event::Lines`].
    pub(crate) label: String,
    pub(crate) is_metadata: bool,
    /// When its first lines arrived, in Unix seconds.
    pub(crate) first_line: Option<i64>,
    /// Bit `n` is set if lines arrived `n` slots before the last ones.
    slots: u128,
    /// The content of [`Event::Report`].
    pub(crate) health: Health,
    /// The description of [`Event::Loss`].
    pub(crate) losses: String,
}

impl Sighting {
    pub(crate) fn stamp(&self, event: Event) -> Option<Stamp> {
        self.events.get(&(event as u8)).copied()
    }

    /// The order of its latest event.
    pub(crate) fn order(&self) -> i64 {
        self.events.values().map(|stamp| stamp.order).max().unwrap_or(i64::MIN)
    }

    pub(crate) fn is_agent(&self) -> bool {
        self.stamp(Event::Report).is_some()
    }

    /// The time of the last activity. For an agent, this excludes lines that another program sends under its name.
    pub(crate) fn contact(&self) -> Option<Stamp> {
        let events = [Event::Joined, Event::Push, if self.is_agent() { Event::Report } else { Event::Lines }];

        events
            .into_iter()
            .filter_map(|event| self.stamp(event))
            .max_by_key(|stamp| (stamp.listening, stamp.order))
    }

    /// Whether there was any activity after an order.
    fn has_contact_after(&self, order: i64) -> bool {
        let stamps = [Event::Lines, Event::Push, Event::Report].map(|event| self.stamp(event));

        stamps.into_iter().flatten().any(|stamp| stamp.order > order)
    }

    /// Records a restore from a backup. Both times are in Unix seconds.
    ///
    /// The order stays at the backup, so that the event does not undo a later retirement.
    pub(crate) fn mark_restored(&mut self, backed_up_at: i64, now: i64) {
        let order = backed_up_at.saturating_mul(SECOND).max(self.order().saturating_add(1));

        self.events.insert(Event::Restored as u8, Stamp { order, time: now, listening: 0 });
    }

    /// The [`Event::Restored`] that is not settled, with its [`Event::Missing`].
    pub(crate) fn open_restore(&self) -> Option<(Stamp, Option<Stamp>)> {
        let restored = self.stamp(Event::Restored)?;
        let later = |event: Event| self.stamp(event).filter(|stamp| stamp.order > restored.order);

        later(Event::Settled).is_none().then(|| (restored, later(Event::Missing)))
    }

    /// Whether this is from a node that has seen the host after the backup of another, and was not restored itself.
    pub(crate) fn has_outlived(&self, other: &Sighting) -> bool {
        other.open_restore().is_some_and(|(restored, _)| {
            self.has_contact_after(restored.order)
                && self.stamp(Event::Restored).is_none_or(|own| own.time < restored.order / SECOND)
        })
    }

    /// Whether lines arrived around the clock on its last day. Two slots allow for a restart of the node.
    pub(crate) fn is_steady(&self) -> bool {
        (self.slots << (u128::BITS - DAY_SLOTS)).count_ones() >= DAY_SLOTS - 2
    }

    /// Records an event, with an order above `floor`.
    pub(crate) fn record(&mut self, event: Event, now: Now, floor: i64) {
        let time = now.wall / SECOND;
        if matches!(event, Event::Lines) {
            self.slots = self.slots_at(time) | 1;
            self.first_line.get_or_insert(time);
        }

        let order = now.wall.max(self.order().max(floor).saturating_add(1));
        self.events.insert(event as u8, Stamp { order, time, listening: now.listening });
    }

    /// The slots, counted from another time.
    fn slots_at(&self, time: i64) -> u128 {
        let last = self.stamp(Event::Lines).map_or(time, |stamp| stamp.time);
        let passed = (time / SLOT_SECONDS - last / SLOT_SECONDS).clamp(0, u128::BITS.into());

        self.slots.checked_shl(passed as u32).unwrap_or(0)
    }

    /// Converts the sighting to a listening time that is this many seconds ahead.
    pub(crate) fn shifted(mut self, seconds: i64) -> Self {
        for stamp in self.events.values_mut() {
            stamp.listening = stamp.listening.saturating_add(seconds);
        }
        self
    }

    /// Adds the observations of another node.
    pub(crate) fn merge(&mut self, other: Sighting) {
        let order = |sighting: &Sighting, event: Event| sighting.stamp(event).map(|stamp| stamp.order);
        let [has_lines, has_report, has_loss] =
            [Event::Lines, Event::Report, Event::Loss].map(|event| order(&other, event) > order(self, event));

        if let Some(last) = if has_lines { other.stamp(Event::Lines) } else { self.stamp(Event::Lines) } {
            self.slots = self.slots_at(last.time) | other.slots_at(last.time);
        }
        self.first_line = self.first_line.into_iter().chain(other.first_line).min();

        if has_lines {
            self.label = other.label;
            self.is_metadata = other.is_metadata;
        }
        if has_report {
            self.health = other.health;
        }
        if has_loss {
            self.losses = other.losses;
        }

        for (event, theirs) in other.events {
            let own = self.events.entry(event).or_insert(theirs);
            // A node that was down has counted too little time since an event.
            if (theirs.order, own.listening) > (own.order, theirs.listening) {
                *own = theirs;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::proptest;

    use super::{Event, Now, SECOND, Sighting};

    proptest! {
        #[test]
        fn nodes_that_merge_in_any_order_agree_with_one_that_saw_everything(
            steps in vec((0..3_usize, 0..3_usize, 1..5000_i64), 1..60),
        ) {
            let mut nodes = vec![Sighting::default(); 4];
            let mut time = 0;
            for (node, event, pause) in steps {
                time += pause;
                for node in [node, 3] {
                    let now = Now { wall: time * SECOND, listening: time };
                    nodes[node].record([Event::Report, Event::Lines, Event::Push][event], now, 0);
                    if event == 0 {
                        nodes[node].health.unread_bytes = time as u64;
                    }
                }
            }

            for order in [[0, 1, 2, 0], [2, 2, 1, 0]] {
                let mut merged = Sighting::default();
                for node in order {
                    merged.merge(serde_json::from_str(&serde_json::to_string(&nodes[node]).unwrap()).unwrap());
                }
                assert_eq!(merged, nodes[3]);
            }
        }
    }
}
