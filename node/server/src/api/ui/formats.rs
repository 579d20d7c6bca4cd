//! `/formats`: the built-in log formats, and the custom ones of a tenant.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use grapevine_base::policy;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::formats::{Format, built_in};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::request::Tenants;
use crate::api::codec::respond;
use crate::metadata::formats::{ChangeError, CustomFormats, Definitions};
use crate::metadata::saved::Name;
use crate::replication::Replication;

/// Maximum body size. JSON escapes can make a body much longer than the largest definition, which has 64 KiB.
const BODY_BYTES_MAX: usize = 512 << 10;

#[derive(Deserialize)]
struct SaveRequest {
    definition: String,
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        let status = match &error {
            ChangeError::Invalid(_) => StatusCode::BAD_REQUEST,
            ChangeError::NotFound => StatusCode::NOT_FOUND,
            ChangeError::Full => StatusCode::TOO_MANY_REQUESTS,
            ChangeError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };

        ApiError::new(status, format!("{error}\n"))
    }
}

/// `GET /formats`
pub(crate) async fn list(
    State(formats): State<Arc<CustomFormats>>,
    State(env): State<Env>,
    tenants: Tenants,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let tenant = only_tenant(&tenants)?;
    let custom = formats.definitions(tenant);
    let shows_samples = policy::of_request().filter(tenant).is_open();
    let body = env.exec.run(Lane::Scan, move || listing(&custom, shows_samples)).await;

    Ok(respond::json(&env.exec, &headers, &body).await)
}

fn listing(custom: &Definitions, shows_samples: bool) -> Value {
    let describe = |name: &str, definition: &str, format: Option<&Format>, is_built_in: bool| {
        json!({
            "name": name,
            "description": format.map(Format::description).unwrap_or_default(),
            "fields": format.map(Format::fields).unwrap_or_default(),
            "built_in": is_built_in,
            "definition": definition,
        })
    };

    // A definition that only a newer release can parse is listed too, so that it can be corrected.
    let custom = custom.iter().map(|(name, text)| {
        let shown = if shows_samples { text.to_string() } else { without_samples(text) };

        describe(name, &shown, Format::parse(text).ok().as_ref(), false)
    });
    let shipped =
        built_in().iter().map(|format| describe(format.name(), format.source(), Some(format), true));

    json!({"formats": custom.chain(shipped).collect::<Vec<Value>>()})
}

/// Removes the samples and the comments of a definition, which may quote lines of any stream.
fn without_samples(definition: &str) -> String {
    let mut table = definition.parse::<toml::Table>().unwrap_or_default();

    table.remove("samples");
    table.to_string()
}

/// `PUT /formats/{name}` with `{"definition": "TOML"}`
pub(crate) async fn save(
    State(formats): State<Arc<CustomFormats>>,
    State(replication): State<Option<Arc<Replication>>>,
    tenants: Tenants,
    Path(name): Path<String>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let key = writable_key(&tenants, name)?;
    let body = read_body(request, BODY_BYTES_MAX).await?;
    let SaveRequest { definition } = serde_json::from_slice(&body).map_err(|error| {
        ApiError::bad(format!("invalid request body, expected `{{\"definition\": \"…\"}}`: {error}\n"))
    })?;

    formats.save(key.clone(), definition).await?;
    if let Some(replication) = replication {
        replication.send_entries(&formats.store, &[key]).await;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /formats/{name}`
pub(crate) async fn delete(
    State(formats): State<Arc<CustomFormats>>,
    State(replication): State<Option<Arc<Replication>>>,
    tenants: Tenants,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let key = writable_key(&tenants, name)?;

    formats.delete(key.clone()).await?;
    if let Some(replication) = replication {
        replication.send_entries(&formats.store, &[key]).await;
    }
    Ok(StatusCode::NO_CONTENT)
}

fn only_tenant(tenants: &Tenants) -> Result<&str, ApiError> {
    match &tenants.0[..] {
        [tenant] => Ok(tenant),
        _ => Err(ApiError::bad("log formats belong to one tenant; name one in `X-Scope-OrgID`\n")),
    }
}

/// The key of a format, if the request may change it.
fn writable_key(tenants: &Tenants, name: String) -> Result<Name, ApiError> {
    let tenant = only_tenant(tenants)?;

    if !policy::of_request().filter(tenant).is_open() {
        let text =
            "log formats apply to all streams of the tenant, so changing them needs access to all streams\n";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    Ok(Name { tenant: tenant.to_owned(), name })
}
