//! The store for rule groups behind Loki's ruler API. Groups are saved durably, replicated to all nodes and returned in
//! the same YAML as Loki's. The `ruler` module evaluates them.

pub mod alerts;
pub mod check;
pub(crate) mod erasure;
pub mod file;
pub use grapevine_ruler::group;
pub mod kept;
pub mod late;
pub mod print;
pub mod read;
pub(crate) mod yaml;

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Context;
use grapevine_base::config::limits::TenantLimits;
use grapevine_base::runtime::env::Env;
use grapevine_base::state_store::StateStore;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_logql::ast::Expr;
use grapevine_logql::parse::{ParseError, parse};
use grapevine_ruler::lww;
use grapevine_ruler::recorded::in_logql;

use self::group::Group;
use self::kept::{Groups, Kept, Name};

/// The maximum number of groups of all tenants, including tombstones. Every change rewrites all of them.
pub const GROUPS_MAX: usize = 10_000;
/// The maximum size of all groups, in bytes.
pub const BYTES_MAX: usize = 32 << 20;

/// Why a group cannot be stored or deleted.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    /// The group is invalid or exceeds the tenant's limits.
    #[error("{0}")]
    Refused(String),
    /// The limit for all tenants together is reached.
    #[error(
        "the limit of {GROUPS_MAX} rule groups or {BYTES_MAX} bytes is reached; deleted groups count toward the \
         number for 30 days"
    )]
    Full,
    /// There is no such group.
    #[error("group does not exist")]
    NoGroup,
    /// There is no such namespace.
    #[error("group namespace does not exist")]
    NoNamespace,
    /// The file cannot be written.
    #[error("failed to store the rules: {0:#}")]
    Storage(#[from] anyhow::Error),
}

/// A group with its namespace and modification time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its namespace.
    pub namespace: String,
    /// When it was written, ns.
    pub at: i64,
    /// The group.
    pub group: Group,
}

/// This node's copy of all rule groups.
#[derive(Debug)]
pub struct Rules {
    env: Env,
    limits: Arc<TenantLimits>,
    groups: StateStore<Groups>,
}

impl Rules {
    /// Loads the stored groups.
    ///
    /// # Errors
    /// The file cannot be read. Continuing without it would lose its rules at the next change.
    pub async fn open(env: Env, limits: Arc<TenantLimits>) -> anyhow::Result<Self> {
        let groups = StateStore::open(&env, file::FILE).await.context("read the rules")?;
        Ok(Rules { env, limits, groups })
    }

    /// A tenant's groups, of one namespace or of all, by namespace and name.
    pub fn list(&self, tenant: &str, namespace: Option<&str>) -> Vec<Listed> {
        let groups = self.known();
        let wanted = |name: &&Name| {
            name.tenant == tenant && namespace.is_none_or(|namespace| name.namespace == namespace)
        };
        let listed = groups.iter().filter(|(name, _)| wanted(name)).filter_map(|(name, kept)| {
            let group = kept.group.clone()?;
            Some(Listed { namespace: name.namespace.clone(), at: kept.at, group })
        });
        listed.collect()
    }

    /// Updates the metric with the number of rules in each group.
    pub fn show(&self, metrics: &Metrics) {
        metrics.rules.clear();
        let groups = self.known();
        let living = groups.iter().filter_map(|(name, kept)| Some((name, kept.group.as_ref()?)));
        for (name, kept) in living {
            metrics.rules.get_or_create(&name.label()).set(kept.rules.len() as i64);
        }
    }

    /// The names of the series that a tenant's rules record.
    pub fn recorded(&self, tenant: &str) -> BTreeSet<String> {
        let groups = self.known();
        let own = groups
            .iter()
            .filter(|(name, _)| name.tenant == tenant)
            .filter_map(|(_, kept)| kept.group.as_ref());
        let rules = own.flat_map(|group| &group.rules).filter(|rule| !rule.record.is_empty());
        rules.map(|rule| rule.record.clone()).collect()
    }

    /// Parses the expression of a tenant's rule: LogQL, which may refer to the tenant's recorded series by name.
    ///
    /// # Errors
    /// The expression is invalid.
    pub fn parse(&self, tenant: &str, expr: &str) -> Result<Expr, ParseError> {
        self.parse_beside(tenant, expr, &BTreeSet::new())
    }

    /// Like `parse`, with the names of additional recorded series.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub(crate) fn parse_beside(
        &self,
        tenant: &str,
        expr: &str,
        more: &BTreeSet<String>,
    ) -> Result<Expr, ParseError> {
        parse(expr).or_else(|error| {
            let names = self.recorded(tenant).union(more).filter(|name| !name.is_empty()).cloned().collect();
            parse(&in_logql(expr, &names)).map_err(|_| error)
        })
    }

    /// Creates or replaces a group. It is durable once this returns.
    ///
    /// # Errors
    /// [`RulesError`]. Nothing has changed then, unless the disk failed.
    pub async fn set(&self, tenant: &str, namespace: &str, group: Group) -> Result<Name, RulesError> {
        let name = Name { tenant: tenant.into(), namespace: namespace.into(), group: group.name.clone() };
        // Loki counts the new group toward the limit even if it replaces an existing one.
        self.store_group(name, group, true).await
    }

    /// Like `set`, for groups from rule files: replacing a group does not count as adding one.
    ///
    /// # Errors
    /// As [`Self::set`].
    pub async fn replace(&self, name: Name, group: Group) -> Result<Name, RulesError> {
        self.store_group(name, group, false).await
    }

    async fn store_group(&self, name: Name, group: Group, counts_twice: bool) -> Result<Name, RulesError> {
        self.validate(&name.tenant, &group)?;
        self.change(|groups, now| {
            self.check_limits(groups, &name, &group, counts_twice)?;
            put(groups, name.clone(), now, Some(group));
            Ok(name.clone())
        })
        .await
    }

    /// Changes a group atomically. A missing group starts empty, and a group without rules is deleted.
    pub(crate) async fn edit<E: From<RulesError>>(
        &self,
        name: &Name,
        edit: impl FnOnce(&mut Group) -> Result<(), E>,
    ) -> Result<(), E> {
        self.change(|groups, now| {
            let stored = groups.get(name).and_then(|kept| kept.group.clone());
            let mut group = stored.unwrap_or_else(|| Group { name: name.group.clone(), ..Group::default() });
            let count = group.rules.len();
            if let Err(error) = edit(&mut group) {
                return Ok(Err(error));
            }
            // A rule can be deleted even if the others have become invalid or the limits were lowered.
            if group.rules.len() >= count {
                self.validate(&name.tenant, &group)?;
                self.check_limits(groups, name, &group, false)?;
            }
            put(groups, name.clone(), now, Some(group).filter(|group| !group.rules.is_empty()));
            Ok(Ok(()))
        })
        .await?
    }

    fn validate(&self, tenant: &str, group: &Group) -> Result<(), RulesError> {
        let mut recorded = self.recorded(tenant);
        recorded
            .extend(group.rules.iter().map(|rule| rule.record.clone()).filter(|record| !record.is_empty()));
        let problems = check::problems_beside(group, &recorded);
        if problems.is_empty() { Ok(()) } else { Err(RulesError::Refused(problems.join(", "))) }
    }

    fn check_limits(
        &self,
        groups: &Groups,
        name: &Name,
        group: &Group,
        counts_twice: bool,
    ) -> Result<(), RulesError> {
        let others = groups.iter().filter(|(other, kept)| {
            other.tenant == name.tenant && kept.group.is_some() && (counts_twice || *other != name)
        });
        let over = check::over_limits(self.limits.of(&name.tenant), group.rules.len(), others.count() + 1);
        over.map_or(Ok(()), |over| Err(RulesError::Refused(over)))
    }

    /// Deletes a group.
    ///
    /// # Errors
    /// [`RulesError`]
    pub async fn remove(&self, tenant: &str, namespace: &str, group: &str) -> Result<Vec<Name>, RulesError> {
        let name = Name { tenant: tenant.into(), namespace: namespace.into(), group: group.into() };
        self.remove_all(RulesError::NoGroup, |known| *known == name).await
    }

    /// Deletes all groups of a namespace.
    ///
    /// # Errors
    /// [`RulesError`]
    pub(crate) async fn remove_namespace(
        &self,
        tenant: &str,
        namespace: &str,
    ) -> Result<Vec<Name>, RulesError> {
        let is_of_it = |name: &Name| name.tenant == tenant && name.namespace == namespace;
        self.remove_all(RulesError::NoNamespace, is_of_it).await
    }

    async fn remove_all(
        &self,
        none: RulesError,
        wanted: impl Fn(&Name) -> bool,
    ) -> Result<Vec<Name>, RulesError> {
        self.change(|groups, now| {
            let living = groups.iter().filter(|(name, kept)| wanted(name) && kept.group.is_some());
            let names: Vec<Name> = living.map(|(name, _)| name.clone()).collect();
            if names.is_empty() {
                return Err(none);
            }
            names.iter().for_each(|name| put(groups, name.clone(), now, None));
            Ok(names)
        })
        .await
    }

    /// All groups including tombstones, as they are replicated.
    pub fn known(&self) -> Arc<Groups> {
        self.groups.get()
    }

    /// A hash that is equal on nodes that have the same groups.
    pub fn digest(&self) -> u64 {
        lww::digest(&self.known())
    }

    /// Merges groups from another node.
    ///
    /// # Errors
    /// The groups would exceed the limits, or the file cannot be written.
    pub async fn learn(&self, theirs: Vec<(Name, Kept)>) -> Result<(), RulesError> {
        self.change(|groups, _| {
            lww::merge(groups, theirs);
            Ok(())
        })
        .await
    }

    async fn change<T>(
        &self,
        change: impl FnOnce(&mut Groups, i64) -> Result<T, RulesError>,
    ) -> Result<T, RulesError> {
        let transaction = self.groups.begin().await;
        let (before, now) = (self.known(), self.env.clock.now());
        let mut groups = (*before).clone();
        let outcome = change(&mut groups, now)?;
        lww::expire_tombstones(&mut groups, self.env.clock.confirmed());
        if groups == *before {
            return Ok(outcome);
        }
        let bytes: usize = groups.values().flat_map(|kept| &kept.group).map(Group::bytes).sum();
        if groups.len() > GROUPS_MAX || bytes > BYTES_MAX {
            return Err(RulesError::Full);
        }
        transaction.commit(groups).await?;
        Ok(outcome)
    }
}

/// Writes a new version, which is later than the previous one even if the clock was set back.
fn put(groups: &mut Groups, name: Name, now: i64, group: Option<Group>) {
    let at = lww::write_time(groups.get(&name).map(|kept| kept.at), now);
    groups.insert(name, Kept { at, group });
}
