//! Parses requests and encodes responses.

pub mod body;
pub mod error;
pub mod header;
pub mod params;
pub mod request;
pub mod respond;
pub mod time;
