//! Lets workers skip days that have not changed, also after a restart.
//!
//! A worker stores its result as a memo of the day. The index discards it when the day is written, replaced
//! or damaged. Everything else that the result depends on must be among the memo's inputs. They should leave
//! out which nodes are up, so that the reboot of one node opens no old day on the others.

use std::hash::{Hash, Hasher};

use bincode::config::standard;
use bincode::{Decode, Encode};
use grapevine_base::runtime::exec::Lane;
use grapevine_storage::index::{Day, DayIndex, DayOverview, IndexError};
use xxhash_rust::xxh3::Xxh3;

use super::Storage;

/// A larger value is computed again each time.
const VALUE_BYTES_MAX: usize = 64 << 20;

/// The kinds of memos. Another release uses none of this one's. Within a release, a new meaning needs a new number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Memo {
    /// Retention has nothing to do.
    Expired = 1,
    /// No node has anything to compact.
    Compacted = 2,
    /// This node has nothing to compact.
    CompactedHere = 3,
    /// The index matches the stored packs.
    Reconciled = 4,
    /// The data that the node holds for others.
    Temporary = 5,
    /// The packs that are large enough for sidecars or columns.
    LargePacks = 6,
    PackIds = 7,
    /// The digest for pack sync.
    Digest = 8,
    /// The packs that do not fit the ring.
    Layout = 9,
    /// What a backup must contain.
    Inventory = 10,
    /// The sizes of the sidecars.
    Sidecars = 11,
    /// The total sizes of the columns and of the read cache.
    CacheSizes = 12,
}

impl Memo {
    /// Returns the stored result of `compute`, or runs it.
    pub(crate) fn get_or_compute<T: Encode + Decode<()>>(
        self,
        day: &DayIndex,
        inputs: impl Hash,
        compute: impl FnOnce() -> Result<T, IndexError>,
    ) -> Result<T, IndexError> {
        self.get_or_try(day, inputs, compute)
    }

    /// The same for any type of error.
    pub(crate) fn get_or_try<T: Encode + Decode<()>, E>(
        self,
        day: &DayIndex,
        inputs: impl Hash,
        compute: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let key = self.key(inputs);
        let config = standard().with_limit::<VALUE_BYTES_MAX>();
        if let Some((value, _)) =
            day.memo(key).and_then(|bytes| bincode::decode_from_slice(&bytes, config).ok())
        {
            return Ok(value);
        }

        let revision = day.revision();
        let value = compute()?;
        if let Ok(bytes) = bincode::encode_to_vec(&value, config) {
            day.put_memo(revision, key, &bytes);
        }
        Ok(value)
    }

    /// Whether the statement was recorded for these inputs.
    pub(crate) fn holds(self, day: &DayIndex, inputs: impl Hash) -> bool {
        day.memo(self.key(inputs)).is_some()
    }

    /// Records the statement. `revision` is from before the work, and the inputs must not have changed during it.
    pub(crate) fn record(self, day: &DayIndex, revision: u64, inputs: impl Hash) {
        day.put_memo(revision, self.key(inputs), &[]);
    }

    fn key(self, inputs: impl Hash) -> (u8, u64) {
        let inputs = (!injected::is("ignores-memo-inputs")).then_some(inputs);
        (self as u8, fingerprint((env!("CARGO_PKG_VERSION"), inputs)))
    }
}

impl Storage {
    /// The days that a worker must look at, oldest first. They include those that cannot be read.
    pub(crate) async fn days_except(
        &self,
        mut is_done: impl FnMut(&DayIndex, &DayOverview) -> bool,
    ) -> Result<Vec<Day>, IndexError> {
        let index = self.index.clone();
        let list = move || {
            let describe = |day| {
                let day = index.day(day).ok()??;
                Some((day.overview().ok()?, day))
            };
            Ok::<Vec<_>, IndexError>(index.days()?.into_iter().map(|day| (day, describe(day))).collect())
        };

        let mut days = self.env.exec.run(Lane::Disk, list).await?;
        days.retain(|(_, found)| !found.as_ref().is_some_and(|(overview, day)| is_done(day, overview)));
        Ok(days.into_iter().map(|(day, _)| day).collect())
    }
}

/// A hash of the inputs of a worker other than the day itself.
pub(crate) fn fingerprint(inputs: impl Hash) -> u64 {
    let mut hasher = Xxh3::new();
    inputs.hash(&mut hasher);
    hasher.finish()
}
