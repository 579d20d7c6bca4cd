//! The commands for rules, alerts and silences.

pub mod alert;
pub mod rules;
pub(super) mod silence;
