//! Validates and compiles the `[site]` settings.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::config::sections::site::{ALL, PerTenant, Site};
use grapevine_base::config::{Config, ConfigError};
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::tls::trust;
use grapevine_ingest::tenant::{self, SINGLE_TENANT};
use grapevine_logql::ast::Stage;
use grapevine_logql::parse::{parse_any_log, parse_matchers};
use grapevine_querier::sites::rules::ForwardRules;

use super::link::Proxy;
use super::token::Token;
use crate::metadata::nodes::SiteAccess;

/// Maximum number of a tenant's selectors, and of its forwarding rules. Each stream is checked against all of them.
const LIST_MAX: usize = 256;

/// The valid settings of a site.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) site: Site,
    pub(super) tenancy: Tenancy,
    /// The token of `site.join`.
    pub(super) token: Option<Token>,
    pub(super) proxy: Option<Proxy>,
    /// The readable streams by tenant. The key is [`ALL`] if the tenants share one list.
    pub(super) streams: BTreeMap<String, StreamFilter>,
    /// The settings of the other nodes. The hub gets only what all of them allow.
    pub(super) others: Vec<Settings>,
}

/// The name of an invalid setting, and the reason.
type Invalid = (&'static str, anyhow::Error);

impl Settings {
    /// Compiles the settings. It reads `site.ca_file` if that is set.
    pub fn new(config: &Config) -> Result<Self, ConfigError> {
        let (settings, errors) = Self::compile(config);
        match errors.first() {
            Some((key, error)) => Err(ConfigError::Value(format!("`{key}`: {error:#}"))),
            None => Ok(settings),
        }
    }

    /// All invalid settings.
    pub fn errors(config: &Config) -> Vec<Invalid> {
        Self::compile(config).1
    }

    fn compile(config: &Config) -> (Self, Vec<Invalid>) {
        let (site, tenancy) = (&config.site, config.server.tenancy);
        let mut own = Settings {
            site: site.clone(),
            tenancy,
            token: None,
            proxy: None,
            streams: BTreeMap::new(),
            others: Vec::new(),
        };
        let has_ca_file = !site.ca_file.as_os_str().is_empty();
        let results: [(&'static str, Result<()>); 7] = [
            ("site.join", optional(site.join.reveal()).map(|token| own.token = token)),
            ("site.proxy", optional(site.proxy.reveal()).map(|proxy| own.proxy = proxy)),
            ("site.ca_file", if has_ca_file { trust::read(&site.ca_file).map(drop) } else { Ok(()) }),
            (
                "site.tenants",
                site.tenants.iter().filter(|name| *name != ALL).try_for_each(|name| check_tenant(name)),
            ),
            ("site.selectors", own.compile_selectors()),
            ("site.forward", own.check_forward()),
            ("site.rename_tenants", own.check_renames()),
        ];
        (own, results.into_iter().filter_map(|(key, result)| Some((key, result.err()?))).collect())
    }

    /// Whether a local tenant may appear at the hub. The name of the audit trail's tenant is never valid.
    pub(super) fn shares(&self, tenant: &str) -> bool {
        let exists = match self.tenancy {
            Tenancy::Single => tenant == SINGLE_TENANT,
            Tenancy::Header => !tenant.is_empty() && tenant::check_name(tenant).is_ok(),
        };
        exists
            && self.site.tenants.iter().any(|name| name == ALL || name == tenant)
            && self.others.iter().all(|other| other.shares(tenant))
    }

    /// The streams of a shared tenant that the hub may read, or `None` if there are none.
    pub(super) fn streams(&self, tenant: &str) -> Option<StreamFilter> {
        let own = self.streams.get(tenant).or_else(|| self.streams.get(ALL))?.clone();
        let mut differing = self.others.iter().filter(|other| other.site.selectors != self.site.selectors);
        differing.try_fold(own, |streams, other| Some(streams.and(other.streams(tenant)?)))
    }

    /// The settings of a node with another access. Selectors that are invalid here allow nothing.
    pub(super) fn with_access(&self, (tenants, selectors): SiteAccess) -> Self {
        let site = Site { tenants, selectors, ..self.site.clone() };
        let mut other = Settings { site, streams: BTreeMap::new(), others: Vec::new(), ..self.clone() };
        if other.compile_selectors().is_err() {
            other.streams.clear();
        }
        other
    }

    /// The access of the other nodes that differs from this node's.
    pub(super) fn differing_access(&self) -> Vec<(&Vec<String>, &PerTenant)> {
        let all = self.others.iter().map(|other| (&other.site.tenants, &other.site.selectors));
        all.filter(|access| *access != (&self.site.tenants, &self.site.selectors)).collect()
    }

    fn compile_selectors(&mut self) -> Result<()> {
        for (tenant, texts) in self.site.selectors.lists() {
            self.check_list(tenant, texts)?;
            let mut filter = StreamFilter::default();
            match texts {
                [] => continue,
                [only] if only == ALL => {}
                _ => {
                    let parse = |text: &String| {
                        parse_matchers(text).with_context(|| format!("invalid selector `{text}`"))
                    };
                    filter.narrow(texts.iter().map(parse).collect::<Result<_>>()?)?;
                }
            }
            self.streams.insert(tenant.unwrap_or(ALL).to_owned(), filter);
        }
        Ok(())
    }

    fn check_forward(&self) -> Result<()> {
        for (tenant, rules) in self.site.forward.lists() {
            self.check_list(tenant, rules)?;
            for rule in rules {
                check_rule(rule).with_context(|| format!("invalid rule `{rule}`"))?;
            }
        }
        Ok(())
    }

    fn check_renames(&self) -> Result<()> {
        let mut names: BTreeSet<&str> = BTreeSet::new();
        for (local, name) in &self.site.rename_tenants {
            self.check_local(local)?;
            check_tenant(name)?;
            ensure!(names.insert(name), "two tenants have the name `{name}` at the hub");
        }
        Ok(())
    }

    fn check_list(&self, tenant: Option<&str>, list: &[String]) -> Result<()> {
        ensure!(list.len() <= LIST_MAX, "a list has {} entries, and the limit is {LIST_MAX}", list.len());
        tenant.map_or(Ok(()), |tenant| self.check_local(tenant))
    }

    /// A tenant that `site.tenants` omits is valid here, so that a reload that only removes it there cannot fail.
    fn check_local(&self, tenant: &str) -> Result<()> {
        ensure!(
            self.tenancy == Tenancy::Header || tenant == SINGLE_TENANT,
            "unknown tenant `{tenant}`; with `tenancy = \"single\"` the only tenant is `{SINGLE_TENANT}`"
        );
        check_tenant(tenant)
    }
}

/// Parses a setting that may be empty.
fn optional<T: std::str::FromStr<Err: Into<anyhow::Error>>>(text: &str) -> Result<Option<T>> {
    if text.is_empty() { Ok(None) } else { text.parse::<T>().map(Some).map_err(Into::into) }
}

fn check_tenant(name: &str) -> Result<()> {
    ensure!(!name.is_empty() && name != ALL, "invalid tenant `{name}`; name each tenant");
    tenant::check_name(name).map_err(|error| anyhow::Error::msg(error.message))
}

fn check_rule(rule: &str) -> Result<()> {
    // An operator who writes one of these expects it to keep data from the hub.
    let rewrites = |stage: &Stage| {
        matches!(stage, Stage::LineFormat(_) | Stage::LabelFormat(_) | Stage::Drop(_) | Stage::Keep(_))
    };
    ensure!(
        !parse_any_log(rule)?.stages.iter().any(rewrites),
        "lines are forwarded unchanged, so `line_format`, `label_format`, `drop` and `keep` are not allowed"
    );
    Ok(ForwardRules::compile(&[rule.to_owned()]).map(drop)?)
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::Config;

    use super::Settings;
    use crate::sites::token::Token;

    #[test]
    fn an_invalid_setting_is_named_with_its_reason() {
        for (line, reason) in [
            ("join = 'gvsite1-hush'", "incomplete"),
            ("proxy = 'ftp://user:hush@localhost'", "proxy"),
            ("ca_file = '/nonexistent'", "/nonexistent"),
            ("tenants = ['__audit__']", "reserved"),
            ("tenants = ['a,b']", "unsupported character"),
            ("selectors = ''", "list of strings"),
            ("selectors = ['']", "invalid selector"),
            (r#"selectors = ['{a="b"} |= "c"']"#, "only label matchers"),
            ("selectors = { '*' = ['*'] }", "name each tenant"),
            (r#"forward = ['{a="b"} |~ "("']"#, "invalid rule"),
            (r#"forward = ['rate({a="b"}[1m])']"#, "invalid rule"),
            (r#"forward = ['{a="b"} | drop card']"#, "forwarded unchanged"),
            ("rename_tenants = { a = 'x', b = 'x' }", "two tenants"),
            ("rename_tenants = { __audit__ = 'x' }", "reserved"),
        ] {
            let config = Config::load(&format!("tenancy = 'header'\n[site]\n{line}"), [], []);
            let error = config.and_then(|config| Settings::new(&config)).unwrap_err().to_string();
            let key = format!("site.{}", line.split(' ').next().unwrap());
            assert!(
                error.contains(&key) && error.contains(reason) && !error.contains("hush"),
                "{line}: {error}"
            );
        }
    }

    #[test]
    fn a_single_tenant_site_rejects_settings_for_other_tenants() {
        let config = Config::load("[site]\nselectors.shop = ['*']\nforward.shop = ['{}']", [], []).unwrap();
        let keys: Vec<&str> = Settings::errors(&config).iter().map(|(key, _)| *key).collect();
        assert_eq!(keys, ["site.selectors", "site.forward"]);
    }

    #[test]
    fn secrets_are_hidden_and_a_reload_notices_their_change() {
        let load = |token: &Token| {
            let variables = [("GRAPEVINE_SITE_JOIN".to_owned(), token.expose())];
            Config::load("site.proxy = 'http://user:hush@localhost:1'", variables, []).unwrap()
        };
        let config = load(&Token::example(&["a"]));
        let shown = format!("{} {:?}", config.to_toml(), Settings::new(&config).unwrap());
        assert!(!shown.contains("hush") && !shown.contains("gvsite"), "{shown}");
        assert_eq!(config.changed_to(&load(&Token::example(&["b"]))).taken, ["site.join"]);
    }

    #[test]
    fn the_hub_gets_only_what_all_nodes_allow() {
        let load = |site: &str| {
            Settings::new(&Config::load(&format!("tenancy = 'header'\n[site]\n{site}"), [], []).unwrap())
                .unwrap()
        };
        let (mut own, other) = (
            load(r#"selectors = ['{app="a"}']"#),
            load("tenants = ['shop']\nselectors = ['{env=\"prod\"}']").site,
        );
        own.others.push(own.with_access((other.tenants, other.selectors)));
        assert!(own.shares("shop") && !own.shares("payroll"));
        assert_eq!(own.streams("shop").unwrap().to_string(), r#"{app="a"}, and also {env="prod"}"#);
    }
}
