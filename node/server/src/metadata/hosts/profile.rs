//! The labels and the lifetime of hosts. They have their own store, because release 0.5.0 rejects other values in the registry.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use grapevine_ruler::lww::Deletable;
use grapevine_ruler::{Labels, SECOND};
use serde::{Deserialize, Serialize};

use super::record::{Kind, Records};
use crate::metadata::saved::Entries;

/// New labels apply at most this long after a change, in nanoseconds, so that all nodes know them by then.
pub(crate) const LABEL_DELAY: i64 = 2 * SECOND;
/// The number of label sets that are kept. A line that is sent again after more changes is stored twice.
const VERSIONS_MAX: usize = 4;
/// The number of a host's acknowledged files. They must fit into `Entry::OVERHEAD_BYTES`.
const ACKNOWLEDGED_FILES_MAX: usize = 50;

/// What an invitation or `host set` has chosen.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[serde(default)]
pub(crate) struct Profile {
    /// The labels from each time on. They depend on the time of a line, so that its retry reaches the same stream.
    pub(crate) versions: Vec<(i64, Labels)>,
    pub(crate) retire_after_seconds: Option<u64>,
    /// Only an invitation stores it. For a host, it is in the registry, where all releases find it.
    pub(crate) silent_after_seconds: Option<u64>,
    /// The invitation and the time of the credential that the host had when this was written.
    pub(crate) invitation: String,
    pub(crate) joined_at: i64,
}

impl Profile {
    /// The current labels.
    pub(crate) fn labels(&self) -> Labels {
        self.versions.last().map(|(_, labels)| labels.clone()).unwrap_or_default()
    }

    /// Replaces the labels of the lines from a time on. It is rounded down, because many logs have only whole seconds.
    pub(crate) fn set_labels(&mut self, labels: Labels, since: i64) {
        if labels == self.labels() {
            return;
        }

        let since = since / SECOND * SECOND;
        self.versions.retain(|(earlier, _)| *earlier < since);
        if self.versions.is_empty() {
            self.versions.push((i64::MIN, Labels::new()));
        }
        self.versions.push((since, labels));
        self.versions.drain(..self.versions.len().saturating_sub(VERSIONS_MAX));
    }
}

/// What an operator has acknowledged of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Acknowledged {
    /// The order of a loss. It covers the earlier ones too.
    pub(crate) loss: Option<i64>,
    /// The fingerprints of the subjects of notes, such as files that no job reads.
    pub(crate) files: BTreeSet<u64>,
}

impl Acknowledged {
    /// Adds files. Earlier ones make room if that is needed.
    pub(crate) fn add_files(&mut self, files: BTreeSet<u64>) {
        let earlier = std::mem::take(&mut self.files);

        self.files = files.into_iter().chain(earlier).take(ACKNOWLEDGED_FILES_MAX).collect();
    }
}

/// The content of an entry. `stored::hosts` encodes and compares it.
#[derive(Clone, Debug)]
pub(crate) enum ProfileValue {
    Profile(Profile),
    Acknowledged(Acknowledged),
}

/// One entry. The later one wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub(crate) struct ProfileRecord {
    pub(crate) at: i64,
    /// It is `None` in a tombstone.
    #[serde(rename = "profile")]
    pub(crate) value: Option<ProfileValue>,
    /// When the invitation expires, if this belongs to one.
    pub(crate) expires_at: Option<i64>,
}

impl ProfileRecord {
    pub(crate) fn of_host(at: i64, value: Option<ProfileValue>) -> Self {
        ProfileRecord { at, value, expires_at: None }
    }

    pub(crate) fn profile(&self) -> Option<&Profile> {
        if let Some(ProfileValue::Profile(profile)) = &self.value { Some(profile) } else { None }
    }
}

/// Typed access to all entries.
#[derive(Clone, Copy)]
pub(crate) struct Profiles<'a>(pub(crate) &'a Entries<ProfileRecord>);

impl<'a> Profiles<'a> {
    pub(crate) fn stored(self, tenant: &str, name: &str) -> Option<&'a Profile> {
        self.0.get(&Kind::Profile.key(tenant, name))?.profile()
    }

    pub(crate) fn acknowledged(self, tenant: &str, name: &str) -> Acknowledged {
        match self.0.get(&Kind::Acknowledged.key(tenant, name)).and_then(|record| record.value.as_ref()) {
            Some(ProfileValue::Acknowledged(acknowledged)) => acknowledged.clone(),
            _ => Acknowledged::default(),
        }
    }

    /// The profile of a host. It is owned if it includes an invitation that the stored one does not have yet.
    ///
    /// A join writes only the credential, so it is atomic, and works through a node of any release.
    pub(crate) fn of(self, tenant: &str, name: &str, records: Records<'_>) -> Option<Cow<'a, Profile>> {
        if self.0.is_empty() {
            return None;
        }

        let own = self.stored(tenant, name);
        self.with_invitation(own, tenant, name, records).map(Cow::Owned).or(own.map(Cow::Borrowed))
    }

    fn with_invitation(
        self,
        own: Option<&Profile>,
        tenant: &str,
        name: &str,
        records: Records<'_>,
    ) -> Option<Profile> {
        let record = records.get(Kind::Credential, tenant, name)?;
        let credential = record.credential().filter(|credential| !credential.is_revoked)?;
        if own.is_some_and(|own| own.invitation == credential.invitation || own.joined_at >= record.at) {
            return None;
        }

        let mut profile = self.stored("", &credential.invitation)?.clone();
        if let Some(own) = own {
            let mut labels = own.labels();
            labels.extend(profile.labels());
            profile.versions.clone_from(&own.versions);
            profile.retire_after_seconds = profile.retire_after_seconds.or(own.retire_after_seconds);
            profile.set_labels(labels, record.at.saturating_add(LABEL_DELAY));
        }
        Some(Profile { invitation: credential.invitation.clone(), joined_at: record.at, ..profile })
    }
}

impl Deletable for ProfileRecord {
    fn deleted_at(&self) -> Option<i64> {
        self.expires_at.or(self.value.is_none().then_some(self.at))
    }
}
