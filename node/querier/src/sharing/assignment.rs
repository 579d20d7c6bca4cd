//! Decides which streams are large, and which replica scans each of their chunks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::{NodeId, Token};
use grapevine_storage::stream::StreamId;

use crate::frontend::cluster_view::ClusterView;
use crate::scan::scan_task::{ScanTask, Source};
use crate::select::batches::BatchCursor;
use crate::shard_assignment::serves_reads;

/// A large stream has more than this percentage of a batch's text. The ring already spreads many similar streams evenly.
const LARGE_PERCENT: u64 = 40;
/// With a remote chunk store, one replica gets this many adjacent chunks, which it fetches together.
const ADJACENT_CHUNKS: u32 = 16;
/// The longest round trip that the smallest shared round is worth. A larger round is worth proportionally more.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(10);

/// The part of a round that one helper scans.
pub(super) struct Assignment {
    pub(super) address: SocketAddr,
    /// The tokens of the tasks' streams.
    pub(super) tokens: BTreeSet<Token>,
    /// The tasks, by their position in the scan order.
    pub(super) tasks: BTreeMap<usize, ScanTask>,
}

/// The uncompressed size of the blocks that tasks read from packs.
pub(super) fn text_bytes(tasks: &[ScanTask]) -> u64 {
    let blocks = tasks.iter().flat_map(|task| &task.parts).filter_map(|(source, blocks)| match source {
        Source::Packed(chunk) => chunk.chunk.blocks.get(blocks.clone()),
        _ => None,
    });
    blocks.flatten().map(|block| u64::from(block.text_bytes)).sum()
}

/// The large streams of a batch, each with the token under which it is stored.
pub(super) fn large_streams(
    tasks: &[ScanTask],
    bytes_min: u64,
    cursor: &BatchCursor<'_>,
) -> BTreeMap<StreamId, Token> {
    let total = text_bytes(tasks);
    if total < bytes_min {
        return BTreeMap::new();
    }
    let mut sizes: BTreeMap<StreamId, u64> = BTreeMap::new();
    for run in tasks.chunk_by(|one, next| one.stream.id == next.stream.id) {
        *sizes.entry(run[0].stream.id).or_default() += text_bytes(run);
    }
    let large =
        sizes.into_iter().filter(|(_, bytes)| *bytes >= bytes_min && bytes * 100 > total * LARGE_PERCENT);
    large.map(|(id, _)| (id, Token(cursor.stored_id(id).token()))).collect()
}

/// Moves the tasks that other replicas scan out of `tasks`. A chunk goes to the same replica in every query, so that its
/// columns and results are cached once. The chunks of an unavailable replica stay on this node.
pub(super) fn assign(
    cluster: &dyn ClusterView,
    large: &BTreeMap<StreamId, Token>,
    failed: &BTreeSet<NodeId>,
    is_remote: bool,
    bytes_min: u64,
    tasks: &mut Vec<ScanTask>,
) -> BTreeMap<NodeId, Assignment> {
    let (view, me, liveness) = (cluster.view(), cluster.me(), cluster.liveness());
    let ring = view.ring_where(serves_reads);
    let round_trip_max = ROUND_TRIP_MAX.mul_f64(text_bytes(tasks) as f64 / bytes_min.max(1) as f64);
    let can_help = |peer: &&Peer| {
        let is_avoided = liveness
            .as_ref()
            .is_some_and(|liveness| liveness.is_silent(peer.address) || liveness.is_spared(peer));
        let is_near = cluster.peers().round_trip(peer.address).is_none_or(|time| time <= round_trip_max);
        peer.live && is_near && !is_avoided && !failed.contains(&peer.id)
    };
    let mut replicas: BTreeMap<StreamId, Vec<Option<&Peer>>> = BTreeMap::new();
    for (id, token) in large {
        let owners = ring.owners(*token, cluster.replication_factor());
        let helpers =
            owners.iter().map(|owner| view.peer(&owner.id).filter(|peer| peer.id != me).filter(can_help));
        replicas.insert(*id, helpers.collect());
    }
    let adjacent = if is_remote { ADJACENT_CHUNKS } else { 1 };
    let helper_of = |task: &ScanTask| {
        // Heads and delete requests can differ between replicas.
        let is_portable = task.chunks().count() == task.parts.len()
            && !task.needs_each_line()
            && task.deletions().next().is_none();
        let (replicas, chunk) =
            (replicas.get(&task.stream.id).filter(|_| is_portable)?, task.chunks().next()?);
        let turn = chunk.pack.0.wrapping_add(u128::from(chunk.chunk.number / adjacent));
        replicas[turn.checked_rem(replicas.len() as u128)? as usize]
    };
    let mut assignments = BTreeMap::new();
    for (position, task) in std::mem::take(tasks).into_iter().enumerate() {
        let Some(peer) = helper_of(&task) else {
            tasks.push(task);
            continue;
        };
        let empty = || Assignment { address: peer.address, tokens: BTreeSet::new(), tasks: BTreeMap::new() };
        let assignment = assignments.entry(peer.id.clone()).or_insert_with(empty);
        assignment.tokens.insert(large[&task.stream.id]);
        assignment.tasks.insert(position, task);
    }
    assignments
}
