//! The state of the nodes themselves: their open problems, their disks and workers, and gaps in the cluster.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::disk::Watermark;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::workers::Workers;
use grapevine_base::workers::worker::State as WorkerState;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{CallError, Handler, Reply, Request, Served};
use tokio::time::{Instant, sleep};

use super::{CALL_TIMEOUT, Finding, host_name};
use crate::Cluster;
use crate::rpc::capabilities::lacks_method;
use crate::rpc::methods;
use crate::rpc::typed::Rpc;

/// Problems of one kind that are listed for each node; the others are counted.
const LISTED_MAX: usize = 5;
const FORGOTTEN_NODE: &str = "forgotten_node";
const ADDRESS_CHANGED: &str = "address_changed";
const KEY_REJECTED: &str = "cluster_key_rejected";
const UNFINISHED_ROTATION: &str = "unfinished_key_rotation";
/// How often forgotten nodes and the state of the key are copied to the list of problems, and so to the metric.
const FORGOTTEN_INTERVAL: Duration = Duration::from_secs(5);

/// The kinds of problems that all nodes of a cluster or a hub report alike, besides those of hosts.
const SHARED_KINDS: [&str; 6] =
    [FORGOTTEN_NODE, "differing_setting", "site_offline", "site_lagging", "site_clock", "site_duplicate"];
const PROBLEMS: Rpc<(), Vec<Problem>> = Rpc::new(methods::PROBLEMS);
const TYPED_PROBLEMS: Rpc<(), Vec<TypedProblem>> = Rpc::new(methods::TYPED_PROBLEMS);

/// A problem with its kind and its subject. Release 0.2.0 sends neither, so they are empty then.
#[derive(Debug, bincode::Encode, bincode::Decode)]
struct TypedProblem {
    kind: String,
    subject: String,
    problem: Problem,
}

impl TypedProblem {
    fn new(kind: &str, subject: &str, problem: Problem) -> Self {
        TypedProblem { kind: kind.to_owned(), subject: subject.to_owned(), problem }
    }

    fn repeats(&self, earlier: &TypedProblem) -> bool {
        (SHARED_KINDS.contains(&earlier.kind.as_str()) || earlier.kind.starts_with("host_"))
            && match self.kind.is_empty() {
                true => self.problem.fix == earlier.problem.fix,
                false => (&self.kind, &self.subject) == (&earlier.kind, &earlier.subject),
            }
    }
}

/// Collects the problems of one node.
#[derive(Clone)]
pub struct Checkup {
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
    pub async fn findings(&self, cluster: Option<&Cluster>) -> Vec<Finding> {
        let Some(cluster) = cluster else { return of_node(&host_name(), &self.problems()) };
        self.report_membership(cluster);
        let mut listed = self.problems();
        let mut found = of_node(cluster.me().as_str(), &listed);
        let view = cluster.view();
        // Nodes that are down are reported when they are asked for their facts.
        let others = view.peers().values().filter(|peer| peer.live && peer.id != *cluster.me());
        let others = others.filter(|peer| peer.profile.state != State::Left);
        for (peer, response) in
            TYPED_PROBLEMS.call_each(cluster.peers(), others.collect(), &(), CALL_TIMEOUT).await
        {
            let response = match response {
                Err(error) if lacks_method(&error) => untyped_problems(cluster, peer).await,
                response => response,
            };
            let mut problems = response.unwrap_or_else(|error| {
                let description = format!("failed to get its list of problems: {error}");
                vec![TypedProblem::new(
                    "unreachable",
                    "",
                    Problem { description, fix: "journalctl -n 20 -u grapevine".to_owned() },
                )]
            });
            problems.retain(|problem| !listed.iter().any(|earlier| problem.repeats(earlier)));
            found.extend(of_node(peer.id.as_str(), &problems));
            listed.extend(problems);
        }
        found.extend(of_cluster(cluster));
        found
    }

    /// Keeps the forgotten nodes and the state of the key in the list of problems until the cluster is dropped.
    pub async fn watch_forgotten(self, cluster: std::sync::Weak<Cluster>) {
        while cluster.upgrade().map(|cluster| self.report_membership(&cluster)).is_some() {
            sleep(FORGOTTEN_INTERVAL).await;
        }
    }

    fn report_membership(&self, cluster: &Cluster) {
        self.report_forgotten(cluster);
        self.metrics.problems.replace(
            ADDRESS_CHANGED,
            cluster.address_problem().into_iter().map(|problem| (String::new(), problem)),
        );
        let fix =
            "grapevine cluster join TOKEN # with a token from `grapevine cluster invite` on another node";
        let rejection = cluster.key_rejection();
        if self.report_if(KEY_REJECTED, rejection.clone(), fix) {
            tracing::error!("{}: run {fix}", rejection.unwrap_or_default());
        }
        let unfinished = "a key rotation has not completed, so the old cluster key is still valid";
        let fix =
            "grapevine cluster rotate-key # or, if `grapevine cluster revoke` failed, that command again";
        self.report_if(UNFINISHED_ROTATION, cluster.is_rotating_key().then(|| unfinished.to_owned()), fix);
    }

    /// Opens or closes the only problem of a kind. Returns true if it is new.
    fn report_if(&self, kind: &'static str, description: Option<String>, fix: &str) -> bool {
        let problems = &self.metrics.problems;
        if description.is_none() && problems.find(kind, "").is_some() {
            problems.clear(kind, "");
        }
        description.is_some_and(|description| {
            problems.report(kind, "", Problem { description, fix: fix.to_owned() })
        })
    }

    /// Updates the list of problems with the nodes that are forgotten now.
    pub fn report_forgotten(&self, cluster: &Cluster) {
        let problems = cluster.forgotten().into_iter().map(|name| {
            let description =
                format!("node `{name}` was down for so long that it was forgotten and removed from the ring");
            (
                name.to_string(),
                Problem {
                    description,
                    fix: format!("grapevine cluster forget {name} # if it will not return"),
                },
            )
        });
        self.metrics.problems.replace(FORGOTTEN_NODE, problems);
    }

    fn problems(&self) -> Vec<TypedProblem> {
        let mut all = Vec::new();
        for (kind, problems) in self.metrics.problems.all() {
            let mut problems = problems.into_iter();
            all.extend(
                problems
                    .by_ref()
                    .take(LISTED_MAX)
                    .map(|(subject, problem)| TypedProblem::new(kind, &subject, problem)),
            );
            let description = format!("there are {} more problems of the kind `{kind}`", problems.len());
            all.extend(
                problems
                    .next()
                    .map(|(_, first)| TypedProblem::new(kind, "", Problem { description, ..first })),
            );
        }
        let mut add = |description: String, fix: &str| {
            all.push(TypedProblem::new("node_state", "", Problem { description, fix: fix.to_owned() }))
        };
        if self.metrics.disk_watermark.get() >= Watermark::Refuse as i64 {
            let percent = self.metrics.disk_used.get() * 100.0;
            let description =
                format!("pushes are rejected for lack of disk space; the disk is {percent:.0}% full");
            add(description, "grapevine capacity # then free disk space or shorten retention");
        }
        if let missing @ 1.. = self.metrics.missing_packs.get() - (self.accepted_missing_packs)() as i64 {
            add(format!("{missing} packs are missing from the chunk store"), "grapevine help backup");
        }
        for worker in self.workers.list() {
            let (name, report) = (worker.name, worker.report());
            if report.paused {
                add(format!("the worker `{name}` is paused"), &format!("grapevine workers resume {name}"));
            } else if let (WorkerState::Failed, Some(error)) = (report.state, report.last_error)
                && !worker.tolerates_failures()
            {
                add(format!("the worker `{name}` failed: {error}"), &format!("grapevine workers run {name}"));
            }
        }
        all
    }
}

/// Handles the methods `PROBLEMS` and `TYPED_PROBLEMS`.
impl Handler for Checkup {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        if request.method == methods::TYPED_PROBLEMS {
            return TYPED_PROBLEMS.serve(request, reply, move |()| async move { Ok(self.problems()) });
        }
        PROBLEMS.serve(request, reply, move |()| async move {
            Ok(self.problems().into_iter().map(|typed| typed.problem).collect())
        })
    }
}

async fn untyped_problems(cluster: &Cluster, peer: &Peer) -> Result<Vec<TypedProblem>, CallError> {
    match PROBLEMS.call(cluster.peers(), peer.address, &(), Instant::now() + CALL_TIMEOUT).await {
        // Releases before 0.2.0 keep no list.
        Err(error) if lacks_method(&error) => Ok(Vec::new()),
        problems => Ok(problems?.into_iter().map(|problem| TypedProblem::new("", "", problem)).collect()),
    }
}

fn of_node(node: &str, problems: &[TypedProblem]) -> Vec<Finding> {
    let finding =
        |Problem { description, fix }| Finding { node: node.to_owned(), problem: description, mend: fix };
    problems.iter().map(|typed| finding(typed.problem.clone())).collect()
}

/// Nodes that are missing or run twice, and too few nodes for the replication factor.
fn of_cluster(cluster: &Cluster) -> Vec<Finding> {
    let view = cluster.view();
    let mut found = Vec::new();
    let mut add = |node: &str, problem: String, fix: &str| {
        found.push(Finding { node: node.to_owned(), problem, mend: fix.to_owned() });
    };
    let me = cluster.me().as_str();
    if let Some(reason) = cluster.waiting() {
        add(me, reason, "grapevine ring");
    }
    let missing: Vec<_> = cluster.unheard().into_iter().filter(|name| view.peer(name).is_none()).collect();
    for name in &missing {
        let problem = format!("this node is missing: it has not been seen since `{me}` started");
        let fix = "sudo systemctl start grapevine # and check its address and firewall; an MTU below 1280 can \
                   also be the cause";
        add(name.as_str(), problem, fix);
    }
    for clone in view.clones() {
        let problem =
            format!("it runs twice, also at {}: its data directory was copied or cloned", clone.address);
        add(clone.id.as_str(), problem, "sudo systemctl stop grapevine # on the copy");
    }
    let (nodes, factor) = (view.ring().members().len() + missing.len(), cluster.replication_factor());
    if nodes < factor {
        add(
            me,
            format!(
                "each line has only {nodes} of the {factor} replicas that `cluster.replication_factor` asks for"
            ),
            "grapevine cluster invite # to add a node; or lower cluster.replication_factor on all nodes",
        );
    }
    found
}
