//! `grapevine doctor`: reports problems of the nodes and their hosts, each with a command that fixes it.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::config::check::faults;
use grapevine_base::telemetry::problem_kinds::Risk;
use grapevine_cluster::doctor::Finding;
use grapevine_cluster::doctor::causes::{Observation, group};

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, of};
use crate::cli::output::print;
use crate::cli::output::terminal::Destination;
use crate::cli::server::config_sources::{ConfigArgs, Sources};
use crate::cli::server::service;

/// From this many problems on, the report begins with a summary.
const SUMMARIZED_MIN: usize = 3;
/// The maximum number of consequences that are shown for one problem.
const ROWS_MAX: usize = 10;

/// Arguments of `grapevine doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Print the problems as JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `grapevine doctor`. The node collects the problems of its cluster. If it is unreachable, the local
/// configuration is checked instead. Exits with code 1 if there is a problem.
///
/// # Errors
/// The node rejects the request.
pub(crate) async fn run(args: DoctorArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    // Scripts take every element of the JSON array for a problem.
    let path = if args.json { "/doctor" } else { "/doctor?information=true" };
    let found = match client.order::<Vec<Observation>>(path).await {
        Err(error) if of(&error) == Exit::Unreachable => of_silence(&error, client.base()),
        found => found?,
    };
    let text = match args.json {
        true => serde_json::to_string_pretty(&found).context("write JSON")? + "\n",
        false => report(&found),
    };
    print(text)?;
    Ok(if is_healthy(&found) { Exit::Done } else { Exit::Failed })
}

fn is_healthy(found: &[Observation]) -> bool {
    found.iter().all(|one| one.risk == Risk::Intended)
}

fn report(found: &[Observation]) -> String {
    let verdict = if is_healthy(found) { Some("nothing is wrong".to_owned()) } else { summary(found) };
    let findings = found.chunk_by(|_, next| next.cause.is_some()).flat_map(finding_lines);

    verdict
        .into_iter()
        .chain(findings)
        .map(|line| Destination::Terminal.row(&line).into_owned() + "\n")
        .collect()
}

fn summary(found: &[Observation]) -> Option<String> {
    let problems = Vec::from_iter(found.iter().filter(|one| one.risk != Risk::Intended));
    let count = problems.iter().filter(|one| one.cause.is_none()).count();
    let nodes = BTreeSet::from_iter(problems.iter().map(|one| &one.finding.node)).len();
    let known = problems.iter().map(|one| one.risk).filter(|risk| *risk != Risk::Unknown).max();

    // An error of unknown risk must not be summed up as harmless.
    let is_open = known <= Some(Risk::None) && problems.iter().any(|one| one.risk == Risk::Unknown);
    let risk = known.filter(|_| !is_open).unwrap_or(Risk::Unknown);
    let plural = if nodes == 1 { "" } else { "s" };

    (count >= SUMMARIZED_MIN).then(|| format!("{count} problems on {nodes} node{plural}. {}", risk.text()))
}

/// Shows a cause and its consequences. Nodes that report the same text share a line.
fn finding_lines(group: &[Observation]) -> Vec<String> {
    let mut rows: Vec<(Vec<&str>, &str)> = Vec::new();
    for Finding { node, problem, .. } in group.iter().map(|one| &one.finding) {
        match rows.iter_mut().find(|(_, text)| text == problem) {
            Some((nodes, _)) => nodes.push(node),
            None => rows.push((vec![node], problem)),
        }
    }

    let mut rows = rows.into_iter().map(|(nodes, text)| format!("{}: {text}", nodes.join(", ")));
    let title = rows.next().expect("a group has a cause");
    let Observation { finding, kind, affects, risk, .. } = &group[0];
    let mut lines = match risk {
        Risk::Intended => vec![format!("information: {title}")],
        _ => vec![title, format!("    {}", finding.mend)],
    };

    if !affects.is_empty() {
        lines.push(format!("    It affects {affects}. {} [{kind}]", risk.text()));
    }
    lines.extend(rows.by_ref().take(ROWS_MAX).map(|row| format!("    - {row}")));
    if let more @ 1.. = rows.count() {
        lines.push(format!("    - and {more} more, which `grapevine doctor --json` lists"));
    }
    lines
}

/// The findings for a node that does not respond.
fn of_silence(error: &anyhow::Error, address: &str) -> Vec<Observation> {
    let observe = |kind: &str, problem: String, mend: &str| {
        let node = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Observation::new(kind, "", Finding { node, problem, mend: mend.to_owned() })
    };
    let errors = match service::sources(&mut ConfigArgs::default(), Vec::new()) {
        Ok(Sources { file, variables, flags }) => {
            faults(&file, &variables, &flags).into_iter().map(|fault| fault.text).collect()
        }
        Err(error) => vec![format!("{error:#}")],
    };

    let fix = match service::unused::is_agent_only(address) {
        true => "sudo grapevine agent status",
        false => "sudo systemctl start grapevine; journalctl -n 20 -u grapevine",
    };
    let mut found = vec![observe("no_response", format!("{error:#}"), fix)];
    found.extend(errors.into_iter().map(|text| observe("invalid_config", text, "grapevine config check")));
    group(found)
}

#[cfg(test)]
mod tests {
    use super::{Finding, Observation, group, report};

    fn observation(node: &str, kind: &str, problem: &str) -> Observation {
        Observation::new(
            kind,
            "/s",
            Finding { node: node.into(), problem: problem.into(), mend: "fix".into() },
        )
    }

    #[test]
    fn consequences_are_indented_under_their_cause() {
        let found = group(vec![
            observation("a", "worker_failed", "no `/s`"),
            observation("a", "store_not_owned", "claimed"),
            observation("b", "store_not_owned", "claimed"),
        ]);
        let effect = "It affects retention, compaction and delete requests. No lines are at risk.";

        assert_eq!(
            report(&found),
            format!("a, b: claimed\n    fix\n    {effect} [store_not_owned]\n    - a: no `/s`\n")
        );
    }

    #[test]
    fn a_large_outage_is_one_finding_under_a_summary() {
        let mut found = vec![
            observation("a", "many_nodes_down", "17 of the 50 nodes do not respond"),
            observation("a", "clock_skew", "behind"),
            observation("b", "disk_full", "full"),
        ];
        found.extend((1..=17).map(|number| {
            let name = format!("n{number}");
            Observation {
                subject: name.clone(),
                ..observation(&name, "node_down", &format!("silent at {number}"))
            }
        }));

        let text = report(&group(found));
        let lines = Vec::from_iter(text.lines());

        assert_eq!(lines[0], "3 problems on 19 nodes. New lines are at risk if this lasts.");
        assert_eq!(lines[1], "a: 17 of the 50 nodes do not respond");
        assert_eq!(lines[14], "    - and 7 more, which `grapevine doctor --json` lists");
    }

    #[test]
    fn information_is_not_a_problem() {
        let text = report(&[observation("a", "evicted_days", "evicted")]);

        assert!(
            text.starts_with("nothing is wrong\ninformation: a: evicted\n") && !text.contains("fix"),
            "{text}"
        );
    }
}
