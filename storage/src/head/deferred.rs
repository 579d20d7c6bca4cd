//! Deferred push fragments: entries that stay encoded as they arrived, and are decoded only when something reads them.
//!
//! A node flushes only the streams of which it is the primary, typically a third of those it holds. It releases most
//! other entries unread once the primary's pack is known, so copying them into blocks would be wasted work.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::extent::BlockExtent;
use super::origin::{Origin, Source};
use super::{FullBlock, SPARE};
use crate::entry::EntryRef;
use crate::pack::Append;
use crate::push_id::{PushId, PushSet};
use crate::wal::{Mark, SegmentNumber, SegmentRef, WalId};

/// A push that is still encoded, shared by all heads for which it has entries.
pub trait EncodedPush: fmt::Debug + Send + Sync {
    /// Visits the entries of one part of the push, in order.
    fn visit(&self, part: u32, visit: &mut dyn FnMut(&EntryRef<'_>));
}

/// The entries of one push for one head.
#[derive(Clone, Debug)]
pub struct PushFragment {
    /// The push.
    pub push: Arc<dyn EncodedPush>,
    /// The index of the part within the push.
    pub part: u32,
    /// The size and time range of that part.
    pub extent: BlockExtent,
    /// The fragment's share of the push's memory, in bytes.
    pub bytes: u64,
    /// The mark that covers all earlier entries of the push.
    pub before: Mark,
}

/// A deferred push fragment and its origin.
#[derive(Debug)]
pub(super) struct DeferredFragment {
    pub(super) fragment: PushFragment,
    wal: WalId,
    segment: SegmentRef,
    since: Duration,
    push: Option<PushId>,
}

impl DeferredFragment {
    pub(super) fn new(fragment: PushFragment, source: Source<'_>) -> Self {
        let Source { wal, segment, now, push } = source;
        DeferredFragment { fragment, wal, segment: segment.clone(), since: now, push }
    }

    pub(super) fn since(&self) -> Duration {
        self.since
    }

    pub(super) fn segment(&self) -> SegmentNumber {
        self.segment.number()
    }

    pub(super) fn origin(&self) -> Origin {
        let mut origin = Origin::default();
        let last = self.fragment.before.entries + self.fragment.extent.entries as u32;
        origin.note(&self.source(), Mark { entries: last, ..self.fragment.before });
        origin
    }

    pub(super) fn is_covered(&self, covered: &PushSet) -> bool {
        self.push.is_some_and(|push| covered.contains(push))
    }

    pub(super) fn push(&self) -> Option<PushId> {
        self.push
    }

    fn source(&self) -> Source<'_> {
        Source { wal: self.wal, segment: &self.segment, now: self.since, push: self.push }
    }
}

/// A block sorted by time, so that queries need not sort it again.
fn sorted(mut block: FullBlock) -> Arc<FullBlock> {
    if block.text.out_of_order {
        block.text = block.text.to_settled();
    }
    Arc::new(block)
}

/// Decodes fragments into blocks, in order of arrival.
pub(super) fn unpack<'a>(
    deferred: impl IntoIterator<Item = &'a Arc<DeferredFragment>>,
) -> Vec<Arc<FullBlock>> {
    let mut full = Vec::new();
    let mut open = FullBlock::default();
    for waiting in deferred {
        let mut mark = waiting.fragment.before;
        let mut through = None;
        waiting.fragment.push.visit(waiting.fragment.part, &mut |entry| {
            mark.entries += 1;
            loop {
                match open.text.append(entry) {
                    Append::Taken => break through = Some(mark),
                    Append::TooLarge => {
                        let bytes = entry.line.len();
                        break tracing::error!(bytes, "dropped an entry that is too large for a block");
                    }
                    Append::Full => {
                        if let Some(mark) = through.take() {
                            open.origin.note(&waiting.source(), mark);
                        }
                        let text = open.text.next_like(SPARE.take());
                        let next = FullBlock { text, origin: Origin::default() };
                        full.push(sorted(std::mem::replace(&mut open, next)));
                    }
                }
            }
        });
        if let Some(mark) = through {
            open.origin.note(&waiting.source(), mark);
        }
    }
    if !open.text.is_empty() {
        full.push(sorted(open));
    }
    full
}
