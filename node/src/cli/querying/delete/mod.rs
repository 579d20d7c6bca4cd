//! `grapevine delete`: shows the lines that a search matches, asks, and creates a delete request for exactly these.

mod matches;
mod requests;

use std::io::{self, IsTerminal};

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_ingest::deletes::comparisons::without_errors;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::formats;
use grapevine_logql::parse::parse_log;
use grapevine_logql::search::{text_of, validate};
use jiff::tz::TimeZone;

use self::matches::Matches;
use self::requests::{Listing, SECOND, show_second};
use super::search::to_logql;
use super::service_label;
use crate::cli::arguments::{ClientArgs, OutputFormat};
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::{Printer, counted, out, print, stdout_zone};
use crate::cli::time::TimeArgs;

/// Arguments of `grapevine delete`.
#[derive(Debug, Args)]
#[command(mut_arg("since", |since| since.default_value("").hide_default_value(true)))]
pub(crate) struct DeleteArgs {
    /// Search terms or a LogQL log query.
    #[arg(required_unless_present_any = ["list", "cancel"])]
    search: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
    /// Delete without asking.
    #[arg(long)]
    yes: bool,
    /// List the delete requests and their status.
    #[arg(long, conflicts_with_all = ["search", "yes", "cancel"])]
    list: bool,
    /// Cancel a delete request, so that queries show its lines again.
    #[arg(long, value_name = "ID", conflicts_with_all = ["search", "yes"])]
    cancel: Option<String>,
}

pub(crate) async fn run(args: DeleteArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let zone: TimeZone = args.time.timezone.clone().unwrap_or_else(stdout_zone);

    if args.list {
        print(Listing::fetch(&client).await?.table(&zone))?;
    } else if let Some(id) = &args.cancel {
        requests::cancel(&client, id).await?;
        print(format!("Canceled the delete request {id}. Queries show its lines again.\n"))?;
    } else {
        Box::pin(delete(&client, &args, &zone)).await?;
    }
    Ok(Exit::Done)
}

async fn delete(client: &Client, args: &DeleteArgs, zone: &TimeZone) -> Result<()> {
    let (query, search): (String, Option<String>) = args.query()?;
    let range: (i64, i64) = args.range(SystemClock.now())?;
    let before: Listing = Listing::fetch(client).await?;
    service_label::check_selectors(client, &query, range).await;

    let found = Matches::find(client, &query, range).await.context("nothing was deleted")?;
    if found.count == 0 {
        return Err(failure(Exit::Failed, "no lines match in this time range, so nothing was deleted"));
    }
    show(&found, zone)?;

    let range: (i64, i64) = found.range_within(range);
    let query: String = search.map_or(query, |search| found.narrowed(&search));
    print(consequences(&before, zone))?;
    if !args.yes {
        confirm(found.count)?;
    }

    let id: String = requests::create(client, &query, range).await?;
    print(format!(
        "Created the delete request {id}.\n  Follow it: grapevine delete --list\n  Cancel it: grapevine delete --cancel {id}\n"
    ))
}

impl DeleteArgs {
    /// The LogQL query, and the search that it stands for.
    fn query(&self) -> Result<(String, Option<String>)> {
        let (first, terms) = self.search.split_first().expect("clap requires a search");
        let query: String = to_logql(first, terms, false)?;
        let log: LogExpr = parse_log(&query)
            .map_err(|error| failure(Exit::Usage, &format!("expected a search or a log query: {error}")))?;

        if query != *first {
            let search: String = log.stages.iter().find_map(text_of).unwrap_or_default().to_owned();
            validate(&search).map_err(|problem| failure(Exit::Usage, &problem))?;
            return Ok((query, Some(search)));
        }
        if formats::are_used_by(&log.stages) {
            let message = "a LogQL query cannot delete with __search__ or __fields__; pass only the search, or use filters";
            return Err(failure(Exit::Usage, message));
        }
        Ok((without_errors(&query, &log), None))
    }

    /// The start and the exclusive end. A request cannot reach into the future.
    fn range(&self, now: i64) -> Result<(i64, i64)> {
        let TimeArgs { since, from, range, .. } = &self.time;
        if since.is_empty() && from.is_none() && range.is_none() {
            return Err(failure(Exit::Usage, "the time range is missing; add --since, --from or --range"));
        }

        let (start, end) = self.time.resolve(now)?;
        Ok((start, end.min(now)))
    }
}

fn show(found: &Matches, zone: &TimeZone) -> Result<()> {
    let [first, last] = [found.first, found.last].map(|time| show_second(time, zone));
    let which: &str = if found.count > found.newest.len() { " The newest are:" } else { "" };
    print(format!("Found {} from {first} to {last}.{which}\n\n", counted(found.count, "line")))?;

    let printer: Printer = Printer::for_stdout(OutputFormat::Default).in_zone(zone.clone());
    found.newest.iter().try_for_each(|line| printer.line(&mut out(), line))?;
    print("\n")
}

fn consequences(listing: &Listing, zone: &TimeZone) -> String {
    let deadline: String = match listing.cancel_period {
        Some(seconds) => show_second(SystemClock.now().saturating_add(seconds.saturating_mul(SECOND)), zone),
        None => "the end of `limits.delete_request_cancel_period`".to_owned(),
    };
    let removal: &str = match listing.is_filter_only {
        true => "They stay on disk and in alerts, because `limits.deletion_mode` is `filter-only`.",
        false => {
            "After that, they are removed from disk and from alerts, and the status becomes `processed`."
        }
    };

    format!(
        "Queries hide these lines at once. You can cancel with `grapevine delete --cancel ID` until {deadline}.\n\
         {removal}\n\
         Backups keep the lines, and sent notifications, silences and recorded series keep what they quote.\n"
    )
}

fn confirm(count: usize) -> Result<()> {
    if !io::stdin().is_terminal() {
        return Err(failure(
            Exit::Usage,
            "nothing was deleted, because there is no terminal to ask on; add --yes",
        ));
    }

    eprint!("Delete {}? [y/N] ", counted(count, "line"));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("read the answer")?;

    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(failure(Exit::Failed, "nothing was deleted")),
    }
}

fn failure(exit: Exit, message: &str) -> anyhow::Error {
    ExitError { exit, message: message.to_owned() }.into()
}
