//! The note on a search while some nodes or sites run the previous release.
//!
//! Every release gives some lines other levels or fields than the one before. That is a note and not a warning, because the
//! result lacks nothing that it had before the upgrade, and alerts must go on. A search for words gets no note.

use std::sync::Arc;

use grapevine_cluster::rpc::capabilities::{earlier_peers, is_earlier_release};
use grapevine_logql::ast::{LogExpr, Stage};
use grapevine_logql::formats::{are_used_by, is_stage};
use grapevine_logql::level::LEVEL_LABEL;
use grapevine_logql::search;
use grapevine_logql::service::SERVICE_LABEL;

use crate::Querier;

/// The maximum number of nodes and sites that a note names.
const NAMED_MAX: usize = 3;
/// The names of search terms that are not fields, and that another release may evaluate differently.
const SPECIAL_NAMES: [&str; 4] = ["level", "log_pattern", "message", "word"];

/// Whether another release may select other lines for a query, or give them other fields.
pub fn depends_on_release(log: &LogExpr) -> bool {
    let is_affected = |stage: &Stage| match (stage, search::text_of(stage)) {
        (_, Some(text)) => has_special_term(text) || !search::field_names(text).is_empty(),
        _ if search::is_fields_stage(stage) => true,
        (Stage::LabelFilter(filter), _) => !is_stage(stage) && filter.to_string().contains(LEVEL_LABEL),
        _ => false,
    };

    log.stages.iter().any(filters_by_service)
        || are_used_by(&log.stages) && log.stages.iter().any(is_affected)
}

/// The note for a query that reads from nodes or sites which have not been upgraded yet, if that can change its result.
pub fn upgrade_note(querier: &Querier, tenants: &[Arc<str>], log: &LogExpr) -> Option<String> {
    let mut places = Vec::new();

    if let Some(view) = querier.neighbours.get().map(|cluster| cluster.view()) {
        places.extend(earlier_peers(&view).map(|peer| format!("node `{}`", peer.id)));
    }
    let sites = querier.targets(tenants, std::slice::from_ref(&log.selector)).unwrap_or_default();
    let older = sites.iter().filter(|target| is_earlier_release(&target.links.version(&target.site)));
    places.extend(older.map(|target| format!("site `{}`", target.site)));

    note_about(&places).filter(|_| depends_on_release(log))
}

fn note_about(places: &[String]) -> Option<String> {
    let (named, others) = places.split_at(places.len().min(NAMED_MAX));
    let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };

    (!named.is_empty()).then(|| {
        format!(
            "lines can have other levels and fields until the upgrade has reached {}{others}",
            named.join(", ")
        )
    })
}

fn filters_by_service(stage: &Stage) -> bool {
    match (stage, search::text_of(stage)) {
        (_, Some(text)) => search::field_names(text).iter().any(|name| name == SERVICE_LABEL),
        (Stage::LabelFilter(filter), None) => filter.labels().contains(&SERVICE_LABEL),
        _ => false,
    }
}

fn has_special_term(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let is_term =
        |name: &str| lower.split(name).skip(1).any(|rest| rest.starts_with([':', '=', '<', '>', '!']));

    SPECIAL_NAMES.into_iter().any(is_term)
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse_log;

    use super::{depends_on_release, note_about};

    #[test]
    fn only_searches_for_words_and_plain_logql_are_the_same_in_every_release() {
        for (stages, expected) in [
            (r#"__search__="water level -word""#, false),
            (r#"json | detected_level="error""#, false),
            (r#"__search__="" | detected_level="error""#, true),
            (r#"__search__="user=ann""#, true),
            (r#"__search__="Level>=warn""#, true),
            (r#"__fields__="*""#, true),
            (r#"a="b" or detected_service="ssh""#, true),
        ] {
            let log = parse_log(&format!(r#"{{a="b"}} | {stages}"#)).unwrap();

            assert_eq!(depends_on_release(&log), expected, "{stages}");
        }
    }

    #[test]
    fn a_note_names_a_few_nodes() {
        let places = ["a", "b", "c", "d", "e"].map(str::to_owned);

        assert_eq!(note_about(&[]), None);
        assert!(note_about(&places[..1]).unwrap().ends_with("has reached a"));
        assert!(note_about(&places).unwrap().ends_with("has reached a, b, c and 2 more"));
    }
}
