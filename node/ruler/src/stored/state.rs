//! The stored form of the parts of a rule group's state that have no field of their own there.

use std::collections::BTreeMap;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::new_errors::{Announced, ServiceState};
use crate::state::{CaughtUp, Fired, FiredLine, RuleState};

/// A line is stored among the firing periods, with this start.
const LINE: i64 = i64::MIN;
/// Two fields of [`CaughtUp`] are stored among the times of the nodes, under these keys.
const MISSED_SINCE: u64 = 0;
const TRIES: u64 = 1;
/// No service has this name.
const SITE: &str = "\0";

impl Encode for RuleState {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let RuleState {
            identity,
            name,
            health,
            problem,
            unwell_since,
            well_since,
            evaluated_at,
            took,
            missing,
            missing_at,
            alerts,
            fired,
            fired_lines,
        } = self;
        let lines = fired_lines.iter().map(|line| Fired { alert: line.key, from: LINE, to: line.until });

        (identity, name, health, problem, unwell_since, well_since).encode(encoder)?;
        (evaluated_at, took, missing, missing_at, alerts).encode(encoder)?;
        Vec::from_iter(lines.chain(fired.iter().cloned())).encode(encoder)
    }
}

impl<Context> Decode<Context> for RuleState {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (identity, name, health, problem, unwell_since, well_since) = Decode::decode(decoder)?;
        let (evaluated_at, took, missing, missing_at, alerts) = Decode::decode(decoder)?;
        let mut fired = Vec::<Fired>::decode(decoder)?;

        let lines = fired.extract_if(.., |fired| fired.from == LINE);
        let fired_lines = lines.map(|line| FiredLine { key: line.alert, until: line.to }).collect();
        Ok(RuleState {
            identity,
            name,
            health,
            problem,
            unwell_since,
            well_since,
            evaluated_at,
            took,
            missing,
            missing_at,
            alerts,
            fired,
            fired_lines,
        })
    }
}

bincode::impl_borrow_decode!(RuleState);

impl Encode for CaughtUp {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let mut until = self.until.clone();
        until.extend(self.missed_since.map(|since| (MISSED_SINCE, since)));
        until.extend((self.tries != 0).then_some((TRIES, self.tries)));

        (until, self.at, self.took).encode(encoder)
    }
}

impl<Context> Decode<Context> for CaughtUp {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (mut until, at, took) = <(BTreeMap<u64, i64>, i64, i64)>::decode(decoder)?;
        let (missed_since, tries) = (until.remove(&MISSED_SINCE), until.remove(&TRIES).unwrap_or(0));

        Ok(CaughtUp { until, missed_since, tries, at, took })
    }
}

bincode::impl_borrow_decode!(CaughtUp);

/// An entry of the stored form of [`Announced`]. That of [`SITE`] is about the whole site.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    #[serde(flatten)]
    state: ServiceState,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    batches: Vec<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    summaries: Option<(i64, i64)>,
    /// The announcements of releases up to 0.7.0.
    #[serde(skip_serializing)]
    events: Vec<EarlierEvent>,
}

#[derive(Deserialize)]
struct EarlierEvent {
    at: i64,
}

/// It is stored as JSON in the field `missing`, which a built-in rule does not use.
impl Announced {
    /// Reads it from the state of a rule.
    pub fn of(state: &RuleState) -> Self {
        let mut entries: BTreeMap<String, Entry> = serde_json::from_str(&state.missing).unwrap_or_default();
        let Entry { batches, summaries, .. } = entries.remove(SITE).unwrap_or_default();

        let service = |(name, Entry { mut state, events, .. }): (String, Entry)| {
            state.floor = state.floor.max(events.iter().map(|event| event.at).max());
            (name, state)
        };
        Announced { services: entries.into_iter().map(service).collect(), batches, summaries }
    }

    /// Writes it to the state of a rule.
    pub fn store(&self, state: &mut RuleState) {
        let site = Entry { batches: self.batches.clone(), summaries: self.summaries, ..Entry::default() };
        let services = self
            .services
            .iter()
            .map(|(name, state)| (name.as_str(), Entry { state: state.clone(), ..Entry::default() }));

        state.missing = match *self == Announced::default() {
            true => String::new(),
            false => serde_json::to_string(&BTreeMap::from_iter(services.chain([(SITE, site)])))
                .expect("all keys are text"),
        };
    }
}
