//! Reports input that was dropped or altered: every case is counted by reason and logged at a limited rate.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Minimum time between two warnings with the same reason and source.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of sources that are named for one reason within [`WARNING_INTERVAL`]. It limits memory and log volume
/// when many senders have the same fault.
const SOURCES_MAX: usize = 20;

/// What happened to the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The input was not stored or sent.
    Dropped,
    /// The input was kept, but not as it arrived: for example split, re-encoded or given another timestamp.
    Altered,
}

impl Effect {
    /// The value of the metric label `effect`.
    pub fn name(self) -> &'static str {
        match self {
            Effect::Dropped => "dropped",
            Effect::Altered => "altered",
        }
    }
}

/// A way in which input is dropped or altered. Each is a constant beside the code that detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loss {
    /// What happened to the input.
    pub effect: Effect,
    /// The value of the metric label `reason`, such as `line_too_long`.
    pub reason: &'static str,
    /// The text of the warning.
    pub message: &'static str,
}

pub const fn dropped(reason: &'static str, message: &'static str) -> Loss {
    Loss { effect: Effect::Dropped, reason, message }
}

pub const fn altered(reason: &'static str, message: &'static str) -> Loss {
    Loss { effect: Effect::Altered, reason, message }
}

/// Logs at most one warning a minute for each reason and source. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    /// When each source was last named, by reason.
    recent: Arc<Mutex<BTreeMap<&'static str, BTreeMap<String, Instant>>>>,
}

impl Warnings {
    /// Logs a warning about `count` cases of `loss`, unless it was logged recently. `source` names the file or sender.
    pub fn warn(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
        if self.is_due(loss.reason, source, Instant::now()) {
            let (reason, detail) = (loss.reason, detail.to_string());
            let detail = Some(detail.as_str()).filter(|detail| !detail.is_empty());
            tracing::warn!(target: "grapevine_agent::loss", reason, source, count, detail, "{}", loss.message);
        }
    }

    fn is_due(&self, reason: &'static str, source: &str, now: Instant) -> bool {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let sources = recent.entry(reason).or_default();
        sources.retain(|_, logged| now.duration_since(*logged) < WARNING_INTERVAL);
        let is_due = sources.len() < SOURCES_MAX && !sources.contains_key(source);
        if is_due {
            sources.insert(source.to_owned(), now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::{SOURCES_MAX, WARNING_INTERVAL, Warnings};

    #[test]
    fn each_source_is_named_once_per_interval() {
        let (warnings, now) = (Warnings::default(), Instant::now());
        assert!(warnings.is_due("too_long", "a.log", now));
        assert!(!warnings.is_due("too_long", "a.log", now + WARNING_INTERVAL / 2));
        assert!(warnings.is_due("too_long", "b.log", now));
        assert!(warnings.is_due("not_utf8", "a.log", now));
        assert!(warnings.is_due("too_long", "a.log", now + WARNING_INTERVAL));
    }

    #[test]
    fn many_sources_with_one_fault_cause_few_warnings() {
        let (warnings, now) = (Warnings::default(), Instant::now());
        let logged = (0..1000).filter(|sender| warnings.is_due("too_long", &sender.to_string(), now)).count();
        assert_eq!(logged, SOURCES_MAX);
    }
}
