//! Adds the custom log formats of a tenant to subqueries and live tails.
//!
//! Only the node that receives a query adds them, so all replicas and sites apply the same formats.

pub(crate) mod rewrite;
pub mod summaries;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use grapevine_logql::ast::{LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::formats::{Formats, are_used_by, is_stage};

use crate::response::warnings::Warnings;
use crate::{Querier, TENANT_LABEL};

/// The stage that applies the custom formats of a tenant, or the reason why they cannot be used.
pub type FormatStage = Result<Option<Stage>, String>;

/// The custom formats of all tenants.
pub trait FormatSource: Send + Sync + std::fmt::Debug {
    /// The current formats of a tenant.
    fn stage<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, FormatStage>;

    /// The same formats with their summaries, which the stage lacks. This may compile them, so it must not run on the runtime.
    fn with_summaries(&self, _tenant: &str) -> Formats {
        Formats::default()
    }
}

impl Querier {
    /// A querier that applies custom formats.
    pub fn with_formats(self, formats: Arc<dyn FormatSource>) -> Self {
        Querier { formats: Some(formats), ..self }
    }

    /// The query of a live tail with the tenant's formats. If they cannot be used, the query for its history warns.
    pub async fn tail_query(&self, tenant: &Arc<str>, log: &LogExpr) -> LogExpr {
        let mut parts = self.add_formats(std::slice::from_ref(tenant), log, &mut Warnings::default()).await;

        parts.pop().unwrap_or_else(|| log.clone())
    }

    /// Returns the queries that replace `log`: one for each group of tenants with equal formats, or none if `log` needs no
    /// change.
    pub(crate) async fn add_formats(
        &self,
        tenants: &[Arc<str>],
        log: &LogExpr,
        warnings: &mut Warnings,
    ) -> Vec<LogExpr> {
        // A site that responds to its hub has another view. Its own formats would make it disagree with the hub's copies.
        let is_needed = self.view.is_stored() && are_used_by(&log.stages) && !log.stages.iter().any(is_stage);
        let Some(source) = self.formats.as_ref().filter(|_| is_needed) else { return Vec::new() };

        let mut groups: Vec<(Option<Stage>, Vec<&str>)> = Vec::new();
        for tenant in tenants {
            let stage = source.stage(tenant).await.unwrap_or_else(|reason| {
                warnings.add(format!(
                    "the custom log formats of tenant `{tenant}` were not applied, so results may be missing lines \
                     and fields: {reason}"
                ));
                None
            });

            match groups.iter_mut().find(|(other, _)| *other == stage) {
                Some((_, members)) => members.push(tenant),
                None => groups.push((stage, vec![tenant])),
            }
        }
        if matches!(groups[..], [(None, _)]) {
            return Vec::new();
        }

        let query_of = |(stage, members): (Option<Stage>, Vec<&str>)| {
            let others = tenants.iter().map(|tenant| &**tenant).filter(|tenant| !members.contains(tenant));
            let mut part = log.clone();

            part.selector.extend(others.map(excluding));
            part.stages.extend(stage);
            part
        };
        groups.into_iter().map(query_of).collect()
    }
}

fn excluding(tenant: &str) -> Matcher {
    Matcher { name: TENANT_LABEL.to_owned(), op: MatchOp::NotEqual, value: tenant.to_owned() }
}
