//! `grapevine backup list` and `grapevine backup verify`. Both also work on a host without a node.

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use grapevine_base::runtime::env::Env;
use grapevine_server::api::admin::ring::size;
use grapevine_server::backup::source::{Settings, is_data_dir};
use grapevine_server::backup::{self, ListedSnapshot};
use jiff::tz::TimeZone;

use super::stores::{self, IfAbsent, complain};
use crate::cli::arguments::ClientArgs;
use crate::cli::exit::Exit;
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::table::{TableArgs, aligned_right};
use crate::cli::output::{print, show_time, show_time_in, tell};
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::service::Place;

#[derive(Debug, Subcommand)]
pub(super) enum InspectCommand {
    /// List the snapshots of a backup.
    List {
        #[command(flatten)]
        args: InspectArgs,
        /// Print the snapshots as JSON.
        #[arg(long, conflicts_with = "output")]
        json: bool,
        #[command(flatten)]
        format: TableArgs,
    },
    /// Verify all snapshots of a backup, and replace damaged objects with the node's copies.
    Verify {
        #[command(flatten)]
        args: InspectArgs,
    },
}

#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct InspectArgs {
    /// Backup location: a directory or s3://BUCKET/PREFIX.
    #[arg(value_name = "DESTINATION")]
    place: String,
    #[command(flatten)]
    config: ConfigArgs,
    /// Accepted so that a script can pass the same flags to all backup commands.
    #[command(flatten)]
    _client: ClientArgs,
}

/// `outer` are the flags that precede the subcommand.
pub(super) async fn run(command: InspectCommand, outer: &ConfigArgs) -> Result<Exit> {
    let (InspectCommand::List { args, .. } | InspectCommand::Verify { args }) = &command;
    let config = args.config.clone().or(outer);
    let mut node = Place::with_unit(&config).or_else(|_| Place::by_hand(&config))?;
    let env = Env::system(node.config.server.data_dir.clone());
    if let Some(recorded) = Settings::recorded(&env.data_dir) {
        recorded.complete(&mut node.config);
    }
    let place = stores::backup(&node, &env, &args.place, IfAbsent::Fail)?;
    let context = || format!("read the backup `{}`", args.place);
    if let InspectCommand::List { json, format, .. } = command {
        let snapshots = backup::list(&place).await.with_context(context)?;
        ensure!(!snapshots.is_empty(), "there is no backup in `{}`", args.place);

        print(match json {
            true => serde_json::to_string_pretty(&snapshots)? + "\n",
            false if format.is_csv() => csv_table(&snapshots, format.csv),
            false => table(&snapshots),
        })?;
        let is_readable = snapshots.iter().all(|snapshot| snapshot.error.is_none());
        return Ok(if is_readable { Exit::Done } else { Exit::Incomplete });
    }
    let has_node = is_data_dir(&env.data_dir) || !node.config.server.chunk_store.is_empty();
    let source = has_node.then(|| stores::chunk_store(&node, &env, IfAbsent::Fail).ok()).flatten();
    let report = Box::pin(backup::verify(&env, &place, source.as_ref())).await.with_context(context)?;
    report.repaired.iter().for_each(|problem| tell(format_args!("replaced: {problem}")));
    complain("error", &report.damaged);
    tell(format_args!(
        "verified {} snapshots with {} packs: {} objects replaced, {} problems remain",
        report.snapshots,
        report.packs,
        report.repaired.len(),
        report.damaged.len()
    ));
    Ok(if report.is_complete() { Exit::Done } else { Exit::Incomplete })
}

fn table(snapshots: &[ListedSnapshot]) -> String {
    let mut rows = vec![["SNAPSHOT", "TIME", "PACKS", "LINES", "SIZE", "STATUS"].map(str::to_owned)];

    for snapshot @ ListedSnapshot { id, time, packs, bytes, lines, .. } in snapshots {
        let time =
            time.map_or_else(|| "unknown".to_owned(), |time| show_time(time.saturating_mul(1_000_000_000)));
        rows.push([id.clone(), time, packs.to_string(), lines.to_string(), size(*bytes), status(snapshot)]);
    }
    aligned_right(&rows, 2..5)
}

fn csv_table(snapshots: &[ListedSnapshot], csv: CsvArgs) -> String {
    let zone = TimeZone::system();
    let mut rows = vec![["SNAPSHOT", "TIME", "PACKS", "LINES", "BYTES", "STATUS"].map(str::to_owned)];

    for snapshot @ ListedSnapshot { id, time, packs, bytes, lines, .. } in snapshots {
        let time = time.map(|time| show_time_in(time.saturating_mul(1_000_000_000), &zone));
        rows.push([
            id.clone(),
            time.unwrap_or_default(),
            packs.to_string(),
            lines.to_string(),
            bytes.to_string(),
            status(snapshot),
        ]);
    }
    csv.table(&rows)
}

fn status(ListedSnapshot { missing, imported, held, error, .. }: &ListedSnapshot) -> String {
    let status = match (error, missing.first()) {
        (Some(error), _) => format!("unusable: {error}"),
        (None, Some(missing)) => format!("incomplete: {missing}"),
        (None, None) if *imported => "from an older release".to_owned(),
        (None, None) => "complete".to_owned(),
    };
    let held = if *held { "; held, because later snapshots lack some of its lines" } else { "" };
    status + held
}
