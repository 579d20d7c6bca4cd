//! `grapevine capacity`: forecasts when the disks will be full, with the current and with shorter retention
//! periods, and how much space a period needs.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::config::units::Period;
use grapevine_cluster::capacity::forecast::{Part, a_day, bytes_needed, days_left};
use grapevine_cluster::capacity::{ColdStore, Growth, Member, NodeCapacity};
use grapevine_server::api::admin::ring::size;
use serde::Serialize;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::shares;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::membership::ring::RingResponse;
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::print;
use crate::cli::output::table::TableArgs;

/// The alternative retention periods that are forecast, in days.
const TRIED: [u32; 3] = [90, 30, 7];
/// The retention periods for which the needed space is shown by default, in days.
const SIZED: [u32; 4] = [7, 30, 90, 365];
/// How long the command waits for a flush, which continues without it.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long the other replicas get to index the flushed packs.
const REPLICA_WAIT: Duration = Duration::from_secs(2);
/// Past days with data that a forecast needs. A node's first day is only part of a day.
const FORECAST_DAYS_MIN: usize = 3;

/// Arguments of `grapevine capacity`.
#[derive(Debug, Args)]
pub(crate) struct CapacityArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Label by which to break down the ingested volume, or `service`, which lists the units of the journal separately.
    #[arg(long, value_name = "LABEL", default_value = "service_name")]
    by: String,
    /// Number of label values to show, largest volume first.
    #[arg(long, value_name = "NUMBER", default_value_t = 10)]
    top: usize,
    /// Retention period for which to show the needed space, such as 180d; can be repeated [default: 7d, 30d, 90d and 365d].
    #[arg(long, value_name = "DURATION", value_delimiter = ',', value_parser = whole_days)]
    retention: Vec<u32>,
    /// Print the forecast as JSON.
    #[arg(long, conflicts_with = "output")]
    json: bool,
    #[command(flatten)]
    table: TableArgs,
}

/// Retention works on whole days, so a period is rounded up.
fn whole_days(text: &str) -> Result<u32> {
    let period: Period = text.parse()?;
    let days = u32::try_from(period.0.as_secs().div_ceil(86_400)).ok().filter(|days| *days > 0);

    days.context("use a period such as 30d")
}

/// The forecast for one node.
#[derive(Debug, Serialize)]
struct Row {
    name: String,
    /// The bytes that fit until pushes are rejected.
    room: Option<u64>,
    /// Past days on which the node stored data.
    days_measured: usize,
    /// Whether those are enough. If not, the fields below mean nothing.
    has_forecast: bool,
    a_day: u64,
    /// The days until the disk is full, or `None` if that takes more than ten years.
    days_left: Option<u32>,
    /// The same for each alternative retention period, in days.
    days_left_if_kept: BTreeMap<u32, Option<u32>>,
    /// The same if only the lines with this label value had a retention period of at most a week.
    days_left_if_kept_a_week: BTreeMap<String, Option<u32>>,
    /// The bytes that the node's logs take with each retention period, in days, at the current volume.
    bytes_needed_if_kept: BTreeMap<u32, u64>,
    /// The stored bytes, the share and the rebalancing of a cluster node with its own chunk store.
    #[serde(skip_serializing_if = "Value::is_null")]
    storage: Value,
    /// The same for all nodes. The other fields leave its days out.
    #[serde(skip_serializing_if = "Option::is_none")]
    cold_store: Option<ColdStore>,
}

/// Runs `grapevine capacity`. Exits with code 5 if a node or the cold store does not respond.
///
/// # Errors
/// The node cannot be reached.
pub(crate) async fn run(args: CapacityArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let nodes: Vec<NodeCapacity> = measure(&client).await?;
    let cold_store = nodes.first().and_then(|node| node.cold_store.clone());
    let members: Vec<Member> = nodes.into_iter().map(|node| node.member).collect();

    let shares = match Box::pin(shares::largest(&client, &args.by, args.top)).await {
        // In strict mode, the volumes are unavailable while a node is.
        Err(error) if members.iter().any(|member| member.error.is_some()) => {
            eprintln!("grapevine: the volumes by label are missing: {error:#}");
            Vec::new()
        }
        shares => shares?,
    };

    let periods = if args.retention.is_empty() { SIZED.as_slice() } else { &args.retention };
    let rows = members
        .iter()
        .filter_map(|member| Some(row(&member.name, member.growth.as_ref()?, &shares, periods)));
    let mut rows: Vec<Row> = rows.map(|row| Row { cold_store: cold_store.clone(), ..row }).collect();
    let mut balance = String::new();
    if members.len() > 1 {
        let ring: RingResponse = client.get("/ring", &[("format", "json".to_owned())]).await?;
        rows.iter_mut().for_each(|row| row.storage = ring.storage["nodes"][&row.name].clone());
        balance = balance_table(&ring);
    }
    match args.json {
        true => print(serde_json::to_string_pretty(&rows).context("write JSON")? + "\n")?,
        false if args.table.is_csv() => print(forecast_csv(&rows, &args.retention, args.table.csv))?,
        false => print(table(&rows, &shares, &args.by) + &space_table(&rows) + &balance)?,
    }
    for Row { name, days_measured, .. } in rows.iter().filter(|row| !row.has_forecast) {
        eprintln!(
            "grapevine: {name} has too little data to forecast: {days_measured} past days with data, of \
             {FORECAST_DAYS_MIN} needed"
        );
    }
    let silent = members.iter().filter_map(|member| Some((&member.name, member.error.as_ref()?)));
    let mut exit = Exit::Done;
    for (name, error) in silent {
        eprintln!("grapevine: {name} did not respond and is missing from the forecast: {error}");
        exit = Exit::Incomplete;
    }
    if let Some(ColdStore { name, bytes: None }) = cold_store {
        eprintln!("grapevine: the size of the cold store {name} is missing");
        exit = Exit::Incomplete;
    }
    Ok(exit)
}

/// Asks the nodes for their growth. They measure only packs, so days that were just imported need a flush.
async fn measure(client: &Client) -> Result<Vec<NodeCapacity>> {
    let nodes: Vec<NodeCapacity> = client.get("/capacity", &[]).await?;
    let growths: Option<Vec<&Growth>> = nodes.iter().map(|node| node.member.growth.as_ref()).collect();
    if growths.is_none_or(|growths| growths.into_iter().all(has_forecast)) {
        return Ok(nodes);
    }

    match timeout(FLUSH_WAIT_MAX, client.post("/flush", "text/plain", Vec::new())).await {
        Ok(Ok(())) if nodes.len() > 1 => sleep(REPLICA_WAIT).await,
        Ok(Ok(())) => {}
        Ok(Err(_)) | Err(_) => {
            eprintln!("grapevine: the nodes could not flush, so the logs of the last hours are not measured");
            return Ok(nodes);
        }
    }
    client.get("/capacity", &[]).await
}

fn days_measured(growth: &Growth) -> usize {
    growth.days.iter().filter(|bytes| **bytes > 0).count()
}

fn has_forecast(growth: &Growth) -> bool {
    // With a short retention the node never has more days.
    let needed = growth
        .kept
        .map_or(FORECAST_DAYS_MIN, |kept| FORECAST_DAYS_MIN.min((kept as usize).saturating_sub(1)).max(1));

    days_measured(growth) >= needed
}

fn row(name: &str, growth: &Growth, shares: &[(String, f64)], periods: &[u32]) -> Row {
    let whole = |kept| days_left(growth, &[Part { share: 1.0, kept }]);
    let shorter = |days: u32| Some(growth.kept.map_or(days, |kept| kept.min(days)));
    let without = |share: f64| {
        let rest = Part { share: 1.0 - share, kept: growth.kept };
        days_left(growth, &[rest, Part { share, kept: shorter(7) }])
    };
    Row {
        name: name.to_owned(),
        room: growth.room,
        storage: Value::Null,
        cold_store: None,
        days_measured: days_measured(growth),
        has_forecast: has_forecast(growth),
        bytes_needed_if_kept: periods.iter().map(|days| (*days, bytes_needed(growth, *days))).collect(),
        a_day: a_day(growth) as u64,
        days_left: whole(growth.kept),
        days_left_if_kept: TRIED.into_iter().map(|days| (days, whole(shorter(days)))).collect(),
        days_left_if_kept_a_week: shares
            .iter()
            .map(|(value, share)| (value.clone(), without(*share)))
            .collect(),
    }
}

/// Each node's stored bytes beside its share. It is empty with a shared chunk store.
fn balance_table(ring: &RingResponse) -> String {
    if ring.storage.is_null() {
        return String::new();
    }
    let mut text = format!("\n{:24} {:>10} {:>10} {:>8}\n", "NODE", "STORED", "SHARE", "OWNS");
    for member in &ring.report.members {
        let node = &ring.storage["nodes"][&member.name];
        let [stored, share] =
            ["stored_bytes", "share_bytes"].map(|key| node[key].as_u64().map_or("-".to_owned(), size));
        text += &format!("{:24} {stored:>10} {share:>10} {:>7.1}%\n", member.name, 100.0 * member.owned);
    }
    text + &ring.notices()
}

/// The space that each retention period needs. It is empty without a forecast.
fn space_table(rows: &[Row]) -> String {
    let rows: Vec<&Row> = rows.iter().filter(|row| row.has_forecast).collect();
    let Some(first) = rows.first() else { return String::new() };

    let mut text = format!("\n{:24}", "SPACE NEEDED");
    for days in first.bytes_needed_if_kept.keys() {
        text += &format!(" {:>10}", format!("FOR {days}d"));
    }
    for row in rows {
        text += &format!("\n{:24}", row.name);
        text.extend(row.bytes_needed_if_kept.values().map(|bytes| format!(" {:>10}", size(*bytes))));
    }
    text + "\n"
}

/// One row for each node, with a further column for each of `periods`. The cells of a node without a forecast are empty.
fn forecast_csv(nodes: &[Row], periods: &[u32], csv: CsvArgs) -> String {
    let mut header = Vec::from(["node", "free_bytes", "bytes_per_day", "days_left"].map(str::to_owned));
    header.extend(TRIED.map(|days| format!("days_left_if_kept_{days}d")));
    header.extend(periods.iter().map(|days| format!("bytes_needed_if_kept_{days}d")));
    let width = header.len();
    let days = |left: Option<u32>| left.map_or("never".to_owned(), |days| days.to_string());

    let mut rows = vec![header];
    for node in nodes {
        let mut row = vec![node.name.clone(), node.room.map(|bytes| bytes.to_string()).unwrap_or_default()];
        if node.has_forecast {
            row.extend([node.a_day.to_string(), days(node.days_left)]);
            row.extend(TRIED.map(|kept| days(node.days_left_if_kept.get(&kept).copied().flatten())));
            row.extend(periods.iter().map(|days| node.bytes_needed_if_kept[days].to_string()));
        }

        row.resize(width, String::new());
        rows.push(row);
    }
    csv.table(&rows)
}

fn table(rows: &[Row], shares: &[(String, f64)], label: &str) -> String {
    let days = |left: Option<u32>| left.map_or("never".to_owned(), |days| format!("{days} d"));
    // Shorter periods change nothing for disks that never fill up.
    let is_filling = rows.iter().any(|row| !row.has_forecast || row.days_left.is_some());
    let periods: &[u32] = if is_filling { &TRIED } else { &[] };

    let mut text = format!("{:24} {:>10} {:>10} {:>8}", "NODE", "FREE", "PER DAY", "FULL IN");
    periods.iter().for_each(|kept| text += &format!(" {:>9}", ["KEEP ", &kept.to_string(), "d"].concat()));
    for row in rows {
        let room = row.room.map_or("bucket".to_owned(), size);
        if !row.has_forecast {
            text += &format!("\n{:24} {room:>10}   too little data to forecast", row.name);
            continue;
        }
        text += &format!("\n{:24} {room:>10} {:>10} {:>8}", row.name, size(row.a_day), days(row.days_left));
        let tried = periods.iter().map(|kept| row.days_left_if_kept.get(kept).copied().flatten());
        tried.for_each(|left| text += &format!(" {:>9}", days(left)));
    }
    if let Some(ColdStore { name, bytes }) = rows.first().and_then(|row| row.cold_store.as_ref()) {
        let state = bytes.map_or("could not be listed".to_owned(), |bytes| format!("holds {}", size(bytes)));
        text += &format!("\n\nThe cold store {name} {state}.");
    }
    if !shares.is_empty() {
        text += &format!("\n\n{:24} {:>10}", label.to_uppercase(), "SHARE");
        text += if is_filling { " FULL IN (KEEP 7d)" } else { "" };
    }
    for (value, share) in shares {
        // The node that fills up first determines the result.
        let left =
            rows.iter().filter_map(|row| row.days_left_if_kept_a_week.get(value).copied().flatten()).min();
        let left = if rows.iter().all(|row| row.has_forecast) { days(left) } else { "unknown".to_owned() };
        text += &format!("\n{value:24} {:>8.0} %", share * 100.0);
        text.extend(is_filling.then(|| format!(" {left}")));
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::{Growth, row, table};

    #[test]
    fn a_node_with_too_few_days_of_data_gets_no_forecast() {
        let shares = [("shop".to_owned(), 0.5)];
        let text = |days: &[u64], kept| {
            let growth = Growth { room: Some(1000), days: days.to_vec(), kept };
            table(&[row("web-1", &growth, &shares, &[])], &shares, "app")
        };
        for days in [&[][..], &[10], &[1, 0, 0, 0, 0, 10]] {
            let text = text(days, None);
            assert!(text.contains("too little data") && !text.contains("never"), "{text}");
        }
        assert!(text(&[10, 10, 10], None).contains(" 100 d"));
        assert!(!text(&[10], Some(2)).contains("too little data"));
    }

    #[test]
    fn a_disk_that_never_fills_up_gets_no_shorter_periods() {
        let growth = Growth { room: Some(1000), days: vec![10; 8], kept: Some(8) };
        let shares = [("shop".to_owned(), 0.5)];
        let text = table(&[row("web-1", &growth, &shares, &[])], &shares, "app");

        assert!(text.matches("never").count() == 1 && !text.contains("KEEP"), "{text}");
    }

    #[test]
    fn a_shorter_retention_and_a_loud_source_are_shown_with_what_they_give() {
        let growth = Growth { room: Some(100_000_000_000), days: vec![1_000_000_000; 60], kept: None };
        let shares = [("shop".to_owned(), 0.5)];
        let text = table(&[row("web-1", &growth, &shares, &[])], &shares, "app");
        let cells: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(cells[1].last(), Some(&"never"), "{text}");
        assert!(text.contains(" 100 d") && text.contains("never"), "{text}");
        // For half of the volume, 53 of the 60 days are freed immediately, and daily growth is halved.
        assert_eq!(cells[4], ["shop", "50", "%", "253", "d"], "{text}");
    }
}
