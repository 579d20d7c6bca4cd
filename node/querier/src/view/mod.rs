//! How a querier presents stored streams: under which labels, and without which forwarded copies.

pub mod labels;
pub(crate) mod ranges;
pub(crate) mod restriction;
pub mod site_label;

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_storage::scan::ParsedLabel;
use grapevine_storage::stream::{Labels, StreamId};

use self::labels::{FORWARDED_LABEL, SITE_LABEL};
use crate::request::context::{TENANT_LABEL, with_tenant};
use crate::subquery::selectors::Bounds;

/// The view of a querier. It is sent with each subquery, so that all nodes of a ring apply it.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) enum View {
    /// All streams as they are stored.
    #[default]
    Stored,
    /// A site's streams as its hub shows them.
    ForHub(SiteView),
    /// A hub's streams, without the copies of lines that sites have counted.
    Uncounted(Counted),
}

/// How one tenant of a site appears at the hub.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct SiteView {
    pub(crate) site: String,
    /// The name of the tenant at the hub.
    pub(crate) tenant: String,
    /// Whether the hub's query covers several tenants.
    pub(crate) has_tenant_label: bool,
    pub(crate) forward_rules: Vec<String>,
}

/// The lines that sites have counted.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct Counted {
    /// The sites that have responded, by tenant.
    pub(crate) sites: BTreeMap<String, BTreeSet<String>>,
    /// Where those sites have no lines.
    pub(crate) gaps: RangesByStream,
}

/// Ascending, disjoint time ranges, by the token of a stream as the hub shows it.
pub(crate) type RangesByStream = BTreeMap<u64, Vec<Bounds>>;

impl View {
    pub(crate) fn is_stored(&self) -> bool {
        matches!(self, View::Stored)
    }

    pub(crate) fn for_hub(&self) -> Option<&SiteView> {
        if let View::ForHub(view) = self { Some(view) } else { None }
    }

    /// Translates a query's selector to stored labels.
    pub(crate) fn stored_selector(&self, selector: &[Matcher]) -> Vec<Matcher> {
        let Some(view) = self.for_hub().filter(|_| !selector.is_empty()) else { return selector.to_vec() };
        let any_value =
            |op: MatchOp| vec![Matcher { name: SITE_LABEL.to_owned(), op, value: "(?s).*".to_owned() }];
        let Some(mut stored) = labels::selector_at_site(selector, &view.site) else {
            return any_value(MatchOp::NotRegex);
        };
        // The hub has applied these.
        stored.retain(|matcher| !view.has_tenant_label || matcher.name != TENANT_LABEL);
        // Without any matcher, label queries would cover whole days instead of their time range.
        if stored.is_empty() { any_value(MatchOp::Regex) } else { stored }
    }

    /// The ID and the labels of a stream in results, or `None` if they are the stored ones. A stream has the same ID at its
    /// site and as a copy.
    pub(crate) fn rename(&self, tenant: &str, stored: &Labels) -> Option<(StreamId, Labels)> {
        let Some(view) = self.for_hub() else {
            stored.get(FORWARDED_LABEL)?;
            let labels =
                Labels::of_borrowed(stored.iter().filter(|(name, _)| *name != FORWARDED_LABEL).collect());
            return Some((StreamId::of(tenant, &labels), labels));
        };
        let labels = labels::at_hub(stored, &view.site);
        let id = StreamId::of(&view.tenant, &labels);
        Some((id, if view.has_tenant_label { with_tenant(&labels, &view.tenant) } else { labels }))
    }

    /// Whether a stream keeps its ID, its labels and all its lines.
    pub(crate) fn shows_as_stored(&self, stored: &[(&str, &str)]) -> bool {
        self.for_hub().is_none() && stored.iter().all(|(name, _)| *name != FORWARDED_LABEL)
    }

    /// The labels of a stream in results.
    pub(crate) fn labels(&self, stored: &Labels) -> Labels {
        // The tenant affects only the ID.
        self.rename("", stored).map_or_else(|| stored.clone(), |(_, labels)| labels)
    }

    /// The time ranges in which a stream's lines are visible, or `None` if all its lines are.
    pub(crate) fn visible_ranges(&self, tenant: &str, stored: &Labels) -> Option<&[Bounds]> {
        let View::Uncounted(counted) = self else { return None };
        counted.sites.get(tenant)?.get(stored.get(SITE_LABEL)?)?;
        let (id, _) = self.rename(tenant, stored)?;
        Some(counted.gaps.get(&id.token()).map_or(&[], Vec::as_slice))
    }

    /// Whether the index can prune by a label's value. It knows only the stored labels.
    pub(crate) fn is_indexed(&self, label: &ParsedLabel) -> bool {
        self.for_hub().is_none_or(|view| {
            !labels::is_renamed(label.name.trim_end_matches("_extracted"))
                && !label.may_be_label_of(&labels::at_hub(&Labels::default(), &view.site))
        })
    }
}
