//! Turns the search of a delete request into the query that is stored.
//!
//! That query includes the tenant's current custom formats. All nodes therefore delete the same lines, also after a format has
//! changed and in a restored backup.

use axum::http::StatusCode;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::capabilities::lacks_log_formats;
use grapevine_gossip::membership::{Peer, State};
use grapevine_logql::ast::LogExpr;
use grapevine_logql::formats::{are_used_by, is_stage};
use grapevine_logql::quote::quote;
use grapevine_logql::search::{self, SEARCH_LABEL};
use grapevine_querier::formats::FormatSource;

use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;

/// What follows the user's text in a stored query with formats. The line break ends a comment.
const FORMATS_START: &str = "\n| __formats__=";

/// The LogQL of the parameter `query` or `search`.
pub(super) fn requested_query(params: &Params) -> Result<String, ApiError> {
    match (params.get("query"), params.all("search").next()) {
        (Some(query), None) => Ok(query.to_owned()),
        (None, Some(text)) => {
            validate(text)?;
            Ok(format!(r#"{{service_name=~".+"}} | {SEARCH_LABEL}={}"#, quote(text)))
        }
        // Loki and older nodes ignore `search`, so the same request would delete whole streams there.
        (Some(_), Some(_)) => {
            Err(ApiError::bad("query and search cannot be combined; add | __search__=\"...\" to the query\n"))
        }
        (None, None) => Err(ApiError::bad("query not set\n")),
    }
}

/// Validates the searches in a query, and adds the tenant's formats to `log`. Returns the text to store.
pub(super) async fn add_formats(
    query: &str,
    log: &mut LogExpr,
    tenant: &str,
    formats: &dyn FormatSource,
) -> Result<String, ApiError> {
    if log.stages.iter().any(is_stage) || query.contains(FORMATS_START) {
        return Err(ApiError::bad(
            "a delete request cannot use __formats__; the node adds the tenant's formats\n",
        ));
    }
    if !are_used_by(&log.stages) {
        return Ok(query.to_owned());
    }
    log.stages.iter().filter_map(search::text_of).try_for_each(validate)?;

    let unusable =
        |reason: String| ApiError::bad(format!("the custom log formats cannot be applied: {reason}\n"));
    let Some(stage) = formats.stage(tenant).await.map_err(unusable)? else { return Ok(query.to_owned()) };
    let stored = format!("{query}\n{}", stage.to_string().trim_start());

    log.stages.push(stage);
    Ok(stored)
}

/// The part of a stored query that the user wrote.
pub(super) fn without_formats(query: &str) -> &str {
    query.rsplit_once(FORMATS_START).map_or(query, |(own, _)| own)
}

/// Rejects a search while a node has a release without log formats, which would delete other lines.
pub(super) fn check_releases(cluster: Option<&Cluster>, log: &LogExpr) -> Result<(), ApiError> {
    let Some(view) = cluster.filter(|_| are_used_by(&log.stages)).map(Cluster::view) else { return Ok(()) };
    let is_older = |peer: &&Peer| peer.profile.state != State::Left && lacks_log_formats(&peer.profile.build);
    let Some(peer) = view.peers().values().find(is_older) else { return Ok(()) };

    let text = format!("node `{}` does not support searches in delete requests; upgrade it first\n", peer.id);
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text))
}

fn validate(text: &str) -> Result<(), ApiError> {
    search::validate(text).map_err(|error| ApiError::bad(format!("invalid search: {error}\n")))
}
