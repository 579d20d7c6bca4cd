//! The result of a push for each of its entries, for protocols whose responses report on each record.

use std::collections::BTreeMap;

use grapevine_pipeline::loss::Loss;

use super::batch::PushBatch;
use super::error::PushError;

/// What happened to one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It needs no further action by the sender.
    Accepted,
    /// It was rejected, and would be rejected again.
    Invalid,
    /// It is too far behind its stream or past retention, and would be rejected again.
    TooLate,
    /// Its stream exceeded a rate limit. The sender should retry it.
    RateLimited,
    /// Its stream is new, and the tenant is at its stream limit.
    TooManyStreams,
}

/// The result of a push that was not rejected as a whole.
#[derive(Debug)]
pub struct Receipt<T> {
    /// What the decoder returned besides the batch.
    pub decoded: T,
    /// The verdict for each entry, in the order in which the decoder added them.
    pub verdicts: Vec<Verdict>,
    /// The number of entries that were altered, by cause, if the caller must report them.
    pub losses: BTreeMap<Loss, u64>,
    /// Why entries were rejected, if any were.
    pub error: Option<PushError>,
}

impl<T> Receipt<T> {
    /// Success if no entry was rejected.
    pub fn into_result(self) -> Result<(), PushError> {
        self.error.map_or(Ok(()), Err)
    }
}

/// Finds the entries that each step of admission removes from a batch.
#[derive(Debug)]
pub struct Tracker {
    /// Indexed by ordinal. `None` if the sender needs no verdicts.
    verdicts: Option<Vec<Verdict>>,
    /// The ordinals that the batch had after the previous step.
    present: Vec<u32>,
}

impl Tracker {
    /// A tracker that records nothing and costs nothing.
    pub fn off() -> Self {
        Tracker { verdicts: None, present: Vec::new() }
    }

    /// A tracker that records a verdict for each entry.
    pub fn on() -> Self {
        Tracker { verdicts: Some(Vec::new()), present: Vec::new() }
    }

    /// Starts to follow the entries of a batch.
    pub fn start(&mut self, batch: &PushBatch) {
        let Some(verdicts) = &mut self.verdicts else { return };
        self.present = batch.ordinals().collect();
        let count = self.present.iter().max().map_or(0, |last| *last as usize + 1);
        verdicts.resize(count.max(verdicts.len()), Verdict::Accepted);
    }

    /// Gives a verdict to the entries that have left the batch since the previous call. A step keeps the order of entries.
    pub fn mark_removed(&mut self, batch: &PushBatch, verdict: Verdict) {
        let Some(verdicts) = &mut self.verdicts else { return };
        let mut remaining = batch.ordinals().peekable();
        self.present.retain(|ordinal| {
            let remains = remaining.next_if_eq(ordinal).is_some();
            if !remains {
                verdicts[*ordinal as usize] = verdict;
            }
            remains
        });
    }

    /// Gives a verdict to entries of a batch that was followed.
    pub fn mark(&mut self, ordinals: &[u32], verdict: Verdict) {
        let Some(verdicts) = &mut self.verdicts else { return };
        ordinals.iter().for_each(|ordinal| verdicts[*ordinal as usize] = verdict);
    }

    /// Gives a verdict to all entries that were still in the batch.
    pub fn mark_rest(&mut self, verdict: Verdict) {
        let rest = std::mem::take(&mut self.present);
        self.mark(&rest, verdict);
    }

    /// The verdicts, or none if the tracker is off.
    pub fn finish(self) -> Vec<Verdict> {
        self.verdicts.unwrap_or_default()
    }
}
