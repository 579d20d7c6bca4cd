//! The retention periods that Loki's compactor applied to a tenant.

use std::cmp::Reverse;

use grapevine_logql::parse::parse_matchers;
use grapevine_logql::selector::Selector;

use super::Config;
use super::yaml::Yaml;

/// Periods are in nanoseconds, and `None` means forever.
#[derive(Debug, Default)]
pub(crate) struct Retention {
    period: Option<i64>,
    /// The selector, priority and period of each `retention_stream` rule.
    streams: Vec<(Selector, i64, Option<i64>)>,
}

impl Retention {
    pub(crate) fn of(config: &Config, tenant: &str) -> Retention {
        if config.at("compactor.retention_enabled").flag() != Some(true) || config.lacks_overrides {
            return Retention::default();
        }
        let rule = |rule: Yaml<'_>| {
            let selector = Selector::compile(&parse_matchers(rule.key("selector").text()?).ok()?).ok()?;
            Some((selector, priority(rule), rule.key("period").period()))
        };
        Retention {
            period: config.limit(tenant, "retention_period").period(),
            streams: config.limit(tenant, "retention_stream").items().filter_map(rule).collect(),
        }
    }

    /// Whether a chunk of this age, in nanoseconds, has expired.
    pub(crate) fn is_expired(&self, labels: &[(&str, &str)], age: i64) -> bool {
        let matching = self.streams.iter().filter(|(selector, ..)| selector.matches(labels));
        let rule = matching.min_by_key(|(_, priority, period)| (Reverse(*priority), *period));
        rule.map_or(self.period, |(_, _, period)| *period).is_some_and(|period| age > period)
    }
}

fn priority(rule: Yaml<'_>) -> i64 {
    rule.key("priority").text().and_then(|text| text.parse().ok()).unwrap_or(0)
}
