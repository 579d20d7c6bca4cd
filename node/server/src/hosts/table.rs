//! This node's copy of all sightings, and how events change it. It does no I/O.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use grapevine_pipeline::host_protocol::{PROBLEMS_MAX, REPORT_INTERVAL, Report, TEXT_BYTES_MAX};
use grapevine_ruler::SECOND;

use super::absent_nodes::AbsentNodes;
use super::budget::Budget;
use super::clock_skew::SkewFilter;
use super::losses::OpenLosses;
use super::notes::ALTERED_PREFIX;
use crate::metadata::hosts::record::{HostRecord, Records, Rename, Value};
use crate::metadata::hosts::sighting::{Event, Health, Now, Sighting, Stamp};
use crate::metadata::saved::{Entries, Name};

/// Maximum number of hosts that have joined.
pub(super) const JOINED_MAX: usize = 20_000;
/// Another host is added only while its tenant has fewer hosts than this, and fewer than there are free places among
/// [`PLACES`]. Each tenant that makes up names therefore leaves half of the room to the others.
const TENANT_SENDERS_MAX: usize = 10_000;
const PLACES: usize = 30_000;
/// With fewer free places, a tenant's abandoned names are removed.
const HEADROOM: usize = 1_000;
/// The number of tenants whose overflow is recorded separately.
const OVERFLOWS_MAX: usize = 1_000;
/// For how many seconds it is reported that a host did not fit.
const OVERFLOW_SECONDS: i64 = 3600;
/// Maximum length of a name, which is that of a domain name.
const NAME_BYTES_MAX: usize = 255;
/// For how many seconds a replaced process is remembered, and a clone is reported.
pub(super) const CLONE_SECONDS: i64 = 5 * 60;
const PROCESSES_MAX: usize = 8;
/// A gap that the host or its link has caused excuses a backlog only once in this many seconds.
const EXCUSE_SECONDS: u64 = 3600;
/// For how many seconds a loss is reported.
pub(super) const LOSS_SECONDS: i64 = 24 * 3600;

/// One host.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) seen: Sighting,
    pub(super) budget: Budget,
    /// Whether it has changes to send to the other nodes.
    pub(super) is_changed: bool,
    /// The order of its last retirement.
    floor: i64,
    /// The processes that another one has replaced, with the listening time of that.
    replaced: Vec<(u32, i64)>,
    skew: SkewFilter,
}

/// All hosts by tenant and name.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) rows: BTreeMap<String, BTreeMap<String, Row>>,
    pub(super) len: usize,
    /// The listening time.
    pub(super) listening: i64,
    /// When a host of each tenant was last left out for lack of room. The empty name stands for any tenant.
    pub(super) overflows: BTreeMap<String, i64>,
    pub(super) absent_nodes: AbsentNodes,
    /// Whether a change should be saved soon, such as a new host.
    pub(super) has_unsaved_changes: bool,
    /// How many losses were recorded since the start, and how many of them are on the disk.
    pub(super) losses_recorded: u64,
    pub(super) losses_saved: u64,
    /// The state of the registry whose renames were last followed.
    followed: Weak<Entries<HostRecord>>,
}

impl Table {
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &str, &Row)> {
        self.rows.iter().flat_map(|(tenant, rows)| {
            rows.iter().map(move |(name, row)| (tenant.as_str(), name.as_str(), row))
        })
    }

    pub(super) fn get(&mut self, tenant: &str, name: &str) -> Option<&mut Row> {
        self.rows.get_mut(tenant)?.get_mut(name)
    }

    fn hosts_of(&self, tenant: &str) -> usize {
        self.rows.get(tenant).map_or(0, BTreeMap::len)
    }

    /// The number of hosts from which a tenant gets no further senders.
    fn limit(&self) -> usize {
        TENANT_SENDERS_MAX.min(PLACES.saturating_sub(self.len))
    }

    /// How many of a tenant's abandoned names should make room.
    pub(super) fn excess(&self, tenant: &str) -> usize {
        (self.hosts_of(tenant) + HEADROOM).saturating_sub(self.limit())
    }

    pub(super) fn remove(&mut self, tenant: &str, name: &str) {
        if self.rows.get_mut(tenant).and_then(|rows| rows.remove(name)).is_some() {
            self.len -= 1;
            self.has_unsaved_changes = true;
        }
    }

    /// The row of a host, which is added if there is room.
    pub(super) fn entry(&mut self, tenant: &str, name: &str, records: Records<'_>) -> Option<&mut Row> {
        self.entry_below(self.limit(), (tenant, name), records)
    }

    fn entry_below(
        &mut self,
        limit: usize,
        (tenant, name): (&str, &str),
        records: Records<'_>,
    ) -> Option<&mut Row> {
        if self.get(tenant, name).is_none() && (1..=NAME_BYTES_MAX).contains(&name.len()) {
            if self.hosts_of(tenant) >= limit && records.credential(tenant, name).is_none() {
                let is_own = self.overflows.len() < OVERFLOWS_MAX || self.overflows.contains_key(tenant);
                self.overflows.insert(if is_own { tenant } else { "" }.to_owned(), self.listening);
                return None;
            }

            let row = Row { floor: records.retired_order(tenant, name), ..Row::default() };
            self.rows.entry(tenant.to_owned()).or_default().insert(name.to_owned(), row);
            self.len += 1;
            self.has_unsaved_changes = true;
        }
        self.get(tenant, name)
    }

    /// All sightings, for a file or a message.
    pub(super) fn export(&self) -> Vec<(Name, Sighting)> {
        let export = |(tenant, name, row): (&str, &str, &Row)| {
            (
                Name { tenant: tenant.to_owned(), name: name.to_owned() },
                row.seen.clone().shifted(-self.listening),
            )
        };

        self.all().map(export).collect()
    }

    /// Merges a sighting from a file or a message.
    pub(super) fn import(&mut self, host: &Name, seen: Sighting, records: Records<'_>) -> Option<&mut Row> {
        let (tenant, name) =
            (host.tenant.as_str(), new_name(&host.tenant, &host.name, &seen, records).unwrap_or(&host.name));
        if seen.order() <= records.retired_order(tenant, name) {
            return None;
        }

        // What fits depends on the order of arrival, and a host that a node has listed must stay listed.
        let limit = if self.len < PLACES + JOINED_MAX { TENANT_SENDERS_MAX } else { 0 };
        let listening = self.listening;
        let row = self.entry_below(limit, (tenant, name), records)?;
        let (process, loss) = (row.process(), row.loss());
        let has_survivor = seen.has_outlived(&row.seen) || row.seen.has_outlived(&seen);

        row.seen.merge(seen.shifted(listening));
        row.note_replaced(process, listening);
        if has_survivor {
            row.record(Event::Settled, Now { wall: row.seen.order(), listening });
        }
        if row.loss() != loss {
            self.losses_recorded += 1;
        }
        self.get(tenant, name)
    }

    /// Moves the renamed hosts if the registry has changed. A report under a new name would otherwise repeat old losses.
    pub(super) fn follow_renames(&mut self, entries: &Arc<Entries<HostRecord>>) {
        if !std::ptr::eq(self.followed.as_ptr(), Arc::as_ptr(entries)) {
            self.followed = Arc::downgrade(entries);
            self.move_renamed(Records(entries));
        }
    }

    fn move_renamed(&mut self, records: Records<'_>) {
        for Rename { tenant, former, .. } in records.renames() {
            let listening = self.listening;
            let row =
                self.get(tenant, former).filter(|row| new_name(tenant, former, &row.seen, records).is_some());
            let Some(seen) = row.map(|row| row.seen.clone().shifted(-listening)) else { continue };

            self.remove(tenant, former);
            self.import(&Name { tenant: tenant.to_owned(), name: former.to_owned() }, seen, records);
        }
    }

    /// Removes the retired hosts, and adds the joined ones of which a crash has left no sighting.
    pub(super) fn apply(&mut self, records: Records<'_>) {
        let listening = self.listening;

        for ((tenant, name), record) in records.all() {
            match &record.value {
                Value::Retired { order }
                    if self.get(tenant, name).is_some_and(|row| row.seen.order() <= *order) =>
                {
                    self.remove(tenant, name);
                }
                Value::Credential(credential) if !credential.is_revoked => {
                    if let Some(row) = self.entry(tenant, name, records)
                        && row.seen.stamp(Event::Joined).is_none()
                    {
                        row.record(Event::Joined, Now { wall: record.at, listening });
                    }
                }
                _ => {}
            }
        }
        self.rows.retain(|_, rows| !rows.is_empty());
        self.overflows.retain(|_, at| listening - *at <= OVERFLOW_SECONDS);
    }
}

impl Row {
    pub(super) fn record(&mut self, event: Event, now: Now) {
        self.seen.record(event, now, self.floor);
        self.is_changed = true;
    }

    /// Records the report of an agent. Without a credential, several agents may have one name. `acknowledged` is the order
    /// of the last loss that an operator has acknowledged.
    pub(super) fn record_report(
        &mut self,
        report: &Report,
        has_credential: bool,
        acknowledged: Option<i64>,
        now: Now,
    ) {
        let time = now.wall / SECOND;
        let previous = self.process();
        let is_same = previous == Some(report.process);
        let has_returned = !is_same && self.replaced.iter().any(|(process, _)| *process == report.process);

        // An ID on disk would be cloned too. A restart changes the process once, whereas clones take turns.
        if has_returned && has_credential {
            self.record(Event::Clone, now);
        }
        if self.has_resumed(now) {
            self.record(Event::Resumed, now);
        }

        let lost = report.losses.values().fold(0, |sum: u64, count| sum.saturating_add(*count));
        let reported = if is_same { self.seen.health.lost } else { 0 };
        if lost > reported {
            self.record_loss(report, reported == 0, acknowledged, now);
        }

        let measured = report.time.map_or(0, |own| own.saturating_sub(time));
        let known = is_same.then_some(self.seen.health.clock_skew_seconds);
        let alterations = report.alterations.iter().take(PROBLEMS_MAX);
        let alterations = alterations.map(|text| printable(&format!("{ALTERED_PREFIX}{text}")));
        self.seen.health = Health {
            version: printable(&report.version),
            process: report.process,
            config: report.config,
            clock_skew_seconds: self.skew.on_report(measured, known, time),
            unread_bytes: report.unread_bytes,
            lag_seconds: report.lag_seconds,
            problems: report
                .problems
                .iter()
                .take(PROBLEMS_MAX)
                .map(|text| printable(text))
                .chain(alterations)
                .collect(),
            lost,
            is_stopping: report.is_stopping,
        };
        self.record(Event::Report, now);
        self.note_replaced(previous, now.listening);
    }

    /// A repeated loss only prolongs the alert for an earlier one. `is_first` says that the process has reported none before.
    fn record_loss(&mut self, report: &Report, is_first: bool, acknowledged: Option<i64>, now: Now) {
        let is_open = |stamp: Stamp| {
            Some(stamp.order) > acknowledged && now.listening.saturating_sub(stamp.listening) <= LOSS_SECONDS
        };
        let has_open_loss = self.seen.stamp(Event::Loss).is_some_and(is_open);
        let mut losses = OpenLosses::parse(if has_open_loss { &self.seen.losses } else { "" });

        if losses.update(&report.losses, is_first) {
            self.record(Event::FurtherLoss, now);
        }
        self.seen.losses = printable(&losses.to_string());
        self.record(Event::Loss, now);
    }

    /// Whether a report ends a gap that excuses a backlog. A link that keeps failing must not excuse it forever.
    fn has_resumed(&self, now: Now) -> bool {
        let Some(last) = self.seen.stamp(Event::Report) else { return false };
        let interval = REPORT_INTERVAL.as_secs();
        let gap = (now.wall / SECOND).abs_diff(last.time);

        let was_node_down = gap > now.listening.abs_diff(last.listening).saturating_add(interval);
        let is_repeated = self
            .seen
            .stamp(Event::Resumed)
            .is_some_and(|stamp| now.listening.abs_diff(stamp.listening) < EXCUSE_SECONDS);
        gap > 3 * interval / 2 && (was_node_down || !is_repeated)
    }

    /// The order of its last loss.
    pub(super) fn loss(&self) -> Option<i64> {
        self.seen.stamp(Event::Loss).map(|stamp| stamp.order)
    }

    fn process(&self) -> Option<u32> {
        self.seen.is_agent().then_some(self.seen.health.process)
    }

    fn note_replaced(&mut self, previous: Option<u32>, listening: i64) {
        self.replaced.retain(|(process, at)| listening - at < CLONE_SECONDS && Some(*process) != previous);

        if previous != self.process() && self.replaced.len() < PROCESSES_MAX {
            self.replaced.extend(previous.map(|process| (process, listening)));
        }
    }
}

/// The new name of the host that a sighting belongs to. One without a join is of a sender that has taken the former name.
fn new_name<'a>(tenant: &str, name: &str, seen: &Sighting, records: Records<'a>) -> Option<&'a str> {
    let has_joined = seen.stamp(Event::Joined).is_some() && !injected::is("forgets-renamed-hosts");

    has_joined.then(|| records.renamed_to(tenant, name))?
}

/// Shortens a text from a host, and makes it safe for logs and terminals.
pub(super) fn printable(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}
