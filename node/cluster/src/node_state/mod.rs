//! The node's persistent cluster state in `DATA/cluster/`, which preserves its identity across restarts.
//!
//! `key` holds the cluster key as it appears in join tokens; `member.json` the name, the incarnation counter
//! and the ring tokens; `seeds.json` the last known addresses of other nodes; `others.json` the nodes of the
//! cluster when this node last ran; `forgotten.json` the nodes that dropped out of the ring; `addresses.json`
//! the addresses at which this identity has run; `keys.json` the state of key rotations. The key is written last,
//! so its presence means that the state is complete.

mod files;
mod keys;
pub(crate) mod last_ring;
pub mod stored_ranges;
pub(crate) mod weight;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use grapevine_gossip::identity::{ClusterKey, IdentityError, JoinToken, KeySet};
use grapevine_gossip::limits::NAME_BYTES_MAX;
use grapevine_gossip::ring::{NodeId, Token};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::files::{FileError, read_json, unless_disk_is_full, write_json};

/// The version of the files.
const VERSION: u32 = 1;
/// The maximum number of stored node addresses. It is enough to find one live node.
pub const SEEDS_MAX: usize = 64;

/// Why the node's cluster state cannot be used or created.
#[derive(Debug, thiserror::Error)]
pub enum NodeStateError {
    /// The directory belongs to another cluster.
    #[error(
        "`{dir}` belongs to the cluster `{kept}`, but the join token is for `{joined}`; omit the token, or \
         use another --data-dir"
    )]
    OtherCluster {
        /// The directory.
        dir: PathBuf,
        /// The directory's cluster.
        kept: String,
        /// The token's cluster.
        joined: String,
    },
    /// The directory belongs to another node.
    #[error(
        "`{dir}` belongs to the node `{kept}`, not to `{wished}`; omit --name, or use another --data-dir"
    )]
    OtherName {
        /// The directory.
        dir: PathBuf,
        /// The stored name.
        kept: NodeId,
        /// The requested name.
        wished: NodeId,
    },
    /// The directory already has a cluster key.
    #[error(
        "`{0}` already has a cluster key; `grapevine cluster invite` prints the join command, and \
         `grapevine cluster token` prints the key"
    )]
    Founded(PathBuf),
    /// A file that cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// A key cannot be generated.
    #[error(transparent)]
    Key(#[from] IdentityError),
}

/// The identity settings with which a node starts.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The configured join token.
    pub join: Option<JoinToken>,
    /// The configured name.
    pub name: Option<NodeId>,
    /// The name to use if none is configured or stored.
    pub fresh_name: NodeId,
    /// Seconds since the Unix epoch, used as the lowest incarnation. A node that returns with an empty or a reverted disk
    /// thus has a higher incarnation, unless its clock is behind.
    pub now: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    version: u32,
    name: String,
    incarnation: u64,
    tokens: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Seeds {
    version: u32,
    addresses: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct NamesFile {
    version: u32,
    names: Vec<String>,
}

/// The node's persistent cluster state.
#[derive(Debug)]
pub struct NodeState {
    dir: PathBuf,
    keys: KeySet,
    name: NodeId,
    incarnation: u64,
    tokens: Vec<Token>,
    seeds: Vec<String>,
    others: BTreeSet<NodeId>,
    /// Whether `others` was read from its file, so that an empty set means that no other member is left.
    pub(super) had_member_list: bool,
    forgotten: BTreeSet<NodeId>,
    addresses: Vec<SocketAddr>,
}

impl NodeState {
    /// Loads or creates the node's state and starts a new incarnation. Returns `None` if there is neither a
    /// stored key nor a join token. The token's key replaces the stored one if it comes from a later rotation.
    ///
    /// # Errors
    /// The state belongs to another node or cluster, is damaged, or cannot be read or written.
    pub fn open(data_dir: &Path, node_settings: NodeSettings) -> Result<Option<Self>, NodeStateError> {
        let dir = data_dir.join("cluster");
        let kept = key(data_dir)?;
        let joined = node_settings.join.as_ref().map(|join| join.key.clone());
        let mut keys = match (&kept, &joined) {
            (None, None) => return Ok(None),
            (Some(kept), Some(joined)) => keys_in_cluster_of(&dir, kept, joined)?,
            (Some(kept), None) => keys::read(&dir, kept.clone())?,
            (None, Some(joined)) => KeySet::new(joined.clone()),
        };
        if joined.is_some_and(|joined| keys.catch_up(&joined)) {
            tracing::info!("the join token has a later cluster key than this node; switching to it");
        }
        files::create_dir(&dir)?;
        let stored = read_record(&dir)?;
        let is_member = kept.is_some() && stored.is_some();
        let StoredIdentity { name, incarnation, tokens } = match stored {
            Some(kept) if node_settings.name.as_ref().is_some_and(|wished| *wished != kept.name) => {
                let (kept, wished) = (kept.name, node_settings.name.unwrap_or(node_settings.fresh_name));
                return Err(NodeStateError::OtherName { dir, kept, wished });
            }
            Some(kept) => StoredIdentity {
                incarnation: kept.incarnation.saturating_add(1).max(node_settings.now),
                ..kept
            },
            None => StoredIdentity {
                name: node_settings.name.unwrap_or(node_settings.fresh_name),
                incarnation: node_settings.now.max(1),
                tokens: Vec::new(),
            },
        };
        let given = node_settings.join.map(|join| join.seeds).unwrap_or_default();
        let seeds = bounded(given.into_iter().chain(read_seeds(&dir)));
        let others = read_names(&others_path(&dir));
        let had_member_list = others.is_some();
        let others = others.unwrap_or_default();
        let forgotten = read_names(&forgotten_path(&dir)).unwrap_or_default();
        let addresses =
            read_addresses(&addresses_path(&dir)).iter().filter_map(|text| text.parse().ok()).collect();
        let home = Self {
            dir,
            keys,
            name,
            incarnation,
            tokens,
            seeds,
            others,
            had_member_list,
            forgotten,
            addresses,
        };
        let written = home.write_all(kept);

        // The clock makes the next incarnation higher than one that was not stored.
        if is_member {
            unless_disk_is_full(written)?
        } else {
            written?
        }
        Ok(Some(home))
    }

    /// `kept` is the stored key.
    fn write_all(&self, kept: Option<ClusterKey>) -> Result<(), FileError> {
        self.write_record()?;
        self.write_seeds()?;

        match kept {
            None => keys::write_first(&self.dir, self.key()),
            // This also repairs a damaged file from its copy.
            Some(kept) if self.keys != KeySet::new(kept.clone()) => keys::write(&self.dir, &self.keys, &kept),
            Some(_) => Ok(()),
        }
    }

    /// The cluster's key.
    pub fn key(&self) -> &ClusterKey {
        self.keys.active()
    }

    /// The active key and the state of key rotations.
    pub(super) fn keys(&self) -> &KeySet {
        &self.keys
    }

    /// Stores new keys and runs `apply`. The keys in memory change only if both succeed.
    pub(super) fn save_keys(
        &mut self,
        keys: KeySet,
        apply: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        keys::write(&self.dir, &keys, self.key())?;
        apply()?;
        self.keys = keys;
        Ok(())
    }

    /// The node's name.
    pub fn name(&self) -> &NodeId {
        &self.name
    }

    /// The incarnation, which increases at each start.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The ring tokens. Empty until the node has joined the ring.
    pub fn tokens(&self) -> &[Token] {
        &self.tokens
    }

    /// The addresses of other nodes as `host:port`, with the configured ones first.
    pub fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// The other nodes of the cluster when this node last ran.
    pub fn others(&self) -> &BTreeSet<NodeId> {
        &self.others
    }

    /// Stores new ring tokens.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn keep_tokens(&mut self, tokens: &[Token]) -> Result<(), FileError> {
        if self.tokens == tokens {
            return Ok(());
        }
        let former = std::mem::replace(&mut self.tokens, tokens.to_vec());
        self.write_record().inspect_err(|_| self.tokens = former)
    }

    /// Stores the addresses of other nodes.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn keep_seeds(&mut self, seeds: impl Iterator<Item = String>) -> Result<(), FileError> {
        let seeds = bounded(seeds);
        if self.seeds == seeds {
            return Ok(());
        }
        let former = std::mem::replace(&mut self.seeds, seeds);
        self.write_seeds().inspect_err(|_| self.seeds = former)
    }

    /// Stores the names of the other nodes.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn keep_others(&mut self, others: BTreeSet<NodeId>) -> Result<(), FileError> {
        if self.others == others {
            return Ok(());
        }
        write_names(&others_path(&self.dir), &others)?;
        self.others = others;
        Ok(())
    }

    /// The nodes that dropped out of the ring without leaving.
    pub(super) fn forgotten(&self) -> &BTreeSet<NodeId> {
        &self.forgotten
    }

    /// Stores the nodes that dropped out of the ring without leaving.
    pub(super) fn save_forgotten(&mut self, forgotten: BTreeSet<NodeId>) -> Result<(), FileError> {
        write_names(&forgotten_path(&self.dir), &forgotten)?;
        let others = self.others.difference(&forgotten).cloned().collect();
        self.forgotten = forgotten;
        self.keep_others(others)
    }

    /// Where this node last ran, and where another instance of it was seen.
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Stores where instances of this node run.
    pub(super) fn save_addresses(&mut self, addresses: Vec<SocketAddr>) -> Result<(), FileError> {
        if self.addresses != addresses {
            let texts = addresses.iter().map(SocketAddr::to_string).collect();
            let file = Seeds { version: VERSION, addresses: texts };
            unless_disk_is_full(write_json(&addresses_path(&self.dir), &file))?;
            self.addresses = addresses;
        }
        Ok(())
    }

    /// Stores the address of another instance of this node, and makes the next incarnation higher than that instance's.
    pub(super) fn note_instance(&mut self, address: SocketAddr, incarnation: u64) -> Result<(), FileError> {
        self.save_addresses([self.addresses.as_slice(), &[address]].concat())?;
        self.incarnation = self.incarnation.max(incarnation);
        self.write_record()
    }

    fn write_record(&self) -> Result<(), FileError> {
        let record = Record {
            version: VERSION,
            name: self.name.to_string(),
            incarnation: self.incarnation,
            tokens: self.tokens.iter().map(Token::to_string).collect(),
        };
        write_json(&record_path(&self.dir), &record)
    }

    fn write_seeds(&self) -> Result<(), FileError> {
        write_json(&seeds_path(&self.dir), &Seeds { version: VERSION, addresses: self.seeds.clone() })
    }
}

/// The key of the cluster to which a data directory belongs.
///
/// # Errors
/// It is damaged or cannot be read.
pub fn key(data_dir: &Path) -> Result<Option<ClusterKey>, FileError> {
    let path = key_path(&data_dir.join("cluster"));
    let Some(text) = files::read(&path)? else { return Ok(None) };
    match text.trim_end().parse() {
        Ok(key) => Ok(Some(key)),
        Err(_) => Err(FileError::Damaged { path, reason: "it does not contain a valid key".to_owned() }),
    }
}

/// The last known node addresses of the cluster to which a data directory belongs.
pub fn seeds(data_dir: &Path) -> Vec<String> {
    read_seeds(&data_dir.join("cluster"))
}

/// The address that the node of a data directory advertised at its last start.
pub fn last_address(data_dir: &Path) -> Option<String> {
    read_addresses(&addresses_path(&data_dir.join("cluster"))).into_iter().next()
}

/// Creates the key of a new cluster in a data directory.
///
/// # Errors
/// A key already exists, the system has no entropy, or the key cannot be written.
pub fn found(data_dir: &Path) -> Result<ClusterKey, NodeStateError> {
    let dir = data_dir.join("cluster");
    if key(data_dir)?.is_some() {
        return Err(NodeStateError::Founded(data_dir.to_owned()));
    }
    let key = ClusterKey::generate()?;
    files::create_dir(&dir)?;
    keys::write_first(&dir, &key)?;
    Ok(key)
}

/// Makes the node of a data directory join the token's cluster at its next start. `name` optionally sets its name and
/// first incarnation. A member takes only the key of a rotation that it has missed. Returns `false` if nothing changed.
///
/// # Errors
/// The directory belongs to another cluster, or cannot be written.
pub fn join(data_dir: &Path, token: &JoinToken, name: Option<(NodeId, u64)>) -> Result<bool, NodeStateError> {
    let dir = data_dir.join("cluster");
    if let Some(kept) = key(data_dir)? {
        let mut keys = keys_in_cluster_of(&dir, &kept, &token.key)?;
        if !keys.catch_up(&token.key) {
            return Ok(false);
        }
        add_seeds(data_dir, token)?;
        keys::write(&dir, &keys, &kept)?;
        return Ok(true);
    }
    files::create_dir(&dir)?;
    let addresses = bounded(token.seeds.iter().cloned());
    write_json(&seeds_path(&dir), &Seeds { version: VERSION, addresses })?;
    if let Some((name, life)) = name {
        // The first start increments it.
        let incarnation = life.saturating_sub(1);
        let record = Record { version: VERSION, name: name.to_string(), incarnation, tokens: Vec::new() };
        write_json(&record_path(&dir), &record)?;
    }
    keys::write_first(&dir, &token.key)?;
    Ok(true)
}

/// Whether the node of a data directory knows the address of the node that issued a token, or is that node.
pub fn knows_issuer(data_dir: &Path, token: &JoinToken) -> bool {
    let own = read_addresses(&addresses_path(&data_dir.join("cluster")));

    token.seeds.first().is_none_or(|issuer| own.first() == Some(issuer) || seeds(data_dir).contains(issuer))
}

/// Adds the addresses in a token to those at which the node of a data directory looks for its cluster.
pub fn add_seeds(data_dir: &Path, token: &JoinToken) -> Result<(), NodeStateError> {
    let addresses = bounded(token.seeds.iter().cloned().chain(seeds(data_dir)));

    Ok(write_json(&seeds_path(&data_dir.join("cluster")), &Seeds { version: VERSION, addresses })?)
}

/// The stored keys of a data directory, if it belongs to the same cluster as `joined`.
///
/// # Errors
/// It belongs to another cluster, or the keys cannot be read.
pub fn keys_for(data_dir: &Path, joined: &ClusterKey) -> Result<Option<KeySet>, NodeStateError> {
    key(data_dir)?.map(|kept| keys_in_cluster_of(&data_dir.join("cluster"), &kept, joined)).transpose()
}

fn keys_in_cluster_of(dir: &Path, kept: &ClusterKey, joined: &ClusterKey) -> Result<KeySet, NodeStateError> {
    if kept.origin_name() != joined.origin_name() {
        let (kept, joined) = (kept.origin_name(), joined.origin_name());
        return Err(NodeStateError::OtherCluster { dir: dir.to_owned(), kept, joined });
    }
    Ok(keys::read(dir, kept.clone())?)
}

/// Generates a node name from the valid characters of the host name and a random suffix.
pub(crate) fn fresh_name(machine: &str, random: u32) -> NodeId {
    let suffix = format!("-{:05x}", random & 0xf_ffff);
    let fits = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let machine: String = machine.chars().filter(fits).take(NAME_BYTES_MAX - suffix.len()).collect();
    let machine = if machine.is_empty() { "node" } else { &machine };
    NodeId::new(&format!("{machine}{suffix}")).expect("it is made of what names are made of")
}

fn key_path(dir: &Path) -> PathBuf {
    dir.join("key")
}

fn record_path(dir: &Path) -> PathBuf {
    dir.join("member.json")
}

fn seeds_path(dir: &Path) -> PathBuf {
    dir.join("seeds.json")
}

fn others_path(dir: &Path) -> PathBuf {
    dir.join("others.json")
}

fn forgotten_path(dir: &Path) -> PathBuf {
    dir.join("forgotten.json")
}

fn addresses_path(dir: &Path) -> PathBuf {
    dir.join("addresses.json")
}

/// The first `SEEDS_MAX` distinct seeds.
fn bounded(seeds: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for seed in seeds {
        if kept.len() < SEEDS_MAX && !kept.contains(&seed) {
            kept.push(seed);
        }
    }
    kept
}

/// The node's stored identity.
struct StoredIdentity {
    name: NodeId,
    incarnation: u64,
    tokens: Vec<Token>,
}

fn read_record(dir: &Path) -> Result<Option<StoredIdentity>, FileError> {
    let path = record_path(dir);
    let Some(record) = read_json::<Record>(&path)? else { return Ok(None) };
    let damaged = |reason: String| FileError::Damaged { path: path.clone(), reason };
    if record.version != VERSION {
        let reason =
            format!("unsupported version `{}`; this release reads version `{VERSION}`", record.version);
        return Err(damaged(reason));
    }
    let name = record
        .name
        .parse()
        .map_err(|error: grapevine_gossip::ring::InvalidName| damaged(error.to_string()))?;
    let token = |text: &String| u64::from_str_radix(text, 16).map(Token);
    let tokens: Result<Vec<Token>, _> = record.tokens.iter().map(token).collect();
    let tokens = tokens.map_err(|error| damaged(format!("invalid token: {error}")))?;
    Ok(Some(StoredIdentity { name, incarnation: record.incarnation, tokens }))
}

/// Reads the last known addresses of other nodes.
fn read_seeds(dir: &Path) -> Vec<String> {
    read_addresses(&seeds_path(dir))
}

fn read_addresses(path: &Path) -> Vec<String> {
    let kept = read_or_none(path).filter(|seeds: &Seeds| seeds.version == VERSION);
    kept.map(|seeds| seeds.addresses).unwrap_or_default()
}

fn write_names(path: &Path, names: &BTreeSet<NodeId>) -> Result<(), FileError> {
    write_json(path, &NamesFile { version: VERSION, names: names.iter().map(NodeId::to_string).collect() })
}

fn read_names(path: &Path) -> Option<BTreeSet<NodeId>> {
    let kept = read_or_none(path).filter(|others: &NamesFile| others.version == VERSION);
    Some(kept?.names.iter().filter_map(|name| name.parse().ok()).collect())
}

/// Reads a file whose loss is harmless, because gossip recovers its content.
fn read_or_none<T: DeserializeOwned>(path: &Path) -> Option<T> {
    read_json(path).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to read the saved state of the other nodes; starting without it");
        None
    })
}

fn write_key(dir: &Path, key: &ClusterKey) -> Result<(), FileError> {
    files::write(&key_path(dir), format!("{}\n", key.expose()).as_bytes())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use grapevine_gossip::identity::{ClusterKey, JoinToken};
    use grapevine_gossip::ring::{NodeId, Token};

    use super::{NodeSettings, NodeState, NodeStateError, SEEDS_MAX, found, fresh_name, key};

    fn node_settings(cluster: Option<u8>) -> NodeSettings {
        let key = |byte| ClusterKey::from_bytes([byte; 32]);
        let join = cluster.map(|byte| JoinToken { key: key(byte), seeds: vec!["a:1".into()] });
        NodeSettings { join, name: None, fresh_name: "fresh-1".parse().unwrap(), now: 1_000 }
    }

    fn named(name: &str) -> NodeSettings {
        NodeSettings { name: Some(name.parse().unwrap()), ..node_settings(None) }
    }

    fn open(dir: &Path, node_settings: NodeSettings) -> NodeState {
        NodeState::open(dir, node_settings).unwrap().unwrap()
    }

    #[test]
    fn no_node_state_is_created_without_a_key_or_a_token() {
        let dir = tempfile::tempdir().unwrap();
        assert!(NodeState::open(dir.path(), node_settings(None)).unwrap().is_none());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_restarted_node_keeps_its_identity_with_a_higher_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let mut home = open(dir.path(), node_settings(Some(1)));
        assert_eq!((home.name().as_str(), home.incarnation(), home.tokens().len()), ("fresh-1", 1_000, 0));
        home.keep_tokens(&[Token(7), Token(u64::MAX)]).unwrap();
        home.keep_seeds(["b:2".to_owned(), "c:3".to_owned()].into_iter()).unwrap();
        let others: BTreeSet<NodeId> = ["b", "c"].map(|name| name.parse().unwrap()).into();
        home.keep_others(others.clone()).unwrap();
        let again = open(
            dir.path(),
            NodeSettings { fresh_name: "other".parse().unwrap(), now: 5, ..node_settings(None) },
        );
        assert_eq!((again.name().as_str(), again.incarnation()), ("fresh-1", 1_001));
        assert_eq!(again.others(), &others);
        assert_eq!(
            (again.tokens(), again.seeds()),
            (&[Token(7), Token(u64::MAX)][..], &["b:2".into(), "c:3".into()][..])
        );
        // The address in a new token is tried first, and the known addresses are kept.
        let joined = open(dir.path(), node_settings(Some(1)));
        assert_eq!(
            (joined.incarnation(), joined.seeds()),
            (1_002, &["a:1".into(), "b:2".into(), "c:3".into()][..])
        );
    }

    #[test]
    fn seeds_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let mut home = open(dir.path(), node_settings(Some(1)));
        home.keep_seeds((0..1_000).map(|port| format!("a:{port}"))).unwrap();
        assert_eq!(open(dir.path(), node_settings(None)).seeds().len(), SEEDS_MAX);
    }

    #[test]
    fn tokens_and_seeds_that_failed_to_be_saved_are_saved_by_the_next_call() {
        let dir = tempfile::tempdir().unwrap();
        let mut home = open(dir.path(), node_settings(Some(1)));
        let mut save = || {
            [home.keep_tokens(&[Token(7)]).is_ok(), home.keep_seeds(["z:9".to_owned()].into_iter()).is_ok()]
        };

        let (folder, aside) = (dir.path().join("cluster"), dir.path().join("aside"));
        std::fs::rename(&folder, &aside).unwrap();
        assert_eq!(save(), [false, false]);
        std::fs::rename(&aside, &folder).unwrap();
        assert_eq!(save(), [true, true]);

        let again = open(dir.path(), node_settings(None));
        assert_eq!((again.tokens(), again.seeds()), (&[Token(7)][..], &["z:9".to_owned()][..]));
    }

    #[test]
    fn another_clusters_token_and_another_name_are_rejected_and_change_nothing() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), node_settings(Some(1)));
        let error = NodeState::open(dir.path(), node_settings(Some(2))).unwrap_err();
        assert!(matches!(error, NodeStateError::OtherCluster { .. }), "{error}");
        let error = NodeState::open(dir.path(), named("mine")).unwrap_err();
        assert!(error.to_string().contains("belongs to the node `fresh-1`, not to `mine`"), "{error}");
        assert_eq!(open(dir.path(), named("fresh-1")).incarnation(), 1_001);
    }

    #[test]
    fn a_later_token_replaces_the_key_and_an_earlier_one_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path(), node_settings(Some(1))).key().clone();
        open(dir.path(), node_settings(Some(1))).keep_tokens(&[Token(7)]).unwrap();
        assert!(!dir.path().join("cluster/keys.json").exists());
        let [second, third] = [1, 2].map(|generation| JoinToken {
            key: first.successor(generation).unwrap(),
            seeds: vec!["b:2".into()],
        });
        let home = open(dir.path(), NodeSettings { join: Some(second.clone()), ..node_settings(None) });
        assert_eq!(home.keys().trusted(), std::slice::from_ref(&second.key));
        let join = |token: &JoinToken| super::join(dir.path(), token, None).unwrap();
        assert_eq!([&second, &third, &second].map(join), [false, true, false]);

        // After a crash between the two files, the step can be repeated.
        super::write_key(&dir.path().join("cluster"), &second.key).unwrap();
        assert!(join(&third));
        let home = open(dir.path(), node_settings(Some(1)));
        assert_eq!(
            (home.keys().trusted(), home.tokens()),
            (std::slice::from_ref(&third.key), &[Token(7)][..])
        );
        assert_eq!(key(dir.path()).unwrap(), Some(third.key));
    }

    #[test]
    fn a_staged_key_survives_a_restart_and_damage_but_not_a_new_membership() {
        let dir = tempfile::tempdir().unwrap();
        let mut home = open(dir.path(), node_settings(Some(1)));
        let (mut keys, next) = (home.keys().clone(), home.key().successor(1).unwrap());
        keys.stage(&next, home.key().endorse(&next), &[]).unwrap();
        home.save_keys(keys.clone(), || Ok(())).unwrap();
        for file in ["cluster/keys.json", "cluster/keys.json.copy"] {
            std::fs::write(dir.path().join(file), "{").unwrap();
            assert_eq!(open(dir.path(), node_settings(None)).keys(), &keys);
        }
        std::fs::remove_file(dir.path().join("cluster/key")).unwrap();
        open(dir.path(), node_settings(Some(1)));
        assert!(!open(dir.path(), node_settings(None)).keys().is_rotating());
    }

    #[test]
    fn a_cluster_is_founded_once() {
        let dir = tempfile::tempdir().unwrap();
        let made = found(dir.path()).unwrap();
        assert!(matches!(found(dir.path()), Err(NodeStateError::Founded(_))));
        assert_eq!(key(dir.path()).unwrap(), Some(made.clone()));
        let home = open(dir.path(), node_settings(None));
        assert_eq!((home.key(), home.seeds().len()), (&made, 0));
    }

    #[test]
    fn a_damaged_file_is_named_and_lost_seeds_do_no_harm() {
        let check = |file: &str, text: &str| {
            let dir = tempfile::tempdir().unwrap();
            open(dir.path(), node_settings(Some(1)));
            let path = dir.path().join("cluster").join(file);
            std::fs::write(&path, text).unwrap();
            if file != "key" {
                std::fs::write(path.with_extension("json.copy"), text).unwrap();
            }
            NodeState::open(dir.path(), node_settings(None))
                .map(|_| ())
                .map_err(|error| (error.to_string(), path))
        };
        for (file, text) in [
            ("key", "gv1-00"),
            ("member.json", ""),
            ("member.json", r#"{"version":2,"name":"a","incarnation":1,"tokens":[]}"#),
            ("member.json", r#"{"version":1,"name":"a b","incarnation":1,"tokens":[]}"#),
            ("member.json", r#"{"version":1,"name":"a","incarnation":1,"tokens":["x"]}"#),
        ] {
            let (error, path) = check(file, text).unwrap_err();
            assert!(error.contains(&format!("`{}` is damaged", path.display())), "{error}");
        }
        check("seeds.json", "{").unwrap();
        check("others.json", "{").unwrap();
    }

    #[test]
    fn any_host_name_yields_a_valid_node_name() {
        for (machine, expected) in
            [("web-1.site", "web-1.site-00abc"), ("", "node-00abc"), ("ü ö", "node-00abc")]
        {
            assert_eq!(fresh_name(machine, 0xabc).as_str(), expected);
        }
        assert_eq!(fresh_name(&"x".repeat(200), u32::MAX).as_str().len(), 63);
    }

    #[test]
    fn a_reverted_node_does_not_repeat_an_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let image = open(dir.path(), node_settings(Some(1)));
        let start_at = |now| open(dir.path(), NodeSettings { now, ..node_settings(None) }).incarnation();

        let first = start_at(2_000);
        image.write_record().unwrap();
        assert!(start_at(3_000) > first);
    }
}
