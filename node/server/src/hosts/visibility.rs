//! Limits the list of hosts to what access by label allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::policy::Policy;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_logql::reservation::MemoryExhausted;
use grapevine_querier::{Querier, QueryContext};
use grapevine_ruler::SECOND;
use grapevine_storage::index::TimeRange;

use super::findings::{ALTERED, FAILING, UNCOLLECTED};
use super::json::{HostList, HostStatus};
use super::list::Hosts;

/// How far back a reader's streams are searched for the names of hosts.
const LOOKBACK: i64 = 400 * 86_400 * SECOND;

impl Hosts {
    /// The hosts of which a reader may see some lines. The details of problems can name any file, so they need access to all
    /// of a host's lines.
    pub(crate) async fn list_for(
        &self,
        tenant: &Arc<str>,
        filter: StreamFilter,
        querier: &Querier,
        limits: &TenantLimits,
    ) -> Result<HostList, MemoryExhausted> {
        let mut list = self.list(Some(tenant))?;
        let others: Vec<HostStatus> =
            list.hosts.extract_if(.., |host| !allows_all_lines(&filter, host)).collect();

        let mut policy = Policy::default();
        policy.allow(tenant.clone(), filter);
        let querier = querier.restricted(Arc::new(policy));
        let context = QueryContext::of(limits, std::slice::from_ref(tenant));
        let now = self.env.clock.now();

        let mut readable: BTreeMap<String, BTreeSet<String>> =
            others.iter().map(|host| (host.label.clone(), BTreeSet::new())).collect();
        for (label, names) in &mut readable {
            let range = TimeRange { first: now.saturating_sub(LOOKBACK), last: now };
            match Box::pin(querier.label_values(&context, label, &[], range)).await {
                Ok(result) => {
                    *names = result.found;
                    list.warnings.extend(result.warnings.iter().map(ToString::to_string));
                }
                Err(error) => list.warnings.push(format!("hosts may be missing: {error}")),
            }
        }

        for mut host in others.into_iter().filter(|host| readable[&host.label].contains(&host.name)) {
            let names_files =
                |kind: &str| [FAILING.name(), UNCOLLECTED.name(), ALTERED.name()].contains(&kind);
            for problem in host.problems.iter_mut().filter(|problem| names_files(&problem.kind)) {
                problem.description = "the agent reports a problem; an administrator can see it".to_owned();
            }
            list.hosts.push(host);
        }
        Ok(list)
    }
}

fn allows_all_lines(filter: &StreamFilter, host: &HostStatus) -> bool {
    let own = || Matcher { name: host.label.clone(), op: MatchOp::Equal, value: host.name.clone() };

    filter.is_open() || !host.is_metadata && filter.contains(&[own()])
}
