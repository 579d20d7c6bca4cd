//! `grapevine push`: sends lines from files or standard input to a stream.
//!
//! A thread reads the input. The first line of a pipe is sent immediately, and lines that arrive during a
//! push form the next batch. This gives a running program low latency, and a large file large batches. On a slow link, a batch
//! is divided among several requests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use clap::Args;
use grapevine_agent::send::link::Link;
use grapevine_base::config::units::ByteSize;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_base::tls::encoding::{self, Encoding};
use grapevine_logql::formats::Event;
use grapevine_pipeline::events::{Boundaries, Boundary, Recognizer};
use grapevine_pipeline::timestamp::format::TimeFormat;
use grapevine_pipeline::timestamp::{LineClock, Timestamp};
use grapevine_server::api::write::ingest::REJECTED_LINES_HEADER;
use jiff::tz::TimeZone;
use reqwest::{Method, Response, StatusCode};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::dated_files;
use super::line_reader::{self, Lines, NoText};
use crate::cli::arguments::{ClientArgs, Source};
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::{LabelMap, counted};

/// The maximum number of lines and bytes in a batch.
const BATCH_LINES_MAX: usize = 10_000;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Batches that are read ahead.
const AHEAD: usize = 2;
/// How long an event from a pipe waits for its next line.
const EVENT_WAIT: Duration = Duration::from_secs(3);
/// A file is read twice only if one of this many first lines has a date without a year, or without a certain order.
const PROBE_LINES: u64 = 1000;
/// How long to retry a node that has accepted lines before, and the interval between attempts.
const AWAY_MAX: Duration = Duration::from_secs(600);
const RETRY_EVERY: Duration = Duration::from_secs(1);
const RETRIED: [StatusCode; 5] = [
    StatusCode::REQUEST_TIMEOUT,
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::BAD_GATEWAY,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];
/// Even the first request is retried if it is cut off after this long, which suggests a slow link and not a wrong address.
const SLOW_REQUEST: Duration = Duration::from_secs(5);
/// Parts of a node's response that reject single lines while the others are stored, and the reason to show.
const REJECTIONS: [(&str, &str); 4] = [
    ("max entry size", "they are longer than `limits.max_line_size`"),
    ("timestamp too old", "they are older than `limits.reject_old_samples_max_age`"),
    ("timestamp too new", "they are further in the future than `limits.creation_grace_period`"),
    ("entry too far behind", "they are older than the retention period or `limits.max_out_of_order_age`"),
];

/// Arguments of `grapevine push`.
#[derive(Debug, Args)]
pub(crate) struct PushArgs {
    /// Files to send, optionally compressed with gzip, bzip2, xz, zstd or lz4. With no file or `-`, standard
    /// input is read.
    files: Vec<Source>,
    #[command(flatten)]
    client: ClientArgs,
    /// Stream label; can be repeated. Lines from a file also get the label `filename`.
    #[arg(long = "label", short, value_name = "NAME=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
    /// Use the timestamp in each line instead of the current time. A line without a timestamp is placed after
    /// the previous line. Without this flag, a user at a terminal is asked if a file starts with a timestamp.
    #[arg(long)]
    own_times: bool,
    /// Timestamp format, in strftime ('%d/%m/%Y %H:%M:%S') or Go ('02/01/2006 15:04:05') notation. Implies
    /// --own-times.
    #[arg(long, value_name = "FORMAT", value_parser = TimeFormat::parse)]
    time_format: Option<TimeFormat>,
    /// Store the lines of one event, such as a stack trace or an SQL statement, as one entry.
    #[arg(long)]
    multiline: bool,
    /// Definition of a custom log format, for --own-times and --multiline; can be repeated.
    #[arg(long = "format-file", value_name = "FILE")]
    format_files: Vec<PathBuf>,
    /// Encoding of input that is not UTF-8 and has no byte order mark, such as windows-1251 or shift_jis.
    #[arg(long, value_name = "NAME", value_parser = encoding::named)]
    encoding: Option<&'static Encoding>,
    /// Limit the average upload rate, such as 4KB on a metered link. By default, or with 0, there is no limit.
    #[arg(long, value_name = "SIZE")]
    max_bytes_per_second: Option<ByteSize>,
    /// Do not print the number of sent lines and their time range, and do not ask about timestamps. Warnings
    /// are still printed.
    #[arg(long, short)]
    quiet: bool,
}

pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Runs the command.
pub(crate) async fn run(args: PushArgs) -> Result<Exit> {
    let own_times = args.own_times || args.time_format.is_some();
    if !(args.format_files.is_empty() || own_times || args.multiline) {
        return Err(usage("--format-file has no effect without --own-times or --multiline".to_owned()).into());
    }
    let options = ReadOptions {
        own_times,
        multiline: args.multiline,
        format: args.time_format.clone(),
        encoding: args.encoding,
        recognizer: Recognizer::load(&args.format_files).map_err(usage)?,
    };

    let files = if args.files.is_empty() { vec![Source::from("-")] } else { args.files.clone() };
    let mut sender = Sender {
        client: Client::for_uploads(&args.client)?,
        link: Link::new(args.max_bytes_per_second.map(|size| size.0)),
        sent: 0,
        rejected: BTreeMap::new(),
    };
    let dated =
        if own_times || args.quiet { Vec::new() } else { files_with_own_times(&files, &options).await };

    let mut is_incomplete = false;
    for file in &files {
        let mut labels: LabelMap = args.labels.iter().cloned().collect();
        if file != Path::new("-") {
            labels.entry("filename".to_owned()).or_insert_with(|| file.display().to_string());
        } else if labels.is_empty() {
            labels.insert("job".to_owned(), "push".to_owned());
        }
        let options = ReadOptions { own_times: own_times || dated.contains(file), ..options.clone() };
        let pushed = push_file(&mut sender, file, &labels, options).await;
        for (reason, count) in std::mem::take(&mut sender.rejected) {
            eprintln!(
                "warning: the node rejected {} of `{}`: {reason}",
                counted(count, "line"),
                file.display()
            );
            is_incomplete = true;
        }
        if pushed.is_err() && sender.sent > 0 {
            let verb = if sender.sent == 1 { "was" } else { "were" };
            eprintln!("{} {verb} sent before the error", counted(sender.sent, "line"));
        }
        let report = pushed?;
        report.notes.iter().for_each(|note| eprintln!("{note}"));
        if !args.quiet
            && let Some(range) = &report.time_range
        {
            eprintln!("{range}");
        }
        is_incomplete |= report.is_incomplete;
    }
    if !args.quiet {
        eprintln!("{} sent", counted(sender.sent, "line"));
    }
    Ok(if is_incomplete { Exit::Incomplete } else { Exit::Done })
}

/// The files whose timestamps the user wants to keep, although no flag says so.
async fn files_with_own_times(files: &[Source], options: &ReadOptions) -> Vec<Source> {
    if files.iter().any(|file| file == Path::new("-")) || !dated_files::can_ask() {
        return Vec::new();
    }

    let dated = Vec::from_iter(files.iter().filter(|file| first_timestamp(file, options).is_some()).cloned());
    if !dated.is_empty() && dated_files::ask(&dated[0]).await { dated } else { Vec::new() }
}

/// The timestamp of a regular file's first line. Errors are reported when the file is sent.
fn first_timestamp(path: &Path, options: &ReadOptions) -> Option<i64> {
    let mut clock = LineClock::new(modified(path)?, TimeZone::system()).for_import(None);
    clock.set_now(SystemClock.now());

    let line = Lines::new(line_reader::open(path).ok()?, "", options.encoding).ok()?.line().ok()??;
    let (time, timestamp) =
        clock.read_event(line.as_bytes(), options.recognizer.clone().read(line.as_bytes()));
    matches!(timestamp, Timestamp::Usable(_)).then_some(time)
}

/// What the user should know about a file that was read.
#[derive(Debug, Default)]
struct Report {
    notes: Vec<String>,
    /// The time range of a file in which every line has a timestamp. Otherwise it is part of a note.
    time_range: Option<String>,
    /// Whether text, timestamps or the structure of documents were lost.
    is_incomplete: bool,
}

impl Report {
    fn of_decoding(lines: &Lines, name: &str) -> Report {
        let replaced =
            "had invalid bytes, which were replaced with U+FFFD; if it is not UTF-8, set --encoding";

        let mut report = Report::default();
        report.warn(lines.replaced, true, name, replaced);
        report.warn(lines.padded, false, name, "started with NUL bytes, which were removed");

        if let Some(error) = &lines.array_error {
            report.notes.push(format!(
                "error: the JSON array in `{name}` is invalid: {error}; its valid items were sent as documents, and \
                 the rest as text"
            ));
            report.is_incomplete = true;
        }
        report
    }

    fn warn(&mut self, count: u64, is_loss: bool, name: &str, what: &str) {
        if count > 0 {
            self.notes.push(format!("warning: {} of `{name}` {what}", counted(count, "line")));
            self.is_incomplete |= is_loss;
        }
    }
}

/// The timestamps that were found in a file.
#[derive(Debug, Default)]
struct Times {
    usable: u64,
    future: u64,
    missing: u64,
    /// The earliest and the latest time that lines were given.
    range: Option<(i64, i64)>,
}

impl Times {
    fn add(&mut self, (time, timestamp): (i64, Timestamp)) -> i64 {
        match timestamp {
            Timestamp::Usable(_) => self.usable += 1,
            Timestamp::Future => self.future += 1,
            Timestamp::Missing => self.missing += 1,
        }
        let (first, last) = self.range.unwrap_or((time, time));
        self.range = Some((first.min(time), last.max(time)));
        time
    }

    fn report(&self, name: &str, report: &mut Report) {
        let Some((first, last)) = self.range else { return };
        let future =
            "had a timestamp in the future and got that of the line before; check the time zone (TZ)";
        report.warn(self.future, true, name, future);
        if self.usable == 0 {
            let what = "had no recognized timestamp and got the file's modification time, or the current time \
                        for a pipe; describe the format with --time-format";
            report.warn(self.missing, true, name, what);
        }
        let shown = |time: i64| jiff::Timestamp::from_nanosecond(time.into()).unwrap_or_default();
        let range = format!("the time range is {:.0} to {:.0}", shown(first), shown(last));

        let undated = self.missing + self.future;
        if undated > 0 {
            let all = counted(undated + self.usable, "line");
            report.notes.push(format!("`{name}`: {undated} of {all} had no usable timestamp; {range}"));
        } else {
            report.time_range = Some(format!("`{name}`: {range}"));
        }
    }
}

/// Lines with their timestamps. `None` stands for the time of sending.
type Batch = Vec<(Option<i64>, String, Boundary)>;

async fn push_file(
    sender: &mut Sender,
    file: &Path,
    labels: &LabelMap,
    options: ReadOptions,
) -> Result<Report> {
    let source = line_reader::open(file)
        .map_err(|error| usage(format!("cannot read `{}`: {error}", file.display())))?;
    let (batches, mut read) = mpsc::channel(AHEAD);
    let multiline = options.multiline;
    let reader = Reader { path: file.to_owned(), options, batches };
    // Not a runtime task: reading a terminal can block indefinitely, and the command must be able to exit.
    let reading = std::thread::spawn(move || reader.read(source));

    // The events of a file must not depend on timing, or importing it again could store lines twice.
    let is_pipe = modified(file).is_none();
    let mut batch = Batch::new();
    let mut last = 0;
    loop {
        let lines = tokio::select! {
            biased;
            lines = read.recv() => lines,
            () = sleep(EVENT_WAIT), if is_pipe && !batch.is_empty() => None,
        };
        let unfinished = match lines {
            None if batch.is_empty() => break,
            None => None,
            Some(lines) => {
                append(&mut batch, lines);
                while bytes(&batch) < BATCH_BYTES_MAX && batch.len() < BATCH_LINES_MAX {
                    let Ok(more) = read.try_recv() else { break };
                    append(&mut batch, more);
                }
                batch.pop_if(|_| multiline)
            }
        };

        if !batch.is_empty() {
            sender.push(labels, &batch, &mut last).await?;
        }
        batch = Batch::from_iter(unfinished);
    }
    reading.join().unwrap_or_else(|_| Err(anyhow::anyhow!("failed to read `{}`", file.display())))
}

/// Adds lines to a batch, and joins those that continue an event.
fn append(batch: &mut Batch, lines: Batch) {
    for (time, line, boundary) in lines {
        match batch.last_mut() {
            Some((_, event, _)) if boundary == Boundary::Continuation => event.extend(["\n", &line]),
            _ => batch.push((time, line, boundary)),
        }
    }
}

fn usage(message: String) -> ExitError {
    ExitError { exit: Exit::Usage, message }
}

fn ambiguous_date(name: &str, line: u64) -> ExitError {
    usage(format!(
        "the date in line {line} of `{name}` can be read in several ways; give its order with --time-format, such as \
         '%d/%m/%y %H:%M:%S' or '%y/%m/%d %H:%M:%S'"
    ))
}

fn bytes(batch: &Batch) -> usize {
    batch.iter().map(|(_, line, _)| line.len()).sum()
}

#[derive(Clone, Default)]
struct ReadOptions {
    own_times: bool,
    multiline: bool,
    format: Option<TimeFormat>,
    encoding: Option<&'static Encoding>,
    recognizer: Recognizer,
}

struct Reader {
    path: PathBuf,
    options: ReadOptions,
    batches: mpsc::Sender<Batch>,
}

impl Reader {
    fn clock(&self, written: i64) -> LineClock {
        LineClock::new(written, TimeZone::system()).for_import(self.options.format.clone())
    }

    /// Reads a file whose dates can be understood only as a whole. The second pass reports errors.
    fn survey(&mut self, modified: i64) -> Option<LineClock> {
        let mut lines = Lines::new(line_reader::open(&self.path).ok()?, "", self.options.encoding).ok()?;
        let mut clock = self.clock(modified);
        clock.set_now(SystemClock.now());

        while (lines.read < PROBE_LINES || clock.needs_whole_file())
            && let Ok(Some(line)) = lines.line()
        {
            clock.read_event(line.as_bytes(), self.options.recognizer.read(line.as_bytes()));
        }
        Some(clock)
    }

    /// Reads until the input ends or the receiver is dropped, and returns the report.
    fn read(mut self, source: line_reader::Source) -> Result<Report> {
        let ReadOptions { own_times, multiline, encoding, .. } = self.options;
        let name = self.path.display().to_string();
        let mut lines = Lines::new(source, &name, encoding).map_err(|error| {
            match error.get_ref().is_some_and(|inner| inner.is::<NoText>()) {
                true => usage(error.to_string()).into(),
                false => anyhow::Error::from(error).context(format!("read `{name}`")),
            }
        })?;
        let modified = modified(&self.path);
        let mut clock = self.clock(modified.unwrap_or_default());
        if let Some(earlier) = modified.filter(|_| own_times).and_then(|modified| self.survey(modified)) {
            clock.learn_from(&earlier);
        }

        let mut boundaries = Boundaries::default();
        let mut overflows = 0;
        let mut times = Times::default();
        let mut has_times = false;
        let mut batch = Batch::new();
        let mut size = 0;
        while let Some(line) = lines.line().with_context(|| format!("read `{name}`"))? {
            let mut time = None;
            let mut boundary = Boundary::Start;
            if own_times || multiline || lines.read == 1 {
                let now = SystemClock.now();
                clock.set_now(now);
                clock.handle_written(modified.unwrap_or(now));

                // The note about --own-times is not worth compiling the formats.
                let event = if own_times || multiline {
                    self.options.recognizer.read(line.as_bytes())
                } else {
                    &Event::default()
                };
                let found = clock.read_event(line.as_bytes(), event);
                if own_times && clock.has_ambiguous_date() {
                    return Err(ambiguous_date(&name, lines.read).into());
                }
                if modified.is_none() && found.1 != Timestamp::Missing && !lines.has_more() {
                    clock.handle_caught_up();
                }

                if multiline {
                    boundary = boundaries.classify(line.as_bytes(), event, found.1);
                }
                overflows += u64::from(boundary == Boundary::Overflow);
                has_times |= matches!(found.1, Timestamp::Usable(_));
                time = own_times
                    .then(|| if boundary == Boundary::Continuation { found.0 } else { times.add(found) });
            }
            size += line.len();
            batch.push((time, line, boundary));
            let is_full = batch.len() >= BATCH_LINES_MAX || size >= BATCH_BYTES_MAX;
            if is_full || !lines.has_more() {
                size = 0;
                if self.batches.blocking_send(std::mem::take(&mut batch)).is_err() {
                    return Ok(Report::default());
                }
            }
        }

        let mut report = Report::of_decoding(&lines, &name);
        report.warn(
            overflows,
            false,
            &name,
            "started another entry, because their event is larger than 128 KiB",
        );
        times.report(&name, &mut report);
        if has_times && !own_times {
            report.notes.push(format!(
                "lines of `{name}` were stored with the current time; --own-times keeps their \
                 timestamps, but would now store a second copy"
            ));
        }
        Ok(report)
    }
}

/// When a regular file was last written.
fn modified(path: &Path) -> Option<i64> {
    let metadata =
        std::fs::metadata(path).ok().filter(|metadata| metadata.is_file() && path != Path::new("-"))?;
    i64::try_from(metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()
}

/// Sends batches and counts their lines.
struct Sender {
    client: Client,
    link: Link,
    sent: u64,
    /// The number of rejected lines of the current file, by reason.
    rejected: BTreeMap<String, u64>,
}

impl Sender {
    async fn push(&mut self, labels: &LabelMap, batch: &Batch, last: &mut i64) -> Result<()> {
        // A line keeps its timestamp in every attempt, so the node stores it once.
        let values: Vec<String> = batch
            .iter()
            .map(|(time, line, _)| {
                json!([time.unwrap_or_else(|| next_time(last)).to_string(), line]).to_string()
            })
            .collect();

        let mut unsent = &values[..];
        while !unsent.is_empty() {
            let (response, taken) = self.send(labels, unsent).await?;
            self.count(response, taken as u64).await?;
            unsent = &unsent[taken..];
        }
        Ok(())
    }

    /// Counts the accepted and the rejected lines of a request.
    async fn count(&mut self, response: Response, taken: u64) -> Result<()> {
        let status = response.status();
        let reported =
            response.headers().get(REJECTED_LINES_HEADER).and_then(|value| match value.to_str().ok()? {
                "all" => Some(taken),
                count => count.parse().ok(),
            });
        match self.client.check(response, None).await {
            Ok(_) => self.sent += taken,
            Err(error) if status != StatusCode::BAD_REQUEST => return Err(error),
            Err(error) => {
                let (count, reason) = rejected(&error.to_string(), reported, taken).ok_or(error)?;
                self.sent += taken.saturating_sub(count);
                let total = self.rejected.entry(reason.clone()).or_default();
                // A pipe may stay open for a long time, so the first rejection is shown at once.
                if *total == 0 {
                    eprintln!("warning: the node rejects some lines: {reason}; continuing with the others");
                }
                *total += count;
            }
        }
        Ok(())
    }

    /// Sends as many of the values as suit the link, and returns the response and their number. If the node has accepted
    /// lines before, it retries while the node is unavailable or rate limiting.
    ///
    /// A request has no timeout. The bytes of an abandoned request would still occupy the link, ahead of its retry.
    async fn send(&mut self, labels: &LabelMap, values: &[String]) -> Result<(Response, usize)> {
        let mut failing_since = None;
        loop {
            let (body, taken) = request_body(labels, values, self.link.request_bytes());
            let bytes = body.len();
            let start = self.link.reserve(bytes, Instant::now());
            if start > Instant::now() {
                sleep_until(start).await;
            }

            let request = self.client.request(Method::POST, "/loki/api/v1/push");
            let (result, may_be_too_large) =
                match request.header("content-type", "application/json").body(body).send().await {
                    Ok(response) if RETRIED.contains(&response.status()) => {
                        let is_rate_limited = response.status() == StatusCode::TOO_MANY_REQUESTS;
                        (self.client.check(response, None).await, !is_rate_limited)
                    }
                    Ok(response) => (Ok(response), false),
                    Err(error) => (Err(self.client.unreachable(&error)), !error.is_connect()),
                };
            let error = match result {
                Ok(response) => {
                    self.link.handle_success(bytes, start.elapsed());
                    return Ok((response, taken));
                }
                Err(error) => error,
            };

            if may_be_too_large {
                self.link.handle_failure(bytes);
            }

            let is_retried = self.sent > 0 || may_be_too_large && start.elapsed() >= SLOW_REQUEST;
            if !is_retried || failing_since.is_some_and(|since: Instant| since.elapsed() > AWAY_MAX) {
                return Err(error);
            }

            if failing_since.is_none() {
                eprintln!("{error}; retrying");
                failing_since = Some(Instant::now());
            }
            sleep(RETRY_EVERY).await;
        }
    }
}

/// A body with the first values up to about `bytes_max`, and their number, which is at least one.
fn request_body(labels: &LabelMap, values: &[String], bytes_max: usize) -> (String, usize) {
    let mut bytes = 0;
    let fitting = values.iter().take_while(|value| {
        bytes += value.len() + 1;
        bytes <= bytes_max
    });
    let taken = fitting.count().max(1);

    (
        format!(r#"{{"streams":[{{"stream":{},"values":[{}]}}]}}"#, json!(labels), values[..taken].join(",")),
        taken,
    )
}

/// The number of lines that a node rejected while it stored the others, and why. Returns `None` for any other error.
/// `reported` is the count from the response header. Loki has it only in the text.
fn rejected(response: &str, reported: Option<u64>, sent: u64) -> Option<(u64, String)> {
    let reasons: Vec<_> =
        REJECTIONS.iter().filter(|(part, _)| response.contains(part)).map(|(_, why)| *why).collect();
    if reasons.is_empty() {
        // If the node has stored some lines, the request itself is valid.
        return reported
            .filter(|count| *count < sent)
            .map(|count| (count, "they violate the tenant's limits".to_owned()));
    }
    let number = |word: Option<&str>| word?.parse::<u64>().ok();
    let before = |part: &str| -> u64 {
        response.match_indices(part).filter_map(|(at, _)| number(response[..at].rsplit(' ').next())).sum()
    };
    let ignored: u64 =
        response.split("total ignored: ").skip(1).filter_map(|rest| number(rest.split(' ').next())).sum();
    let count = before(" errors like: ") + before(" other errors") + ignored;
    Some((reported.unwrap_or(count.max(1)), reasons.join(", or ")))
}

/// The current time, strictly increasing, so that lines keep their order and equal lines are not
/// deduplicated.
fn next_time(last: &mut i64) -> i64 {
    *last = SystemClock.now().max(*last + 1);
    *last
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use tokio::sync::mpsc;

    use super::{BATCH_LINES_MAX, Batch, ReadOptions, Reader, Report, next_time, rejected};

    /// The batches of a text, and its report.
    fn read(text: &str, own_times: bool) -> (Vec<Batch>, Report) {
        let (batches, mut read) = mpsc::channel(100);
        let reader = Reader {
            path: "a.log".into(),
            options: ReadOptions { own_times, ..ReadOptions::default() },
            batches,
        };
        let report = reader.read(Box::new(Cursor::new(text.as_bytes().to_vec()))).unwrap();
        let mut all = Vec::new();
        while let Ok(batch) = read.try_recv() {
            all.push(batch);
        }
        (all, report)
    }

    #[test]
    fn a_batch_is_bounded() {
        let (batches, _) = read(&"x\n".repeat(BATCH_LINES_MAX + 1), false);
        assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), [BATCH_LINES_MAX, 1]);
    }

    #[test]
    fn lines_keep_their_own_times_on_request_alone_and_the_user_is_told() {
        let text = "2025-09-22T04:51:01Z a\n  at b\n";
        let (batches, Report { notes, .. }) = read(text, false);
        assert!(batches.concat().iter().all(|(time, ..)| time.is_none()) && notes[0].contains("--own-times"));
        let (batches, report) = read(text, true);
        let times: Vec<_> = batches.concat().iter().map(|(time, ..)| time.unwrap()).collect();
        assert_eq!(times, [1_758_516_661_000_000_000, 1_758_516_661_000_000_001]);
        let summary = "`a.log`: 1 of 2 lines had no usable timestamp; the time range is 2025-09-22T04:51:01Z to \
                       2025-09-22T04:51:01Z";
        assert_eq!((report.notes, report.is_incomplete), (vec![summary.to_owned()], false));
        assert_eq!(read("no time\n", false).1.notes, Vec::<String>::new());
    }

    #[test]
    fn a_file_without_usable_timestamps_is_reported_as_incomplete() {
        let (_, report) = read("a\nb\n", true);
        assert!(report.is_incomplete && report.notes[0].contains("--time-format"), "{report:?}");
        let (batches, report) = read("2025-09-22T04:51:01Z a\n2200-01-01T00:00:00Z b\n", true);
        assert!(
            report.is_incomplete
                && report.notes[0].contains("1 line of `a.log` had a timestamp in the future")
        );
        assert_eq!(batches.concat()[1].0, Some(1_758_516_661_000_000_001));
    }

    #[test]
    fn lines_that_a_node_rejected_are_counted() {
        let count = |text: &str| {
            rejected(&format!("the node returned 400 Bad Request: {text}"), None, 50).map(|(count, _)| count)
        };
        assert_eq!(count("max entry size '10' bytes exceeded"), Some(1));
        assert_eq!(
            count("2 errors like: max entry size; 3 errors like: timestamp too old; and 7 other errors"),
            Some(12)
        );
        assert_eq!(count("reason: 'entry too far behind', user 'a', total ignored: 40 out of 50"), Some(40));
        assert_eq!(count("has label name too long"), None);
        assert_eq!(rejected("2 errors like: max entry size", Some(5), 50).unwrap().0, 5);
        assert_eq!(rejected("a new reason", Some(5), 50).unwrap().0, 5);
        assert_eq!(rejected("has label name too long", Some(50), 50), None);
    }

    #[test]
    fn times_ascend_even_if_the_clock_stands_still() {
        let mut last = i64::MAX - 1;
        assert_eq!(next_time(&mut last), i64::MAX);
    }
}
