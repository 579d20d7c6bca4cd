//! The Loki version that Grapevine reports to clients.

/// The version of Loki whose API this is; clients decide by it what they may ask.
pub const LOKI_VERSION: &str = "3.8.0";
