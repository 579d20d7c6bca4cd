//! Queries to nodes and sites whose release has no log formats.
//!
//! They reject the stage with the custom formats, so they get the query without it. The result has a warning if formats could
//! have selected other lines or added fields. The level that a search for words shows is not worth one.

use std::net::IpAddr;

use grapevine_cluster::rpc::capabilities::lacks_log_formats;
use grapevine_gossip::membership::View;
use grapevine_gossip::ring::NodeId;
use grapevine_logql::ast::{LabelFilter, LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::formats::{are_used_by, is_stage};
use grapevine_logql::level::LEVEL_LABEL;
use grapevine_logql::search;

use super::rewrite::without_formats;
use crate::response::error::QueryError;
use crate::response::warnings::{Kind, Warning};
use crate::sites::target::Target;
use crate::sites::warnings::SiteWarning;
use crate::subquery::Subquery;

/// The text of a warning, after the name of the node or the site.
const DETAIL: &str =
    "runs a release without log formats; results may be missing lines and fields until it is upgraded";
/// The names of search terms that are not fields, and that older releases evaluate differently.
const SPECIAL_NAMES: [&str; 3] = ["level", "message", "word"];

/// Whether a release without formats may select other lines for a query, or give them other fields.
pub(crate) fn needs_formats(log: &LogExpr) -> bool {
    let is_affected = |stage: &Stage| match (stage, search::text_of(stage)) {
        (_, Some(text)) => has_named_term(text) || has_address(text),
        _ if search::is_fields_stage(stage) => true,
        (Stage::LabelFilter(filter), _) => !is_stage(stage) && filter.to_string().contains(LEVEL_LABEL),
        _ => false,
    };

    are_used_by(&log.stages) && log.stages.iter().any(is_affected)
}

fn has_named_term(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let is_term =
        |name: &str| lower.split(name).skip(1).any(|rest| rest.starts_with([':', '=', '<', '>', '!']));

    SPECIAL_NAMES.into_iter().any(is_term) || !search::field_names(text).is_empty()
}

/// Older releases search for an address or a network as text, so they select other lines.
fn has_address(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '.' | ':'));

    words.any(|word| word.parse::<IpAddr>().is_ok())
}

/// Whether the release of a node has no log formats.
pub(crate) fn is_older(view: &View, node: &NodeId) -> bool {
    view.peer(node).is_some_and(|peer| lacks_log_formats(&peer.profile.build))
}

/// The subquery for an older node, if it differs.
pub(crate) fn for_older_node<Q: Subquery>(subquery: &Q) -> Result<Option<Q>, QueryError> {
    let log = subquery.log().filter(|log| log.stages.iter().any(is_stage));

    log.map(|log| subquery.with_log(without_formats(&log))).transpose()
}

pub(crate) fn node_warning(node: &NodeId) -> Warning {
    Warning::about(Kind::Incomplete, node.as_str(), format!("node `{node}` {DETAIL}"))
}

/// The query for a site, if it differs, and the warning that the site's response calls for.
pub(crate) fn for_site(target: &Target, log: &LogExpr) -> (Option<LogExpr>, Option<SiteWarning>) {
    let has_stage = log.stages.iter().any(is_stage);
    let is_needed = needs_formats(log);

    if (has_stage || is_needed) && lacks_log_formats(&target.links.version(&target.site)) {
        let warning = is_needed.then(|| SiteWarning::partial(&target.site, DETAIL));
        return (has_stage.then(|| without_formats(log)), warning);
    }

    // The hub knows the version of only one node of the site. An older one must fail instead of omitting lines.
    ((is_needed && !has_stage).then(|| with_empty_stage(log)), None)
}

fn with_empty_stage(log: &LogExpr) -> LogExpr {
    let matcher = Matcher { name: "__formats__".to_owned(), op: MatchOp::Equal, value: "[]".to_owned() };
    let mut log = log.clone();

    log.stages.push(Stage::LabelFilter(LabelFilter::Text(matcher)));
    log
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse_log;

    use super::needs_formats;

    #[test]
    fn only_searches_for_words_and_plain_logql_work_without_formats() {
        for (stages, expected) in [
            (r#"__search__="water level -word""#, false),
            (r#"json | detected_level="error""#, false),
            (r#"__search__="" | detected_level="error""#, true),
            (r#"__search__="user=ann""#, true),
            (r#"__search__="Level>=warn""#, true),
            (r#"__search__="-10.0.0.0/8""#, true),
            (r#"__fields__="*""#, true),
        ] {
            let log = parse_log(&format!(r#"{{a="b"}} | {stages}"#)).unwrap();

            assert_eq!(needs_formats(&log), expected, "{stages}");
        }
    }
}
