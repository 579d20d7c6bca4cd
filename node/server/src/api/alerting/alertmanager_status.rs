//! The status endpoint of Alertmanager's API, which is the health check of Grafana's data source.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::response::Response;
use grapevine_ruler::rfc3339;
use serde_json::{Value as Json, json};

use super::alertmanager::NO_RECEIVER;
use super::alerts::{json_response, one};
use crate::api::codec::error::ApiError;
use crate::api::codec::request::Tenants;
use crate::api::state::RuleService;

/// `GET /alertmanager/api/v2/status`
pub(crate) async fn status(
    State(service): State<RuleService>,
    tenants: Tenants,
) -> Result<Response, ApiError> {
    let tenant = one(&tenants)?;
    let receivers = service.ruler.receivers();
    let own = receivers.list.iter().filter(|(_, receiver)| {
        receiver.tenants.is_empty() || receiver.tenants.iter().any(|name| name == tenant)
    });
    let names: BTreeSet<&str> = own.map(|(name, _)| name.as_str()).chain([NO_RECEIVER]).collect();

    // Grafana validates this as Alertmanager's YAML. It has only names, because addresses can contain secrets.
    let config = json!({
        "route": {"receiver": NO_RECEIVER},
        "receivers": names.iter().map(|name| json!({"name": name})).collect::<Json>(),
    });

    Ok(json_response(&json!({
        "cluster": {"status": "disabled", "peers": []},
        "config": {"original": format!("{config:#}")},
        "uptime": rfc3339(service.env.clock.now()),
        "versionInfo": {
            "version": env!("CARGO_PKG_VERSION"),
            "revision": "",
            "branch": "grapevine",
            "buildUser": "",
            "buildDate": "",
            "goVersion": "",
        },
    })))
}
