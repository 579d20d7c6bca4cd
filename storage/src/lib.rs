//! The storage engine: heads, the write-ahead log (WAL), packs of gzip blocks, the index, skip indexes and the chunk
//! store.
#![deny(missing_docs)]

#[cfg(not(target_pointer_width = "64"))]
compile_error!("the index is memory-mapped and needs a 64-bit address space; build for a 64-bit target");

pub mod backoff;
pub mod chunk_store;
pub mod columns;
pub mod durable;
pub mod entry;
pub mod error_text;
pub mod head;
pub mod index;
pub mod pack;
pub mod push_id;
pub mod scan;
pub mod skip_index;
pub mod spare;
pub mod stream;
#[cfg(any(test, feature = "testdata"))]
pub mod testdata;
pub mod wal;
