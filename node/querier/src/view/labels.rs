//! The labels of a site's streams: as the site stores them, as the hub shows them, and as the hub stores their copies.
//!
//! A stored label `site` becomes `exported_site`, as in Prometheus, and a stored `exported_site` gets the prefix again.
//! Different streams therefore stay different.

use std::borrow::Cow;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::pushdown::compile;
use grapevine_logql::ast::Matcher;
use grapevine_storage::stream::Labels;

/// The label that names the site of a stream.
pub const SITE_LABEL: &str = "site";
/// The label that marks a hub's copy of a forwarded stream. Matchers see it, but results do not show it.
pub(crate) const FORWARDED_LABEL: &str = "__forwarded__";
const EXPORTED_PREFIX: &str = "exported_";

/// Whether a name is `site`, with any number of prefixes.
pub(crate) fn is_renamed(name: &str) -> bool {
    name.trim_start_matches(EXPORTED_PREFIX) == SITE_LABEL
}

/// The name that a hub shows for a site's label.
pub(crate) fn name_at_hub(stored: &str) -> Cow<'_, str> {
    if is_renamed(stored) { format!("{EXPORTED_PREFIX}{stored}").into() } else { stored.into() }
}

/// The name under which a site stores a label, or `None` for `site`, which it does not store.
pub(crate) fn name_at_site(shown: &str) -> Option<&str> {
    if is_renamed(shown) { shown.strip_prefix(EXPORTED_PREFIX) } else { Some(shown) }
}

/// The labels that a hub shows for a site's stream.
pub fn at_hub(stored: &Labels, site: &str) -> Labels {
    let kept = stored.iter().filter(|(name, _)| *name != FORWARDED_LABEL);
    Labels::new(kept.map(|(name, value)| (name_at_hub(name), value)).chain([(SITE_LABEL.into(), site)]))
}

/// The inverse of [`at_hub`].
pub(crate) fn at_site(shown: &Labels) -> Labels {
    Labels::of_borrowed(shown.iter().filter_map(|(name, value)| Some((name_at_site(name)?, value))).collect())
}

/// The labels under which a hub stores the forwarded lines of a site's stream.
pub fn of_copy(stored: &Labels, site: &str) -> Labels {
    Labels::of_borrowed(at_hub(stored, site).iter().chain([(FORWARDED_LABEL, "true")]).collect())
}

/// Translates a hub's selector to the labels that a site stores. Returns `None` if it excludes the site.
pub(crate) fn selector_at_site(selector: &[Matcher], site: &str) -> Option<Vec<Matcher>> {
    let of_site: Vec<Matcher> =
        selector.iter().filter(|matcher| matcher.name == SITE_LABEL).cloned().collect();
    compile(&of_site).ok()?.iter().all(|matcher| matcher.matches(site)).then(|| stored_matchers(selector))
}

/// The matchers of a selector that concern stored labels, under the names that a site uses.
fn stored_matchers(selector: &[Matcher]) -> Vec<Matcher> {
    let stored = |matcher: &Matcher| {
        Some(Matcher { name: name_at_site(&matcher.name)?.to_owned(), ..matcher.clone() })
    };
    selector.iter().filter_map(stored).collect()
}

/// Translates the conditions of a hub's filter to the labels that a site stores. Returns `None` if it excludes the site.
pub fn filter_at_site(filter: &StreamFilter, site: &str) -> Option<Vec<Vec<Vec<Matcher>>>> {
    let conditions = filter.conditions_given(SITE_LABEL, site);
    conditions
        .map(|any_of| {
            Some(any_of.map(stored_matchers).collect::<Vec<_>>()).filter(|any_of| !any_of.is_empty())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use grapevine_base::pushdown::matches;
    use grapevine_logql::ast::MatchOp;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const NAMES: &[&str] = &["site", "exported_site", "exported_exported_site", "exported_app", "app"];
    const VALUES: &[&str] = &["a", "b", ""];
    const OPS: &[MatchOp] = &[MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

    proptest! {
        #[test]
        fn a_translated_selector_matches_the_same_streams(
            pairs in vec((select(NAMES), select(VALUES)), 0..4),
            selector in vec((select(NAMES), select(OPS), select(VALUES)), 0..3),
        ) {
            let stored = Labels::new(pairs);
            let selector: Vec<_> =
                selector.into_iter().map(|(name, op, value)| Matcher { name: name.into(), op, value: value.into() }).collect();
            let shown = at_hub(&stored, "a");
            prop_assert_eq!(shown.get("site"), Some("a"));
            prop_assert_eq!(&at_site(&shown), &stored);
            let translated = selector_at_site(&selector, "a");
            prop_assert_eq!(
                translated.as_ref().is_some_and(|selector| matches(&compile(selector).unwrap(), &stored)),
                matches(&compile(&selector).unwrap(), &shown)
            );
            let mut filter = StreamFilter::default();
            filter.narrow(vec![selector]).unwrap();
            prop_assert_eq!(filter_at_site(&filter, "a"), translated.map(|selector| vec![vec![selector]]));
        }
    }
}
