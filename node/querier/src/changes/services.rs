//! Joins the tables of all periods by service, so that each host can be compared with its past and with its peers.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_logql::host_labels::HOST_LABELS;

use super::by_host::{ByHost, Host};
use super::counts::{Counts, Series};
use super::families;
use super::selection::{Scope, equal, is_refined};
use super::table::{FieldCounts, SERVICE_LABEL, Scale, ServiceId, Source, SourceCounts, Table};
use crate::view::labels::SITE_LABEL;

/// The counts of one service.
#[derive(Default)]
pub(super) struct Service {
    pub(super) totals: ByHost,
    pub(super) messages: BTreeMap<Arc<str>, ByHost>,
    /// The selected period and the baseline.
    pub(super) fields: BTreeMap<(Scale, String), ByHost<[FieldCounts; 2]>>,
    /// All its streams.
    pub(super) scope: Scope,
}

/// The messages of a service that differ only in names.
pub(super) struct Family<'a> {
    pub(super) members: Vec<(&'a str, &'a ByHost)>,
    pub(super) hosts: Cow<'a, ByHost>,
    pub(super) total: Series,
}

impl<'a> Family<'a> {
    pub(super) fn new(members: Vec<(&'a str, &'a ByHost)>) -> Self {
        let hosts: Cow<'a, ByHost> = match members[..] {
            [(_, only)] => Cow::Borrowed(only),
            _ => Cow::Owned(ByHost::sum(members.iter().map(|member| member.1))),
        };

        Family { members, total: Series::sum(hosts.values()), hosts }
    }

    /// The narrowest template for its lines in a scope, in the selected period and the baseline.
    pub(super) fn template(&self, scope: &Scope) -> String {
        let occurs =
            |hosts: &ByHost| hosts.iter().any(|(host, series)| series.is_present() && scope.includes(host));
        families::template(self.members.iter().filter(|member| occurs(member.1)).map(|member| member.0))
    }
}

/// The name of a host, the number of a period, and their counts.
type HostCounts = (String, usize, SourceCounts);

impl Service {
    /// It has no scope yet.
    fn new(mut parts: Vec<HostCounts>) -> Self {
        parts.sort_unstable_by(|one, other| one.0.cmp(&other.0));

        let mut service = Service::default();
        let mut host = Host::default();
        for (name, period, source) in parts {
            if *host != *name {
                host = name.into();
            }
            let set = |hosts: &mut ByHost, counts: Counts| {
                let Series { selected, baseline, history } = hosts.last_entry(&host);
                *[selected, baseline, history][period] = counts;
            };

            set(&mut service.totals, source.total);
            for (text, counts) in source.messages {
                set(service.messages.entry(text).or_default(), counts);
            }
            for (name, field) in source.fields.into_iter().filter(|_| period < 2) {
                service.fields.entry(name).or_default().last_entry(&host)[period] = field;
            }
        }
        service
    }

    /// The messages of each family.
    pub(super) fn families(&self) -> Vec<Vec<&str>> {
        families::group(self.messages.keys().map(|text| &**text))
    }

    /// The counts of some messages on all hosts together.
    pub(super) fn total(&self, messages: &[&str]) -> Series {
        Series::sum(messages.iter().flat_map(|text| self.messages[*text].values()))
    }

    /// Adds up the counts of some messages by host. The result is as large as they are, so callers keep few at a time.
    pub(super) fn family<'a>(&'a self, messages: &[&'a str]) -> Family<'a> {
        Family::new(messages.iter().map(|text| (*text, &self.messages[*text])).collect())
    }
}

/// Takes the tables of the selected period, the baseline and the history. Each service is joined when it is needed.
pub(super) fn join(tables: [Table; 3]) -> impl Iterator<Item = Service> {
    let mut services: BTreeMap<ServiceId, Vec<HostCounts>> = BTreeMap::new();
    let derived = BTreeSet::from_iter(tables.iter().flat_map(|table| &table.derived).cloned());

    for (period, table) in tables.into_iter().enumerate() {
        for (Source { service, host }, counts) in table.into_sources() {
            services.entry(service).or_default().push((host, period, counts));
        }
    }

    let has_sites = services.keys().any(|id| !id.site.is_empty());
    let host_labels = BTreeSet::from_iter(services.keys().map(|id| (id.name.clone(), id.host_label.clone())));
    services.into_iter().map(move |(id, parts)| {
        let service = Service::new(parts);
        let is_derived: bool = derived.contains(&id.name);
        let mut matchers =
            matchers(&id, has_sites, |label| host_labels.contains(&(id.name.clone(), label.to_owned())));
        matchers.retain(|matcher| !is_derived || matcher.name != SERVICE_LABEL);

        let scope = Scope {
            is_derived,
            service: id.name,
            site: id.site,
            host_label: id.host_label,
            matchers,
            clauses: Arc::new(
                service.messages.keys().filter(|text| is_refined(text)).map(Arc::to_string).collect(),
            ),
            ..Scope::default()
        };
        Service { scope, ..service }
    })
}

/// Selects the streams of one service. `is_used` tells whether a service of its name has a host label.
fn matchers(id: &ServiceId, has_sites: bool, is_used: impl Fn(&str) -> bool) -> Vec<Matcher> {
    let mut matchers = vec![equal(SERVICE_LABEL, &id.name)];
    matchers.extend(has_sites.then(|| equal(SITE_LABEL, &id.site)));

    let mut labels = HOST_LABELS.into_iter().chain([""]).filter(|label| is_used(label));
    matchers
        .extend(labels.by_ref().take_while(|label| *label != id.host_label).map(|label| equal(label, "")));
    if labels.next().is_some() {
        matchers.push(Matcher { op: MatchOp::NotEqual, ..equal(&id.host_label, "") });
    }
    matchers
}
