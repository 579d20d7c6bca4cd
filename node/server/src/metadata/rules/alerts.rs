//! This node's copy of the alerting state. It is saved on disk and replicated to all nodes, so that `for` timers
//! survive a restart and notifications are not sent twice.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_base::state_file::StateFile;
use grapevine_base::state_store::StateStore;
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::facts::{Fact, Facts, Key, What};
use grapevine_ruler::fingerprint;
use grapevine_ruler::stored::Entry;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::erasure::Erasure;

/// The first byte of the file.
const VERSION: u8 = 2;
/// The maximum size of the file, in bytes. It is well above the limit for the state itself.
const FILE_BYTES_MAX: usize = 256 << 20;
/// The maximum size of the state after merging facts from other nodes, in bytes.
const BYTES_MAX: usize = 128 << 20;
/// How long deleted text is removed from new facts, which running evaluations and other nodes may still produce. Each change
/// of the state takes more CPU time meanwhile.
const ERASURE_TTL: Duration = Duration::from_secs(30 * 60);
const CONFIG: Configuration<LittleEndian, Varint, Limit<FILE_BYTES_MAX>> =
    bincode::config::standard().with_limit::<FILE_BYTES_MAX>();

pub(crate) const FILE: StateFile<Facts> =
    StateFile { name: "alerts.bin", bytes_max: FILE_BYTES_MAX as u64, decode: parse, encode };

/// The replicated state of alerts, notifications and silences.
#[derive(Debug)]
pub struct KnownAlerts {
    env: Env,
    /// Identifies this node as the writer of facts.
    me: u64,
    facts: StateStore<Facts>,
    changed: Notify,
    queue_replicated: Notify,
    /// Whether the unsaved changes include more than new evaluation times.
    urgent: AtomicBool,
    /// The text of deleted lines, and until when it is removed. It is locked after `facts`.
    erasure: Mutex<Option<(Erasure, Instant)>>,
}

impl KnownAlerts {
    /// Loads the saved state. If the file is unusable, it logs a warning and starts empty, so that rules are still
    /// evaluated.
    pub async fn open(env: Env) -> Self {
        let facts = StateStore::open_best_effort(&env, FILE, "state of alerts").await;
        if !facts.with(Facts::is_empty) {
            facts.modify_unsaved(|facts| facts.forget(env.clock.confirmed()));
        }
        KnownAlerts {
            me: fingerprint(&env.seed),
            env,
            facts,
            changed: Notify::new(),
            queue_replicated: Notify::new(),
            urgent: AtomicBool::new(false),
            erasure: Mutex::default(),
        }
    }

    /// This node as the writer of facts.
    pub fn me(&self) -> u64 {
        self.me
    }

    /// Calls `look` with read access to the facts.
    pub fn look<T>(&self, look: impl FnOnce(&Facts) -> T) -> T {
        self.facts.with(look)
    }

    fn change<T>(&self, is_urgent: bool, change: impl FnOnce(&mut Facts) -> T) -> T {
        let changed = self.facts.modify_unsaved(change);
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
        let Some(outcome) = what.outcome() else { return true };
        self.look(|facts| facts.get(key).and_then(|known| known.what.outcome()) != Some(outcome))
    }

    /// Writes facts, and returns them with their versions for replication.
    pub fn put(&self, news: Vec<(Key, What)>) -> Vec<(Key, Fact)> {
        let now = self.env.clock.now();
        let is_urgent = news.iter().any(|(key, what)| self.is_significant_change(key, what));
        self.change(is_urgent, |facts| {
            let put = |(key, what): (Key, What)| {
                facts.put(key.clone(), what, now, self.me);
                key
            };
            let keys: Vec<Key> = news.into_iter().map(put).collect();
            self.apply_erasure(facts);

            keys.into_iter().filter_map(|key| facts.get(&key).map(|fact| (key, fact.clone()))).collect()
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
            let (others, queues): (Vec<_>, Vec<_>) = theirs.into_iter().partition(|(key, _)| {
                matches!(
                    key,
                    Key::Group { .. } | Key::Silence { .. } | Key::Recorded { .. } | Key::Late { .. }
                )
            });
            let has_new_queue = self.change(is_urgent, |facts| {
                facts.learn(others);
                let has_new_queue: bool = facts.learn(queues);
                self.apply_erasure(facts);
                has_new_queue
            });
            if has_new_queue {
                self.queue_replicated.notify_one();
            }
        }
        Ok(())
    }

    /// Removes the text of deleted lines from the facts, and from those that arrive in the near future.
    pub(crate) fn erase(&self, more: Erasure) {
        if more.is_empty() {
            return;
        }

        self.change(true, |facts| {
            {
                let mut current = lock(&self.erasure);
                let mut erasure: Erasure = current.take().map(|(erasure, _)| erasure).unwrap_or_default();
                erasure.extend(more);
                *current = Some((erasure, Instant::now() + ERASURE_TTL));
            }
            self.apply_erasure(facts);
        });
    }

    fn apply_erasure(&self, facts: &mut Facts) {
        let mut current = lock(&self.erasure);
        current.take_if(|(_, until)| *until <= Instant::now());

        if let Some((erasure, _)) = &*current {
            erasure.apply(facts);
        }
    }

    /// An alert without the text of recently deleted lines, if it has any.
    pub(crate) fn redacted(&self, tenant: &str, alert: &Alert) -> Option<Alert> {
        lock(&self.erasure).as_ref()?.0.redacted(tenant, alert)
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
        let transaction = self.facts.begin().await;
        if !self.facts.is_unsaved() {
            return Ok(());
        }
        let was_urgent = self.urgent.swap(false, Ordering::AcqRel);
        self.facts.modify_unsaved(|facts| facts.forget(self.env.clock.confirmed()));
        transaction.save().await.inspect_err(|_| _ = self.urgent.fetch_or(was_urgent, Ordering::AcqRel))
    }
}

fn encode(facts: &Facts) -> io::Result<Vec<u8>> {
    let mut bytes = vec![VERSION];
    bincode::encode_into_std_write(facts, &mut bytes, CONFIG).map_err(io::Error::other)?;
    Ok(bytes)
}

fn parse(bytes: &[u8]) -> Result<Facts> {
    let Some((&VERSION, rest)) = bytes.split_first() else {
        anyhow::bail!("unsupported file version; expected {VERSION}");
    };
    let (facts, _): (Vec<Entry>, _) = bincode::decode_from_slice(rest, CONFIG)?;
    Ok(Facts::new(facts.into_iter().map(Entry::into)))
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
