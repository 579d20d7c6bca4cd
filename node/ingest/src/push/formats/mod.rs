//! The decoders, with one module for each format.

pub mod elasticsearch;
pub mod json;
pub mod lines;
pub mod otlp;
pub mod protobuf;
pub mod records;
pub(crate) mod wire;
