//! An authenticated user, whatever the login method, and what the user is granted.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_logql::ast::Matcher;
use serde::Deserialize;

/// Maximum size of a user name that a directory, a proxy or `grapevine user` supplies.
pub const NAME_BYTES_MAX: usize = 256;

/// Whether a user name is fit to appear in messages and in the audit trail.
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.trim() == name && !name.contains(char::is_control)
}

/// An entry of `permissions`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Privilege {
    /// Query lines and their metadata.
    Read,
    /// Push lines, and change rules, silences, saved searches and dashboards.
    Write,
    /// Submit delete requests.
    Delete,
    /// Inspect and administer the node.
    Admin,
    /// Query the audit trail.
    Audit,
    /// Push logs in any protocol. `Write` includes it.
    Push,
    /// Scrape `/metrics`. `Admin` includes it.
    Metrics,
}

impl Privilege {
    pub const ALL: [Privilege; 7] = [
        Privilege::Read,
        Privilege::Push,
        Privilege::Write,
        Privilege::Delete,
        Privilege::Metrics,
        Privilege::Admin,
        Privilege::Audit,
    ];

    /// The name in the users file.
    pub fn name(self) -> &'static str {
        match self {
            Privilege::Read => "read",
            Privilege::Write => "write",
            Privilege::Delete => "delete",
            Privilege::Admin => "admin",
            Privilege::Audit => "audit",
            Privilege::Push => "push",
            Privilege::Metrics => "metrics",
        }
    }

    /// Whether it applies to the tenants of its grant, rather than to the whole node.
    pub fn is_per_tenant(self) -> bool {
        !matches!(self, Privilege::Admin | Privilege::Metrics)
    }

    fn includes(self, other: Privilege) -> bool {
        self == other
            || matches!(
                (self, other),
                (Privilege::Write, Privilege::Push) | (Privilege::Admin, Privilege::Metrics)
            )
    }
}

/// What one user or group of the users file is granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// `None` means all tenants.
    pub(crate) tenants: Option<BTreeSet<String>>,
    pub(crate) privileges: BTreeSet<Privilege>,
    /// The stream selectors of which at least one must match. `None` means all streams.
    pub selectors: Option<Vec<Vec<Matcher>>>,
}

impl Grant {
    fn covers(&self, tenant: &str) -> bool {
        self.tenants.as_ref().is_none_or(|tenants| tenants.contains(tenant))
    }
}

/// An authenticated user.
///
/// Grants are not merged, so that a group that may write to one tenant and a group that may read another do not add up to
/// writing to both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    pub name: String,
    /// How the user was authenticated: `password`, `token`, `oidc`, `ldap`, `proxy` or `host`.
    pub method: &'static str,
    pub grants: Vec<Arc<Grant>>,
}

impl Principal {
    /// A host with its own credential, which may only push to its tenant.
    pub fn of_host(tenant: &str, name: &str) -> Self {
        let grant = Grant {
            tenants: Some([tenant.to_owned()].into()),
            privileges: [Privilege::Push].into(),
            selectors: None,
        };

        Principal { name: format!("host:{name}"), method: "host", grants: vec![Arc::new(grant)] }
    }

    fn grants_with(&self, privilege: Privilege) -> impl Iterator<Item = &Grant> {
        self.grants
            .iter()
            .map(|grant| &**grant)
            .filter(move |grant| grant.privileges.iter().any(|own| own.includes(privilege)))
    }

    /// Whether the user has a privilege for at least one tenant.
    pub fn has(&self, privilege: Privilege) -> bool {
        self.grants_with(privilege).next().is_some()
    }

    /// Whether the user has a privilege for this tenant.
    pub fn has_for(&self, privilege: Privilege, tenant: &str) -> bool {
        self.grants_with(privilege).any(|grant| grant.covers(tenant))
    }

    /// The selectors to which a privilege is limited in a tenant. `None` means all streams.
    pub fn selectors(&self, privilege: Privilege, tenant: &str) -> Option<Vec<Vec<Matcher>>> {
        let mut all: Vec<Vec<Matcher>> = Vec::new();
        for grant in self.grants_with(privilege).filter(|grant| grant.covers(tenant)) {
            all.extend(grant.selectors.clone()?);
        }
        Some(all)
    }

    /// The user's tenant, if there is exactly one. It is the default for requests that name none.
    pub fn only_tenant(&self) -> Option<&str> {
        let mut all: BTreeSet<&str> = BTreeSet::new();
        for grant in &self.grants {
            all.extend(grant.tenants.as_ref()?.iter().map(String::as_str));
        }
        all.first().copied().filter(|_| all.len() == 1)
    }
}
