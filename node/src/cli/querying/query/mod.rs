//! `grapevine query`: runs log and metric queries.

pub(super) mod all_lines;
mod answer;
mod context;
mod csv_column;
mod csv_lines;
mod export;
mod grouping;
mod lines;
mod metric_parts;
mod neighbors;
mod notes;

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_logql::parse::{parse, parse_log};
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use self::answer::{Answer, Data, query_range};
use self::csv_lines::CsvLines;
use self::grouping::GroupArgs;
use self::lines::{Batch, Lines, Request};
use super::long_range::length_limit;
use super::search::{ALL_STREAMS, to_logql};
use super::service_label;
use crate::cli::arguments::{ClientArgs, OutputFormat};
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::metric_table::{group_table, metric_csv, metric_table, sort_by_value};
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{Printer, StreamLine, common, counted, out, print, show, stdout_zone};
use crate::cli::time::TimeArgs;

/// The delay before the first progress message on standard error, and the interval between the following
/// ones.
const PROGRESS_AFTER: Duration = Duration::from_secs(2);
/// How long the command looks for a line beyond its limit. That search may have to read the rest of the time range.
const LIMIT_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of lines that are printed without `--limit`, except in an export.
const DEFAULT_LIMIT: usize = 30;
/// The size of the writes to standard output.
const BUFFER_BYTES: usize = 64 << 10;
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
    /// Fetch the lines in pages of this size, instead of as one stream.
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

    if parse_log(&args.query).is_err() && !args.query.trim_start().starts_with('{') {
        return Box::pin(print_range(&client, &args, (start, end))).await;
    }

    let mut lines = args.waiting(Box::pin(Lines::open(&client, args.request((start, end))))).await?;
    let (exit, matches) = if args.has_context() {
        args.waiting(Box::pin(context::run(&client, &args, start..end, &mut lines))).await?
    } else {
        Box::pin(print_lines(&args, &mut lines)).await?
    };

    if !args.quiet {
        Box::pin(notes::report(&client, &args.query, (start, end))).await;
    }
    // Even with a correction, the search may be right and the time range too short.
    args.report_no_match(matches, exit);
    if matches == 0 || matches < args.limit() {
        return Ok(exit);
    }
    Box::pin(report_limit(&args, lines, exit)).await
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

/// Prints the result of a metric query over a time range.
async fn print_range(client: &Client, args: &QueryArgs, range: (i64, i64)) -> Result<Exit> {
    if args.has_context() {
        let message = "-A, -B and -C need a log query or a search".to_owned();
        return Err(ExitError { exit: Exit::Usage, message }.into());
    }

    let answer: Answer =
        match args.waiting(query_range(client, &args.query, &args.metric_parameters(range))).await {
            Ok(answer) => answer,
            Err(error) => {
                let length = length_limit(&error).ok_or(error)?;
                args.waiting(Box::pin(metric_parts::query(client, args, range, length))).await?
            }
        };

    let exit = warn(&answer.warnings, Exit::Done);
    answer.data.explain.iter().for_each(|line| eprint_row(line));
    print_numbers(answer.data, args)?;
    Ok(exit)
}

/// Prints the result of a log query. Returns the exit status and the number of lines.
async fn print_lines(args: &QueryArgs, all: &mut Lines<'_>) -> Result<(Exit, usize)> {
    let format: OutputFormat = args.format();
    let mut printer = args.printer();
    let mut csv = CsvLines::new(&args.columns, args.time.zone(), args.csv);
    let mut known_warnings: BTreeSet<String> = BTreeSet::new();
    let mut exit = Exit::Done;
    let mut printed = 0;
    let mut reported = Instant::now();

    while let Some(Batch { lines, mut warnings, explain }) = args.waiting(all.next()).await? {
        warnings.retain(|warning| known_warnings.insert(warning.clone()));
        exit = warn(&warnings, exit);
        explain.iter().for_each(|line| eprint_row(line));

        if format == OutputFormat::Csv {
            csv.print(&lines)?;
        } else {
            if printed == 0 && format == OutputFormat::Default {
                // An export keeps the source on each line.
                hide_common(&mut printer, &lines, args.quiet || args.is_export() || !all.is_finished());
            }
            write_lines(&printer, &lines)?;
        }

        printed += lines.len();
        if reported.elapsed() > PROGRESS_AFTER {
            args.tell(&format!("… {} so far", counted(printed, "line")));
            reported = Instant::now();
        }
    }

    if printed > 0 && !args.quiet {
        csv.report_empty_columns();
    }
    Ok((exit, printed))
}

/// Says on standard error if the limit cut the result, which makes only an export incomplete.
async fn report_limit(args: &QueryArgs, lines: Lines<'_>, exit: Exit) -> Result<Exit> {
    let message =
        |more: &str| format!("stopped at the limit of {}, and {more}; use --limit 0 for all", args.limit());
    let check = lines.has_more();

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

    fn request(&self, range: (i64, i64)) -> Request<'_> {
        Request {
            query: &self.query,
            range,
            forward: self.forward || self.direction == Order::Forward,
            limit: self.limit(),
            page_lines: self.batch.map(|lines| lines as usize),
            has_fields: !self.has_context(),
            fields: &self.columns,
            has_summaries: self.format() == OutputFormat::Summary,
            has_plan: self.explain,
            is_for_deletion: false,
        }
    }

    fn metric_parameters(&self, range: (i64, i64)) -> Vec<(&'static str, String)> {
        let mut parameters = Request { has_summaries: false, ..self.request(range) }.parameters(range);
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

    async fn waiting<T>(&self, answer: impl Future<Output = T>) -> T {
        waiting(answer, PROGRESS_AFTER, &mut |line| self.tell(line)).await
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
    let answer: Answer = args.waiting(answer).await?;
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

/// Prints the common labels once and hides them on each line. They are unknown while more pages may follow.
fn hide_common(printer: &mut Printer, lines: &[StreamLine], silent: bool) {
    let shared = common(lines.iter().map(|entry| &entry.line.labels));
    if silent || shared.is_empty() || lines.len() < 2 {
        return;
    }
    eprint_row(&format!("Common labels: {}", show(&shared)));
    printer.hide(shared);
}

fn write_lines(printer: &Printer, lines: &[StreamLine]) -> Result<()> {
    let mut out = io::BufWriter::with_capacity(BUFFER_BYTES, out());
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
