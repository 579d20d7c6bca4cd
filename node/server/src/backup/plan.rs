//! Chooses what a restore brings back. Nothing is written, so the node may still be running.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Result, bail, ensure};
use grapevine_base::clock::rfc3339;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::node_state;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::Day;

use super::catalog::{Catalog, Entry, snapshots};
use super::destinations::LastSnapshot;
use super::history::{before_loss, named_holds, with_lost_lines};
use super::manifest::{Manifest, PACKS, Snapshot, pack_key};
use super::source::recorded_ranges;
use crate::metadata::nodes::restored::RestoredDays;

/// A node's snapshot does not count toward the coverage of a cluster if it is this much older than the newest one.
const COVERAGE_SECONDS: i64 = 2 * 86_400;

/// Which snapshots to restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum At {
    /// The latest snapshot of every node.
    #[default]
    Latest,
    /// The last snapshot of every node up to this time, in seconds since 1970.
    Time(i64),
    /// One snapshot.
    Snapshot {
        /// The node's name, which may be left out if the backup holds only one node.
        node: Option<String>,
        /// The snapshot's number.
        number: u64,
    },
    /// Every pack in the backup, with the state of the latest snapshots and of those before a suspected loss.
    All,
}

/// What to restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Which snapshots.
    pub at: At,
    /// The node or host whose rules, silences and searches are restored. By default those of all nodes are merged.
    pub node: Option<String>,
}

/// What a restore will bring back.
#[derive(Clone, Debug, Default)]
pub struct RestorePlan {
    /// The names of the chosen snapshots.
    pub snapshots: Vec<String>,
    /// One description for each chosen snapshot that is much smaller than an earlier one.
    pub shrinkage: Vec<String>,
    pub(super) chosen: Vec<Snapshot>,
    /// The snapshots among them whose rules, silences and searches are wanted.
    pub(super) state_of: BTreeSet<String>,
    /// The packs, with the number of their lines where it is known.
    pub(super) packs: BTreeMap<String, Option<u64>>,
    /// The keys of the packs that could not be backed up, by day.
    pub(super) lost_packs: BTreeMap<Day, BTreeSet<String>>,
    /// What the chosen snapshots do not hold.
    pub(super) missing: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The tenants and days of which only earlier snapshots have packs.
    pub(super) earlier_days: BTreeSet<(String, Day)>,
    /// The name and the latest time of the snapshots that the restored node continues.
    pub(super) continues: Option<(String, i64)>,
    /// The latest snapshot of every node, unless the restore is limited to a tenant or some days.
    pub(super) latest: Vec<LastSnapshot>,
    /// The token ranges of the restored node, if it stores only part of its cluster's streams.
    pub(super) share: Option<TokenRangeSet>,
    /// What the snapshots of cluster nodes hold of each day.
    pub(super) days: RestoredDays,
    /// Whether the snapshots are the latest of all nodes, as they are by default.
    pub(super) is_latest: bool,
    /// Whether it also has the packs of snapshots that were not chosen.
    pub(super) has_all_snapshots: bool,
    /// Describes the tenant and the days to which the restore is limited. It is empty for a full restore.
    pub(super) scope: String,
    /// Whether the restored node belongs to a cluster.
    pub(super) is_member: bool,
    /// Whether all nodes of that cluster are stopped and restored together.
    pub(super) is_whole_cluster: bool,
}

/// Reads a backup and chooses the snapshots.
///
/// # Errors
/// The backup cannot be read, or holds no such snapshot.
#[compile_once]
pub async fn plan_restore(env: &Env, place: &ChunkStore, options: &RestoreOptions) -> Result<RestorePlan> {
    let catalog = Catalog::read(place).await?;
    let mut plan = RestorePlan { is_latest: options.at == At::Latest, ..RestorePlan::default() };
    if options.at == At::All {
        plan.has_all_snapshots = true;
        let objects = place.list(PACKS).await?;
        plan.packs
            .extend(objects.iter().filter_map(|object| Some((pack_key(&object.key)?.to_owned(), None))));
        plan.packs.extend(catalog.packs.iter().map(|(key, pack)| (key.clone(), Some(pack.lines))));
    }
    ensure!(!catalog.is_empty() || !plan.packs.is_empty(), "it contains no snapshots");
    if let At::Snapshot { node: None, number } = &options.at
        && let [first, _, ..] = Vec::from_iter(catalog.nodes.keys())[..]
    {
        bail!("it contains snapshots of several nodes; select one, as in --at {first}/{number}");
    }
    for (node, entries) in &catalog.nodes {
        let Some(position) = choose(node, entries, &options.at) else {
            if matches!(options.at, At::Time(_)) {
                plan.warnings
                    .push(format!("node `{node}` has no snapshot up to that time, and was left out"));
            }
            continue;
        };
        Box::pin(plan.add(place, &entries[..=position], &options.at)).await?;
    }
    for unusable in &catalog.unusable {
        let chosen =
            plan.chosen.iter().filter(|snapshot| snapshot.node == unusable.node && !snapshot.is_imported);
        let is_newer = chosen.map(|snapshot| snapshot.number).max() <= Some(unusable.number);
        match &options.at {
            At::Latest | At::All if is_newer => plan.missing.push(unusable.to_string()),
            At::Time(_) if is_newer => plan.warnings.push(unusable.to_string()),
            _ => {}
        }
    }
    if plan.chosen.is_empty() && plan.packs.is_empty() {
        bail!(
            "it contains no usable snapshot that matches; `grapevine backup list` shows the snapshots, \
             and --all restores every pack"
        );
    }

    let is_wanted = |snapshot: &&Snapshot| {
        options.node.as_ref().is_none_or(|name| [&snapshot.node, &snapshot.host].contains(&name))
    };
    plan.state_of = plan.chosen.iter().filter(is_wanted).map(Snapshot::id).collect();
    if let Some(name) = options.node.as_ref().filter(|_| plan.state_of.is_empty()) {
        bail!("--node {name} matches none of the snapshots {}", plan.snapshots.join(", "));
    }
    plan.snapshots = plan.chosen.iter().map(Snapshot::id).collect();
    let latest = catalog.nodes.values().filter_map(|entries| entries.last());
    plan.latest = latest.map(|entry| LastSnapshot::of(&entry.snapshot)).collect();
    if let [first, ..] = &plan.chosen[..]
        && plan.chosen.iter().all(|snapshot| snapshot.node == first.node && snapshot.cluster.is_none())
    {
        plan.continues =
            catalog.of(&first.node).last().map(|entry| (first.node.clone(), entry.snapshot.time));
    }
    // A node that is still in its cluster only needs its own part.
    let dir = env.data_dir.clone();
    let is_member =
        env.exec.run(Lane::Disk, move || node_state::key(&dir).is_ok_and(|key| key.is_some())).await;
    plan.is_member = is_member;
    plan.share = recorded_ranges(env).await.filter(|share| is_member && !share.is_all());
    let wanted = plan.share.clone().unwrap_or_else(TokenRangeSet::all);
    plan.missing.extend(coverage_gap(&plan.chosen, &wanted, is_member));
    Ok(plan)
}

/// The position of the snapshot of one node that is to be restored.
fn choose(node: &str, entries: &[Entry], at: &At) -> Option<usize> {
    let all = entries.iter().map(|entry| &entry.snapshot).enumerate();
    let chosen = match at {
        At::Latest | At::All => all.max_by_key(|(position, _)| *position),
        At::Time(time) => {
            all.filter(|(_, snapshot)| snapshot.time <= *time).max_by_key(|(_, snapshot)| snapshot.time)
        }
        At::Snapshot { node: wanted, number } => all
            .filter(|(_, snapshot)| {
                snapshot.number == *number && wanted.as_ref().is_none_or(|wanted| wanted == node)
            })
            .max_by_key(|(position, _)| *position),
    };
    chosen.map(|(position, _)| position)
}

impl RestorePlan {
    /// Declares that all nodes of the cluster are stopped, and that each is restored before any starts.
    pub fn for_whole_cluster(&mut self) {
        self.is_whole_cluster = true;
    }

    /// Leaves out the packs of other tenants and days, and all state except delete requests.
    pub fn limit(&mut self, tenant: Option<&str>, days: RangeInclusive<Day>) -> Result<()> {
        let is_wanted = |of: &str, day: Day| tenant.is_none_or(|tenant| tenant == of) && days.contains(&day);
        let is_wanted_pack =
            |key: &String| PackName::parse(key).is_some_and(|name| is_wanted(name.tenant, name.day));

        self.packs.retain(|key, _| is_wanted_pack(key));
        self.lost_packs.values_mut().for_each(|keys| keys.retain(is_wanted_pack));
        self.lost_packs.retain(|_, keys| !keys.is_empty());
        for lines in self.days.lines.values_mut() {
            lines.retain(|day, _| tenant.is_none() && days.contains(&Day(*day)));
        }
        self.earlier_days.retain(|(tenant, day)| is_wanted(tenant, *day));
        (self.state_of, self.continues) = (BTreeSet::new(), None);
        self.latest.clear();
        self.scope = format!("{} {} {}\n", days.start().0, days.end().0, tenant.unwrap_or_default());

        ensure!(
            !self.packs.is_empty(),
            "the chosen snapshots have no logs of that tenant and those days; --all searches every snapshot"
        );
        Ok(())
    }

    /// The last day of the lines that the restore is to bring back. What the snapshots lack can be of any past day.
    pub(super) fn last_day(&self, now: i64) -> Option<Day> {
        let days = self.packs.keys().filter_map(|key| PackName::parse(key)).map(|name| name.day);
        let last = days.chain(self.lost_packs.keys().copied()).max()?;

        Some(if self.missing.is_empty() { last } else { last.max(Day::of(now)).max(Day(self.days.taken_on)) })
    }

    fn count_days(&mut self, Manifest { snapshot, packs, .. }: &Manifest) {
        let mut lines: BTreeMap<i32, u64> = BTreeMap::new();
        for (name, pack) in packs.iter().filter_map(|(key, pack)| Some((PackName::parse(key)?, pack))) {
            let sum = lines.entry(name.day.0).or_default();
            *sum = sum.saturating_add(pack.lines);
        }

        let node = snapshot.cluster.as_ref().map_or(&snapshot.node, |cluster| &cluster.name);
        self.days.lines.insert(node.clone(), lines);
        self.days.taken_on = self.days.taken_on.max(Day::of(snapshot.time.saturating_mul(1_000_000_000)).0);
    }

    /// Adds the last of a node's snapshots, and those that concurrent runs wrote under the same number.
    async fn add(&mut self, place: &ChunkStore, history: &[Entry], at: &At) -> Result<()> {
        let Some(last) = history.last() else { return Ok(()) };
        let mut entries: Vec<&Entry> =
            history.iter().filter(|entry| entry.snapshot.number == last.snapshot.number).collect();
        let all = snapshots(history);
        if *at == At::All {
            entries.extend(with_lost_lines(&all).into_iter().map(|position| &history[position]));
        } else {
            self.warnings.extend(named_holds(&all).into_iter().map(|position| {
                let id = all[position].id();
                format!(
                    "snapshot {id} has lines that {} lacks; restore it too, with --at {id}",
                    last.snapshot.id()
                )
            }));
            self.shrinkage.extend(before_loss(&all).first().map(|position| {
                let (small, large) = (&last.snapshot, &history[*position].snapshot);
                format!(
                    "snapshot {} has {} lines, but the earlier snapshot {} has {}; restore that one with --at {}, or \
                     everything in the backup with --all",
                    small.id(),
                    small.lines,
                    large.id(),
                    large.lines,
                    large.id()
                )
            }));
            self.warnings.extend(fuller_snapshot(history));
            for (tenant, days) in history.iter().flat_map(|entry| &entry.days) {
                let is_chosen = |day: &&Day| last.days.get(tenant).is_some_and(|chosen| chosen.contains(day));
                self.earlier_days
                    .extend(days.iter().filter(|day| !is_chosen(day)).map(|day| (tenant.clone(), *day)));
            }
        }
        for entry in entries {
            let manifest = entry.manifest(place).await?;
            self.count_days(&manifest);
            for key in manifest.lost_packs {
                if let Some(name) = PackName::parse(&key) {
                    self.lost_packs.entry(name.day).or_default().insert(key);
                }
            }
            self.packs.extend(manifest.packs.into_iter().map(|(key, pack)| (key, Some(pack.lines))));
            let id = manifest.snapshot.id();
            self.missing.extend(
                manifest.snapshot.missing.iter().map(|text| format!("snapshot {id} is incomplete: {text}")),
            );
            self.snapshots.push(id);
            self.chosen.push(manifest.snapshot);
        }
        Ok(())
    }
}

/// Says what is missing if the snapshots of nodes with their own packs do not cover the `wanted` token ranges.
fn coverage_gap(chosen: &[Snapshot], wanted: &TokenRangeSet, is_member: bool) -> Option<String> {
    let members = || chosen.iter().filter_map(|snapshot| Some((snapshot, snapshot.cluster.as_ref()?)));
    let (newest, _) = members()
        .max_by_key(|(snapshot, _)| snapshot.time)
        .filter(|(_, cluster)| !cluster.is_store_shared)?;
    let recent =
        || members().filter(|(snapshot, _)| newest.time.saturating_sub(snapshot.time) <= COVERAGE_SECONDS);
    let gap = |must_be_in_sync: bool| {
        let counted = recent().filter(|(_, cluster)| cluster.is_in_sync || !must_be_in_sync);
        let ranges = counted.filter_map(|(snapshot, _)| snapshot.ranges.as_deref());
        ranges.fold(wanted.clone(), |gap, arcs| gap.without(&TokenRangeSet::of_arcs(arcs)))
    };
    if gap(true).is_empty() {
        return None;
    }
    // Releases up to 0.2.0 and stopped nodes of small clusters record no ranges. They release no packs either, so the
    // names of the nodes decide.
    let is_undivided = recent().all(|(snapshot, _)| snapshot.ranges.is_none())
        || recent().any(|(snapshot, cluster)| {
            snapshot.ranges.is_none() && (cluster.is_in_sync || !cluster.needs_other_nodes())
        });
    let gap = gap(false);
    if is_undivided || gap.is_empty() {
        let is_one_node = chosen.iter().all(|snapshot| snapshot.node == newest.node);
        return uncovered(chosen).filter(|_| !(is_member && is_one_node));
    }
    let cause = uncovered(chosen).unwrap_or_else(|| {
        "the cluster was rebalancing; restore earlier snapshots too, with --at".to_owned()
    });
    let percent = (100.0 * gap.fraction() / wanted.fraction()).max(0.1);
    Some(format!("the snapshots do not cover {percent:.1}% of this node's token ranges: {cause}"))
}

/// Says which nodes are missing if the snapshots do not cover every stream of a cluster whose nodes have their own packs.
fn uncovered(chosen: &[Snapshot]) -> Option<String> {
    let members = || chosen.iter().filter_map(|snapshot| Some((snapshot.time, snapshot.cluster.as_ref()?)));
    let (newest, cluster) =
        members().max_by_key(|(time, _)| *time).filter(|(_, cluster)| !cluster.is_store_shared)?;
    let recent = || members().filter(|(time, _)| newest.saturating_sub(*time) <= COVERAGE_SECONDS);
    let absent = cluster.others.iter().filter(|name| !recent().any(|(_, member)| member.name == **name));
    let absent: Vec<&str> = absent.map(String::as_str).collect();
    // A node that was not in sync only has the streams of which it is the primary.
    let unreliable = absent.len() + recent().filter(|(_, member)| !member.is_in_sync).count();
    let replicas = cluster.replication_factor.min(cluster.others.len() + 1);
    (!absent.is_empty() && unreliable >= replicas).then(|| {
        format!(
            "the cluster's nodes {} have no recent snapshot here, so their streams may be missing",
            absent.join(", ")
        )
    })
}

/// Names the latest complete snapshot of a node, if its last one is incomplete.
fn fuller_snapshot(history: &[Entry]) -> Option<String> {
    let position = history.iter().rposition(|entry| entry.snapshot.missing.is_empty())?;
    let complete = &history[position].snapshot;
    let next = &history.get(position + 1)?.snapshot;

    // The nodes of a cluster take their snapshots at slightly different times.
    let at = match complete.cluster {
        Some(_) => rfc3339(complete.time.midpoint(next.time).saturating_mul(1_000_000_000)),
        None => complete.id(),
    };
    let id = complete.id();
    Some(format!("the earlier snapshot {id} is complete, and may have more; restore it too, with --at {at}"))
}

#[cfg(test)]
mod tests {
    use super::{Snapshot, TokenRangeSet, coverage_gap, uncovered};
    use crate::backup::ClusterInfo;

    /// The snapshots of the first `count` of `nodes` nodes, with three replicas.
    fn cluster(nodes: usize, count: usize, is_in_sync: bool, is_store_shared: bool) -> Vec<Snapshot> {
        let snapshot = |own: usize| {
            let others = (0..nodes).filter(|other| *other != own).map(|other| format!("n{other}")).collect();
            let name = format!("n{own}");
            let cluster = ClusterInfo { name, others, replication_factor: 3, is_store_shared, is_in_sync };
            Snapshot { cluster: Some(cluster), ..Snapshot::default() }
        };
        (0..count).map(snapshot).collect()
    }

    #[test]
    fn snapshots_of_all_nodes_do_not_cover_a_range_that_moved_between_their_runs() {
        let (mut chosen, all, half) = (cluster(5, 5, true, false), TokenRangeSet::all(), u64::MAX / 2);
        chosen.iter_mut().for_each(|snapshot| snapshot.ranges = Some(vec![(0, half)]));
        for is_member in [false, true] {
            assert!(coverage_gap(&chosen, &all, is_member).unwrap().contains("50.0%"));
        }
        assert_eq!(coverage_gap(&chosen, &TokenRangeSet::of_arcs(&[(5, half)]), true), None);
        chosen[1].ranges = Some(vec![(half, u64::MAX)]);
        assert_eq!(coverage_gap(&chosen[..2], &all, false), None);
    }

    #[test]
    fn a_cluster_is_covered_if_every_stream_has_a_replica_with_a_snapshot() {
        assert_eq!(uncovered(&cluster(3, 1, true, false)), None);
        assert_eq!(uncovered(&cluster(5, 3, true, false)), None);
        assert_eq!(uncovered(&cluster(5, 1, false, true)), None);
        assert_eq!(uncovered(&cluster(3, 3, false, false)), None);
        assert!(uncovered(&cluster(5, 2, true, false)).unwrap().contains("n2, n3, n4"));
        assert!(uncovered(&cluster(3, 1, false, false)).is_some());
        let mut outdated = cluster(5, 5, true, false);
        outdated[0].time = 10 * 86_400;
        assert!(uncovered(&outdated).unwrap().contains("n1, n2, n3, n4"));
    }
}
