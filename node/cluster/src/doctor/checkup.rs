//! The state of the nodes themselves: their open problems, their disks and workers, and gaps in the cluster.

use std::sync::{Arc, Weak};
use std::time::Duration;

use grapevine_base::disk::Watermark;
use grapevine_base::runtime::health::{NODE_STUCK, STUCK_ADVICE};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::workers::Workers;
use grapevine_base::workers::failure::{current_error, recheck};
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use tokio::time::{Instant, sleep};

use super::causes::Observation;
use super::{CALL_TIMEOUT, Finding, host_name, restart_advice};
use crate::rpc::methods;
use crate::rpc::typed::Rpc;
use crate::{Cluster, lock};

/// Problems of one kind that are listed for each node; the others are counted.
const LISTED_MAX: usize = 5;
const FORGOTTEN_NODE: &str = "forgotten_node";
const ADDRESS_CHANGED: &str = "address_changed";
const BROKEN_LINK: &str = "broken_link";
const KEY_REJECTED: &str = "cluster_key_rejected";
const UNFINISHED_ROTATION: &str = "unfinished_key_rotation";
/// How often forgotten nodes and the state of the key are copied to the list of problems, and so to the metric.
const FORGOTTEN_INTERVAL: Duration = Duration::from_secs(5);

const REACH_OTHERS: &str = "grapevine ring # then start the other nodes; otherwise check the network";
const REPLACE_TOKEN: &str = "grapevine cluster invite # on another node; if this one was given a wrong token, stop it, \
                             move `cluster` out of its data directory, and start it with the new token; otherwise check \
                             the clocks";

const TYPED_PROBLEMS: Rpc<(), Vec<TypedProblem>> = Rpc::new(methods::TYPED_PROBLEMS);

/// A problem with its kind and its subject.
#[derive(Debug, bincode::Encode, bincode::Decode)]
pub(super) struct TypedProblem {
    kind: String,
    subject: String,
    problem: Problem,
}

impl TypedProblem {
    fn new(kind: &str, subject: &str, description: String, fix: &str) -> Self {
        let problem = Problem { description, fix: fix.to_owned() };
        TypedProblem { kind: kind.to_owned(), subject: subject.to_owned(), problem }
    }

    fn on(self, node: &str) -> Observation {
        let Problem { description, fix } = self.problem;

        Observation::new(&self.kind, &self.subject, Finding::new(node, description, fix))
    }
}

/// Collects the problems of one node.
#[derive(Clone)]
pub struct Checkup {
    /// It is empty on a standalone node.
    pub cluster: Weak<Cluster>,
    pub metrics: Arc<Metrics>,
    pub workers: Arc<Workers>,
    /// Counts the missing packs whose loss an operator has accepted.
    pub accepted_missing_packs: Arc<dyn Fn() -> usize + Send + Sync>,
}

impl std::fmt::Debug for Checkup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checkup").finish_non_exhaustive()
    }
}

impl Checkup {
    /// The problems of all nodes and of the cluster as a whole.
    pub async fn findings(&self) -> Vec<Observation> {
        let Some(cluster) = &self.cluster.upgrade() else {
            recheck(&self.workers).await;
            return of_node(&host_name(), self.problems());
        };
        self.report_membership(cluster);
        let view = cluster.view();
        // Nodes that are down are reported when they are asked for their facts.
        let others = view.peers().values().filter(|peer| peer.live && peer.id != *cluster.me());
        let others = others.filter(|peer| peer.profile.state != State::Left);
        let ((), responses) = tokio::join!(
            recheck(&self.workers),
            TYPED_PROBLEMS.call_each(cluster.peers(), others.collect(), &(), CALL_TIMEOUT)
        );

        // The other nodes can take seconds to respond, and this node's list must not be older than theirs.
        let mut found = of_node(cluster.me().as_str(), self.problems());
        for (peer, response) in responses {
            let problems = response.unwrap_or_else(|error| {
                let description = format!("failed to get its list of problems: {error}");
                vec![TypedProblem::new("unreachable", "", description, "journalctl -n 20 -u grapevine")]
            });
            found.extend(of_node(peer.id.as_str(), problems));
        }
        found.extend(of_cluster(cluster));
        found
    }

    /// Keeps the forgotten nodes and the state of the key in the list of problems until the cluster is dropped.
    pub async fn watch_forgotten(self) {
        while self.cluster.upgrade().map(|cluster| self.report_membership(&cluster)).is_some() {
            sleep(FORGOTTEN_INTERVAL).await;
        }
    }

    fn report_membership(&self, cluster: &Cluster) {
        self.report_forgotten(cluster);
        self.metrics.problems.replace(
            ADDRESS_CHANGED,
            cluster.address_problem().into_iter().map(|problem| (String::new(), problem)),
        );
        self.metrics
            .problems
            .replace(BROKEN_LINK, lock(&cluster.links).problems(cluster.me(), Instant::now()).into_iter());

        let fix = "grapevine cluster join # with a token from `grapevine cluster invite` on another node";
        let rejection = cluster.key_rejection();
        if self.metrics.problems.set(KEY_REJECTED, rejection.clone(), fix) {
            tracing::error!("{}: run {fix}", rejection.unwrap_or_default());
        }
        let unfinished = "a key rotation has not completed, so the old cluster key is still valid";
        let fix =
            "grapevine cluster rotate-key # or, if `grapevine cluster revoke` failed, that command again";
        self.metrics.problems.set(
            UNFINISHED_ROTATION,
            cluster.is_rotating_key().then(|| unfinished.to_owned()),
            fix,
        );
    }

    /// Updates the list of problems with the nodes that are forgotten now.
    pub fn report_forgotten(&self, cluster: &Cluster) {
        let problems = cluster.forgotten().into_iter().map(|name| {
            let description =
                format!("node `{name}` was down for so long that it was forgotten and removed from the ring");
            let fix = format!(
                "sudo systemctl restart grapevine # on {name}; otherwise check the network; only if its disk is \
                 lost, replace it or run: grapevine cluster forget {name}"
            );
            (name.to_string(), Problem { description, fix })
        });
        self.metrics.problems.replace(FORGOTTEN_NODE, problems);
    }

    /// For a current result, call [`recheck`] first. A round that succeeds also closes the problems that its worker has reported.
    pub(super) fn problems(&self) -> Vec<TypedProblem> {
        let mut all = Vec::new();
        let mut observe = |kind: &str, subject: &str, description: String, fix: &str| {
            all.push(TypedProblem::new(kind, subject, description, fix));
        };

        for (kind, problems) in self.metrics.problems.all() {
            for (subject, problem) in problems.iter().take(LISTED_MAX) {
                observe(kind, subject, problem.description.clone(), &problem.fix);
            }
            if let Some(next) = problems.values().nth(LISTED_MAX) {
                let more = problems.len() - LISTED_MAX;
                observe(kind, "", format!("there are {more} more problems of the kind `{kind}`"), &next.fix);
            }
        }

        if let missing @ 1.. = self.metrics.missing_packs.get() - (self.accepted_missing_packs)() as i64 {
            let fix = "sudo grapevine restore BACKUP # or put back the files that `grapevine damage` lists; only if no \
                       backup has them: grapevine damage acknowledge";
            observe("missing_packs", "", format!("{missing} packs are missing from the chunk store"), fix);
        }

        for worker in self.workers.list() {
            let name = worker.name;

            if worker.is_paused() {
                let fix = format!("grapevine workers resume {name}");
                observe("worker_paused", name, format!("the worker `{name}` is paused"), &fix);
            } else if let Some(error) = current_error(&worker)
                && !worker.tolerates_failures()
            {
                let fix = format!("grapevine workers run {name}");
                observe("worker_failed", name, format!("the worker `{name}` failed: {error}"), &fix);
            }
        }

        let fix = "grapevine capacity # then enlarge the disk, or move other files off it";
        if self.metrics.disk_watermark.get() >= Watermark::Refuse as i64 {
            let percent = self.metrics.disk_used.get() * 100.0;
            let description =
                format!("pushes are rejected for lack of disk space; the disk is {percent:.0}% full");
            observe("disk_full", "", description, fix);
        }
        all
    }
}

/// Handles the method `TYPED_PROBLEMS`.
impl Handler for Checkup {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        TYPED_PROBLEMS.serve(request, reply, move |()| async move {
            recheck(&self.workers).await;
            Ok(self.problems())
        })
    }
}

pub(super) fn of_node(node: &str, problems: Vec<TypedProblem>) -> Vec<Observation> {
    problems.into_iter().map(|typed| typed.on(node)).collect()
}

/// Nodes that are missing or run twice, and too few nodes for the replication factor.
pub(super) fn of_cluster(cluster: &Cluster) -> Vec<Observation> {
    let view = cluster.view();
    let mut found = Vec::new();
    let mut observe = |kind: &str, node: &str, problem: String, fix: &str| {
        found.push(Observation::new(kind, node, Finding::new(node, problem, fix)));
    };
    let me = cluster.me().as_str();
    if let Some(reason) = cluster.waiting() {
        let has_wrong_token = reason.contains("belongs to another cluster")
            && cluster.roster().iter().all(|node| node == cluster.me());
        observe("not_in_ring", me, reason, if has_wrong_token { REPLACE_TOKEN } else { REACH_OTHERS });
    }
    let missing: Vec<_> = cluster.unheard().into_iter().filter(|name| view.peer(name).is_none()).collect();
    for name in missing.iter().map(NodeId::as_str) {
        let problem = format!("this node is missing: it has not been seen since `{me}` started");
        observe("node_down", name, problem, &restart_advice(name, &cluster.address().to_string()));
    }
    for peer in view.peers().values().filter(|peer| peer.profile.is_stuck) {
        let problem =
            "it is stuck, probably because its disk hangs; the other nodes have taken over".to_owned();
        observe(NODE_STUCK, peer.id.as_str(), problem, STUCK_ADVICE);
    }

    for clone in view.clones() {
        let problem =
            format!("it runs twice, also at {}: its data directory was copied or cloned", clone.address);
        let fix = "sudo systemctl stop grapevine # on the copy; keep its data directory";
        observe("cloned_node", clone.id.as_str(), problem, fix);
    }

    let is_joining =
        |peer: &&Peer| peer.profile.state == State::Joining && view.ring().member(&peer.id).is_none();
    let nodes =
        view.ring().members().len() + missing.len() + view.peers().values().filter(is_joining).count();
    let factor = cluster.replication_factor();
    if nodes < factor && cluster.waiting().is_none() {
        let problem = format!(
            "each line has only {nodes} of the {factor} replicas that `cluster.replication_factor` asks for"
        );
        let fix =
            "grapevine cluster invite # to add a node; or lower cluster.replication_factor on all nodes";
        observe("too_few_nodes", me, problem, fix);
    }
    found
}
