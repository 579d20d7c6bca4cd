//! The labels of `NewError` and `DailySummary` that both their check and their notifications depend on.

use crate::evaluate::Alert;

/// The name of the alert.
pub const NAME: &str = "NewError";
/// The name of the summary.
pub const SUMMARY: &str = "DailySummary";
/// The annotation of a resolved alert whose failed unit has succeeded. Only such a resolution is sent.
pub(crate) const RESOLUTION: &str = "resolution";
/// The label of an alert about a severe error or a surge, and its value.
pub(crate) const PRIORITY: (&str, &str) = ("priority", "high");

/// Whether an alert of the built-in group is about new errors, and not about a failure of the check.
pub fn is_new_error(alert: &Alert) -> bool {
    alert.labels.get("alertname").is_some_and(|name| name == NAME)
}

/// Whether an alert of the built-in group is a summary.
pub fn is_summary(alert: &Alert) -> bool {
    alert.labels.get("alertname").is_some_and(|name| name == SUMMARY)
}

/// Whether an alert of the built-in group is not repeated.
pub fn is_sent_once(alert: &Alert) -> bool {
    is_new_error(alert) || is_summary(alert)
}

/// The order of alerts in a notification. The most urgent one is the lowest, and of a crash's lines the first is the cause.
pub(crate) fn urgency(alert: &Alert) -> (bool, i64) {
    (!alert.labels.contains_key(PRIORITY.0), alert.proof.from)
}
