//! Turns a request body into plain UTF-8 bytes, within the size limit.

pub mod binary;
pub(crate) mod buffers;
pub mod charset;
pub mod content;
pub mod pool;
pub mod size_limit;
