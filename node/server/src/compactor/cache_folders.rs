//! Avoids listing the folders of a day's sidecars and columns while they do not change.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;
use bincode::{Decode, Encode};
use grapevine_base::runtime::env::Env;
use grapevine_storage::index::DayIndex;

use crate::packs::storage::Memo;

/// How long a folder must be unchanged before its listing is kept. File times are coarse, and a writer may still be appending.
const QUIET_SECONDS: i64 = 120;

/// Returns the stored result of `list` if neither the day nor the folders have changed since, and the default if no folder
/// exists. It blocks.
pub(super) fn list_if_changed<T: Default + Encode + Decode<()>>(
    env: &Env,
    memo: Memo,
    day: &DayIndex,
    folders: &[&Path],
    list: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let quiet_since = env.clock.now() / 1_000_000_000 - QUIET_SECONDS;
    let mut stamps = Vec::new();

    for folder in folders {
        match folder.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // The simulator does not control file times.
            Ok(found) if found.mtime() < quiet_since && !env.exec.is_inline() => {
                stamps.push((found.ino(), found.mtime(), found.ctime(), found.ctime_nsec()));
            }
            _ => return list(),
        }
    }

    if stamps.is_empty() { Ok(T::default()) } else { memo.get_or_try(day, stamps, list) }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::{Duration, SystemTime};

    use grapevine_storage::columns::ColumnKey;
    use grapevine_storage::index::{Day, Index, IndexOptions, PackId};

    use super::{Env, Memo, list_if_changed};

    #[tokio::test]
    async fn a_quiet_folder_is_listed_again_only_after_a_write_or_a_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::system(dir.path().to_owned());
        let index = Index::open(dir.path(), IndexOptions::default()).unwrap();
        let day = index.day_or_create(Day(20_000)).unwrap();
        let folder = day.columns().folder();
        let list =
            |round: u8| list_if_changed(&env, Memo::CacheSizes, &day, &[folder], || Ok(round)).unwrap();
        let backdate = |seconds| {
            File::open(folder)
                .unwrap()
                .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
                .unwrap()
        };
        assert_eq!(list(1), 0);

        // The second write is to a file that exists.
        for first in [10, 20] {
            day.columns().create(PackId(1), ColumnKey(1)).unwrap();
            assert_eq!([first, first + 1].map(list), [first, first + 1]);

            backdate(u64::from(first));
            assert_eq!([first + 2, first + 3].map(list), [first + 2; 2]);
        }

        day.columns().remove(PackId(1), ColumnKey(1)).unwrap();
        backdate(30);
        assert_eq!([30, 31].map(list), [30; 2]);
    }
}
