//! The checksum of a day: the sum of the hashes of all its entries, whatever their order.
//!
//! A write transaction adds the hash of each entry that it puts and subtracts that of each entry that it removes (`table`),
//! and stores the result in the table `meta` together with its own ID. `verify` computes the sum again from the file.
//! A record with an earlier ID than the file's is stale: a release without checksums has written to the file since.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The key of the record in the table `meta`. It is the only entry that is not part of the sum.
pub(super) const KEY: &[u8] = b"checksum";
const VERSION: u8 = 1;
const BODY_BYTES: usize = 17;

/// The sum of all entries after one transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, bincode::Encode, bincode::Decode)]
pub(super) struct Checksum {
    pub(super) txn_id: u64,
    pub(super) sum: u64,
}

impl Checksum {
    pub(super) fn encode(self) -> Vec<u8> {
        let body = [&[VERSION][..], &self.txn_id.to_le_bytes(), &self.sum.to_le_bytes()].concat();
        [&body[..], &crc32c::crc32c(&body).to_le_bytes()].concat()
    }

    /// Returns `None` if the record is damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_first_chunk::<BODY_BYTES>()?;
        let number = |at: usize| u64::from_le_bytes(std::array::from_fn(|n| body[at + n]));
        let is_valid = body[0] == VERSION && crc == crc32c::crc32c(body).to_le_bytes();
        is_valid.then(|| Checksum { txn_id: number(1), sum: number(9) })
    }
}

/// Hashes the entries of one key.
#[derive(Clone, Copy)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    /// `table` is the table's position in [`TABLES`](super::table::TABLES).
    pub(super) fn of(table: usize, key: &[u8]) -> Self {
        KeyHash(xxh3_64_with_seed(key, table as u64))
    }

    /// The hash of the entry with this value.
    pub(super) fn entry(self, value: &[u8]) -> u64 {
        xxh3_64_with_seed(value, self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::{Checksum, KeyHash};

    #[test]
    fn a_record_survives_a_round_trip_and_no_flipped_bit() {
        let checksum = Checksum { txn_id: 7, sum: u64::MAX - 1 };
        let bytes = checksum.encode();
        assert_eq!(Checksum::decode(&bytes), Some(checksum));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Checksum::decode(&damaged), None);
        }
    }

    #[test]
    fn the_table_and_the_boundary_between_key_and_value_change_the_hash() {
        let hash = |table, key: &[u8], value: &[u8]| KeyHash::of(table, key).entry(value);
        assert_ne!(hash(1, b"ab", b"c"), hash(2, b"ab", b"c"));
        assert_ne!(hash(1, b"ab", b"c"), hash(1, b"a", b"bc"));
    }
}
