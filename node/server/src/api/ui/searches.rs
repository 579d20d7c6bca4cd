//! `/searches`: the web UI's saved searches, which all users of a tenant share.

use std::sync::Arc;

use axum::extract::{FromRef, Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use grapevine_base::runtime::env::Env;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::request::Tenants;
use crate::api::codec::respond;
use crate::api::state::ApiState;
use crate::metadata::searches::{NAME_BYTES_MAX, Name, SEARCH_BYTES_MAX, SearchError, Searches};
use crate::replication::Replication;

/// Maximum body size. JSON escapes can make a body longer than the search that it contains.
const BODY_BYTES_MAX: usize = 8 * SEARCH_BYTES_MAX;

#[derive(Debug, Serialize)]
struct SavedSearch {
    name: String,
    search: String,
}

#[derive(Debug, Deserialize)]
struct SaveRequest {
    search: String,
}

impl From<SearchError> for ApiError {
    fn from(error: SearchError) -> Self {
        let status = match &error {
            SearchError::Full => StatusCode::TOO_MANY_REQUESTS,
            SearchError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError::new(status, format!("{error}\n"))
    }
}

/// Stores saved searches and notifies the other nodes.
#[derive(Clone, Debug)]
pub struct SearchStore {
    searches: Arc<Searches>,
    replication: Option<Arc<Replication>>,
}

impl FromRef<ApiState> for SearchStore {
    fn from_ref(state: &ApiState) -> Self {
        SearchStore { searches: FromRef::from_ref(state), replication: FromRef::from_ref(state) }
    }
}

/// The only tenant of a request.
pub(crate) fn owner(tenants: &Tenants) -> Result<String, ApiError> {
    match &tenants.0[..] {
        [one] => Ok(one.to_string()),
        _ => Err(ApiError::bad(
            "saved searches and dashboards belong to one tenant; name one in `X-Scope-OrgID`\n",
        )),
    }
}

/// `GET /searches`: lists a tenant's saved searches by name.
pub async fn list(
    State(searches): State<Arc<Searches>>,
    State(env): State<Env>,
    tenants: Tenants,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let owner = owner(&tenants)?;
    let known = searches.known();
    let own = known.iter().filter(|(name, _)| name.tenant == owner);
    let saved = own.filter_map(|(name, kept)| {
        Some(SavedSearch { name: name.name.clone(), search: kept.search.clone()? })
    });
    let body = json!({"searches": saved.collect::<Vec<_>>()});
    Ok(respond::json(&env.exec, &headers, &body).await)
}

/// `PUT /searches/{name}` with `{"search": "q=connection&t=1h"}`: the fragment of the web UI's URL.
pub async fn save(
    State(store): State<SearchStore>,
    tenants: Tenants,
    Path(name): Path<String>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let name = Name { tenant: owner(&tenants)?, name };
    let body = read_body(request, BODY_BYTES_MAX).await?;
    let wanted: SaveRequest = serde_json::from_slice(&body).map_err(|error| {
        ApiError::bad(format!("invalid request body, expected `{{\"search\": \"q=…\"}}`: {error}\n"))
    })?;
    for (what, bytes, most) in
        [("the name", name.name.len(), NAME_BYTES_MAX), ("the search", wanted.search.len(), SEARCH_BYTES_MAX)]
    {
        if bytes > most {
            return Err(ApiError::bad(format!("{what} is too long: {bytes} bytes, limit {most}\n")));
        }
    }
    store.set(name, Some(wanted.search)).await
}

/// `DELETE /searches/{name}`
pub async fn forget(
    State(store): State<SearchStore>,
    tenants: Tenants,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let name = Name { tenant: owner(&tenants)?, name };
    if store.searches.known().get(&name).is_none_or(|kept| kept.search.is_none()) {
        return Err(ApiError::new(StatusCode::NOT_FOUND, "saved search not found\n"));
    }
    store.set(name, None).await
}

impl SearchStore {
    /// Saves or deletes a search. Nodes that cannot be notified now receive the change in a later sync.
    async fn set(&self, name: Name, search: Option<String>) -> Result<StatusCode, ApiError> {
        self.searches.set(name.clone(), search).await?;
        if let Some(replication) = &self.replication {
            replication.tell_search(&name).await;
        }
        Ok(StatusCode::NO_CONTENT)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn a_saved_search_persists_until_it_is_deleted() {
        let mut bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
        let search = |text: &str| Some(json!({"search": text}));
        for (method, path, body, status) in [
            ("PUT", "/searches/Failed%20logins", search("q=old"), 204),
            ("PUT", "/searches/Failed%20logins", search("q=failed"), 204),
            ("PUT", "/searches/a%2Fb", search("q=%3Cb%3E"), 204),
            ("PUT", "/searches/gone", search("q=x"), 204),
            ("DELETE", "/searches/gone", None, 204),
            ("DELETE", "/searches/gone", None, 404),
            ("PUT", "/searches/x", Some(json!({"other": 1})), 400),
            ("PUT", "/searches/x", search(&"x".repeat(9000)), 400),
            ("PUT", &format!("/searches/{}", "x".repeat(500)), search(""), 400),
        ] {
            let answer = bed.call(method, path, body).await;
            assert_eq!(answer.0.as_u16(), status, "{method} {path}: {}", answer.1);
        }
        let expected = json!({"searches": [
            {"name": "Failed logins", "search": "q=failed"},
            {"name": "a/b", "search": "q=%3Cb%3E"},
        ]});
        for _ in 0..2 {
            assert_eq!(bed.get("/searches", &[]).await, expected);
            bed = bed.restart().await;
        }
    }
}
