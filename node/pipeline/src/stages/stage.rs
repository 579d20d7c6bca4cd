//! The interface of a pipeline stage, and the code that stages share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::sync::Arc;
use std::time::Duration;

use grapevine_logql::formats::Formats;

use super::buckets::Buckets;
use super::format_source::TenantFormats;
use super::recorder::{self, Named, Recorder};
use crate::entry::Entry;
use crate::labels::{FILENAME, to_selector};
use crate::loss::Loss;
use crate::yaml::{Problem, Section};

/// The context passed to stages in each call.
#[derive(Debug)]
pub struct Now<'n> {
    /// The wall clock, ns since the Unix epoch.
    pub time: i64,
    /// Where losses, drops and the metrics of the configuration are counted. A silent context has none.
    recorder: Option<&'n dyn Recorder>,
    /// How long the caller must wait before passing the next line.
    pub(super) pause: Cell<Duration>,
    drops: Cell<u64>,
    record: RefCell<Record>,
}

/// What stages have reported to a silent context.
#[derive(Debug, Default)]
struct Record {
    drop_reason: String,
    losses: BTreeMap<Loss, u64>,
}

impl<'n> Now<'n> {
    /// Creates a context for a call at `time`.
    #[inline]
    pub fn new(time: i64, recorder: &'n dyn Recorder) -> Self {
        Now { recorder: Some(recorder), ..Now::silent(time) }
    }

    /// Creates a context that leaves counting and logging to the caller.
    #[inline]
    pub fn silent(time: i64) -> Self {
        Now {
            time,
            recorder: None,
            pause: Cell::new(Duration::ZERO),
            drops: Cell::new(0),
            record: RefCell::default(),
        }
    }

    /// The reason of the latest drop in a silent context.
    pub(super) fn take_drop_reason(&self) -> String {
        std::mem::take(&mut self.record.borrow_mut().drop_reason)
    }

    /// The losses in a silent context since the previous call.
    pub(super) fn take_losses(&self) -> BTreeMap<Loss, u64> {
        std::mem::take(&mut self.record.borrow_mut().losses)
    }

    /// How long to wait before the next line, as requested by a `limit` stage that does not drop lines.
    #[inline]
    pub fn pause(&self) -> Duration {
        self.pause.get()
    }

    /// Number of lines that stages have dropped in this call.
    #[inline]
    pub fn drops(&self) -> u64 {
        self.drops.get()
    }

    /// Reports that a line was dropped or altered. The warning names its file, or else its stream.
    pub(super) fn report(&self, loss: &Loss, entry: &Entry, detail: &dyn Display) {
        let Some(recorder) = self.recorder else {
            *self.record.borrow_mut().losses.entry(*loss).or_default() += 1;
            return;
        };

        // The extracted values keep the name even if a stage has removed the label.
        match entry.extracted.text(FILENAME) {
            Some(file) => recorder.record_loss(loss, file, detail),
            None => recorder.record_loss(loss, &to_selector(&entry.labels), detail),
        }
    }

    /// Drops a line and counts it under `reason`.
    pub(super) fn dropped(&self, entry: Entry, reason: &str) {
        self.drops.set(self.drops.get() + 1);
        match self.recorder {
            Some(recorder) => recorder.record_drop(reason),
            None => reason.clone_into(&mut self.record.borrow_mut().drop_reason),
        }
        entry.receipts.settle();
    }

    /// Updates the series of a line's stream in a metric of the configuration.
    pub(super) fn change_metric(&self, named: &Named, entry: &Entry, change: recorder::Change) {
        if let Some(recorder) = self.recorder {
            recorder.record_metric(named, &entry.labels, change, self.time);
        }
    }
}

/// The callback that receives a stage's output.
pub(super) type Next<'n> = &'n mut dyn FnMut(Entry);

/// A step of a pipeline.
pub(super) trait Stage: Debug + Send {
    /// Processes a line and passes any output to `next`.
    fn process(&mut self, entry: Entry, now: &Now<'_>, next: Next<'_>);

    /// Flushes the buffered lines that are due, or all of them if `all` is set.
    fn release(&mut self, _all: bool, _now: &Now<'_>, _next: Next<'_>) {}

    /// When the next buffered line is due, in nanoseconds since the Unix epoch.
    fn due(&self) -> Option<i64> {
        None
    }

    /// Forgets what earlier lines have left behind, except the use of rate limits.
    fn reset(&mut self) {}

    /// Passes the state of each `limit` stage to `visit`, which may replace it.
    fn visit_limits(&mut self, _visit: &mut dyn FnMut(&mut Buckets)) {}

    /// The formats of each `log_format` stage.
    fn formats(&self) -> Vec<Formats> {
        Vec::new()
    }

    /// Gives custom formats to masks and searches. `default_tenant` applies to lines that name none.
    fn set_formats(&mut self, _source: &Arc<dyn TenantFormats>, _default_tenant: &str) {}
}

/// Stages that change a line and let every one pass.
pub(super) trait Change: Debug + Send {
    fn change(&mut self, entry: &mut Entry, now: &Now<'_>);

    /// See [`Stage::reset`].
    fn forget(&mut self) {}
}

impl<C: Change> Stage for C {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        self.change(&mut entry, now);
        next(entry);
    }

    fn reset(&mut self) {
        self.forget();
    }
}

/// The error for a stage that lacks a required setting.
pub(super) fn missing(section: &Section<'_>, what: &str) -> Problem {
    Problem::new(section.line, format!("this stage needs {what}"))
}

/// The name of the value that a stage reads instead of the line; it may not be empty.
pub(super) fn source(section: &Section<'_>) -> Result<Option<String>, Problem> {
    let source = section.text("source")?;
    if source.as_deref() == Some("") {
        return Err(missing(section, "a non-empty `source`, or no `source` to use the log line"));
    }
    Ok(source)
}
