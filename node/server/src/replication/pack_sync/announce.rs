//! Pack announcements: the primary announces each pack that it flushes, so that the other replicas can index
//! it and release the entries that it covers.
//!
//! A pack is announced once it is in the chunk store, or after it has waited for upload for some time. In the
//! second case, and when each node has its own chunk store, the replicas fetch the pack from the primary, so
//! that it survives the loss of that node. A replica that misses an announcement finds the pack through
//! anti-entropy and pack sync.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::{Rhythm, Worker};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::{ANNOUNCE, ANNOUNCE_BATCH};
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::Method;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, Index, IndexError, PackId, PackState, Snapshot};
use grapevine_storage::push_id::{InvalidPushSet, PushSet};
use grapevine_storage::stream::StreamId;
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3Default;

use super::deleted_packs;
use super::pending::Pending;
use super::small_packs::BATCH_PACKS_MAX;
use crate::packs::catalog::replacements::replaced_by;
use crate::packs::storage::streams_of;
use crate::replication::message::Announce;
use crate::replication::pack_owners::pack_primary;
use crate::replication::placement::Placement;
use crate::replication::replicas::ReplicaState;

/// How often unacknowledged announcements are retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout of an announcement, including the time that the receiver needs to fetch the pack.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// A batch ends with the pack that reaches this size. A receiver may have to fetch all of it within one call.
const BATCH_BYTES: u64 = 4 << 20;

/// Sends pack announcements to the replicas.
#[derive(Debug)]
pub(crate) struct Announcer {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) index: Arc<Index>,
    pub(crate) announcing: Arc<Pending>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
}

impl Announcer {
    /// Announces packs as they become due.
    pub(crate) async fn announce_all(&self) {
        let worker = &self.worker;
        let wake = async {
            loop {
                self.announcing.woken().await;
                worker.wake();
            }
        };
        tokio::join!(wake, worker.keep(Rhythm::every(RETRY_INTERVAL), || self.announce_due()));
    }

    /// Sends the announcements that are due. A failure becomes the worker's error, and is retried.
    async fn announce_due(&self) -> Result<()> {
        let due = self.announcing.due(Instant::now());
        let total = due.len() as u64;
        let mut outcome = Ok(());
        let mut batch: Vec<Announcement> = Vec::new();

        for (done, ((day, pack), acknowledged_by)) in (0..).zip(due) {
            self.worker.progress(done, total);
            match self.announcement(day, pack, acknowledged_by).await {
                Ok(Some(announcement)) if encode(&announcement.announce).is_ok() => batch.push(announcement),
                Ok(Some(_)) => {
                    tracing::error!(%pack, "a pack announcement is too large to send; the replicas will find the pack through \
                        anti-entropy");
                    self.announcing.forget(day, pack);
                }
                Ok(None) => {
                    self.owners.handoffs.on_pack();
                    self.announcing.forget(day, pack);
                }
                Err(error) => {
                    outcome = outcome.and(Err(anyhow!("failed to announce the pack {pack}: {error}")))
                }
            }

            let is_full = batch.len() == BATCH_PACKS_MAX
                || batch.iter().map(|pack| pack.bytes).sum::<u64>() >= BATCH_BYTES;
            if is_full || done + 1 == total {
                outcome = outcome.and(self.announce(std::mem::take(&mut batch)).await);
            }
        }

        deleted_packs::announce(&self.owners, &self.announcing).await;
        self.worker.progress(total, total);
        outcome
    }

    /// Sends each live node the announcements that it needs, in one call.
    async fn announce(&self, batch: Vec<Announcement>) -> Result<()> {
        let placement = self.owners.placement();
        let mut requests: BTreeMap<&NodeId, Vec<&Announce>> = BTreeMap::new();
        for pack in &batch {
            let recipients = self.recipients(&placement, pack).into_iter();
            for node in
                recipients.filter(|node| !pack.acknowledged_by.contains(node) && placement.is_live(node))
            {
                requests.entry(node).or_default().push(&pack.announce);
            }
        }

        let peers: Vec<&Peer> = requests.keys().filter_map(|node| placement.view().peer(node)).collect();
        let responses = join_all(peers.iter().map(|peer| self.announce_to(peer, &requests[&peer.id]))).await;

        let mut outcome = Ok(());
        let mut told: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
        for (Peer { id: node, .. }, failures) in peers.into_iter().zip(responses) {
            for Announce { object_key: key, .. } in &requests[node] {
                match failures.get(key) {
                    Some(reason) => {
                        self.metrics.announce_failures.inc();
                        outcome =
                            Err(anyhow!("failed to announce the pack `{key}` to node `{node}`: {reason}"));
                    }
                    None => drop(told.entry(key).or_default().insert(node.clone())),
                }
            }
        }

        // A node that is down gets an announcement when it returns, unless it has left the cluster by then. A node
        // that became a replica in the meantime gets it in the next round.
        let placement = self.owners.placement();
        for pack in &batch {
            let told = told.remove(pack.announce.object_key.as_str()).unwrap_or_default();
            let recipients = self.recipients(&placement, pack).into_iter().cloned().collect();
            self.announcing.on_acknowledged((pack.day, pack.id), pack.is_shipped, told, recipients);
        }
        outcome
    }

    fn recipients<'a>(&self, placement: &'a Placement, pack: &Announcement) -> BTreeSet<&'a NodeId> {
        let Announcement { keys, streams, may_drop_streams, .. } = pack;

        // The replicas of those streams would otherwise look for an object that is deleted.
        if *may_drop_streams && !self.owners.cluster.has_own_store() {
            return placement
                .ring()
                .members()
                .iter()
                .map(|member| &member.id)
                .filter(|id| *id != placement.me())
                .collect();
        }

        // The primary of a replica set's pack is one of the replicas, whatever the pack's name.
        recipients(
            placement,
            if self.owners.placements.divides_packs(placement) { &[] } else { keys },
            streams,
        )
    }

    /// Returns the reason for each pack that the node has not acknowledged, by its key.
    async fn announce_to(&self, peer: &Peer, packs: &[&Announce]) -> BTreeMap<String, String> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let call = |method: Method, body: Bytes| {
            self.owners.cluster.peers().call(peer.address, method, body, deadline)
        };

        if let Ok(body) = encode(&packs) {
            let response = call(ANNOUNCE_BATCH, body).await;
            let failures = response.map_err(anyhow::Error::from).and_then(|response| Ok(decode(&response)?));
            return failures.unwrap_or_else(|error| {
                packs.iter().map(|pack| (pack.object_key.clone(), format!("{error:#}"))).collect()
            });
        }

        // The batch does not fit into one message.
        let mut failures = BTreeMap::new();
        for pack in packs {
            let response = async { anyhow::Ok(call(ANNOUNCE, encode(pack)?).await?) }.await;
            failures.extend(response.err().map(|error| (pack.object_key.clone(), format!("{error:#}"))));
        }
        failures
    }

    /// Builds the announcement of a pack. Returns `None` if the pack is no longer indexed.
    async fn announcement(
        &self,
        day: Day,
        pack: PackId,
        acknowledged_by: BTreeSet<NodeId>,
    ) -> Result<Option<Announcement>, IndexError> {
        let index = self.index.clone();
        let read = move || {
            let Some(day) = index.day(day)? else { return Ok(None) };
            let replaces = replaced_by(&day.gone()?, pack);
            let keys = day.given_up()?.into_iter().map(|(key, _)| key);
            let is_replaced = |name: PackName<'_>| replaces.contains(&PackId(name.content_hash));
            let keys = keys.filter(|key| PackName::parse(key).is_some_and(is_replaced)).collect::<Vec<_>>();
            let source = keys.first().and_then(|key| PackName::parse(key));
            let may_drop_streams = source.map_or(Ok(false), |name| day.was_erased(name.tenant))?;

            day.read(|snapshot| {
                let Some(record) = snapshot.pack(pack)? else { return Ok(None) };
                let keys = keys.into_iter().chain([record.object_key.clone()]).collect();
                let covers = covers_of(snapshot, pack, &replaces, |_| true)?;
                let streams = streams_of(snapshot, pack)?;
                let replaces = replaces.iter().map(|id| id.0).collect();
                let is_shipped = record.state == PackState::Shipped;
                let announce = Announce { object_key: record.object_key, covers, replaces };
                Ok(Some(Announcement {
                    day: day.day(),
                    id: pack,
                    bytes: record.bytes,
                    acknowledged_by,
                    announce,
                    keys,
                    streams,
                    is_shipped,
                    may_drop_streams,
                }))
            })
        };
        self.env.exec.run(Lane::Disk, read).await
    }
}

/// The announcement of a pack.
struct Announcement {
    day: Day,
    id: PackId,
    bytes: u64,
    acknowledged_by: BTreeSet<NodeId>,
    announce: Announce,
    /// The keys of the pack and of the packs that it replaced.
    keys: Vec<String>,
    streams: Vec<StreamId>,
    is_shipped: bool,
    /// Whether a delete request may have removed whole streams of the packs that it replaced.
    may_drop_streams: bool,
}

/// The recipients of an announcement: the nodes that keep any of the streams, and the primaries of the pack and of the
/// packs that it replaced, which are responsible for deleting them.
fn recipients<'a>(placement: &'a Placement, keys: &[String], streams: &[StreamId]) -> BTreeSet<&'a NodeId> {
    let of = |stream: &StreamId| placement.required_nodes(*stream).chain(placement.holders(*stream));
    let primaries = keys.iter().filter_map(|key| pack_primary(placement, key));
    let owners = streams.iter().flat_map(of).chain(primaries);
    owners.filter(|id| *id != placement.me()).collect()
}

/// The pushes that a pack and the packs that it replaced cover, for each wanted stream.
pub(crate) fn covers_of(
    snapshot: &Snapshot<'_>,
    pack: PackId,
    replaces: &[PackId],
    wanted: impl Fn(StreamId) -> bool,
) -> Result<Vec<(u128, Vec<u8>)>, IndexError> {
    // Few streams are in more than one pack. The sets of all others are passed on without decoding.
    let mut sets: BTreeMap<StreamId, Vec<u8>> = BTreeMap::new();
    let mut damaged = false;
    for id in [pack].iter().chain(replaces) {
        snapshot.covers_of(*id, |stream, set| match sets.entry(stream) {
            Entry::Vacant(first) if wanted(stream) => drop(first.insert(set.to_vec())),
            Entry::Vacant(_) => {}
            Entry::Occupied(known) if known.get() == set => {}
            Entry::Occupied(mut known) => match both(known.get(), set) {
                Ok(both) => drop(known.insert(both)),
                Err(InvalidPushSet) => damaged = true,
            },
        })?;
    }
    match damaged {
        true => Err(IndexError::Corrupt { what: "cover", reason: InvalidPushSet.to_string() }),
        false => Ok(sets.into_iter().map(|(stream, set)| (stream.0, set)).collect()),
    }
}

/// A digest of a pack's details. A node with the same digest is up to date for that pack. It is never zero.
pub(crate) fn digest_of(covers: &[(u128, Vec<u8>)], replaces: &[PackId]) -> u64 {
    let mut hasher = Xxh3Default::new();
    for (stream, set) in covers {
        hasher.update(&stream.to_le_bytes());
        hasher.update(&(set.len() as u64).to_le_bytes());
        hasher.update(set);
    }
    let replaces: BTreeSet<u128> = replaces.iter().map(|id| id.0).collect();
    replaces.iter().for_each(|id| hasher.update(&id.to_le_bytes()));
    hasher.digest().max(1)
}

fn both(one: &[u8], other: &[u8]) -> Result<Vec<u8>, InvalidPushSet> {
    let mut set = PushSet::from_bytes(one)?;
    set.merge(&PushSet::from_bytes(other)?);
    Ok(set.to_bytes())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_gossip::membership::{Peer, Profile, State, View};
    use grapevine_gossip::ring::Token;
    use grapevine_storage::stream::StreamId;

    use super::{Placement, recipients};

    #[test]
    fn a_pack_is_announced_to_its_primary_even_if_it_keeps_none_of_its_streams() {
        let peer = |(name, token): (&str, u64)| Peer {
            id: name.parse().unwrap(),
            incarnation: 1,
            address: ([127, 0, 0, 1], 1).into(),
            profile: Profile { state: State::Active, tokens: vec![Token(token)], ..Profile::default() },
            live: true,
        };
        // Another node's range begins between the token prefix in the name and the first stream's token.
        let view = View::new([("a", u64::MAX), ("b", 0x0001_4000 << 32), ("c", 0x0001_ffff << 32)].map(peer));
        let placement = Placement::new("a".parse().unwrap(), 1, Arc::new(view));
        let stream = StreamId(0x0001_8000 << 96);
        let told = |key: &str| {
            let told = recipients(&placement, &[key.to_owned()], &[stream]).into_iter();
            told.map(|id| id.as_str().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(told(&format!("t/2026-11-26/0001-0001/{:032x}.gz", 77)), ["b", "c"]);
    }
}
