//! The endpoints for rules, alerts and silences.

pub(crate) mod alertmanager;
pub(crate) mod alertmanager_status;
pub mod alerts;
pub(crate) mod backtest;
pub(crate) mod edit;
pub(crate) mod history;
pub(crate) mod overview;
pub(crate) mod receivers;
pub(crate) mod rule_access;
pub mod rules;
#[cfg(test)]
mod tests;
