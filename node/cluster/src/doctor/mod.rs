//! Diagnoses common misconfigurations of the nodes' hosts. All nodes are queried concurrently, and each
//! problem is reported with a command that fixes it.
//!
//! `check_nodes` evaluates the facts; the rest of the module collects them.

pub mod causes;
pub mod certificate;
pub mod checkup;
mod encryption;
pub mod facts;
pub mod outage;
#[cfg(test)]
mod reference;
pub mod survey;

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::shell::quote;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{CallError, Handler, Reply, Request, Served};
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::ChunkStore;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use self::causes::Observation;
use self::certificate::{Expiring, NOTICE_MAX};
use self::facts::Facts;
use crate::Cluster;
use crate::rpc::capabilities::{is_too_old, release};
use crate::rpc::methods;
use crate::rpc::typed::Rpc;

const FACTS: Rpc<String, Facts> = Rpc::new(methods::FACTS);

/// The timeout for a node's response. Its chunk store may be slow to report a missing object.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of concurrent requests.
const CALLS_MAX: usize = 32;
/// The maximum clock offset from the median. Lines from two hosts are only ordered as well as their clocks
/// agree.
const CLOCK_SKEW_MAX: i64 = 5_000_000_000;
/// The minimum limit of open files. A node needs one per index day, per pack being read and per connection.
const OPEN_FILES_MIN: u64 = 4096;

/// A problem and its fix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the node or of this host.
    pub node: String,
    /// The description of the problem.
    pub problem: String,
    /// The command that fixes it, to be run on that node's host.
    pub mend: String,
}

impl Finding {
    pub fn new(node: &str, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Finding { node: node.to_owned(), problem: problem.into(), mend: fix.into() }
    }
}

/// A node, as seen by the node that runs the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Its name.
    pub name: String,
    /// Its peer address, or an empty string for a standalone node.
    pub address: String,
    /// The version of its software.
    pub build: String,
    /// Its facts and its clock offset in nanoseconds, or why it did not respond. `None` if it has rejected
    /// the request, as it does while it starts.
    pub told: Result<Option<(Facts, i64)>, String>,
}

/// Collects the facts of the local host and requests those of the other nodes.
#[derive(Clone, Debug)]
pub struct Doctor {
    /// The clock, name resolution and the data directory.
    pub env: Env,
    /// The node's configuration.
    pub config: Arc<Config>,
    /// Its chunk store.
    pub store: ChunkStore,
}

impl Handler for Doctor {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        FACTS.serve(request, reply, move |marker| async move {
            Ok(facts::facts(&self.env, &self.config, &self.store, &marker).await)
        })
    }
}

impl Doctor {
    /// Checks all nodes of a cluster, or a standalone node.
    #[compile_once]
    pub async fn observations(&self, cluster: Option<&Cluster>) -> Vec<Observation> {
        let probe = match self.config.server.chunk_store.is_empty() {
            true => Ok(String::new()),
            false => self.write_probe_object(&self.store).await,
        };
        let marker = probe.clone().unwrap_or_default();
        let own = facts::facts(&self.env, &self.config, &self.store, &marker).await;
        let build = self.env.version.to_owned();
        let (name, address) = match cluster {
            Some(cluster) => (cluster.me().to_string(), cluster.address().to_string()),
            None => (host_name(), String::new()),
        };
        let unencrypted = self.check_encryption(&name, &marker).await;
        let mut seen = vec![Seen { name, address, build, told: Ok(Some((own, 0))) }];
        if let Some(cluster) = cluster {
            let view = cluster.view();
            let others = view.peers().values().filter(|peer| peer.id != *cluster.me());
            let others = others.filter(|peer| peer.profile.state != State::Left);
            // Collected first: the borrow checker does not follow closures through a stream that is awaited.
            let calls: Vec<_> = others.map(|peer| self.inspect_peer(cluster, peer, &marker)).collect();
            seen.extend(stream::iter(calls).buffered(CALLS_MAX).collect::<Vec<_>>().await);
        }
        delete_probe_object(&self.store, &marker).await;

        let mut found = check_nodes(&seen, self.env.clock.now() / 1_000_000_000);
        found.extend(unusable_stores(&seen, &probe));
        found.extend(unencrypted);
        if seen[1..].iter().all(|peer| peer.told.is_err()) {
            found.extend(cluster.and_then(isolation));
        }
        found
    }

    /// Writes a probe object to a store and returns its key, which is empty if the node's disk is full. The error says
    /// why the store has failed.
    async fn write_probe_object(&self, store: &ChunkStore) -> Result<String, String> {
        let key = format!("trial-{:x}", self.env.clock.now());
        let path = self.env.data_dir.join(&key);
        let (file, text) = (
            path.clone(),
            "Written by `grapevine doctor` to check that all nodes share this store. It is safe to \
             delete.\n",
        );
        let written = self.env.exec.run(Lane::Disk, move || std::fs::write(file, text)).await;
        let put = match written {
            Ok(()) => match timeout(facts::STORE_TIMEOUT, store.put_file(&key, &path)).await {
                Ok(put) => put.map(|()| key.clone()).map_err(|error| error.reason()),
                Err(_) => Err("it does not respond".to_owned()),
            },
            // A full disk has its own finding.
            Err(_) => Ok(String::new()),
        };
        self.env.exec.run(Lane::Disk, move || drop(std::fs::remove_file(path))).await;
        put
    }

    async fn inspect_peer(&self, cluster: &Cluster, peer: &Peer, marker: &str) -> Seen {
        Seen {
            name: peer.id.to_string(),
            address: peer.address.to_string(),
            build: peer.profile.build.clone(),
            told: self.told(cluster, peer, marker).await,
        }
    }

    async fn told(
        &self,
        cluster: &Cluster,
        peer: &Peer,
        marker: &str,
    ) -> Result<Option<(Facts, i64)>, String> {
        let sent = self.env.clock.now();
        let until = Instant::now() + CALL_TIMEOUT;
        let facts = match FACTS.call(cluster.peers(), peer.address, &marker.to_owned(), until).await {
            Err(CallError::Refused { .. }) => return Ok(None),
            answer => answer.map_err(|error| error.to_string())?,
        };
        let received = self.env.clock.now();
        // The peer read its clock between `sent` and `received`. Only the offset beyond that interval is certain.
        let ahead = facts.now.saturating_sub(received).max(0);
        let behind = facts.now.saturating_sub(sent).min(0);
        Ok(Some((facts, ahead.saturating_add(behind))))
    }
}

#[expect(clippy::disallowed_methods, reason = "a marker is not a pack")]
async fn delete_probe_object(store: &ChunkStore, key: &str) {
    if !key.is_empty()
        && let Err(error) = store.delete(key).await
    {
        tracing::warn!(%error, "failed to delete the probe object from the store");
    }
}

/// The problem of a node to which no other one responds. If several are absent, the cause is more likely on this side.
fn isolation(cluster: &Cluster) -> Option<Observation> {
    let others = cluster.roster().iter().filter(|node| *node != cluster.me()).count();
    let problem = format!("it reaches none of the {others} other nodes: it is cut off, or they are all down");
    let network = network_advice(&cluster.address().to_string());
    let fix = format!("grapevine ring # then start the other nodes; {network}");

    (others > 1)
        .then(|| Observation::new("isolated_node", "", Finding::new(cluster.me().as_str(), problem, fix)))
}

fn node_down(name: &str, address: &str, error: &str) -> Observation {
    let problem = format!("it does not respond at {address} (UDP): {error}");

    Observation::new("node_down", name, Finding::new(name, problem, restart_advice(name, address)))
}

fn restart_advice(node: &str, address: &str) -> String {
    let network = network_advice(address);

    format!(
        "sudo systemctl restart grapevine # on {node}; {network}; only if its disk is lost: grapevine replace {node}"
    )
}

fn network_advice(address: &str) -> String {
    let port = address.rsplit(':').next().unwrap_or_default();

    format!("otherwise check the network: `--advertise`, UDP port {port}, and an MTU of at least 1280")
}

/// The name of a standalone node in findings.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The problems of these nodes at `now`, in seconds since 1970.
fn check_nodes(members: &[Seen], now: i64) -> Vec<Observation> {
    let mut found = Vec::new();
    let clock = median_clock_offset(members);
    let newest = members.iter().filter_map(|member| release(&member.build)).max();
    let is_local = |member: &Seen| member.address.starts_with("127.") || member.address.starts_with("[::1]");
    let is_spread = members.iter().any(|member| !member.address.is_empty() && !is_local(member));
    for member in members {
        let Seen { name, address, build, told } = member;
        let mut observe = |kind: &str, subject: &str, problem: String, fix: &str| {
            found.push(Observation::new(kind, subject, Finding::new(name, problem, fix)));
        };

        // Only adjacent releases work together. This node does not know which one precedes a later major release.
        if let Some(((major, minor), own)) = newest.zip(release(build))
            && (is_too_old(build) || (own.0, own.1.saturating_add(1)) < (major, minor) && minor > 0)
        {
            let problem =
                format!("it runs version {build}, which is too old for the nodes that run {major}.{minor}");
            observe("old_version", "", problem, "sudo apt install --only-upgrade grapevine");
        }

        if is_spread && is_local(member) {
            let problem =
                format!("it advertises the loopback address {address}, which other hosts cannot reach");
            let fix = "echo GRAPEVINE_CLUSTER_ADVERTISE=$(hostname -I | cut -d ' ' -f 1) | sudo tee -a \
                       /etc/grapevine/environment && sudo systemctl restart grapevine";
            observe("loopback_address", "", problem, fix);
        }

        match told {
            Ok(Some((facts, ahead))) => check_host(facts, ahead.saturating_sub(clock), now, &mut observe),
            Ok(None) => {}
            Err(error) => found.push(node_down(name, address, error)),
        }
    }
    found.extend(check_stores(members));
    found
}

/// The median clock offset relative to the local node.
fn median_clock_offset(members: &[Seen]) -> i64 {
    let told = members.iter().filter_map(|member| member.told.as_ref().ok()?.as_ref());
    let mut clocks: Vec<i64> = told.map(|(_, ahead)| *ahead).collect();
    clocks.sort_unstable();
    clocks.get(clocks.len().saturating_sub(1) / 2).copied().unwrap_or_default()
}

fn check_host(facts: &Facts, ahead: i64, now: i64, observe: &mut impl FnMut(&str, &str, String, &str)) {
    if ahead.abs() > CLOCK_SKEW_MAX {
        let way = if ahead > 0 { "ahead of" } else { "behind" };
        let problem = format!("its clock is {} s {way} the others", ahead.unsigned_abs() / 1_000_000_000);
        observe("clock_skew", "", problem, "sudo timedatectl set-ntp true");
    }

    if let Some((name, why)) = &facts.disk {
        let fix =
            "grapevine config | grep data_dir # stop the node, copy it to a local disk, and set that path";
        observe("unsuitable_disk", "", format!("its data directory is on {name}: {why}"), fix);
    }

    if let Some(ends) = facts.certificate_ends.filter(|ends| ends.saturating_sub(now) < NOTICE_MAX) {
        let certificate = Expiring { authority: None, ends };
        observe("certificate_expiry", "", certificate.description(now), certificate.fix());
    }

    if let limit @ ..OPEN_FILES_MIN = facts.open_files {
        let problem = format!("its limit of open files is {limit}, but it needs {OPEN_FILES_MIN}");
        let fix = "printf '[Service]\\nLimitNOFILE=65536\\n' | sudo SYSTEMD_EDITOR=tee systemctl edit grapevine && \
                   sudo systemctl restart grapevine";
        observe("few_open_files", "", problem, fix);
    }

    for (key, name) in &facts.unknown_names {
        let problem = format!("the host name `{name}` in `{key}` cannot be resolved");
        observe("unresolved_name", name, problem, &format!("getent hosts {name}"));
    }
}

/// Reports the nodes that have failed to write or to look up the probe object. The first node has written it.
fn unusable_stores(members: &[Seen], probe: &Result<String, String>) -> Vec<Observation> {
    let finding = |(position, member): (usize, &Seen)| {
        let (facts, _) = member.told.as_ref().ok()?.as_ref()?;
        let reason = match probe {
            Err(reason) if position == 0 => reason.as_str(),
            Ok(key) if !key.is_empty() && facts.finds.is_none() => "a lookup has failed or timed out",
            _ => return None,
        };

        let problem = format!("its chunk store `{}` cannot be used: {reason}", facts.store);
        let finding = Finding::new(&member.name, problem, store_advice(&facts.store));
        Some(Observation::new("chunk_store_unavailable", &facts.store, finding))
    };

    members.iter().enumerate().filter_map(finding).collect()
}

/// The command that helps with a store that cannot be used.
pub fn store_advice(store: &str) -> String {
    let path = store.trim_start_matches("file://");

    match path.contains("://") {
        true => "grapevine config check # then make the store reachable, or correct its settings".to_owned(),
        false => format!("findmnt -T {} # then mount the store, and make it writable", quote(path)),
    }
}

/// Reports the nodes that do not use the same chunk store as the others.
fn check_stores(members: &[Seen]) -> Vec<Observation> {
    let told = || members.iter().filter_map(|member| Some((member, &member.told.as_ref().ok()?.as_ref()?.0)));
    let Some((_, first)) = told().find(|(_, facts)| !facts.store.is_empty()) else { return Vec::new() };
    let finding = |(member, facts): (&Seen, &Facts)| {
        let problem = match (facts.store.as_str(), facts.finds) {
            ("", _) => {
                format!("it stores its packs locally, but other nodes use the chunk store `{}`", first.store)
            }
            (store, Some(false)) => {
                format!("its chunk store `{store}` is not the same storage that the queried node uses")
            }
            _ => return None,
        };
        let finding = Finding::new(&member.name, problem, store_advice(&first.store));
        Some(Observation::new("store_differs", &facts.store, finding))
    };
    told().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::facts::Facts;
    use super::{Finding, Seen, check_nodes};

    const NOW: i64 = 1_800_000_000;
    const SECOND: i64 = 1_000_000_000;

    fn well() -> Facts {
        Facts { open_files: 65536, store: "/srv/logs".to_owned(), finds: Some(true), ..Facts::default() }
    }

    fn member(name: &str, build: &str, facts: Facts, ahead: i64) -> Seen {
        let (name, address) = (name.to_owned(), format!("10.0.0.{}:3101", name.len()));
        Seen { name, address, build: build.to_owned(), told: Ok(Some((facts, ahead * SECOND))) }
    }

    fn check(members: &[Seen], expected: &[(&str, &str)]) {
        let found = Vec::from_iter(check_nodes(members, NOW).into_iter().map(|one| one.finding));
        let is_so = |(Finding { node, problem, mend }, (name, part)): (&Finding, &(&str, &str))| {
            node == name && problem.contains(part) && !mend.is_empty()
        };
        assert!(found.len() == expected.len() && found.iter().zip(expected).all(is_so), "{found:#?}");
    }

    #[test]
    fn healthy_nodes_have_no_findings() {
        check(
            &[
                member("a", "1.4.0", well(), 0),
                member("bb", "1.5.2", well(), 1),
                member("ccc", "1.4.1", well(), -1),
            ],
            &[],
        );
        check(
            &[Seen {
                address: String::new(),
                ..member("alone", "1.0.0", Facts { store: String::new(), ..well() }, 0)
            }],
            &[],
        );
    }

    #[test]
    fn each_problem_is_attributed_to_its_node() {
        let odd = Facts {
            open_files: 1024,
            disk: Some(("tmpfs".to_owned(), "gone".to_owned())),
            certificate_ends: Some(NOW + 9 * 86_400),
            unknown_names: vec![("s3.endpoint".to_owned(), "minoi".to_owned())],
            finds: Some(false),
            ..well()
        };
        let ended = Facts { certificate_ends: Some(NOW - 1), store: String::new(), ..well() };
        let mut lost = member("dddd", "1.5.0", well(), 0);
        lost.told = Err("no answer".to_owned());
        let mut shy = member("eeeee", "1.5.0", well(), 0);
        (shy.told, shy.address) = (Ok(None), "127.0.0.1:3101".to_owned());
        check(
            &[
                member("a", "1.5.0", well(), 0),
                member("bb", "1.3.9", odd, 0),
                member("ccc", "1.7.0", ended, 0),
                lost,
                shy,
            ],
            &[
                ("a", "too old"),
                ("bb", "too old"),
                ("bb", "tmpfs"),
                ("bb", "expires in 9 days"),
                ("bb", "limit of open files is 1024"),
                ("bb", "`minoi`"),
                ("ccc", "certificate has expired"),
                ("dddd", "too old"),
                ("dddd", "does not respond at 10.0.0.4:3101"),
                ("eeeee", "too old"),
                ("eeeee", "loopback address"),
                ("bb", "not the same storage"),
                ("ccc", "stores its packs locally"),
            ],
        );
    }

    #[test]
    fn the_first_release_of_a_major_version_works_with_the_last_before_it() {
        let members = |old: &str, new: &str| [member("a", old, well(), 0), member("bb", new, well(), 0)];

        check(&members("1.9.3", "2.0.1"), &[]);
        check(&members("1.9.3", "2.1.0"), &[("a", "too old")]);
        check(&members("0.6.0", "1.0.0"), &[("a", "too old")]);
    }

    #[test]
    fn clock_skew_is_attributed_to_the_minority() {
        let members = |clocks: [i64; 3]| {
            let names = ["a", "bb", "ccc"];
            std::array::from_fn::<_, 3, _>(|i| member(names[i], "1.0.0", well(), clocks[i]))
        };
        check(&members([0, 0, 31]), &[("ccc", "31 s ahead of the others")]);
        // The node that runs the check is the one with the wrong clock.
        check(&members([0, 60, 60]), &[("a", "60 s behind the others")]);
    }
}
