//! Delete requests, and the check that a processed one has left nothing in a WAL.

use anyhow::Result;

use super::Site;
use super::clients::encoded;
use super::hosts::{RESTART, TIMEOUT, name};
use crate::any_site::census::{LineId, lines_in_wal};
use crate::any_site::model::Deleted;
use crate::invariant::Invariant::Deletion;

impl Site {
    /// Requests the deletion of a fifth of one tenant's lines.
    pub(super) fn delete_lines(&mut self) -> Result<()> {
        let first = self.random.below(5) as usize;
        let tenant = self.model.lines[first].tenant;
        let chosen = (first..self.model.lines.len()).step_by(5);
        let end = self.wall_time() / 1_000_000_000 - 1;
        let is_covered = |id: &LineId| {
            let line = &self.model.lines[*id];
            line.tenant == tenant && line.acknowledged.is_some() && line.time < end * 1_000_000_000
        };
        let ids: Vec<LineId> = chosen.filter(is_covered).collect();

        let numbers = Vec::from_iter(ids.iter().map(LineId::to_string)).join("|");
        let query = encoded(&format!(r#"{{app="mill"}} |~ "^line=({numbers}) ""#));
        let start = self.model.lines[0].time / 1_000_000_000 - 1;
        let request = format!("POST /loki/api/v1/delete?query={query}&start={start}&end={end}");

        self.storage.allow_rewrites();
        self.mark_deleted(&ids, Deleted::Maybe);
        let was_calm = self.is_calm();
        let host = self.any_node();
        match self.response(self.send(host, &request, tenant, String::new()))? {
            Ok(_) => {
                // Queries that began before the request may still return the lines.
                self.pass_until(TIMEOUT, &mut |site| site.clients.are_idle())?;
                self.mark_deleted(&ids, Deleted::Accepted);
                self.pass(3 * RESTART)?;
                self.run_maintenance()?;
            }
            Err(error) => self.command_failed(was_calm, &format!("the delete request failed: {error:#}")),
        }
        Ok(())
    }

    /// Checks that no WAL has a deleted line, if all requests of its tenant are called processed.
    pub(super) fn check_processed_deletions(&mut self) -> Result<()> {
        if !self.is_calm() || self.model.lines.iter().all(|line| line.deleted != Deleted::Confirmed) {
            return Ok(());
        }

        for host in self.members() {
            let Some(id) = self.deleted_line_in_wal(host) else { continue };
            let call = self.send(host, "GET /loki/api/v1/delete", self.model.lines[id].tenant, String::new());
            let Ok(text) = self.response(call)? else { continue };

            let requests: Vec<serde_json::Value> = serde_json::from_str(&text)?;
            if requests.iter().all(|request| request["status"] == "processed")
                && self.deleted_line_in_wal(host) == Some(id)
            {
                self.violate(
                    Deletion,
                    &format!("line {id} is in the WAL of {} after its request was processed", name(host)),
                );
            }
        }
        Ok(())
    }

    fn deleted_line_in_wal(&self, host: usize) -> Option<LineId> {
        let is_deleted =
            |id: &LineId| self.model.lines.get(*id).is_some_and(|line| line.deleted == Deleted::Confirmed);

        lines_in_wal(&self.cluster.disk(host).data_dir()).into_iter().find(is_deleted)
    }

    fn mark_deleted(&mut self, ids: &[LineId], state: Deleted) {
        for &id in ids {
            self.model.lines[id].deleted = self.model.lines[id].deleted.max(state);
        }
    }
}
