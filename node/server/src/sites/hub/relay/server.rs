//! The side of the relay that has the links.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::message::{decode, encode, encode_before};
use grapevine_cluster::rpc::methods::SITE_RELAY;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_querier::sites::links::SiteError;
use tokio::sync::{Notify, mpsc};

use crate::sites::hub::connections::Connections;
use crate::sites::hub::message::{Command, Event, Failure, LinkResponse};

type Commands = Vec<(u64, Command)>;

/// Handles the methods `SITE_RELAY` and `SITE_RELAY_COMMANDS`.
pub(in crate::sites::hub) struct RelayServer {
    connections: Arc<Connections>,
    sessions: Mutex<BTreeMap<u64, mpsc::Sender<Commands>>>,
}

impl Handler for RelayServer {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            if request.method.id == SITE_RELAY.id {
                return self.run_session(reply).await;
            }
            let (session, commands): (u64, Commands) = decode(&request.body)?;
            let ended = || Refusal::new(RefusalCode::Unavailable, "the relay session has ended");
            let session = lock(&self.sessions).get(&session).cloned().ok_or_else(ended)?;
            session.send(commands).await.map_err(|_| ended())?;
            Ok(reply.send(Bytes::new()).await?)
        })
    }
}

impl RelayServer {
    pub(in crate::sites::hub) fn new(connections: Arc<Connections>) -> Self {
        RelayServer { connections, sessions: Mutex::default() }
    }

    /// Registers a session. Its ID is random, so that it differs from those before a restart.
    fn open_session(&self) -> (u64, mpsc::Receiver<Commands>) {
        let (id, (sender, commands)) = (rand::random::<u64>(), mpsc::channel(1));
        let mut sessions = lock(&self.sessions);
        sessions.retain(|_, session| !session.is_closed());
        sessions.insert(id, sender);
        (id, commands)
    }

    /// Runs until the caller drops the RPC, which cancels all its requests.
    async fn run_session(&self, reply: &mut Reply) -> Result<(), Refusal> {
        let (session, mut commands) = self.open_session();
        reply.send(encode(&session)?).await?;
        let (sender, mut events) = mpsc::channel::<Bytes>(1);
        let mut calls: BTreeMap<u64, (AbortHandle, Arc<Notify>)> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        loop {
            let batch: Commands = tokio::select! {
                biased;
                Some(batch) = commands.recv() => batch,
                Some(event) = events.recv() => {
                    reply.send(event).await?;
                    continue;
                }
                Some(ended) = running.next() => {
                    if let Ok(id) = ended {
                        calls.remove(&id);
                    }
                    continue;
                }
            };
            for (id, command) in batch {
                match command {
                    Command::Start(request) => {
                        let (response, credit) = (self.connections.execute(request), Arc::new(Notify::new()));
                        credit.notify_one();
                        let (call, handle) = abortable(relay(id, response, credit.clone(), sender.clone()));
                        running.push(call);
                        calls.insert(id, (handle, credit));
                    }
                    Command::Continue => {
                        calls.get(&id).into_iter().for_each(|(_, credit)| credit.notify_one())
                    }
                    Command::Cancel => calls.remove(&id).into_iter().for_each(|(handle, _)| handle.abort()),
                }
            }
        }
    }
}

/// Passes on one response, and returns its ID. The receiver of `events` outlives it, so sending cannot fail.
async fn relay(id: u64, mut response: LinkResponse, credit: Arc<Notify>, events: mpsc::Sender<Bytes>) -> u64 {
    let last: Event = loop {
        let message = match response.try_next().await {
            Ok(Some(item)) => encode_before(&(id, Event::Item), &[&item]),
            Ok(None) => break Event::End,
            Err(failure) => break Event::Failed(failure),
        };
        match message {
            Ok(message) => {
                credit.notified().await;
                let _ = events.send(message).await;
            }
            Err(error) => {
                break Event::Failed(Failure {
                    error: SiteError::Failed(error.to_string()),
                    is_retryable: false,
                });
            }
        }
    };
    let _ = events.send(encode(&(id, last)).expect("the text of a failure is limited")).await;
    id
}
