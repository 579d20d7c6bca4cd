//! The retention rules of a tenant: `retention_period` and `retention_stream`.
//!
//! A stream's entries of one UTC day expire together, when the end of the day is older than the stream's period. An entry is
//! therefore kept for at least its period, and at most one day longer. This module does no IO.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use grapevine_logql::line_selector::parse_selector;
use grapevine_logql::parse::parse_matchers;
use grapevine_storage::index::{Day, Matcher};
use grapevine_storage::stream::Labels;
use serde::{Deserialize, Serialize};

use super::{Limits, RetentionStream, TenantLimits};
use crate::config::latest::{Latest, TooOften};
use crate::config::sections::audit::AUDIT_TENANT;
use crate::config::units::Period;
use crate::pushdown::{compile, matches, matches_by_any_name};
use crate::runtime::env::WallClock;

/// A selector in `retention_stream` that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`retention_stream.selector` = `{selector}` cannot be used: {problem}")]
pub struct BadSelector {
    /// As it was written.
    pub selector: String,
    /// What is wrong with it.
    pub problem: String,
}

/// The rules of all tenants.
#[derive(Debug, Default)]
pub struct Retention {
    by_tenant: Latest<RulesByTenant>,
    /// The rules of the other nodes. An entry expires only when it has expired under all of them too.
    others: RwLock<Vec<RulesByTenant>>,
    /// Its confirmed time limits every `now` that is passed in.
    clock: Option<Arc<dyn WallClock>>,
}

/// The retention settings of a node, as it sends them to the others. The default keeps everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionSettings {
    default: TenantSettings,
    tenants: BTreeMap<String, TenantSettings>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TenantSettings {
    period: Option<Period>,
    streams: Vec<RetentionStream>,
}

impl RetentionSettings {
    pub fn new(limits: &TenantLimits) -> Self {
        let of = |limits: &Limits| TenantSettings {
            period: Some(limits.retention_period).filter(|period| !period.is_zero()),
            streams: limits.retention_stream.clone(),
        };
        let default = of(limits.everyone());
        let tenants = limits.with_internal().map(|(tenant, limits)| (tenant.to_owned(), of(limits)));
        RetentionSettings { tenants: tenants.filter(|(_, own)| *own != default).collect(), default }
    }

    fn compile(&self) -> Result<RulesByTenant, BadSelector> {
        let own = self.tenants.iter().map(|(tenant, settings)| Ok((tenant.clone(), Rules::new(settings)?)));
        Ok(RulesByTenant { everyone: Rules::new(&self.default)?, own: own.collect::<Result<_, _>>()? })
    }
}

/// The rules of a node that has these settings.
///
/// # Errors
/// A selector is invalid.
pub fn from_settings(settings: &RetentionSettings) -> Result<Retention, BadSelector> {
    Ok(Retention { by_tenant: settings.compile()?.into(), ..Retention::default() })
}

/// Which rules are whose.
#[derive(Clone, Debug, Default)]
struct RulesByTenant {
    everyone: Rules,
    own: BTreeMap<String, Rules>,
}

/// The rules of one tenant.
#[derive(Clone, Debug, Default)]
struct Rules {
    /// In nanoseconds; `None` means unlimited.
    period: Option<i64>,
    /// The highest priority first; of equal ones, the first written.
    streams: Vec<StreamRule>,
    /// A hash of the settings.
    fingerprint: u64,
}

#[derive(Clone, Debug)]
struct StreamRule {
    priority: i64,
    matchers: Vec<Matcher>,
    /// ns.
    period: i64,
}

impl Retention {
    /// Reads the rules of all tenants.
    ///
    /// # Errors
    /// A selector is invalid.
    pub fn new(limits: &TenantLimits) -> Result<Self, BadSelector> {
        from_settings(&RetentionSettings::new(limits))
    }

    /// Also keeps whatever these other nodes keep. Settings that this release cannot compile keep everything.
    pub fn set_others(&self, others: &[RetentionSettings]) {
        let compiled = others.iter().map(|settings| settings.compile().unwrap_or_default()).collect();
        *self.others.write().unwrap_or_else(PoisonError::into_inner) = compiled;
    }

    /// Lets nothing expire that has not expired by the confirmed time of `clock`.
    pub fn confirmed_by(self, clock: Arc<dyn WallClock>) -> Self {
        Retention { clock: Some(clock), ..self }
    }

    /// Whether any logs ever expire. The audit trail does not count, because every node has a period for it.
    pub fn is_configured(&self) -> bool {
        let is_limited = |(tenant, rules): (&String, &Rules)| tenant != AUDIT_TENANT && rules.is_limited();
        self.by_tenant.everyone.is_limited() || self.by_tenant.own.iter().any(is_limited)
    }

    /// Lets other rules hold from now on, for all who have these.
    ///
    /// # Errors
    /// That was done too often.
    pub fn replace(&self, retention: &Retention) -> Result<(), TooOften> {
        self.by_tenant.replace(RulesByTenant::clone(&retention.by_tenant))
    }

    /// Whether what a stream holds of a day is to be gone at `now`.
    pub fn is_expired(&self, tenant: &str, labels: &Labels, day: Day, now: i64) -> bool {
        self.longest(tenant, |rules| rules.period(labels))
            .is_some_and(|period| is_over(day, period, self.confirmed(now)))
    }

    /// The first moment of the oldest day of which a stream's entries are kept at `now`; none if all are.
    pub fn oldest_kept(&self, tenant: &str, labels: &Labels, now: i64) -> Option<i64> {
        let period = self.longest(tenant, |rules| rules.period(labels))?;
        Some(*Day::of(self.confirmed(now).saturating_sub(period)).timestamps().start())
    }

    /// Whether all that a tenant may hold of a day is to be gone at `now`, whatever its streams are.
    pub fn is_day_expired(&self, tenant: &str, day: Day, now: i64) -> bool {
        self.longest(tenant, Rules::longest).is_some_and(|period| is_over(day, period, self.confirmed(now)))
    }

    /// Whether anything of a tenant ever expires.
    pub fn is_limited(&self, tenant: &str) -> bool {
        self.by_tenant.of(tenant).is_limited()
            && self.others().iter().all(|other| other.of(tenant).is_limited())
    }

    /// The labels on which the retention of a tenant's streams depends, on any node.
    pub fn selected_labels(&self, tenant: &str) -> Vec<String> {
        let others = self.others();
        let rules = others.iter().chain([&*self.by_tenant]).flat_map(|node| &node.of(tenant).streams);

        rules.flat_map(|rule| &rule.matchers).map(|matcher| matcher.name.clone()).collect()
    }

    /// How many of a tenant's periods have passed a day: as long as that is the same, no more of the day has expired.
    pub(crate) fn periods_passed(&self, tenant: &str, day: Day, now: i64) -> usize {
        let (others, now) = (self.others(), self.confirmed(now));
        let all = others.iter().chain([&*self.by_tenant]).map(|node| node.of(tenant));
        let periods = all.flat_map(|rules| rules.streams.iter().map(|rule| rule.period).chain(rules.period));
        periods.filter(|period| is_over(day, *period, now)).count()
    }

    /// A hash that changes whenever other streams of a tenant's day may have expired, or `None` if none has.
    pub fn expiry_version(&self, tenant: &str, day: Day, now: i64) -> Option<u64> {
        let passed = self.periods_passed(tenant, day, now);
        if passed == 0 || !self.is_limited(tenant) {
            return None;
        }

        let mut hasher = DefaultHasher::new();
        passed.hash(&mut hasher);
        for node in self.others().iter().chain([&*self.by_tenant]) {
            node.of(tenant).fingerprint.hash(&mut hasher);
        }
        Some(hasher.finish())
    }

    fn confirmed(&self, now: i64) -> i64 {
        self.clock.as_ref().map_or(now, |clock| clock.confirmed().min(now))
    }

    fn others(&self) -> RwLockReadGuard<'_, Vec<RulesByTenant>> {
        self.others.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The longest of a period among all nodes. `None` means unlimited.
    fn longest(&self, tenant: &str, period: impl Fn(&Rules) -> Option<i64>) -> Option<i64> {
        let own = period(self.by_tenant.of(tenant))?;
        self.others().iter().try_fold(own, |longest, other| Some(longest.max(period(other.of(tenant))?)))
    }
}

impl RulesByTenant {
    fn of(&self, tenant: &str) -> &Rules {
        self.own.get(tenant).unwrap_or(&self.everyone)
    }
}

impl Rules {
    fn new(settings: &TenantSettings) -> Result<Self, BadSelector> {
        let rule = |rule: &RetentionStream| {
            let bad = |problem: String| BadSelector { selector: rule.selector.clone(), problem };
            let selector =
                parse_matchers(&rule.selector).map_err(|error| match parse_selector(&rule.selector) {
                    Ok(_) => bad(format!(
                        "only label matchers are supported, such as {{app=\"shop\"}}; {}",
                        search_advice(&rule.selector)
                    )),
                    Err(_) => bad(error.to_string()),
                })?;
            let matchers = compile(&selector).map_err(|error| bad(error.to_string()))?;
            Ok(StreamRule { priority: rule.priority, matchers, period: rule.period.nanos() })
        };
        let mut streams = settings.streams.iter().map(rule).collect::<Result<Vec<_>, _>>()?;
        streams.sort_by_key(|rule| std::cmp::Reverse(rule.priority));
        let period = settings.period.map(Period::nanos);

        let mut hasher = DefaultHasher::new();
        format!("{settings:?}").hash(&mut hasher);
        Ok(Rules { period, streams, fingerprint: hasher.finish() })
    }

    fn is_limited(&self) -> bool {
        self.period.is_some() || !self.streams.is_empty()
    }

    /// If a stream has several names, the longer period applies.
    fn period(&self, labels: &Labels) -> Option<i64> {
        let period = |selects: &dyn Fn(&[Matcher]) -> bool| {
            self.streams.iter().find(|rule| selects(&rule.matchers)).map(|rule| rule.period).or(self.period)
        };

        let by_label: i64 = period(&|matchers| matches(matchers, labels))?;
        Some(by_label.max(period(&|matchers| matches_by_any_name(matchers, &|name| labels.get(name)))?))
    }

    fn longest(&self) -> Option<i64> {
        Some(self.streams.iter().map(|rule| rule.period).fold(self.period?, i64::max))
    }
}

/// Says how to give the lines of a search their own retention period.
pub fn search_advice(search: &str) -> String {
    format!(
        "to expire single lines, label them in the ingest pipeline with `- match: {{selector: '{}', stages: \
         [static_labels: {{retention: short}}]}}`, and select `{{retention=\"short\"}}` here",
        search.replace('\'', "''")
    )
}

fn is_over(day: Day, period: i64, now: i64) -> bool {
    day.timestamps().end().saturating_add(period) < now
}

#[cfg(test)]
mod tests {
    use grapevine_storage::index::Day;
    use grapevine_storage::stream::Labels;

    use super::Retention;
    use crate::config::limits::{Limits, RetentionStream, TenantLimits};
    use crate::config::units::Period;

    const TODAY: i32 = 20_000;

    fn limits(period: u64, streams: &[(&str, i64, u64)]) -> Limits {
        let rule = |(selector, priority, days): &(&str, i64, u64)| RetentionStream {
            selector: (*selector).to_owned(),
            priority: *priority,
            period: Period::days(*days),
        };
        let retention_stream = streams.iter().map(rule).collect();
        Limits { retention_period: Period::days(period), retention_stream, ..Limits::default() }
    }

    /// On how many days before today a stream's entries are still there at noon.
    fn days_kept(retention: &Retention, tenant: &str, app: &str) -> usize {
        let labels = Labels::new([("app", app)]);
        let noon = Day(TODAY).timestamps().start() + 43_200_000_000_000;
        let kept = |day: &i32| !retention.is_expired(tenant, &labels, Day(*day), noon);
        (TODAY - 1000..TODAY).filter(kept).count()
    }

    #[test]
    fn the_highest_priority_rule_wins_and_days_expire_whole() {
        let everyone =
            limits(7, &[(r#"{app=~"a.*"}"#, 1, 3), (r#"{app="ab"}"#, 2, 30), (r#"{app="ab"}"#, 2, 40)]);
        let retention =
            Retention::new(&TenantLimits::new(everyone, [("own".to_owned(), limits(0, &[("{}", 0, 2)]))]))
                .unwrap();
        for (tenant, app, days) in [("t", "x", 7), ("t", "a", 3), ("t", "ab", 30), ("own", "x", 2)] {
            // At noon, the day at the retention boundary is only half expired, so it is kept.
            assert_eq!(days_kept(&retention, tenant, app), days, "{tenant} {app}");
        }
    }

    #[test]
    fn ingestion_accepts_exactly_the_entries_that_have_not_expired() {
        let retention = Retention::new(&TenantLimits::new(limits(3, &[]), [])).unwrap();
        let labels = Labels::new([("app", "a")]);
        for now in [0, 1, 86_399_999_999_999].map(|offset| Day(TODAY).timestamps().start() + offset) {
            let oldest = retention.oldest_kept("t", &labels, now).unwrap();
            assert!(!retention.is_expired("t", &labels, Day::of(oldest), now), "{now}");
            assert!(retention.is_expired("t", &labels, Day::of(oldest - 1), now), "{now}");
        }
    }

    #[test]
    fn a_day_is_dropped_whole_only_when_the_longest_period_is_over() {
        let of = |limits| Retention::new(&TenantLimits::new(limits, [])).unwrap();
        let is_over = |retention: &Retention, days| {
            let now = Day(TODAY + days).timestamps().start() + 1;
            retention.is_day_expired("t", Day(TODAY), now)
        };
        let mixed = of(limits(2, &[(r#"{a="b"}"#, 0, 5)]));
        assert_eq!([3, 5, 6].map(|days| is_over(&mixed, days)), [false, false, true]);
        let passed = |days| mixed.periods_passed("t", Day(TODAY), Day(TODAY + days).timestamps().start() + 1);
        assert_eq!([2, 3, 5, 6].map(passed), [0, 1, 1, 2]);
        let forever = of(limits(0, &[(r#"{a="b"}"#, 0, 1)]));
        assert!(!is_over(&forever, 900) && forever.is_limited("t"));
        assert!(!of(Limits::default()).is_limited("t"));
    }

    #[test]
    fn an_invalid_selector_is_named_in_the_error() {
        for selector in ["{", "{a=~\"(\"}", "{a=\"b\"} |= \"c\""] {
            let error = Retention::new(&TenantLimits::new(limits(1, &[(selector, 0, 1)]), [])).unwrap_err();
            assert_eq!(error.selector, selector);
        }
    }
}
