//! Checks that the nodes agree on the ring, that no replica is missing, and that the chunk store holds no
//! line more often than it was pushed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use flate2::bufread::MultiGzDecoder;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::{Member, Token};
use grapevine_server::compactor::pack_name::PackName;
use grapevine_storage::index::PackId;

use crate::client::Clients;
use crate::invariant::Invariant::{Membership, Replication};
use crate::member::Nodes;
use crate::scenario::Scenario;
use crate::store::FaultyStore;
use crate::timeline::SLICES;

/// Describes a problem with the expected nodes, or returns `None` if they are healthy: all are up, see exactly each
/// other as live, have no replica deficit, and agree on the ring.
pub fn look(nodes: &Nodes, belonging: &[usize]) -> Option<String> {
    let mut rings = Vec::new();
    for number in belonging {
        let Some(node) = nodes.get(*number) else {
            return Some(format!("{Membership} node {number} is not up"));
        };
        let Some(cluster) = &node.cluster else { continue };
        if let Some(waiting) = cluster.waiting() {
            return Some(format!("{Membership} node {number} has not joined the ring: {waiting}"));
        }
        let view = cluster.view();
        let live =
            view.peers().values().filter(|peer| peer.live && peer.profile.state == State::Active).count();
        let members = view.ring().members().len();
        if (live, members) != (belonging.len(), belonging.len()) {
            let count = belonging.len();
            return Some(format!(
                "{Membership} node {number} sees {live} of {count} nodes as active, and has {members} in its ring"
            ));
        }
        let missing = node.metrics.replica_deficit.get();
        if missing != 0 {
            return Some(format!("{Replication} node {number} reports a replica deficit of {missing}"));
        }
        rings.push((*number, view.ring().hash()));
    }
    let (first, hash) = *rings.first()?;
    let (other, differs) = *rings.iter().find(|(_, other)| *other != hash)?;
    Some(format!("{Membership} the rings of nodes {first} and {other} differ: {hash} and {differs}"))
}

/// A node that has memory reserved for queries, or queries that wait for memory; none if all are idle.
pub(crate) fn reserved_memory(nodes: &Nodes) -> Option<String> {
    nodes.all().into_iter().find_map(|(number, node)| {
        let (bytes, waiting) =
            (node.metrics.memory_reserved_queries.get(), node.metrics.memory_waiting.get());
        ((bytes, waiting) != (0, 0)).then(|| {
            format!("idle node {number} has {bytes} bytes reserved for queries, and {waiting} queries wait")
        })
    })
}

/// The view of the node that sees the most live nodes. The nodes of sites are left out.
pub(crate) fn widest_view(nodes: &Nodes, scenario: &Scenario) -> Option<Arc<View>> {
    let views =
        scenario.cluster_of(0).into_iter().filter_map(|node| Some(nodes.get(node)?.cluster.as_ref()?.view()));
    views.max_by_key(|view| view.peers().values().filter(|peer| peer.live).count())
}

/// The primary of each slice of the ring: its first live replica.
pub fn leads(view: &View, scenario: &Scenario) -> Vec<Option<usize>> {
    let place = |owner: &Member| scenario.nodes.iter().position(|node| node.name == owner.id.as_str());
    let size = u64::MAX / SLICES as u64 + 1;
    let leader = |slice: u64| {
        let owners = view.ring().owners(Token(slice * size + size / 2), scenario.replication_factor);
        owners.iter().find(|owner| view.peer(&owner.id).is_some_and(|peer| peer.live)).and_then(place)
    };
    (0..SLICES as u64).map(leader).collect()
}

/// The longest time until an object that is marked for deletion is deleted.
const DELETED_AFTER: Duration = Duration::from_secs(33 * 60);

/// The storage amplification of a chunk store.
#[derive(Clone, Debug)]
pub struct Weight {
    /// The ratio of stored text to the text that clients sent.
    pub factor: f64,
    /// Describes the packs that hold duplicate lines, and the nodes that have indexed them.
    pub surplus: Vec<String>,
}

/// Measures the storage amplification by reading packs as plain gzip. A line that was sent twice may be stored twice
/// until its day is compacted. If the quiet period is shorter than about half an hour, packs that a node has marked for
/// deletion are not counted.
///
/// # Errors
/// Fails if an object is not valid gzip, or an index cannot be read.
pub(crate) fn weigh(
    store: &FaultyStore,
    quiet: Duration,
    nodes: &Nodes,
    clients: &Clients,
) -> Result<Weight> {
    let (known, gone) = packs_of(nodes)?;
    let contents = futures_util::future::FutureExt::now_or_never(store.contents());
    let contents = contents.context("the in-memory store did not respond immediately")??;
    let (mut all, mut wanted, mut surplus) = (0, 0, Vec::new());
    // The packs that hold each line, by their keys.
    let mut holders: BTreeMap<u128, Vec<&str>> = BTreeMap::new();
    for (key, bytes) in contents.iter().filter(|(key, _)| key.as_ref().ends_with(".gz")) {
        let knowing = known.get(key.as_ref());
        let name = PackName::parse(key.as_ref());
        if quiet < DELETED_AFTER && name.is_some_and(|name| gone.contains(&PackId(name.content_hash))) {
            continue;
        }
        let mut text = Vec::new();
        MultiGzDecoder::new(&bytes[..])
            .read_to_end(&mut text)
            .with_context(|| format!("failed to read pack `{key}`"))?;
        let (mut lines, mut doubled, mut others) = (0, 0, BTreeSet::new());
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            all += line.len();
            lines += 1;
            let holders = holders.entry(xxhash_rust::xxh3::xxh3_128(line)).or_default();
            match holders.len() < clients.times_sent(&String::from_utf8_lossy(line)) {
                true => wanted += line.len(),
                false => {
                    doubled += 1;
                    others.extend(holders.iter().copied());
                }
            }
            holders.push(key.as_ref());
        }
        if doubled > 0 {
            surplus.push(format!(
                "{doubled} of the {lines} lines of `{key}`, which nodes {knowing:?} have indexed, are also \
                 in {others:?}"
            ));
        }
    }
    let factor = if wanted == 0 { 1.0 } else { all as f64 / wanted as f64 };
    Ok(Weight { factor, surplus })
}

/// The size of the packs in each store, without those that compaction has replaced.
pub(crate) fn pack_bytes(stores: &[FaultyStore], nodes: &Nodes) -> Result<Vec<u64>> {
    let (known, _) = packs_of(nodes)?;
    let size = |store: &FaultyStore| -> u64 {
        store
            .objects()
            .iter()
            .filter(|(key, _)| known.contains_key(*key))
            .map(|(_, pack)| pack.len() as u64)
            .sum()
    };
    Ok(stores.iter().map(size).collect())
}

/// Pack keys, each with the nodes that have indexed it.
type Known = BTreeMap<String, Vec<usize>>;

/// The packs in any node's index, and the packs that any node has marked for deletion.
fn packs_of(nodes: &Nodes) -> Result<(Known, BTreeSet<PackId>)> {
    let (mut known, mut gone) = (Known::new(), BTreeSet::new());
    for (number, node) in nodes.all() {
        for day in node.index.days()? {
            let Some(day) = node.index.day(day)? else { continue };
            gone.extend(day.gone()?.into_iter().map(|(id, _)| id));
            for (_, record) in day.read(|snapshot| snapshot.packs())? {
                known.entry(record.object_key).or_default().push(number);
            }
        }
    }
    Ok((known, gone))
}
