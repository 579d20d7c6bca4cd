//! The form of the records of hosts in files, in backups and between nodes.
//!
//! Earlier releases reject a value that they do not know. A rename is therefore stored as a revoked credential whose invitation
//! is the new name, and an acknowledgement as a profile. The name of the entry tells them apart.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use grapevine_cluster::rpc::methods::{HOST_PROFILES, HOSTS};
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww::Deletable;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::metadata::hosts::profile::{Acknowledged, Profile, ProfileRecord, ProfileValue};
use crate::metadata::hosts::record::{
    Credential, HostError, HostRecord, HostSettings, Invitation, Kind, Value,
};
use crate::metadata::saved::{Entry, Name};

/// Encodes, orders and hashes a value by its stored form, so that all releases agree on merges and digests.
macro_rules! by_stored_form {
    ($value:ty, $to_stored:ident, $from_stored:expr) => {
        impl PartialEq for $value {
            fn eq(&self, other: &Self) -> bool {
                $to_stored(self) == $to_stored(other)
            }
        }

        impl Eq for $value {}

        impl PartialOrd for $value {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $value {
            fn cmp(&self, other: &Self) -> Ordering {
                $to_stored(self).cmp(&$to_stored(other))
            }
        }

        impl Hash for $value {
            fn hash<H: Hasher>(&self, hasher: &mut H) {
                $to_stored(self).hash(hasher);
            }
        }

        impl Serialize for $value {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $to_stored(self).serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $value {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Deserialize::deserialize(deserializer).map($from_stored)
            }
        }

        impl Encode for $value {
            fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                $to_stored(self).encode(encoder)
            }
        }

        impl<Context> Decode<Context> for $value {
            fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
                Decode::decode(decoder).map($from_stored)
            }
        }

        bincode::impl_borrow_decode!($value);
    };
}

by_stored_form!(Value, stored_value, value_of);
by_stored_form!(ProfileValue, stored_profile, ProfileValue::Profile);

/// The invitation and the credential are borrowed for encoding, and owned after decoding.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "snake_case")]
enum StoredValue<I, C> {
    Invitation(I),
    Credential(C),
    Settings(HostSettings),
    Retired { order: i64 },
}

fn stored_value(value: &Value) -> StoredValue<&Invitation, Cow<'_, Credential>> {
    match value {
        Value::Invitation(invitation) => StoredValue::Invitation(invitation),
        Value::Credential(credential) => StoredValue::Credential(Cow::Borrowed(credential)),
        Value::Settings(settings) => StoredValue::Settings(*settings),
        Value::Retired { order } => StoredValue::Retired { order: *order },
        Value::Renamed { new, secret_hash, is_relay } => StoredValue::Credential(Cow::Owned(Credential {
            is_revoked: true,
            secret_hash: secret_hash.clone(),
            invitation: new.clone(),
            is_relay: *is_relay,
        })),
    }
}

fn value_of(stored: StoredValue<Invitation, Credential>) -> Value {
    match stored {
        StoredValue::Invitation(invitation) => Value::Invitation(invitation),
        StoredValue::Credential(credential) => Value::Credential(credential),
        StoredValue::Settings(settings) => Value::Settings(settings),
        StoredValue::Retired { order } => Value::Retired { order },
    }
}

/// An acknowledgement has one version of labels. Its time is the loss, and the names of the labels are the files.
fn stored_profile(value: &ProfileValue) -> Cow<'_, Profile> {
    match value {
        ProfileValue::Profile(profile) => Cow::Borrowed(profile),
        ProfileValue::Acknowledged(Acknowledged { loss, files }) => {
            let files = files.iter().map(|file| (format!("{file:x}"), String::new())).collect();

            Cow::Owned(Profile { versions: vec![(loss.unwrap_or(i64::MIN), files)], ..Profile::default() })
        }
    }
}

fn acknowledged(stored: &Profile) -> Option<Acknowledged> {
    let (loss, files) = stored.versions.first()?;

    Some(Acknowledged {
        loss: Some(*loss).filter(|order| *order > i64::MIN),
        files: files.keys().filter_map(|file| u64::from_str_radix(file, 16).ok()).collect(),
    })
}

impl Entry for HostRecord {
    type Error = HostError;

    const FILE_NAME: &'static str = "hosts.json";
    const SYNC_METHOD: Method = HOSTS;
    const SINGULAR: &'static str = "host record";
    const PLURAL: &'static str = "host records";
    const OVERHEAD_BYTES: usize = 600;
    const FULL: HostError = HostError::Full;
    const HAS_JOURNAL: bool = true;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        HostRecord { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        self.deleted_at().is_none().then_some("")
    }

    fn decoded(self, name: &Name) -> Self {
        let value = match self.value {
            Value::Credential(Credential { is_revoked: true, secret_hash, invitation, is_relay })
                if name.name == Kind::Renamed.name() =>
            {
                Value::Renamed { new: invitation, secret_hash, is_relay }
            }
            value => value,
        };

        HostRecord { at: self.at, value }
    }
}

impl Entry for ProfileRecord {
    type Error = HostError;

    const FILE_NAME: &'static str = "host-profiles.json";
    const SYNC_METHOD: Method = HOST_PROFILES;
    const SINGULAR: &'static str = "host profile";
    const PLURAL: &'static str = "host profiles";
    const OVERHEAD_BYTES: usize = 2_500;
    const FULL: HostError = HostError::Full;
    const HAS_JOURNAL: bool = true;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        ProfileRecord { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        self.deleted_at().is_none().then_some("")
    }

    fn decoded(self, name: &Name) -> Self {
        match self.profile().filter(|_| name.name == Kind::Acknowledged.name()).and_then(acknowledged) {
            Some(acknowledged) => {
                ProfileRecord { value: Some(ProfileValue::Acknowledged(acknowledged)), ..self }
            }
            None => self,
        }
    }
}
