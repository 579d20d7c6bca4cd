//! `grapevine query`: runs log and metric queries, and paginates past the server's limit.

mod context;
mod metric_parts;
mod missing_fields;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_logql::quantity::parse_duration;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::arguments::{ClientArgs, OutputFormat, RangeArgs};
use super::client::Client;
use super::exit::{Exit, ExitError};
use super::long_range::length_limit;
use super::metric_table::{metric_table, sort_by_value};
use super::output::{LabelMap, Line, Printer, common, out, print, show, show_time, stdout_zone};
use super::pages::{Page, Pages};
use super::search::to_logql;
use super::terminal::{Destination, eprint_row};
use super::time;

/// The delay before the first progress message on standard error, and the interval between the following
/// ones.
const PROGRESS_AFTER: Duration = Duration::from_secs(2);
/// How long the command looks for a line beyond its limit. That search may have to read the rest of the time range.
const LIMIT_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `grapevine query`.
#[derive(Debug, Args)]
pub struct QueryArgs {
    /// LogQL query, or a search such as 'level:error -healthz'. See `grapevine help search`.
    pub query: String,
    /// More search terms.
    terms: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    range: RangeArgs,
    /// Maximum number of lines to return. 0 means no limit.
    #[arg(long, default_value_t = 30)]
    limit: usize,
    /// Number of lines to fetch per request.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    batch: u32,
    /// Sort order of the lines.
    #[arg(long, value_enum, default_value_t)]
    direction: Order,
    /// Shorthand for --direction forward.
    #[arg(long)]
    forward: bool,
    /// Print this many lines of the same stream after each match.
    #[arg(long, short = 'A', overrides_with = "after_context",
        value_name = "LINES", conflicts_with_all = ["instant", "step", "explain"])]
    after_context: Option<u16>,
    /// Print this many lines of the same stream before each match.
    #[arg(long, short = 'B', overrides_with = "before_context",
        value_name = "LINES", conflicts_with_all = ["instant", "step", "explain"])]
    before_context: Option<u16>,
    /// Print this many lines of the same stream before and after each match.
    #[arg(long, short = 'C', overrides_with = "context",
        value_name = "LINES", conflicts_with_all = ["instant", "step", "explain"])]
    context: Option<u16>,
    /// Interval between the points of a metric query.
    #[arg(long, value_name = "DURATION")]
    step: Option<String>,
    /// Evaluate a metric query once, at --to, instead of over a range.
    #[arg(long)]
    instant: bool,
    /// Print the query plan and the skipped data on standard error.
    #[arg(long)]
    explain: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: OutputFormat,
    /// Do not print the common labels, progress messages, or the note that the limit cut the result.
    #[arg(long, short)]
    quiet: bool,
}

/// The order of lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Order {
    /// Newest first.
    #[default]
    Backward,
    /// Oldest first.
    Forward,
}

/// The response to a query.
#[derive(Debug, Deserialize)]
struct Answer {
    data: Data,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Data {
    result_type: String,
    result: Value,
    /// The query plan, if it was requested.
    #[serde(default)]
    explain: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct StreamResult {
    stream: LabelMap,
    values: Vec<Entry>,
}

/// A timestamp, a line and, if labels are categorized, those that are not stream labels.
#[derive(Debug, Deserialize)]
struct Entry(String, String, #[serde(default)] BTreeMap<String, LabelMap>);

impl RangeArgs {
    /// Start and end in ns.
    ///
    /// # Errors
    /// Where a time or a duration cannot be read.
    pub fn resolve(&self, now: i64) -> Result<(i64, i64)> {
        let usage = |message: String| ExitError { exit: Exit::Usage, message };
        let zone = TimeZone::system();
        let time = |name: &str, text: &String| {
            let wrong = || {
                usage(format!(
                    "{name}: invalid time `{text}`; use a value such as 2026-01-31T12:00, 18:30, now-2h \
                     or a Unix timestamp"
                ))
            };
            time::parse(text, now, &zone).ok_or_else(wrong)
        };
        let end = self.to.as_ref().map(|text| time("--to", text)).transpose()?.unwrap_or(now);
        let start = match &self.from {
            Some(text) => time("--from", text)?,
            None => end.saturating_sub(since(&self.since)?),
        };
        if start > end {
            let (start, end) = (show_time(start), show_time(end));
            return Err(usage(format!("invalid time range: the start {start} is after the end {end}")).into());
        }
        Ok((start, end))
    }
}

fn since(text: &str) -> Result<i64> {
    let in_words = || {
        let length = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        i64::try_from(length.as_nanos()).ok()
    };
    parse_duration(text).or_else(in_words).filter(|ns| *ns >= 0).ok_or_else(|| {
        let message = format!("--since: invalid duration `{text}`; use a value such as 90s, 15m or 1d12h");
        ExitError { exit: Exit::Usage, message }.into()
    })
}

/// Runs the command.
pub async fn run(mut args: QueryArgs) -> Result<Exit> {
    let logql = to_logql(&args.query, &args.terms, args.instant || args.step.is_some())?;
    if logql != args.query {
        args.tell(&format!("LogQL: {logql}"));
        args.query = logql;
    }
    let client = Client::new(&args.client)?;
    let (start, end) = args.range.resolve(SystemClock.now())?;
    if args.instant {
        return instant(&client, &args, end).await;
    }
    let forward = args.forward || args.direction == Order::Forward;
    let mut pages = Pages::new(start, end, forward, args.limit, args.batch as usize);
    if args.context.or(args.before_context).or(args.after_context).is_some() {
        let printing = Box::pin(context::run(&client, &args, &mut pages, forward));
        let (exit, matches) = waiting(printing, PROGRESS_AFTER, &mut |line| args.tell(line)).await?;
        args.report_no_match(&client, (start, end), matches, exit).await;
        if !args.quiet && matches > 0 && matches == args.limit {
            eprint_row(&format!("note: stopped at the limit of {matches} matches; use --limit 0 for all"));
        }
        return Ok(exit);
    }
    let mut printer = Printer::for_stdout(args.output);
    let mut exit = Exit::Done;
    let mut printed = 0;
    let began = Instant::now();
    while let Some(page) = pages.poll_next() {
        let parameters = args.parameters(page, forward);
        let answer = query_range(&client, &args.query, &parameters);
        let answer: Answer = match waiting(answer, PROGRESS_AFTER, &mut |line| args.tell(line)).await {
            Ok(answer) => answer,
            Err(error) if !args.query.trim_start().starts_with('{') => {
                let length = length_limit(&error).ok_or(error)?;
                let answer = Box::pin(metric_parts::query(&client, &args, page, length));
                waiting(answer, PROGRESS_AFTER, &mut |line| args.tell(line)).await?
            }
            Err(error) => {
                split_range(&mut pages, &args.query, error)?;
                continue;
            }
        };
        exit = warn(&answer.warnings, exit);
        answer.data.explain.iter().for_each(|line| eprint_row(line));
        if answer.data.result_type != "streams" {
            print_numbers(answer.data, &args)?;
            return Ok(exit);
        }
        let lines = pages.handle_answer(page, lines_of(answer.data.result, forward, true)?);
        let lines = lines.map_err(|message| ExitError { exit: Exit::Incomplete, message })?;
        if printed == 0 && args.output == OutputFormat::Default {
            hide_common(&mut printer, &lines, args.quiet || pages.poll_next().is_some());
        }
        printed += lines.len();
        print_lines(&printer, &lines)?;
        if began.elapsed() > PROGRESS_AFTER {
            args.tell(&format!("… {printed} lines so far"));
        }
    }
    args.report_no_match(&client, (start, end), printed, exit).await;
    if !args.quiet {
        report_limit(&client, &args, pages, forward).await;
    }
    Ok(exit)
}

/// Shortens the requests of a log query if `error` says that its time range is too long. Returns any other error.
fn split_range(pages: &mut Pages, query: &str, error: anyhow::Error) -> Result<()> {
    let is_split = query.trim_start().starts_with('{')
        && length_limit(&error).is_some_and(|length| pages.limit_length(length));
    if is_split { Ok(()) } else { Err(error) }
}

/// Says on standard error if the limit cut the result. The requested lines are printed, so a failure is not an error.
async fn report_limit(client: &Client, args: &QueryArgs, pages: Pages, forward: bool) {
    let more = match timeout(LIMIT_CHECK_TIMEOUT, has_more(client, args, pages, forward)).await {
        Ok(Ok(false)) => return,
        Ok(Ok(true)) => "more lines match",
        Ok(Err(_)) | Err(_) => "more lines may match",
    };
    eprint_row(&format!("note: stopped at the limit of {}, and {more}; use --limit 0 for all", args.limit));
}

/// Whether there is a line after those that were printed.
async fn has_more(client: &Client, args: &QueryArgs, mut pages: Pages, forward: bool) -> Result<bool> {
    pages.want_another();
    let mut is_found = pages.has_surplus();
    while let Some(page) = pages.poll_next().filter(|_| !is_found) {
        let answer: Answer = query_range(client, &args.query, &args.parameters(page, forward)).await?;
        let lines = pages.handle_answer(page, lines_of(answer.data.result, forward, true)?);
        is_found = !lines.map_err(anyhow::Error::msg)?.is_empty();
    }
    Ok(is_found)
}

fn page_parameters(query: &str, page: Page, forward: bool) -> Vec<(&'static str, String)> {
    let direction = if forward { "forward" } else { "backward" };
    let mut parameters = vec![
        ("query", query.to_owned()),
        ("start", page.start.to_string()),
        ("end", page.end.to_string()),
        ("limit", page.limit.to_string()),
        ("direction", direction.to_owned()),
    ];
    parameters.extend(page.whole.then(|| ("cursor", "start".to_owned())));
    parameters
}

impl QueryArgs {
    fn parameters(&self, page: Page, forward: bool) -> Vec<(&'static str, String)> {
        let mut parameters = page_parameters(&self.query, page, forward);
        parameters.extend(self.explain.then(|| ("explain", "true".to_owned())));
        parameters.extend(self.step.clone().map(|step| ("step", step)));
        parameters
    }

    /// Names missing fields and suggests a longer time range if a complete result is empty.
    async fn report_no_match(&self, client: &Client, range: (i64, i64), matches: usize, exit: Exit) {
        if matches > 0 || exit != Exit::Done {
            return;
        }
        if !self.quiet {
            missing_fields::report(client, &self.query, range).await;
        }

        let RangeArgs { since, from, to } = &self.range;
        if from.is_none() && to.is_none() {
            self.tell(&format!(
                "note: no lines match in the last {since}; use --since to search further back"
            ));
        } else {
            self.tell("note: no lines match in this time range; use --from and --to to widen it");
        }
    }

    /// Prints a progress message if standard error is a terminal.
    fn tell(&self, line: &str) {
        if !self.quiet && io::stderr().is_terminal() {
            eprintln!("{line}");
        }
    }
}

/// Waits for a response and periodically reports the elapsed time.
async fn waiting<T>(answer: impl Future<Output = T>, every: Duration, tell: &mut dyn FnMut(&str)) -> T {
    tokio::pin!(answer);
    let began = Instant::now();
    loop {
        match timeout(every, &mut answer).await {
            Ok(answer) => return answer,
            Err(_) => tell(&format!("… waiting for a response ({} s)", began.elapsed().as_secs())),
        }
    }
}

async fn instant(client: &Client, args: &QueryArgs, time: i64) -> Result<Exit> {
    let mut parameters = vec![("query", args.query.clone()), ("time", time.to_string())];
    parameters.extend(args.explain.then(|| ("explain", "true".to_owned())));
    let answer = client.get("/loki/api/v1/query", &parameters);
    let answer: Answer = waiting(answer, PROGRESS_AFTER, &mut |line| args.tell(line)).await?;
    answer.data.explain.iter().for_each(|line| eprint_row(line));
    print_numbers(answer.data, args)?;
    Ok(warn(&answer.warnings, Exit::Done))
}

/// Prints the warnings of a partial result, and returns the exit status that they call for.
pub(super) fn warn(warnings: &[String], exit: Exit) -> Exit {
    for warning in warnings {
        eprint_row(&format!("warning: {warning}"));
    }
    if warnings.is_empty() { exit } else { Exit::Incomplete }
}

/// Runs a query. Without categorized labels, lines with different metadata would be in different groups and lose their order.
async fn query_range(client: &Client, query: &str, parameters: &[(&str, String)]) -> Result<Answer> {
    let request = client
        .request(reqwest::Method::GET, "/loki/api/v1/query_range")
        .header("X-Loki-Response-Encoding-Flags", "categorize-labels")
        .query(parameters);
    let body =
        client.send(request, Some(query)).await?.bytes().await.map_err(|error| client.unreachable(&error))?;
    serde_json::from_slice(&body).with_context(|| {
        format!(
            "unexpected response from `{}/loki/api/v1/query_range`; check that it is a Grapevine node",
            client.base()
        )
    })
}

/// Merges the lines of all streams in timestamp order. With `has_fields`, their labels include metadata and parsed fields.
fn lines_of(result: Value, forward: bool, has_fields: bool) -> Result<Vec<Line>> {
    let streams: Vec<StreamResult> =
        serde_json::from_value(result).context("parse the streams in the response")?;
    let mut lines = Vec::new();
    for stream in streams {
        for Entry(time, text, categories) in stream.values {
            let timestamp =
                time.parse().with_context(|| format!("invalid timestamp `{time}` in the response"))?;
            let mut labels = stream.stream.clone();
            // `parsed` overrides `structuredMetadata`.
            labels.extend(categories.into_values().rev().flatten().filter(|_| has_fields));
            lines.push(Line { timestamp, labels, text });
        }
    }
    // Stable: lines of one stream with one timestamp keep the server's order.
    if forward {
        lines.sort_by_key(|line| line.timestamp);
    } else {
        lines.sort_by_key(|line| std::cmp::Reverse(line.timestamp));
    }
    Ok(lines)
}

/// Prints the common labels once and hides them on each line. They are unknown while more pages may follow.
fn hide_common(printer: &mut Printer, lines: &[Line], silent: bool) {
    let shared = common(lines.iter().map(|line| &line.labels));
    if silent || shared.is_empty() || lines.len() < 2 {
        return;
    }
    eprint_row(&format!("Common labels: {}", show(&shared)));
    printer.hide(shared);
}

fn print_lines(printer: &Printer, lines: &[Line]) -> Result<()> {
    let mut out = io::BufWriter::new(out());
    for line in lines {
        printer.line(&mut out, line).context("write to standard output")?;
    }
    out.flush().context("write to standard output")
}

/// Prints a metric result as a table on a terminal, and otherwise as JSON, like logcli.
fn print_numbers(mut data: Data, args: &QueryArgs) -> Result<()> {
    if args.output == OutputFormat::Default && Destination::stdout() == Destination::Terminal {
        let is_sorted = args.query.contains("sort(") || args.query.trim_start().starts_with("sort");
        if data.result_type == "vector"
            && !is_sorted
            && let Value::Array(vector) = &mut data.result
        {
            sort_by_value(vector);
        }
        return print(metric_table(&data.result_type, &data.result, &stdout_zone())?);
    }
    if args.output == OutputFormat::Jsonl {
        let rows = match data.result {
            Value::Array(series) if data.result_type != "scalar" => series,
            sample => vec![json!({"metric": {}, "value": sample})],
        };
        return rows
            .iter()
            .try_for_each(|row| print(format_args!("{}\n", Destination::stdout().json(&row.to_string()))));
    }
    let text = serde_json::to_string_pretty(&data.result).context("print the result")?;
    print(format_args!("{}\n", Destination::stdout().json(&text)))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::task::Poll;
    use std::time::Duration;

    use super::{since, waiting};

    #[test]
    fn a_distance_may_be_in_words() {
        for (text, seconds) in
            [("90s", 90), ("1d12h", 129_600), ("2 hours", 7200), ("1 day 5 min", 86_700), ("1w", 604_800)]
        {
            assert_eq!(since(text).ok(), Some(seconds * 1_000_000_000), "{text}");
        }
        for text in ["yesterday", "", "-1h", "1 month", "5"] {
            assert!(since(text).is_err(), "{text}");
        }
    }

    #[tokio::test]
    async fn who_waits_is_told_so_again_and_again_until_there_is_an_answer() {
        let told = Cell::new(0);
        for most in [0, 3] {
            told.set(0);
            let answer = poll_fn(|_| if told.get() == most { Poll::Ready("here") } else { Poll::Pending });
            let mut tell = |line: &str| {
                assert!(line.starts_with("… waiting for a response"), "{line}");
                told.set(told.get() + 1);
            };
            assert_eq!(waiting(answer, Duration::from_millis(1), &mut tell).await, "here");
            assert_eq!(told.get(), most);
        }
    }
}
