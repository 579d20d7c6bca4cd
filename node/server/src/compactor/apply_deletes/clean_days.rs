//! Records the days on which a delete request has found nothing more to remove, so that a restart does not scan them again.
//!
//! A pack is named by its content. A record therefore holds for as long as its day has the same packs, also after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_base::state_file::StateFile;
use grapevine_ingest::deletes::DeleteRequest;
use grapevine_storage::index::{Day, PackId};

use crate::packs::storage::fingerprint;

/// For the fingerprint of each request, the fingerprints of the packs of its finished days.
type Records = BTreeMap<u64, BTreeMap<i32, u64>>;

const FILE: StateFile<Records> = StateFile::json("deletes.progress", 64 << 20);

/// The finished days of the requests that are due. Losing them only repeats work.
#[derive(Debug, Default)]
pub(crate) struct CleanDays {
    current: Mutex<Records>,
    /// The content of the file, once it has been read.
    saved: Mutex<Option<Records>>,
}

fn key(request: &DeleteRequest) -> u64 {
    fingerprint((&request.tenant, &request.query, request.start, request.end, request.created_at))
}

impl CleanDays {
    /// Reads the file if necessary, and drops the records of all other requests.
    pub(super) async fn begin_round(&self, env: &Env, due: &[DeleteRequest]) {
        if lock(&self.saved).is_none() {
            let saved = FILE.load(env).await.ok().flatten().unwrap_or_default();
            lock(&self.current).clone_from(&saved);
            *lock(&self.saved) = Some(saved);
        }

        let due: BTreeSet<u64> = due.iter().map(key).collect();
        lock(&self.current).retain(|request, _| due.contains(request));
    }

    pub(super) fn contains(&self, request: &DeleteRequest, day: Day, packs: &[PackId]) -> bool {
        lock(&self.current).get(&key(request)).and_then(|days| days.get(&day.0)) == Some(&fingerprint(packs))
    }

    pub(super) fn insert(&self, request: &DeleteRequest, day: Day, packs: &[PackId]) {
        lock(&self.current).entry(key(request)).or_default().insert(day.0, fingerprint(packs));
    }

    pub(super) async fn save(&self, env: &Env) {
        let current = lock(&self.current).clone();
        if lock(&self.saved).as_ref() == Some(&current) {
            return;
        }

        match FILE.write(env, current.clone()).await {
            Ok(()) => *lock(&self.saved) = Some(current),
            Err(error) => tracing::debug!(%error, "failed to write `{}`; retrying", FILE.name),
        }
    }
}
