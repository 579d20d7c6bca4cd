//! `grapevine upgrade status`: shows which node to upgrade next, or why the upgrade has to wait.
//!
//! Nodes are upgraded one at a time, and only while all nodes are active and have all their data. Each line
//! then keeps its replicas, and no push is rejected.

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use grapevine_cluster::reporting::report::{MemberReport, Report};
use serde::{Deserialize, Serialize};

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::print;

/// Arguments of `grapevine upgrade`.
#[derive(Debug, Args)]
pub(crate) struct UpgradeArgs {
    #[command(subcommand)]
    command: UpgradeCommand,
}

/// The subcommands of `grapevine upgrade`.
#[derive(Debug, Subcommand)]
enum UpgradeCommand {
    /// Show the node to upgrade next, or why the upgrade has to wait.
    Status {
        #[command(flatten)]
        client: ClientArgs,
        /// Print the status as JSON.
        #[arg(long)]
        json: bool,
    },
}

/// The progress of an upgrade.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Progress {
    /// The target version: the newest among the nodes and this binary.
    version: String,
    /// The nodes that run it.
    done: Vec<String>,
    /// The remaining nodes, in upgrade order.
    left: Vec<String>,
    /// Why the upgrade has to wait. It is empty if the next node can be upgraded.
    waits_for: Vec<String>,
}

impl Progress {
    /// Adds the members whose versions the queried node does not know yet.
    fn with_unseen(mut self, names: Vec<String>) -> Self {
        self.waits_for.extend(names.iter().map(|name| format!("{name} is unreachable")));
        self.left.extend(names);
        self
    }
}

/// The response of `GET /ring`.
#[derive(Deserialize)]
struct Ring {
    #[serde(flatten)]
    report: Report,
    #[serde(default)]
    unseen_members: Vec<String>,
}

/// Runs `grapevine upgrade`. Exits with code 5 while the upgrade has to wait.
///
/// # Errors
/// The node is unreachable or is not in a cluster.
pub(crate) async fn run(args: UpgradeArgs) -> Result<Exit> {
    let UpgradeCommand::Status { client, json } = args.command;
    let client = Client::new(&client)?;
    let Ring { report, unseen_members } = client.get("/ring", &[("format", "json".to_owned())]).await?;
    let progress = progress(&report, env!("CARGO_PKG_VERSION")).with_unseen(unseen_members);
    print(match json {
        true => serde_json::to_string_pretty(&progress).context("write JSON")? + "\n",
        false => told(&progress),
    })?;
    Ok(if progress.left.is_empty() || progress.waits_for.is_empty() { Exit::Done } else { Exit::Incomplete })
}

fn progress(report: &Report, own: &str) -> Progress {
    let members: Vec<&MemberReport> = report.members.iter().filter(|member| member.state != "left").collect();
    let builds = members.iter().map(|member| member.build.as_str()).chain([own]);
    let version = builds.max_by_key(|build| order(build)).unwrap_or(own).to_owned();
    let (done, mut left): (Vec<&MemberReport>, Vec<_>) =
        members.iter().copied().partition(|member| order(&member.build) == order(&version));
    // The queried node is upgraded last, because it is the one that users are watching.
    left.sort_by_key(|member| (member.name == report.node, &member.name));
    let mut waits_for: Vec<String> = members.iter().filter_map(|member| unrest(member)).collect();
    waits_for
        .extend(report.disagreements.iter().map(|other| format!("{} sees a different ring", other.name)));
    let names = |members: Vec<&MemberReport>| members.into_iter().map(|member| member.name.clone()).collect();
    Progress { version, done: names(done), left: names(left), waits_for }
}

/// Why this node's state blocks the upgrade, if it does.
fn unrest(member: &MemberReport) -> Option<String> {
    let name = &member.name;
    if !member.live {
        return Some(format!("{name} is unreachable"));
    }
    if member.state != "active" {
        return Some(format!("{name} is {}", member.state));
    }
    match &member.load {
        None => Some(format!("{name} has not reported whether it has all its data")),
        Some(load) if !load.transfer.is_done() => Some(format!("{name} is still receiving its data")),
        Some(_) => None,
    }
}

/// A sort key for versions. A release sorts after its release candidates.
fn order(build: &str) -> (Vec<u64>, bool, String) {
    let (numbers, candidate) = build.split_once('-').unwrap_or((build, ""));
    let numbers = numbers.split('.').map(|number| number.parse().unwrap_or_default());
    (numbers.collect(), candidate.is_empty(), candidate.to_owned())
}

fn told(progress: &Progress) -> String {
    let Progress { version, done, left, waits_for } = progress;
    let Some(next) = left.first() else { return format!("all nodes run {version}\n") };
    let mut text = format!("{} of {} nodes run {version}\n", done.len(), done.len() + left.len());
    if waits_for.is_empty() {
        text += &format!("next: {next}\n    sudo apt install --only-upgrade grapevine\n");
    } else {
        text += &format!("{next} has to wait:\n");
        waits_for.iter().for_each(|reason| text += &format!("    {reason}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use grapevine_cluster::reporting::status::{Load, Transfer};

    use super::{MemberReport, Progress, Report, order, progress, told};

    fn member(name: &str, build: &str) -> MemberReport {
        MemberReport {
            name: name.to_owned(),
            state: "active".to_owned(),
            live: true,
            zone: String::new(),
            weight: 100,
            address: String::new(),
            incarnation: 1,
            build: build.to_owned(),
            tokens: 1,
            owned: 1.0,
            fair: 1.0,
            primary: 1.0,
            load: Some(Load::default()),
            error: None,
        }
    }

    fn of(members: Vec<MemberReport>) -> Progress {
        let report = Report {
            cluster: "c".to_owned(),
            node: "a".to_owned(),
            replication_factor: 3,
            write_acks: 2,
            ring_hash: String::new(),
            members,
            missing_nodes: Vec::new(),
            disagreements: Vec::new(),
        };
        progress(&report, "1.4.0")
    }

    #[test]
    fn one_goes_after_the_other_and_the_one_that_is_asked_last() {
        let found = of(vec![member("a", "1.3.0"), member("b", "1.4.0"), member("c", "1.3.0")]);
        assert_eq!((found.left.join(" "), found.done.join(" ")), ("c a".to_owned(), "b".to_owned()));
        assert!(told(&found).contains("next: c\n"), "{}", told(&found));
        assert_eq!(told(&of(vec![member("a", "1.4.0")])), "all nodes run 1.4.0\n");
    }

    #[test]
    fn nobody_goes_while_another_is_away_or_has_not_all_it_owns() {
        let away = MemberReport { live: false, ..member("b", "1.4.0") };
        let joining = MemberReport { state: "joining".to_owned(), ..member("c", "1.4.0") };
        let transfer = Transfer { to_learn: 3, learnt: 1, ..Transfer::default() };
        let learning =
            MemberReport { load: Some(Load { transfer, ..Load::default() }), ..member("d", "1.4.0") };
        let left = MemberReport { state: "left".to_owned(), live: false, ..member("e", "1.0.0") };
        let found = of(vec![member("a", "1.3.0"), away, joining, learning, left]);
        assert_eq!(found.left, ["a"]);
        assert_eq!(found.waits_for, ["b is unreachable", "c is joining", "d is still receiving its data"]);
        assert!(told(&found).contains("a has to wait:\n"), "{}", told(&found));
    }

    #[test]
    fn a_node_that_has_just_started_does_not_end_the_upgrade() {
        let found = of(vec![member("a", "1.4.0")]).with_unseen(vec!["b".to_owned()]);

        assert_eq!(told(&found), "1 of 2 nodes run 1.4.0\nb has to wait:\n    b is unreachable\n");
    }

    #[test]
    fn versions_are_numbers_and_a_candidate_comes_before_its_release() {
        let sorted = ["0.9.0", "0.10.0-rc.1", "0.10.0", "1.0.0"];
        assert!(sorted.windows(2).all(|two| order(two[0]) < order(two[1])));
    }
}
