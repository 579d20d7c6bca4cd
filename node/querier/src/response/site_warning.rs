//! The warnings about sites. Code acts on their kinds and site names; only people read their texts.

use grapevine_ruler::cut;
use serde::Serialize;

/// The maximum size of a text from a site.
const TEXT_BYTES_MAX: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Offline,
    NotResponding,
    Failed,
    Partial,
    Reconnected,
}

/// A warning about one site, as an element of `siteWarnings` in a response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteWarning {
    /// The name of the site.
    pub site: String,
    kind: Kind,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_seen: Option<String>,
    /// The text without the name of the site.
    detail: String,
    /// The whole text.
    pub(crate) warning: String,
    #[serde(skip)]
    is_gap: bool,
    #[serde(skip)]
    pub(crate) is_advisory: bool,
}

impl SiteWarning {
    pub(crate) fn new(site: &str, kind: Kind, detail: &str) -> Self {
        let warning = format!("site `{site}` {detail}");
        SiteWarning {
            site: site.to_owned(),
            kind,
            last_seen: None,
            detail: detail.to_owned(),
            warning,
            is_gap: true,
            is_advisory: false,
        }
    }

    /// A live tail has reached the site again.
    pub(crate) fn reconnected(site: &str) -> Self {
        let detail = "is connected again; run a query to see the entries that it ingested in the meantime";
        Self::new(site, Kind::Reconnected, detail)
    }

    /// The site's lost lines are scattered among those that it still has.
    pub(crate) fn uncounted(site: &str) -> Self {
        let detail = "has lost or deleted lines that it had forwarded, and some of them are not counted, unless only its \
                      forwarding rules have changed; shorten the time range, or select `__forwarded__=\"true\"` to count \
                      the hub's copies";
        Self::new(site, Kind::Partial, detail)
    }

    /// Whether the warning says more than that one of the site's nodes is unreachable.
    pub(crate) fn is_gap(&self) -> bool {
        self.is_gap
    }

    /// The same warning, about a node whose ranges other replicas have read.
    pub(crate) fn covered(&self) -> Self {
        SiteWarning { is_gap: false, ..self.clone() }
    }

    /// The same warning, which only informs the reader.
    pub(crate) fn advisory(&self) -> Self {
        SiteWarning { is_advisory: true, ..self.covered() }
    }

    /// The site has sent this warning.
    pub(crate) fn relayed(site: &str, text: &str) -> Self {
        SiteWarning { warning: attributed(site, text), ..Self::new(site, Kind::Partial, &printable(text)) }
    }
}

/// Attributes a text that a site has sent to that site.
pub(crate) fn attributed(site: &str, text: &str) -> String {
    format!("site `{site}`: {}", printable(text))
}

/// Limits a text from a site, and removes its control characters.
pub fn printable(text: &str) -> String {
    cut(text, TEXT_BYTES_MAX).replace(char::is_control, " ")
}
