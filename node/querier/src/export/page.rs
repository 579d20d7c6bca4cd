//! The subquery that reads the first lines of some windows.
//!
//! Lines are read stream by stream, so that each block is decompressed about once, and so that they compress as well as in
//! a pack.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bincode::{Decode, Encode};
use grapevine_base::runtime::budget;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::Method;
use grapevine_storage::index::TimeRange;

use super::request::{ExportRequest, Selection};
use super::scan::{Collector, SelectedLine, Task, scan};
use super::window::{Key, Position};
use crate::Querier;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::result::Pairs;
use crate::subquery::{Subquery, SubqueryContext, Taken};

/// The maximum weight of a page with several lines. Each page selects its streams in the index again.
const PAGE_BYTES_MAX: injected::Limit<usize> = injected::Limit { real: 4 << 20, simulated: 64 << 10 };
/// The maximum weight of a line that can be forwarded. It must fit in one message.
pub const LINE_BYTES_MAX: usize = 4 << 20;
/// The weight of a line or a pair, besides its text. It is a constant because both sides of a link must agree on it.
pub const ITEM_BYTES: usize = 48;

/// The subquery.
#[derive(Clone, Debug)]
pub struct PageSubquery(pub Selection);

/// The selected lines before some position.
#[derive(Debug, Default, Encode, Decode)]
pub struct Page {
    /// The labels of each stream.
    pub labels: BTreeMap<u64, Pairs>,
    lines: BTreeMap<Position, PageLine>,
    /// Where the next page starts, or `None` if this is the last one.
    pub next: Option<Position>,
    bytes: usize,
    lines_read: u64,
}

/// The content of a line.
#[derive(Debug, Default, Encode, Decode)]
pub struct PageLine {
    pub text: Vec<u8>,
    pub metadata: Pairs,
    /// Whether the line exceeds [`LINE_BYTES_MAX`], in which case its content is left out.
    pub is_oversized: bool,
    /// Its place in the stored order.
    ordinal: u64,
}

/// The approximate memory of some text with pairs of names and values.
pub fn weight(text: &[u8], pairs: &[(impl AsRef<str>, impl AsRef<str>)]) -> usize {
    let pairs = pairs.iter().map(|(name, value)| ITEM_BYTES + name.as_ref().len() + value.as_ref().len());
    ITEM_BYTES + text.len() + pairs.sum::<usize>()
}

impl Page {
    /// Removes the lines, and returns them in their stored order. To preserve that order, lines with one timestamp are
    /// divided among pages only if they fill a page; this may lower [`Page::next`].
    pub fn take_lines(&mut self) -> Vec<(Position, PageLine)> {
        let boundary = self.next.map(|(stream, key)| (stream, Key::first_at(key.timestamp())));
        self.truncate(
            boundary.filter(|boundary| self.lines.keys().next().is_some_and(|first| first < boundary)),
        );
        let mut lines: Vec<(Position, PageLine)> = std::mem::take(&mut self.lines).into_iter().collect();
        lines.sort_by_key(|((stream, _), line)| (*stream, line.ordinal));
        lines
    }

    fn is_beyond(&self, position: Position) -> bool {
        self.next.is_some_and(|next| position >= next)
    }

    fn insert(&mut self, position: Position, line: PageLine) {
        self.bytes += weight(&line.text, &line.metadata);
        self.lines.insert(position, line);
    }

    /// Removes the lines from `next` on, and those that exceed the size of a page.
    fn truncate(&mut self, next: Option<Position>) {
        self.next = self.next.into_iter().chain(next).min();
        while let Some((&last, line)) = self.lines.last_key_value()
            && (self.is_beyond(last) || self.bytes > PAGE_BYTES_MAX.get() && self.lines.len() > 1)
        {
            self.bytes -= weight(&line.text, &line.metadata);
            self.lines.pop_last();
            self.next = Some(self.next.map_or(last, |next| next.min(last)));
        }
    }
}

fn owned<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Pairs {
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl Collector for Page {
    fn end(&self) -> Option<Position> {
        self.next
    }

    fn add(&mut self, task: &Task<'_>, line: SelectedLine<'_>) -> ControlFlow<()> {
        let (stream, entry) = (task.range.stream, line.entry);
        if self.is_beyond((stream, Key::first_at(entry.timestamp))) {
            return ControlFlow::Break(());
        }
        if line.is_matching && !self.is_beyond((stream, line.key)) {
            let is_oversized = weight(entry.line, entry.metadata) > LINE_BYTES_MAX;
            let mut content = PageLine { is_oversized, ordinal: self.lines_read, ..PageLine::default() };
            if !is_oversized {
                (content.text, content.metadata) =
                    (entry.line.to_vec(), owned(entry.metadata.iter().copied()));
            }
            self.lines_read += 1;
            self.labels.entry(stream).or_insert_with(|| owned(task.scan.stream.labels.iter()));
            self.insert((stream, line.key), content);
            self.truncate(None);
        }
        ControlFlow::Continue(())
    }
}

impl Subquery for PageSubquery {
    const METHOD: Method = methods::EXPORT;
    type Wire = ExportRequest;
    type Found = Page;
    type Item = Page;

    fn wire(&self) -> ExportRequest {
        ExportRequest::Page(self.0.clone())
    }

    fn range(&self) -> TimeRange {
        self.0.range()
    }

    fn nothing(&self, _: &QueryContext) -> Page {
        Page::default()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Page, QueryError> {
        let page = scan((querier, context), &self.0, Page::default(), diagnostics).await?;
        budget::hold(page.bytes)?;
        Ok(page)
    }

    fn items(found: Page) -> impl Iterator<Item = Page> + Send {
        std::iter::once(found)
    }

    fn take(&self, item: Page, into: &mut Page) -> Result<Taken, QueryError> {
        if item.lines.keys().any(|(stream, _)| !item.labels.contains_key(stream)) {
            return Ok(Taken::Unfit("a node sent lines without their labels".to_owned()));
        }
        self.merge(item, into).map(|()| Taken::More)
    }

    fn merge(&self, part: Page, into: &mut Page) -> Result<(), QueryError> {
        into.labels.extend(part.labels);
        part.lines.into_iter().for_each(|(position, line)| into.insert(position, line));
        into.truncate(part.next);
        Ok(())
    }
}
