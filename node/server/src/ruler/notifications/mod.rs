//! Turns changes of alerts into notifications, and delivers them.

pub(crate) mod alertmanager;
pub(crate) mod clock_jumps;
pub(crate) mod deadman;
pub(crate) mod delivery;
pub(crate) mod destination;
pub(crate) mod external;
pub(crate) mod history;
pub(crate) mod lease;
mod masking;
pub(crate) mod notifier;
pub mod outbox;
pub(crate) mod received;
pub mod receivers;
pub(crate) mod redact;
pub(crate) mod retry;
pub(crate) mod smtp;
#[cfg(test)]
mod tests;
