//! Determines the tenants of a request from `X-Scope-OrgID`, with Loki's rules for tenant names and its error texts.

pub use grapevine_base::config::sections::audit::AUDIT_LABEL;
pub use grapevine_base::config::sections::audit::AUDIT_TENANT;
use grapevine_base::config::sections::server::Tenancy;

use crate::push::error::{ErrorCode, PushError};

/// The tenant in single-tenant mode, as in Loki without `auth_enabled`.
pub const SINGLE_TENANT: &str = "fake";

/// Maximum length of a tenant name.
pub const TENANT_BYTES_MAX: usize = 150;

/// The tenants that a request names, sorted and deduplicated. Only queries may name several.
///
/// # Errors
/// No tenant is named, or a name is invalid.
pub fn tenants(tenancy: Tenancy, header: Option<&str>) -> Result<Vec<String>, PushError> {
    if tenancy == Tenancy::Single {
        return Ok(vec![SINGLE_TENANT.to_owned()]);
    }
    let Some(header) = header.filter(|header| !header.is_empty()) else {
        return Err(PushError::new(ErrorCode::Unauthenticated, "no org id"));
    };
    let mut names: Vec<String> = header.split('|').map(str::to_owned).collect();
    names.iter().try_for_each(|name| check_name(name))?;
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// The single tenant of a push.
///
/// # Errors
/// As [`tenants`], and if several are named.
pub fn tenant(tenancy: Tenancy, header: Option<&str>) -> Result<String, PushError> {
    let mut names = tenants(tenancy, header)?;
    match names.pop() {
        Some(name) if names.is_empty() && !name.is_empty() => Ok(name),
        Some(_) if !names.is_empty() => Err(PushError::invalid("multiple org IDs present")),
        _ => Err(PushError::new(ErrorCode::Unauthenticated, "no org id")),
    }
}

/// Checks the name of a tenant.
///
/// # Errors
/// The name is invalid or reserved.
pub fn check_name(name: &str) -> Result<(), PushError> {
    // A file system that ignores case would give both spellings the same directory.
    if name.eq_ignore_ascii_case(AUDIT_TENANT) {
        return Err(PushError::invalid(format!("tenant ID '{name}' is reserved for the audit trail")));
    }
    check_stored_name(name)
}

/// Checks the name of a tenant that another node sends, which may be the internal one.
pub fn check_stored_name(name: &str) -> Result<(), PushError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "!-_.*'()".contains(c);
    if let Some(c) = name.chars().find(|&c| !allowed(c)) {
        return Err(PushError::invalid(format!("tenant ID '{name}' contains unsupported character '{c}'")));
    }
    if name.len() > TENANT_BYTES_MAX {
        return Err(PushError::invalid(format!("tenant ID is too long: max {TENANT_BYTES_MAX} characters")));
    }
    if name == "." || name == ".." {
        return Err(PushError::invalid("tenant ID is '.' or '..'"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::sections::server::Tenancy;

    use super::{tenant, tenants};

    fn check(header: Option<&str>, all: Result<&[&str], (u16, &str)>, one: Result<&str, (u16, &str)>) {
        let owned = |expected: (u16, &str)| (expected.0, expected.1.to_owned());
        let said = |error: crate::push::error::PushError| (error.code.status(), error.message);
        let all = all.map(|names| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>());
        assert_eq!(tenants(Tenancy::Header, header).map_err(said), all.map_err(owned), "{header:?}");
        assert_eq!(
            tenant(Tenancy::Header, header).map_err(said),
            one.map(str::to_owned).map_err(owned),
            "{header:?}"
        );
    }

    fn check_rejected(header: Option<&str>, status: u16, text: &str) {
        check(header, Err((status, text)), Err((status, text)));
    }

    #[test]
    fn tenants_are_named_by_the_header() {
        check(Some("a"), Ok(&["a"]), Ok("a"));
        check(Some("ok-_.!*'()9"), Ok(&["ok-_.!*'()9"]), Ok("ok-_.!*'()9"));
        check(Some("b|a|b"), Ok(&["a", "b"]), Err((400, "multiple org IDs present")));
        check(Some("a|a"), Ok(&["a"]), Ok("a"));
        check(Some("|"), Ok(&[""]), Err((401, "no org id")));
    }

    #[test]
    fn tenant_names_are_validated() {
        check_rejected(None, 401, "no org id");
        check_rejected(Some(""), 401, "no org id");
        check_rejected(Some("a b"), 400, "tenant ID 'a b' contains unsupported character ' '");
        check_rejected(Some("a/b"), 400, "tenant ID 'a/b' contains unsupported character '/'");
        check_rejected(Some("."), 400, "tenant ID is '.' or '..'");
        check_rejected(Some("a|.."), 400, "tenant ID is '.' or '..'");
        check_rejected(Some(&"a".repeat(151)), 400, "tenant ID is too long: max 150 characters");
    }

    #[test]
    fn a_single_tenant_needs_no_name() {
        assert_eq!(tenant(Tenancy::Single, Some("a|b")), Ok("fake".to_owned()));
    }
}
