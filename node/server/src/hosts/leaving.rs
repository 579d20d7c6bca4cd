//! Lets a host retire itself.

use grapevine_base::policy::HostIdentity;

use super::list::Hosts;
use super::table::CLONE_SECONDS;
use crate::metadata::hosts::record::HostError;
use crate::metadata::hosts::sighting::Event;

impl Hosts {
    /// Retires the host that has presented its credential, unless another machine uses that too. Returns the warnings.
    pub(crate) async fn leave(&self, host: &HostIdentity) -> Result<Vec<String>, HostError> {
        self.refresh().await;

        let is_cloned = self.with_table(|table, _, now| {
            let stamp = table.get(&host.tenant, &host.name).and_then(|row| row.seen.stamp(Event::Clone));

            stamp.is_some_and(|stamp| now.listening.saturating_sub(stamp.listening) <= CLONE_SECONDS)
        });
        if is_cloned {
            return Err(HostError::Conflict(format!(
                "several agents use the credential of host `{}`, and retiring it would lock out the others",
                host.name
            )));
        }

        self.retire(&host.tenant, &host.name).await
    }
}
