//! Delete requests, and the check that a processed one has left nothing in a WAL or in the alerts.

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::json;

use super::Site;
use super::hosts::{RESTART, TIMEOUT, name};
use crate::any_site::census::{LineId, lines_in, lines_in_wal};
use crate::any_site::model::Deleted;
use crate::any_site::plan::{Action, Step};
use crate::any_site::query::encoded;
use crate::invariant::Invariant::Deletion;

const PATH: &str = "/loki/api/v1/delete";
const SEARCH_TERMS_MAX: usize = 20;

pub(super) struct Request {
    pub(super) tenant: usize,
    pub(super) lines: Vec<LineId>,
    query: String,
    /// The end of its time range, in seconds since 1970.
    end: i64,
}

impl Request {
    /// A request for the first of its lines, which the node finds by a search.
    fn into_search(mut self) -> Self {
        self.lines.truncate(SEARCH_TERMS_MAX);
        let terms: String = Vec::from_iter(self.lines.iter().map(|id| format!("line={id}"))).join(" OR ");

        Request { query: format!(r#"{{app="mill"}} | __search__="{terms}""#), ..self }
    }
}

/// A request as a node lists it.
#[derive(Deserialize)]
struct Listed {
    request_id: String,
    query: String,
    status: String,
}

impl Site {
    pub(super) fn delete_lines(&mut self) -> Result<()> {
        let mut request = self.draw_deletion(0);
        if self.layout.search_deletions
            && self.is_calm()
            && !self.model.may_warn()
            && !request.lines.is_empty()
        {
            request = request.into_search();
        }
        self.mark_deleted(&request.lines, Deleted::Maybe);

        let host = self.any_node();
        if self.submit(host, &request)? {
            // Queries that began before the request may still return the lines.
            self.pass_until(TIMEOUT, &mut |site| site.clients.are_idle())?;
            self.mark_accepted(&request.lines, host);
            self.pass(3 * RESTART)?;
            self.run_maintenance()?;
        }
        Ok(())
    }

    /// Fires an alert for each line of a request, and checks that no node has their text once it is processed.
    pub(super) fn delete_alerted_lines(&mut self) -> Result<()> {
        self.await_end_of_faults()?;
        self.pause_clients()?;
        let (request, host, members) = (self.draw_deletion(0), self.any_node(), self.members());

        let expr = format!("sum by (line) (count_over_time({} | logfmt [1d])) > 0", request.query);
        let rule =
            json!({"alert": "Line", "expr": expr, "annotations": {"summary": "line={{ $labels.line }} "}});
        let group = json!({"name": "lines", "interval": "5s", "rules": [rule]});
        self.response(self.send(
            host,
            "POST /loki/api/v1/rules/deleted",
            request.tenant,
            group.to_string(),
        ))??;

        let in_state = |site: &Self, host: usize| {
            let bytes: Vec<u8> =
                std::fs::read(site.cluster.disk(host).data_dir().join("alerts.bin")).unwrap_or_default();
            lines_in(&bytes).into_iter().find(|id| request.lines.contains(id))
        };
        self.pass(TIMEOUT)?;
        ensure!(
            members.iter().all(|host| in_state(self, *host).is_some()),
            "the alerts for the lines have not fired"
        );

        self.mark_deleted(&request.lines, Deleted::Maybe);
        ensure!(self.submit(host, &request)?, "the delete request was rejected");
        self.mark_accepted(&request.lines, host);
        if !self.await_processed(&members, &request)? {
            self.violate(Deletion, "a request for lines with alerts is not processed");
        }

        for host in members {
            let history =
                self.response(self.send(host, "GET /alerts/history", request.tenant, String::new()))??;
            let in_history = lines_in(history.as_bytes()).into_iter().find(|id| request.lines.contains(id));

            if let Some(id) = in_state(self, host).or(in_history) {
                self.violate(
                    Deletion,
                    &format!("line {id} is in the alerts of {} after its request was processed", name(host)),
                );
            }
        }
        self.clients.are_active = true;
        Ok(())
    }

    /// Submits a request, cuts off the nodes of the step, and cancels the request.
    pub(super) fn cancel_deletion(&mut self, step: &Step, hosts: Vec<usize>) -> Result<()> {
        let request = self.draw_deletion(0);
        let mut kept = request.lines.clone();
        kept.retain(|id| self.model.lines[*id].deleted <= Deleted::Cancelled);
        self.mark_deleted(&request.lines, Deleted::Maybe);

        let host = self.any_node();
        let Some(earlier) = self.delete_requests(host, request.tenant)? else { return Ok(()) };
        if !self.submit(host, &request)? {
            return Ok(());
        }

        let listed = self.delete_requests(host, request.tenant)?.unwrap_or_default();
        let is_new = |listed: &&Listed| {
            listed.query == request.query && earlier.iter().all(|old| old.request_id != listed.request_id)
        };
        let Some(Listed { request_id, .. }) = listed.iter().find(is_new) else { return Ok(()) };

        if self.is_cluster() && !step.length.is_zero() {
            self.begin_fault(&Step { length: step.length, ..Step::new(Action::Partition) }, hosts)?;
        }

        let line = format!("DELETE {PATH}?request_id={request_id}");
        if self.response(self.send(host, &line, request.tenant, String::new()))?.is_ok() {
            self.pass_until(TIMEOUT, &mut |site| site.clients.are_idle())?;
            kept.iter().for_each(|id| self.model.lines[*id].deleted = Deleted::Cancelled);
        }
        Ok(())
    }

    /// Chooses a fifth of one tenant's lines. The query also matches the next `later` lines that are pushed.
    pub(super) fn draw_deletion(&mut self, later: usize) -> Request {
        let first = self.random.below(5) as usize;
        let tenant = self.model.lines[first].tenant;
        let chosen = (first..self.model.lines.len()).step_by(5);
        let end = self.wall_time() / 1_000_000_000 - 1;
        let is_covered = |id: &LineId| {
            let line = &self.model.lines[*id];
            line.tenant == tenant && line.acknowledged.is_some() && line.time < end * 1_000_000_000
        };
        let lines: Vec<LineId> = chosen.filter(is_covered).collect();

        let matched = lines.iter().copied().chain((self.model.lines.len()..).take(later));
        let numbers = Vec::from_iter(matched.map(|id| id.to_string())).join("|");
        Request { tenant, lines, query: format!(r#"{{app="mill"}} |~ "^line=({numbers}) ""#), end }
    }

    /// Returns whether the node has accepted the request.
    pub(super) fn submit(&mut self, host: usize, request: &Request) -> Result<bool> {
        let start = self.model.lines[0].time / 1_000_000_000 - 1;
        let line = format!("POST {PATH}?query={}&start={start}&end={}", encoded(&request.query), request.end);

        self.storage.allow_rewrites();
        let was_calm = self.is_calm();
        let response = self.response(self.send(host, &line, request.tenant, String::new()))?;
        if let Err(error) = &response {
            self.command_failed(was_calm, &format!("the delete request failed: {error:#}"));
        }
        Ok(response.is_ok())
    }

    /// The requests of a tenant, or `None` if the node does not list them.
    fn delete_requests(&mut self, host: usize, tenant: usize) -> Result<Option<Vec<Listed>>> {
        let response = self.response(self.send(host, &format!("GET {PATH}"), tenant, String::new()))?;

        Ok(response.ok().map(|text| serde_json::from_str(&text)).transpose()?)
    }

    /// Whether a node calls all requests of a tenant processed.
    pub(super) fn has_processed_requests(&mut self, host: usize, tenant: usize) -> Result<bool> {
        let requests = self.delete_requests(host, tenant)?;

        Ok(requests.is_some_and(|requests| requests.iter().all(|request| request.status == "processed")))
    }

    /// Checks that no WAL has a deleted line, if all requests of its tenant are called processed.
    pub(super) fn check_processed_deletions(&mut self) -> Result<()> {
        if !self.is_calm() || self.model.lines.iter().all(|line| line.deleted != Deleted::Confirmed) {
            return Ok(());
        }

        for host in self.members() {
            let Some(id) = self.deleted_line_in_wal(host) else { continue };

            if self.has_processed_requests(host, self.model.lines[id].tenant)?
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

    pub(super) fn mark_accepted(&mut self, ids: &[LineId], host: usize) {
        self.mark_deleted(ids, Deleted::Accepted);
        for &id in ids {
            self.model.lines[id].deleted_by = host;
        }
    }

    pub(super) fn mark_deleted(&mut self, ids: &[LineId], state: Deleted) {
        for &id in ids {
            self.model.lines[id].deleted = self.model.lines[id].deleted.max(state);
        }
    }
}
