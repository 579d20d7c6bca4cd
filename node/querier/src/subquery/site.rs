//! What a kind of subquery must define so that it can be sent to sites.

use grapevine_logql::ast::Matcher;

use super::Subquery;
use super::selectors::selector_text;
use crate::response::error::QueryError;
use crate::response::result::LogLine;

/// A subquery that a hub can send to its sites.
pub(crate) trait SiteSubquery: Subquery {
    /// Whether the result adds up lines. A line that is at the hub and at its site must then be read in only one place.
    /// Otherwise both places are read, and [`Self::unite`] removes the duplicates.
    const IS_ADDITIVE: bool;

    /// The selectors, of which a stream must match one. An additive subquery has exactly one.
    fn selectors(&self) -> &[Vec<Matcher>];

    /// The query, for the audit trail of a site.
    fn text(&self) -> String {
        self.selectors().iter().map(|selector| selector_text(selector)).collect::<Vec<String>>().join("\n")
    }

    /// Whether nothing in a site's result claims to come from another place.
    fn is_from(&self, site: &str, found: &Self::Found) -> bool;

    /// Adds the result of a site, or that of the hub's own ring.
    fn unite(&self, part: Self::Found, into: &mut Self::Found) -> Result<(), QueryError> {
        self.merge(part, into)
    }

    /// Whether the query is repeated with fewer steps if this result is too large.
    fn can_be_split(&self) -> bool {
        false
    }

    /// The lines of a result, if it has any.
    fn lines(_found: &Self::Found) -> Option<Vec<LogLine>> {
        None
    }
}
