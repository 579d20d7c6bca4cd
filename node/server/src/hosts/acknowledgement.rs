//! Lets an operator end the findings that no later report can end: losses, and the notes of an agent.

use grapevine_ruler::lww::write_time;

use super::enrollment::Warnings;
use super::list::Hosts;
use crate::metadata::hosts::profile::{Acknowledged, ProfileRecord, ProfileValue};
use crate::metadata::hosts::record::{HostError, Kind};
use crate::metadata::saved::Name;

impl Hosts {
    /// Ends the current findings of these hosts, or of all hosts of the tenant.
    pub(crate) async fn acknowledge(&self, tenant: &str, names: &[String]) -> Result<Warnings, HostError> {
        self.refresh().await;
        for name in names {
            self.order(tenant, name)?;
        }

        let is_chosen = |name: &str| names.is_empty() || names.iter().any(|chosen| chosen == name);
        let mut changes: Vec<(Name, Acknowledged)> = Vec::new();
        self.for_each(Some(tenant), |host| {
            if is_chosen(host.name) {
                changes.extend(
                    host.acknowledgement().map(|new| (Kind::Acknowledged.key(tenant, host.name), new)),
                );
            }
        });

        let known = self.profiles.store.known();
        let entries = Vec::from_iter(changes.into_iter().map(|(key, acknowledged)| {
            let at = write_time(known.get(&key).map(|record| record.at), self.env.clock.now());
            (key, ProfileRecord::of_host(at, Some(ProfileValue::Acknowledged(acknowledged))))
        }));

        let mut stored = self.settle_restores(tenant, &is_chosen).await?;
        if !entries.is_empty() {
            stored = stored.min(Box::pin(self.profiles.merge(entries)).await?);
        }
        Ok(self.registry.warn_of_missing_nodes(stored, "cluster", "hosts"))
    }
}
