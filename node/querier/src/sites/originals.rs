//! Finds the sites that still have lines which a delete request at the hub selects.

use std::sync::Arc;

use futures_util::future::join_all;
use grapevine_logql::ast::LogExpr;
use grapevine_macros::compile_once;
use grapevine_storage::index::TimeRange;
use tokio::time::Instant;

use super::call::SiteCall;
use crate::Querier;
use crate::frontend::fan_out::FanOut;
use crate::merge::log_query::LogSubquery;
use crate::request::context::QueryContext;
use crate::response::error::QueryError;
use crate::scan::Span;

impl Querier {
    /// The sites that have a line which `log` selects in a range, or that cannot rule it out.
    #[compile_once]
    pub async fn sites_with_lines(
        &self,
        query_context: &QueryContext,
        log: &LogExpr,
        range: TimeRange,
    ) -> Result<Vec<Arc<str>>, QueryError> {
        let targets = self.targets(&query_context.tenants, std::slice::from_ref(&log.selector))?;
        if targets.is_empty() {
            return Ok(Vec::new());
        }
        let subquery = &LogSubquery::new(
            Arc::new(log.clone()),
            Span { first: range.first, last: range.last, forward: true },
            1,
        );
        let (context, deadline) = (
            FanOut::begin(self, query_context, range).await.context(),
            Instant::now() + query_context.timeout,
        );
        let mut calls = Vec::new();
        for target in targets {
            let call = SiteCall::new(target, &self.env.exec, &context, deadline);
            calls.push(async move {
                let response = call.ask(subquery).await;
                let has_none = response
                    .is_ok_and(|(lines, diagnostics)| lines.is_empty() && diagnostics.warnings.is_empty());
                (!has_none).then(|| call.target.site.clone())
            });
        }
        Ok(join_all(calls).await.into_iter().flatten().collect())
    }
}
