//! Records the days that retention or eviction has removed, so that a backup does not take them for lost.

use std::collections::BTreeMap;

use grapevine_base::runtime::env::Env;
use grapevine_base::state_file::StateFile;
use grapevine_storage::index::Day;

const FILE: StateFile<RemovedDays> = StateFile::json("removed.days", 1 << 20);
/// The oldest days are forgotten beyond this number.
const DAYS_MAX: usize = 4096;

/// How often each day was removed. A restore or an import can bring a day back.
pub(crate) type RemovedDays = BTreeMap<i32, u64>;

/// An unreadable file counts as empty.
pub(crate) async fn read(env: &Env) -> RemovedDays {
    FILE.read(env).await.ok().flatten().unwrap_or_default()
}

/// A failure is only logged, because the removal may be what frees the disk.
pub(super) async fn record(env: &Env, day: Day) {
    let mut days = read(env).await;
    if days.len() >= DAYS_MAX {
        days.pop_first();
    }
    days.entry(day.0).and_modify(|count| *count = count.saturating_add(1)).or_insert(1);

    if let Err(error) = FILE.write(env, days).await {
        tracing::info!(%day, %error, "failed to record the removal of a day; a backup may report its lines as lost");
    }
}
