//! `grapevine site list` and `grapevine site status`.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use grapevine_base::config::units::Period;
use grapevine_server::api::admin::ring::size;
use grapevine_server::sites::hub::json::{SiteList, SiteStatus};
use grapevine_server::sites::uplink::json::{UplinkReport, UplinkState};
use serde::Serialize;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::print;
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::{Destination, eprint_row};

const HEADINGS: [&str; 9] =
    ["NAME", "STATE", "LAST SEEN", "VERSION", "LINKS", "LAG", "SENT", "RECEIVED", "TENANTS"];

/// Arguments of `grapevine host list`, `grapevine site list` and `grapevine site status`.
#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    csv: CsvArgs,
    /// The same as `--output json`.
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Aligned text.
    #[default]
    Table,
    /// All details as JSON.
    Json,
    /// CSV for spreadsheets.
    Csv,
}

impl ShowArgs {
    pub(crate) fn print<T: Serialize>(
        &self,
        value: &T,
        table: fn(&T) -> String,
        csv: fn(&T, CsvArgs) -> String,
    ) -> Result<()> {
        if self.json || self.output == Format::Json {
            return print(Destination::stdout().json(&(serde_json::to_string_pretty(value)? + "\n")));
        }
        print(if self.output == Format::Csv { csv(value, self.csv) } else { table(value) })
    }
}

pub(super) async fn list(args: ShowArgs) -> Result<Exit> {
    let list: SiteList = Client::new(&args.client)?.get("/sites", &[]).await?;
    args.print(&list, list_table, list_csv)?;
    if args.output == Format::Csv {
        eprint!("{}", problems(&list));
    }
    if list.sites.is_empty() {
        eprintln!("This node has no sites. `grapevine site invite NAME` adds one.");
    }
    Ok(Exit::Done)
}

pub(super) async fn status(args: ShowArgs) -> Result<Exit> {
    let report: UplinkReport = Client::new(&args.client)?.get("/site", &[]).await?;
    args.print(&report, status_table, status_csv)?;
    warn(&report.warnings);
    let works = matches!(report.state, UplinkState::Online | UplinkState::NotJoined)
        && report.forward_error.is_none();
    Ok(if works { Exit::Done } else { Exit::Incomplete })
}

/// Prints warnings on standard error.
pub(crate) fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprint_row(&format!("warning: {warning}")));
}

/// One row for each site, followed by the problems of the sites.
fn list_table(list: &SiteList) -> String {
    let mut rows: Vec<[String; 9]> = vec![HEADINGS.map(str::to_owned)];
    rows.extend(list.sites.iter().map(|site| row(site).map(|text| cell(&text))));

    let notes = problems(list);
    format!("{}{}{notes}", aligned(&rows), if notes.is_empty() { "" } else { "\n" })
}

fn list_csv(list: &SiteList, csv: CsvArgs) -> String {
    let mut rows = vec![HEADINGS.map(str::to_owned)];
    rows.extend(list.sites.iter().map(row));
    csv.table(&rows)
}

fn problems(list: &SiteList) -> String {
    let mut notes = String::new();
    for site in &list.sites {
        let name = cell(&site.name);
        notes.extend(
            site.forward_error.iter().map(|error| format!("{name}: forwarding fails: {}\n", cell(error))),
        );
        notes.extend(site.clock_warning().map(|warning| format!("{}\n", cell(&warning))));
        if site.duplicate {
            notes += &format!(
                "{name}: another store tried to use this site's token; invite it under its own name\n"
            );
        }
    }
    notes
}

fn row(site: &SiteStatus) -> [String; 9] {
    [
        site.name.clone(),
        name_of(site.state),
        site.last_seen.clone().unwrap_or_default(),
        site.version.clone(),
        site.links.to_string(),
        site.lag_seconds.map(duration).unwrap_or_default(),
        size(site.sent_bytes),
        size(site.received_bytes),
        site.tenants.join(","),
    ]
}

fn status_table(report: &UplinkReport) -> String {
    if report.state == UplinkState::NotJoined {
        return "This node has not joined a hub. `grapevine site join` joins one.\n".to_owned();
    }

    let fields = status_fields(report);
    let rows = fields.into_iter().filter_map(|(name, value)| Some([name.to_owned(), cell(&value?)]));
    aligned(&rows.collect::<Vec<[String; 2]>>())
}

fn status_csv(report: &UplinkReport, csv: CsvArgs) -> String {
    let fields = status_fields(report);
    let header = fields.each_ref().map(|(name, _)| (*name).to_owned());
    csv.table(&[header, fields.map(|(_, value)| value.unwrap_or_default())])
}

fn status_fields(report: &UplinkReport) -> [(&'static str, Option<String>); 9] {
    let tenant = |(local, hub): (&String, &String)| {
        if local == hub { local.clone() } else { format!("{local} as {hub}") }
    };
    let traffic = format!("{} sent, {} received", size(report.sent_bytes), size(report.received_bytes));
    [
        ("site", report.name.clone()),
        ("state", Some(name_of(report.state))),
        ("since", report.since.clone()),
        ("hub", report.hub.clone()),
        ("error", report.error.clone()),
        ("traffic", report.hub.is_some().then_some(traffic)),
        ("tenants", Some(report.tenants.iter().map(tenant).collect::<Vec<String>>().join(", "))),
        ("forwarding lag", report.lag_seconds.map(duration)),
        ("forwarding error", report.forward_error.clone()),
    ]
}

/// Escapes control characters even for a pipe, where a line break would forge a row.
pub(crate) fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { Destination::Terminal.row(text).into_owned() }
}

/// The name that a state has in JSON.
fn name_of(state: impl Serialize) -> String {
    serde_json::json!(state).as_str().unwrap_or_default().to_owned()
}

pub(crate) fn duration(seconds: u64) -> String {
    Period(Duration::from_secs(seconds)).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::list_table;

    #[test]
    fn text_from_a_site_cannot_forge_a_row_or_control_the_terminal() {
        let list = json!({"sites": [{
            "name": "shop", "state": "online", "version": "1\nship online", "links": 2, "tenants": ["a"],
            "lag_seconds": u64::MAX, "forward_error": "\u{1b}[2J", "sent_bytes": 1, "received_bytes": u64::MAX,
            "duplicate": false, "clock_skew_seconds": -7200,
        }]});
        let table = list_table(&serde_json::from_value(list).unwrap());
        let rows: Vec<&str> = table.lines().collect();
        assert!(rows[1].starts_with(r"shop  online  -          1\nship online  2  "), "{table}");
        let clock = "the clock of site `shop` is 2h behind the hub's, so queries may miss its recent lines";
        assert_eq!(rows[2..], ["", r"shop: forwarding fails: \x1b[2J", clock]);
    }
}
