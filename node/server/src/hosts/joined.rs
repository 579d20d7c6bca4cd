//! What the commands `agent join` and `setup` need to know about the credentials of hosts.

use std::path::Path;

use grapevine_access::hash::{of_token, token_text};

use crate::metadata::hosts::record::{Credential, HostRecord, Records};
use crate::metadata::saved::Store;
use crate::replication::registry::is_secret_of;

/// Shows that a host has the secret `current`, in a request to join with the secret `new`.
pub fn proof(current: &str, new: &str) -> String {
    token_text(&of_token(&proven_text(&token_text(&of_token(current)), new)))
}

/// Whoever has read the hash in a backup can make a proof too. A proof therefore never yields a credential.
pub(super) fn is_proven(credential: &Credential, new: &str, proof: &str) -> bool {
    !credential.is_revoked && is_proof_of(credential, new, proof)
}

/// The same for a credential that may be revoked.
pub(super) fn is_proof_of(credential: &Credential, new: &str, proof: &str) -> bool {
    is_secret_of(&proven_text(&credential.secret_hash, new), proof)
}

fn proven_text(secret_hash: &str, new: &str) -> String {
    format!("{secret_hash} {new}")
}

/// The names of the hosts with a valid credential, from the data directory of a node that may be running.
pub fn names(data_dir: &Path) -> anyhow::Result<Vec<String>> {
    let entries = Store::<HostRecord>::read_blocking(data_dir)?;
    let is_valid = |record: &HostRecord| record.credential().is_some_and(|credential| !credential.is_revoked);

    Ok(Records(&entries)
        .all()
        .filter(|(_, record)| is_valid(record))
        .map(|((_, name), _)| name.to_owned())
        .collect())
}
