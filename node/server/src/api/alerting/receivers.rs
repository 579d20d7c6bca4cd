//! Lists receivers with their health and recent notifications, as far as the user may see them.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use grapevine_access::principal::{Principal, Privilege};
use grapevine_base::policy;
use grapevine_cluster::Cluster;
use grapevine_ruler::rfc3339;
use serde_json::{Value as Json, json};

use crate::api::alerting::alerts::{json_response, one};
use crate::api::alerting::rule_access::check_group;
use crate::api::codec::error::ApiError;
use crate::api::codec::request::Tenants;
use crate::api::state::RuleService;
use crate::ruler::notifications::history::{Attempt, DeliveryError, short_name};
use crate::ruler::status::{ALERTMANAGER, ReceiverStatus};

/// `GET /alerts/receivers`
pub(crate) async fn list(
    State(service): State<RuleService>,
    State(cluster): State<Option<Arc<Cluster>>>,
    user: Option<Extension<Arc<Principal>>>,
    tenants: Tenants,
) -> Result<Response, ApiError> {
    let tenant = one(&tenants)?;
    let (statuses, missing) = service.ruler.receiver_statuses(cluster.as_deref(), tenant).await;
    let visibility = Visibility::new(&service, tenant, user.as_ref().map(|user| &*user.0));
    let receivers: Json = statuses.iter().map(|(name, status)| visibility.receiver(name, status)).collect();
    Ok(json_response(&json!({"receivers": receivers, "missing_nodes": missing})))
}

/// What a request may see.
#[derive(Default)]
struct Visibility {
    /// Addresses and the responses of receivers are shown only to administrators.
    is_admin: bool,
    has_all_streams: bool,
    /// The names of the alerting rules that the request may access.
    allowed: BTreeSet<String>,
    /// The names of the tenant's other alerting rules. A name can be in both sets.
    denied: BTreeSet<String>,
}

impl Visibility {
    fn new(service: &RuleService, tenant: &str, user: Option<&Principal>) -> Self {
        let has_all_streams = policy::of_request().filter(tenant).is_open();
        let is_admin = user.map_or(has_all_streams, |user| user.has(Privilege::Admin));
        let mut visibility = Visibility { is_admin, has_all_streams, ..Visibility::default() };
        for listed in service.rules.list(tenant, None) {
            let is_allowed = check_group(service, tenant, &listed.group).is_ok();
            let names = if is_allowed { &mut visibility.allowed } else { &mut visibility.denied };
            names.extend(listed.group.rules.iter().map(|rule| short_name(&rule.alert)));
        }
        visibility
    }

    fn receiver(&self, name: &str, status: &ReceiverStatus) -> Json {
        let name = if status.kind == ALERTMANAGER && !self.is_admin { "Alertmanager" } else { name };
        let recent = status.recent.iter().filter(|attempt| self.allows(attempt));
        json!({
            "name": name,
            "kind": status.kind,
            "health": status.health(),
            "error": status.error().map(|error| self.error(error)),
            "matchers": self.has_all_streams.then_some(&status.matchers),
            "queued": self.has_all_streams.then_some(status.queued),
            "dropped": self.is_admin.then_some(status.dropped),
            "notifications": recent.map(|attempt| self.notification(attempt)).collect::<Json>(),
        })
    }

    fn allows(&self, attempt: &Attempt) -> bool {
        attempt.names.is_disjoint(&self.denied)
            && (self.has_all_streams || attempt.names.is_subset(&self.allowed))
    }

    fn notification(&self, attempt: &Attempt) -> Json {
        json!({
            "at": rfc3339(attempt.at),
            "test": attempt.tenant.is_none(),
            "alerts": attempt.names,
            "firing": attempt.firing,
            "resolved": attempt.resolved,
            "failures": attempt.failures,
            "error": attempt.error.as_ref().map(|error| self.error(error)),
        })
    }

    fn error(&self, error: &DeliveryError) -> String {
        match error.status {
            _ if self.is_admin => error.message.clone(),
            Some(status) => format!("the server responded with {status}"),
            None => "the notification could not be sent".to_owned(),
        }
    }
}
