//! `/dashboards`: the web UI's dashboards, which all users of a tenant share.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use grapevine_base::runtime::env::Env;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::searches::owner;
use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::codec::respond;
use crate::metadata::dashboards::{DashboardError, Dashboards, Precondition, definition};
use crate::metadata::saved::{Entry, NAME_BYTES_MAX, Name};
use crate::replication::Replication;

/// Maximum body size. Indentation and escapes make a body longer than the stored definition.
const BODY_BYTES_MAX: usize = 4 * definition::BYTES_MAX;

#[derive(Serialize)]
struct Listing<'a> {
    dashboards: Vec<ListItem<'a>>,
}

#[derive(Serialize)]
struct ListItem<'a> {
    name: &'a str,
    version: String,
    definition: &'a RawValue,
}

impl From<DashboardError> for ApiError {
    fn from(error: DashboardError) -> Self {
        let status = match &error {
            DashboardError::NotFound => StatusCode::NOT_FOUND,
            DashboardError::Exists | DashboardError::Changed => StatusCode::CONFLICT,
            DashboardError::Full => StatusCode::TOO_MANY_REQUESTS,
            DashboardError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError::new(status, format!("{error}\n"))
    }
}

/// `GET /dashboards`: lists a tenant's dashboards by name.
pub(crate) async fn list(
    State(store): State<Arc<Dashboards>>,
    State(env): State<Env>,
    tenants: Tenants,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (owner, entries, mut dashboards) = (owner(&tenants)?, store.known(), Vec::new());
    for (Name { name, .. }, revision) in entries.iter().filter(|(name, _)| name.tenant == owner) {
        let Some(text) = revision.content() else { continue };
        let definition = serde_json::from_str(text).map_err(|error| {
            ApiError::internal(format!("the stored dashboard {name:?} is invalid; delete it: {error}\n"))
        })?;
        dashboards.push(ListItem { name, version: revision.version(), definition });
    }
    Ok(respond::json(&env.exec, &headers, &Listing { dashboards }).await)
}

/// `GET /dashboards/{name}`: returns the definition in the form that `PUT` accepts.
pub(crate) async fn export(
    State(store): State<Arc<Dashboards>>,
    State(env): State<Env>,
    tenants: Tenants,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (name, entries) = (Name { tenant: owner(&tenants)?, name }, store.known());
    let text = entries.get(&name).and_then(Entry::content).ok_or(DashboardError::NotFound)?;
    Ok(respond::json_bytes(&env.exec, &headers, text.into()).await)
}

/// `PUT /dashboards/{name}`: creates a dashboard, or replaces one if `version` or `overwrite` allows it.
pub(crate) async fn save(
    State(store): State<Arc<Dashboards>>,
    State(replication): State<Option<Arc<Replication>>>,
    State(env): State<Env>,
    tenants: Tenants,
    Path(name): Path<String>,
    UrlParams(params): UrlParams,
    request: Request,
) -> Result<Response, ApiError> {
    check_name(&name)?;
    let name = Name { tenant: owner(&tenants)?, name };
    let precondition = match (params.get("version"), params.get("overwrite")) {
        (Some(version), _) => Precondition::Version(version),
        (None, Some("true")) => Precondition::Any,
        (None, _) => Precondition::Absent,
    };
    let text = definition::normalize(&read_body(request, BODY_BYTES_MAX).await?)
        .map_err(|error| ApiError::bad(format!("invalid dashboard: {error:#}\n")))?;
    let revision = store.write(name.clone(), Some(text), precondition).await?;
    if let Some(replication) = replication {
        replication.send_entries(&store, &[name]).await;
    }
    Ok(respond::json(&env.exec, &HeaderMap::new(), &json!({"version": revision.version()})).await)
}

/// `DELETE /dashboards/{name}`: deletes a dashboard, unless `version` is outdated.
pub(crate) async fn delete(
    State(store): State<Arc<Dashboards>>,
    State(replication): State<Option<Arc<Replication>>>,
    tenants: Tenants,
    Path(name): Path<String>,
    UrlParams(params): UrlParams,
) -> Result<StatusCode, ApiError> {
    let name = Name { tenant: owner(&tenants)?, name };
    let precondition = params.get("version").map_or(Precondition::Any, Precondition::Version);
    store.write(name.clone(), None, precondition).await?;
    if let Some(replication) = replication {
        replication.send_entries(&store, &[name]).await;
    }
    Ok(StatusCode::NO_CONTENT)
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let bytes = name.len();
    if bytes > NAME_BYTES_MAX {
        return Err(ApiError::bad(format!("the name is too long: {bytes} bytes, limit {NAME_BYTES_MAX}\n")));
    }
    // Browsers remove the path segments `.` and `..`, so the web UI could not change such a dashboard.
    if matches!(name.trim(), "" | "." | "..") || name.contains(char::is_control) {
        return Err(ApiError::bad(format!(
            "invalid name {name:?}; use printable text other than `.` and `..`\n"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use axum::http::Method;
    use futures_util::future::join_all;
    use serde_json::{Value, json};

    use crate::api::routes::class::Need;
    use crate::api::routes::table::class_at;
    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    fn titled(title: &str) -> Value {
        json!({"panels": [{"title": title}]})
    }

    /// Creates the dashboard `a/b`, and returns its path with its version.
    async fn create(bed: &Testbed) -> String {
        let body = bed.call("PUT", "/dashboards/a%2Fb", Some(titled("first"))).await.1;
        let version = &bed.get("/dashboards", &[]).await["dashboards"][0]["version"];
        assert_eq!(body, json!({"version": version}).to_string());
        format!("/dashboards/a%2Fb?version={}", version.as_str().unwrap())
    }

    #[tokio::test]
    async fn a_write_replaces_only_the_version_that_it_names() {
        let bed = Testbed::new(NOW, &[]).await;
        let first = create(&bed).await;
        for (method, path, title, status) in [
            ("PUT", "/dashboards/a%2Fb", "other", 409),
            ("PUT", &first, "second", 200),
            ("PUT", &first, "second", 200),
            ("PUT", &first, "other", 409),
            ("DELETE", &first, "", 409),
            ("DELETE", "/dashboards/a%2Fb", "", 204),
            ("DELETE", "/dashboards/a%2Fb", "", 404),
            ("GET", "/dashboards/a%2Fb", "", 404),
            ("PUT", &first, "other", 409),
            ("PUT", "/dashboards/a%2Fb", "third", 200),
            ("PUT", "/dashboards/a%2Fb?overwrite=true", "last", 200),
            ("PUT", "/dashboards/%2E%2E", "", 400),
            ("PUT", "/dashboards/a%0Ab", "", 400),
            ("PUT", &format!("/dashboards/{}", "x".repeat(500)), "", 400),
        ] {
            let response = bed.call(method, path, Some(titled(title))).await;
            assert_eq!(response.0.as_u16(), status, "{method} {path} {title}: {}", response.1);
        }
        let bed = bed.restart().await;
        let (listing, export) = (bed.get("/dashboards", &[]).await, bed.get("/dashboards/a%2Fb", &[]).await);
        assert_eq!([&export["panels"][0]["title"], &export["range"]], ["last", "1h"]);
        let version = &listing["dashboards"][0]["version"];
        assert_eq!(
            listing,
            json!({"dashboards": [{"name": "a/b", "version": version, "definition": export}]})
        );
    }

    #[tokio::test]
    async fn exactly_one_of_several_concurrent_writes_succeeds() {
        let bed = Testbed::new(NOW, &[]).await;
        let path = create(&bed).await;
        let responses =
            join_all(["a", "b", "c"].map(|title| bed.call("PUT", &path, Some(titled(title))))).await;
        assert_eq!(responses.iter().filter(|response| response.0.is_success()).count(), 1);
    }

    #[tokio::test]
    async fn a_tenant_sees_only_its_own_dashboards() {
        let bed = Testbed::new(NOW, &[("tenancy", "header")]).await;
        bed.call_with("PUT", "/dashboards/d", &[("X-Scope-OrgID", "a")], Some(titled("secret"))).await;
        for path in ["/dashboards", "/dashboards/d"] {
            for tenant in ["a", "b", "a|b"] {
                let body = bed.call_with("GET", path, &[("X-Scope-OrgID", tenant)], None).await.1;
                assert_eq!(body.contains("secret"), tenant == "a", "{tenant} {path}: {body}");
            }
        }
    }

    #[test]
    fn changes_need_the_write_permission() {
        let needs =
            [Method::GET, Method::PUT, Method::DELETE].map(|method| class_at(&method, "/dashboards/d").need);
        assert_eq!(needs, [Need::Read, Need::Write, Need::Write]);
    }
}
