//! Parses and derives the labels of streams and the metadata of entries.

pub mod generic_fields;
pub mod host;
pub mod labels;
pub mod metadata;
pub mod service_name;
pub mod services;
pub mod stream_cache;
