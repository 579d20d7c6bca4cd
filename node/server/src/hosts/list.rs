//! Records what arrives from hosts, and lists them.

use std::borrow::Cow;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use grapevine_base::config::Config;
use grapevine_base::config::sections::hosts::Hosts as Defaults;
use grapevine_base::policy::HostIdentity;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::problems::Problems;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::labeling::host::{bytes_by_stream, hosts_of, is_placeholder};
use grapevine_logql::reservation::MemoryExhausted;
use grapevine_pipeline::host_protocol::{BUDGET_MARKER, Report, ReportResponse};
use grapevine_ruler::recorded;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::diagnosis::{Context, Host};
use super::findings::Finding;
use super::invalid_encoding::InvalidSenders;
use super::json::{HostList, HostState, HostStatus};
use super::name_limit::NameLimit;
use super::table::{CLONE_SECONDS, Table};
use super::unknown::UnknownHosts;
use crate::metadata::hosts::profile::{ProfileRecord, Profiles};
use crate::metadata::hosts::record::{HostError, HostRecord, Records};
use crate::metadata::hosts::sighting::{Event, FILE, Now};
use crate::metadata::saved::Store;
use crate::replication::Replication;
use crate::replication::registry::Registry;

pub(super) const LIST_IS_FULL: &str =
    "the list of hosts is full, so new senders are not listed or monitored; their lines are stored";

/// One node's copy of the list.
#[derive(Debug)]
pub(crate) struct Hosts {
    pub(super) env: Env,
    pub(super) registry: Registry<HostRecord>,
    pub(super) profiles: Registry<ProfileRecord>,
    pub(super) unknown: Arc<UnknownHosts>,
    pub(super) replication: Option<Arc<Replication>>,
    pub(crate) names: NameLimit,
    pub(crate) invalid_senders: InvalidSenders,
    pub(super) table: Mutex<Table>,
    pub(super) defaults: Mutex<Defaults>,
    /// Whether the node has just restarted, so that its sightings may be outdated.
    pub(super) is_starting: AtomicBool,
    pub(super) first_host: Notify,
    /// Held while a host joins, and while the table is saved.
    pub(super) joining: tokio::sync::Mutex<()>,
    pub(super) saving: tokio::sync::Mutex<()>,
}

impl Hosts {
    /// Loads the registry and the sightings.
    pub(crate) async fn open(
        env: Env,
        config: &Config,
        replication: Option<Arc<Replication>>,
    ) -> anyhow::Result<Arc<Self>> {
        let registry = Registry::new(Store::open(env.clone()).await?, replication.clone());
        let profiles = Registry::new(Store::open(env.clone()).await?, replication.clone());
        let unknown: Arc<UnknownHosts> = Arc::default();
        if let Some(replication) = &replication {
            replication.share(unknown.clone());
        }

        let saved = FILE.load(&env).await.unwrap_or_else(|error| {
            tracing::error!(%error, "failed to load the list of hosts; silent hosts that have not joined may be missing");
            None
        });

        let entries = registry.store.known();
        let mut table = Table::default();
        for (host, seen) in saved.into_iter().flatten() {
            table.import(&host, seen, Records(&entries));
        }
        table.has_unsaved_changes = false;
        table.losses_saved = table.losses_recorded;

        Ok(Arc::new(Hosts {
            env,
            registry,
            profiles,
            unknown,
            replication,
            names: NameLimit::new(config),
            invalid_senders: InvalidSenders::default(),
            is_starting: AtomicBool::new(table.len > 0),
            table: Mutex::new(table),
            defaults: Mutex::new(config.hosts.clone()),
            first_host: Notify::new(),
            joining: tokio::sync::Mutex::default(),
            saving: tokio::sync::Mutex::default(),
        }))
    }

    pub(crate) fn reload(&self, config: &Config) {
        *lock(&self.defaults) = config.hosts.clone();
    }

    /// Reports a syslog sender whose messages have invalid bytes. The monitor ends the report.
    pub(crate) fn report_invalid_encoding(&self, sender: &str, problems: &Problems) {
        if self.invalid_senders.report(sender, problems) {
            self.first_host.notify_one();
        }
    }

    /// Waits for the first host or invitation.
    pub(crate) async fn filled(&self) {
        if lock(&self.table).len == 0 {
            tokio::select! {
                biased;
                () = self.first_host.notified() => {}
                () = self.registry.store.filled() => {}
            }
        }
    }

    /// When a host has joined, ns.
    pub(crate) fn joined_at(&self, tenant: &str, name: &str) -> Option<i64> {
        let stamp = lock(&self.table).get(tenant, name)?.seen.stamp(Event::Joined)?;

        Some(stamp.time.saturating_mul(1_000_000_000))
    }

    pub(super) fn with_table<T>(&self, change: impl FnOnce(&mut Table, Records<'_>, Now) -> T) -> T {
        let mut table = lock(&self.table);
        let entries = self.registry.store.known();
        let now = Now { wall: self.env.clock.now(), listening: table.listening };
        let was_empty = table.len == 0;

        table.follow_renames(&entries);
        let result = change(&mut table, Records(&entries), now);
        if was_empty && table.len > 0 {
            self.first_host.notify_one();
        }
        result
    }

    /// Calls `each` for the hosts of a tenant, or of all tenants.
    pub(super) fn for_each(&self, only: Option<&str>, mut each: impl FnMut(Host<'_>)) {
        let defaults = lock(&self.defaults).clone();
        let profiles = self.profiles.store.known();

        self.with_table(|table, records, now| {
            let absent_nodes = &table.absent_nodes;
            let context =
                Context { records, profiles: Profiles(&profiles), defaults: &defaults, absent_nodes, now };

            for (tenant, name, row) in
                table.all().filter(|(tenant, ..)| only.is_none_or(|only| only == *tenant))
            {
                each(Host::new((tenant, name, &row.seen), context));
            }
        });
    }

    /// The hosts of a tenant, or of all tenants. They are charged to the memory of the current query.
    pub(crate) fn list(&self, tenant: Option<&str>) -> Result<HostList, MemoryExhausted> {
        let is_full = |full: &String| full.is_empty() || tenant.is_none_or(|tenant| tenant == full);
        let mut list = HostList::default();
        list.warnings
            .extend(lock(&self.table).overflows.keys().any(is_full).then(|| LIST_IS_FULL.to_owned()));

        let mut charged: Result<(), MemoryExhausted> = Ok(());
        self.for_each(tenant, |host| {
            if charged.is_ok() {
                let status = host.status();
                charged = budget::hold(status.bytes());
                list.hosts.push(status);
            }
        });
        charged.map(|()| list)
    }

    pub(super) fn unknown_findings(&self) -> Vec<Finding> {
        self.unknown.findings(Records(&self.registry.store.known()))
    }

    /// Adds the hosts whose credentials are unknown, for an administrator.
    pub(crate) fn add_unknown(&self, list: &mut HostList, tenant: Option<&str>) {
        for finding in self.unknown_findings() {
            let Finding { tenant: own, name, .. } = finding.clone();
            if tenant.is_some_and(|tenant| tenant != own) {
                continue;
            }

            match list
                .hosts
                .iter_mut()
                .find(|host| host.name == name && host.tenant == own && host.site.is_none())
            {
                Some(sender) => sender.problems.push(finding.into()),
                None => list.hosts.push(HostStatus {
                    name,
                    tenant: own,
                    state: HostState::Silent,
                    kind: "agent".to_owned(),
                    label: "host".to_owned(),
                    problems: vec![finding.into()],
                    ..HostStatus::default()
                }),
            }
        }
    }

    pub(super) fn budget(&self, tenant: &str, name: &str, records: Records<'_>) -> u64 {
        records.settings(tenant, name).budget.unwrap_or_else(|| lock(&self.defaults).budget.0)
    }

    /// Records that the lines of a batch have arrived.
    pub(crate) fn record_lines(&self, tenant: &str, batch: &PushBatch) {
        let logs = batch.streams().iter().filter(|stream| stream.labels().get(recorded::LABEL).is_none());
        let hosts = hosts_of(batch, logs);
        if hosts.is_empty() {
            return;
        }

        self.with_table(|table, records, now| {
            for (name, field) in hosts {
                if is_placeholder(name) && records.credential(tenant, name).is_none() {
                    continue;
                }
                let Some(row) = table.entry(tenant, name, records) else { continue };

                field.label.clone_into(&mut row.seen.label);
                row.seen.is_metadata = field.is_metadata;
                row.record(Event::Lines, now);
            }
        });
    }

    /// Records a push with a host's credential, and charges it to the budget.
    ///
    /// # Errors
    /// The push has to be sent again later.
    pub(crate) fn admit(
        &self,
        host: &HostIdentity,
        batch: &PushBatch,
        was_renamed: bool,
    ) -> Result<(), PushError> {
        let HostIdentity { tenant, name, .. } = host;
        let entries = self.registry.store.known();

        // An upload of the journal is one request that can last for months.
        if Records(&entries).credential(tenant, name).is_none_or(|credential| credential.is_revoked) {
            return Err(PushError::new(
                ErrorCode::Unavailable,
                format!("host `{name}` was revoked or renamed"),
            ));
        }

        let rate = self.budget(tenant, name, Records(&entries));
        let bytes = (rate > 0).then(|| bytes_by_stream(batch));
        self.with_table(|table, records, now| {
            let Some(row) = table.entry(tenant, name, records) else { return Ok(()) };
            row.record(Event::Push, now);
            if was_renamed {
                row.record(Event::Renamed, now);
            }

            if bytes.is_none_or(|bytes| row.budget.admit(&bytes, rate, Instant::now())) {
                return Ok(());
            }
            row.record(Event::Throttled, now);
            let text = format!("{BUDGET_MARKER}{rate} (host `{name}`); send the lines again later");
            Err(PushError::new(ErrorCode::RateLimited, text))
        })
    }

    /// Records the report of an agent, under the name in its credential if it has one.
    pub(crate) fn record_report(
        &self,
        tenant: &str,
        host: Option<&HostIdentity>,
        report: &Report,
    ) -> Result<ReportResponse, HostError> {
        let name = host.map_or(&report.name, |host| &host.name);
        let is_isolated = self.replication.as_ref().is_some_and(|replication| replication.is_minority());
        let acknowledged: Option<i64> =
            Profiles(&self.profiles.store.known()).acknowledged(tenant, name).loss;

        // A node of release 0.7.0 would take alterations for problems, and raise an alert.
        let mut report = Cow::Borrowed(report);
        if !report.alterations.is_empty()
            && self.replication.as_ref().is_some_and(|replication| replication.has_earlier_release())
        {
            report.to_mut().alterations.clear();
        }

        self.with_table(|table, records, now| {
            if host.is_none()
                && records.credential(tenant, name).is_some_and(|credential| !credential.is_revoked)
            {
                return Err(HostError::Conflict(format!(
                    "host `{name}` has joined, so its reports need its credential"
                )));
            }

            // The report was authenticated just before the host was renamed.
            if host.is_some() && records.renamed_to(tenant, name).is_some() {
                return Err(HostError::Unavailable(format!(
                    "host `{name}` was renamed; send the report again"
                )));
            }

            let unlisted = || {
                HostError::Invalid("the name is empty or too long, or the list of hosts is full".to_owned())
            };
            let row = table.entry(tenant, name, records).ok_or_else(unlisted)?;
            let (loss, was_stopped) = (row.loss(), row.seen.health.is_stopping);
            row.record_report(&report, host.is_some(), acknowledged, now);

            let (has_new_loss, is_stopped) = (row.loss() != loss, row.seen.health.is_stopping);
            let is_acknowledged: bool = acknowledged.is_some() && row.loss() <= acknowledged;
            let cloned_at = row.seen.stamp(Event::Clone).map(|stamp| stamp.listening);
            table.losses_recorded += u64::from(has_new_loss);
            table.has_unsaved_changes |= is_stopped != was_stopped;

            Ok(ReportResponse {
                is_isolated,
                is_loss_acknowledged: is_acknowledged && !report.losses.is_empty(),
                budget: host.map_or(0, |_| self.budget(tenant, name, records)),
                is_cloned: cloned_at.is_some_and(|at| now.listening.saturating_sub(at) <= CLONE_SECONDS),
                ..ReportResponse::default()
            })
        })
    }

    /// Returns once all recorded losses are on the disk. Reports that wait together share one write.
    pub(crate) async fn save_losses(&self) -> Result<(), HostError> {
        let recorded = lock(&self.table).losses_recorded;
        let is_saved = || lock(&self.table).losses_saved >= recorded;
        if is_saved() {
            return Ok(());
        }

        let _saving = self.saving.lock().await;
        if is_saved() { Ok(()) } else { self.write().await }
    }

    /// Empties the journals of the registry.
    pub(crate) async fn compact(&self) {
        self.registry.store.compact().await;
        self.profiles.store.compact().await;
    }

    /// Writes the sightings to the disk, unless there never were any.
    pub(crate) async fn save(&self) {
        if let Err(error) = self.try_save().await {
            tracing::warn!(%error, "the list of hosts is not saved; retrying");
        }
    }

    pub(super) async fn try_save(&self) -> Result<(), HostError> {
        let _saving = self.saving.lock().await;

        self.write().await
    }

    async fn write(&self) -> Result<(), HostError> {
        let (all, losses) = {
            let mut table = lock(&self.table);
            if !std::mem::take(&mut table.has_unsaved_changes) && table.len == 0 {
                return Ok(());
            }
            (table.export(), table.losses_recorded)
        };

        let written = FILE.write(&self.env, all).await;
        written
            .map_err(|error| HostError::Unavailable(format!("failed to save the list of hosts: {error}")))?;
        lock(&self.table).losses_saved = losses;
        Ok(())
    }
}
