//! Handles commands and joins that use the former name of a renamed host.

use super::joined::is_proof_of;
use crate::metadata::hosts::record::{HostError, Records};

/// Rejects a command for a former name, which would not affect the host.
pub(super) fn check_not_renamed(records: Records<'_>, tenant: &str, name: &str) -> Result<(), HostError> {
    match records.renamed_to(tenant, name) {
        Some(new) => Err(HostError::Conflict(format!("host `{name}` was renamed to `{new}`"))),
        None => Ok(()),
    }
}

/// The current name of a host that joins again under a former one, and proves that it has the credential. If that is
/// revoked, the former name must not be a way around the revocation.
pub(super) fn name_of_proven<'a>(
    records: Records<'a>,
    (tenant, name): (&str, &str),
    secret: &str,
    proof: &str,
) -> Option<&'a str> {
    let renames = records.renames().filter(|rename| (rename.tenant, rename.former) == (tenant, name));

    renames.map(|rename| rename.new).find(|new| {
        records.credential(tenant, new).is_some_and(|credential| is_proof_of(credential, secret, proof))
    })
}
