//! The state of the handlers. Each handler extracts the components that it uses as `State<…>`.

use std::sync::{Arc, OnceLock};

use axum::extract::FromRef;
use axum::http::StatusCode;
use grapevine_base::config::Config;
use grapevine_base::config::limits::TenantLimits;
use grapevine_base::config::sections::server::{HasTenancy, Tenancy};
use grapevine_base::policy;
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::Workers;
use grapevine_cluster::Cluster;
use grapevine_cluster::capacity::Grows;
use grapevine_cluster::reporting::status::Holds;
use grapevine_ingest::ingester::Ingester;
use grapevine_querier::Querier;
use grapevine_querier::formats::summaries::Summaries;
use grapevine_querier::response::warnings::{Warning, WarningFields, texts_of};
use grapevine_querier::sites::progress::Progress;
use grapevine_storage::index::Index;
use serde_json::{Value as Json, json};
use tokio::sync::watch;

use super::codec::error::ApiError;
use crate::metadata::dashboards::Dashboards;
use crate::metadata::formats::CustomFormats;
use crate::metadata::rules::Rules;
use crate::metadata::searches::Searches;
use crate::node::Node;
use crate::replication::Replication;
use crate::ruler::Ruler;

tokio::task_local! {
    /// Receives the intermediate results of a request whose response is streamed.
    pub(super) static PROGRESS: watch::Sender<Progress>;
    /// Receives the request for summaries, which the intermediate results have too.
    pub(super) static SUMMARIES: Arc<OnceLock<Summaries>>;
}

/// The node behind the routes. A custom router that mounts these handlers must use this as its state.
#[derive(Clone, Debug)]
pub struct ApiState(pub Arc<Node>);

impl FromRef<ApiState> for Arc<Node> {
    fn from_ref(state: &ApiState) -> Self {
        state.0.clone()
    }
}

impl FromRef<ApiState> for Arc<dyn Holds> {
    fn from_ref(state: &ApiState) -> Self {
        state.0.clone()
    }
}

impl FromRef<ApiState> for Arc<dyn Grows> {
    fn from_ref(state: &ApiState) -> Self {
        state.0.clone()
    }
}

/// The components that the query handlers use.
#[derive(Clone, Debug)]
pub struct QueryService {
    /// The clock, and threads for encoding large responses.
    pub env: Env,
    /// The per-tenant limits.
    pub limits: Arc<TenantLimits>,
    /// Runs queries, on the streams that the request may read.
    pub querier: Arc<Querier>,
    /// Whether extensions to Loki's API are rejected.
    pub strict: bool,
}

/// Adds `warnings` and the fields that describe them to a response body, if there are any.
pub(super) fn with_warning_fields(mut body: Json, warnings: &[Warning]) -> Json {
    if let Json::Object(fields) = json!(WarningFields::of(warnings)) {
        fields.into_iter().for_each(|(name, value)| body[name] = value);
    }
    body
}

impl QueryService {
    /// Like [`with_warning_fields`], for a route whose clients may ignore warnings.
    pub(super) fn warn_unless_strict(&self, body: Json, warnings: &[Warning]) -> Result<Json, ApiError> {
        self.check_strict(warnings)?;
        Ok(with_warning_fields(body, warnings))
    }

    /// Fails with status 500 if the result is partial in strict mode.
    pub(super) fn check_strict(&self, warnings: &[Warning]) -> Result<(), ApiError> {
        match self.strict && !warnings.iter().all(Warning::is_advisory) {
            true => Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, texts_of(warnings).join("; "))),
            false => Ok(()),
        }
    }
}

impl From<&Node> for QueryService {
    fn from(node: &Node) -> Self {
        // `Tenants` rejects a request that has no policy.
        let querier = match policy::current().filter(|policy| !policy.is_unrestricted()) {
            Some(policy) => Arc::new(node.querier.restricted(policy)),
            None => node.querier.clone(),
        };
        let reporting = PROGRESS.try_with(|progress| querier.with_progress(progress.clone()));
        QueryService {
            env: node.env.clone(),
            limits: node.limits.clone(),
            querier: reporting.map_or(querier, Arc::new),
            strict: node.config.server.strict,
        }
    }
}

impl From<&Arc<Node>> for QueryService {
    fn from(node: &Arc<Node>) -> Self {
        QueryService::from(&**node)
    }
}

impl From<&QueryService> for QueryService {
    fn from(service: &QueryService) -> Self {
        service.clone()
    }
}

impl FromRef<Arc<Node>> for QueryService {
    fn from_ref(node: &Arc<Node>) -> Self {
        node.into()
    }
}

/// The components that the rule and alert handlers use.
#[derive(Clone, Debug)]
pub struct RuleService {
    /// The node's configuration, which includes the alerting settings.
    pub config: Arc<Config>,
    /// The clock and the executor.
    pub env: Env,
    /// Notifies the other nodes. `None` on a standalone node.
    pub replication: Option<Arc<Replication>>,
    /// Evaluates rules.
    pub ruler: Arc<Ruler>,
    /// Stores rule groups.
    pub rules: Arc<Rules>,
}

impl FromRef<ApiState> for RuleService {
    fn from_ref(ApiState(node): &ApiState) -> Self {
        RuleService {
            config: node.in_effect(),
            env: node.env.clone(),
            replication: node.replication.clone(),
            ruler: node.ruler.clone(),
            rules: node.rules.clone(),
        }
    }
}

impl FromRef<ApiState> for Arc<Config> {
    fn from_ref(ApiState(node): &ApiState) -> Self {
        node.in_effect()
    }
}

impl HasTenancy for Node {
    fn tenancy(&self) -> Tenancy {
        self.config.server.tenancy
    }
}

/// Makes components that are derived from the node alone available to a router whose state is the node itself.
macro_rules! of_the_node {
    ($($part:ty,)+) => {
        $(impl FromRef<ApiState> for $part {
            fn from_ref(state: &ApiState) -> Self {
                <$part>::from_ref(&state.0)
            }
        })+
    };
}

of_the_node! {
    super::admin::delete::Service,
    super::write::ingest::Service,
    QueryService,
    Tenancy,
}

macro_rules! parts {
    ($($part:ty => $field:ident,)+) => {
        $(impl FromRef<ApiState> for $part {
            fn from_ref(state: &ApiState) -> Self {
                state.0.$field.clone()
            }
        })+
    };
}

parts! {
    Arc<CustomFormats> => formats,
    Arc<Dashboards> => dashboards,
    Arc<Index> => index,
    Arc<Ingester> => ingester,
    Arc<Metrics> => metrics,
    Arc<Rules> => rules,
    Arc<Searches> => searches,
    Arc<TenantLimits> => limits,
    Arc<Workers> => workers,
    Env => env,
    Option<Arc<Cluster>> => cluster,
    Option<Arc<Replication>> => replication,
}
