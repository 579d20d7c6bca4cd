//! The form of the alerting state in `alerts.bin`, in backups and between nodes.
//!
//! Every release decodes the same five kinds of keys and values, and bincode has no room for more. Later records are
//! therefore encoded as one of those, in places that no release uses otherwise. Only this module knows that.
//!
//! | record | stored key | stored value |
//! |---|---|---|
//! | lease | `Told`, with an empty receiver | `Told` with the time |
//! | active tenant | `Told`, with the receiver `\0active` | `Told` with the time |
//! | backlog | `Told`, with the receiver `\0backlog NAME` | `Group` with one rule for each alert |
//! | queue | `Told`, with the receiver `\0queue NAME` | `Group` with a rule per notification, and one for open alerts |
//! | alerts of `doctor` | `Group`, in the namespace `\0built-in` | `Group` |

mod key;
mod state;
#[cfg(test)]
mod tests;

use std::hash::{Hash, Hasher};

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use xxhash_rust::xxh3::Xxh3;

use self::key::StoredKey;
pub use self::key::group_name;
use crate::evaluate::{Alert, Alerts};
use crate::facts::{Fact, Facts, Key, Notification, Queue, Told, What};
use crate::state::{GroupState, RuleState};

/// The kinds of stored values.
const GROUP: u32 = 0;
const TOLD: u32 = 1;
const SILENCE: u32 = 2;
const RECORDED: u32 = 3;
const LATE: u32 = 4;

/// The identity of the rule that holds the open alerts of a queue. That of a notification is its number.
const OPEN: u64 = 0;

/// A fact with its key. They are decoded together, because the key says what the value is.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry(pub Key, pub Fact);

impl Entry {
    /// These facts, in the order in which they are stored.
    pub fn sorted(facts: impl IntoIterator<Item = (Key, Fact)>) -> Vec<Entry> {
        let mut entries = Vec::from_iter(facts.into_iter().map(|(key, fact)| Entry(key, fact)));
        entries.sort_by_cached_key(|Entry(key, _)| StoredKey::from(key));
        entries
    }
}

impl From<Entry> for (Key, Fact) {
    fn from(Entry(key, fact): Entry) -> Self {
        (key, fact)
    }
}

impl Encode for Entry {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (StoredKey::from(&self.0), &self.1).encode(encoder)
    }
}

impl<Context> Decode<Context> for Entry {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let key = Key::from(StoredKey::decode(decoder)?);
        let (at, by, kind) = <(i64, u64, u32)>::decode(decoder)?;

        let what = match (kind, &key) {
            (GROUP, Key::Backlog { .. }) => What::Backlog(backlog_of(GroupState::decode(decoder)?)),
            (GROUP, Key::Queue { .. }) => What::Queue(queue_of(GroupState::decode(decoder)?)),
            (GROUP, _) => What::Group(Decode::decode(decoder)?),
            (TOLD, Key::Lease { .. }) => What::Lease { claimed_at: Told::decode(decoder)?.at },
            (TOLD, Key::Active { .. }) => What::Active { seen_at: Told::decode(decoder)?.at },
            (TOLD, _) => What::Told(Decode::decode(decoder)?),
            (SILENCE, _) => What::Silence(Decode::decode(decoder)?),
            (RECORDED, _) => What::Recorded(Decode::decode(decoder)?),
            (LATE, _) => What::Late(Decode::decode(decoder)?),
            _ => return Err(DecodeError::OtherString(format!("unknown kind of alert state `{kind}`"))),
        };
        Ok(Entry(key, Fact { at, by, what }))
    }
}

bincode::impl_borrow_decode!(Entry);

impl Encode for Fact {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.at, self.by).encode(encoder)?;

        match &self.what {
            What::Group(state) => (GROUP, state).encode(encoder),
            What::Lease { claimed_at: at } | What::Active { seen_at: at } => {
                (TOLD, Told { at: *at, ..Told::default() }).encode(encoder)
            }
            What::Backlog(alerts) => (GROUP, stored_backlog(alerts)).encode(encoder),
            What::Queue(queue) => (GROUP, stored_queue(queue)).encode(encoder),
            What::Told(told) => (TOLD, told).encode(encoder),
            What::Silence(silence) => (SILENCE, silence).encode(encoder),
            What::Recorded(series) => (RECORDED, series).encode(encoder),
            What::Late(late) => (LATE, late).encode(encoder),
        }
    }
}

/// It is decoded as a list of [`Entry`].
impl Encode for Facts {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.in_stored_order().encode(encoder)
    }
}

impl Facts {
    /// A hash that is equal on nodes that have the same facts, whichever release they run.
    pub fn digest(&self) -> u64 {
        let mut hasher = Xxh3::new();
        self.in_stored_order().iter().for_each(|(key, fact)| (key, fact.at, fact.by).hash(&mut hasher));
        hasher.finish()
    }

    fn in_stored_order(&self) -> Vec<(StoredKey, &Fact)> {
        let mut all = Vec::from_iter(self.iter().map(|(key, fact)| (StoredKey::from(key), fact)));
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        all
    }
}

fn rule(identity: u64, evaluated_at: i64, alerts: Alerts) -> RuleState {
    RuleState { identity, evaluated_at, alerts, ..RuleState::default() }
}

fn stored_backlog(alerts: &[Alert]) -> GroupState {
    let rules = alerts.iter().map(|alert| rule(0, 0, [(alert.labels.clone(), alert.clone())].into()));

    GroupState { rules: rules.collect(), ..GroupState::default() }
}

fn backlog_of(state: GroupState) -> Vec<Alert> {
    state.rules.into_iter().flat_map(|rule| rule.alerts.into_values()).collect()
}

fn stored_queue(queue: &Queue) -> GroupState {
    let queued = queue.notifications.iter().map(|one| rule(one.number, one.queued_at, one.alerts.clone()));
    let open = (!queue.open.is_empty()).then(|| rule(OPEN, queue.open_at, queue.open.clone()));

    GroupState { rules: queued.chain(open).collect(), ..GroupState::default() }
}

fn queue_of(state: GroupState) -> Queue {
    let mut queue = Queue::default();

    for RuleState { identity, evaluated_at, alerts, .. } in state.rules {
        match identity {
            OPEN => (queue.open, queue.open_at) = (alerts, evaluated_at),
            number => queue.notifications.push(Notification { number, queued_at: evaluated_at, alerts }),
        }
    }
    queue
}
