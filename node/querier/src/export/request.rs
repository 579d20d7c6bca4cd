//! The wire format of the export subqueries.

use bincode::{Decode, Encode};
use grapevine_storage::index::{Day, TimeRange};

use super::window::{Key, Window};

/// The request of [`grapevine_cluster::rpc::methods::EXPORT`].
#[derive(Debug, Encode, Decode)]
pub enum ExportRequest {
    Revisions,
    Summaries(Selection),
    Page(Selection),
}

/// Lines of one tenant and day.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Selection {
    pub lines: Lines,
    pub day: i32,
    /// Ascending and disjoint.
    pub windows: Vec<Window>,
}

/// Which lines are selected.
#[derive(Clone, Debug, Encode, Decode)]
pub enum Lines {
    /// The lines that match these forwarding rules.
    Matching(Vec<String>),
    /// All lines of the streams that these rules select. A stream without a window gets one that covers all of it.
    Unfiltered(Vec<String>),
    /// A hub's copies of a site's lines. The tokens of their streams depend on the tenant's name at the site.
    Copies { site: String, tenant_at_site: String },
}

impl Selection {
    /// The time range that contains all selected lines.
    pub(super) fn range(&self) -> TimeRange {
        let (first, last) = Day(self.day).timestamps().into_inner();
        if let Lines::Unfiltered(_) = self.lines {
            return TimeRange { first, last };
        }
        let lowest = self.windows.iter().map(|window| window.first).min().unwrap_or(Key::MAX);
        let highest = self.windows.iter().map(|window| window.last).max().unwrap_or(Key::MIN);
        TimeRange { first: first.max(lowest.timestamp()), last: last.min(highest.timestamp()) }
    }

    /// The first selected window that overlaps a range.
    pub(super) fn window_at(&self, range: Window) -> Option<Window> {
        let whole = matches!(self.lines, Lines::Unfiltered(_)).then(|| Window::whole(range.stream));
        range.first_overlap(&self.windows).or(whole)
    }
}
