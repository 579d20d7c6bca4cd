//! Draws a plan from a seed.

use clap::ValueEnum;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::config::units::Period;

use super::plan::Action::{
    self, Backup, BlockedPair, Burst, ChangeSetting, ChangeStore, Crash, DeleteLines, DiskFull, Join,
    JoinWithLogs, LargeFile, LateLines, Leave, Migrate, Outage, PowerCut, Reimport, ReplaceDisk, Restore,
    RestoreDrill, Revert, Settle, Shutdown, SteadyState, StoreHangs, StoreOut, StoreUnmounted, SwitchedOff,
    TakeImage, TestCopy,
};
use super::plan::{DiskLimit, Layout, Plan, Step};
use super::settings::{OwnConfig, Settings};
use crate::random::Random;

/// Groups of actions that touch the same state. A seed takes most of its steps from one group, because a few steps out
/// of all actions would rarely interact.
const THEMES: [&[Action]; 5] = [
    &[Join, Leave, ReplaceDisk, ChangeSetting, Outage, Burst],
    &[PowerCut, Shutdown, Outage, StoreOut, StoreHangs, StoreUnmounted],
    &[ChangeStore, StoreUnmounted, LateLines, Join, ReplaceDisk],
    &[Restore, Migrate, RestoreDrill, ReplaceDisk, ReplaceDisk],
    &[DeleteLines, Join, Join, SwitchedOff, Revert],
];

/// Events that invite a node to destroy data on a guess. They have a random sequence of their own.
const TEMPTATIONS: [Action; 4] = [LargeFile, Reimport, JoinWithLogs, TestCopy];

/// The settings that an operator changes.
const CHANGES: [&str; 8] = [
    "cluster.replication_factor=2",
    "cluster.replication_factor=3",
    "cluster.weight=300",
    "cluster.zone=new",
    "cluster.zone=zone0",
    "head.age_max=20s",
    "limits.retention_period=1d",
    "limits.retention_period=2d",
];

/// What the user has fixed.
#[derive(Clone, Debug, Default)]
pub(super) struct Given {
    pub(super) nodes: Option<usize>,
    pub(super) config: Option<OwnConfig>,
}

pub(super) fn draw(seed: u64, given: &Given) -> Plan {
    let random = &mut Random::of_part(seed, "any site");
    let mut layout = layout(random, given.nodes);
    let mut config = config(random, &layout);
    if Random::of_part(seed, "columns").permille(400) {
        config.insert("disk.background_columns".to_owned(), "true".to_owned());
    }

    // The room below a disk limit is only a few kilobytes, which the state of alerts would fill.
    if given.config.is_none()
        && layout.disk_limit == DiskLimit::None
        && Random::of_part(seed, "agents").permille(200)
    {
        layout.agents = 15;
    }

    if let Some(own) = &given.config {
        adopt(&mut layout, own);
        config.clone_from(&own.simulated);
    }

    let mut plan = Plan { steps: Vec::new(), layout, config };
    plan.steps = steps(random, &plan);
    add_temptation(&mut Random::of_part(seed, "temptation"), &mut plan, given.config.is_none());
    add_network_faults(&mut Random::of_part(seed, "untidy network"), &mut plan);
    add_hung_disk(&mut Random::of_part(seed, "hung disk"), &mut plan);
    if reaches_eviction_limit(&plan) && Random::of_part(seed, "steady state").permille(300) {
        plan.steps.insert(0, Step::new(SteadyState));
    }
    plan
}

/// Gives some clusters second addresses, and some a pair of nodes that cannot connect.
fn add_network_faults(random: &mut Random, plan: &mut Plan) {
    let nodes = plan.layout.nodes as u64;
    plan.layout.second_addresses = nodes > 1 && random.permille(250);
    if nodes < 3 || !random.permille(250) {
        return;
    }

    let first = random.below(nodes);
    let step = Step {
        nodes: vec![first as usize, ((first + random.within(1..=nodes - 1)) % nodes) as usize],
        length: Period::seconds(random.pick(&[45, 120, 120])),
        wait: Period::seconds(random.pick(&[0, 20, 100])),
        ..Step::new(BlockedPair)
    };
    plan.steps.insert(random.within(0..=plan.steps.len() as u64) as usize, step);
}

/// Lets the disk of one node hang on some sites.
fn add_hung_disk(random: &mut Random, plan: &mut Plan) {
    if !random.permille(150) {
        return;
    }

    let length = Period::seconds(random.pick(&[45, 150, 150]));
    let step = Step {
        nodes: vec![random.below(plan.layout.nodes as u64) as usize],
        length,
        wait: random.pick(&[Period::seconds(20), length, length]),
        ..Step::new(Action::HungDisk)
    };
    plan.steps.insert(random.within(0..=plan.steps.len() as u64) as usize, step);
}

/// Whether only eviction removes the old days of a site.
fn reaches_eviction_limit(plan: &Plan) -> bool {
    matches!(plan.layout.disk_limit, DiskLimit::SizeMax | DiskLimit::RetentionPercent)
        && !plan.layout.cold_store
        && !plan.config.contains_key("limits.retention_period")
}

/// Inserts one of [`TEMPTATIONS`], or a start on a full disk, after the first backup or image.
fn add_temptation(random: &mut Random, plan: &mut Plan, may_configure: bool) {
    let first = plan.steps.iter().take_while(|step| matches!(step.action, Backup | TakeImage)).count();
    let at = random.within(first as u64..=plan.steps.len().saturating_sub(1).max(first) as u64) as usize;
    let action = random.pick(&[LargeFile, Reimport, Reimport, JoinWithLogs, TestCopy, TestCopy, DiskFull]);
    if !random.permille(400) || !is_possible(action, &plan.layout) {
        return;
    }

    let mut step = Step::new(action);
    if matches!(action, LargeFile | DiskFull) {
        step.nodes = some_nodes(random, &plan.layout);
        step.length = Period::seconds(45);
    }
    // A disk that is near the limit for pushes would be above this one from the start.
    if action == LargeFile && may_configure && plan.layout.disk_limit != DiskLimit::RefusePercent {
        plan.config.insert("disk.retention_percent".to_owned(), "70".to_owned());
    }
    if action == DiskFull {
        plan.steps.insert(at, Step { action: Crash, length: Period::seconds(10), ..step.clone() });
    }
    plan.steps.insert(at, step);
}

fn layout(random: &mut Random, nodes: Option<usize>) -> Layout {
    let drawn = random.pick(&[1, 1, 1, 1, 2, 2, 3, 3, 3, 3, 4, 4, 4, 4, 4, 5, 5, 5, 6, 7, 8, 9]);
    let nodes = nodes.unwrap_or(drawn);
    let mut layout = Layout {
        nodes,
        zones: random.pick(&[1, 1, 2, 3]).min(nodes),
        shared_store: random.permille(200),
        cold_store: random.permille(400),
        foreign_files: random.permille(400),
        tenants: random.pick(&[1, 1, 2]),
        old_days: random.within(2..=3),
        varied_queries: true,
        ..Layout::default()
    };

    layout.search_deletions = layout.old_days == 3; // A draw of its own would change the sites of all recorded seeds.
    layout.lost_and_found = (layout.shared_store || layout.cold_store) && random.permille(50);
    if nodes > 1 && random.permille(250) {
        layout.weights = (0..nodes).map(|_| random.pick(&[50, 100, 200])).collect();
    }
    if !layout.shared_store && random.permille(if layout.cold_store { 150 } else { 600 }) {
        layout.disk_limit = random.pick(&[
            DiskLimit::SizeMax,
            DiskLimit::SizeMax,
            DiskLimit::RetentionPercent,
            DiskLimit::RefusePercent,
        ]);
        layout.room_percent = random.pick(&[8, 8, 15, 40]);
    }
    layout
}

fn config(random: &mut Random, layout: &Layout) -> Settings {
    // A site with zones usually has one replica in each.
    let factor = if layout.zones > 1 && random.permille(500) {
        layout.zones
    } else {
        random.pick(&[1, 2, 2, 3, 3, 3, 3, 3])
    };
    let acks = random.pick(&[1, 2, 2, 2]).min(factor);
    let retention = format!("{}d", layout.old_days + 1);

    let options: [(&str, &str, bool); 8] = [
        ("cluster.replication_factor", &factor.to_string(), factor != 3),
        ("cluster.write_acks", &acks.to_string(), acks != 2),
        ("cluster.strict_quorum", "true", random.permille(100)),
        ("cluster.forget_after", "30s", random.permille(600)),
        // With the little data of a run, a low rate stands for a large disk.
        ("cluster.transfer_rate_max", "10KB", random.permille(200)),
        ("disk.read_cache_percent", "5", random.permille(300)),
        ("head.age_max", "30s", random.permille(200)),
        ("limits.retention_period", &retention, random.permille(400)),
    ];
    let applies = |key: &str| layout.nodes > 1 || !key.starts_with("cluster.");
    let chosen = options.into_iter().filter(|(key, _, is_drawn)| *is_drawn && applies(key));
    chosen.map(|(key, value, _)| (key.to_owned(), value.to_owned())).collect()
}

/// Replaces the drawn features that a configuration file decides.
fn adopt(layout: &mut Layout, own: &OwnConfig) {
    let config = &own.config;
    layout.shared_store = !config.server.chunk_store.is_empty();
    layout.cold_store = own.has_cold_store();

    if config.server.tenancy == Tenancy::Single {
        layout.tenants = 1;
    }
    if config.cluster.strict_quorum {
        layout.nodes = layout.nodes.max(config.cluster.write_acks);
    }
    layout.disk_limit = match layout.disk_limit {
        _ if layout.shared_store => DiskLimit::None,
        DiskLimit::None => DiskLimit::None,
        _ if config.disk.size_max.0 > 0 => DiskLimit::SizeMax,
        _ if config.disk.retention_percent > 0 => DiskLimit::RetentionPercent,
        _ => DiskLimit::RefusePercent,
    };
}

fn steps(random: &mut Random, plan: &Plan) -> Vec<Step> {
    let theme = random.pick(&THEMES);
    let count = random.within(2..=6) as usize;
    let others = Vec::from_iter(Action::value_variants().iter().copied().filter(|action| {
        !TEMPTATIONS.contains(action) && !matches!(action, SteadyState | BlockedPair | Action::HungDisk)
    }));
    let mut unused: Vec<Action> = Vec::new();
    let mut steps: Vec<Step> = Vec::new();

    while steps.len() < count {
        // Each action of the theme comes once before any comes again, so that a few steps combine many.
        if unused.is_empty() {
            unused.extend(theme);
        }
        let action = match random.permille(750) {
            true => unused.swap_remove(random.below(unused.len() as u64) as usize),
            false => random.pick(&others),
        };

        if action != TakeImage && is_possible(action, &plan.layout) {
            let step = step(random, action, plan);
            steps.extend(late_share(random, &step, plan));
            steps.push(step);
        }
    }

    // An image or a backup is most dangerous when much has happened since, and long ago.
    steps.sort_by_key(|step| (matches!(step.action, Revert | Restore), step.action == SwitchedOff));
    if let Some(revert) = steps.iter().find(|step| step.action == Revert) {
        steps.insert(0, Step { nodes: revert.nodes.clone(), ..Step::new(TakeImage) });
    }
    // A scheduled backup also runs between a loss and its repair.
    if let Some(restore) =
        steps.iter().position(|step| step.action == Restore).filter(|_| random.permille(500))
    {
        steps.insert(restore, Step::new(Backup));
    }
    if steps.iter().any(|step| matches!(step.action, Restore | Migrate | RestoreDrill)) {
        steps.insert(0, Step::new(Backup));
    }
    steps
}

/// A share is often not there when a host boots, because it has lost power too, or because the host is new.
fn late_share(random: &mut Random, boot: &Step, plan: &Plan) -> Option<Step> {
    let is_late = matches!(boot.action, PowerCut | Join | ReplaceDisk)
        && is_possible(StoreUnmounted, &plan.layout)
        && random.permille(400);
    is_late.then(|| Step {
        wait: Period::ZERO,
        length: Period::seconds(120),
        ..step(random, StoreUnmounted, plan)
    })
}

fn is_possible(action: Action, layout: &Layout) -> bool {
    if action.is_store_fault() || action == TestCopy {
        return layout.shared_store || layout.cold_store;
    }
    layout.nodes > 1
        || !matches!(
            action,
            Join | JoinWithLogs
                | Leave
                | Action::Partition
                | Action::BadNetwork
                | Action::Clone
                | Action::RotateKey
        )
}

fn step(random: &mut Random, action: Action, plan: &Plan) -> Step {
    let layout = &plan.layout;
    let one = vec![random.below(layout.nodes as u64) as usize];
    let mut step = Step {
        action,
        nodes: some_nodes(random, layout),
        length: Period::seconds(random.pick(&[10, 45, 120, 120])),
        // The state of many alerts would fill the disks of sites with a limit.
        value: random
            .pick(&Vec::from_iter(action.values().iter().copied().filter(|value| *value != "alerted")))
            .to_owned(),
        wait: Period::seconds(random.pick(&[0, 5, 20, 80])),
    };

    match action {
        // The nodes that miss a cancellation need time to act on the request.
        DeleteLines if step.value == "cancelled" && step.length >= Period::seconds(120) => {}
        DeleteLines => step = Step { wait: step.wait, ..Step::new(action) },
        Join
        | Backup
        | Restore
        | RestoreDrill
        | Settle
        | LateLines
        | Burst
        | ChangeStore
        | Migrate
        | Action::RotateKey => {
            step.nodes.clear();
            step.length = Period::ZERO;
        }
        Leave | Revert | Action::Rot => {
            step.nodes = one;
            step.length = Period::ZERO;
        }
        Action::Clone => step.nodes = one,
        ReplaceDisk => step.length = Period::seconds(random.pick(&[1, 1, 45])),
        SwitchedOff => {
            step.nodes.clear();
            step.length = Period::hours(random.pick(&[8, 56]));
        }
        ChangeSetting => {
            step.value = change(random, plan).to_owned();
            step.length = Period::ZERO;
            let is_per_node =
                step.value.starts_with("cluster.weight") || step.value.starts_with("cluster.zone");
            step.nodes = if is_per_node { one } else { Vec::new() };
        }
        PowerCut | Outage if step.nodes.len() == layout.nodes || random.permille(500) => step.value.clear(),
        _ if action.is_store_fault() => {
            if layout.shared_store != layout.cold_store {
                step.value = if layout.cold_store { "cold" } else { "chunk" }.to_owned();
            }
            // One position beyond the nodes is the host that joins next.
            step.nodes =
                if random.permille(600) { Vec::new() } else { vec![random.pick(&[one[0], layout.nodes])] };
        }
        _ => {}
    }

    // What nodes do after they have adapted to an outage shows only if nothing else happens meanwhile.
    if matches!(action, PowerCut | Outage) && random.permille(400) {
        step.wait = step.length;
    }
    step
}

/// One node, one zone, or any number of nodes.
fn some_nodes(random: &mut Random, layout: &Layout) -> Vec<usize> {
    let first = random.below(layout.nodes as u64) as usize;
    match random.below(4) {
        0 | 1 if layout.zones > 1 => (first % layout.zones..layout.nodes).step_by(layout.zones).collect(),
        2 => (0..layout.nodes).filter(|node| *node == first || random.permille(500)).collect(),
        _ => vec![first],
    }
}

fn change(random: &mut Random, plan: &Plan) -> &'static str {
    let acks = plan.config.get("cluster.write_acks").and_then(|acks| acks.parse::<usize>().ok());
    let is_valid = |change: &&str| match change.strip_prefix("cluster.") {
        None => true,
        Some(setting) => plan.layout.nodes > 1 && (acks <= Some(2) || !setting.starts_with("replication")),
    };
    random.pick(&Vec::from_iter(CHANGES.into_iter().filter(is_valid)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{Action, DiskLimit, Given, OwnConfig, Plan, draw};
    use crate::any_site::settings;

    proptest! {
        #[test]
        fn every_drawn_plan_is_a_valid_site_file(seed: u64) {
            let plan = draw(seed, &Given::default());

            settings::check(&plan).unwrap();
            prop_assert_eq!(Plan::parse(&plan.to_string()).unwrap(), plan);
        }
    }

    #[test]
    fn a_search_draws_every_size_and_every_action() {
        let plans = Vec::from_iter((0..500).map(|seed| draw(seed, &Given::default())));
        let sizes: BTreeSet<_> = plans.iter().map(|plan| plan.layout.nodes).collect();
        let actions: BTreeSet<_> =
            plans.iter().flat_map(|plan| &plan.steps).map(|step| step.action).collect();

        assert_eq!(sizes, (1..=9).collect());
        assert_eq!(Vec::from_iter(actions), Action::value_variants());
    }

    #[test]
    fn a_configuration_file_replaces_the_drawn_settings_and_stores() {
        let text = "data_dir = '/srv'\n[cold]\nstore = '/mnt/cold'\n[disk]\nretention_percent = 80\n";
        let own = OwnConfig::parse(text).unwrap();
        assert_eq!(own.ignored, ["data_dir"]);

        let given = Given { nodes: Some(4), config: Some(own) };
        for Plan { layout, config, .. } in (0..50).map(|seed| draw(seed, &given)) {
            assert_eq!((layout.nodes, layout.cold_store, layout.shared_store), (4, true, false));
            assert!([DiskLimit::None, DiskLimit::RetentionPercent].contains(&layout.disk_limit));
            assert_eq!(config, [("disk.retention_percent".into(), "80".into())].into());
        }
    }
}
