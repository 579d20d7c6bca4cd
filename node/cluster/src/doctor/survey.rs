//! Collects the problems that the nodes already know of. It runs no worker and does not touch the chunk store, so it can be
//! repeated every few seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{CallError, Handler, Reply, Request, Served};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::causes::Observation;
use super::checkup::{Checkup, of_cluster, of_node};
use super::{host_name, isolation, node_down};
use crate::Cluster;
use crate::failures::old_nodes::exclusion;
use crate::rpc::methods;
use crate::rpc::typed::Rpc;

const OPEN_PROBLEMS: Rpc<ProblemsRequest, ProblemsResponse> = Rpc::control(methods::OPEN_PROBLEMS);

/// The timeout for a node's response. A node that hangs delays each survey by this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may need after its start to detect its lasting problems again.
const STARTUP_TIME: Duration = Duration::from_secs(2 * 60);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct ProblemsRequest {}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct ProblemsResponse {
    problems: Vec<Observation>,
    is_starting: bool,
}

/// The problems of all nodes, and the nodes that may have more.
#[derive(Debug, Default)]
pub struct Survey {
    pub observations: Vec<Observation>,
    /// The members and the forgotten nodes that have not sent their problems.
    pub unanswered: BTreeSet<String>,
    /// The nodes that have only just started.
    pub starting: BTreeSet<String>,
}

impl Survey {
    fn add(&mut self, node: &str, response: ProblemsResponse) {
        self.unanswered.remove(node);
        self.starting.extend(response.is_starting.then(|| node.to_owned()));
        self.observations.extend(response.problems);
    }
}

/// Runs surveys, and handles the method `OPEN_PROBLEMS`.
#[derive(Clone, Debug)]
pub struct Surveyor {
    checkup: Checkup,
    started: Instant,
}

impl Surveyor {
    /// It must be created when the node starts.
    pub fn new(checkup: Checkup) -> Self {
        Surveyor { checkup, started: Instant::now() }
    }

    /// Asks all live nodes at once.
    pub async fn survey(&self) -> Survey {
        let mut survey = Survey::default();
        let Some(cluster) = &self.checkup.cluster.upgrade() else {
            survey.add(&host_name(), self.own_problems());
            return survey;
        };

        let view = cluster.view();
        let others = view.peers().values().filter(|peer| peer.id != *cluster.me());
        let (live, down): (Vec<&Peer>, Vec<&Peer>) =
            others.filter(|peer| peer.profile.state != State::Left).partition(|peer| peer.live);
        let calls: Vec<_> = live.iter().map(|peer| ask(cluster, peer)).collect();
        let responses = join_all(calls).await;

        let absent = |peer: &Peer, error: &str| node_down(peer.id.as_str(), &peer.address.to_string(), error);
        survey.unanswered.extend(cluster.roster().iter().chain(&cluster.unheard()).map(ToString::to_string));
        let mut is_alone: bool = down.iter().all(|peer| !peer.profile.is_stuck);
        for peer in down.into_iter().filter(|peer| !peer.profile.is_stuck) {
            survey
                .observations
                .push(absent(peer, exclusion(peer).as_deref().unwrap_or("it is down or cut off")));
        }
        survey.add(cluster.me().as_str(), self.own_problems());

        for (peer, response) in live.into_iter().zip(responses) {
            match response {
                Ok(response) => survey.add(peer.id.as_str(), response),
                // The node is starting or stopping.
                Err(CallError::Refused { .. }) => {}
                Err(error) => {
                    survey.observations.push(absent(peer, &error.to_string()));
                    continue;
                }
            }
            is_alone = false;
        }

        survey.observations.extend(of_cluster(cluster));
        survey.observations.extend(isolation(cluster).filter(|_| is_alone));
        survey
    }

    fn own_problems(&self) -> ProblemsResponse {
        let name = self.checkup.cluster.upgrade().map_or_else(host_name, |cluster| cluster.me().to_string());

        ProblemsResponse {
            problems: of_node(&name, self.checkup.problems()),
            is_starting: self.started.elapsed() < STARTUP_TIME,
        }
    }
}

async fn ask(cluster: &Cluster, peer: &Peer) -> Result<ProblemsResponse, CallError> {
    let deadline = Instant::now() + CALL_TIMEOUT;

    OPEN_PROBLEMS.call(cluster.peers(), peer.address, &ProblemsRequest {}, deadline).await
}

impl Handler for Surveyor {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        OPEN_PROBLEMS.serve(request, reply, move |_| async move { Ok(self.own_problems()) })
    }
}
