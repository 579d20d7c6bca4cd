//! `grapevine ring`: lists the nodes of a cluster.

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use grapevine_cluster::reporting::report::{MemberReport, Report};
use grapevine_gossip::membership::State;
use grapevine_server::api::admin::ring::{size, transfer_text};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::print;
use crate::cli::output::table::aligned;

/// Arguments of `grapevine ring`.
#[derive(Debug, Args)]
pub(crate) struct RingArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: RingFormat,
    #[command(flatten)]
    csv: CsvArgs,
}

/// The output format of `grapevine ring`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum RingFormat {
    /// One row per node.
    #[default]
    Table,
    /// All details as JSON.
    Json,
    /// CSV for spreadsheets.
    Csv,
}

/// The response of `GET /ring`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RingResponse {
    #[serde(flatten)]
    pub(crate) report: Report,
    /// Null with a shared chunk store.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(crate) storage: Value,
}

impl RingResponse {
    /// One line for each notice about missing copies, rebalancing or a large stream.
    pub(crate) fn notices(&self) -> String {
        let notices = self.storage["notices"].as_array().into_iter().flatten();
        notices.filter_map(Value::as_str).flat_map(|notice| [notice, "\n"]).collect()
    }
}

/// Runs `grapevine ring`.
///
/// # Errors
/// The node is unreachable or is not in a cluster.
pub(crate) async fn run(args: RingArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let response: RingResponse =
        client.get("/ring", &[("format", "json".to_owned()), ("streams", "true".to_owned())]).await?;
    let report = &response.report;
    let text = match args.output {
        RingFormat::Json => serde_json::to_string_pretty(&response).context("write JSON")? + "\n",
        RingFormat::Table => table(report) + &response.notices(),
        RingFormat::Csv => {
            eprint!("{}{}", summary(report), response.notices());
            args.csv.table(&rows(report, ""))
        }
    };
    print(text)?;
    let agreed = report.disagreements.is_empty()
        && report.missing_nodes.is_empty()
        && !report.members.iter().any(is_missing);
    Ok(if agreed { Exit::Done } else { Exit::Incomplete })
}

/// Whether a node is down although it has not left the cluster.
fn is_missing(member: &MemberReport) -> bool {
    !member.live && member.state != State::Left.to_string()
}

const HEADINGS: [&str; 10] =
    ["NAME", "STATE", "ZONE", "WEIGHT", "OWNS", "PRIMARY", "MEMORY", "PACKS", "MOVING", "ADDRESS"];

/// The nodes as a table, followed by those that see a different ring.
fn table(report: &Report) -> String {
    aligned(&rows(report, "-")) + &summary(report)
}

/// The header, and a row for each node. `absent` stands for a missing value.
fn rows(report: &Report, absent: &str) -> Vec<[String; HEADINGS.len()]> {
    let fill = |cell: String| if cell.is_empty() { absent.to_owned() } else { cell };
    let mut members = Vec::from_iter(&report.members);
    members.sort_by_key(|member| natural_order(&member.name));

    let nodes = members.into_iter().map(|member| row(member).map(fill));
    std::iter::once(HEADINGS.map(str::to_owned)).chain(nodes).collect()
}

/// A sort key that puts `n2` before `n10`.
fn natural_order(name: &str) -> Vec<(usize, &[u8])> {
    let parts = name.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());

    parts.map(|part| (if part[0].is_ascii_digit() { part.len() } else { usize::MAX }, part)).collect()
}

fn summary(report: &Report) -> String {
    let mut text =
        format!("ring {} of cluster {}, as seen by {}\n", report.ring_hash, report.cluster, report.node);
    for other in &report.disagreements {
        text.push_str(&format!("{} sees a different ring: {}\n", other.name, other.ring_hash));
    }
    text.extend(report.missing_notices().map(|notice| notice + "\n"));
    text
}

fn row(member: &MemberReport) -> [String; HEADINGS.len()] {
    let load = member.load.as_ref();
    [
        member.name.clone(),
        if is_missing(member) { format!("{} (unreachable)", member.state) } else { member.state.clone() },
        member.zone.clone(),
        member.weight.to_string(),
        format!("{:.1}%", 100.0 * member.owned),
        format!("{:.1}%", 100.0 * member.primary),
        load.map(|load| size(load.head_bytes)).unwrap_or_default(),
        load.map(|load| format!("{} in {}", size(load.pack_bytes), load.packs)).unwrap_or_default(),
        load.map(|load| transfer_text(&load.transfer)).unwrap_or_default(),
        member.address.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use grapevine_cluster::reporting::report::{Disagreement, MemberReport, Report};
    use grapevine_cluster::reporting::status::{Load, Transfer};

    use super::{natural_order, table};

    #[test]
    fn numbers_in_names_are_sorted_by_value() {
        let mut names = ["n10", "web", "n2-b", "n2", "db10", "n1"];
        names.sort_by_key(|name| natural_order(name));

        assert_eq!(names, ["db10", "n1", "n2", "n2-b", "n10", "web"]);
    }

    #[test]
    fn members_stand_in_columns_and_who_disagrees_below() {
        let member = |name: &str, live, load| MemberReport {
            name: name.into(),
            state: "active".into(),
            live,
            zone: String::new(),
            weight: 100,
            address: "10.0.0.1:3101".into(),
            incarnation: 1,
            build: String::new(),
            tokens: 64,
            owned: 1.0,
            fair: 1.0,
            primary: 1.0 / 3.0,
            load,
            error: None,
        };
        let transfer = Transfer { learnt: 3, to_learn: 7, lacking: 0, bytes: 2 << 20 };
        let load = Load { head_bytes: 5 << 20, packs: 2, pack_bytes: 3 << 30, transfer, ..Load::default() };
        let report = Report {
            cluster: "c".into(),
            node: "a".into(),
            replication_factor: 3,
            write_acks: 2,
            ring_hash: "12".into(),
            members: vec![
                member("a", true, Some(load)),
                member("longer", false, None),
                MemberReport { state: "left".into(), ..member("gone", false, None) },
            ],
            missing_nodes: vec!["lost".into()],
            disagreements: vec![Disagreement { name: "longer".into(), ring_hash: "34".into() }],
        };
        let expected = "\
NAME    STATE                 ZONE  WEIGHT  OWNS    PRIMARY  MEMORY  PACKS        MOVING                        ADDRESS
a       active                -     100     100.0%  33.3%    5.0 MB  3.0 GB in 2  4 days to sync, 2.0 MB moved  10.0.0.1:3101
gone    left                  -     100     100.0%  33.3%    -       -            -                             10.0.0.1:3101
longer  active (unreachable)  -     100     100.0%  33.3%    -       -            -                             10.0.0.1:3101
ring 12 of cluster c, as seen by a
longer sees a different ring: 34
lost is missing. Start it, or run `grapevine cluster forget lost` if it is permanently lost.
";
        assert_eq!(table(&report), expected);
    }
}
