//! Stores the labels and the lifetime of hosts, and tells the distributor which labels to add.

use std::borrow::Cow;
use std::time::Duration;

use grapevine_base::policy::HostIdentity;
use grapevine_ingest::push::labeling::host::is_name_label;
use grapevine_pipeline::labels::is_name;
use grapevine_ruler::lww::write_time;
use grapevine_ruler::{Labels, SECOND};

use super::enrollment::{Warnings, not_joined};
use super::json::{InviteRequest, ProfileChange};
use super::list::Hosts;
use super::table::printable;
use crate::metadata::hosts::profile::{LABEL_DELAY, Profile, ProfileRecord, ProfileValue, Profiles};
use crate::metadata::hosts::record::{HostError, HostRecord, HostSettings, Kind, Records, Value};
use crate::metadata::saved::Name;

/// Maximum number of a host's labels, and of the bytes in their names and values. Each stream of the host repeats them.
const LABELS_MAX: usize = 8;
const LABELS_BYTES_MAX: usize = 400;
/// The built-in alerts set these themselves.
const ALERT_LABELS: [&str; 2] = ["alertname", "severity"];
/// A change that is further in the future, in nanoseconds, was made with a wrong clock.
const FUTURE_MAX: i64 = 3600 * SECOND;

impl Hosts {
    /// The labels for the lines that a host sends, from each time on.
    pub(crate) fn label_versions(&self, host: &HostIdentity) -> Vec<(i64, Labels)> {
        let (records, profiles) = (self.registry.store.known(), self.profiles.store.known());
        let profile = Profiles(&profiles).of(&host.tenant, &host.name, Records(&records));
        let mut versions = profile.map(|profile| profile.versions.clone()).unwrap_or_default();

        let horizon = self.env.clock.now().saturating_add(FUTURE_MAX);
        if versions.last().is_some_and(|(since, _)| *since > horizon) {
            versions.drain(..versions.len() - 1);
        }
        versions
    }

    /// Stores what an invitation sets for its hosts.
    pub(super) async fn store_invited(
        &self,
        id: &str,
        profile: Profile,
        expires_at: i64,
    ) -> Result<Warnings, HostError> {
        let record = |_: Option<&ProfileRecord>, at: i64| {
            Ok(ProfileRecord {
                at,
                value: Some(ProfileValue::Profile(profile)),
                expires_at: Some(expires_at),
            })
        };
        let stored = Box::pin(self.profiles.update_synced(Kind::Profile.key("", id), record)).await?;

        Ok(self.profiles.warn_of_missing_nodes(stored, "cluster", "labels for hosts"))
    }

    /// Runs before a name gets a new credential. A host that has sent lines keeps their labels, and the successor of an expired
    /// host inherits nothing.
    pub(super) async fn prepare_join(
        &self,
        tenant: &str,
        name: &str,
        invitation: &str,
    ) -> Result<(), HostError> {
        self.profiles.sync().await;
        let (records, profiles) = (self.registry.store.known(), self.profiles.store.known());
        let is_joined = Records(&records).credential(tenant, name).is_some_and(|known| !known.is_revoked);

        if Records(&records).is_expired(tenant, name) {
            return self.clear_settings(tenant, name).await;
        }

        check_merged_labels(Profiles(&profiles), Records(&records), (tenant, name), invitation)?;
        if is_joined && Profiles(&profiles).stored("", invitation).is_some() {
            self.apply_invitations().await?;
            self.change_profile(tenant, name, &|_| Ok(())).await?;
        }
        Ok(())
    }

    /// Copies what invitations set to the hosts that have joined with them, because an invitation is not kept forever.
    ///
    /// All nodes write the same entries, with the time of the join, so these lose against any later change.
    pub(super) async fn apply_invitations(&self) -> Result<(), HostError> {
        let (records, profiles) = (self.registry.store.known(), self.profiles.store.known());
        let (records, profiles) = (Records(&records), Profiles(&profiles));
        let mut new_settings: Vec<(Name, HostRecord)> = Vec::new();
        let mut new_profiles: Vec<(Name, ProfileRecord)> = Vec::new();

        for ((tenant, name), _) in records.credentials() {
            let Some(Cow::Owned(mut profile)) = profiles.of(tenant, name, records) else { continue };

            if let Some(seconds) = profile.silent_after_seconds.take() {
                let settings =
                    HostSettings { silent_after_seconds: Some(seconds), ..records.settings(tenant, name) };
                let record = HostRecord { at: profile.joined_at, value: Value::Settings(settings) };
                new_settings.push((Kind::Settings.key(tenant, name), record));
            }

            let key = Kind::Profile.key(tenant, name);
            let at = write_time(profiles.0.get(&key).map(|record| record.at), profile.joined_at);
            new_profiles.push((key, ProfileRecord::of_host(at, Some(ProfileValue::Profile(profile)))));
        }

        if !new_profiles.is_empty() {
            Box::pin(self.registry.merge(new_settings)).await?;
            Box::pin(self.profiles.merge(new_profiles)).await?;
        }
        Ok(())
    }

    /// Changes a host's labels or its lifetime. Returns once new lines get the new labels.
    pub(crate) async fn set_profile(
        &self,
        tenant: &str,
        name: &str,
        change: &ProfileChange,
    ) -> Result<Warnings, HostError> {
        self.prepare_change(tenant, name).await?;
        if !change.labels.is_empty()
            && Records(&self.registry.store.known()).credential(tenant, name).is_none()
        {
            return Err(not_joined(name, "the node cannot tell which lines are really its own"));
        }

        let edit = |profile: &mut Profile| {
            let labels = changed_labels(profile.labels(), &change.labels)?;
            profile.set_labels(labels, self.env.clock.now().saturating_add(LABEL_DELAY));
            profile.retire_after_seconds =
                change.retire_after_seconds.or(profile.retire_after_seconds).filter(|seconds| *seconds > 0);
            Ok(())
        };
        let warnings = self.change_profile(tenant, name, &edit).await?;

        if !change.labels.is_empty() {
            tokio::time::sleep(Duration::from_nanos(LABEL_DELAY.unsigned_abs())).await;
        }
        Ok(warnings)
    }

    async fn change_profile(&self, tenant: &str, name: &str, edit: Edit<'_>) -> Result<Warnings, HostError> {
        let next = |current: Option<&ProfileRecord>, at: i64| {
            let mut profile = current.and_then(ProfileRecord::profile).cloned().unwrap_or_default();

            edit(&mut profile)?;
            Ok(ProfileRecord::of_host(at, Some(ProfileValue::Profile(profile))))
        };
        let stored = Box::pin(self.profiles.update_synced(Kind::Profile.key(tenant, name), next)).await?;

        Ok(self.profiles.warn_of_missing_nodes(stored, "cluster", "labels for hosts"))
    }

    /// Removes all settings and labels of a host.
    pub(super) async fn clear_settings(&self, tenant: &str, name: &str) -> Result<(), HostError> {
        if Records(&self.registry.store.known()).settings(tenant, name) != HostSettings::default() {
            self.change(Kind::Settings, (tenant, name), &|_| Ok(Value::DELETED)).await?;
        }
        self.copy_profiles(tenant, None, name).await
    }
}

/// Changes a profile, or rejects the change.
type Edit<'a> = &'a (dyn Fn(&mut Profile) -> Result<(), HostError> + Sync);

/// What an invitation sets for its hosts, if anything.
pub(super) fn invited_profile(request: &InviteRequest) -> Result<Option<Profile>, HostError> {
    let labels = changed_labels(Labels::new(), &request.labels)?;
    let profile = Profile {
        versions: Vec::from_iter((!labels.is_empty()).then_some((i64::MIN, labels))),
        retire_after_seconds: request.retire_after_seconds.filter(|seconds| *seconds > 0),
        silent_after_seconds: request.silent_after_seconds,
        ..Profile::default()
    };

    Ok(Some(profile).filter(|profile| *profile != Profile::default()))
}

/// Checks that a host's labels stay within the limits when those of an invitation are added.
fn check_merged_labels(
    profiles: Profiles<'_>,
    records: Records<'_>,
    (tenant, name): (&str, &str),
    invitation: &str,
) -> Result<(), HostError> {
    let own = profiles.of(tenant, name, records).filter(|own| own.invitation != invitation);
    let Some((own, invited)) = own.zip(profiles.stored("", invitation)) else { return Ok(()) };

    changed_labels(own.labels(), &invited.labels()).map(drop).map_err(|error| {
        HostError::Invalid(format!(
            "failed to add the token's labels to those of `{name}`: {error}; \
             run `grapevine host set {name} --remove-label NAME` on the server"
        ))
    })
}

/// Checks and applies a change, in which an empty value removes a label.
fn changed_labels(mut labels: Labels, change: &Labels) -> Result<Labels, HostError> {
    for (name, value) in change {
        let reason = if !is_name(name) {
            "a name has only ASCII letters, digits and `_`, and does not start with a digit"
        } else if name.starts_with("__") || is_name_label(name) || ALERT_LABELS.contains(&name.as_str()) {
            "the name is reserved"
        } else if value.contains(|c: char| c.is_control() || c == '"' || c == '\\') {
            "a value has no control characters, double quotes or backslashes"
        } else {
            continue;
        };
        return Err(HostError::Invalid(format!("invalid label `{}`: {reason}", printable(name))));
    }

    labels.extend(change.clone());
    labels.retain(|_, value| !value.is_empty());
    let bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    if labels.len() > LABELS_MAX || bytes > LABELS_BYTES_MAX {
        return Err(HostError::Invalid(format!(
            "a host can have at most {LABELS_MAX} labels, with {LABELS_BYTES_MAX} bytes in all their names and values"
        )));
    }
    Ok(labels)
}
