//! The calling side of the relay.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::message::{decode, decode_before, encode};
use grapevine_cluster::rpc::methods::{SITE_RELAY, SITE_RELAY_COMMANDS};
use grapevine_gossip::limits::CALL_TIMEOUT_MAX;
use grapevine_gossip::rpc::Call;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::sites::hub::message::{Command, Event, Failure, LinkRequest, LinkResponse, Operation};

/// How long a session accepts requests. Each of them can then run for the rest of [`CALL_TIMEOUT_MAX`].
const SHARED_FOR: Duration = Duration::from_secs(5 * 60);
/// The size at which commands are split into another message.
const BATCH_BYTES: usize = 1 << 20;
/// An upper bound on the size of a command without its body.
const COMMAND_BYTES: usize = 128;

/// The sessions with other nodes. Each ends with its last request.
#[derive(Debug)]
pub(in crate::sites::hub) struct RelayClient {
    cluster: Arc<Cluster>,
    sessions: Mutex<BTreeMap<SocketAddr, Weak<Session>>>,
}

struct Session {
    opened: Instant,
    queues: Arc<Queues>,
    _task: JoinSet<()>,
}

/// What the requests of a session share with its task.
#[derive(Default)]
struct Queues {
    state: Mutex<State>,
    has_commands: Notify,
}

#[derive(Default)]
struct State {
    next_id: u64,
    /// The requests whose response has not ended.
    calls: BTreeMap<u64, mpsc::Sender<(Event, Bytes)>>,
    /// At most two for each request.
    commands: VecDeque<(u64, Command)>,
    is_closed: bool,
}

/// A request in progress. Dropping it cancels it.
struct RelayedCall {
    session: Arc<Session>,
    id: u64,
    events: mpsc::Receiver<(Event, Bytes)>,
}

impl RelayClient {
    pub(in crate::sites::hub) fn new(cluster: Arc<Cluster>) -> Self {
        RelayClient { cluster, sessions: Mutex::default() }
    }

    /// Runs a request on another node. It fails as soon as that node stops responding.
    pub(in crate::sites::hub) fn execute(&self, node: SocketAddr, request: LinkRequest) -> LinkResponse {
        let call = RelayedCall::start(self.session(node), request);
        stream::try_unfold(call, RelayedCall::next).boxed()
    }

    fn session(&self, node: SocketAddr) -> Arc<Session> {
        let mut sessions = lock(&self.sessions);
        if let Some(session) = sessions.get(&node).and_then(Weak::upgrade)
            && session.opened.elapsed() < SHARED_FOR
            && !lock(&session.queues.state).is_closed
        {
            return session;
        }
        let (queues, mut task) = (Arc::<Queues>::default(), JoinSet::new());
        task.spawn(queues.clone().run(self.cluster.clone(), node));
        let session = Arc::new(Session { opened: Instant::now(), queues, _task: task });
        sessions.retain(|_, session| session.strong_count() > 0);
        sessions.insert(node, Arc::downgrade(&session));
        session
    }
}

impl RelayedCall {
    fn start(session: Arc<Session>, request: LinkRequest) -> Self {
        // There is room for the item in flight, and for the end.
        let (sender, events) = mpsc::channel(2);
        let mut state = lock(&session.queues.state);
        let id = state.next_id;
        state.next_id += 1;
        if !state.is_closed {
            state.calls.insert(id, sender);
        }
        drop(state);
        session.queues.push(id, Command::Start(request));
        RelayedCall { session, id, events }
    }

    async fn next(mut self) -> Result<Option<(Bytes, Self)>, Failure> {
        match self.events.recv().await.ok_or(Failure::OFFLINE)? {
            (Event::Item, item) => {
                self.session.queues.push(self.id, Command::Continue);
                Ok(Some((item, self)))
            }
            (Event::End, _) => Ok(None),
            (Event::Failed(failure), _) => Err(failure),
        }
    }
}

impl Drop for RelayedCall {
    fn drop(&mut self) {
        self.session.queues.push(self.id, Command::Cancel);
        lock(&self.session.queues.state).calls.remove(&self.id);
    }
}

impl Queues {
    /// Queues a command, unless the response has ended.
    fn push(&self, id: u64, command: Command) {
        let mut state = lock(&self.state);
        if state.calls.contains_key(&id) {
            state.commands.push_back((id, command));
            self.has_commands.notify_one();
        }
    }

    /// Runs the session until it fails, which fails all its requests.
    async fn run(self: Arc<Self>, cluster: Arc<Cluster>, node: SocketAddr) {
        let result = cluster.liveness().while_alive(node, Box::pin(self.exchange(&cluster, node))).await;
        tracing::debug!(%node, ?result, "a relay session ended");
        *lock(&self.state) = State { is_closed: true, ..State::default() };
    }

    async fn exchange(&self, cluster: &Cluster, node: SocketAddr) -> Result<()> {
        let deadline = Instant::now() + CALL_TIMEOUT_MAX;
        let mut events = cluster.peers().stream(node, SITE_RELAY, Bytes::new(), deadline).await?;
        let session: u64 = decode(&events.next().await?.context("the node opened no session")?)?;
        let sending = async {
            loop {
                let commands = self.next_batch().await;
                cluster
                    .peers()
                    .call(node, SITE_RELAY_COMMANDS, encode(&(session, commands))?, deadline)
                    .await?;
            }
        };
        tokio::select! {
            biased;
            result = sending => result,
            result = self.receive(events) => result,
        }
    }

    async fn next_batch(&self) -> Vec<(u64, Command)> {
        while lock(&self.state).commands.is_empty() {
            self.has_commands.notified().await;
        }
        let (mut state, mut batch, mut bytes) = (lock(&self.state), Vec::new(), 0_usize);
        while bytes < BATCH_BYTES
            && let Some((id, command)) = state.commands.pop_front()
        {
            bytes += COMMAND_BYTES;
            if let Command::Start(LinkRequest { operation: Operation::Call(_, body), .. }) = &command {
                bytes += body.len();
            }
            batch.push((id, command));
        }
        batch
    }

    async fn receive(&self, mut events: Call) -> Result<()> {
        while let Some(message) = events.next().await? {
            let ((id, event), item) = decode_before::<(u64, Event)>(&message)?;
            let (calls, is_last) = (&mut lock(&self.state).calls, !matches!(event, Event::Item));
            let is_queued =
                calls.get(&id).is_some_and(|call| call.try_send((event, message.slice_ref(item))).is_ok());
            if is_last || !is_queued {
                calls.remove(&id);
            }
        }
        Ok(())
    }
}
