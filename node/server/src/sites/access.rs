//! What the hub may read at a site, what is forwarded to it, and how the tenants of the two sides correspond.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::config::sections::site::ALL;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_ingest::tenant::SINGLE_TENANT;

use super::settings::Settings;
use super::token::Token;

/// A site's settings, applied to one invitation. A reload replaces it.
#[derive(Debug)]
pub(crate) struct HubAccess {
    name: String,
    /// The hub's tenants to which the site was invited.
    invited: Vec<String>,
    /// The hub's names of local tenants. No two are equal.
    renamed: BTreeMap<String, String>,
    settings: Arc<Settings>,
}

impl HubAccess {
    pub(crate) fn new(settings: Arc<Settings>, token: &Token) -> Self {
        let mut renamed = settings.site.rename_tenants.clone();
        if let (Tenancy::Single, [only]) = (settings.tenancy, &token.tenants[..])
            && only != ALL
        {
            renamed.entry(SINGLE_TENANT.to_owned()).or_insert_with(|| only.clone());
        }
        HubAccess { name: token.name.clone(), invited: token.tenants.clone(), renamed, settings }
    }

    /// The site's name at the hub.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The local tenant that a tenant of the hub reads, and which of its streams.
    pub(crate) fn readable(&self, hub_tenant: &str) -> Option<(Arc<str>, StreamFilter)> {
        let local = self.local_tenant(hub_tenant)?;
        Some((local.into(), self.settings.streams(local)?))
    }

    /// The hub's name of a local tenant, or `None` if the tenant is not shared.
    pub(crate) fn hub_tenant(&self, local_tenant: &str) -> Option<Arc<str>> {
        let name = self.renamed.get(local_tenant).map_or(local_tenant, String::as_str);
        (self.local_tenant(name) == Some(local_tenant)).then(|| name.into())
    }

    fn local_tenant<'a>(&'a self, hub_tenant: &'a str) -> Option<&'a str> {
        let local = match self.renamed.iter().find(|(_, name)| *name == hub_tenant) {
            Some((local, _)) => local.as_str(),
            None if self.renamed.contains_key(hub_tenant) => return None,
            None => hub_tenant,
        };
        let is_invited = self.invited.iter().any(|name| name == ALL || name == hub_tenant);
        (is_invited && self.settings.shares(local)).then_some(local)
    }

    /// The forwarding rules of a local tenant. A tenant that is not shared has none.
    pub(crate) fn forward_rules(&self, local_tenant: &str) -> Vec<String> {
        let rules = self.settings.site.forward.of(local_tenant);
        self.hub_tenant(local_tenant).map(|_| rules.to_vec()).unwrap_or_default()
    }

    /// The local tenants that have forwarding rules. `None` means that neither the settings nor the invitation name
    /// them, so any stored tenant may have [rules](Self::forward_rules).
    pub(crate) fn forwarded_tenants(&self) -> Option<Vec<Arc<str>>> {
        let mut names: Vec<&str> = Vec::new();
        for (tenant, rules) in self.settings.site.forward.lists() {
            match tenant {
                _ if rules.is_empty() => {}
                Some(tenant) => names.extend(self.hub_tenant(tenant).map(|_| tenant)),
                None => names.extend(self.shared_tenants()?),
            }
        }
        Some(names.into_iter().map(Arc::from).collect())
    }

    /// The local tenants that appear at the hub, or `None` if all do.
    pub(crate) fn shared_tenants(&self) -> Option<Vec<&str>> {
        let is_finite = |names: &[String]| names.iter().all(|name| name != ALL);
        let mut names: Vec<&str> = if self.settings.tenancy == Tenancy::Single {
            vec![SINGLE_TENANT]
        } else if is_finite(&self.invited) {
            self.invited.iter().filter_map(|name| self.local_tenant(name)).collect()
        } else if is_finite(&self.settings.site.tenants) {
            self.settings.site.tenants.iter().map(String::as_str).collect()
        } else {
            return None;
        };
        names.retain(|name| self.hub_tenant(name).is_some());
        names.sort_unstable();
        names.dedup();
        Some(names)
    }

    /// Explains why the hub sees less than the operator probably expects.
    pub(crate) fn warning(&self) -> Option<String> {
        const FIX: &str = "check `site.tenants`, `site.rename_tenants` and the --tenant of the invitation";
        let site = &self.settings.site;
        let mut forwarded = site.forward.lists().into_iter().filter_map(|(tenant, _)| tenant);
        if let Some(tenant) = forwarded.find(|tenant| self.hub_tenant(tenant).is_none()) {
            return Some(format!(
                "tenant `{tenant}` is not forwarded, because it is not shared with the hub; {FIX}"
            ));
        }
        let problem = match (self.settings.tenancy, &self.shared_tenants()?[..]) {
            (_, []) => "this site shares no tenant with the hub",
            (Tenancy::Header, [SINGLE_TENANT]) if site.tenants == [ALL] => {
                "the hub reads only this site's tenant `fake`"
            }
            (Tenancy::Single, _) if self.renamed.is_empty() => {
                "this site appears only in the hub's tenant `fake`"
            }
            _ => return None,
        };
        Some(format!("{problem}; {FIX}"))
    }

    /// The limit of forwarding in bytes per second, or 0 if there is none.
    pub(crate) fn forward_rate(&self) -> u64 {
        self.settings.site.forward_rate.0
    }
}

#[cfg(test)]
impl HubAccess {
    /// The access to the site `shop` with this configuration file, invited to these tenants.
    pub(crate) fn example(file: &str, invited: &[&str]) -> Self {
        let config = grapevine_base::config::Config::load(file, [], []).unwrap();
        HubAccess::new(Arc::new(Settings::new(&config).unwrap()), &Token::example(invited))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::proptest;

    use super::HubAccess;

    fn multi(settings: &str, invited: &[&str]) -> HubAccess {
        HubAccess::example(&format!("tenancy = 'header'\n[site]\n{settings}"), invited)
    }

    /// What the hub's tenants read, each as `HUB=LOCAL{SELECTOR}`.
    fn reads(access: &HubAccess) -> String {
        let describe =
            |name: &str| access.readable(name).map(|(local, streams)| format!("{name}={local}{streams}"));
        let names = ["a", "b", "fake", "__audit__", "__AUDIT__", "", "a|b", ".."];
        names.into_iter().filter_map(describe).collect::<Vec<String>>().join(" ")
    }

    #[test]
    fn the_hub_reads_what_both_the_invitation_and_the_settings_allow() {
        assert_eq!(reads(&multi("", &["*"])), "a=a b=b fake=fake");
        assert_eq!(reads(&multi("tenants = ['a', 'fake']", &["a", "b"])), "a=a");
        assert_eq!(reads(&multi("tenants = []", &["*"])), "");
        assert_eq!(reads(&multi("selectors = []", &["*"])), "");
        assert_eq!(reads(&multi(r#"selectors = ['{x="1"}']"#, &["b"])), r#"b=b{x="1"}"#);
        assert_eq!(
            reads(&multi(r#"selectors = { a = ['{x="1"}'], b = ['*'] }"#, &["*"])),
            r#"a=a{x="1"} b=b"#
        );
        assert_eq!(reads(&multi("rename_tenants.a = 'fake'", &["*"])), "b=b fake=a");
    }

    #[test]
    fn a_single_tenant_site_appears_in_the_only_tenant_of_its_invitation() {
        assert_eq!(reads(&HubAccess::example("", &["a"])), "a=fake");
        assert_eq!(reads(&HubAccess::example("", &["*"])), "fake=fake");
        assert_eq!(reads(&HubAccess::example("site.rename_tenants.fake = 'b'", &["a", "b"])), "b=fake");
    }

    #[test]
    fn only_shared_tenants_are_forwarded() {
        let access = multi("forward = ['{}']\ntenants = ['a']\nselectors = []", &["*"]);
        assert_eq!(access.forwarded_tenants(), Some(vec!["a".into()]));
        assert_eq!((access.forward_rules("a").len(), access.forward_rules("b").len()), (1, 0));
        let all = multi("forward = ['{}']", &["*"]);
        assert_eq!((all.forwarded_tenants(), all.forward_rules("__audit__").len()), (None, 0));
        assert_eq!(multi("", &["*"]).forwarded_tenants(), Some(Vec::new()));
    }

    #[test]
    fn tenants_that_do_not_correspond_cause_a_warning() {
        assert_eq!(HubAccess::example("", &["fake"]).warning(), None);
        assert_eq!(multi("rename_tenants.a = 'fake'", &["fake"]).warning(), None);
        for (access, expected) in [
            (HubAccess::example("", &["a", "b"]), "shares no tenant"),
            (HubAccess::example("", &["*"]), "only in the hub's tenant `fake`"),
            (multi("", &["fake"]), "reads only this site's tenant `fake`"),
            (multi("forward.b = ['{}']", &["a"]), "tenant `b` is not forwarded"),
        ] {
            assert!(access.warning().unwrap().contains(expected), "{expected}");
        }
    }

    proptest! {
        #[test]
        fn tenants_correspond_one_to_one(renames in btree_map("[a-d]", "[a-d]", 0..4)) {
            let mut access = multi("", &["*"]);
            access.renamed = renames.into_iter().map(|(hub, local)| (local, hub)).collect();
            for local in ["a", "b", "c", "d"] {
                for hub in ["a", "b", "c", "d"] {
                    let is_read = access.readable(hub).is_some_and(|(tenant, _)| &*tenant == local);
                    assert_eq!(access.hub_tenant(local).as_deref() == Some(hub), is_read);
                }
            }
        }
    }
}
