//! The lines in the response to one request for a container's log.

use std::time::Duration;

use anyhow::{Result, anyhow};
use reqwest::Response;
use tokio::time::{Instant, timeout_at};

use super::api::Api;
use super::frame::{Frames, Line, nanos_to_place};
use super::replay::ReplayFilter;

/// How long lines with an old timestamp wait for proof that they are a replay, which the daemon sends without a pause.
const HOLD_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct LineStream {
    response: Response,
    frames: Frames,
    /// Podman replays nothing, and equal lines can have equal timestamps there, so it has no filter.
    replays: Option<ReplayFilter>,
    /// When the filter must release the lines that it holds.
    deadline: Option<Instant>,
    /// How the response has ended, if it has.
    end: Option<Result<()>>,
}

impl LineStream {
    /// Requests the log from a time in nanoseconds on.
    pub(super) async fn open(api: &Api, id: &str, since: i64, has_terminal: bool) -> Result<Self> {
        let response = api.log(id, &nanos_to_place(since)).await?;
        let is_podman = response.headers().contains_key("Libpod-Api-Version");
        let mut frames = Frames::new(has_terminal);
        if is_podman {
            frames.expect_podman();
        }

        let replays = (!is_podman).then(ReplayFilter::default);
        Ok(LineStream { response, frames, replays, deadline: None, end: None })
    }

    /// Opens a stream and waits for its first lines. By then, the daemon has opened the files.
    pub(super) async fn start(
        api: &Api,
        id: &str,
        since: i64,
        has_terminal: bool,
    ) -> Option<(Self, Vec<Line>)> {
        let mut stream = Self::open(api, id, since, has_terminal).await.ok()?;
        loop {
            let lines = stream.next().await.ok()??;
            if !lines.is_empty() {
                return Some((stream, lines));
            }
        }
    }

    /// Whether the daemon is Docker, and a request from `since` on returns `lines` and everything that this stream holds.
    pub(super) fn can_be_replaced(&self, lines: &[Line], since: i64) -> bool {
        self.replays.as_ref().is_some_and(|replays| !replays.is_holding())
            && !self.frames.has_piece_until(since)
            && lines.iter().all(|line| line.timestamp > since)
    }

    /// The next lines, which may be none. Returns `None` after the end of the log.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Line>>> {
        if let Some(end) = self.end.take() {
            return end.map(|()| None);
        }

        let is_holding = self.replays.as_ref().is_some_and(ReplayFilter::is_holding);
        self.deadline = is_holding.then(|| self.deadline.unwrap_or_else(|| Instant::now() + HOLD_MAX));
        let chunk = match self.deadline {
            Some(deadline) => timeout_at(deadline, self.response.chunk()).await.ok(),
            None => Some(self.response.chunk().await),
        };

        let lines: Vec<Line> = match chunk {
            Some(Ok(Some(bytes))) => {
                self.frames.add(&bytes);
                let lines = std::iter::from_fn(|| self.frames.next_line()).collect();
                return Ok(Some(self.without_replays(lines)));
            }
            Some(Ok(None)) => {
                let lines = self.frames.rest();
                let error = self.frames.take_error();
                self.end = Some(error.map_or(Ok(()), |error| Err(anyhow!("the daemon reported: {error}"))));
                lines
            }
            Some(Err(error)) => {
                self.end = Some(Err(anyhow::Error::new(error).context("failed to read the log")));
                Vec::new()
            }
            None => Vec::new(),
        };

        let mut lines = self.without_replays(lines);
        if let Some(replays) = &mut self.replays {
            replays.release(&mut lines);
        }
        Ok(Some(lines))
    }

    fn without_replays(&mut self, lines: Vec<Line>) -> Vec<Line> {
        let Some(replays) = &mut self.replays else { return lines };
        let mut new: Vec<Line> = Vec::with_capacity(lines.len());

        lines.into_iter().for_each(|line| replays.add(line, &mut new));
        if !new.is_empty() {
            self.deadline = None;
        }
        new
    }
}
