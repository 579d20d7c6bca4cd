//! Parses requests and encodes responses.

pub mod body;
pub mod error;
pub mod header;
pub(crate) mod ndjson;
pub mod params;
pub mod request;
pub mod respond;
pub mod time;
