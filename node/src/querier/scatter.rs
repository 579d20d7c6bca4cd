//! Puts a query's questions to those who hold the answers: to this node alone, or to one owner of each token range.
//!
//! The driver around [`Spread`]. All readers are asked at once, this node in process. What one finds counts only
//! once it is whole, so a reader that fails half-way, or gives no sign of life, is as if it had not been asked, and its share
//! goes to the next owners. Dropping the query drops the calls, and with that what the readers do for it.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::membership::View;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{CallError, RefusalCode};
use grapevine_storage::index::TimeRange;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::asker::Asker;
use super::error::QueryError;
use super::freshness::{UNCONFIRMED_MAX, Unconfirmed};
pub use super::neighbours::Neighbours;
use super::notes::{Notes, unreached};
use super::question::{Piece, Question, Taken};
use super::spread::{Assigned, Spread};
use super::wire::{Frame, Message};
use super::{Querier, explain};
use crate::cluster::message::{decode, encode};
use crate::cluster::pulse::Pulse;
use crate::cluster::share::Share;
use crate::planted::{self, Bug};

/// Readers whose long answers are taken in at once. Each holds what it found until then, and what is half taken in
/// is held here; answers of one item are never kept waiting.
const RECEIVING_MAX: usize = 2;

/// One query on its way.
pub(super) struct Scatter<'q> {
    querier: &'q Querier,
    asker: Arc<Asker>,
    range: TimeRange,
    now: i64,
    deadline: Instant,
    fan: Option<Fan>,
    unconfirmed: Arc<[Unconfirmed]>,
    /// What comes beside the answer.
    pub(super) notes: Notes,
}

/// What there is of a cluster.
struct Fan {
    neighbours: Arc<dyn Neighbours>,
    view: Arc<View>,
    spread: Spread,
    pulse: Option<Arc<Pulse>>,
}

impl Fan {
    /// The cluster as it is now, without those who are known to be silent or to have too much to do.
    fn now(neighbours: Arc<dyn Neighbours>) -> Self {
        let (view, pulse, me) = (neighbours.view(), neighbours.pulse(), neighbours.me());
        let mut spread = Spread::new(me.clone(), &view, neighbours.replication_factor());
        for peer in view.peers().values().filter(|peer| peer.live && peer.id != me) {
            let Some(pulse) = &pulse else { break };
            if pulse.is_silent(peer.address) {
                spread.handle_failure(&peer.id, &Share::of([]), "it gives no sign of life");
            } else if pulse.is_spared(peer.address) {
                spread.pass_over(&peer.id, &Share::all());
            }
        }
        Fan { neighbours, view, spread, pulse }
    }
}

/// Why there is no answer for a share.
enum Fault {
    /// The query has no answer anywhere.
    Query(QueryError),
    /// This reader has none.
    Reader(String),
    /// This reader has too much to do to give one, and has said what it alone holds.
    Busy(String),
}

impl From<QueryError> for Fault {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Unlearnt(why) => Fault::Busy(why),
            error if error.is_of_one_node() => Fault::Reader(error.to_string()),
            error => Fault::Query(error),
        }
    }
}

impl From<CallError> for Fault {
    /// The deadline is the asker's: once it has passed, nobody else can answer either.
    fn from(error: CallError) -> Self {
        let refused = match &error {
            CallError::DeadlinePassed { .. } => Some(RefusalCode::DeadlinePassed),
            CallError::Refused { refusal, .. } => Some(refusal.code),
            _ => None,
        };
        match refused {
            Some(RefusalCode::DeadlinePassed) => Fault::Query(QueryError::TimedOut),
            Some(RefusalCode::Busy) => Fault::Busy(error.to_string()),
            _ => Fault::Reader(error.to_string()),
        }
    }
}

/// What a reader made of its share.
struct Read<F> {
    node: NodeId,
    share: Share,
    outcome: Result<(F, Notes), Fault>,
}

type Reading<'a, F> = Pin<Box<dyn Future<Output = Read<F>> + Send + 'a>>;

impl<'q> Scatter<'q> {
    /// Begins a query over a range of time: looks at the cluster once, and asks what is not with all its owners yet.
    pub(super) async fn begin(querier: &'q Querier, asker: &Asker, range: TimeRange) -> Self {
        let deadline = Instant::now() + asker.timeout;
        let neighbours = querier.neighbours.get().cloned();
        // Before the view is looked at: others may be heard of in between.
        let is_cut_off = neighbours.as_ref().is_some_and(|neighbours| neighbours.is_cut_off());
        let unheard = neighbours.as_ref().map(|neighbours| neighbours.unheard()).unwrap_or_default();
        let fan = neighbours.map(Fan::now);
        let mut notes = Notes::default();
        let mut unconfirmed: Arc<[Unconfirmed]> = Arc::default();
        if let Some(fan) = &fan {
            if is_cut_off {
                notes.warnings.add(
                    "no other member has been heard of since this node started: lines that only others hold are missing"
                        .into(),
                );
            }
            // Whoever is in the view by now is asked, or named as silent.
            let unheard = unheard.iter().filter(|member| fan.view.peer(member).is_none());
            unheard.for_each(|member| notes.warnings.add(unreached(member)));
            unconfirmed = doubts(querier, asker, range, (&fan.spread, deadline), &mut notes).await;
        }
        let (asker, now) = (Arc::new(asker.clone()), querier.env.clock.now());
        Scatter { querier, asker, range, now, deadline, fan, unconfirmed, notes }
    }

    /// Asks a question of all that there is.
    pub(super) async fn ask<Q: Question>(&mut self, question: &Q) -> Result<Q::Found, QueryError> {
        let mut piece = Piece {
            asker: self.asker.clone(),
            share: Share::all(),
            now: self.now,
            unconfirmed: self.unconfirmed.clone(),
        };
        let Some(fan) = &mut self.fan else {
            return self.querier.read_own(question, &piece, &mut self.notes).await;
        };
        let mut found = question.nothing(&self.asker);
        let receiving = Semaphore::new(RECEIVING_MAX);
        let Fan { neighbours, view, spread, pulse } = fan;
        let address = |node: &NodeId| view.peer(node).map(|peer| peer.address);
        // Those that are asked although they have too much to do, since nobody else has all of their share.
        let mut pressed: BTreeSet<NodeId> = BTreeSet::new();
        let me = neighbours.me();
        let mut reading: FuturesUnordered<Reading<'_, Q::Found>> = FuturesUnordered::new();
        let mut assigned = spread.assign(&Share::all());
        let mut read = VecDeque::new();
        loop {
            let Assigned { readers, orphaned } = assigned;
            if !orphaned.is_empty() {
                let percent = orphaned.fraction() * 100.0;
                self.notes.warnings.add(format!(
                    "nobody is left who could read {percent:.1} % of the ring: its lines are missing"
                ));
            }
            for (node, share) in readers {
                let mut piece = Piece { share, ..piece.clone() };
                if pressed.contains(&node) {
                    piece.unconfirmed = Arc::default();
                }
                let address = address(&node).filter(|_| node != me);
                let (peers, pulse) = (neighbours.peers(), pulse.clone());
                let reader = Reader { node, address, peers, pulse, deadline: self.deadline };
                reading.push(Box::pin(reader.read(self.querier, question, piece, &receiving)));
            }
            if read.is_empty() {
                read.extend(reading.next().await);
            }
            let Some(Read { node, share, outcome }) = read.pop_front() else { break };
            assigned = Assigned { readers: Vec::new(), orphaned: Share::of([]) };
            let fault = match outcome {
                Ok((part, notes)) => {
                    self.notes.explain.extend(explain::of_reader(&node, &share, &notes));
                    self.notes.merge(notes);
                    question.merge(part, &mut found)?;
                    continue;
                }
                Err(Fault::Query(error)) => return Err(error),
                Err(fault) => fault,
            };
            self.querier.metrics.pieces_retried.inc();
            assigned = match fault {
                Fault::Busy(why) if !pressed.contains(&node) => {
                    tracing::debug!(%node, why, "a reader has too much to do; the next owners are asked");
                    if let (Some(pulse), Some(address)) = (pulse.as_ref(), address(&node)) {
                        pulse.spare(address);
                    }
                    match spread.pass_over(&node, &share) {
                        Some(next) => next,
                        None => {
                            self.notes.warnings.add(format!(
                                "`{node}` has yet to get what it missed: some of the youngest lines may be missing"
                            ));
                            pressed.insert(node.clone());
                            Assigned { readers: vec![(node, share)], orphaned: Share::of([]) }
                        }
                    }
                }
                Fault::Busy(why) | Fault::Reader(why) => {
                    tracing::warn!(%node, why, "a reader failed; the next owners are asked");
                    spread.handle_failure(&node, &share, why)
                }
                Fault::Query(error) => return Err(error),
            };
            // What those may lack who read in its place nobody was asked yet.
            let anew = (&*spread, self.deadline);
            let mut doubting = pin!(doubts(self.querier, &self.asker, self.range, anew, &mut self.notes));
            // The other readers go on meanwhile: they may hold a turn that this waits for.
            self.unconfirmed = loop {
                tokio::select! {
                    biased;
                    unconfirmed = &mut doubting => break unconfirmed,
                    Some(one) = reading.next() => read.push_back(one),
                }
            };
            piece.unconfirmed = self.unconfirmed.clone();
        }
        Ok(found)
    }

    /// Further questions of this query are like those before: they need not be explained.
    pub(super) fn explain_no_more(&mut self) {
        if self.asker.explain {
            Arc::make_mut(&mut self.asker).explain = false;
        }
    }

    /// What is known in the end beside the answer.
    pub(super) fn finish(self) -> Notes {
        let Scatter { mut notes, fan, .. } = self;
        let fan = fan.filter(|_| !planted::is(Bug::KeepsSilent));
        for (node, why) in fan.iter().flat_map(|fan| fan.spread.unreachable()) {
            if let Some(why) = why {
                tracing::debug!(%node, why, "a member could not be reached");
            }
            notes.warnings.add(unreached(node));
        }
        notes
    }
}

/// Asks what the readers of a spread may lack, and notes what is not known of that.
async fn doubts(
    querier: &Querier,
    asker: &Asker,
    range: TimeRange,
    (spread, deadline): (&Spread, Instant),
    notes: &mut Notes,
) -> Arc<[Unconfirmed]> {
    let found = querier.freshness().unconfirmed(&asker.tenants, range, spread, deadline).await;
    found.warnings.into_iter().for_each(|text| notes.warnings.add(text));
    let mut unconfirmed = found.unconfirmed;
    if unconfirmed.len() > UNCONFIRMED_MAX {
        unconfirmed.truncate(UNCONFIRMED_MAX);
        let text =
            "too many pushes are not with all their owners yet: some of the youngest lines may be missing";
        notes.warnings.add(text.into());
    }
    unconfirmed.into()
}

/// One who is asked for a share.
struct Reader {
    node: NodeId,
    /// None for this node itself.
    address: Option<SocketAddr>,
    peers: Peers,
    pulse: Option<Arc<Pulse>>,
    deadline: Instant,
}

impl Reader {
    async fn read<Q: Question>(
        self,
        querier: &Querier,
        question: &Q,
        piece: Piece,
        receiving: &Semaphore,
    ) -> Read<Q::Found> {
        let outcome = match self.address {
            None => read_here(querier, question, &piece, self.deadline).await,
            Some(address) => {
                let call = self.call(address, question, &piece, receiving);
                match &self.pulse {
                    Some(pulse) => {
                        pulse.while_alive(address, call).await.unwrap_or_else(|why| Err(Fault::Reader(why)))
                    }
                    None => call.await,
                }
            }
        };
        Read { node: self.node, share: piece.share, outcome }
    }

    async fn call<Q: Question>(
        &self,
        address: SocketAddr,
        question: &Q,
        piece: &Piece,
        receiving: &Semaphore,
    ) -> Result<(Q::Found, Notes), Fault> {
        let reader = |error: &dyn ToString| Fault::Reader(error.to_string());
        let body = encode(&Message::new(piece, question.wire())).map_err(|error| reader(&error))?;
        let call = self.peers.stream(address, Q::METHOD, body, self.deadline).await;
        let mut call = call.map_err(Fault::from)?;
        let mut found = question.nothing(&piece.asker);
        let mut notes = None;
        let mut place = None;
        let mut items = 0;
        while let Some(bytes) = call.next().await.map_err(Fault::from)? {
            match open::<Q>(&bytes)? {
                Frame::Notes(sent) => notes = Some(Notes::from(sent)),
                Frame::Failed { status, text } => return Err(QueryError::Elsewhere { status, text }.into()),
                Frame::Item(item) => {
                    items += 1;
                    if items > 1 && place.is_none() {
                        place = receiving.acquire().await.ok();
                    }
                    match question.take(item, &mut found)? {
                        Taken::More => {}
                        Taken::Enough => break,
                        Taken::Unfit(why) => return Err(Fault::Reader(why)),
                    }
                }
            }
        }
        let notes = notes.ok_or_else(|| Fault::Reader("it answered without saying what it read".into()))?;
        Ok((found, notes))
    }
}

fn open<Q: Question>(bytes: &Bytes) -> Result<Frame<Q::Item>, Fault> {
    decode(bytes).map_err(|error| Fault::Reader(error.to_string()))
}

/// Answers for a share from what this node holds, once it has caught up.
async fn read_here<Q: Question>(
    querier: &Querier,
    question: &Q,
    piece: &Piece,
    deadline: Instant,
) -> Result<(Q::Found, Notes), Fault> {
    let mut notes = Notes::default();
    let found = querier.read_piece(question, piece, deadline, &mut notes).await?;
    Ok((found, notes))
}
