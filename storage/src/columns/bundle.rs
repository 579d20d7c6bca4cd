//! A record that holds the records of many columns of one block, so that they share a file, a slot and a read.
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
        bundle.extend(short_key(*key));
        put_varint(&mut bundle, record.len() as u64);
        bundle.extend_from_slice(record);
    }
    bundle.into()
}

/// The record of a column, unless the bundle lacks it or is damaged.
pub fn find_in_bundle(bundle: &Bytes, key: ColumnKey) -> Option<Bytes> {
    let wanted = short_key(key);
    let mut cursor = Cursor::new("bundle of columns", bundle);

    while cursor.remaining() > 0 {
        let key = cursor.take(wanted.len()).ok()?;
        let length = cursor.count(1).ok()?;
        let record = cursor.take(length).ok()?;
        if key == wanted {
            return Some(bundle.slice_ref(record));
        }
    }
    None
}

fn short_key(key: ColumnKey) -> [u8; 8] {
    (key.0 as u64).to_le_bytes()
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
