//! Finds out which hosts have lost lines in a restore.
//!
//! The restore marks each host with the time of the backup. The receipt that an agent has from its last push then shows whether
//! it has delivered anything after that time.

use grapevine_base::policy::HostIdentity;
use grapevine_pipeline::host_protocol::SAVED_RECEIPT_SUFFIX;
use grapevine_ruler::SECOND;

use super::list::Hosts;
use super::table::Row;
use crate::metadata::hosts::record::HostError;
use crate::metadata::hosts::sighting::{Event, Now};

impl Hosts {
    /// Checks the receipt that a host presents, which is the time at which a node has last taken a push from it.
    ///
    /// Later pushes may have followed a saved receipt. It can prove a loss, but not when it ended or that there was none.
    pub(crate) fn check_receipt(&self, host: &HostIdentity, text: &str) {
        let saved = text.strip_suffix(SAVED_RECEIPT_SUFFIX);
        let Ok(receipt) = saved.unwrap_or(text).parse::<i64>() else { return };

        self.with_table(|table, _, now| {
            let Some(row) = table.get(&host.tenant, &host.name) else { return };
            let Some((restored, None)) = row.seen.open_restore() else { return };

            if receipt <= restored.order {
                if saved.is_some() {
                    return;
                }
                row.record(Event::Settled, now);
            } else if receipt / SECOND <= restored.time {
                let wall =
                    if saved.is_some() { restored.time.saturating_mul(SECOND).max(receipt) } else { receipt };
                row.record(Event::Missing, Now { wall, ..now });
            } else {
                // The receipt is from the restored node.
                return;
            }
            table.has_unsaved_changes = true;
        });
    }

    /// Ends the findings about a restore for the chosen hosts. Returns the number of nodes that know it.
    pub(super) async fn settle_restores(
        &self,
        tenant: &str,
        is_chosen: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<usize, HostError> {
        self.with_table(|table, _, now| {
            let rows = table.rows.get_mut(tenant).into_iter().flatten();
            rows.filter(|(name, _)| is_chosen(name)).for_each(|(_, row)| row.settle(now));
        });
        self.try_save().await?;

        let Some(replication) = &self.replication else { return Ok(1) };
        Ok(1 + Box::pin(replication.broadcast::<Hosts>(self.take_updates())).await)
    }
}

impl Row {
    fn settle(&mut self, now: Now) {
        if self.seen.open_restore().is_some() {
            self.record(Event::Settled, now);
        }
    }
}
