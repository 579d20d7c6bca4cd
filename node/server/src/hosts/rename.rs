//! Renames a host that has joined.
//!
//! The host keeps the credential with its former name. One write of the registry copies the credential to the new name, revokes
//! the old entry, and adds a [`Kind::Renamed`] entry that leads from one to the other. Each node moves its own sightings when it
//! learns of that.

use grapevine_base::policy::HostIdentity;
use grapevine_ruler::lww::write_time;

use super::enrollment::{Warnings, not_joined};
use super::former_names::check_not_renamed;
use super::list::Hosts;
use crate::metadata::hosts::profile::ProfileRecord;
use crate::metadata::hosts::record::{Credential, HostError, HostRecord, Kind, Records, Value};
use crate::metadata::saved::Name;
use crate::replication::registry::check_source_name;

impl Hosts {
    /// Gives a host a name that no other has. It keeps its credential, its labels, its settings and its findings.
    pub(crate) async fn rename(&self, tenant: &str, old: &str, new: &str) -> Result<Warnings, HostError> {
        check_source_name("host", new).map_err(HostError::Invalid)?;
        self.check_cluster()?;

        let _joining = self.joining.lock().await;
        self.refresh().await;
        self.apply_invitations().await?;

        let known = self.registry.store.known();
        let records = Records(&known);
        let entries = match records.renamed_to(tenant, old) == Some(new) {
            // The request is repeated, possibly because it has failed halfway.
            true => Vec::new(),
            false => {
                let credential = self.check_names(tenant, old, new, records)?;
                let entries = self.moved_entries(tenant, (old, new), credential, records)?;

                // The labels must be there for the first line under the new name.
                self.copy_profiles(tenant, Some(old), new).await?;
                entries
            }
        };

        let mut warnings = Warnings::new();
        if !entries.is_empty() {
            let stored = Box::pin(self.registry.merge(entries)).await?;
            warnings = self.registry.warn_of_missing_nodes(stored, "cluster", "hosts");
            tracing::info!(host = new, former_name = old, tenant, "renamed a host");
        }

        self.with_table(|table, records, _| table.apply(records));
        self.copy_profiles(tenant, None, old).await?;
        Ok(warnings)
    }

    /// Whether a host had this name with its current credential.
    pub(crate) fn is_former_name(&self, host: &HostIdentity, name: &str) -> bool {
        let known = self.registry.store.known();
        let records = Records(&known);
        let credential = records.credential(&host.tenant, &host.name);

        credential.and_then(|own| records.new_name(&host.tenant, name, &own.secret_hash)) == Some(&host.name)
    }

    fn check_cluster(&self) -> Result<(), HostError> {
        let Some(replication) = &self.replication else { return Ok(()) };

        if replication.is_minority() {
            return Err(HostError::Unavailable(
                "this node cannot reach most of its cluster, so it cannot tell whether the name is free"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns the host's credential if the host can take the new name.
    fn check_names<'a>(
        &self,
        tenant: &str,
        old: &str,
        new: &str,
        records: Records<'a>,
    ) -> Result<&'a Credential, HostError> {
        check_not_renamed(records, tenant, old)?;
        self.order(tenant, old)?;

        let credential =
            records.credential(tenant, old).ok_or_else(|| not_joined(old, "it chooses its own name"))?;
        if credential.is_revoked {
            return Err(HostError::Conflict(format!(
                "host `{old}` has no valid credential; let it join with a token from `grapevine host invite {new}`"
            )));
        }
        if old == new {
            return Err(HostError::Invalid(format!("host `{old}` already has this name")));
        }
        if self.order(tenant, new).is_ok() || records.is_expired(tenant, new) {
            return Err(HostError::Conflict(format!(
                "the name `{new}` is taken; if that host is gone, run `grapevine host retire {new}` first"
            )));
        }
        Ok(credential)
    }

    fn moved_entries(
        &self,
        tenant: &str,
        (old, new): (&str, &str),
        credential: &Credential,
        records: Records<'_>,
    ) -> Result<Vec<(Name, HostRecord)>, HostError> {
        let entry = |kind: Kind, name: &str, value: Value| self.entry(kind, (tenant, name), value, records);
        let revoked = Credential { is_revoked: true, ..credential.clone() };
        let settings =
            records.get(Kind::Settings, tenant, old).map_or(Value::DELETED, |record| record.value.clone());
        let order = self.order(tenant, old)?;

        let mut entries = vec![
            entry(Kind::Credential, new, Value::Credential(credential.clone())),
            entry(Kind::Settings, new, settings),
            entry(Kind::Credential, old, Value::Credential(revoked)),
            entry(Kind::Settings, old, Value::DELETED),
            entry(Kind::Retired, old, Value::Retired { order }),
        ];
        // The retirement of an earlier host with the new name must not void the sightings of this one.
        if records.retired_order(tenant, new) >= order {
            entries.push(entry(Kind::Retired, new, Value::DELETED));
        }

        // All former names lead directly to the current one.
        let earlier = records.renames().filter(|rename| {
            (rename.tenant, rename.new, rename.secret_hash) == (tenant, old, &*credential.secret_hash)
        });
        for former in earlier.map(|rename| rename.former).filter(|former| *former != old).chain([old]) {
            let (name, value) = credential.rename_entry(former, new);
            entries.push(entry(Kind::Renamed, &name, value));
        }
        Ok(entries)
    }

    /// Replaces the labels and the acknowledgement of a name with those of another, or deletes them.
    pub(super) async fn copy_profiles(
        &self,
        tenant: &str,
        from: Option<&str>,
        to: &str,
    ) -> Result<(), HostError> {
        let known = self.profiles.store.known();
        let copy = |kind: Kind| {
            let value = from.and_then(|from| known.get(&kind.key(tenant, from))?.value.clone());
            let current = known.get(&kind.key(tenant, to));
            let at = write_time(current.map(|record| record.at), self.env.clock.now());

            let has_changed = value.as_ref() != current.and_then(|record| record.value.as_ref());
            has_changed.then(|| (kind.key(tenant, to), ProfileRecord::of_host(at, value)))
        };

        let entries = Vec::from_iter([Kind::Profile, Kind::Acknowledged].into_iter().filter_map(copy));
        if !entries.is_empty() {
            Box::pin(self.profiles.merge(entries)).await?;
        }
        Ok(())
    }
}
