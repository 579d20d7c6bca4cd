//! The state of the nodes themselves: their open problems, their disks and workers, and gaps in the cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grapevine_base::disk::Watermark;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::workers::Workers;
use grapevine_base::workers::worker::State as WorkerState;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use tokio::time::{Instant, sleep};

use super::{CALL_TIMEOUT, CALLS_MAX, Finding, host_name};
use crate::Cluster;
use crate::rpc::capabilities::lacks_method;
use crate::rpc::{message, methods};

/// Problems of one kind that are listed for each node; the others are counted.
const LISTED_MAX: usize = 5;
const FORGOTTEN_NODE: &str = "forgotten_node";
const KEY_REJECTED: &str = "cluster_key_rejected";
const UNFINISHED_ROTATION: &str = "unfinished_key_rotation";
/// How often forgotten nodes and the state of the key are copied to the list of problems, and so to the metric.
const FORGOTTEN_INTERVAL: Duration = Duration::from_secs(5);

/// Collects the problems of one node.
#[derive(Clone, Debug)]
pub struct Checkup {
    pub metrics: Arc<Metrics>,
    pub workers: Arc<Workers>,
}

impl Checkup {
    /// The problems of all nodes and of the cluster as a whole.
    pub async fn findings(&self, cluster: Option<&Cluster>) -> Vec<Finding> {
        let Some(cluster) = cluster else { return of_node(&host_name(), self.problems()) };
        self.report_membership(cluster);
        let mut found = of_node(cluster.me().as_str(), self.problems());
        let view = cluster.view();
        // Nodes that are down are reported when they are asked for their facts.
        let others = view.peers().values().filter(|peer| peer.live && peer.id != *cluster.me());
        let others = others.filter(|peer| peer.profile.state != State::Left);
        let calls: Vec<_> = others.map(|peer| request_findings(cluster, peer)).collect();
        for finding in stream::iter(calls).buffered(CALLS_MAX).concat().await {
            // Every node reports the same forgotten nodes, and every node of a hub the same sites.
            let is_shared = finding.mend.contains(DISMISS)
                || finding.mend.starts_with(ALIGN_SETTING)
                || HUB_FIXES.iter().any(|fix| finding.mend.starts_with(fix));
            let is_repeated = is_shared && found.iter().any(|known| known.mend == finding.mend);
            found.extend((!is_repeated).then_some(finding));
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
                Problem { description, fix: format!("{DISMISS} {name} # if it will not return") },
            )
        });
        self.metrics.problems.replace(FORGOTTEN_NODE, problems);
    }

    fn problems(&self) -> Vec<Problem> {
        let mut all = Vec::new();
        for (kind, mut problems) in self.metrics.problems.by_kind() {
            let more = problems.split_off(problems.len().min(LISTED_MAX));
            all.extend(problems);
            all.extend(more.first().map(|first| Problem {
                description: format!("there are {} more problems of the kind `{kind}`", more.len()),
                fix: first.fix.clone(),
            }));
        }
        let mut add = |description: String, fix: &str| all.push(Problem { description, fix: fix.to_owned() });
        if self.metrics.disk_watermark.get() >= Watermark::Refuse as i64 {
            let percent = self.metrics.disk_used.get() * 100.0;
            let description =
                format!("pushes are rejected for lack of disk space; the disk is {percent:.0}% full");
            add(description, "grapevine capacity # then free disk space or shorten retention");
        }
        if let missing @ 1.. = self.metrics.missing_packs.get() {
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

/// Begins the fix for a setting that differs, which every node reports.
pub const ALIGN_SETTING: &str = "grapevine config # on each node; give all the same";
const DISMISS: &str = "grapevine cluster forget";
const HUB_FIXES: [&str; 3] = ["grapevine site invite", "grapevine site list", "grapevine site revoke"];

/// Handles the method `PROBLEMS`.
impl Handler for Checkup {
    fn serve<'a>(&'a self, _: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move { Ok(reply.send(message::encode(&self.problems())?).await?) })
    }
}

async fn request_findings(cluster: &Cluster, peer: &Peer) -> Vec<Finding> {
    let response = cluster
        .peers()
        .call(peer.address, methods::PROBLEMS, Bytes::new(), Instant::now() + CALL_TIMEOUT)
        .await;
    let problems = match response {
        Ok(response) => message::decode(&response).map_err(|error| error.to_string()),
        // An earlier release keeps no list.
        Err(error) if lacks_method(&error) => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    };
    let problems = problems.unwrap_or_else(|error| {
        let description = format!("failed to get its list of problems: {error}");
        vec![Problem { description, fix: "journalctl -n 20 -u grapevine".to_owned() }]
    });
    of_node(peer.id.as_str(), problems)
}

fn of_node(node: &str, problems: Vec<Problem>) -> Vec<Finding> {
    let finding =
        |Problem { description, fix }| Finding { node: node.to_owned(), problem: description, mend: fix };
    problems.into_iter().map(finding).collect()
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
        add(name.as_str(), problem, "sudo systemctl start grapevine # and check its address and firewall");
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
