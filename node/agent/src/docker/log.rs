//! Reads the log of one container.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::Labels;
use grapevine_pipeline::limits::LINE_BYTES_MAX;
use grapevine_pipeline::loss::{Effect, Loss};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::api::{Api, TIMEOUT};
use super::frame::{self, Line};
use super::resume::{NewLine, Resume};
use super::stream::LineStream;
use crate::host::health::BacklogGauge;
use crate::host::lag::Backlog;
use crate::metrics::{DOCKER_ENTRIES, DOCKER_ERRORS};
use crate::run::book::Cursor;
use crate::run::worker::Shared;

/// After the pipeline has held up a log for this long in total, the log is requested again if it can rotate.
const BLOCKED_MAX: Duration = Duration::from_secs(2);

const NO_TIMESTAMP: Loss = Loss {
    effect: Effect::Altered,
    reason: "docker_no_timestamp",
    message: "a container's line has no timestamp; using the current time",
};
const SPLIT: Loss = Loss {
    effect: Effect::Altered,
    reason: "line_split",
    message: "split a container's line that is longer than 4 MiB",
};

/// What was found when a log was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The container was running. The flag says whether it had new lines.
    Running(bool),
    /// The container has stopped, and its log is read to the end.
    Stopped,
    /// The container's log driver keeps no log.
    NoLog,
}

/// The state of one container's log.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) id: String,
    pub(super) name: String,
    /// The labels of standard output and standard error; none for one that the rules drop.
    pub(super) streams: [Option<Arc<Labels>>; 2],
    /// A container that stopped before this time is not read; nanoseconds since the Unix epoch.
    pub(super) stopped_after: i64,
    cursor: Arc<Cursor>,
    resume: Resume,
    backlog: BacklogGauge,
    /// When the container had stopped, as of the last time that its log was read to the end.
    read_until: Option<Value>,
}

impl Log {
    pub(super) fn new(id: String, cursor: Arc<Cursor>, backlog: BacklogGauge) -> Log {
        let latest = cursor.reached().map_or(0, |place| frame::place_to_nanos(&place));
        let resume = Resume::at(latest, cursor.number());
        Log {
            name: id.clone(),
            id,
            streams: [None, None],
            stopped_after: 0,
            cursor,
            resume,
            backlog,
            read_until: None,
        }
    }

    /// Whether any of its lines has been read.
    pub(super) fn has_lines(&self) -> bool {
        self.resume.latest() > 0
    }

    /// Reads from the last position until the log ends.
    pub(super) async fn read(
        &mut self,
        api: &Api,
        shared: &Shared,
        out: &mpsc::Sender<Vec<Entry>>,
    ) -> Result<Outcome> {
        let about = api.inspect(&self.id).await?;
        if about["HostConfig"]["LogConfig"]["Type"] == "none" {
            return Ok(Outcome::NoLog);
        }
        let finished = (about["State"]["Running"] == false).then(|| about["State"]["FinishedAt"].clone());
        if let Some(at) = &finished
            && (self.read_until == finished || !self.has_lines() && is_before(at, self.stopped_after))
        {
            return Ok(Outcome::Stopped);
        }
        let before = self.resume.number();
        self.follow(api, &about, shared, out).await?;
        self.read_until = finished;
        Ok(match self.read_until {
            Some(_) => Outcome::Stopped,
            None => Outcome::Running(self.resume.number() != before),
        })
    }

    /// Passes on lines until the daemon ends the log.
    ///
    /// The daemon sends what was written before a request from all files. After that, Docker 20.10 continues with the
    /// newest file whenever it has finished one, and skips those that were filled while it waited for the agent.
    async fn follow(
        &mut self,
        api: &Api,
        about: &Value,
        shared: &Shared,
        out: &mpsc::Sender<Vec<Entry>>,
    ) -> Result<()> {
        let has_terminal = about["Config"]["Tty"] == true;
        let config = &about["HostConfig"]["LogConfig"];
        // Other drivers are read from a cache that rotates.
        let can_rotate = config["Type"] != "json-file" || config["Config"]["max-size"].is_string();

        let mut requested = shared.clock.now();
        let mut blocked = Duration::ZERO;
        let mut stream = LineStream::open(api, &self.id, self.resume.latest(), has_terminal).await?;
        self.resume.restart();

        while let Some(mut lines) = stream.next().await? {
            let since = self.resume.latest();
            let may_have_gap =
                can_rotate && blocked >= BLOCKED_MAX && lines.iter().any(|line| line.timestamp > requested);

            if may_have_gap && stream.can_be_replaced(&lines, since) {
                requested = shared.clock.now();
                blocked = Duration::ZERO;
                // If the container was removed in the meantime, only the old stream has its last lines.
                let renewed = timeout(TIMEOUT, LineStream::start(api, &self.id, since, has_terminal)).await;
                if let Ok(Some(renewed)) = renewed {
                    (stream, lines) = renewed;
                    self.resume.restart();
                }
            }

            let began = Instant::now();
            self.give(lines, shared, out).await?;
            blocked += began.elapsed();
        }
        Ok(())
    }

    async fn give(
        &mut self,
        lines: Vec<Line>,
        shared: &Shared,
        out: &mpsc::Sender<Vec<Entry>>,
    ) -> Result<()> {
        let mut new = Vec::with_capacity(lines.len());
        for mut line in lines {
            if line.timestamp == 0 {
                shared.metrics.add(&DOCKER_ERRORS, &[], 1.0);
                shared.metrics.report(&NO_TIMESTAMP, &self.name, 1, &"");
                line.timestamp = shared.stamps.take(shared.clock.now(), 1);
                new.push((0, line));
            } else if let Some(NewLine { number, timestamp }) = self.resume.admit(line.timestamp) {
                new.push((number, Line { timestamp, ..line }));
            }
        }
        if new.is_empty() {
            return Ok(());
        }
        let stretch = self.cursor.open(frame::nanos_to_place(self.resume.latest()), self.resume.number());
        let mut entries = Vec::with_capacity(new.len());
        for (number, line) in new {
            let Some(labels) = self.streams[usize::from(line.is_error)].clone() else { continue };
            if line.text.len() >= LINE_BYTES_MAX {
                shared.metrics.report(&SPLIT, &self.name, 1, &"");
            }
            let mut entry = Entry::new(labels, line.timestamp, line.text, stretch.line(number));
            entry.extracted.is_history = line.timestamp < self.stopped_after;
            entries.push(entry);
        }
        stretch.settle();
        shared.metrics.add(&DOCKER_ENTRIES, &[], entries.len() as f64);
        if let Some(first) = entries.first() {
            self.backlog.set(Some(Backlog::since(first.timestamp, shared.clock.now())));
            out.send(entries).await.context("failed to pass lines to the pipeline")?;
            self.backlog.set(None);
        }
        Ok(())
    }
}

fn is_before(time: &Value, nanos: i64) -> bool {
    let time = time.as_str().and_then(|text| text.parse::<jiff::Timestamp>().ok());
    time.is_some_and(|time| time.as_nanosecond() < i128::from(nanos))
}
