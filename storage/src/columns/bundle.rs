//! A byte string that holds one record for each of many columns.
//!
//! ```text
//! bundle := (low half of the column's key u64 | length varint | record)*
//! ```

use bytes::Bytes;

use super::ColumnKey;
use crate::pack::cursor::{Cursor, put_varint};

/// Encodes a bundle.
pub fn encode_bundle(records: &[(ColumnKey, Bytes)]) -> Bytes {
    let mut bundle = Vec::new();

    for (key, record) in records {
        bundle.extend(short_key(*key).to_le_bytes());
        put_varint(&mut bundle, record.len() as u64);
        bundle.extend_from_slice(record);
    }
    bundle.into()
}

/// The record of a column, unless the bundle lacks it or is damaged.
pub fn find_in_bundle(bundle: &Bytes, key: ColumnKey) -> Option<Bytes> {
    bundled(bundle).find(|(own, _)| *own == short_key(key)).map(|(_, record)| record)
}

/// The records before any damage, each with its [`short_key`].
pub(super) fn bundled(bundle: &Bytes) -> impl Iterator<Item = (u64, Bytes)> {
    let mut cursor = Cursor::new("bundle of columns", bundle);

    std::iter::from_fn(move || {
        Some(cursor.remaining()).filter(|bytes| *bytes > 0)?;
        let key = cursor.u64().ok()?;
        let length = cursor.count(1).ok()?;
        Some((key, bundle.slice_ref(cursor.take(length).ok()?)))
    })
}

pub(super) fn short_key(key: ColumnKey) -> u64 {
    key.0 as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    proptest! {
        #[test]
        fn a_bundle_returns_its_records_and_a_truncated_one_no_others(
            records in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..5),
            length in 0..600_usize,
        ) {
            let records = Vec::from_iter((0..).map(ColumnKey).zip(records.into_iter().map(Bytes::from)));
            let bundle = encode_bundle(&records);
            let truncated = bundle.slice(..length.min(bundle.len()));

            assert_eq!(find_in_bundle(&bundle, ColumnKey(5)), None);
            for (key, record) in records {
                assert!(find_in_bundle(&truncated, key).is_none_or(|found| found == record));
                assert_eq!(find_in_bundle(&bundle, key), Some(record));
            }
        }
    }
}
