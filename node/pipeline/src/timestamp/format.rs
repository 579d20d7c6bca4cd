//! The timestamp format that a user gives.

pub use grapevine_logql::timestamp::TimeFormat;
