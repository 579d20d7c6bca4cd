//! The commands for rules, alerts and silences.

pub(crate) mod alert;
mod history;
pub(crate) mod rules;
pub(super) mod silence;
