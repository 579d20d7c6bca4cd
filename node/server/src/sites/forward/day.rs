//! Forwards one tenant and day, and decides when it needs another attempt.

use std::time::Duration;

use grapevine_querier::export::summary::{Summaries, Summary};
use grapevine_querier::export::window::{Key, Window};
use grapevine_storage::index::Day;
use tokio::time::Instant;

use super::cursor::Cursor;
use super::message::DIGESTS_MAX;
use super::sender::{Backoff, Failure};
use super::status::Loss;
use super::transfer::{Delivered, Transfer};

/// While late lines keep arriving, they are searched for this often. A search costs a few KB for each stream.
const SEARCH_INTERVAL: Duration = Duration::from_secs(20);
/// The number of searches that may follow each other without that interval.
const SEARCH_BURST: u32 = 10;
/// The longest wait after a failure or a partial read. While a node is dead, every day is checked this often.
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// The state of a day, besides its cursor.
#[derive(Debug, Default)]
pub(super) struct DayState {
    /// The revision at the last attempt.
    pub(super) revision: Option<u64>,
    /// Whether that attempt left nothing to do.
    pub(super) is_complete: bool,
    /// Whether the last attempt succeeded. Otherwise the hub may already have lines that are after the marks.
    pub(super) is_current: bool,
    /// The timestamp of the oldest line that is known to be waiting.
    pub(super) oldest_unsent: Option<i64>,
    pub(super) error: Option<String>,
    backoff: Backoff,
    /// When the searches so far would be over if each took [`SEARCH_INTERVAL`].
    searched_until: Option<Instant>,
}

impl DayState {
    /// Whether the day needs an attempt. Changes are examined even while the hub is unavailable, to track the backlog.
    pub(super) fn is_due(&self, revision: u64, is_hub_ready: bool) -> bool {
        match self.revision == Some(revision) {
            true => !self.is_complete && is_hub_ready && self.backoff.is_over(),
            false => self.is_current || self.backoff.is_over(),
        }
    }

    /// Forwards what the cursor does not cover. `backlog` is the oldest waiting timestamp of the earlier days.
    pub(super) async fn forward(
        &mut self,
        mut transfer: Transfer<'_>,
        cursor: &mut Cursor,
        revision: u64,
        backlog: Option<i64>,
    ) {
        let result = self.attempt(&mut transfer, cursor, backlog).await;
        self.revision = Some(revision);
        self.is_current = result.is_ok();
        self.is_complete = matches!(result, Ok(true)) && transfer.warning.is_none();
        cursor.revision = self.revision.filter(|_| self.is_complete);
        let day = Day(transfer.day.0);
        self.error = match &result {
            Err(Failure::Day(error)) => Some(format!("failed to forward the lines of {day}: {error}")),
            _ => warning_text(&transfer),
        };
        // A lasting warning, such as that about a dead node, must not delay the lines that can be read.
        match result {
            Ok(true) | Err(Failure::Day(_)) if self.error.is_some() => self.backoff.on_failure(BACKOFF_MAX),
            _ => self.backoff = Backoff::default(),
        }
    }

    /// Returns false if it has left lines for the next round.
    async fn attempt(
        &mut self,
        transfer: &mut Transfer<'_>,
        cursor: &mut Cursor,
        backlog: Option<i64>,
    ) -> Result<bool, Failure> {
        let stored = transfer.summarize_unfiltered(cursor.windows()).await?;
        let plan = cursor.plan(&stored, self.is_current);
        drop(stored);

        let new = transfer.summarize(&plan.new).await?;
        let unsent: u64 = new.values().map(|summary| summary.matching.lines).sum();
        report_removed(transfer, cursor.unsent.saturating_sub(unsent));
        cursor.unsent = unsent;
        self.set_backlog(transfer, &new, backlog);
        // Lines that have just become readable may have been forwarded by a node that could read them all along.
        let compares = !self.is_current || self.error != warning_text(transfer);
        let mut is_exact = deliver(transfer, cursor, (&plan.new, &new), compares).await?;

        let delays_search = !plan.late.is_empty() && !self.may_search();
        if !plan.late.is_empty() && !delays_search {
            let windows: Vec<Window> = plan.late.iter().map(|stream| cursor.marked(*stream)).collect();
            let marked = transfer.summarize(&windows).await?;
            self.set_backlog(transfer, &marked, backlog);
            is_exact &= deliver(transfer, cursor, (&windows, &marked), true).await?;
            self.searched_until =
                self.searched_until.max(Some(Instant::now())).map(|until| until + SEARCH_INTERVAL);
        }
        self.oldest_unsent = None;
        // After a partial read the day is retried anyway, with a backoff.
        Ok(!plan.holds_back && !delays_search && (is_exact || transfer.warning.is_some()))
    }

    fn may_search(&self) -> bool {
        self.searched_until.is_none_or(|until| until <= Instant::now() + SEARCH_BURST * SEARCH_INTERVAL)
    }

    fn set_backlog(&mut self, transfer: &Transfer<'_>, waiting: &Summaries, earlier_days: Option<i64>) {
        let matching = waiting.values().filter(|summary| summary.matching.lines > 0);
        self.oldest_unsent = matching.map(|summary| summary.first.timestamp()).min();
        if let Some(oldest) = earlier_days.or(self.oldest_unsent) {
            transfer.reporter.on_backlog(oldest);
        }
    }
}

/// Delivers one window of each stream, and advances the cursor. A window counts as done only if exactly the lines of its
/// summary were delivered, so a partial read cannot hide lines. Returns whether all windows are done.
async fn deliver(
    transfer: &mut Transfer<'_>,
    cursor: &mut Cursor,
    (windows, summaries): (&[Window], &Summaries),
    compares: bool,
) -> Result<bool, Failure> {
    let summary_of =
        |window: &Window| -> Summary { summaries.get(&window.start()).copied().unwrap_or_default() };
    let mut are_all_done = true;
    for group in windows.chunks(DIGESTS_MAX) {
        if injected::is("advances-cursor-early") {
            group.iter().for_each(|window| cursor.advance(*window, Some(summary_of(window).stored)));
        }
        let matching: Vec<Window> =
            group.iter().filter(|window| summary_of(window).matching.lines > 0).copied().collect();
        if !matching.is_empty() && !transfer.sender.is_ready(transfer.hub_tenant) {
            return Err(Failure::Unavailable);
        }
        let (mut delivered, mut removed) = (Delivered::new(), 0);
        match compares {
            true => transfer.reconcile(matching, &mut delivered).await?,
            false => transfer.send(matching, &mut delivered).await?,
        }
        for window in group {
            let (summary, delivered) =
                (summary_of(window), delivered.remove(&window.stream).unwrap_or_default());
            let is_done = delivered == summary.matching;
            are_all_done &= is_done;
            cursor.advance(
                *window,
                (is_done && !injected::is("advances-cursor-early")).then_some(summary.stored),
            );
            if window.first > Key::MIN {
                cursor.unsent = cursor.unsent.saturating_sub(summary.matching.lines);
                removed += summary.matching.lines.saturating_sub(delivered.lines);
            }
        }
        report_removed(transfer, removed);
    }
    Ok(are_all_done)
}

fn warning_text(transfer: &Transfer<'_>) -> Option<String> {
    Some(format!(
        "some lines of {} may not have been forwarded: {}",
        Day(transfer.day.0),
        transfer.warning.as_ref()?
    ))
}

/// Reports lines that have disappeared, unless a partial read explains that.
fn report_removed(transfer: &Transfer<'_>, lines: u64) {
    if transfer.warning.is_none() {
        transfer.reporter.on_loss(transfer.day, lines, Loss::Removed);
    }
}
