//! How the middleware treats the requests of a route.

use axum::http::Extensions;
use grapevine_access::principal::Privilege;

/// The permission that a route needs, from the least to the most restricted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// The route is public, or its handler checks the credentials.
    Nothing,
    /// Like `Read`, but an administrator needs neither that permission nor a tenant.
    ReadOrAdmin,
    Read,
    Push,
    Write,
    Delete,
    Metrics,
    Admin,
}

impl Need {
    /// The entry of the users file that grants it.
    pub(crate) fn privilege(self) -> Option<Privilege> {
        match self {
            Need::Nothing => None,
            Need::ReadOrAdmin | Need::Read => Some(Privilege::Read),
            Need::Push => Some(Privilege::Push),
            Need::Write => Some(Privilege::Write),
            Need::Delete => Some(Privilege::Delete),
            Need::Metrics => Some(Privilege::Metrics),
            Need::Admin => Some(Privilege::Admin),
        }
    }
}

/// What a request is recorded as in the audit trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audit {
    Push,
    Query,
    Read,
    Delete,
    Rules,
    Silence,
    Search,
    Dashboard,
    Format,
    Login,
    Logout,
    /// An export or a backup.
    Export,
    Admin,
}

impl Audit {
    /// The value of the label `__audit__`.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Audit::Push => "push",
            Audit::Query => "query",
            Audit::Read => "read",
            Audit::Delete => "delete",
            Audit::Rules => "rules",
            Audit::Silence => "silence",
            Audit::Search => "search",
            Audit::Dashboard => "dashboard",
            Audit::Format => "format",
            Audit::Login => "login",
            Audit::Logout => "logout",
            Audit::Export => "export",
            Audit::Admin => "admin",
        }
    }
}

/// How the memory of a request is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Memory {
    /// The request runs within the query budget. It must only read, because it is repeated if memory runs out.
    QueryBudget,
    /// The handler has its own limits.
    Handler,
}

/// The properties of a route that the middleware acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Class {
    pub(crate) need: Need,
    pub(crate) audit: Audit,
    /// Whether requests are frequent and reveal no logs. They are then audited only if access is denied.
    pub(crate) is_routine: bool,
    pub(crate) memory: Memory,
    /// Loki's routes reject HEAD, but browsers, monitoring tools and the clients of other protocols send it.
    pub(crate) allows_head: bool,
    /// Whether a response lasts so long that its handler must check the credentials again.
    pub(crate) is_streamed: bool,
}

impl Class {
    pub(super) const PUBLIC: Class = Class::new(Need::Nothing, Audit::Admin);
    pub(super) const PUSH: Class = Class::new(Need::Push, Audit::Push).routine();
    /// Docker and load balancers send Splunk's probes without a token.
    pub(super) const PUSH_PROBE: Class = Class::new(Need::Nothing, Audit::Push).with_head();
    pub(super) const QUERY: Class = Class { memory: Memory::QueryBudget, ..Class::UNBUDGETED_QUERY };
    /// A route of the query API that reads no logs.
    pub(super) const UNBUDGETED_QUERY: Class = Class::new(Need::Read, Audit::Query);
    pub(super) const TAIL: Class = Class { is_streamed: true, ..Class::UNBUDGETED_QUERY };
    /// Each of its queries runs within the query budget.
    pub(crate) const EXPORT: Class = Class { is_streamed: true, ..Class::new(Need::Read, Audit::Export) };
    pub(super) const LISTING: Class = Class::new(Need::Read, Audit::Read);
    pub(super) const DELETE: Class = Class::new(Need::Delete, Audit::Delete);
    pub(super) const ADMIN: Class = Class::new(Need::Admin, Audit::Admin);

    pub(super) const fn new(need: Need, audit: Audit) -> Self {
        Class {
            need,
            audit,
            is_routine: false,
            memory: Memory::Handler,
            allows_head: false,
            is_streamed: false,
        }
    }

    pub(super) const fn routine(self) -> Self {
        Class { is_routine: true, ..self }
    }

    pub(super) const fn with_head(self) -> Self {
        Class { allows_head: true, ..self }
    }

    /// The class that the node's router has added to a request. Without one, the request is audited and gets no streams.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get::<Class>().copied().unwrap_or(Class::ADMIN)
    }

    /// Whether the route belongs to a protocol for sending logs.
    pub(crate) fn is_push(self) -> bool {
        self.audit == Audit::Push
    }

    /// Whether a request concerns tenants rather than the whole node.
    pub(crate) fn has_tenants(self) -> bool {
        self.need.privilege().is_some_and(Privilege::is_per_tenant)
    }
}
