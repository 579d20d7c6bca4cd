//! Waits until a running agent has delivered the lines that were written before the wait.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use grapevine_agent::status::{Status, socket};
use grapevine_server::api::admin::ring::size;
use tokio::time::{Instant, sleep};

use crate::cli::membership::site::show::warn;

const POLL: Duration = Duration::from_millis(500);
/// The time within which the backlog must shrink. It exceeds a joined agent's longest pause between retries.
const PATIENCE: Duration = Duration::from_secs(60);
/// The time that the readers get to fill the send queue, before the first backlog that progress is measured from.
const SETTLING: Duration = Duration::from_secs(5);
/// How often the agent must catch up with the present. A line is found in the first round, read in the second and delivered
/// in the third.
const ROUNDS: u32 = 3;

/// Fails if the backlog stops shrinking, or if a source cannot be read. Without `can_send`, any backlog is a failure.
pub(super) async fn wait(positions: &Path, can_send: bool) -> Result<()> {
    let mut watch = Watch::new(Instant::now());

    loop {
        sleep(POLL).await;
        let asked = Instant::now();
        let status = ask(positions).await?;

        ensure!(can_send || status.backlog_bytes == 0, "the server rejects this host's credential");
        if watch.is_done(&status, asked)? {
            ensure!(status.problems.is_empty(), "{}", status.problems.join("; "));
            warn(&status.warnings);
            return wait_for_last_lines(positions, &status).await;
        }
    }
}

async fn ask(positions: &Path) -> Result<Status> {
    let answer = socket::ask(positions).await?;

    Ok(answer.context("the agent has stopped, or is of an older release; restart it")?.1)
}

/// A last line without a newline is sent only after a delay. A file that is still written to needs no wait.
async fn wait_for_last_lines(positions: &Path, status: &Status) -> Result<()> {
    let unread = |status: &Status| -> BTreeSet<(String, u64)> {
        let files = status.sources.iter().filter(|source| source.unread_bytes > 0);
        files.map(|file| (file.name.clone(), file.unread_bytes)).collect()
    };

    let mut unchanged = unread(status);
    let deadline = Instant::now() + PATIENCE;
    while let Some((name, _)) = unchanged.first() {
        ensure!(Instant::now() < deadline, "the end of `{name}` was not sent");
        sleep(POLL).await;
        unchanged = &unchanged & &unread(&ask(positions).await?);
    }
    Ok(())
}

/// Decides from successive states of the agent when to stop waiting.
struct Watch {
    rounds: u32,
    round_start: Instant,
    /// The size and the age of an earlier backlog.
    baseline: Option<(u64, u64)>,
    next_check: Instant,
}

impl Watch {
    fn new(now: Instant) -> Watch {
        Watch { rounds: 0, round_start: now, baseline: None, next_check: now + SETTLING }
    }

    /// `now` is not later than the status.
    fn is_done(&mut self, status: &Status, now: Instant) -> Result<bool> {
        if status
            .delay_milliseconds
            .is_some_and(|delay| Duration::from_millis(delay) < now - self.round_start)
        {
            // The next round starts after this status was taken.
            *self = Watch { rounds: self.rounds + 1, ..Watch::new(now + POLL / 2) };
            return Ok(self.rounds >= ROUNDS);
        }
        if now < self.next_check {
            return Ok(false);
        }

        let (bytes, age) = (status.backlog_bytes, status.backlog_age_seconds);
        if self
            .baseline
            .is_some_and(|(earlier_bytes, earlier_age)| bytes >= earlier_bytes && age >= earlier_age)
        {
            let causes: String = status.problems.iter().map(|problem| format!("; {problem}")).collect();
            bail!("the backlog of {} has not shrunk for a minute{causes}", size(bytes));
        }

        if bytes > 0 {
            eprintln!("{} left.", size(bytes));
        }
        self.baseline = Some((bytes, age));
        self.next_check = now + PATIENCE;
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Instant, Status, Watch};

    /// Whether the wait succeeds, and at which second it ends. `state` gives the backlog's size and the delay in seconds.
    fn outcome(state: impl Fn(u64) -> (u64, Option<u64>)) -> (bool, u64) {
        let start = Instant::now();
        let mut watch = Watch::new(start);
        let step = |second: u64| {
            let (bytes, delay) = state(second);
            let status = Status {
                backlog_bytes: bytes,
                backlog_age_seconds: delay.unwrap_or(0),
                delay_milliseconds: delay.map(|delay| delay * 1000),
                ..Status::default()
            };

            let is_done = watch.is_done(&status, start + Duration::from_secs(second));
            is_done.map_or(Some((false, second)), |is_done| is_done.then_some((true, second)))
        };

        (1..1000).find_map(step).unwrap()
    }

    #[test]
    fn the_wait_lasts_as_long_as_earlier_lines_are_being_sent() {
        assert_eq!(outcome(|_| (0, Some(0))), (true, 3), "idle");
        assert_eq!(outcome(|_| (500, Some(2))), (true, 9), "busy");
        assert_eq!(
            outcome(|second| (300u64.saturating_sub(second), (second >= 300).then_some(0))),
            (true, 302)
        );
        assert_eq!(
            outcome(|second| (9, Some(3000u64.saturating_sub(10 * second)))),
            (true, 300),
            "a journal"
        );
        assert_eq!(outcome(|second| (500, Some(second + 1))), (false, 65), "held");
        assert_eq!(outcome(|_| (0, None)), (false, 65), "a reader hangs");
    }
}
