//! Derived columns: the values of one field for all lines of a block, cached on the local disk.
//!
//! This module does not know what a column means. The querier extracts the values, names the column with a
//! [`ColumnKey`], and decides which columns are worth storing.
//!
//! **Invariant:** columns are a cache. They are never synced, and a missing or damaged record reads as absent.

mod bundle;
mod codes;
mod decimal;
mod dictionary;
mod file;
mod stripes;
mod summary;
#[cfg(test)]
mod tests;
mod timestamps;
mod values;

pub use self::bundle::{encode_bundle, find_in_bundle};
pub use self::file::load_whole;
pub use self::file::{ColumnFile, ColumnKey, ColumnStore, StoredColumn};
pub use self::stripes::{BlockColumns, StripeReader, StripeWriter, StripedChunk, striped_key, table_key};
pub(crate) use self::stripes::{is_striped, is_table};
pub use self::timestamps::{decode_timestamps, encode_timestamps};
pub use self::values::{Codec, Values, ValuesBuilder};
