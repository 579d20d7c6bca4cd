//! Resolves alerts that were lost in a failover. If two nodes evaluate a group at the same time, one state replaces the other,
//! and it may lack an alert that receivers already know as firing.

use std::collections::BTreeMap;
use std::time::Duration;

use grapevine_ruler::evaluate::{Alert, Phase, Proof};
use grapevine_ruler::fingerprint;
use tokio::time::Instant;

/// How long a lost alert may take to fire again before it counts as resolved.
const GRACE: Duration = Duration::from_secs(30);
/// How long a lost alert is remembered.
const KEPT_FOR: Duration = Duration::from_secs(900);

#[derive(Debug)]
struct Seen {
    tenant: String,
    alert: Alert,
    missing_since: Option<Instant>,
}

/// The alerts that this node has seen firing and has not seen resolved.
#[derive(Debug, Default)]
pub(super) struct Unresolved(BTreeMap<u64, Seen>);

impl Unresolved {
    /// Takes all current alerts with their tenants, and returns the lost ones as resolved. `wall` is the wall clock in ns.
    pub(super) fn observe<'a>(
        &mut self,
        alerts: impl Iterator<Item = (&'a str, &'a Alert)>,
        wall: i64,
        now: Instant,
    ) -> Vec<(String, Alert)> {
        self.0.values_mut().for_each(|seen| seen.missing_since = seen.missing_since.or(Some(now)));
        for (tenant, alert) in alerts {
            let key = fingerprint(&(tenant, &alert.labels));
            match (alert.phase, self.0.get_mut(&key)) {
                (Phase::Resolved, _) => drop(self.0.remove(&key)),
                (_, Some(seen)) => (seen.missing_since, seen.alert.phase) = (None, Phase::Firing),
                (Phase::Firing, None) => {
                    let alert = Alert { proof: Proof::default(), ..alert.clone() };
                    self.0.insert(key, Seen { tenant: tenant.to_owned(), alert, missing_since: None });
                }
                (Phase::Pending, None) => {}
            }
        }
        self.0.retain(|_, seen| seen.missing_since.is_none_or(|since| now - since < KEPT_FOR));
        let lost =
            self.0.values_mut().filter(|seen| seen.missing_since.is_some_and(|since| now - since >= GRACE));
        lost.map(|seen| {
            if seen.alert.phase == Phase::Firing {
                (seen.alert.phase, seen.alert.resolved_at) = (Phase::Resolved, wall);
            }
            (seen.tenant.clone(), seen.alert.clone())
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use grapevine_ruler::evaluate::{Alerts, Phase, Sample, evaluate};
    use grapevine_ruler::group::{Group, Rule};
    use tokio::time::Instant;

    use super::{GRACE, KEPT_FOR, Unresolved};

    #[test]
    fn only_an_alert_that_disappears_while_firing_is_resolved() {
        let rule = Rule { alert: "A".into(), ..Rule::default() };
        let (mut alerts, sample) = (Alerts::new(), Sample { labels: Default::default(), value: 1.0 });
        evaluate((&Group::default(), &rule), &mut alerts, vec![sample], 1, "").unwrap();
        let firing = alerts.values().next().unwrap().clone();
        evaluate((&Group::default(), &rule), &mut alerts, vec![], 2, "").unwrap();
        let resolved = alerts.values().next().unwrap();

        let (mut unresolved, start) = (Unresolved::default(), Instant::now());
        let mut observe = |alerts: Vec<_>, at| {
            let lost = unresolved.observe(alerts.into_iter(), 7, at).into_iter();
            lost.map(|(tenant, alert)| (tenant, alert.phase, alert.resolved_at)).collect::<Vec<_>>()
        };
        assert_eq!(observe(vec![("lost", &firing), ("ends", &firing), ("stays", &firing)], start), []);
        assert_eq!(observe(vec![("ends", resolved), ("stays", &firing)], start), []);
        assert_eq!(
            observe(vec![("stays", &firing)], start + GRACE),
            [("lost".to_owned(), Phase::Resolved, 7)]
        );
        assert_eq!(observe(vec![("stays", &firing)], start + KEPT_FOR), []);
    }
}
