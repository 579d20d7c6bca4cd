//! Keeps a node's record current, and applies the records of the other nodes, so that the cluster follows one policy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::limits::retention::RetentionSettings;
use grapevine_base::disk::Gate;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::SettingLabel;
use grapevine_base::telemetry::problems::Problem;
use grapevine_cluster::Cluster;
use grapevine_gossip::membership::State;
use grapevine_querier::gaps::{Cause, Gap, Scope};
use grapevine_storage::chunk_store::TierRole;
use grapevine_storage::index::TimeRange;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Node;
use crate::compactor::disk_eviction::{ClusterEviction, days_with_logs};
use crate::metadata::nodes::absences::{Absences, Presence};
use crate::metadata::nodes::holding::Holding;
use crate::metadata::nodes::members::Members;
use crate::metadata::nodes::{EVICTED_DAYS, KNOWN_LOSSES, LOST_DAYS, NodeRecord, NodeSettings};
use crate::replication::rebalance::Rebalancer;
use crate::replication::records::NodeRecords;

/// How often the node checks whether its record has changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the days and the members are listed without a sign of change.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
const DIFFERING_SETTING: &str = "differing_setting";
const MISSING_RECEIVERS: &str = "missing_receivers";
const MISSING_COPIES: &str = "missing_copies";
const MAKE_ROOM: &str = "grapevine capacity # then start absent nodes, add one, or free disk space";
const ACKNOWLEDGE: &str = "sudo grapevine restore --whole-cluster BACKUP # stop all nodes, and run it on each; without a \
                           backup, or afterwards: grapevine damage acknowledge";
const KEEP_MORE: &str = "grapevine capacity # to keep more days, add disk space";

impl Node {
    /// Runs until it is dropped. It returns at once on a standalone node.
    pub(super) async fn follow_cluster_policy(self: Arc<Self>) {
        let Some((records, cluster)) = self.records.as_deref().zip(self.cluster.as_deref()) else { return };
        // The stored records may be outdated until they have been exchanged once.
        let is_synced = watch::Sender::new(false);
        let sync = async {
            let mut views = cluster.watch();
            while cluster.waiting().is_some() || !records.placements().knows_others() {
                let _ = timeout(CHECK_INTERVAL, views.changed()).await;
            }
            records.sync().await;
            is_synced.send_replace(true);
        };
        tokio::join!(
            Box::pin(sync),
            Box::pin(records.keep_saving()),
            Box::pin(self.publish_record(records, cluster, &is_synced)),
            Box::pin(self.apply_records(records, cluster, is_synced.subscribe())),
        );
    }

    /// Waits until the node knows what the other nodes of its site let the hub read.
    pub(super) async fn await_site_access(&self) {
        let Some((records, cluster)) = self.records.as_deref().zip(self.cluster.as_deref()) else { return };
        let mut members = records.placements().members.subscribe();
        // A member that has never been reachable must not keep the site offline, so any other record is enough.
        let _ = members.wait_for(|members| members.is_complete || members.records.len() > 1).await.map(drop);
        self.apply_site_access(&records.placements().members(), cluster);
    }

    fn apply_site_access(&self, members: &Members, cluster: &Cluster) {
        let others = members.of_others(cluster.me(), |record| &record.settings.site_access);
        self.uplink.set_others(others.into_iter().flatten().collect());
    }

    async fn publish_record(
        &self,
        records: &NodeRecords,
        cluster: &Cluster,
        is_synced: &watch::Sender<bool>,
    ) {
        let mut config = self.in_effect();
        let mut settings = NodeSettings::new(&config);
        let mut views = cluster.watch();
        let mut listing = DayListing::default();
        let mut has_adopted = false;
        let placements = records.placements();
        let last_run = records.published_at(cluster.me()).unwrap_or_else(|| self.env.clock.now());
        let mut absences = Absences::new(last_run, Instant::now());
        records.refresh();

        loop {
            if !Arc::ptr_eq(&config, &self.in_effect()) {
                config = self.in_effect();
                settings = NodeSettings::new(&config);
            }

            let is_synced = *is_synced.borrow();
            let has_own_packs = cluster.has_own_store()
                || self.store.tiers().iter().any(|tier| tier.role() == TierRole::PreviousOwn);
            if is_synced && has_own_packs {
                listing.update(self).await;
            }

            let state = cluster.view().peer(cluster.me()).map(|me| me.profile.state);
            let is_leaving = state > Some(State::Active);
            let placement = placements.now();
            let has_all_ranges = placements.is_synced(&placement);
            let is_restored = is_synced && has_all_ranges && placements.is_up_to_date();
            let members = placements.members();
            if is_restored && members.unconfirmed.is_empty() && !has_adopted {
                has_adopted = true;
                Box::pin(records.adopt_forgotten(&members)).await;
            }

            let seen =
                Presence { absent: cluster.absent(), forgotten: cluster.forgotten(), members: &members };
            let absent_since = absences.update(&seen, Instant::now(), self.env.clock.now());

            let event = |holding: &mut Holding| {
                if is_synced && (is_leaving || !has_own_packs) {
                    holding.on_listed(BTreeSet::new());
                } else if let Some(days) = &listing.days {
                    holding.on_listed(days.keys().copied().collect());
                }
                if is_restored && let Some(published) = members.records.get(cluster.me()) {
                    holding.on_synced(&members, &published.lost_days);
                }
            };
            let update = |record: &mut NodeRecord| {
                record.settings = settings.clone();
                record.is_full = self.disk.closed().is_some();
                record.needs_room = self.rebalancer.as_ref().is_some_and(Rebalancer::needs_room);
                self.ruler.describe(record);
                record.stores = self.mover.describe();
                record.roster = cluster.roster().iter().map(ToString::to_string).collect();
                record.awaited = placements.late_nodes().iter().map(ToString::to_string).collect();
                record.set_forgotten(&members.forgotten, self.env.clock.now());
                record.absent_since.clone_from(&absent_since);
                record.has_left = state == Some(State::Left);
                record.has_shared_store = !cluster.has_own_store();
                record.is_syncing = has_own_packs && !has_all_ranges;

                if let Some((backed_up, days)) = record.backed_up_lines.as_mut().zip(listing.days.as_ref()) {
                    backed_up.retain(|day, lines| {
                        record.lost_days.contains(day) || days.get(day) <= Some(&*lines)
                    });
                }
                if is_synced && has_own_packs && has_all_ranges && !placement.kept().is_empty() {
                    records.describe_ranges(record, &members, &placement);
                }
            };

            if let Err(error) = records.publish(event, update).await {
                tracing::warn!(error = format!("{error:#}"), "failed to publish the node's record; retrying");
                sleep(LIST_INTERVAL).await;
            }
            let _ = timeout(CHECK_INTERVAL, views.changed()).await;
        }
    }

    async fn apply_records(
        &self,
        records: &NodeRecords,
        cluster: &Cluster,
        mut is_synced: watch::Receiver<bool>,
    ) {
        let (mut views, mut stored) = (cluster.watch(), records.store.subscribe());
        let mut applied: Option<Vec<RetentionSettings>> = None;
        let mut shared_evictions = BTreeSet::new();
        let mut saved_losses = KNOWN_LOSSES.read(&self.env).await.ok().map(Option::unwrap_or_default);
        loop {
            records.refresh();
            if *is_synced.borrow() {
                Box::pin(records.dismiss_departed()).await;
            }

            let members = records.placements().members();
            let marked = members.records.values().flat_map(|record| record.stores.marked.clone()).collect();
            Box::pin(self.compactor.expiry().storage.adopt_stamps(marked)).await;

            let retention = match members.is_complete && *is_synced.borrow_and_update() {
                _ if injected::is("follows-own-retention") => Vec::new(),
                true => members.of_others(cluster.me(), |record| &record.settings.retention),
                false => vec![RetentionSettings::default()],
            };
            if applied.as_ref() != Some(&retention) {
                self.compactor.expiry().set_others(applied.insert(retention));
            }
            let evictions = records.shared_evictions();
            if std::mem::replace(&mut shared_evictions, evictions) != shared_evictions {
                self.compactor.wake_eviction();
            }
            self.apply_site_access(&members, cluster);
            self.mover.guard_chunk_store(&members);
            self.report_differences(&members);
            self.report_missing_receivers(&members);
            self.report_gaps(&records.placements().gaps(&Scope::of(TimeRange::ALL)), &members, cluster);

            let losses = records.known_losses();
            if saved_losses.as_ref() != Some(&losses)
                && KNOWN_LOSSES.write(&self.env, losses.clone()).await.is_ok()
            {
                saved_losses = Some(losses);
            }
            tokio::select! {
                biased;
                _ = stored.changed() => {}
                _ = views.changed() => {}
                _ = is_synced.changed() => {}
                () = sleep(LIST_INTERVAL) => {}
            }
        }
    }

    fn report_differences(&self, members: &Members) {
        self.metrics.differing_settings.clear();
        let problems = members.differences().into_iter().map(|(setting, nodes)| {
            let label = SettingLabel { setting: setting.to_owned(), nodes: nodes.join(",") };
            self.metrics.differing_settings.get_or_create(&label).set(1);
            let description = format!("`{setting}` on `{}` differs from the other nodes", nodes.join("`, `"));
            (
                label.setting,
                Problem {
                    description,
                    fix: format!("grapevine config # on each node; give all the same {setting}; for a limit, the highest"),
                },
            )
        });
        self.metrics.problems.replace(DIFFERING_SETTING, problems);
    }

    fn report_missing_receivers(&self, members: &Members) {
        let nodes = members.without_receivers();
        let description = (!nodes.is_empty()).then(|| {
            format!(
                "there are no receivers on `{}`, although other nodes have some in `rules.receivers`",
                nodes.join("`, `")
            )
        });
        let fix =
            "grapevine alert test # on each node, after copying the receivers file and its secrets there";

        self.metrics.problems.set(MISSING_RECEIVERS, description, fix);
    }

    /// Reports the gaps that a command on this node can end.
    fn report_gaps(&self, gaps: &[Gap], members: &Members, cluster: &Cluster) {
        let own = members.records.get(cluster.me());
        let awaits_restores = own.is_some_and(|own| !own.awaited_restores.is_empty());
        let lacks_days = !members.departed.is_empty()
            || own.is_some_and(|own| {
                !own.lost_days.is_empty()
                    || own.evicted_days != own.acknowledged_days
                    || members.returned_days(own).count() > 0
            });

        let mut problems =
            BTreeMap::from([MISSING_COPIES, LOST_DAYS, EVICTED_DAYS].map(|kind| (kind, Vec::new())));
        for gap in gaps {
            let (kind, subject, fix) = match gap.cause {
                Cause::NoRoom if gap.is_on(cluster.me()) => (MISSING_COPIES, "", MAKE_ROOM),
                Cause::LostDisks if lacks_days => (LOST_DAYS, "lost_disks", ACKNOWLEDGE),
                Cause::UnrestoredNodes if awaits_restores => (LOST_DAYS, "unrestored_nodes", ACKNOWLEDGE),
                Cause::Evicted if lacks_days && gap.node.is_none() => (EVICTED_DAYS, "", KEEP_MORE),
                _ => continue,
            };
            let problem = Problem { description: gap.to_string(), fix: fix.to_owned() };
            problems.entry(kind).or_default().push((subject.to_owned(), problem));
        }

        // Eviction reports another subject of this kind.
        let evicted = problems.remove(EVICTED_DAYS).and_then(|mut found| found.pop());
        self.metrics.problems.set(EVICTED_DAYS, evicted.map(|(_, problem)| problem.description), KEEP_MORE);

        for (kind, problems) in problems {
            self.metrics.problems.replace(kind, problems.into_iter());
        }
    }
}

/// The days that a node stores.
#[derive(Default)]
struct DayListing {
    /// Each with the number of its lines.
    days: Option<BTreeMap<i32, u64>>,
    /// The counters of added and removed data at the last listing, and when the next one is due.
    listed: Option<([u64; 3], Instant)>,
}

impl DayListing {
    async fn update(&mut self, node: &Node) {
        let (metrics, index) = (&node.metrics, node.index.clone());
        let counters = [metrics.packs_written.get(), metrics.fetched_bytes.get(), metrics.days_dropped.get()];
        // A counter can change shortly before the index does, so the listing is repeated once.
        let has_changed = self.listed.is_none_or(|(before, _)| before != counters);
        if has_changed || self.listed.is_some_and(|(_, due)| Instant::now() >= due) {
            self.listed =
                Some((counters, Instant::now() + if has_changed { CHECK_INTERVAL } else { LIST_INTERVAL }));
            // An unreadable index is reported and rebuilt elsewhere.
            self.days = node.env.exec.run(Lane::Disk, move || days_with_logs(&index)).await.ok();
        }
    }
}
