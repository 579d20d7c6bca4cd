//! Caches the results of LDAP logins, and lets concurrent requests with the same credentials share one login.
//!
//! A dashboard sends many requests at once. Without this cache each would bind, and an outdated password would lock the account.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use ring::hmac;
use ring::rand::SystemRandom;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Failure, Outcome};

/// Maximum number of logins that are running or queued. Further ones are rejected at once.
const PENDING_MAX: usize = 128;
/// Maximum size of the cached results. A lower value causes more binds when many users are active.
const BYTES_MAX: usize = 8 << 20;
/// The size that is counted for a result in addition to its groups.
const ENTRY_BYTES: usize = 1024;
/// How long a rejection is cached. A longer time delays the first login after an account is created or unlocked.
const REJECTION_DURATION: Duration = Duration::from_secs(10);

/// The HMAC of a user name and a password.
type Key = Vec<u8>;

#[derive(Debug)]
struct Entry {
    outcome: Outcome,
    expires: Instant,
    bytes: usize,
}

#[derive(Debug, Default)]
struct State {
    pending: BTreeMap<Key, watch::Receiver<Option<Outcome>>>,
    finished: BTreeMap<Key, Entry>,
}

/// Logins that are in progress or recent.
#[derive(Debug)]
pub(super) struct Cache {
    /// It is random for each process.
    secret: hmac::Key,
    duration: Duration,
    state: Mutex<State>,
}

impl Cache {
    /// A cache that keeps successful logins for `duration`.
    pub(super) fn new(duration: Duration) -> anyhow::Result<Self> {
        let secret = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .map_err(|_| anyhow::anyhow!("the operating system failed to provide random numbers"))?;
        Ok(Cache { secret, duration, state: Mutex::default() })
    }

    /// Returns the result of a recent or running login with these credentials, or else of `verify`.
    pub(super) async fn get_or_verify<F>(
        self: &Arc<Self>,
        name: &str,
        password: &str,
        verify: impl FnOnce() -> F,
    ) -> Outcome
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let credentials = format!("{}:{name}{password}", name.len());
        let key: Key = hmac::sign(&self.secret, credentials.as_bytes()).as_ref().to_vec();
        let mut receiver = {
            let mut state = lock(&self.state);
            if let Some(entry) = state.finished.get(&key).filter(|entry| Instant::now() < entry.expires) {
                return entry.outcome.clone();
            }
            if let Some(receiver) = state.pending.get(&key) {
                receiver.clone()
            } else if state.pending.len() >= PENDING_MAX {
                return Err(Failure::Busy);
            } else {
                let (sender, receiver) = watch::channel(None);
                state.pending.insert(key.clone(), receiver.clone());
                let (cache, login) = (self.clone(), verify());
                // The login has its own task, so that a client that disconnects does not cause a second bind.
                tokio::spawn(async move {
                    let outcome = login.await;
                    cache.finish(key, &outcome);
                    sender.send_replace(Some(outcome));
                });
                receiver
            }
        };
        let outcome = receiver.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or(Err(Failure::Unavailable))
    }

    fn finish(&self, key: Key, outcome: &Outcome) {
        let mut state = lock(&self.state);
        state.pending.remove(&key);
        let (duration, groups) = match outcome {
            Ok(account) => (self.duration, account.groups.as_slice()),
            Err(Failure::Rejected(_)) => (self.duration.min(REJECTION_DURATION), [].as_slice()),
            Err(Failure::Unavailable | Failure::Busy) => return,
        };
        let bytes = ENTRY_BYTES + groups.iter().map(|dn| size_of::<String>() + dn.len()).sum::<usize>();
        let is_full = |entries: &BTreeMap<Key, Entry>| {
            bytes + entries.values().map(|entry| entry.bytes).sum::<usize>() > BYTES_MAX
        };
        let (now, entries) = (Instant::now(), &mut state.finished);
        entries.retain(|_, entry| now < entry.expires);
        // Rejections are evicted first, so that a flood of wrong passwords does not evict users.
        if is_full(entries) {
            entries.retain(|_, entry| entry.outcome.is_ok());
        }
        if is_full(entries) {
            entries.clear();
        }
        entries.insert(key, Entry { outcome: outcome.clone(), expires: now + duration, bytes });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use grapevine_base::runtime::exec::lock;
    use tokio::time::{advance, sleep};

    use super::{BYTES_MAX, Cache, PENDING_MAX, REJECTION_DURATION};
    use crate::ldap::{Account, Failure, Outcome};

    const DURATION: Duration = Duration::from_secs(60);
    const WRONG: Outcome = Err(Failure::Rejected("wrong password"));

    /// A cache that counts the logins that reach the directory.
    struct Counting(Arc<Cache>, AtomicUsize);

    impl Counting {
        fn new() -> Self {
            Counting(Arc::new(Cache::new(DURATION).unwrap()), AtomicUsize::new(0))
        }

        async fn login(&self, name: &str, password: &str, outcome: Outcome) -> Outcome {
            let verify = || {
                self.1.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(1)).map(|()| outcome)
            };
            self.0.get_or_verify(name, password, verify).await
        }

        fn binds(&self) -> usize {
            self.1.load(Ordering::Relaxed)
        }
    }

    fn account(group_bytes: usize) -> Outcome {
        Ok(Arc::new(Account { name: "ada".into(), groups: vec!["g".repeat(group_bytes)] }))
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_and_repeated_logins_share_one_bind_until_it_expires() {
        for (outcome, duration) in [(account(1), DURATION), (WRONG, REJECTION_DURATION)] {
            let cache = Counting::new();
            let login = || cache.login("ada", "a", outcome.clone());
            assert_eq!(login().now_or_never(), None, "the first client disconnects");
            assert_eq!(join_all((0..20).map(|_| login())).await, vec![outcome.clone(); 20]);
            advance(duration / 2).await;
            assert_eq!((login().await, cache.binds()), (outcome.clone(), 1));
            advance(duration / 2).await;
            assert_eq!((login().await, cache.binds()), (outcome.clone(), 2));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_credentials_and_outages_are_not_served_from_the_cache() {
        let cache = Counting::new();
        assert_eq!(cache.login("ada", "ab", Err(Failure::Unavailable)).await, Err(Failure::Unavailable));
        assert_eq!(cache.login("ada", "ab", account(1)).await, account(1));
        for (name, password) in [("ada", "a"), ("adaa", "b"), ("bob", "ab")] {
            assert_eq!(cache.login(name, password, WRONG).await, WRONG);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pending_logins_and_cached_results_are_limited() {
        let cache = Counting::new();
        cache.login("ada", "a", account(BYTES_MAX - 20_000)).await.unwrap();
        let names: Vec<String> = (0..=PENDING_MAX).map(|n| n.to_string()).collect();
        for name in &names[..PENDING_MAX] {
            assert_eq!(cache.login(name, "a", WRONG).now_or_never(), None);
        }
        assert_eq!(cache.login(&names[PENDING_MAX], "a", WRONG).await, Err(Failure::Busy));
        sleep(Duration::from_secs(1)).await;
        assert!(cache.login("ada", "a", WRONG).await.is_ok(), "rejections do not evict a user");
        cache.login("bob", "a", account(100_000)).await.unwrap();
        assert!(lock(&cache.0.state).finished.values().map(|entry| entry.bytes).sum::<usize>() <= BYTES_MAX);
    }
}
