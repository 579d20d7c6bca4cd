//! `grapevine query`: runs log and metric queries, and paginates past the server's limit.

pub(super) mod all_lines;
mod context;
mod csv_column;
mod csv_lines;
mod grouping;
mod metric_parts;
mod notes;

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::policy::FINGERPRINT_HEADER;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_logql::parse::{parse, parse_log};
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use self::csv_lines::CsvLines;
use self::grouping::GroupArgs;
use super::entry::Entry;
use super::long_range::length_limit;
use super::pages::{Page, Pages};
use super::search::{ALL_STREAMS, to_logql};
use super::service_label;
use crate::cli::arguments::{ClientArgs, OutputFormat};
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::metric_table::{group_table, metric_csv, metric_table, sort_by_value};
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{LabelMap, Printer, StreamLine, common, counted, out, print, show, stdout_zone};
use crate::cli::time::TimeArgs;

/// The delay before the first progress message on standard error, and the interval between the following
/// ones.
const PROGRESS_AFTER: Duration = Duration::from_secs(2);
/// How long the command looks for a line beyond its limit. That search may have to read the rest of the time range.
const LIMIT_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of lines that are printed without `--limit`, except in an export.
const DEFAULT_LIMIT: usize = 30;
/// Grafana's notation for a window as long as the time range.
const WHOLE_RANGE: &str = "[$__range]";

/// Arguments of `grapevine query`.
#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    /// LogQL query, or a search such as 'level>=error -healthz'. See `grapevine help search`.
    #[arg(default_value = ALL_STREAMS)]
    pub query: String,
    /// More search terms.
    terms: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
    #[command(flatten)]
    group: GroupArgs,
    /// Maximum number of lines or groups to return. 0 means no limit [default: 30, but 0 for CSV and for a --range that
    /// is written to a file or a pipe].
    #[arg(long)]
    limit: Option<usize>,
    /// Number of lines to fetch per request [default: 1000, and then 5000 if the node can serve that].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    batch: Option<u32>,
    /// Sort order of the lines.
    #[arg(long, value_enum, default_value_t)]
    direction: Order,
    /// Print the oldest lines first.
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
    /// Print the LogQL of a search, the query plan and the skipped data on standard error.
    #[arg(long)]
    explain: bool,
    /// Output format [default: `summary` on a terminal, and otherwise `default`].
    #[arg(long, short, value_enum)]
    output: Option<OutputFormat>,
    #[command(flatten)]
    csv: CsvArgs,
    /// Fields or labels to add as columns to the CSV of a log query, such as user,client_ip.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Vec<String>,
    /// Do not print the common labels, progress messages, or notes about the search and the limit.
    #[arg(long, short)]
    quiet: bool,
}

/// The order of lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Order {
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
    /// Identifies the streams that the user may read, unless that is all.
    #[serde(skip)]
    access: Option<Vec<u8>>,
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

/// Runs the command.
pub(crate) async fn run(mut args: QueryArgs) -> Result<Exit> {
    let now = SystemClock.now();
    let (start, end) = args.time.resolve(now)?;
    let window = format!("[{}ms]", (end - start) / 1_000_000);
    if args.group.is_given() {
        return Box::pin(print_groups(args, &window, (start, end), now)).await;
    }

    let is_whole_range = args.instant && args.query.contains(WHOLE_RANGE);
    if is_whole_range {
        args.query = args.query.replace(WHOLE_RANGE, &window);
    }

    let logql = to_logql(&args.query, &args.terms, args.instant || args.step.is_some())?;
    if args.explain && logql != args.query {
        args.tell(&format!("LogQL: {logql}"));
    }
    args.query = logql;
    args.check_flags(is_whole_range)?;
    args.request_fields();

    let client = Client::new(&args.client)?;
    if let Some(note) = args.time.note(now).filter(|_| !args.quiet) {
        eprint_row(&note);
    }
    if !args.quiet {
        service_label::check_selectors(&client, &args.query, (start, end)).await;
    }
    if args.instant {
        // A window includes its end and not its start, while a time range does the opposite.
        return instant(&client, &args, end - i64::from(is_whole_range)).await;
    }

    let forward = args.forward || args.direction == Order::Forward;
    let mut pages = match args.batch {
        Some(batch) => Pages::new(start, end, forward, args.limit(), batch as usize),
        None => Pages::growing(start, end, forward, args.limit()),
    };
    let (exit, matches) = if args.has_context() {
        let printing = Box::pin(context::run(&client, &args, &mut pages, forward));
        let (exit, matches) = waiting(printing, PROGRESS_AFTER, &mut |line| args.tell(line)).await?;
        (exit, Some(matches))
    } else {
        Box::pin(print_pages(&client, &args, &mut pages, forward)).await?
    };

    let Some(matches) = matches else { return Ok(exit) };
    if !args.quiet {
        Box::pin(notes::report(&client, &args.query, (start, end))).await;
    }
    // Even with a correction, the search may be right and the time range too short.
    args.report_no_match(matches, exit);
    if matches == 0 || matches < args.limit() {
        return Ok(exit);
    }
    Box::pin(report_limit(&client, &args, pages, forward, exit)).await
}

/// Prints the groups of `--by` and `--stat`, highest first.
async fn print_groups(mut args: QueryArgs, window: &str, (start, end): (i64, i64), now: i64) -> Result<Exit> {
    let search: String = to_logql(&args.query, &args.terms, false)?;
    let usage = |error| ExitError {
        exit: Exit::Usage,
        message: format!("--by and --stat need a search or a log query: {error}"),
    };
    let (log, limit) = (parse_log(&search).map_err(usage)?, args.limit());

    // One more group shows whether the limit has cut the result.
    args.query = args.group.query(&log, window, limit.saturating_add(usize::from(limit > 0)));
    if args.explain {
        eprint_row(&format!("LogQL: {}", args.query));
    }
    let client = Client::new(&args.client)?;
    if let Some(note) = args.time.note(now).filter(|_| !args.quiet) {
        eprint_row(&note);
    }

    let mut answer = query_instant(&client, &args, end - 1).await;
    let series_max: Option<usize> = answer.as_ref().err().and_then(grouping::series_limit);
    if let Some(series_max) = series_max {
        args.query = args.group.query(&log, window, series_max);
        answer = query_instant(&client, &args, end - 1).await;
    }

    let Answer { mut data, warnings, .. } = answer?;
    let Value::Array(groups) = &mut data.result else { anyhow::bail!("unexpected result of a metric query") };
    sort_by_value(groups);
    let count: usize = groups.len();
    let has_values: bool =
        groups.iter().any(|group| group["metric"].as_object().is_some_and(|values| !values.is_empty()));
    groups.truncate(if limit == 0 { count } else { limit });

    match args.format() {
        OutputFormat::Csv | OutputFormat::Jsonl => print_numbers(data, &args)?,
        _ => print(group_table(&data.result, args.group.heading(), &args.group.by)?)?,
    }
    let mut exit = warn(&warnings, Exit::Done);
    if !args.quiet {
        Box::pin(notes::report(&client, &search, (start, end))).await;
    }

    if let Some(advice) = args.group.advice(count, has_values).filter(|_| !args.quiet) {
        eprint_row(advice);
    }
    if let Some(series_max) = series_max {
        let message = format!(
            "these are only the {series_max} highest groups; narrow the search, or raise `limits.max_query_series`"
        );
        exit = warn(&[message], exit);
    } else if limit > 0 && count > limit {
        let message =
            format!("stopped at the limit of {limit}, and there are more groups; use --limit 0 for all");
        if args.is_export() {
            exit = warn(&[message], exit);
        } else if !args.quiet {
            eprint_row(&format!("note: {message}"));
        }
    }
    Ok(exit)
}

/// Prints the result of a range query. Returns the exit status and, for a log query, the number of lines.
async fn print_pages(
    client: &Client,
    args: &QueryArgs,
    pages: &mut Pages,
    forward: bool,
) -> Result<(Exit, Option<usize>)> {
    let mut printer = args.printer();
    let mut csv = CsvLines::new(&args.columns, args.time.zone(), args.csv);
    let mut exit = Exit::Done;
    let mut printed = 0;
    let began = Instant::now();

    while let Some(page) = pages.poll_next() {
        let parameters = args.parameters(page, forward);
        let answer = query_range(client, &args.query, &parameters);
        let answer: Answer = match waiting(answer, PROGRESS_AFTER, &mut |line| args.tell(line)).await {
            Ok(answer) => answer,
            Err(error) if !args.query.trim_start().starts_with('{') => {
                let length = length_limit(&error).ok_or(error)?;
                let answer = Box::pin(metric_parts::query(client, args, page, length));
                waiting(answer, PROGRESS_AFTER, &mut |line| args.tell(line)).await?
            }
            Err(error) => {
                reduce_requests(pages, &args.query, error)?;
                continue;
            }
        };

        exit = warn(&answer.warnings, exit);
        answer.data.explain.iter().for_each(|line| eprint_row(line));
        if answer.data.result_type != "streams" {
            print_numbers(answer.data, args)?;
            return Ok((exit, None));
        }

        let incomplete = |message: String| ExitError { exit: Exit::Incomplete, message };
        pages.handle_access(answer.access).map_err(incomplete)?;
        let entries = pages.handle_entries(page, stream_lines_of(answer.data.result, forward, true)?);
        let entries = entries.map_err(incomplete)?;
        let is_first = printed == 0;
        printed += entries.len();

        if args.format() == OutputFormat::Csv {
            csv.print(&entries)?;
        } else {
            if is_first && args.format() == OutputFormat::Default {
                // An export keeps the source on each line.
                let keeps_labels = args.quiet || args.is_export() || pages.poll_next().is_some();
                hide_common(&mut printer, &entries, keeps_labels);
            }
            print_lines(&printer, &entries)?;
        }

        if began.elapsed() > PROGRESS_AFTER {
            args.tell(&format!("… {} so far", counted(printed, "line")));
        }
    }

    if printed > 0 && !args.quiet {
        csv.report_empty_columns();
    }
    Ok((exit, Some(printed)))
}

/// Reduces the requests of a log query if its time range is too long, or its pages may be too large. Otherwise returns the error.
fn reduce_requests(pages: &mut Pages, query: &str, error: anyhow::Error) -> Result<()> {
    let is_split = query.trim_start().starts_with('{')
        && length_limit(&error).is_some_and(|length| pages.limit_length(length));
    if is_split || pages.shrink() { Ok(()) } else { Err(error) }
}

/// Says on standard error if the limit cut the result, which makes only an export incomplete.
async fn report_limit(
    client: &Client,
    args: &QueryArgs,
    pages: Pages,
    forward: bool,
    exit: Exit,
) -> Result<Exit> {
    let message =
        |more: &str| format!("stopped at the limit of {}, and {more}; use --limit 0 for all", args.limit());
    let check = has_more(client, args, pages, forward);

    if args.is_export() {
        return Ok(warn(check.await?.then(|| message("more lines match")).as_slice(), exit));
    }
    if args.quiet {
        return Ok(exit);
    }

    // The requested lines are printed, so a failed check is not an error.
    let more = match timeout(LIMIT_CHECK_TIMEOUT, check).await {
        Ok(Ok(false)) => return Ok(exit),
        Ok(Ok(true)) => "more lines match",
        Ok(Err(_)) | Err(_) => "more lines may match",
    };
    eprint_row(&format!("note: {}", message(more)));
    Ok(exit)
}

/// Whether there is a line after those that were printed.
async fn has_more(client: &Client, args: &QueryArgs, mut pages: Pages, forward: bool) -> Result<bool> {
    pages.want_another();
    pages.shrink();
    let mut is_found = pages.has_surplus();
    while let Some(page) = pages.poll_next().filter(|_| !is_found) {
        let answer: Answer = query_range(client, &args.query, &args.parameters(page, forward)).await?;
        let lines =
            pages.handle_entries(page, stream_lines_of(answer.data.result, forward, !args.has_context())?);
        is_found = !lines.map_err(anyhow::Error::msg)?.is_empty();

        if let Some(message) = answer.warnings.into_iter().next().filter(|_| !is_found) {
            return Err(ExitError { exit: Exit::Incomplete, message }.into());
        }
    }
    Ok(is_found)
}

fn page_parameters(
    query: &str,
    page: Page,
    forward: bool,
    format: OutputFormat,
) -> Vec<(&'static str, String)> {
    let direction = if forward { "forward" } else { "backward" };
    let mut parameters = vec![
        ("query", query.to_owned()),
        ("start", page.start.to_string()),
        ("end", page.end.to_string()),
        ("limit", page.limit.to_string()),
        ("direction", direction.to_owned()),
    ];
    parameters.extend(page.whole.then(|| ("cursor", "start".to_owned())));
    parameters.extend((format == OutputFormat::Summary).then(|| ("summaries", "true".to_owned())));
    parameters
}

impl QueryArgs {
    fn format(&self) -> OutputFormat {
        let is_terminal = Destination::stdout() == Destination::Terminal;
        self.output.unwrap_or(if is_terminal { OutputFormat::Summary } else { OutputFormat::Default })
    }

    /// Whether the user expects all matching lines.
    fn is_export(&self) -> bool {
        self.format() == OutputFormat::Csv
            || (self.time.range.is_some() && Destination::stdout() == Destination::Other)
    }

    fn limit(&self) -> usize {
        self.limit.unwrap_or(if self.is_export() { 0 } else { DEFAULT_LIMIT })
    }

    fn has_context(&self) -> bool {
        self.context.or(self.before_context).or(self.after_context).is_some()
    }

    /// The time zone of the default format.
    fn display_zone(&self) -> TimeZone {
        self.time.timezone.clone().unwrap_or_else(stdout_zone)
    }

    fn printer(&self) -> Printer {
        Printer::for_stdout(self.format()).in_zone(self.display_zone())
    }

    /// Rejects the combinations in which a flag would be ignored.
    fn check_flags(&self, is_whole_range: bool) -> Result<()> {
        let is_csv = self.format() == OutputFormat::Csv;
        let is_metric = parse(&self.query).is_ok() && parse_log(&self.query).is_err();

        let message = if is_csv && self.has_context() {
            "-A, -B and -C do not work with CSV; use --output jsonl"
        } else if !self.columns.is_empty() && (!is_csv || is_metric) {
            "--columns needs --output csv, and a log query or a search"
        } else if self.instant && self.time.range.is_some() && !is_whole_range {
            "--instant with --range needs the window [$__range]; put the query in single quotes"
        } else {
            return Ok(());
        };
        Err(ExitError { exit: Exit::Usage, message: message.to_owned() }.into())
    }

    /// Makes the node return the fields for `--columns`. The node reports an invalid query.
    fn request_fields(&mut self) {
        if !self.columns.is_empty()
            && let Ok(log) = parse_log(&self.query)
        {
            self.query = format!(r#"{log} | __fields__="*""#);
        }
    }

    fn parameters(&self, page: Page, forward: bool) -> Vec<(&'static str, String)> {
        let mut parameters = page_parameters(&self.query, page, forward, self.format());
        parameters.extend(self.explain.then(|| ("explain", "true".to_owned())));
        parameters.extend(self.step.clone().map(|step| ("step", step)));
        parameters
    }

    /// Suggests a longer time range if a complete result is empty.
    fn report_no_match(&self, matches: usize, exit: Exit) {
        if matches > 0 || exit != Exit::Done {
            return;
        }

        let TimeArgs { since, from, to, .. } = &self.time;
        if self.time.range.is_some() {
            self.tell("note: no lines match in this time range");
        } else if from.is_none() && to.is_none() && self.time.has_length() {
            self.tell(&format!(
                "note: no lines match in the last {since}; use --since to search further back"
            ));
        } else if from.is_none() && self.time.has_length() {
            self.tell(&format!(
                "note: no lines match in the {since} before the end of the range; use --since to search further back"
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
    let answer: Answer = query_instant(client, args, time).await?;

    print_numbers(answer.data, args)?;
    Ok(warn(&answer.warnings, Exit::Done))
}

async fn query_instant(client: &Client, args: &QueryArgs, time: i64) -> Result<Answer> {
    let mut parameters = vec![("query", args.query.clone()), ("time", time.to_string())];
    parameters.extend(args.explain.then(|| ("explain", "true".to_owned())));
    let answer = client.get("/loki/api/v1/query", &parameters);
    let answer: Answer = waiting(answer, PROGRESS_AFTER, &mut |line| args.tell(line)).await?;
    answer.data.explain.iter().for_each(|line| eprint_row(line));
    Ok(answer)
}

/// Prints the warnings of a partial result, and returns the exit status that they call for.
pub(crate) fn warn(warnings: &[String], exit: Exit) -> Exit {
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
    let response = client.send(request, Some(query)).await?;
    let access = response.headers().get(FINGERPRINT_HEADER).map(|value| value.as_bytes().to_vec());

    let body = response.bytes().await.map_err(|error| client.unreachable(&error))?;
    let answer = serde_json::from_slice(&body).with_context(|| {
        format!(
            "unexpected response from `{}/loki/api/v1/query_range`; check that it is a Grapevine node",
            client.base()
        )
    })?;
    Ok(Answer { access, ..answer })
}

/// Merges the lines of all streams in timestamp order. With `has_fields`, their labels include metadata and parsed fields.
fn stream_lines_of(result: Value, forward: bool, has_fields: bool) -> Result<Vec<StreamLine>> {
    let streams: Vec<StreamResult> =
        serde_json::from_value(result).context("parse the streams in the response")?;
    let mut lines: Vec<StreamLine> = Vec::new();
    for StreamResult { stream, values } in streams {
        let stream = Arc::new(stream);

        for entry in values {
            lines.push(entry.into_line(&stream, has_fields)?);
        }
    }
    // Stable: lines of one stream with one timestamp keep the server's order.
    if forward {
        lines.sort_by_key(|entry| entry.line.timestamp);
    } else {
        lines.sort_by_key(|entry| std::cmp::Reverse(entry.line.timestamp));
    }
    Ok(lines)
}

/// Prints the common labels once and hides them on each line. They are unknown while more pages may follow.
fn hide_common(printer: &mut Printer, lines: &[StreamLine], silent: bool) {
    let shared = common(lines.iter().map(|entry| &entry.line.labels));
    if silent || shared.is_empty() || lines.len() < 2 {
        return;
    }
    eprint_row(&format!("Common labels: {}", show(&shared)));
    printer.hide(shared);
}

fn print_lines(printer: &Printer, lines: &[StreamLine]) -> Result<()> {
    let mut out = io::BufWriter::new(out());
    for line in lines {
        printer.entry(&mut out, line, None).context("write to standard output")?;
    }
    out.flush().context("write to standard output")
}

/// Prints a metric result. The default is a table on a terminal, and otherwise JSON, like logcli.
fn print_numbers(mut data: Data, args: &QueryArgs) -> Result<()> {
    let is_csv = args.format() == OutputFormat::Csv;
    let is_table = args.format() == OutputFormat::Summary
        || (args.format() == OutputFormat::Default && Destination::stdout() == Destination::Terminal);
    if is_csv || is_table {
        let is_sorted = args.query.contains("sort(") || args.query.trim_start().starts_with("sort");
        if data.result_type == "vector"
            && !is_sorted
            && let Value::Array(vector) = &mut data.result
        {
            sort_by_value(vector);
        }

        if is_csv {
            return print(metric_csv(&data.result_type, &data.result, &args.time.zone(), args.csv)?);
        }
        return print(metric_table(&data.result_type, &data.result, &args.display_zone())?);
    }
    if args.format() == OutputFormat::Jsonl {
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

    use super::waiting;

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
