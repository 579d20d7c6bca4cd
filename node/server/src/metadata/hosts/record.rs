//! The entries of the registry of hosts: what operators have decided.
//!
//! Each kind has its own key, so that a change of settings cannot undo a concurrent revocation.

use bincode::{Decode, Encode};
use grapevine_ruler::lww::Deletable;
use serde::{Deserialize, Serialize};

use crate::metadata::saved::{Entries, Name};

/// One entry. The later one wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub(crate) struct HostRecord {
    pub(crate) at: i64,
    pub(crate) value: Value,
}

/// The content of an entry. `stored::hosts` encodes and compares it.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Invitation(Invitation),
    Credential(Credential),
    Settings(HostSettings),
    /// The host is not listed until it has an event with a greater order.
    Retired {
        order: i64,
    },
    /// The host with this credential has got a new name.
    Renamed {
        new: String,
        secret_hash: String,
        is_relay: bool,
    },
}

impl Value {
    /// A tombstone for an entry of any kind. It voids no events.
    pub(crate) const DELETED: Value = Value::Retired { order: i64::MIN };
}

/// The permission to join.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub(crate) struct Invitation {
    pub(crate) secret_hash: String,
    pub(crate) tenant: String,
    /// The only name that it admits. Such an invitation may replace a credential.
    pub(crate) host: Option<String>,
    /// In Unix nanoseconds.
    pub(crate) expires_at: i64,
    pub(crate) is_reusable: bool,
    pub(crate) is_relay: bool,
    /// Whether it was used up or revoked.
    pub(crate) is_closed: bool,
}

/// The identity of a host that has joined. It never expires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub(crate) struct Credential {
    pub(crate) is_revoked: bool,
    pub(crate) secret_hash: String,
    /// The invitation that it was issued for.
    pub(crate) invitation: String,
    pub(crate) is_relay: bool,
}

impl Credential {
    /// The name and the value of the [`Kind::Renamed`] entry for this credential.
    pub(crate) fn rename_entry(&self, former: &str, new: &str) -> (String, Value) {
        let Credential { secret_hash, is_relay, .. } = self.clone();

        (rename_name(former, &secret_hash), Value::Renamed { new: new.to_owned(), secret_hash, is_relay })
    }
}

/// The hash is part of it, because another host can take the former name and be renamed too.
fn rename_name(former: &str, secret_hash: &str) -> String {
    [former, "~", secret_hash].concat()
}

/// The content of a [`Kind::Renamed`] entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rename<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) former: &'a str,
    pub(crate) new: &'a str,
    pub(crate) secret_hash: &'a str,
}

/// The settings in which a host differs from `[hosts]`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[serde(default)]
pub struct HostSettings {
    pub silent_after_seconds: Option<u64>,
    /// In bytes per second. 0 means no limit.
    pub budget: Option<u64>,
}

/// Why a request about a host failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("unknown host `{0}`; `grapevine host list` shows all hosts")]
    Unknown(String),
    #[error("the list of hosts is full; retire the hosts that no longer exist")]
    Full,
    #[error("{0:#}")]
    Failed(#[from] anyhow::Error),
}

/// The kind of an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Invitation,
    Credential,
    Settings,
    Retired,
    /// A copy of a credential that was revoked only because its host stayed away.
    Expired,
    /// The current name of the host whose credential has a former one.
    Renamed,
    /// It is in the store of profiles, like the next one.
    Profile,
    Acknowledged,
}

impl Kind {
    /// The key of an entry. The host takes the place of the tenant, so that only the quota for the whole store applies.
    /// The tenant of an invitation is empty.
    pub(crate) fn key(self, tenant: &str, name: &str) -> Name {
        Name { tenant: [tenant, "/", name].concat(), name: self.name().to_owned() }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Invitation => "invitation",
            Kind::Credential => "credential",
            Kind::Settings => "settings",
            Kind::Retired => "retired",
            Kind::Expired => "expired",
            Kind::Renamed => "renamed",
            Kind::Profile => "profile",
            Kind::Acknowledged => "acknowledged",
        }
    }
}

/// Typed access to all entries.
#[derive(Clone, Copy)]
pub(crate) struct Records<'a>(pub(crate) &'a Entries<HostRecord>);

impl<'a> Records<'a> {
    /// All entries, each with its tenant and its name.
    pub(crate) fn all(self) -> impl Iterator<Item = ((&'a str, &'a str), &'a HostRecord)> {
        self.0.iter().filter_map(|(key, record)| Some((key.tenant.split_once('/')?, record)))
    }

    /// The entries of the kind [`Kind::Credential`].
    pub(crate) fn credentials(self) -> impl Iterator<Item = ((&'a str, &'a str), &'a Credential)> {
        let own = self.0.iter().filter(|(key, _)| key.name == Kind::Credential.name());

        own.filter_map(|(key, record)| key.tenant.split_once('/').zip(record.credential()))
    }

    pub(crate) fn get(self, kind: Kind, tenant: &str, name: &str) -> Option<&'a HostRecord> {
        self.0.get(&kind.key(tenant, name))
    }

    pub(crate) fn credential(self, tenant: &str, name: &str) -> Option<&'a Credential> {
        self.get(Kind::Credential, tenant, name)?.credential()
    }

    pub(crate) fn renames(self) -> impl Iterator<Item = Rename<'a>> {
        self.0.iter().filter(|(key, _)| key.name == Kind::Renamed.name()).filter_map(|(key, record)| {
            let (tenant, name) = key.tenant.split_once('/')?;
            let (former, secret_hash) = name.split_once('~')?;

            Some(Rename { tenant, former, new: record.new_name()?, secret_hash })
        })
    }

    /// The name that has replaced `former` for the credential with this hash.
    pub(crate) fn new_name(self, tenant: &str, former: &str, secret_hash: &str) -> Option<&'a str> {
        self.get(Kind::Renamed, tenant, &rename_name(former, secret_hash))?
            .new_name()
            .filter(|new| *new != former)
    }

    /// The new name of the last host that has joined under this one.
    pub(crate) fn renamed_to(self, tenant: &str, name: &str) -> Option<&'a str> {
        let credential = self.credential(tenant, name).filter(|credential| credential.is_revoked)?;

        self.new_name(tenant, name, &credential.secret_hash)
    }

    /// Whether a host was retired automatically, and may return with its credential.
    pub(crate) fn is_expired(self, tenant: &str, name: &str) -> bool {
        let mark = self.get(Kind::Expired, tenant, name).filter(|mark| mark.credential().is_some());

        mark.is_some() && mark == self.get(Kind::Credential, tenant, name)
    }

    pub(crate) fn settings(self, tenant: &str, name: &str) -> HostSettings {
        self.get(Kind::Settings, tenant, name).map(HostRecord::settings).unwrap_or_default()
    }

    /// The order up to which the events of a host are void.
    pub(crate) fn retired_order(self, tenant: &str, name: &str) -> i64 {
        match self.get(Kind::Retired, tenant, name) {
            Some(HostRecord { value: Value::Retired { order }, .. }) => *order,
            _ => i64::MIN,
        }
    }
}

impl HostRecord {
    pub(crate) fn credential(&self) -> Option<&Credential> {
        if let Value::Credential(credential) = &self.value { Some(credential) } else { None }
    }

    pub(crate) fn invitation(&self) -> Option<&Invitation> {
        if let Value::Invitation(invitation) = &self.value { Some(invitation) } else { None }
    }

    fn new_name(&self) -> Option<&str> {
        if let Value::Renamed { new, .. } = &self.value { Some(new) } else { None }
    }

    pub(crate) fn settings(&self) -> HostSettings {
        if let Value::Settings(settings) = self.value { settings } else { HostSettings::default() }
    }
}

/// A revoked credential is not a tombstone, because those expire, and a stale node could then restore the credential.
impl Deletable for HostRecord {
    fn deleted_at(&self) -> Option<i64> {
        match &self.value {
            Value::Invitation(invitation) => Some(invitation.expires_at),
            Value::Retired { .. } => Some(self.at),
            Value::Credential(_) | Value::Settings(_) | Value::Renamed { .. } => None,
        }
    }
}
