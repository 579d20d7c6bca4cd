//! This node's copy of the alerting state. It is saved on disk and replicated to all nodes, so that `for` timers
//! survive a restart and notifications are not sent twice.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};

use anyhow::{Context, Result, ensure};
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file;
use grapevine_gossip::ring::NodeId;
use grapevine_ruler::facts::{Fact, Facts, Key, What};
use grapevine_ruler::fingerprint;
use tokio::sync::Notify;

/// The first byte of the file.
const VERSION: u8 = 2;
/// The maximum size of the file, in bytes. It is well above the limit for the state itself.
const FILE_BYTES_MAX: usize = 256 << 20;
/// The maximum size of the state after merging facts from other nodes, in bytes.
const BYTES_MAX: usize = 128 << 20;
const CONFIG: Configuration<LittleEndian, Varint, Limit<FILE_BYTES_MAX>> =
    bincode::config::standard().with_limit::<FILE_BYTES_MAX>();

/// The replicated state of alerts, notifications and silences.
#[derive(Debug)]
pub struct KnownAlerts {
    env: Env,
    path: PathBuf,
    /// Identifies this node as the writer of facts.
    me: u64,
    facts: RwLock<Facts>,
    changed: Notify,
    queue_replicated: Notify,
    unsaved: AtomicBool,
    /// Whether the unsaved changes include more than new evaluation times.
    urgent: AtomicBool,
    /// Held while the file is written, to serialize writes.
    saving: tokio::sync::Mutex<()>,
    /// The nodes whose release does not support alerting.
    others: Mutex<BTreeSet<NodeId>>,
}

impl KnownAlerts {
    /// Loads the saved state. If the file is unusable, it logs a warning and starts empty, so that rules are still
    /// evaluated.
    pub async fn open(env: Env) -> Self {
        let path = env.data_dir.join("alerts.bin");
        let from = path.clone();
        let read = env.exec.run(Lane::Disk, move || read(&from)).await;
        let mut facts = read.unwrap_or_else(|error| {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to load the state of alerts; starting with an empty state"
            );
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

    /// Calls `look` with read access to the facts.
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

    /// Whether there are unsaved changes whose loss in a crash would affect notifications.
    pub fn is_urgent(&self) -> bool {
        self.urgent.load(Ordering::Acquire)
    }

    /// Whether a fact changes more than evaluation times.
    fn is_significant_change(&self, key: &Key, what: &What) -> bool {
        let What::Group(state) = what else { return true };
        self.look(|facts| facts.group(key).is_none_or(|known| known.outcome() != state.outcome()))
    }

    /// Writes facts, and returns them with their versions for replication.
    pub fn put(&self, news: Vec<(Key, What)>) -> Vec<(Key, Fact)> {
        let now = self.env.clock.now();
        let is_urgent = news.iter().any(|(key, what)| self.is_significant_change(key, what));
        self.change(is_urgent, |facts| {
            let put = |(key, what): (Key, What)| {
                facts.put(key.clone(), what, now, self.me);
                facts.get(&key).map(|fact| (key, fact.clone()))
            };
            news.into_iter().filter_map(put).collect()
        })
    }

    /// Merges facts from another node.
    ///
    /// # Errors
    /// The state would exceed its size limit.
    pub fn learn(&self, theirs: Vec<(Key, Fact)>) -> Result<()> {
        let bytes = |facts: &Facts| facts.iter().map(|(_, fact)| fact.bytes()).sum::<usize>();
        let more: usize = theirs.iter().map(|(_, fact)| fact.bytes()).sum();
        ensure!(
            more + self.look(bytes) <= BYTES_MAX,
            "the state of alerts exceeds the limit of {BYTES_MAX} bytes; set `limit` in rule groups"
        );
        if !theirs.is_empty() {
            let is_urgent = theirs.iter().any(|(key, fact)| self.is_significant_change(key, &fact.what));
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

    /// Saves the state durably if it has changed.
    ///
    /// # Errors
    /// The file cannot be written.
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

    /// Records whether a node's release supports alerting.
    pub fn note_member(&self, member: &NodeId, takes_part: bool) {
        let mut others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        if takes_part {
            others.remove(member);
        } else {
            others.insert(member.clone());
        }
    }

    /// Whether a node supports alerting, as far as this node knows.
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
        anyhow::bail!("unsupported file version; expected {VERSION}");
    };
    let (facts, _): (Vec<(Key, Fact)>, _) = bincode::decode_from_slice(rest, CONFIG)?;
    Ok(Facts::new(facts))
}

#[cfg(test)]
mod tests {
    use grapevine_base::runtime::env::Env;
    use grapevine_ruler::facts::{Key, Told, What};

    use super::KnownAlerts;

    fn told(at: i64) -> (Key, What) {
        let key = Key::Told { tenant: "t".into(), receiver: "r".into(), group: Vec::new() };
        (key, What::Told(Told { at, ..Told::default() }))
    }

    #[tokio::test]
    async fn alert_state_survives_a_restart_and_a_damaged_file_is_not_fatal() {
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
