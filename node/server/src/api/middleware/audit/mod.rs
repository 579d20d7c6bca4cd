//! The middleware that records requests in the audit trail.
//!
//! It runs outside the authentication middleware, so that it also sees rejected requests. A route is recorded unless its
//! class is routine. Only listed parameters are copied into a record, and no header, so that no secret gets into it.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use axum::extract::{MatchedPath, Request, State};
use axum::http::{Extensions, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use grapevine_access::Access;
use grapevine_access::login::{Attempt, Denial};
use grapevine_access::principal::{Principal, Privilege};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::runtime::exec::lock;
use grapevine_ingest::tenant::tenants;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::parse::parse_any_log;
use grapevine_ruler::group::Group;
use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use crate::api::codec::header::{is_from_web_ui, org_id};
use crate::api::routes::class::{Audit, Class};
use crate::api::transport::listen::Peer;
use crate::api::transport::long_query::query_string;
use crate::audit::Trail;
use crate::audit::event::{Event, Fields, Outcome};
use crate::audit::queue::OTHER_TENANT;

/// The parameters that are recorded under their own names, beside `query`.
const PARAMETERS: [&str; 10] =
    ["start", "end", "since", "time", "limit", "cursor", "regexp", "request_id", "log_level", "purpose"];
/// A paged query with at least this page size is an export. The web UI displays pages of up to this size.
const EXPORT_PAGE_MIN: u64 = 1000;

/// What the inner layers have learned about a request.
#[derive(Debug, Default)]
struct Details {
    user: Option<Arc<Principal>>,
    fields: Fields,
}

/// Lets a handler add to the record of its request. It does nothing on a node without users.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes(Option<Arc<Mutex<Details>>>);

impl Notes {
    /// The notes of the request with these extensions.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get::<Notes>().cloned().unwrap_or_default()
    }

    /// Sets a field. The text is not computed if the request is not recorded.
    pub(crate) fn set(&self, name: &'static str, text: impl FnOnce() -> String) {
        if let Some(details) = &self.0 {
            lock(details).fields.set_text(name, &text());
        }
    }

    /// Notes the query and its range. The first value of a parameter counts, as it does for the handlers.
    pub(crate) fn set_parameters(&self, pairs: &[(String, String)]) {
        let values = |names: &[&str]| -> Vec<&str> {
            let named = pairs.iter().filter(|(name, _)| names.contains(&name.as_str()));
            named.map(|(_, value)| value.as_str()).collect()
        };
        for name in PARAMETERS {
            if let Some(value) = values(&[name]).first() {
                self.set(name, || (*value).to_owned());
            }
        }
        let mut queries = values(&["query"]);
        queries.truncate(1);
        queries.extend(values(&["match[]", "match"]));
        if !queries.is_empty() {
            self.set("query", || queries.join("\n"));
        }
    }

    /// Notes the names and expressions of rule groups. Labels and annotations are left out, because links in them can
    /// contain credentials.
    pub(crate) fn set_groups(&self, groups: &[Group]) {
        self.set("group", || groups.iter().map(|group| group.name.as_str()).collect::<Vec<_>>().join("\n"));
        self.set("rules", || {
            let rules = groups.iter().flat_map(|group| &group.rules);
            let lines = rules.map(|rule| format!("{}{}: {}", rule.alert, rule.record, rule.expr));
            lines.collect::<Vec<_>>().join("\n")
        });
    }
}

/// The state of the middleware.
#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    pub(crate) trail: Arc<Trail>,
    pub(crate) access: Arc<Access>,
    pub(crate) tenancy: Tenancy,
}

/// A request in progress. It is recorded when this is dropped, which also happens if the client disconnects.
struct Pending {
    recorder: Recorder,
    began: Instant,
    class: Class,
    is_from_web_ui: bool,
    method: Method,
    path: String,
    /// The pattern of the route, if there is one for the path.
    route: Option<String>,
    address: Option<IpAddr>,
    org_id: Option<String>,
    has_authorization: bool,
    details: Arc<Mutex<Details>>,
    status: Option<StatusCode>,
    denial: Option<Denial>,
}

/// Middleware that records a request when its response begins.
pub(crate) async fn record(State(recorder): State<Recorder>, mut request: Request, next: Next) -> Response {
    let peer = request.extensions().get::<Peer>().map(|peer| peer.0);
    let mut pending = Pending {
        began: Instant::now(),
        class: Class::of(request.extensions()),
        is_from_web_ui: is_from_web_ui(request.headers()),
        method: request.method().clone(),
        path: request.uri().path().to_owned(),
        route: request.extensions().get::<MatchedPath>().map(|route| route.as_str().to_owned()),
        address: recorder.access.client_address(Attempt { headers: request.headers(), peer }),
        org_id: org_id(request.headers()).filter(|named| !named.is_empty()).map(str::to_owned),
        has_authorization: request.headers().contains_key(header::AUTHORIZATION),
        details: Arc::default(),
        status: None,
        denial: None,
        recorder,
    };
    let notes = Notes(Some(pending.details.clone()));
    let query = query_string(request.uri(), request.headers());
    notes.set_parameters(&url::form_urlencoded::parse(query.as_bytes()).into_owned().collect::<Vec<_>>());
    request.extensions_mut().insert(notes);
    let response = next.run(request).await;
    pending.status = Some(response.status());
    pending.denial = response.extensions().get::<Denial>().cloned();
    if let Some(user) = response.extensions().get::<Arc<Principal>>() {
        lock(&pending.details).user = Some(user.clone());
    }
    response
}

/// Middleware inside the authentication that notes the user, who would be unknown for a request without a response.
pub(crate) async fn note_user(request: Request, next: Next) -> Response {
    if let Some(details) = Notes::of(request.extensions()).0 {
        lock(&details).user = request.extensions().get::<Arc<Principal>>().cloned();
    }
    next.run(request).await
}

impl Drop for Pending {
    fn drop(&mut self) {
        let Details { user, fields } = std::mem::take(&mut *lock(&self.details));
        match user {
            Some(user) => self.record_action(&user, fields),
            None => self.record_anonymous(),
        }
    }
}

impl Pending {
    fn record_action(&self, user: &Principal, mut details: Fields) {
        let outcome = match self.status {
            None => Outcome::Canceled,
            Some(StatusCode::FORBIDDEN) => Outcome::Denied,
            Some(status) if status.as_u16() < 400 => Outcome::Success,
            Some(_) => Outcome::Error,
        };
        if self.class.is_routine && outcome != Outcome::Denied {
            return;
        }
        let page: Option<u64> =
            details.text("cursor").and(details.text("limit")).and_then(|n| n.parse().ok());
        let is_query = self.class.audit == Audit::Query || self.class == Class::EXPORT;
        let is_paged = is_query && page >= Some(EXPORT_PAGE_MIN + u64::from(self.is_from_web_ui));
        let mut fields = Fields::default();
        fields.set_text("user", &user.name);
        fields.set_text("login", user.method);
        self.describe(&mut fields);
        let tenants = if self.class.has_tenants() { self.tenants(user) } else { Vec::new() };
        let is_preview = is_query
            && details.text("purpose") == Some("delete")
            && tenants.iter().all(|tenant| user.has_for(Privilege::Delete, tenant));
        let kind: &str = match self.class.audit {
            _ if is_paged => Audit::Export.label(),
            _ if is_preview => Audit::Query.label(),
            kind => kind.label(),
        };

        // The path and parameters of an unknown route may be meant for another service, and contain its secrets.
        if let Some(route) = &self.route {
            if *route != self.path {
                fields.set_text("path", &percent_decode_str(&self.path).decode_utf8_lossy());
            }
            // The filters of a delete request and of its preview may contain the secret that it removes.
            if (self.class.audit == Audit::Delete || is_preview)
                && let Some(query) = details.text("query")
            {
                let selector =
                    parse_any_log(query).map(|log| LogExpr { stages: Vec::new(), ..log }.to_string());
                if selector.is_ok() || !is_preview {
                    details.set_text("query", &selector.unwrap_or_default());
                }
            }
            fields.extend(details);
        }
        let event = Event { kind, outcome, tenants, fields };
        let may_be_poll = self.is_from_web_ui && kind != "export" && (is_query || self.method == Method::GET);
        match self.class.is_routine {
            true => self.recorder.trail.record_or_count(event),
            false if may_be_poll => self.recorder.trail.record_poll(event),
            false => self.recorder.trail.record(event),
        }
    }

    /// The tenants of a request. If they are invalid, the record still gets a label, or every auditor could read it.
    fn tenants(&self, user: &Principal) -> Vec<String> {
        let named = self.org_id.as_deref().or_else(|| user.only_tenant());
        let mut names = tenants(self.recorder.tenancy, named).unwrap_or_default();
        names.retain(|name| !name.is_empty());
        if names.is_empty() { vec![OTHER_TENANT.to_owned()] } else { names }
    }

    /// Records a failed login, or a request that was rejected before its credentials were checked.
    fn record_anonymous(&self) {
        let (kind, outcome, name, reason) = match (&self.denial, self.status) {
            (Some(Denial::Missing), _) => return,
            (Some(denial), _) => {
                let (outcome, name, reason) = failure(denial);
                ("login", outcome, name, reason)
            }
            (None, Some(StatusCode::FORBIDDEN)) => {
                (self.class.audit.label(), Outcome::Denied, None, "cross-site request")
            }
            (None, None) if self.has_authorization => ("login", Outcome::Canceled, None, "disconnected"),
            (None, _) => return,
        };
        let (access, mut fields) = (&self.recorder.access, Fields::default());
        match name {
            // Agents are often configured with a token or a password in place of the user name.
            Some(name) if self.has_authorization && !self.is_verified() && !access.is_known_name(name) => {
                fields.set_text("user_hash", &access.pseudonym(name));
            }
            Some(name) => fields.set_text("user", name),
            None => {}
        }
        self.describe(&mut fields);
        fields.set_text("reason", reason);
        if self.denial.is_some() {
            self.recorder.trail.log_failed_login(&fields);
        }
        self.recorder.trail.record_or_count(Event { kind, outcome, tenants: Vec::new(), fields });
    }

    /// Whether the credentials of a failed login were right.
    fn is_verified(&self) -> bool {
        self.status == Some(StatusCode::FORBIDDEN)
    }

    /// Sets the fields that every record of a request has.
    fn describe(&self, fields: &mut Fields) {
        if let Some(address) = self.address {
            fields.set_text("address", &address.to_string());
        }
        fields.set_text("method", self.method.as_str());
        fields.set_text("route", self.route.as_deref().unwrap_or("other"));
        if let Some(status) = self.status {
            fields.set_number("status", status.as_u16().into());
        }
        fields.set_number("duration_ms", self.began.elapsed().as_millis() as u64);
    }
}

/// The outcome, the claimed user name and the reason of a failed login.
fn failure(denial: &Denial) -> (Outcome, Option<&str>, &str) {
    match denial {
        Denial::Missing => (Outcome::Denied, None, "no credentials"),
        Denial::Invalid { user, reason } => (Outcome::Denied, user.as_deref(), reason),
        Denial::Unavailable(reason) => (Outcome::Error, None, reason),
        Denial::NoGrants { user, .. } => {
            (Outcome::Denied, Some(user), "the users file grants the user nothing")
        }
        Denial::Busy => (Outcome::Throttled, None, "too many concurrent logins"),
        Denial::Throttled { user, .. } => (Outcome::Throttled, user.as_deref(), "too many failed logins"),
    }
}

#[cfg(test)]
mod tests;
