//! Reads standard input instead of the configured sources: `… | grapevine agent -stdin -config.file=…`.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use grapevine_pipeline::clock::{Clock, Stamps};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::{Labels, visible};
use grapevine_pipeline::limits::LINE_BYTES_MAX;
use grapevine_pipeline::loss::{Loss, altered};
use grapevine_pipeline::relabel::relabel;
use grapevine_pipeline::stages::Pipeline;
use grapevine_tls::encoding::{UTF_8, decode};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::config::{Config, Source};
use crate::discovery::host_name;
use crate::exec::Exec;
use crate::files::losses;
use crate::files::tail::incomplete_utf8;
use crate::metrics::{DROPPED_ENTRIES, Metrics};
use crate::run::worker::{Shared, Sink, Worker};
use crate::send::push::Network;
use crate::send::{Connection, Destination, Lane, Stores, failover};

/// Maximum number of lines in a batch, and of queued batches.
const LINES_MAX: usize = 1000;
const LOTS_MAX: usize = 4;
/// How often stages are polled for buffered lines that are due.
const POLL: Duration = Duration::from_millis(250);
/// The name of the source in warnings.
const SOURCE: &str = "standard input";

const INVALID_INPUT: Loss = altered(
    losses::INVALID_ENCODING.reason,
    "replaced bytes that are not UTF-8 in a line; convert the input with `iconv`, or send it with `grapevine push --encoding`",
);

/// Sends standard input to all destinations, or prints what would be sent, with the labels and stages of the first job.
///
/// # Errors
/// Standard input cannot be read, a destination cannot be used, or it has rejected lines.
pub(crate) async fn run(config: &Config, clock: Arc<dyn Clock>, prints: bool) -> Result<()> {
    let shared = Shared { clock, stamps: Arc::new(Stamps::default()), metrics: Metrics::default() };
    let job = config.jobs.first();
    let mut labels: Labels =
        [("job".to_owned(), "stdin".to_owned()), ("hostname".to_owned(), host_name())].into();
    if let Some(job) = job
        && let Source::Files(files) = &job.source
        && let Some(first) = files.targets.first()
    {
        labels = relabel(first.clone(), &job.rules).map(visible).unwrap_or_default();
    }
    let labels = Arc::new(labels);
    let (end, ending) = watch::channel(false);
    let (mut sinks, mut sending) = (Vec::new(), tokio::task::JoinSet::new());
    let stores: Arc<dyn Stores> = Arc::new(Network);
    for client in config.clients.iter().filter(|_| !prints) {
        let store = failover::open(client, config, &stores, Exec::Threads, &shared.metrics)?;
        let connection = Connection::new(client, config, store);
        let destination = Destination::new(connection, Some(shared.clock.clone()), shared.metrics.clone());
        let lane = Arc::new(Lane::to(Arc::new(destination)));
        sending.spawn(lane.clone().run(ending.clone()));
        sinks.push(Sink::Lane(lane));
    }
    if prints {
        sinks.push(Sink::Print);
    }
    let pipeline = || job.map_or(Ok(Pipeline::default()), |job| job.pipeline());
    let workers = sinks.into_iter().map(|sink| Ok(Worker::new(shared.clone(), pipeline()?, sink)));
    let mut workers: Vec<Worker> = workers.collect::<Result<_>>()?;

    let (sender, mut lots) = mpsc::channel(LOTS_MAX);
    let (metrics, limits) = (shared.metrics.clone(), config.limits);
    let reading = std::thread::spawn(move || read_lines(io::stdin(), &sender, &metrics));
    loop {
        let lines = match timeout(POLL, lots.recv()).await {
            Ok(Some(lines)) => lines,
            Ok(None) => break,
            Err(_) => {
                for worker in &mut workers {
                    worker.release(false).await;
                }
                continue;
            }
        };
        let limited =
            |line| losses::limit_line(line, limits.line_bytes, limits.cuts, &shared.metrics, SOURCE);
        let lines: Vec<Bytes> = lines.into_iter().filter_map(limited).collect();
        let first = shared.stamps.take(shared.clock.now(), lines.len());
        for worker in &mut workers {
            let entry = |(timestamp, line): (i64, &Bytes)| {
                let mut entry = Entry { labels: labels.clone(), line: line.clone(), ..Entry::default() };
                entry.stamp(timestamp);
                entry
            };
            worker.give((first..).zip(&lines).map(entry).collect()).await;
        }
    }
    for worker in &mut workers {
        worker.release(true).await;
    }
    // There are no receivers in a dry run.
    let _ = end.send(true);
    while sending.join_next().await.is_some() {}
    // The lines before a read error have been sent.
    reading.join().ok().context("failed to read standard input")?.context("failed to read standard input")?;
    let rejected = shared.metrics.total(&DROPPED_ENTRIES);
    ensure!(rejected == 0.0, "{rejected} lines were rejected and are not stored");
    Ok(())
}

/// Reads standard input to its end. A batch is sent as soon as no more input is buffered, so interactive use shows
/// results at once.
fn read_lines(input: impl Read, lots: &mpsc::Sender<Vec<Bytes>>, metrics: &Metrics) -> io::Result<()> {
    let mut input = BufReader::new(input);
    // The beginning of a character at which a long line was split, if the last line was split.
    let mut carried = None::<Vec<u8>>;
    loop {
        let mut lines = Vec::new();
        while lines.len() < LINES_MAX && (lines.is_empty() || input.buffer().contains(&b'\n')) {
            let was_split = carried.is_some();
            let mut line = carried.take().unwrap_or_default();
            input.by_ref().take((LINE_BYTES_MAX - line.len()) as u64).read_until(b'\n', &mut line)?;
            if line.is_empty() {
                break;
            }
            if line.pop_if(|last| *last == b'\n').is_some() {
                line.pop_if(|last| *last == b'\r');
            } else if line.len() == LINE_BYTES_MAX {
                metrics.report(&losses::LINE_SPLIT, SOURCE, 1, &"");
                carried = Some(line.split_off(line.len() - incomplete_utf8(&line)));
            }
            let decoded = decode(&line, UTF_8);
            if decoded.has_replacements {
                metrics.report(&INVALID_INPUT, SOURCE, 1, &"");
            }
            if !(was_split && line.is_empty()) {
                lines.push(Bytes::copy_from_slice(decoded.text.as_bytes()));
            }
        }
        // Stop at the end of the input, or if the receiver is gone.
        if lines.is_empty() || lots.blocking_send(lines).is_err() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use grapevine_pipeline::limits::LINE_BYTES_MAX;
    use tokio::sync::mpsc;

    use super::read_lines;
    use crate::metrics::{INPUT_LOSSES, Metrics};

    fn read(input: &[u8]) -> (Vec<Bytes>, f64) {
        let ((sender, mut lots), metrics) = (mpsc::channel(100), Metrics::default());
        read_lines(input, &sender, &metrics).unwrap();
        (std::iter::from_fn(|| lots.try_recv().ok()).flatten().collect(), metrics.total(&INPUT_LOSSES))
    }

    #[test]
    fn only_the_line_end_is_removed() {
        let (lines, reports) = read("\u{feff}a \t\r\n\n b ".as_bytes());
        assert_eq!(lines, ["a \t", "", " b "]);
        assert_eq!(reports, 0.0);
    }

    #[test]
    fn invalid_bytes_are_replaced_and_reported() {
        assert_eq!(read(b"caf\xe9\n"), (vec![Bytes::from("caf\u{fffd}")], 1.0));
    }

    #[test]
    fn a_long_line_is_split_between_characters_and_reported() {
        let start = "x".repeat(LINE_BYTES_MAX - 1);
        let (lines, reports) = read(format!("{start}é!\n{start}y\nz").as_bytes());
        assert!(lines == [start.as_str(), "é!", format!("{start}y").as_str(), "z"]);
        assert_eq!(reports, 2.0);
    }
}
