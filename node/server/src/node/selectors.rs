//! Compares the suspect selectors of the configuration with the stored labels, for `grapevine doctor`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::problems::Problem;
use grapevine_ingest::pipeline::lint::{Guess, guesses};
use grapevine_ingest::tenant::SINGLE_TENANT;
use tokio::time::timeout;

use super::Node;

/// How long the labels may take. After that, no selector is reported.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of the newest days whose tenants are looked at.
const TENANT_DAYS: usize = 31;

impl Node {
    /// The selectors with a label that no stored stream has, each with its kind of finding.
    pub(crate) async fn unmatched_selectors(&self) -> Vec<(&'static str, Problem)> {
        let guesses = guesses(&self.limits, self.distributor.pipeline());
        if guesses.is_empty() {
            return Vec::new();
        }

        let stored = timeout(LOOKUP_TIMEOUT, Box::pin(self.stored_labels())).await.ok().flatten();
        let Some(stored) = stored.filter(|names| !names.is_empty()) else { return Vec::new() };

        guesses.into_iter().filter(|guess| !stored.contains(&guess.label)).map(Guess::into_problem).collect()
    }

    /// The label names of all tenants, or `None` if some may be missing.
    async fn stored_labels(&self) -> Option<BTreeSet<String>> {
        let mut names: BTreeSet<String> = BTreeSet::new();

        for tenant in self.recent_tenants().await? {
            names.extend(self.ruler.stored_labels(tenant).await?);
        }
        Some(names)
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
