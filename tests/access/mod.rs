//! Logins, permissions, tenants and the audit trail.

/// The audit trail in a cluster, at shutdown and in backups.
mod audit;
/// TLS, passwords and tokens.
mod authentication;
/// The permissions of data directories and backups.
mod file_modes;
/// Logins against OpenLDAP.
mod ldap;
/// Logins with OpenID Connect.
mod oidc;
/// Tenant isolation.
mod secrets;
mod tenants;
/// `grapevine user`, and logins through a trusted proxy.
pub mod users;
