//! Merges the state files of snapshots into those of a stopped node.
//!
//! A restore only adds. A rule group, search, dashboard or silence that the node has deleted comes back, and where both have
//! one, the newer version stays. A revoked site or host stays revoked.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result};
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::deletes;
use grapevine_ingest::deletes::request::{DeleteRequest, Name, Requests};
use grapevine_ruler::facts::{Facts, Key, What};
use grapevine_ruler::lww;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::durable;
use grapevine_storage::index::Day;

use super::erase::Erasure;
use super::plan::RestorePlan;
use super::state::{
    self, ALERTS, DASHBOARDS, DELETES, FILE_NAMES, FORMATS, HOSTS, PROFILES, RULES, RULES_FROM_FILES,
    SEARCHES, SIGHTINGS, SITES,
};
use super::status::RESTORE_ID_FILE;
use crate::metadata::dashboards::Revision;
use crate::metadata::formats::SavedFormat;
use crate::metadata::hosts::profile::ProfileRecord;
use crate::metadata::hosts::record::HostRecord;
use crate::metadata::hosts::sighting::{self, Sighting};
use crate::metadata::rules::alerts::KnownAlerts;
use crate::metadata::rules::file::FROM_DIRECTORY;
use crate::metadata::rules::kept::{self, Groups};
use crate::metadata::saved::sites::Registration;
use crate::metadata::saved::{self, Entries, Entry, Store};
use crate::metadata::{rules, searches};
use crate::packs::listing;

/// The folder in which a snapshot's files are placed, so that the node's own code can read them.
const UNPACKED: &str = "restore.tmp";

/// What the merge did.
#[derive(Debug, Default)]
pub(super) struct MergeReport {
    /// One line for each kind of state that was restored.
    pub(super) restored: Vec<String>,
    pub(super) missing: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The requests that must be applied to the packs of the backup, and to no others.
    pub(super) to_apply: Vec<DeleteRequest>,
}

/// The state of all chosen snapshots.
#[derive(Default)]
struct BackedUp {
    groups: Groups,
    groups_from_files: BTreeSet<kept::Name>,
    searches: searches::Known,
    dashboards: Entries<Revision>,
    formats: Entries<SavedFormat>,
    sites: Entries<Registration>,
    hosts: Entries<HostRecord>,
    profiles: Entries<ProfileRecord>,
    sightings: Vec<(saved::Name, Sighting)>,
    requests: Requests,
    /// For each request, the number of snapshots that were taken after matching lines were pushed again.
    with_new_lines: BTreeMap<Name, usize>,
    facts: Facts,
}

/// Merges the state. `days` are the tenants and days whose packs are about to be restored.
pub(super) async fn merge_state(
    env: &Env,
    node: (&Config, &ChunkStore),
    place: &ChunkStore,
    plan: &RestorePlan,
    days: &BTreeMap<&str, BTreeSet<Day>>,
) -> Result<MergeReport> {
    let (mut report, mut backed_up) = (MergeReport::default(), BackedUp::default());
    for snapshot in &plan.chosen {
        // The packs of every snapshot are restored, so the delete requests of every snapshot must be.
        let is_wanted = |name: &&str| *name == DELETES || plan.state_of.contains(&snapshot.id());
        for name in FILE_NAMES.into_iter().filter(is_wanted).filter(|name| snapshot.state.contains_key(*name))
        {
            let added = match state::read_from_backup(place, snapshot, name).await {
                Ok(content) => backed_up.add(env, name, content).await,
                Err(error) => Err(error),
            };
            if let Err(error) = added {
                report
                    .missing
                    .push(format!("`{name}` of snapshot {} was not restored: {error:#}", snapshot.id()));
            }
        }
    }
    let BackedUp {
        groups,
        groups_from_files,
        searches,
        dashboards,
        formats,
        sites,
        hosts,
        profiles,
        sightings,
        requests,
        with_new_lines,
        facts,
    } = backed_up;
    Box::pin(merge_requests(env, node, requests, &with_new_lines, plan, days, &mut report))
        .await
        .context("restore the delete requests")?;
    merge_groups(env, groups, groups_from_files, &mut report).await.context("restore the rule groups")?;
    merge_saved(env, SEARCHES, searches, &mut report).await.context("restore the saved searches")?;
    merge_saved(env, DASHBOARDS, dashboards, &mut report).await.context("restore the dashboards")?;
    merge_saved(env, FORMATS, formats, &mut report).await.context("restore the log formats")?;
    merge_sites(env, &sites, &mut report).await.context("restore the sites")?;
    merge_hosts(env, &hosts, &profiles, &mut report).await.context("restore the hosts")?;
    merge_sightings(env, sightings, plan, &mut report).await.context("restore the list of hosts")?;
    merge_alerts(env, &facts, &mut report).await.context("restore the silences")?;
    Ok(report)
}

impl BackedUp {
    async fn add(&mut self, env: &Env, name: &'static str, content: bytes::Bytes) -> Result<()> {
        let unpacked = Env { data_dir: env.data_dir.join(UNPACKED), ..env.clone() };
        let (folder, path) = (unpacked.data_dir.clone(), unpacked.data_dir.join(name));
        let write = {
            let (folder, path) = (folder.clone(), path.clone());
            move || {
                // An interrupted restore may have left files there.
                let _ = fs::remove_dir_all(&folder);
                fs::create_dir(&folder).and_then(|()| fs::write(path, content))
            }
        };
        env.exec.run(Lane::Disk, write).await?;
        let added = self.read(&unpacked, name, path).await;
        env.exec.run(Lane::Disk, move || fs::remove_dir_all(folder)).await?;
        added
    }

    async fn read(&mut self, env: &Env, name: &str, path: std::path::PathBuf) -> Result<()> {
        match name {
            RULES => {
                let groups = env.exec.run(Lane::Disk, move || rules::file::read(&path)).await?;
                lww::merge(&mut self.groups, groups);
            }
            RULES_FROM_FILES => {
                self.groups_from_files.extend(FROM_DIRECTORY.read(env).await?.unwrap_or_default())
            }
            SEARCHES => read_saved(env, &mut self.searches).await?,
            DASHBOARDS => read_saved(env, &mut self.dashboards).await?,
            FORMATS => read_saved(env, &mut self.formats).await?,
            SITES => read_saved(env, &mut self.sites).await?,
            HOSTS => read_saved(env, &mut self.hosts).await?,
            PROFILES => read_saved(env, &mut self.profiles).await?,
            SIGHTINGS => self.sightings.extend(sighting::FILE.read(env).await?.unwrap_or_default()),
            DELETES => {
                let requests = env.exec.run(Lane::Disk, move || deletes::file::read(&path, "")).await?;
                for request in requests.values().filter(|request| request.has_new_lines()) {
                    *self.with_new_lines.entry(request.name()).or_default() += 1;
                }
                self.requests = deletes::request::merge(std::mem::take(&mut self.requests), requests);
            }
            _ => {
                let facts = KnownAlerts::open(env.clone()).await.look(Facts::clone);
                self.facts.learn(facts.iter().map(|(key, fact)| (key.clone(), fact.clone())));
            }
        }
        Ok(())
    }
}

async fn read_saved<E: Entry>(env: &Env, all: &mut Entries<E>) -> Result<()> {
    let entries = Store::<E>::open(env.clone()).await?.known();
    E::merge(all, (*entries).clone());
    Ok(())
}

/// Moves a state file that cannot be read out of the way, so that the one from the backup can replace it.
async fn set_aside(env: &Env, name: &str, error: anyhow::Error, report: &mut MergeReport) -> Result<()> {
    let (path, aside) = (env.data_dir.join(name), env.data_dir.join(format!("{name}.before-restore")));
    report.missing.push(format!(
        "the node's `{name}` could not be read and was moved to `{}`, so changes since the backup are missing: {error:#}",
        aside.display()
    ));
    Ok(env.exec.run(Lane::Disk, move || fs::rename(path, aside)).await?)
}

/// Restored packs may be older than a request that was already processed, so such a request is processed again. If it
/// has new lines to spare, it is applied to the restored packs instead, or held if those are from both times.
async fn merge_requests(
    env: &Env,
    node: (&Config, &ChunkStore),
    backed_up: Requests,
    with_new_lines: &BTreeMap<Name, usize>,
    plan: &RestorePlan,
    days: &BTreeMap<&str, BTreeSet<Day>>,
    report: &mut MergeReport,
) -> Result<()> {
    let path = env.data_dir.join(DELETES);
    let from = path.clone();
    let own = match env.exec.run(Lane::Disk, move || deletes::file::read(&from, "")).await {
        Ok(own) => own,
        Err(error) => set_aside(env, DELETES, error, report).await.map(|()| Requests::new())?,
    };
    let added = backed_up
        .values()
        .filter(|request| !request.is_cancelled() && !own.contains_key(&request.name()))
        .count();
    let mut merged = deletes::request::merge(own.clone(), backed_up);
    // The other nodes of a running cluster know what has happened since the snapshot.
    if !plan.is_member || plan.is_whole_cluster {
        let unknown = merged.values_mut().filter(|request| !own.contains_key(&request.name())).collect();
        hold_for_later_lines(env, node, plan, unknown, report).await?;
    }

    // A snapshot whose requests cannot be read may be from either time.
    let is_dated = !plan.has_all_snapshots && report.missing.is_empty();
    for request in merged.values_mut() {
        let covered = Day::of(request.start)..=Day::of(request.end);
        let is_covered = days
            .get(request.tenant.as_str())
            .is_some_and(|days| days.iter().any(|day| covered.contains(day)));
        let newer = with_new_lines.get(&request.name()).copied().unwrap_or(0);
        let is_decided = request.has_new_lines() && is_dated && [0, plan.chosen.len()].contains(&newer);

        if is_covered && is_decided && newer == 0 && request.was_finished() {
            report.to_apply.push(request.clone());
        }
        request.on_restore(!is_covered || is_decided, env.clock.now());
    }
    report.count(added, "delete requests");
    if merged != own {
        env.exec.run(Lane::Disk, move || deletes::file::write(&path, &merged)).await?;
    }
    Ok(())
}

/// Holds the requests that match lines in packs which the store has and the snapshot does not. Those lines may have been pushed
/// after the request was processed, and only the lost data directory recorded that.
async fn hold_for_later_lines(
    env: &Env,
    (config, store): (&Config, &ChunkStore),
    plan: &RestorePlan,
    mut requests: Vec<&mut DeleteRequest>,
    report: &mut MergeReport,
) -> Result<()> {
    requests.retain(|request| !request.is_cancelled() && !request.has_new_lines());
    if requests.is_empty() {
        return Ok(());
    }

    let later: Vec<String> =
        listing::sizes(store).await?.into_keys().filter(|key| !plan.packs.contains_key(key)).collect();
    for request in requests {
        if Erasure::new(config, std::slice::from_ref(request))?.matches_any(env, store, &later).await? {
            request.on_later_lines(env.clock.now());
            report.warnings.push(format!(
                "the delete request `{}` is held, because it matches lines in packs that are not in the snapshot; \
                 `grapevine doctor` says how to go on",
                request.id
            ));
        }
    }
    Ok(())
}

async fn merge_groups(
    env: &Env,
    backed_up: Groups,
    from_files: BTreeSet<kept::Name>,
    report: &mut MergeReport,
) -> Result<()> {
    let from = env.data_dir.join(RULES);
    let mut own = match env.exec.run(Lane::Disk, move || rules::file::read(&from)).await {
        Ok(own) => own,
        Err(error) => set_aside(env, RULES, error, report).await.map(|()| Groups::new())?,
    };
    let mut restored = BTreeSet::new();
    for (name, entry) in backed_up.into_iter().filter(|(_, entry)| entry.group.is_some()) {
        let current = own.get(&name).map(|current| (current.at, current.group.as_ref()));
        match decide(current, (entry.at, entry.group.as_ref())) {
            Decision::Restore { at } => {
                own.insert(name.clone(), kept::Kept { at, ..entry });
                restored.insert(name);
            }
            Decision::KeepNewer => {
                report.kept_newer("rule group", &format!("{}/{}", name.namespace, name.group))
            }
            Decision::Same => {}
        }
    }
    report.count(restored.len(), "rule groups");
    if restored.is_empty() {
        return Ok(());
    }
    rules::file::FILE.write(env, own).await?;
    if !restored.is_disjoint(&from_files) {
        let mut names = FROM_DIRECTORY.read(env).await.ok().flatten().unwrap_or_default();
        names.extend(restored.intersection(&from_files).cloned());
        FROM_DIRECTORY.write(env, names).await?;
    }
    Ok(())
}

async fn open_saved<E: Entry>(env: &Env, file: &str, report: &mut MergeReport) -> Result<Store<E>> {
    match Store::open(env.clone()).await {
        Ok(store) => Ok(store),
        Err(error) => {
            set_aside(env, file, error, report).await?;
            Store::open(env.clone()).await
        }
    }
}

/// Merges sites as replication does, so that a restore does not undo a revocation that the node knows of.
async fn merge_sites(env: &Env, backed_up: &Entries<Registration>, report: &mut MergeReport) -> Result<()> {
    let store = open_saved::<Registration>(env, SITES, report).await?;
    let restored = lww::delta(backed_up, store.known().iter());
    report.count(restored.len(), Registration::PLURAL);
    let admitted = restored.iter().filter(|(_, site)| !site.is_revoked).count();
    report.warnings.extend((admitted > 0).then(|| {
        format!(
            "the tokens of {admitted} sites are valid as in the snapshot; repeat any later `grapevine site \
             revoke` or `site invite --replace`"
        )
    }));
    if !backed_up.is_empty() || !store.known().is_empty() {
        let (path, id) = (env.data_dir.join(RESTORE_ID_FILE), env.seed.to_le_bytes());
        env.exec.run(Lane::Disk, move || durable::replace(&path, &id)).await?;
    }
    Ok(store.learn(restored).await?)
}

/// Merges hosts as replication does.
async fn merge_hosts(
    env: &Env,
    records: &Entries<HostRecord>,
    profiles: &Entries<ProfileRecord>,
    report: &mut MergeReport,
) -> Result<()> {
    let store = open_saved::<HostRecord>(env, HOSTS, report).await?;
    let restored = lww::delta(records, store.known().iter());
    if restored.iter().any(|(_, record)| record.credential().is_some()) {
        report.warnings.push(
            "the credentials of hosts are valid as in the snapshot; repeat any later `grapevine host revoke` or \
             `grapevine agent join`"
                .to_owned(),
        );
    }
    store.learn(restored).await?;

    if !profiles.is_empty() {
        let store = open_saved::<ProfileRecord>(env, PROFILES, report).await?;
        store.learn(lww::delta(profiles, store.known().iter())).await?;
    }
    Ok(())
}

/// Merges the sightings, and marks the hosts of which nothing is left from after the backup.
async fn merge_sightings(
    env: &Env,
    sightings: Vec<(saved::Name, Sighting)>,
    plan: &RestorePlan,
    report: &mut MergeReport,
) -> Result<()> {
    if sightings.is_empty() {
        return Ok(());
    }

    let mut backed_up: Entries<Sighting> = Entries::new();
    for (host, seen) in sightings {
        backed_up.entry(host).or_default().merge(seen);
    }

    // The other nodes of a running cluster have the later lines.
    let is_replicated = plan.is_member && !plan.is_whole_cluster;
    let backed_up_at = plan.chosen.iter().map(|snapshot| snapshot.time).max().filter(|_| !is_replicated);
    let own = sighting::FILE.read(env).await.ok().flatten().unwrap_or_default();
    let mut all: Entries<Sighting> = own.into_iter().collect();
    let before = all.len();
    for (host, mut seen) in backed_up {
        if let Some(time) = backed_up_at.filter(|_| !all.contains_key(&host)) {
            seen.mark_restored(time, env.clock.now() / grapevine_ruler::SECOND);
        }
        all.entry(host).or_default().merge(seen);
    }

    report.count(all.len() - before, "hosts");
    Ok(sighting::FILE.write(env, Vec::from_iter(all)).await?)
}

async fn merge_saved<E: Entry>(
    env: &Env,
    file: &str,
    backed_up: Entries<E>,
    report: &mut MergeReport,
) -> Result<()> {
    let store = open_saved::<E>(env, file, report).await?;
    let (own, mut restored) = (store.known(), Vec::new());
    for (name, entry) in backed_up.into_iter().filter(|(_, entry)| entry.content().is_some()) {
        let current = own.get(&name).map(|current| (current.time(), current.content()));
        match decide(current, (entry.time(), entry.content())) {
            Decision::Restore { at } => restored.push((name, entry.with_time(at))),
            Decision::KeepNewer => report.kept_newer(E::SINGULAR, &name.name),
            Decision::Same => {}
        }
    }
    let count = restored.len();
    match store.learn(restored).await {
        Ok(()) => report.count(count, E::PLURAL),
        Err(error) => report.missing.push(format!("{count} {} were not restored: {error}", E::PLURAL)),
    }
    Ok(())
}

async fn merge_alerts(env: &Env, backed_up: &Facts, report: &mut MergeReport) -> Result<()> {
    let (alerts, now) = (KnownAlerts::open(env.clone()).await, env.clock.now());
    let (own, mut restored, mut silences) = (alerts.look(Facts::clone), Vec::new(), 0);
    // A silence is deleted by ending it.
    let active = |what: &What| match what {
        What::Silence(silence) if silence.ends_at > now => Some(silence.clone()),
        _ => None,
    };
    for (key, fact) in backed_up.iter() {
        let (Key::Silence { id, .. }, Some(silence)) = (key, active(&fact.what)) else {
            restored.push((key.clone(), fact.clone()));
            continue;
        };
        let current = own.get(key).map(|current| (current.at, active(&current.what)));
        match decide(current, (fact.at, Some(silence))) {
            Decision::Restore { at } => {
                restored.push((key.clone(), grapevine_ruler::facts::Fact { at, ..fact.clone() }));
                silences += 1;
            }
            Decision::KeepNewer => report.kept_newer("silence", id),
            Decision::Same => {}
        }
    }
    alerts.learn(restored)?;
    alerts.save().await.with_context(|| format!("write `{ALERTS}`"))?;
    report.count(silences, "silences");
    Ok(())
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    /// The backup's value is stored with this timestamp, which also beats the tombstones of other nodes.
    Restore {
        at: i64,
    },
    KeepNewer,
    Same,
}

/// Compares the node's entry with the backup's. Each is a timestamp and a value, which is `None` if it was deleted.
fn decide<T: PartialEq>(own: Option<(i64, Option<T>)>, backed_up: (i64, Option<T>)) -> Decision {
    match own {
        None => Decision::Restore { at: backed_up.0 },
        Some((_, value)) if value == backed_up.1 => Decision::Same,
        Some((at, Some(_))) if at >= backed_up.0 => Decision::KeepNewer,
        Some((at, _)) => Decision::Restore { at: backed_up.0.max(at.saturating_add(1)) },
    }
}

impl MergeReport {
    fn count(&mut self, count: usize, kind: &str) {
        if count > 0 {
            self.restored.push(format!("{kind}: {count}"));
        }
    }

    fn kept_newer(&mut self, kind: &str, name: &str) {
        self.warnings.push(format!(
            "the node has a newer version of the {kind} {name:?}, which was kept; to get the version in the backup, delete \
             it and restore again"
        ));
    }
}
