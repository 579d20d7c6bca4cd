//! Compares the selectors of the configuration, the users and the rules with the stored streams, for `grapevine doctor`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::policy::selectors;
use grapevine_base::pushdown::{compile, matches, matches_by_any_name};
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::problems::Problem;
use grapevine_ingest::pipeline::lint::{Guess, UNMATCHED_SELECTOR, guesses};
use grapevine_ingest::tenant::SINGLE_TENANT;
use grapevine_logql::ast::{LogExpr, MatchOp, Matcher};
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::service::{STORED_LABEL, former};
use grapevine_querier::{Querier, QueryContext};
use grapevine_storage::index::TimeRange;
use grapevine_storage::stream::Labels;
use tokio::time::timeout;

use super::Node;

/// How long each check may take. After that, it reports no selector.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of the newest days whose tenants are looked at.
const TENANT_DAYS: usize = 31;
/// How far back the streams with former names are looked for, ns.
const RECENT: i64 = 86_400_000_000_000;

const OUTDATED_SELECTOR: &str = "outdated_selector";

/// A finding, with its kind and its subject.
type Found = (&'static str, String, Problem);

impl Node {
    /// The selectors that do not select what their authors expect.
    pub(crate) async fn check_selectors(&self) -> Vec<Found> {
        let Some(tenants) = self.recent_tenants().await else { return Vec::new() };
        let mut all: Vec<Found> =
            timeout(LOOKUP_TIMEOUT, Box::pin(self.outdated_selectors(&tenants))).await.unwrap_or_default();

        let unmatched = timeout(LOOKUP_TIMEOUT, Box::pin(self.unmatched_selectors(&tenants, &all))).await;
        all.extend(unmatched.ok().flatten().unwrap_or_default());
        all
    }

    /// The selectors with a label that no stream has, and the retention rules without a stream. It is `None` if streams may be
    /// missing.
    async fn unmatched_selectors(
        &self,
        tenants: &BTreeSet<Arc<str>>,
        outdated: &[Found],
    ) -> Option<Vec<Found>> {
        let mut guesses: Vec<Guess> = guesses(&self.limits, self.distributor.pipeline());
        let rules_of = |tenant: &Arc<str>| {
            self.limits.of(tenant).retention_stream.iter().map(|rule| rule.selector.clone())
        };
        let mut rules: BTreeSet<String> = tenants.iter().flat_map(rules_of).collect();
        if guesses.is_empty() && rules.is_empty() {
            return None;
        }

        let mut stored: BTreeSet<String> = BTreeSet::new();
        for tenant in tenants {
            stored.extend(self.label_names(tenant, &[]).await?);
            for text in rules_of(tenant) {
                let selector: Vec<Matcher> = parse_any_log(&text).ok()?.selector;
                let is_outdated: bool =
                    outdated.iter().any(|(_, subject, _)| subject.starts_with(&printed(&selector)));
                if is_outdated || !self.label_names(tenant, &selector).await?.is_empty() {
                    rules.remove(&text);
                }
            }
        }
        stored.first()?;

        guesses.retain(|guess| !stored.contains(&guess.label));
        let mut all = Vec::from_iter(guesses.into_iter().map(Guess::into_problem));
        rules.retain(|text| all.iter().all(|(_, problem)| !problem.description.contains(text)));
        all.extend(rules.into_iter().map(|text| {
            let description =
                format!("the retention rule `{text}` matches no stored stream, so it keeps no logs");
            (
                UNMATCHED_SELECTOR,
                Problem { description, fix: "grapevine series # then correct `retention_stream`".to_owned() },
            )
        }));
        Some(all.into_iter().map(|(kind, problem)| (kind, String::new(), problem)).collect())
    }

    /// The label names of some streams of a tenant, or `None` if some may be missing.
    async fn label_names(&self, tenant: &Arc<str>, selector: &[Matcher]) -> Option<BTreeSet<String>> {
        let context = QueryContext::of(&self.limits, std::slice::from_ref(tenant));
        let names = self.querier.label_names(&context, selector, TimeRange::ALL).await.ok()?;

        names.warnings.is_empty().then_some(names.found)
    }

    /// The selectors that treat a recent stream differently by its former name.
    async fn outdated_selectors(&self, tenants: &BTreeSet<Arc<str>>) -> Vec<Found> {
        let mut all: Vec<Found> = Vec::new();

        for tenant in tenants {
            let selectors: Vec<(String, Vec<Matcher>)> = self.selectors_of_services(tenant);
            let streams: Vec<Labels> =
                if selectors.is_empty() { Vec::new() } else { self.renamed_streams(tenant).await };

            let find = move || {
                Vec::from_iter(
                    selectors.iter().filter_map(|(place, selector)| outdated(place, selector, &streams)),
                )
            };
            all.extend(self.env.exec.run(Lane::Scan, find).await);
        }

        all.sort_by(|one, other| one.1.cmp(&other.1));
        all.dedup_by(|one, other| one.1 == other.1);
        all
    }

    /// The selectors that apply to a tenant and name some services, each with its place.
    fn selectors_of_services(&self, tenant: &str) -> Vec<(String, Vec<Matcher>)> {
        let config = self.in_effect();
        let retention =
            self.limits.of(tenant).retention_stream.iter().map(|rule| ("`retention_stream`", &rule.selector));
        let shared = config.site.selectors.of(tenant).iter().map(|text| ("`site.selectors`", text));
        let forwarded = config.site.forward.of(tenant).iter().map(|text| ("`site.forward`", text));
        let settings = retention.chain(shared).chain(forwarded);
        let mut all = Vec::from_iter(
            settings.filter_map(|(place, text)| Some((place.to_owned(), parse_any_log(text).ok()?.selector))),
        );

        let users = self.access.iter().flat_map(|access| access.selectors());
        all.extend(users.map(|(table, selector)| (format!("`{table}` in the users file"), selector)));

        for listed in self.rules.list(tenant, None) {
            for rule in &listed.group.rules {
                let Ok(expr) = Querier::parse(&rule.expr) else { continue };
                let place =
                    format!("the rule `{}{}` in the group `{}`", rule.alert, rule.record, listed.group.name);
                all.extend(selectors(&expr).into_iter().map(|selector| (place.clone(), selector.to_vec())));
            }
        }

        all.retain(|(_, selector)| {
            selector.iter().any(|matcher| matcher.name == STORED_LABEL && matcher.value != ".+")
        });
        all
    }

    async fn renamed_streams(&self, tenant: &Arc<str>) -> Vec<Labels> {
        let (context, now) =
            (QueryContext::of(&self.limits, std::slice::from_ref(tenant)), self.env.clock.now());
        let any =
            vec![Matcher { name: STORED_LABEL.to_owned(), op: MatchOp::NotEqual, value: String::new() }];
        let streams = self
            .querier
            .series(&context, &[any], TimeRange { first: now.saturating_sub(RECENT), last: i64::MAX })
            .await;

        let streams = streams.into_iter().flat_map(|streams| streams.found);
        streams.filter(|labels| former::names(&|name| labels.get(name)).next().is_some()).collect()
    }

    async fn recent_tenants(&self) -> Option<BTreeSet<Arc<str>>> {
        let index = self.index.clone();
        let of_packs = move || {
            let mut tenants: BTreeSet<Arc<str>> = BTreeSet::from([Arc::from(SINGLE_TENANT)]);
            for day in index.days().ok()?.into_iter().rev().take(TENANT_DAYS) {
                let overview = index.day(day).ok()??.overview().ok()?;
                tenants.extend(overview.tenants.iter().map(|tenant| Arc::from(tenant.to_string())));
            }
            Some(tenants)
        };

        // The heads come first, so that a flush hides no tenant.
        let of_heads: BTreeSet<Arc<str>> =
            self.ingester.heads().all().into_iter().map(|(key, _)| key.tenant).collect();
        Some(&self.env.exec.run(Lane::Disk, of_packs).await? | &of_heads)
    }
}

fn outdated(place: &str, selector: &[Matcher], streams: &[Labels]) -> Option<Found> {
    let matchers = compile(selector).ok()?;
    let stream: &Labels = streams.iter().find(|labels| {
        matches(&matchers, labels) != matches_by_any_name(&matchers, &|name| labels.get(name))
    })?;

    let subject = format!("{} of {place}", printed(selector));
    let description = format!(
        "the selector {subject} relies on a former value of `service_name`, which now names the service, as in {stream}; \
         until it is rewritten, no log expires sooner and no user reads more"
    );
    let fix = "grapevine help upgrade # select the service, or use `job`, `filename` or `container` in place of `service_name`";
    Some((OUTDATED_SELECTOR, subject, Problem { description, fix: fix.to_owned() }))
}

fn printed(selector: &[Matcher]) -> String {
    LogExpr { selector: selector.to_vec(), stages: Vec::new() }.to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    #[tokio::test]
    async fn a_selector_is_reported_only_while_there_are_streams_and_none_has_its_label() {
        for (label, kind, is_problem) in
            [("dest_port", "unmatched_selector", false), ("detected_level", "ineffective_selector", true)]
        {
            let rules = format!("[{{selector = '{{{label}=\"53\"}}', period = '2d'}}]");
            let bed = Testbed::new(NOW, &[("limits.retention_stream", &rules), ("tenancy", "header")]).await;
            let has = async |path: &str| bed.call("POST", path, None).await.1.contains(kind);
            let push = async |tenant: &str, name: &str| {
                let body = json!({"streams": [{"stream": {name: "53"}, "values": [[NOW.to_string(), "a"]]}]});
                let headers = [("X-Scope-OrgID", tenant), ("Content-Type", "application/json")];
                let (status, _) =
                    bed.call_text("POST", "/loki/api/v1/push", &headers, &body.to_string()).await;
                assert_eq!(status.as_u16(), 204);
            };
            assert!(!has("/doctor?information=true").await);

            push("a", "app").await;
            assert!(has("/doctor?information=true").await);
            assert_eq!(has("/doctor").await, is_problem);

            push("b", label).await;
            assert!(!has("/doctor?information=true").await);
            bed.flush().await;
            assert!(!has("/doctor?information=true").await);
        }
    }
}
