//! Read repair: before a query reads, collects from every node the pushes and packs that the chosen replicas
//! may be missing.
//!
//! Almost all pushes are confirmed on every replica, so the lists contain only the most recent pushes and
//! those that a replica missed. The replica usually has most of them by the time it reads, and fetches the
//! rest. It rejects a subquery for token ranges whose pack sync has not finished, unless no replica is better.

pub(super) mod catch_up;
pub(super) mod handoff;
pub(super) mod known_readers;
pub(super) mod single_flight;
pub(super) mod unserved_ranges;
pub(super) mod verify_unconfirmed;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::rpc::message::{MessageError, decode, encode};
use grapevine_cluster::rpc::methods::{UNCONFIRMED_BY_DIGEST, UNCONFIRMED_TIMED};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_querier::gaps::{Cause, Days, Gap, Scope};
use grapevine_querier::read_repair::{
    Moment, ReadRepair, Readers, UNCONFIRMED_MAX, UNCONFIRMED_USUAL, Unconfirmed, UnconfirmedItem,
};
use grapevine_querier::response::warnings::Warnings;
use grapevine_storage::index::{Day, TimeRange};
use grapevine_storage::stream::StreamId;
use tokio::time::{Instant, timeout_at};

use self::handoff::may_overlap;
use self::known_readers::{KnownReaders, ShortRequest};
use self::verify_unconfirmed::{Held, RecentChecks};
use super::Replication;
use super::message::{TimedUnconfirmedResponse, UnconfirmedRequest, UnconfirmedResponse};
use super::pack_sync::pending::Pending;
use super::replicas::ReplicaState;

/// Maximum number of additional rounds. More than one is needed only if an unannounced pack is compacted during a
/// round.
const EXTRA_ROUNDS_MAX: usize = 3;
/// Until how long after the start a query waits for the metadata of the other nodes, and how often it checks.
const START_WAIT_MAX: Duration = Duration::from_secs(15);
const START_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a query waits for a node's list. After that, the result has a warning that names the node.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a node that is catching up.
const LIST_TIMEOUT_CATCHING_UP: Duration = Duration::from_millis(1500);

/// A node's list of unconfirmed data, and the age of its last handoff.
type Response = (UnconfirmedResponse, Duration);
/// Each peer's list, or why there is none.
type Lists<'p> = Vec<(&'p Peer, Result<UnconfirmedResponse, String>)>;

/// The encodings of a request.
#[derive(Clone)]
struct Bodies {
    whole: Bytes,
    short: Option<Bytes>,
}

impl Bodies {
    fn of(request: &UnconfirmedRequest) -> Result<Self, MessageError> {
        Ok(Bodies {
            whole: encode(request)?,
            short: ShortRequest::of(request).map(|short| encode(&short)).transpose()?,
        })
    }
}

/// The responses to one round of requests.
struct Round<'p> {
    own: UnconfirmedResponse,
    theirs: Lists<'p>,
    /// Whether a node may have handed data off during the round.
    has_handoff: bool,
}

/// The querier's read repair interface, implemented by replication.
pub(crate) struct ClusterReadRepair(pub Arc<Replication>);

impl fmt::Debug for ClusterReadRepair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fresh")
    }
}

#[async_trait::async_trait]
impl ReadRepair for ClusterReadRepair {
    async fn collect_unconfirmed(
        &self,
        tenants: &[Arc<str>],
        range: TimeRange,
        readers: Readers<'_>,
        deadline: Instant,
    ) -> Option<(Vec<Unconfirmed>, Warnings)> {
        let readers = match readers {
            Readers::One(node, share) => vec![(node, share)],
            Readers::All(spread) => {
                let readers = spread.assign(&TokenRangeSet::all()).readers;
                let is_alone = self.0.owners.placement().live_or_unplaced_peers().next().is_none()
                    && readers.iter().all(|(reader, _)| reader == self.0.owners.cluster.me());
                if is_alone || injected::is("skips-read-repair") {
                    return None;
                }
                readers
            }
        };

        Some(self.0.unconfirmed_collector.collect_from_all(tenants, range, readers, deadline).await)
    }

    async fn catch_up_within(
        &self,
        share: &TokenRangeSet,
        range: TimeRange,
        unconfirmed: &[Unconfirmed],
        deadline: Instant,
    ) -> Vec<String> {
        let warnings = self.0.catch_up.catch_up(unconfirmed, range, deadline).await;
        self.0.catch_up.unserved.index(share, range, deadline).await;
        warnings
    }

    async fn await_start(&self, deadline: Instant) {
        let placements = &self.0.owners.placements;
        let end = deadline.min(placements.since + START_WAIT_MAX);

        let lacks_deletes =
            || !placements.knows_delete_requests() && self.unreadable(&TokenRangeSet::all()).is_some();

        while Instant::now() < end && (lacks_deletes() || placements.awaits_records()) {
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }

    async fn stopped(&self, deadline: Instant) -> Vec<NodeId> {
        self.0.promises.confirmed(deadline).await
    }

    fn unreadable(&self, share: &TokenRangeSet) -> Option<String> {
        self.0.unconfirmed_collector.unsynced_reason(share)
    }

    fn unsynced_warning(&self) -> Option<String> {
        let me = self.0.owners.cluster.me();
        let may_serve = self.0.owners.placements.knows_delete_requests() && !injected::is("waits-for-copies");

        may_serve.then(|| Gap::new(Cause::Unsynced, Days::ALL).on(me, TokenRangeSet::all()).to_string())
    }

    fn gaps(&self, scope: &Scope<'_>) -> Vec<Gap> {
        self.0.owners.placements.gaps(scope)
    }

    fn absent_since(&self, node: &NodeId) -> Option<i64> {
        self.0.owners.placements.members().absent_since(node)
    }

    fn has_released(&self, share: &TokenRangeSet, since: Instant) -> bool {
        lock(&self.0.owners.placements.synced).has_released(share, since)
    }

    fn behind(&self, unconfirmed: &[Unconfirmed]) -> Option<String> {
        self.0.catch_up.behind(unconfirmed)
    }
}

/// Collects the pushes and packs that are not known to be on all their replicas.
#[derive(Debug)]
pub(crate) struct UnconfirmedCollector {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    /// The pending pack announcements.
    pub(crate) announcing: Arc<Pending>,
    pub(crate) spot_checks: RecentChecks,
    pub(crate) known_readers: KnownReaders,
}

impl UnconfirmedCollector {
    /// Collects the unconfirmed data from all live nodes, including this one.
    async fn collect_from_all(
        self: &Arc<Self>,
        tenants: &[Arc<str>],
        range: TimeRange,
        readers: Vec<(NodeId, TokenRangeSet)>,
        deadline: Instant,
    ) -> (Vec<Unconfirmed>, Warnings) {
        let placement = self.owners.placement();
        let message = UnconfirmedRequest {
            tenants: tenants.iter().map(|tenant| tenant.to_string()).collect(),
            times: (range.first, range.last),
            readers: readers.iter().map(|(reader, share)| (reader.to_string(), share.arcs())).collect(),
            most: UNCONFIRMED_MAX as u32 + 1,
        };

        // After a power cut, gossip has only the nodes that have booted. A new disk learns of the others from the records.
        let mut warnings = Warnings::default();
        if !injected::is("ignores-awaited-nodes") {
            self.owners
                .placements
                .members()
                .awaited_by_others()
                .for_each(|node| warnings.add_unreachable(node));
        }

        let peers = placement.live_or_unplaced_peers().collect();
        let (own, theirs) = self.collect(message, peers, deadline, &mut warnings).await;
        let theirs = join_all(theirs.into_iter().map(|(peer, answer)| async move {
            let is_gone = answer.is_ok() && self.has_become_unreachable(peer, deadline).await;
            (
                peer,
                if is_gone {
                    Err("the node became unresponsive after it responded".to_owned())
                } else {
                    answer
                },
            )
        }))
        .await;
        // Every holder of a push is listed, because none of them need have all its streams.
        let mut known: BTreeSet<(UnconfirmedItem, NodeId)> = BTreeSet::new();
        let mut packs: BTreeSet<(NodeId, Day)> = BTreeSet::new();
        let mut moments: BTreeMap<NodeId, Moment> = BTreeMap::new();
        let mut note = |holder: &NodeId, listed: UnconfirmedResponse| {
            moments.insert(holder.clone(), listed.moment);
            let UnconfirmedResponse { pushes, beyond, .. } = &listed;
            let beyond = beyond.iter().map(|push| UnconfirmedItem::Beyond(*push));
            let items = pushes.iter().map(|push| UnconfirmedItem::Push(*push)).chain(beyond);
            known.extend(items.map(|item| (item, holder.clone())));
            packs.extend(listed.days.into_iter().map(|day| (holder.clone(), Day(day))));
        };
        note(placement.me(), own);
        for (peer, answer) in theirs {
            match answer {
                Ok(listed) => note(&peer.id, listed),
                Err(reason) => {
                    tracing::debug!(peer = %peer.id, reason, "a node did not list its unconfirmed pushes");
                    warnings.add_unreachable(&peer.id);
                }
            }
        }
        let packs =
            packs.into_iter().map(|(holder, day)| Unconfirmed { item: UnconfirmedItem::Packs(day), holder });
        if injected::is("asks-one-holder") {
            known = BTreeMap::from_iter(known).into_iter().collect();
        }
        let pushes = known.into_iter().map(|(item, holder)| Unconfirmed { item, holder });
        let moments = moments
            .into_iter()
            .map(|(holder, moment)| Unconfirmed { item: UnconfirmedItem::Before(moment), holder });
        // Pushes come last, because the other items matter more if the list is truncated.
        (moments.chain(packs).chain(pushes).collect(), warnings)
    }

    /// The lists of this node and of `peers`. If a handoff may have hidden a push from all of them (see [`self::handoff`]),
    /// the nodes are asked again for their unannounced packs: the pack of that handoff exists by then, so its writer lists it.
    async fn collect<'p>(
        self: &Arc<Self>,
        mut request: UnconfirmedRequest,
        peers: Vec<&'p Peer>,
        deadline: Instant,
        warnings: &mut Warnings,
    ) -> (UnconfirmedResponse, Lists<'p>) {
        let Round { mut own, mut theirs, mut has_handoff } = self.round(&request, peers, deadline).await;
        // Without tenants no heads are searched.
        request.tenants.clear();
        for _ in 0..EXTRA_ROUNDS_MAX {
            if !has_handoff || injected::is("asks-replicas-once") {
                return (own, theirs);
            }
            let peers = theirs.iter().filter(|(_, list)| list.is_ok()).map(|(peer, _)| *peer).collect();
            let again = self.round(&request, peers, deadline).await;
            own.days.extend(again.own.days);
            let responded = theirs.iter_mut().map(|(_, list)| list).filter(|list| list.is_ok());
            for (list, (_, later)) in responded.zip(again.theirs) {
                match (list.as_mut(), later) {
                    (Ok(first), Ok(later)) if first.moment.life == later.moment.life => {
                        first.days.extend(later.days);
                    }
                    (_, later) => {
                        *list = Err(later.err().unwrap_or_else(|| "the node has restarted".to_owned()))
                    }
                }
            }
            has_handoff = again.has_handoff;
        }
        if has_handoff {
            warnings.add_replication_lag(
                "packs were compacted during the query; results may be missing recent entries",
            );
        }
        (own, theirs)
    }

    /// Asks this node and `peers` once, all at the same time.
    async fn round<'p>(
        self: &Arc<Self>,
        request: &UnconfirmedRequest,
        peers: Vec<&'p Peer>,
        deadline: Instant,
    ) -> Round<'p> {
        let (began, body) = (Instant::now(), &Bodies::of(request));
        let overlaps = move |age: Duration| may_overlap(age, began.elapsed());
        let own = async {
            let (list, age) = self.timed(request.clone()).await;
            (list, overlaps(age))
        };
        let mut calls = Vec::new();
        for peer in peers {
            calls.push(async move {
                let response = match body {
                    Ok(body) => self.request_list(peer, body.clone(), deadline).await,
                    Err(error) => Err(error.to_string()),
                };
                let has_handoff = response.as_ref().is_ok_and(|(_, age)| overlaps(*age));
                ((peer, response.map(|(list, _)| list)), has_handoff)
            });
        }
        let ((own, own_handoff), theirs) = tokio::join!(own, join_all(calls));
        let has_handoff = own_handoff || theirs.iter().any(|(_, has_handoff)| *has_handoff);
        Round { own, theirs: theirs.into_iter().map(|(list, _)| list).collect(), has_handoff }
    }

    /// Returns true if a peer that already responded became unreachable while we waited for the others. A
    /// replica that was told to fetch from it would have to detect that again.
    pub(crate) async fn has_become_unreachable(&self, peer: &Peer, deadline: Instant) -> bool {
        timeout_at(deadline, self.owners.cluster.liveness().proves_unresponsive(peer.address))
            .await
            .unwrap_or(true)
    }

    /// Requests a node's list of unconfirmed data. The error says why there is none.
    async fn request_list(&self, peer: &Peer, body: Bodies, deadline: Instant) -> Result<Response, String> {
        let liveness = self.owners.cluster.liveness();
        let wait = if liveness.is_spared(peer) { LIST_TIMEOUT_CATCHING_UP } else { LIST_TIMEOUT };
        let call = self.call(peer, body, deadline.min(Instant::now() + wait));
        liveness.while_alive(peer.address, call).await?.map_err(|error| error.to_string())
    }

    /// Sends the short request if there is one, and the whole one if the peer cannot expand it.
    async fn call(&self, peer: &Peer, bodies: Bodies, deadline: Instant) -> anyhow::Result<Response> {
        let peers = self.owners.cluster.peers();
        let Bodies { whole: body, short } = bodies;
        let timed = |response: TimedUnconfirmedResponse| {
            (response.listed, Duration::from_micros(response.handoff_age_us))
        };

        if let Some(short) = short {
            let response = peers.call(peer.address, UNCONFIRMED_BY_DIGEST, short, deadline).await?;
            if let Some(response) = decode(&response)? {
                return Ok(timed(response));
            }
        }

        Ok(timed(decode(&peers.call(peer.address, UNCONFIRMED_TIMED, body, deadline).await?)?))
    }

    /// This node's list, and the age of its last handoff of anything that the request covers.
    async fn timed(self: &Arc<Self>, request: UnconfirmedRequest) -> (UnconfirmedResponse, Duration) {
        let with_pushes = !request.tenants.is_empty();
        let listed = self.local_unconfirmed(request).await;
        (listed, self.owners.handoffs.age(with_pushes))
    }

    /// The local pushes that a reading replica is not confirmed to have, and the days with packs whose
    /// announcement it has not acknowledged.
    async fn local_unconfirmed(self: &Arc<Self>, question: UnconfirmedRequest) -> UnconfirmedResponse {
        let look = |held| {
            let (this, question) = (self.clone(), question.clone());
            // Heads may list many pushes, so this must not block the threads that serve requests.
            self.env.exec.run(Lane::Disk, move || this.find_unconfirmed(question, &held))
        };
        let listed = look(BTreeMap::new()).await;
        if listed.pushes.len() <= UNCONFIRMED_USUAL {
            return listed;
        }
        let placement = &self.owners.placement();
        let mut checks = Vec::new();
        for peer in placement.view().peers().values().filter(|peer| peer.id != *placement.me()) {
            if question.readers.iter().any(|(reader, _)| *reader == peer.id.as_str()) {
                checks
                    .push(async move { (peer.id.clone(), self.spot_checks.held_by(placement, peer).await) });
            }
        }
        look(join_all(checks).await.into_iter().collect()).await
    }

    fn find_unconfirmed(
        &self,
        question: UnconfirmedRequest,
        held: &BTreeMap<NodeId, Held>,
    ) -> UnconfirmedResponse {
        let UnconfirmedRequest { tenants, times: (first, last), readers, most } = question;
        let me = self.owners.cluster.me().clone();
        let readers: Vec<(NodeId, TokenRangeSet)> = readers
            .into_iter()
            .filter_map(|(reader, share)| Some((reader.parse().ok()?, TokenRangeSet::of_arcs(&share))))
            .filter(|(reader, _)| *reader != me)
            .collect();
        let placement = self.owners.placement();
        // Read before the heads: entries that leave a head after this point may not be found there later.
        let turn = self.ingester.covered().turn();
        let (mut local_unconfirmed, mut beyond) = (BTreeSet::new(), BTreeSet::new());
        for tenant in tenants {
            for (key, head) in
                self.ingester.heads().within(&tenant, Day::of(first)..=Day::of(last), &StreamId::ALL)
            {
                let Some((reader, _)) = readers.iter().find(|(_, share)| share.holds(head.id)) else {
                    continue;
                };
                if head.time_range().is_none_or(|(from, to)| from > last || to < first) {
                    continue;
                }
                let pushes = head.pushes().into_iter().rev();
                if placement.owns(reader, head.id) {
                    let confirmed = lock(&self.owners.confirmed);
                    let held = held.get(reader).and_then(|held| held.get(&key));
                    let has =
                        |push| confirmed.has(reader, push) || held.is_some_and(|held| held.contains(push));
                    local_unconfirmed.extend(pushes.filter(|push| !has(*push)));
                } else {
                    beyond.extend(pushes);
                }
                if local_unconfirmed.len() + beyond.len() >= most as usize {
                    break;
                }
            }
        }
        // Read after the heads: a flushed pack is queued for announcement before its entries leave the head.
        let wanted = Day::of(first)..=Day::of(last);
        let days = readers.iter().flat_map(|(reader, _)| self.announcing.unheard_by(reader));
        let days: BTreeSet<i32> = days.filter(|day| wanted.contains(day)).map(|day| day.0).collect();
        let (beyond, pushes): (Vec<_>, Vec<_>) =
            (beyond.into_iter().collect(), local_unconfirmed.into_iter().collect());
        let moment = Moment { life: self.owners.cluster.life(), turn };
        UnconfirmedResponse { pushes, beyond, days: days.into_iter().collect(), moment }
    }

    /// The reason why this node cannot serve a shard: pack sync is unfinished for some of its token ranges.
    fn unsynced_reason(&self, share: &TokenRangeSet) -> Option<String> {
        let owned = share.and(self.owners.placement().kept());
        let is_unsynced = !lock(&self.owners.placements.synced).covers(&owned);
        // Gossip names the other nodes before it finds them alive, so the first sync can end without any.
        let may_lack_deletes =
            self.owners.placement().is_cut_off() && !self.owners.placements.knows_delete_requests();

        (is_unsynced || may_lack_deletes).then(|| "the node has not finished pack sync".to_owned())
    }
}

/// Returns this node's list of unconfirmed data.
pub(crate) struct UnconfirmedHandler(pub(crate) Arc<UnconfirmedCollector>);

impl Handler for UnconfirmedHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let list = |wanted: UnconfirmedRequest| async move {
                let (listed, age) = self.0.timed(wanted).await;
                let handoff_age_us = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
                TimedUnconfirmedResponse { listed, handoff_age_us }
            };

            let body = match request.method {
                UNCONFIRMED_BY_DIGEST => match self.0.known_readers.expand(decode(&request.body)?) {
                    Some(wanted) => encode(&Some(list(wanted).await))?,
                    None => encode(&None::<TimedUnconfirmedResponse>)?,
                },
                _ => {
                    let wanted: UnconfirmedRequest = decode(&request.body)?;
                    self.0.known_readers.remember(&wanted.readers);
                    encode(&list(wanted).await)?
                }
            };
            Ok(reply.send(body).await?)
        })
    }
}
