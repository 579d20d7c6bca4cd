//! `grapevine tail`: a live tail over Loki's WebSocket API.
//!
//! A node closes each tail after an hour and when it restarts. The command then reconnects and resumes from
//! the last position that the node has sent, without printing a line twice.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use futures_util::StreamExt;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_base::tls::trust;
use grapevine_storage::backoff;
use reqwest::StatusCode;
use serde::Deserialize;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{Connector, connect_async_tls_with_config};

use super::entry::Entry;
use super::search::{ALL_STREAMS, to_logql};
use super::service_label;
use super::tail_position::{Resume, Start};
use crate::cli::arguments::{ClientArgs, OutputFormat};
use crate::cli::client::{self, Client};
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{Labels, Printer, out};

/// The initial and the maximum delay before reconnecting.
const RETRY_FIRST: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(3);
/// How far back the first lines are taken from, in nanoseconds.
const HOUR: i64 = 3_600_000_000_000;
/// The maximum number of missed lines that are requested by their timestamps, if the tail cannot resume.
const LINES_AGAIN_MAX: u32 = 5000;
/// Close reasons after which the tail reconnects: the node is stopping, the maximum duration is reached, or
/// the node still counts the previous connection.
const PASSING: [&str; 4] = ["shutting down", "max duration", "closed the connection", "concurrent tail"];
/// A node pings every second, and a position waits for at most five seconds of `--delay-for`.
const PINGS_WITHOUT_POSITION_MAX: u32 = 8;
const RESUMED_BY_TIME: &str = "warning: the tail resumed by timestamps, because the server sent no position; \
    lines that arrived late in the meantime may be missing";

/// Arguments of `grapevine tail`.
#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// LogQL log query, or a search such as 'level>=error -healthz'. Metric queries are not supported.
    #[arg(default_value = ALL_STREAMS)]
    query: String,
    /// More search terms.
    terms: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    /// Maximum number of lines from the past hour to print first.
    #[arg(long, default_value_t = 10)]
    limit: u32,
    /// Seconds to wait for late lines so that they are printed in order, at most 5.
    #[arg(long, default_value_t = 0)]
    delay_for: u32,
    /// Output format [default: `summary` on a terminal, and otherwise `default`].
    #[arg(long, short, value_parser = OutputFormat::parser_without_csv())]
    output: Option<OutputFormat>,
}

impl TailArgs {
    fn format(&self) -> OutputFormat {
        let is_terminal = Destination::stdout() == Destination::Terminal;
        self.output.unwrap_or(if is_terminal { OutputFormat::Summary } else { OutputFormat::Default })
    }
}

#[derive(Debug, Deserialize)]
struct Frame {
    #[serde(default)]
    streams: Vec<Stream>,
    #[serde(default)]
    dropped_entries: Option<Vec<serde_json::Value>>,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    position: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Stream {
    stream: Labels,
    values: Vec<Entry>,
}

/// Runs `grapevine tail` until it is interrupted.
///
/// # Errors
/// The first connection fails, or the node rejects the tail.
pub(crate) async fn run(mut args: TailArgs) -> Result<Exit> {
    args.query = to_logql(&args.query, &args.terms, false)?;
    let client = Client::new(&args.client)?;
    let now: i64 = SystemClock.now();
    service_label::check_selectors(&client, &args.query, (now - HOUR, now)).await;

    let (printer, resume) = (Printer::for_stdout(args.format()), Resume::new(SystemClock.now()));
    let mut tail = Tail { printer, resume, failures: 0, is_confirmed: false };
    let mut start = Start::First;
    loop {
        match tail.follow(&client, &args, &start).await {
            Ok(()) => {}
            Err(Ended::Fatal(error)) => return Err(error),
            Err(Ended::Broken(error)) if !tail.resume.has_begun() => return Err(error),
            Err(Ended::Broken(error)) => {
                if tail.failures == 0 {
                    eprint_row(&format!("{error:#}; reconnecting"));
                }
                tokio::time::sleep(backoff::delay(RETRY_FIRST, RETRY_MAX, tail.failures)).await;
                tail.failures += 1;
            }
        }
        start = tail.resume.begin_again();
    }
}

/// Why a connection ended.
enum Ended {
    /// A retry would fail in the same way.
    Fatal(anyhow::Error),
    /// A retry may succeed.
    Broken(anyhow::Error),
}

impl From<anyhow::Error> for Ended {
    fn from(error: anyhow::Error) -> Self {
        Ended::Fatal(error)
    }
}

struct Tail {
    printer: Printer,
    resume: Resume,
    /// The number of attempts since the last working connection.
    failures: u32,
    /// Whether the current connection has sent a position, or has shown that it sends none.
    is_confirmed: bool,
}

impl Tail {
    /// Prints the lines of one connection.
    async fn follow(&mut self, client: &Client, args: &TailArgs, start: &Start) -> Result<(), Ended> {
        let request = request(client, args, start)?;
        let connector = connector(client)?;
        let connected = connect_async_tls_with_config(request, None, false, Some(connector)).await;
        let (mut socket, _) = connected.map_err(|error| refused(client.base(), error, &args.query))?;
        self.resume.note_connection(SystemClock.now());
        self.is_confirmed = false;
        if matches!(start, Start::Time(_)) {
            eprint_row(RESUMED_BY_TIME);
        }

        let mut pings: u32 = 0;
        while let Some(message) = socket.next().await {
            let message = message.context("lost the connection to the node").map_err(Ended::Broken)?;
            self.resume.note_connection(SystemClock.now());

            match message {
                Message::Text(text) => self.print(text.as_str())?,
                Message::Ping(_) if !self.is_confirmed => {
                    pings += 1;
                    if pings > PINGS_WITHOUT_POSITION_MAX {
                        self.confirm(None);
                        if matches!(start, Start::Position(..)) {
                            eprint_row(RESUMED_BY_TIME);
                        }
                    }
                }
                Message::Close(Some(close)) if !close.reason.is_empty() => {
                    let message = format!("the node ended the tail: {}", close.reason);
                    let may_go_on = PASSING.iter().any(|reason| close.reason.contains(reason));
                    let is_first = close.reason.contains("concurrent tail") && *start == Start::First;
                    let error = ExitError { exit: Exit::Refused, message }.into();
                    return Err(if may_go_on && !is_first {
                        Ended::Broken(error)
                    } else {
                        Ended::Fatal(error)
                    });
                }
                Message::Close(_) => break,
                _ => {}
            }
        }
        Err(Ended::Broken(anyhow::anyhow!("the node closed the connection")))
    }

    /// Records that the connection works.
    fn confirm(&mut self, position: Option<String>) {
        self.resume.set_position(position);
        (self.is_confirmed, self.failures) = (true, 0);
    }

    fn print(&mut self, text: &str) -> Result<()> {
        let frame: Frame = serde_json::from_str(text).context("unexpected tail message from the node")?;
        let mut out = out();
        for Stream { stream, values } in frame.streams {
            for entry in values {
                let entry = entry.into_line(&stream, true)?;
                if self.resume.is_new(&entry.line) {
                    self.printer.entry(&mut out, &entry, None).context("write to standard output")?;
                }
            }
        }
        out.flush().context("write to standard output")?;
        frame.warnings.iter().for_each(|warning| eprint_row(&format!("warning: {warning}")));
        let dropped = frame.dropped_entries.map_or(0, |entries| entries.len());
        if dropped > 0 {
            eprintln!(
                "warning: the node dropped {dropped} lines because they came faster than the tail could send them"
            );
        }

        if frame.position.is_some() {
            self.confirm(frame.position);
        }
        Ok(())
    }
}

fn request(
    client: &Client,
    args: &TailArgs,
    start: &Start,
) -> Result<tungstenite::handshake::client::Request> {
    let base = client.base().replacen("http", "ws", 1);
    let mut url = reqwest::Url::parse(&format!("{base}/loki/api/v1/tail")).context("invalid --addr")?;
    let limit = if *start == Start::First { args.limit } else { LINES_AGAIN_MAX };
    url.query_pairs_mut()
        .append_pair("query", &args.query)
        .append_pair("limit", &limit.to_string())
        .append_pair("delay_for", &args.delay_for.to_string());
    let (position, time) = match start {
        Start::First => ("start", None),
        Start::Position(position, time) => (position.as_str(), Some(time)),
        Start::Time(time) => ("start", Some(time)),
    };
    url.query_pairs_mut()
        .append_pair("position", position)
        .extend_pairs(time.map(|time| ("start", time.to_string())));
    if args.format() == OutputFormat::Summary {
        url.query_pairs_mut().append_pair("summaries", "true");
    }
    let mut request = url.as_str().into_client_request().context("build the request")?;
    if let Some(tenant) = client.org_id() {
        let value = tenant.parse().context("--org-id is not a valid HTTP header value")?;
        request.headers_mut().insert("X-Scope-OrgID", value);
    }
    if let Some(login) = client.login() {
        let value = login.parse().context("the credentials are not a valid HTTP header value")?;
        request.headers_mut().insert("Authorization", value);
    }
    Ok(request)
}

/// The TLS connector that trusts `--ca-cert`, or else the system's and the public CAs.
fn connector(client: &Client) -> Result<Connector> {
    let config = client.authorities().map_or_else(|| trust::bundled_and(Vec::new()), trust::config)?;
    Ok(Connector::Rustls(Arc::new(config)))
}

fn refused(base: &str, error: tungstenite::Error, query: &str) -> Ended {
    match error {
        tungstenite::Error::Http(answer) => {
            let text = answer.body().as_deref().map(String::from_utf8_lossy).unwrap_or_default();
            let status = StatusCode::from_u16(answer.status().as_u16()).unwrap_or(StatusCode::BAD_REQUEST);
            let message = client::refusal(base, status, &text, Some(query));
            match status.is_server_error() {
                true => Ended::Broken(ExitError { exit: Exit::Unreachable, message }.into()),
                false => Ended::Fatal(ExitError { exit: Exit::Refused, message }.into()),
            }
        }
        error => Ended::Broken(client::unreachable(base, error).into()),
    }
}
