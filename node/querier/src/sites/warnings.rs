//! The warnings about sites. Each begins with the name of its site, by which the web UI groups them.

use grapevine_base::clock::rfc3339;
use grapevine_ruler::cut;

use super::links::{SiteError, SiteLinks};

const PREFIX: &str = "site `";
/// The maximum size of a text from a site.
const TEXT_BYTES_MAX: usize = 500;

/// The warning for a site that did not respond. `effect` says what is missing.
pub(crate) fn absent(links: &dyn SiteLinks, site: &str, error: &SiteError, effect: &str) -> String {
    let seen = links.last_seen(site).map_or_else(|| "at an unknown time".to_owned(), rfc3339);
    let (state, reason) = match error {
        SiteError::Offline => ("is offline", String::new()),
        SiteError::Silent => ("is not responding", String::new()),
        SiteError::Failed(why) => ("failed", format!(": {}", printable(why))),
    };
    format!("{PREFIX}{site}` {state} (last seen {seen}){reason}; {effect}")
}

/// The warning for a site that a live tail has reached again.
pub(crate) fn returned(site: &str) -> String {
    format!(
        "{PREFIX}{site}` is connected again; run a query to see the entries that it ingested in the meantime"
    )
}

/// The warning for a site whose lost lines are scattered among those that it still has.
pub(crate) fn uncounted(site: &str) -> String {
    format!(
        "{PREFIX}{site}` has lost or deleted lines that it had forwarded, and some of them are not counted, unless only its \
         forwarding rules have changed; shorten the time range, or select `__forwarded__=\"true\"` to count the hub's copies"
    )
}

/// Attributes a text that a site has sent to that site.
pub(crate) fn relayed(site: &str, text: &str) -> String {
    format!("{PREFIX}{site}`: {}", printable(text))
}

/// Limits a text from a site, and removes its control characters.
pub fn printable(text: &str) -> String {
    cut(text, TEXT_BYTES_MAX).replace(char::is_control, " ")
}
