//! Replicates rule groups, saved searches and dashboards, which are [last-writer-wins maps](lww), to every node.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;

use anyhow::Result;
use bincode::{Decode, Encode};
use grapevine_cluster::rpc::methods::RULES;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww;

use super::{MetadataSync, ReplicatedSet};
use crate::metadata::rules::group::Group;
use crate::metadata::rules::{Rules, kept};
use crate::metadata::saved::{self, Entries, Store, quota};

/// A store that holds a last-writer-wins map.
pub(crate) trait ReplicatedMap: std::fmt::Debug + Send + Sync + 'static {
    type Key: Ord + Hash + Clone + Encode + Decode<()> + Send + Sync + 'static;
    type Value: Ord + Hash + Clone + Encode + Decode<()> + Send + Sync + 'static;

    /// The RPC method that syncs the map.
    const SYNC_METHOD: Method;
    /// The name of the entries in log messages.
    const NAME: &'static str;
    /// See [`ReplicatedSet::IS_AUTOMATIC`].
    const IS_CACHE: bool = false;

    /// The approximate size of an entry in a message.
    fn entry_bytes(key: &Self::Key, value: &Self::Value) -> usize;

    /// The current map, including tombstones.
    fn snapshot(&self) -> Arc<BTreeMap<Self::Key, Self::Value>>;

    /// Merges another node's entries durably.
    fn merge(&self, entries: Vec<(Self::Key, Self::Value)>) -> impl Future<Output = Result<()>> + Send;
}

impl<M: ReplicatedMap> ReplicatedSet for M {
    type Item = (M::Key, M::Value);

    const METHOD: Method = M::SYNC_METHOD;
    const DESCRIPTION: &'static str = M::NAME;
    const IS_AUTOMATIC: bool = M::IS_CACHE;

    fn bytes((key, value): &Self::Item) -> usize {
        M::entry_bytes(key, value)
    }

    fn digest(&self) -> u64 {
        lww::digest(&self.snapshot())
    }

    fn is_empty(&self) -> bool {
        self.snapshot().is_empty()
    }

    fn known(&self) -> Vec<Self::Item> {
        self.snapshot().iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    fn news(&self, theirs: &[Self::Item]) -> Vec<Self::Item> {
        lww::delta(&self.snapshot(), theirs.iter().map(|(key, value)| (key, value)))
    }

    fn learn(&self, theirs: Vec<Self::Item>) -> impl Future<Output = Result<()>> + Send {
        self.merge(theirs)
    }
}

impl MetadataSync {
    /// Sends the current values of some keys to all live nodes. Returns how many have stored them.
    pub(crate) async fn send_entries<M: ReplicatedMap>(&self, store: &M, keys: &[M::Key]) -> usize {
        let map = store.snapshot();
        let entries = keys.iter().filter_map(|key| Some((key.clone(), map.get(key)?.clone()))).collect();
        self.broadcast::<M>(entries).await
    }
}

impl ReplicatedMap for Rules {
    type Key = kept::Name;
    type Value = kept::Kept;

    const SYNC_METHOD: Method = RULES;
    const NAME: &'static str = "rule groups";

    fn entry_bytes(name: &kept::Name, value: &kept::Kept) -> usize {
        let names = name.tenant.len() + name.namespace.len() + name.group.len();
        100 + names + value.group.as_ref().map_or(0, Group::bytes)
    }

    fn snapshot(&self) -> Arc<kept::Groups> {
        Rules::known(self)
    }

    async fn merge(&self, entries: Vec<(kept::Name, kept::Kept)>) -> Result<()> {
        Ok(Rules::learn(self, entries).await?)
    }
}

impl<E: saved::Entry> ReplicatedMap for Store<E> {
    type Key = saved::Name;
    type Value = E;

    const SYNC_METHOD: Method = E::SYNC_METHOD;
    const NAME: &'static str = E::PLURAL;
    const IS_CACHE: bool = E::IS_CACHE;

    fn entry_bytes(name: &saved::Name, value: &E) -> usize {
        quota::bytes(name, value)
    }

    fn snapshot(&self) -> Arc<Entries<E>> {
        Store::known(self)
    }

    async fn merge(&self, entries: Vec<(saved::Name, E)>) -> Result<()> {
        Ok(Store::learn(self, entries.into_iter().map(saved::decoded).collect()).await?)
    }
}
