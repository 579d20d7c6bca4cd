//! What this node knows of alerts: kept on disk, so that `for` goes on after a restart and nobody is told twice, and told
//! to all members.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};

use anyhow::{Context, Result, ensure};
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use grapevine_gossip::ring::NodeId;
use grapevine_ruler::facts::{Fact, Facts, Key, What};
use grapevine_ruler::fingerprint;
use tokio::sync::Notify;

use crate::env::Env;
use crate::exec::Lane;
use crate::state_file;

/// The first byte of the file.
const VERSION: u8 = 2;
/// Bytes of the file: far more than all alerts take.
const FILE_BYTES_MAX: usize = 256 << 20;
/// Bytes of what other members tell.
const BYTES_MAX: usize = 128 << 20;
const CONFIG: Configuration<LittleEndian, Varint, Limit<FILE_BYTES_MAX>> =
    bincode::config::standard().with_limit::<FILE_BYTES_MAX>();

/// All that is known of alerts.
#[derive(Debug)]
pub struct KnownAlerts {
    env: Env,
    path: PathBuf,
    /// Names this node as the writer of facts.
    me: u64,
    facts: RwLock<Facts>,
    changed: Notify,
    queue_replicated: Notify,
    unsaved: AtomicBool,
    /// Whether something of it is more than that rules were looked at.
    urgent: AtomicBool,
    /// Held while the file is written: writes come one after another.
    saving: tokio::sync::Mutex<()>,
    /// Members of a release that takes no part.
    others: Mutex<BTreeSet<NodeId>>,
}

impl KnownAlerts {
    /// Reads what is kept. A file that cannot be used is complained of and begun anew: rules are evaluated all the same.
    pub async fn open(env: Env) -> Self {
        let path = env.data_dir.join("alerts.bin");
        let from = path.clone();
        let read = env.exec.run(Lane::Disk, move || read(&from)).await;
        let mut facts = read.unwrap_or_else(|error| {
            tracing::warn!(error = format!("{error:#}"), "what was known of alerts is lost: they begin anew");
            Facts::default()
        });
        facts.forget(env.clock.confirmed());
        KnownAlerts {
            me: fingerprint(&env.seed),
            env,
            path,
            facts: RwLock::new(facts),
            changed: Notify::new(),
            queue_replicated: Notify::new(),
            unsaved: AtomicBool::new(false),
            urgent: AtomicBool::new(false),
            saving: tokio::sync::Mutex::default(),
            others: Mutex::default(),
        }
    }

    /// This node as the writer of facts.
    pub fn me(&self) -> u64 {
        self.me
    }

    /// Looks at what is known.
    pub fn look<T>(&self, look: impl FnOnce(&Facts) -> T) -> T {
        look(&self.facts.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn change<T>(&self, is_urgent: bool, change: impl FnOnce(&mut Facts) -> T) -> T {
        let changed = change(&mut self.facts.write().unwrap_or_else(PoisonError::into_inner));
        self.unsaved.store(true, Ordering::Release);
        if is_urgent {
            self.urgent.store(true, Ordering::Release);
            self.changed.notify_one();
        }
        changed
    }

    /// Whether something is on no disk that people would miss after a crash.
    pub fn is_urgent(&self) -> bool {
        self.urgent.load(Ordering::Acquire)
    }

    /// Whether it says more than that rules were looked at.
    fn is_news(&self, key: &Key, what: &What) -> bool {
        let What::Group(state) = what else { return true };
        self.look(|facts| facts.group(key).is_none_or(|known| known.outcome() != state.outcome()))
    }

    /// Notes what is so from now on; gives back what the other members are to be told.
    pub fn put(&self, news: Vec<(Key, What)>) -> Vec<(Key, Fact)> {
        let now = self.env.clock.now();
        let is_urgent = news.iter().any(|(key, what)| self.is_news(key, what));
        self.change(is_urgent, |facts| {
            let put = |(key, what): (Key, What)| {
                facts.put(key.clone(), what, now, self.me);
                facts.get(&key).map(|fact| (key, fact.clone()))
            };
            news.into_iter().filter_map(put).collect()
        })
    }

    /// Adds what another member knows.
    ///
    /// # Errors
    /// It is too much.
    pub fn learn(&self, theirs: Vec<(Key, Fact)>) -> Result<()> {
        let bytes = |facts: &Facts| facts.iter().map(|(_, fact)| fact.bytes()).sum::<usize>();
        let more: usize = theirs.iter().map(|(_, fact)| fact.bytes()).sum();
        ensure!(
            more + self.look(bytes) <= BYTES_MAX,
            "there are more alerts than fit into `{BYTES_MAX}` bytes; give groups a `limit`"
        );
        if !theirs.is_empty() {
            let is_urgent = theirs.iter().any(|(key, fact)| self.is_news(key, &fact.what));
            let (queues, others): (Vec<_>, Vec<_>) =
                theirs.into_iter().partition(|(key, _)| matches!(key, Key::Told { .. }));
            let has_new_queue = self.change(is_urgent, |facts| {
                facts.learn(others);
                facts.learn(queues)
            });
            if has_new_queue {
                self.queue_replicated.notify_one();
            }
        }
        Ok(())
    }

    /// Waits until something has changed.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until another node's change to a notification queue has arrived.
    pub(crate) async fn queue_replicated(&self) {
        self.queue_replicated.notified().await;
    }

    /// Writes what has changed since the last time, durably.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn save(&self) -> Result<()> {
        let _one_at_a_time = self.saving.lock().await;
        if !self.unsaved.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let was_urgent = self.urgent.swap(false, Ordering::AcqRel);
        let now = self.env.clock.confirmed();
        let facts: Vec<(Key, Fact)> = {
            let mut facts = self.facts.write().unwrap_or_else(PoisonError::into_inner);
            facts.forget(now);
            facts.iter().map(|(key, fact)| (key.clone(), fact.clone())).collect()
        };
        let path = self.path.clone();
        let saved = self.env.exec.run(Lane::Disk, move || {
            let mut bytes = vec![VERSION];
            bincode::encode_into_std_write(&facts, &mut bytes, CONFIG)?;
            state_file::write(&path, &bytes).with_context(|| format!("write `{}`", path.display()))
        });
        let saved = saved.await;
        if saved.is_err() {
            self.unsaved.store(true, Ordering::Release);
            self.urgent.fetch_or(was_urgent, Ordering::AcqRel);
        }
        saved
    }

    /// Notes whether a member's release takes part in alerting.
    pub fn note_member(&self, member: &NodeId, takes_part: bool) {
        let mut others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        if takes_part {
            others.remove(member);
        } else {
            others.insert(member.clone());
        }
    }

    /// Whether a member takes part in alerting, as far as is known.
    pub fn takes_part(&self, member: &NodeId) -> bool {
        !self.others.lock().unwrap_or_else(PoisonError::into_inner).contains(member)
    }
}

fn read(path: &std::path::Path) -> Result<Facts> {
    let facts = state_file::load(path, FILE_BYTES_MAX as u64, parse);
    Ok(facts.with_context(|| format!("read `{}`", path.display()))?.unwrap_or_default())
}

fn parse(bytes: &[u8]) -> Result<Facts> {
    let Some((&VERSION, rest)) = bytes.split_first() else {
        anyhow::bail!("its version is not {VERSION}");
    };
    let (facts, _): (Vec<(Key, Fact)>, _) = bincode::decode_from_slice(rest, CONFIG)?;
    Ok(Facts::new(facts))
}

#[cfg(test)]
mod tests {
    use grapevine_ruler::facts::{Key, Told, What};

    use super::KnownAlerts;
    use crate::env::Env;

    fn told(at: i64) -> (Key, What) {
        let key = Key::Told { tenant: "t".into(), receiver: "r".into(), group: Vec::new() };
        (key, What::Told(Told { at, ..Told::default() }))
    }

    #[tokio::test]
    async fn what_is_known_survives_a_restart_and_damage_only_costs_itself() {
        let dir = tempfile::tempdir().unwrap();
        let open = async || KnownAlerts::open(Env::system(dir.path().to_owned())).await;
        let alerts = open().await;
        alerts.put(vec![told(1)]);
        alerts.save().await.unwrap();
        let again = open().await;
        assert_eq!(again.look(Clone::clone), alerts.look(Clone::clone));
        assert_eq!(again.look(|facts| facts.told(&told(0).0).unwrap().at), 1);
        let damages = [&b""[..], b"\x01\xff\xff\xff\xff\xff\xff", b"\x07"];
        for damaged in damages {
            std::fs::write(dir.path().join("alerts.bin"), damaged).unwrap();
            assert_eq!(open().await.look(Clone::clone), alerts.look(Clone::clone), "{damaged:?}");
        }
        for damaged in damages {
            std::fs::write(dir.path().join("alerts.bin"), damaged).unwrap();
            std::fs::write(dir.path().join("alerts.bin.copy"), damaged).unwrap();
            assert!(open().await.look(|facts| facts.is_empty()), "{damaged:?}");
        }
    }
}
