//! The commands for rules, alerts and silences.

pub mod alert;
mod history;
pub mod rules;
pub(super) mod silence;
