//! Parsers for the files of a Loki store. They open no files and trust no length or offset.

pub(crate) mod bbolt;
pub(crate) mod block;
pub(crate) mod chunk;
pub(crate) mod codec;
pub(crate) mod index;
pub(crate) mod key;
pub(crate) mod reader;
pub(crate) mod record;
pub(crate) mod requests;
pub(crate) mod segment;
mod sqlite;
