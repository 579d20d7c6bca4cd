//! The ports for protocols other than HTTP.

pub mod gelf;
pub mod syslog;
