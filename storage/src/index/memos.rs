//! Memos: results that callers have computed from a day, and that are valid until the day is written.
//!
//! They are saved with the day's overview, and may be lost at any time.

use std::sync::Arc;

use bincode::{Decode, Encode};

use super::day::DayIndex;

/// The bytes that the memos of one kind may take in a day, unless the latest alone is larger. It has room for 64 digests.
const KIND_BYTES_MAX: usize = 64 * (ENTRY_BYTES + 17);
/// The approximate memory of a memo without its value.
const ENTRY_BYTES: usize = 48;

/// The kind of a memo, and a hash of all that it depends on besides the day.
type Key = (u8, u64);

/// The memos of a day, the latest first.
#[derive(Clone, Default, Encode, Decode)]
pub(super) struct Memos(Vec<(Key, Arc<[u8]>)>);

impl Memos {
    pub(super) fn get(&self, key: Key) -> Option<Arc<[u8]>> {
        self.0.iter().find(|(other, _)| *other == key).map(|(_, value)| value.clone())
    }

    pub(super) fn put(&mut self, key: Key, value: Arc<[u8]>) {
        let mut bytes = ENTRY_BYTES + value.len();
        self.0.retain(|(other, value)| {
            if other.0 != key.0 {
                return true;
            }
            bytes += ENTRY_BYTES + value.len();
            *other != key && bytes <= KIND_BYTES_MAX
        });

        self.0.insert(0, (key, value));
    }
}

impl DayIndex {
    /// The value that was stored under this key since the day was last written. It does not open the day.
    pub fn memo(&self, key: Key) -> Option<Arc<[u8]>> {
        self.env.memo(key)
    }

    /// Stores a value, unless the day has changed. `revision` must be from before the day was read.
    pub fn put_memo(&self, revision: u64, key: Key, value: &[u8]) {
        self.env.put_memo(revision, key, value.into());
    }
}

#[cfg(test)]
mod tests {
    use super::Memos;

    #[test]
    fn new_memos_displace_only_the_oldest_of_their_kind() {
        let mut memos = Memos::default();
        memos.put((1, 0), [0; 10_000].into());
        (0..100).for_each(|inputs| memos.put((2, inputs), [0; 17].into()));

        assert!(memos.get((1, 0)).is_some());
        assert!((0..100).all(|inputs| memos.get((2, inputs)).is_some() == (inputs >= 36)));
    }
}
