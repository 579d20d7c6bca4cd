//! Skip indexes: data structures that show which chunks of a pack cannot match a query, so that the query does not read
//! them.
//!
//! | kind | covers | stored in |
//! | --- | --- | --- |
//! | [`bit_sliced`] | the chunk Bloom filters of a whole pack | a sidecar |
//! | [`ngram`] | short words and numbers | a sidecar |
//! | [`metadata_names`] | names of structured metadata | a sidecar |
//! | [`metadata_values`] | values of structured metadata | a sidecar |
//! | [`escapes`] | Unicode escapes that can hide a value from the text indexes | a sidecar |
//! | [`group_bloom`] | runs of chunks that are too small for a Bloom filter each | the day's index |
//! | [`bloom`] | the n-grams of one chunk | the pack |
//!
//! All but the last are local. They implement the trait `SkipIndex` in `prune.rs`, and are applied before any chunk is
//! looked up. A chunk's own Bloom filter may have to be fetched from the chunk store, so the querier tests it last,
//! with [`LineFilter::may_match`](crate::scan::LineFilter::may_match).
//!
//! **Invariant:** a skip index never prunes a chunk that contains a match. A missing or damaged one prunes nothing.
//!
//! To add a kind, implement `SkipIndex` and list it in `Sidecars::with_indexes`. Add a `Condition` if it evaluates
//! something new.

pub mod bit_sliced;
mod bitset;
pub mod bloom;
pub mod escapes;
pub(crate) mod grams;
pub mod group_bloom;
pub mod hidden_words;
mod label_lookup;
pub mod metadata_names;
pub mod metadata_values;
pub mod ngram;
mod prune;
mod remaining;
mod row;
mod runs;
mod sidecars;
pub(crate) mod text_lookup;

pub use self::bloom::{BloomFilter, BloomQuery};
pub use self::group_bloom::{GroupBloomFilter, group_bloom_filters};
pub(crate) use self::label_lookup::LabelLookup;
pub use self::label_lookup::ValueOrigin;
pub(crate) use self::prune::{Condition, SkipIndex, prune_pack};
pub use self::remaining::RemainingChunks;
pub use self::sidecars::{NewSidecar, SidecarDirectory, SidecarKind, Sidecars};
pub use self::text_lookup::TextScope;
