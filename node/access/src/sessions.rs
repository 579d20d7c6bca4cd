//! Login sessions of the web UI. Every node stores all of them, under the hash of the ID that the browser holds.
//!
//! The sessions are a last-writer-wins map in which an ended session wins over the same session before it ended. The limits
//! remove the sessions that expire first, whether they have ended or not. A node that removed an ended session therefore
//! also removes an outdated copy of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use bincode::{Decode, Encode};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file::StateFile;
use grapevine_base::state_store::StateStore;
use grapevine_ruler::lww;
use serde::{Deserialize, Serialize};

/// Maximum number of sessions. Each login rewrites the file that holds all of them.
const SESSIONS_MAX: usize = 10_000;
/// Maximum number of sessions of one user, so that one user's logins cannot end the sessions of others.
const SESSIONS_PER_USER_MAX: usize = 50;
/// Maximum [size](Identity::bytes) of the identity in a session.
pub(crate) const IDENTITY_BYTES_MAX: usize = 4 << 10;
/// The limit of its size is more than the other limits allow.
const FILE: StateFile<SessionMap> = StateFile {
    name: "sessions.json",
    bytes_max: 1 << 27,
    decode: parse,
    encode: |sessions| Ok(serde_json::to_vec(&SessionFile { version: VERSION, sessions })?),
};
const VERSION: u32 = 1;

/// A user as the provider describes them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub struct Identity {
    /// The provider's unique ID of the user.
    pub(crate) subject: String,
    pub name: String,
    pub(crate) groups: Vec<String>,
}

impl Identity {
    /// The approximate size when it is stored.
    pub fn bytes(&self) -> usize {
        self.groups.iter().chain([&self.subject, &self.name]).map(|text| text.len() + 3).sum()
    }
}

/// A session. In a conflict the greater value wins, so `has_ended` must be the first field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub struct Session {
    /// Whether the user has logged out.
    pub has_ended: bool,
    /// When the session expires, in nanoseconds.
    pub expires: i64,
    pub identity: Identity,
}

/// Sessions by the hash of their ID.
pub type SessionMap = BTreeMap<String, Session>;

/// This node's copy of all sessions.
#[derive(Debug)]
pub struct Sessions {
    env: Env,
    map: StateStore<SessionMap>,
    /// Whether the sessions were synced with another node since this node started.
    is_synced: AtomicBool,
}

#[derive(Serialize, Deserialize)]
struct SessionFile<M> {
    version: u32,
    sessions: M,
}

impl Sessions {
    /// Loads the sessions from the data directory. A file that cannot be read is ignored, because users can log in again.
    pub(crate) async fn open(env: Env) -> Self {
        let map = StateStore::open_best_effort(&env, FILE, "login sessions").await;
        Sessions { env, map, is_synced: AtomicBool::new(false) }
    }

    /// All sessions, including those that have ended. This is the state that nodes exchange.
    pub fn all(&self) -> Arc<SessionMap> {
        self.map.get()
    }

    /// Returns a session unless it has ended or expired.
    pub(crate) fn active(&self, key: &str) -> Option<Session> {
        let now = self.env.clock.now();
        self.all().get(key).filter(|session| !session.has_ended && now < session.expires).cloned()
    }

    /// Whether the sessions were synced with another node since this node started.
    pub fn is_synced(&self) -> bool {
        self.is_synced.load(Ordering::Acquire)
    }

    pub fn mark_synced(&self) {
        self.is_synced.store(true, Ordering::Release);
    }

    /// Merges new or ended sessions, and stores them durably.
    ///
    /// # Errors
    /// The file cannot be written. The change still applies, so that users can log in and out while the disk is full, and
    /// the next call writes the file again.
    pub async fn store(&self, entries: Vec<(String, Session)>) -> anyhow::Result<()> {
        let transaction = self.map.begin().await;
        let (before, now) = (self.all(), self.env.clock.confirmed());
        let merging = move || {
            let mut map = (*before).clone();
            lww::merge(&mut map, entries);
            apply_limits(&mut map, now);
            map
        };
        transaction.commit(self.env.exec.run(Lane::Disk, merging).await).await
    }
}

/// Removes the sessions that have expired or exceed a limit.
fn apply_limits(map: &mut SessionMap, now: i64) {
    map.retain(|_, session| now < session.expires && session.identity.bytes() <= IDENTITY_BYTES_MAX);
    let mut newest_first: Vec<(&String, &Session)> = map.iter().collect();
    newest_first.sort_by_key(|(_, session)| std::cmp::Reverse(session.expires));
    let mut per_user: BTreeMap<&str, usize> = BTreeMap::new();
    let mut total: usize = 0;
    let mut excess: Vec<String> = Vec::new();
    for (key, session) in newest_first {
        let count = per_user.entry(&session.identity.subject).or_default();
        if *count < SESSIONS_PER_USER_MAX && total < SESSIONS_MAX {
            *count += 1;
            total += 1;
        } else {
            excess.push(key.clone());
        }
    }
    let ended = excess.iter().filter_map(|key| map.remove(key)).filter(|session| !session.has_ended).count();
    if ended > 0 {
        tracing::warn!(
            ended,
            "reached the limit of {SESSIONS_MAX} login sessions, or {SESSIONS_PER_USER_MAX} for one user; ended the oldest"
        );
    }
}

fn parse(text: &[u8]) -> anyhow::Result<SessionMap> {
    let SessionFile { version, sessions } = serde_json::from_slice::<SessionFile<SessionMap>>(text)?;
    ensure!(version == VERSION, "unsupported file version `{version}` (this release reads {VERSION})");
    Ok(sessions)
}

#[cfg(test)]
mod tests {
    use grapevine_ruler::lww;
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{Identity, SESSIONS_MAX, SESSIONS_PER_USER_MAX, Session, SessionMap, apply_limits};

    /// Session number `n`. Higher numbers expire later.
    fn entry(n: usize, user: usize, has_ended: bool) -> (String, Session) {
        let identity = Identity { subject: user.to_string(), name: "same".to_owned(), groups: Vec::new() };
        (n.to_string(), Session { has_ended, expires: 1 + n as i64, identity })
    }

    #[test]
    fn the_limits_remove_the_oldest_sessions_and_one_user_cannot_displace_others() {
        let mut map: SessionMap = (0..SESSIONS_MAX + 5).map(|n| entry(n, n.min(1), false)).collect();
        apply_limits(&mut map, 0);
        assert_eq!(map.len(), 1 + SESSIONS_PER_USER_MAX);
        assert!(map.contains_key("0") && map.contains_key(&(SESSIONS_MAX + 4).to_string()));

        let mut map: SessionMap = (0..SESSIONS_MAX + 5).map(|n| entry(n, n, false)).collect();
        apply_limits(&mut map, 0);
        assert!(map.len() == SESSIONS_MAX && !map.contains_key("4") && map.contains_key("5"));
        apply_limits(&mut map, 15);
        assert_eq!(map.len(), SESSIONS_MAX - 10, "expired sessions are removed");
    }

    proptest! {
        #[test]
        fn nodes_converge_and_an_ended_session_never_returns(changes in vec((0..160_usize, any::<bool>()), 0..200)) {
            let entries: Vec<_> = changes.iter().map(|(n, has_ended)| entry(*n, n % 2, *has_ended)).collect();
            let (mut one_by_one, mut at_once) = (SessionMap::new(), SessionMap::new());
            for entry in entries.clone() {
                lww::merge(&mut one_by_one, [entry]);
                apply_limits(&mut one_by_one, 0);
            }
            lww::merge(&mut at_once, entries.into_iter().rev());
            apply_limits(&mut at_once, 0);
            prop_assert_eq!(&one_by_one, &at_once);
            for (n, _) in changes.iter().filter(|(_, has_ended)| *has_ended) {
                prop_assert!(one_by_one.get(&n.to_string()).is_none_or(|session| session.has_ended));
            }
        }
    }
}
