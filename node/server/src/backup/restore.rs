//! Restores the state files and packs of a plan into a stopped node, and indexes the packs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::config::Config;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::disk::DiskGate;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::Workers;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, TierRole};
use grapevine_storage::durable;
use grapevine_storage::index::{Day, Index, IndexOptions, PackId};
use xxhash_rust::xxh3::xxh3_64;

use super::copy::{Fault, Origin, ReadFailures, Writer, check};
use super::erase::{Erasure, Remainder};
use super::losses::SEEN_BY_RESTORE;
use super::manifest::pack_object;
use super::marker::{self, RESTORE_MARKER};
use super::merge::{MergeReport, merge_state};
use super::missing;
use super::plan::RestorePlan;
use super::redundant::{keep_tombstones, replace_again};
use super::revived::DayBefore;
use super::status::Status;
use super::trim::Trimmer;
use crate::compactor::Compactor;
use crate::metadata::nodes::CLUSTER_RESTORE;
use crate::metadata::nodes::restored::{RESTORED_DAYS, RestoredDays};
use crate::packs::claims::inherit_if_used;
use crate::packs::listing;
use crate::packs::ownership::Everything;
use crate::packs::room::{self, REVIVED_PACKS, retain_revived};
use crate::packs::storage::Storage;

const NOT_THE_OWNER: &str = "another node has used the configured stores, so this one will delete nothing there; \
                             if that node no longer exists, run `grapevine store claim` after the start";

/// The result of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreReport {
    /// The number of packs in the plan.
    pub packs: usize,
    /// The number of packs that were copied because the node did not have them.
    pub copied: usize,
    /// The number of packs that were copied because the node's were damaged.
    pub replaced: usize,
    /// The lines in the packs of the plan that the node has now.
    pub lines: u64,
    /// One line for each kind of state that was restored, as in `rule groups: 2`.
    pub state: Vec<String>,
    /// What could not be restored.
    pub missing: Vec<String>,
    /// What the operator should know, although it does not make the restore incomplete.
    pub warnings: Vec<String>,
}

impl RestoreReport {
    /// Whether the node has everything that it had when the snapshots were taken.
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }
}

/// Restores into `env.data_dir` and `store`. The node must be stopped. Its intact packs are kept, so an interrupted restore
/// can be run again; until then, queries of its days warn that lines may be missing.
///
/// # Errors
/// One of the stores is unavailable, or the node's disk cannot be written.
#[compile_once]
pub async fn restore(
    env: &Env,
    config: &Config,
    store: &ChunkStore,
    place: &ChunkStore,
    plan: RestorePlan,
) -> Result<RestoreReport> {
    let (dir, marker) = (env.data_dir.clone(), env.data_dir.join(RESTORE_MARKER));
    let last_day = plan.last_day(env.clock.now());
    let begin = {
        let dir = dir.clone();
        let scope = plan.scope.clone();
        move || marker::write(&dir, &scope, last_day)
    };
    let ends_warning =
        env.exec.run(Lane::Disk, begin).await.with_context(|| format!("create `{}`", marker.display()))?;

    if let Some(confirmed) = plan.chosen.iter().filter_map(|snapshot| snapshot.confirmed_time).max() {
        grapevine_base::clock::restore_time(env, confirmed).await.context("restore the confirmed time")?;
    }

    let mut days: BTreeMap<&str, BTreeSet<Day>> = BTreeMap::new();
    for name in plan.packs.keys().filter_map(|key| PackName::parse(key)) {
        days.entry(name.tenant).or_default().insert(name.day);
    }
    let lost_stores = Box::pin(skip_lost_stores(store)).await;
    // Delete requests come first, so that no restored line is visible without them.
    let MergeReport { restored, missing, warnings, to_apply } =
        Box::pin(merge_state(env, (config, store), place, &plan, &days)).await?;
    let mut report = RestoreReport {
        packs: plan.packs.len(),
        state: restored,
        missing: [plan.missing.clone(), missing].concat(),
        warnings: [plan.warnings.clone(), warnings].concat(),
        ..RestoreReport::default()
    };
    let share = plan.share.as_ref().filter(|_| config.server.chunk_store.is_empty());
    report.warnings.extend(share.map(|share| {
        let percent = 100.0 * share.fraction();
        format!(
            "only this node's {percent:.0}% of the ring is restored; to get all streams, restore every node with --whole-cluster"
        )
    }));
    report.warnings.extend(lost_stores);
    let is_owner = !Box::pin(inherit_stores(env, config, store)).await?;
    if !is_owner {
        report.warnings.push(NOT_THE_OWNER.to_owned());
    }
    let cold =
        match store.cold().filter(|_| share.is_some() && is_owner && !injected::is("keeps-cold-copies")) {
            Some(tier) => Some((
                tier.available().await?,
                Day::of(env.clock.now().saturating_sub(config.cold.after.nanos())),
            )),
            None => None,
        };
    let erasure = Erasure::new(config, &to_apply)?;
    let lost =
        Box::pin(restore_packs(env, config, (store, cold), (place, &erasure), &plan, share, &mut report))
            .await?;
    let retention = Arc::new(Retention::new(&config.tenant_limits())?);
    warn_about_days(env, &retention, &plan, &days, &mut report);
    let days = days.into_values().flatten().chain(plan.lost_packs.keys().copied()).collect();
    Box::pin(index_packs(env, config, store, retention, (days, lost), &plan, &mut report)).await?;
    if plan.is_member && plan.is_whole_cluster {
        let restored = if report.is_complete() {
            plan.days.clone()
        } else {
            RestoredDays { is_partial: true, ..RestoredDays::default() }
        };
        let restored = RestoredDays { last_day: last_day.map(|day| day.0), ..restored };
        RESTORED_DAYS.write(env, restored).await.context("record the restored days")?;
        CLUSTER_RESTORE.write(env, env.seed).await.context("record the restore of the cluster")?;
    }

    if !ends_warning {
        report
            .warnings
            .push("an earlier restore did not finish, so queries warn until a full restore has".to_owned());
        return Ok(report);
    }

    let is_complete = report.is_complete() && plan.scope.is_empty();
    let finish = move || {
        if !plan.latest.is_empty() {
            SEEN_BY_RESTORE.write_blocking(&dir, &plan.latest)?;
        }

        let before = Status::read(&dir);
        let mut status = before.clone();
        if is_complete {
            status.on_restored(&plan.chosen);
        }
        status.snapshot = plan.continues.or(status.snapshot);
        if status != before {
            status.write(&dir)?;
        }

        std::fs::remove_file(marker)?;
        durable::sync_dir(&dir)
    };
    env.exec.run(Lane::Disk, finish).await.context("finish the restore")?;
    Ok(report)
}

/// Returns whether the configured stores belong to another node, and records that.
async fn inherit_stores(env: &Env, config: &Config, store: &ChunkStore) -> Result<bool> {
    let mut stores = Vec::from_iter((!config.server.chunk_store.is_empty()).then(|| store.primary()));
    if let Some(cold) = store.cold() {
        stores.push(cold.available().await?);
    }
    Ok(!injected::is("ignores-store-owner") && inherit_if_used(env, &stores).await?)
}

/// Stops using the previous stores that are unreachable, because their loss is a common reason for a restore.
/// Returns a warning for each.
async fn skip_lost_stores(store: &ChunkStore) -> Vec<String> {
    let mut warnings = Vec::new();
    for tier in store.tiers() {
        let listing = async { tier.open().await?.folders("").await };
        if tier.role() != TierRole::Cold && listing.await.is_err() {
            tier.retire();
            warnings.push(format!(
                "the previous store `{}` is unreachable, so the restored days lack any packs that only it has",
                tier.name()
            ));
        }
    }

    warnings
}

/// Copies the packs that are missing or damaged on the node. Returns the keys of those that remain so.
///
/// `cold` is the cold store and the first day that is too young for it. Older packs go there whole, because each node would
/// cut another part from them, and cold packs are never split.
async fn restore_packs(
    env: &Env,
    config: &Config,
    (store, cold): (&ChunkStore, Option<(ChunkStore, Day)>),
    (place, erasure): (&ChunkStore, &Erasure),
    plan: &RestorePlan,
    share: Option<&TokenRangeSet>,
    report: &mut RestoreReport,
) -> Result<Vec<String>> {
    let name = format!("restore-{:x}", xxh3_64(plan.snapshots.concat().as_bytes()));
    let writer = Writer::new(env, store, &name).await;
    let mut cold_writer = None;
    if let Some((cold, _)) = &cold {
        cold_writer = Some(Writer::new(env, cold, &format!("{name}-cold")).await);
    }
    let is_cold = |key: &str| {
        cold.as_ref().zip(PackName::parse(key)).is_some_and(|((_, first), name)| name.day < *first)
    };

    let own = listing::sizes(store).await?;
    let mut trimmer = match share {
        Some(share) => Some(Trimmer::new(env, &config.disk, store, share, &own).await?),
        None => None,
    };
    let (mut lost, mut failures) = (Vec::new(), ReadFailures::default());
    for (key, lines) in &plan.packs {
        let object = pack_object(key);
        let remainder = Box::pin(erasure.apply(env, place, key)).await?;
        let (key, lines, source) = match &remainder {
            Remainder::All => (key, lines, Origin::Object(place, &object)),
            Remainder::Nothing => continue,
            Remainder::Part(key, path) => (key, &None, Origin::File(path)),
        };

        let is_present = own.contains_key(key);
        if is_present && check(env, Origin::Object(store, key), key).await.is_ok() {
            report.lines = report.lines.saturating_add(lines.unwrap_or(0));
            remainder.remove_file(env).await?;
            continue;
        }
        let writer = cold_writer.as_ref().filter(|_| !is_present && is_cold(key)).unwrap_or(&writer);
        let copied = writer.copy_pack(source, key, key, *lines).await?;
        remainder.remove_file(env).await?;
        failures.record(copied.as_ref().err())?;
        match copied {
            Ok(mut pack) => {
                if let Some(trimmer) = trimmer.as_mut().filter(|_| !is_present && !is_cold(key)) {
                    let trimmed = Box::pin(trimmer.trim(key)).await;
                    pack.lines =
                        trimmed.with_context(|| format!("trim the pack `{key}`"))?.unwrap_or(pack.lines);
                }
                report.lines = report.lines.saturating_add(pack.lines);
                *if is_present { &mut report.replaced } else { &mut report.copied } += 1;
            }
            Err(fault) => {
                let lines = lines.map_or_else(String::new, |lines| format!(" with {lines} lines"));
                let preposition = if matches!(fault, Fault::Damaged) { "in" } else { "from" };
                report.missing.push(format!("pack `{key}`{lines} {fault} {preposition} the backup"));
                lost.push(key.clone());
            }
        }
    }

    if let Some(lines @ 1..) = trimmer.map(|trimmer| trimmer.lines_without_room) {
        report.missing.push(format!(
            "this node has no room for its copies of {lines} lines, which other nodes may have; to restore them, free disk \
             space or raise the limits in `[disk]`, and run the restore again"
        ));
    }
    Ok(lost)
}

/// Warns about restored days that retention will delete, and about days that only earlier snapshots have.
fn warn_about_days(
    env: &Env,
    retention: &Retention,
    plan: &RestorePlan,
    days: &BTreeMap<&str, BTreeSet<Day>>,
    report: &mut RestoreReport,
) {
    let is_past = |tenant: &str, day: Day| retention.is_day_expired(tenant, day, env.clock.now());
    if let Some(last) = days.get(AUDIT_TENANT).into_iter().flatten().rfind(|day| is_past(AUDIT_TENANT, **day))
    {
        report.warnings.push(format!(
            "the audit records up to {last} are past their retention period, so the node will delete them; to keep \
             them, raise `audit.retention_period` and restore again"
        ));
    }
    let is_expired = |tenant: &str, day: Day| tenant != AUDIT_TENANT && is_past(tenant, day);
    let restored = days.iter().flat_map(|(tenant, days)| days.iter().map(move |day| (*tenant, *day)));
    let expired: BTreeSet<Day> =
        restored.filter(|(tenant, day)| is_expired(tenant, *day)).map(|(_, day)| day).collect();
    if let (Some(first), Some(last)) = (expired.first(), expired.last()) {
        report.warnings.push(format!(
            "the days from {first} to {last} are past the retention period, so the node will delete them; to keep them, \
             raise `limits.retention_period` and restore again"
        ));
    }
    let is_left_out = |(tenant, day): &&(String, Day)| {
        !is_expired(tenant, *day) && !days.get(tenant.as_str()).is_some_and(|days| days.contains(day))
    };
    let left_out: BTreeSet<Day> = plan.earlier_days.iter().filter(is_left_out).map(|(_, day)| *day).collect();
    if let (Some(first), Some(last)) = (left_out.first(), left_out.last()) {
        report.warnings.push(format!(
            "only earlier snapshots have packs for {} days from {first} to {last}; --all restores those too",
            left_out.len()
        ));
    }
}

/// Rebuilds the index of the restored days, and records the lost packs there so that queries warn about them.
async fn index_packs(
    env: &Env,
    config: &Config,
    store: &ChunkStore,
    retention: Arc<Retention>,
    (days, lost): (BTreeSet<Day>, Vec<String>),
    plan: &RestorePlan,
    report: &mut RestoreReport,
) -> Result<()> {
    let dir = env.data_dir.clone();
    let open = move || {
        anyhow::Ok((
            Index::open(&dir.join("index"), IndexOptions::default())?,
            Spool::open(&dir.join("spool"))?,
        ))
    };
    let (index, spool) = env.exec.run(Lane::Disk, open).await?;
    let (index, metrics) = (Arc::new(index), Metrics::new());
    let deletes =
        Deletes::open(env.clone(), Arc::new(config.tenant_limits()), retention.clone(), None).await?;
    let storage = Storage::new(env.clone(), index.clone(), store.clone(), spool, Arc::new(Everything));
    let (disk, workers) = (Arc::new(DiskGate::default()), Workers::new(metrics.clone()));
    let compactor = Compactor::over(storage, config, retention, Arc::new(deletes), disk, &workers, metrics);
    let mut revived = REVIVED_PACKS.read(env).await.ok().flatten().unwrap_or_default();
    let stored = Arc::new(BTreeSet::from_iter(listing::sizes(store).await?.into_keys()));
    let mut unrestored = Vec::new();

    // With their own disks or other snapshots, the other nodes may restore packs that this one does not.
    let keeps_tombstones = plan.is_member && plan.is_latest && !config.server.chunk_store.is_empty();
    let planned = plan.packs.keys().filter_map(|key| PackName::parse(key));
    let planned = Arc::new(BTreeSet::from_iter(planned.map(|name| PackId(name.content_hash))));

    for day in days {
        let current = index.clone();
        let tombstones =
            env.exec.run(Lane::Disk, move || current.day(day).ok()??.gone().ok()).await.unwrap_or_default();
        revived.extend(tombstones.iter().map(|(id, _)| (day.0, id.0)));

        let (old, new) = (index.clone(), index.clone());
        let before = match plan.is_member && !plan.is_whole_cluster {
            true => env.exec.run(Lane::Disk, move || DayBefore::read(&old, day)).await,
            false => None,
        };

        // A damaged index is a common reason for a restore, and must not prevent it.
        let former = index.clone();
        let stored = stored.clone();
        let mut lost_before = plan.lost_packs.get(&day).cloned().unwrap_or_default();
        lost_before.retain(|key| !plan.packs.contains_key(key));
        let share = plan.share.clone().unwrap_or_else(TokenRangeSet::all);
        let missing = env
            .exec
            .run(Lane::Disk, move || missing::find(&former, day, &stored, &share, lost_before))
            .await
            .unwrap_or_default();

        // The old index would ignore a restored pack that it remembers as expired or compacted.
        let unreadable = compactor.rebuild_day(day).await?.unreadable.into_iter();
        let unreadable = unreadable.filter(|(key, _)| lost.binary_search(key).is_err());
        report.missing.extend(unreadable.map(|(key, why)| format!("pack `{key}` cannot be indexed: {why}")));
        if !tombstones.is_empty() && !injected::is("evicts-for-copies") {
            Box::pin(replace_again(env, store, index.clone(), day, tombstones.clone())).await?;
        }
        if keeps_tombstones && !injected::is("restore-drops-tombstones") {
            let rebuilt = index.clone();
            let planned = planned.clone();
            let now = env.clock.now();
            env.exec
                .run(Lane::Disk, move || {
                    keep_tombstones(&*rebuilt.day_or_create(day)?, &tombstones, &planned, now)
                })
                .await?;
        }

        let rebuilt = index.clone();
        unrestored.extend(env.exec.run(Lane::Disk, move || missing::record(&rebuilt, day, missing)).await?);

        if let Some(before) = before
            && env.exec.run(Lane::Disk, move || before.has_revived_streams(&new, day)).await?
        {
            report.missing.push(format!(
                "the cluster has removed streams of {day}, and the other nodes will remove them again; to get them back, \
                 stop all nodes, run the restore with --whole-cluster on each, and only then start them"
            ));
        }
    }

    unrestored.retain(|key| lost.binary_search(key).is_err());
    if let Some(key) = unrestored.first() {
        report.warnings.push(format!(
            "the node has lost packs that are not in the backup, such as `{key}` ({} in all); queries of their days \
             warn until they are back",
            unrestored.len()
        ));
    }

    let measured = (env.clone(), store.clone(), config.disk.clone());
    let record = move || {
        for key in &lost {
            let Some(name) = PackName::parse(key) else { continue };
            index.day_or_create(name.day)?.note_lost(PackId(name.content_hash), key)?;
        }

        let (env, store, disk) = measured;
        let duplicate_bytes = retain_revived(&index, &mut revived)?;
        anyhow::Ok((revived, room::excess(&env, &index, &store, &disk)?.saturating_sub(duplicate_bytes)))
    };

    let (revived, excess) = env.exec.run(Lane::Disk, record).await?;

    if excess > 0 {
        report.warnings.push(format!(
            "the node is {excess} bytes above `disk.size_max` or `disk.retention_percent`, so it will evict its oldest days; \
             to keep them, raise that limit or free disk space before you start it"
        ));
    }
    if !revived.is_empty() {
        REVIVED_PACKS.write(env, revived).await.context("record the restored duplicates")?;
    }
    Ok(())
}
