//! Validates a scenario file, resolves names to numbers, converts fractions to thousandths, and fills in
//! defaults.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use grapevine_base::config::units::Period;

use super::format::{self, File, Kind, Link, Nodes, flattened, permille};
use super::sites::{self, SitePlan};
use super::{NodePlan, Options, Scenario};
use crate::net::{LATENCY_MIN, Outage, Weather};
use crate::schedule::Fault;

/// Maximum number of nodes in a scenario. Nodes need no real address or thread, but each adds work to every window.
const NODES_MAX: usize = 100;
/// The node name and zone name of the clients' host.
const CLIENTS: &str = "clients";
/// The name of the spare node that is added if a `join` fault needs one.
const SPARE: &str = "spare";
/// The workload writes to today and yesterday, so this retention keeps its lines for more than a day.
const WORKLOAD_AGE: Duration = Duration::from_secs(2 * 86_400);
/// Keeps the wall clock within what 64 bits of nanoseconds can hold.
const SWITCHED_OFF_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
/// Maximum number of bits that one fault flips.
const BITS_MAX: u32 = 10_000;
/// Maximum number of lines that one fault pushes to a site. The model keeps them in memory.
const BACKFILL_LINES_MAX: u64 = 1_000_000;

pub(super) fn scenario(name: &str, mut file: File, options: &Options) -> Result<Scenario> {
    let mut nodes = nodes(&file, options.nodes)?;
    if let Some(kinds) = &options.kinds {
        make_room(&mut nodes, kinds, file.cluster.replication_factor)?;
    }
    let draws_clones = options.kinds.as_ref().unwrap_or(&file.faults.kinds).contains(&Kind::Clone);
    if draws_clones || file.fault.iter().any(|fault| matches!(fault, format::Fault::Clone { .. })) {
        add_clone_hosts(&mut nodes)?;
    }
    let sites = sites::add(&file, &mut nodes)?;
    let latency = if sites.is_empty() { LATENCY_MIN } else { sites::LOCAL_LATENCY };
    let mut links = links(&nodes, &file.link, Weather { latency, ..Weather::good() })?;
    sites::link_to_hub(&sites, &mut links);
    let names = Names(&nodes, &sites);
    let fixed = file.fault.iter().map(|fault| names.fault(fault)).collect::<Result<Vec<_>>>()?;
    file.faults.swarm = options.swarm || (file.faults.swarm && options.kinds.is_none());
    if let Some(kinds) = &options.kinds {
        file.faults.kinds.clone_from(kinds);
        if file.faults.per_minute == 0.0 {
            file.faults.per_minute = 12.0;
        }
    }
    let format::Cluster { replication_factor, write_acks, discovery } = file.cluster;
    ensure!(write_acks >= 1, "`cluster.write_acks` = `0` is invalid; it must be at least 1");
    ensure!(
        write_acks <= replication_factor,
        "`cluster.write_acks` = `{write_acks}` exceeds the replication factor `{replication_factor}`"
    );
    let workload = &file.workload;
    ensure!(workload.batch >= 1, "`workload.batch` = `0` is invalid; a push has at least one line");
    ensure!(
        workload.streams == 0 || workload.lines_per_second > 0.0,
        "`workload.lines_per_second` must be more than 0; for no pushes write `streams = 0`"
    );
    let mut scenario = Scenario {
        name: name.to_owned(),
        about: file.about.trim().to_owned(),
        length: options.length.unwrap_or(file.length.0),
        links,
        sites,
        replication_factor,
        write_acks,
        discovery,
        store: file.store,
        workload: file.workload,
        expect: file.expect,
        events: Vec::new(),
        nodes,
    };
    check_retention(&scenario, &fixed)?;
    scenario.schedule(fixed, &file.faults, options);
    Ok(scenario)
}

/// The lines of the workload must not expire during a run, or the checker would report them as lost.
fn check_retention(scenario: &Scenario, fixed: &[(Duration, Fault)]) -> Result<()> {
    let off = fixed.iter().map(|(_, fault)| match fault {
        Fault::SwitchedOff { length } => *length,
        _ => Duration::ZERO,
    });
    let off = off.fold(Duration::ZERO, Duration::saturating_add);
    ensure!(off <= SWITCHED_OFF_MAX, "`switched-off` faults may last 100 years in total");
    let Some(retention) = scenario.retention() else {
        ensure!(
            scenario.expect.expiry_within.is_none(),
            "`expect.expiry_within` needs `config.limits.retention_period`"
        );
        return Ok(());
    };
    let least = WORKLOAD_AGE.saturating_add(scenario.length).saturating_add(off);
    ensure!(
        retention >= least,
        "`config.limits.retention_period` is too short: the workload's lines must be kept for {}",
        Period(least)
    );
    Ok(())
}

/// Adds one host for each node, on which its clone can run.
fn add_clone_hosts(nodes: &mut Vec<NodePlan>) -> Result<()> {
    ensure!(nodes.len() > 1, "the fault `clone` needs a cluster of at least two nodes");
    for original in 0..nodes.len() {
        let name = format!("{}-clone", nodes[original].name);
        ensure!(nodes.iter().all(|node| node.name != name), "the name `{name}` is reserved for a clone");
        nodes.push(NodePlan { name, spare: true, clone_of: Some(original), ..nodes[original].clone() });
    }
    Ok(())
}

/// The nodes of the file, truncated or extended to `count`. Additional nodes repeat the existing zones and weights in
/// turn.
fn nodes(file: &File, count: Option<usize>) -> Result<Vec<NodePlan>> {
    let mut nodes = Vec::new();
    for node in &file.node {
        let mut config = flattened(&file.config);
        config.extend(flattened(&node.config));
        let plan = |name| NodePlan {
            name,
            zone: node.zone.clone(),
            weight: node.weight,
            spare: node.spare,
            clone_of: None,
            config: config.clone(),
        };
        match node.count {
            None => nodes.push(plan(node.name.clone())),
            Some(count) => nodes.extend((1..=count).map(|n| plan(format!("{}{n}", node.name)))),
        }
    }
    ensure!(!nodes.is_empty(), "there is no `[[node]]`");
    if let Some(count) = count {
        ensure!(
            (1..=NODES_MAX).contains(&count),
            "invalid number of nodes `{count}`; it must be 1 to {NODES_MAX}"
        );
        let given = nodes.len();
        for more in given..count {
            let name = format!("more{}", more + 1 - given);
            nodes.push(NodePlan { name, ..nodes[more % given].clone() });
        }
        nodes.truncate(count);
    }
    ensure!(nodes.len() <= NODES_MAX, "too many nodes (`{}`); the maximum is {NODES_MAX}", nodes.len());
    for (place, node) in nodes.iter().enumerate() {
        let twice = nodes[..place].iter().any(|other| other.name == node.name);
        ensure!(!twice && node.name != CLIENTS, "duplicate node name `{}`", node.name);
    }
    ensure!(
        nodes.iter().any(|node| !node.spare),
        "every node is `spare`; at least one must run from the start"
    );
    Ok(nodes)
}

/// Ensures that the requested kinds of faults can occur. If no node could join, adds a spare like the last node.
fn make_room(nodes: &mut Vec<NodePlan>, kinds: &[Kind], replication_factor: usize) -> Result<()> {
    let present = nodes.iter().filter(|node| !node.spare).count();
    let (joins, leaves) = (kinds.contains(&Kind::Join), kinds.contains(&Kind::Leave));
    ensure!(
        nodes.len() > 1 || !(joins || leaves),
        "a single node has no cluster to join or leave; add more nodes"
    );
    ensure!(
        joins || !leaves || present > replication_factor,
        "none of the `{present}` nodes can leave with a replication factor of `{replication_factor}`; add \
         `join` faults or more nodes"
    );
    if joins && present == nodes.len() {
        let like = nodes.last().context("the scenario has no node")?.clone();
        ensure!(
            nodes.iter().all(|node| node.name != SPARE),
            "`{SPARE}` is not a spare node, and no other node is"
        );
        nodes.push(NodePlan { name: SPARE.to_owned(), spare: true, ..like });
    }
    Ok(())
}

fn links(nodes: &[NodePlan], links: &[Link], unlisted: Weather) -> Result<Vec<Vec<Weather>>> {
    let zones: Vec<&str> = nodes.iter().map(|node| node.zone.as_str()).chain([CLIENTS]).collect();
    let mut table = vec![vec![unlisted; zones.len()]; zones.len()];
    for link in links {
        let [one, other] = &link.between;
        for zone in &link.between {
            ensure!(zones.contains(&zone.as_str()), "`link.between`: no node is in zone `{zone}`");
        }
        ensure!(
            link.latency.0 >= LATENCY_MIN,
            "`link.latency` = `{}` is too low; the minimum is {} ms",
            link.latency,
            LATENCY_MIN.as_millis()
        );
        let weather = Weather {
            latency: link.latency.0,
            jitter: link.jitter.map_or(link.latency.0 / 10, |jitter| jitter.0),
            loss_permille: permille("link.loss", link.loss)?,
            duplicate_permille: permille("link.duplicates", link.duplicates)?,
        };
        for (from, row) in table.iter_mut().enumerate() {
            for (to, place) in row.iter_mut().enumerate() {
                let ends = (zones[from], zones[to]);
                if ends == (one.as_str(), other.as_str()) || ends == (other.as_str(), one.as_str()) {
                    *place = weather;
                }
            }
        }
    }
    Ok(table)
}

fn signed(text: &str) -> Result<i64> {
    let (negative, length) = text.strip_prefix('-').map_or((false, text), |length| (true, length));
    let nanos = length.parse::<Period>()?.nanos();
    Ok(if negative { -nanos } else { nanos })
}

struct Names<'a>(&'a [NodePlan], &'a [SitePlan]);

impl Names<'_> {
    fn numbers(&self, nodes: &Nodes) -> Result<Vec<usize>> {
        let mut numbers = Vec::new();
        for name in nodes {
            let before = numbers.len();
            match (name.as_str(), name.strip_prefix("zone:")) {
                (CLIENTS, _) => numbers.push(self.0.len()),
                ("all", _) => numbers.extend(0..self.0.len()),
                (_, Some(zone)) => {
                    numbers.extend((0..self.0.len()).filter(|node| self.0[*node].zone == zone));
                }
                (name, None) => numbers.extend((0..self.0.len()).filter(|node| self.0[*node].name == name)),
            }
            numbers.extend(self.1.iter().filter(|site| site.name == *name).flat_map(|site| &site.nodes));
            if numbers.len() == before {
                let known: Vec<&str> = self.0.iter().map(|node| node.name.as_str()).collect();
                bail!("unknown node `{name}`; valid names: {}", known.join(", "));
            }
        }
        ensure!(!numbers.is_empty(), "a fault names no node");
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }

    /// Like `numbers`, but rejects the clients' host.
    fn nodes(&self, nodes: &Nodes) -> Result<Vec<usize>> {
        let numbers = self.numbers(nodes)?;
        ensure!(
            !numbers.contains(&self.0.len()),
            "the clients can only be part of `partition` and `weather`"
        );
        Ok(numbers)
    }

    /// Like `nodes`, but without the hosts of clones.
    fn originals(&self, nodes: &Nodes) -> Result<Vec<usize>> {
        let mut numbers = self.nodes(nodes)?;
        numbers.retain(|node| self.0[*node].clone_of.is_none());
        ensure!(!numbers.is_empty(), "this fault cannot be applied to a clone");
        Ok(numbers)
    }

    /// Selects sites by name, by the name of their group, or with `all`.
    fn sites(&self, names: &[String]) -> Result<Vec<usize>> {
        ensure!(!self.1.is_empty(), "a fault names sites, but there is no `[[site]]`");
        ensure!(!names.is_empty(), "a fault names no site");
        let selects = |name: &str, site: &SitePlan| {
            name == "all" || name == site.name || name == self.0[site.nodes[0]].zone
        };
        if let Some(name) = names.iter().find(|name| !self.1.iter().any(|site| selects(name, site))) {
            let known: Vec<&str> = self.1.iter().map(|site| site.name.as_str()).collect();
            bail!("unknown site `{name}`; valid names: {}", known.join(", "));
        }
        Ok((0..self.1.len()).filter(|site| names.iter().any(|name| selects(name, &self.1[*site]))).collect())
    }

    fn fault(&self, fault: &format::Fault) -> Result<(Duration, Fault)> {
        use format::Fault as Written;
        Ok(match fault {
            Written::Crash { at, nodes, down } => {
                (at.0, Fault::Crash { nodes: self.nodes(nodes)?, down: down.0 })
            }
            Written::Power { at, nodes, down, keep } => {
                let (nodes, keep_permille) = (self.nodes(nodes)?, permille("fault.keep", *keep)?);
                (at.0, Fault::PowerLoss { nodes, down: down.0, keep_permille })
            }
            Written::Pause { at, nodes, length } => {
                (at.0, Fault::Pause { nodes: self.nodes(nodes)?, length: length.0 })
            }
            Written::Clock { at, nodes, by, length } => {
                let nanos = signed(by).with_context(|| format!("`fault.by` = `{by}`"))?;
                let nodes = self.nodes(nodes)?;
                match length {
                    None => (at.0, Fault::ClockJump { nodes, nanos }),
                    Some(length) => (at.0, Fault::WrongClock { nodes, nanos, length: length.0, down: None }),
                }
            }
            Written::SwitchedOff { at, length } => (at.0, Fault::SwitchedOff { length: length.0 }),
            Written::Rot { at, nodes, target, bits, down } => {
                ensure!((1..=BITS_MAX).contains(bits), "`fault.bits` = `{bits}` must be 1 to {BITS_MAX}");
                let (nodes, down) = (self.nodes(nodes)?, down.map(|down| down.0));
                (at.0, Fault::Rot { nodes, target: *target, bits: *bits, down })
            }
            Written::ReadError { at, nodes, failures, length } => {
                let (nodes, permille) = (self.nodes(nodes)?, permille("fault.failures", *failures)?);
                (at.0, Fault::ReadErrors { nodes, permille, length: length.0 })
            }
            Written::HungDisk { at, nodes, length } => {
                (at.0, Fault::HungDisk { nodes: self.nodes(nodes)?, length: length.0 })
            }
            Written::SlowDisk { at, nodes, latency, length } => {
                (at.0, Fault::SlowDisk { nodes: self.nodes(nodes)?, latency: latency.0, length: length.0 })
            }
            Written::Backup { at, nodes } => (at.0, Fault::Backup { nodes: self.originals(nodes)? }),
            Written::Restore { at, nodes, down } => {
                (at.0, Fault::Restore { nodes: self.originals(nodes)?, down: down.0 })
            }
            Written::Clone { at, nodes, length } => {
                (at.0, Fault::Clone { nodes: self.originals(nodes)?, length: length.0 })
            }
            Written::DiskFull { at, nodes, room, length } => {
                (at.0, Fault::DiskFull { nodes: self.nodes(nodes)?, room: room.0, length: length.0 })
            }
            Written::DiskError { at, nodes, syncs, writes } => {
                (at.0, Fault::DiskErrors { nodes: self.nodes(nodes)?, syncs: *syncs, writes: *writes })
            }
            Written::StoreOut { at, nodes, length } => {
                let nodes = if nodes.is_empty() { (0..self.0.len()).collect() } else { self.nodes(nodes)? };
                (at.0, Fault::StoreOut { nodes, length: length.0 })
            }
            Written::StoreSlow { at, latency, failures, length } => {
                let half = permille("fault.failures", failures / 2.0)?;
                let (before_permille, after_permille) = (half, half);
                let (latency, length) = (latency.0, length.0);
                (at.0, Fault::StoreSlow { latency, before_permille, after_permille, length })
            }
            Written::Weather { at, nodes, loss, duplicates, jitter, length } => {
                let (nodes, jitter, length) = (self.numbers(nodes)?, jitter.0, length.0);
                let loss_permille = permille("fault.loss", *loss)?;
                let duplicate_permille = permille("fault.duplicates", *duplicates)?;
                (at.0, Fault::BadWeather { nodes, loss_permille, duplicate_permille, jitter, length })
            }
            Written::Partition { at, from, to, one_way, length } => {
                let (from, to) = (self.numbers(from)?, self.numbers(to)?);
                (at.0, Fault::Partition { from, to, one_way: *one_way, length: length.0 })
            }
            Written::LinkDown { at, sites, length } => {
                (at.0, Fault::Link { sites: self.sites(sites)?, outage: Outage::Down, length: length.0 })
            }
            Written::LinkSilent { at, sites, length } => {
                (at.0, Fault::Link { sites: self.sites(sites)?, outage: Outage::Silent, length: length.0 })
            }
            Written::Wipe { at, sites, down } => {
                let sites = if self.1.is_empty() { self.nodes(sites)? } else { self.sites(sites)? };
                (at.0, Fault::Wipe { sites, down: down.0 })
            }
            Written::Backfill { at, sites, lines, over } => {
                ensure!(
                    (1..=BACKFILL_LINES_MAX).contains(lines),
                    "`fault.lines` = `{lines}` must be 1 to {BACKFILL_LINES_MAX}"
                );
                let over = sites::check_age("fault.over", *over)?;
                (at.0, Fault::Backfill { sites: self.sites(sites)?, lines: *lines, over })
            }
            Written::RotateKey { at, nodes } => (at.0, Fault::RotateKey { nodes: self.originals(nodes)? }),
            Written::Revoke { at, node, through } => {
                let numbers = [self.originals(&vec![node.clone()])?, self.originals(&vec![through.clone()])?];
                match numbers.concat()[..] {
                    [node, through] if node != through => (at.0, Fault::Revoke { node, through }),
                    _ => bail!("`fault.node` and `fault.through` must name two different nodes"),
                }
            }
            Written::Join { at, nodes } => (at.0, Fault::Join { nodes: self.originals(nodes)? }),
            Written::Leave { at, nodes } => (at.0, Fault::Leave { nodes: self.originals(nodes)? }),
            Written::Stop { at, nodes, down } => {
                (at.0, Fault::Stop { nodes: self.originals(nodes)?, down: down.0 })
            }
            Written::Upgrade { at, nodes, apart } => {
                (at.0, Fault::Upgrade { nodes: self.nodes(nodes)?, apart: apart.0 })
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::format::{File, Kind};
    use super::super::{Options, SCENARIOS, Scenario};
    use crate::schedule::Fault;

    fn read(text: &str, options: &Options) -> anyhow::Result<Scenario> {
        super::scenario("test", toml::from_str::<File>(text)?, options)
    }

    #[test]
    fn every_scenario_that_comes_along_can_be_read() {
        for shipped in SCENARIOS {
            let scenario = Scenario::load(shipped.name, &Options::default()).unwrap();
            assert!(!scenario.about.is_empty() && !scenario.nodes.is_empty(), "{}", shipped.name);
        }
    }

    #[test]
    fn names_become_numbers_and_links_join_zones() {
        let text = "
            about = 'x'
            node = [{ name = 'a', zone = 'east' }, { name = 'b', zone = 'west', count = 2 }]
            link = [{ between = ['west', 'east'], latency = '30ms' }]
            [[fault]]
            kind = 'power'
            at = '5s'
            nodes = ['zone:west']
            down = '1s'
            keep = 0.5
            [[fault]]
            kind = 'clock'
            at = '1s'
            nodes = ['a']
            by = '-5m'
        ";
        let scenario = read(text, &Options::default()).unwrap();
        let names: Vec<&str> = scenario.nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["a", "b1", "b2"]);
        let latency = |from: usize, to: usize| scenario.links[from][to].latency.as_millis();
        assert_eq!((latency(0, 2), latency(1, 0), latency(1, 2), latency(3, 0)), (30, 30, 2, 2));
        let power = Fault::PowerLoss { nodes: vec![1, 2], down: Duration::from_secs(1), keep_permille: 500 };
        assert_eq!(scenario.events[1].fault, power);
        assert_eq!(scenario.events[0].fault, Fault::ClockJump { nodes: vec![0], nanos: -300_000_000_000 });
    }

    #[test]
    fn options_beat_the_file() {
        let text = "about = 'x'\nlength = '2m'\n[[node]]\nname = 'a'\nzone = 'z'\n[faults]\nkinds = ['crash']\nper_minute = 5";
        let plain = read(text, &Options::default()).unwrap();
        assert_eq!((plain.length.as_secs(), plain.events.len(), plain.nodes.len()), (120, 10, 1));
        let options = Options {
            nodes: Some(3),
            length: Some(Duration::from_secs(60)),
            kinds: Some(vec![Kind::Pause]),
            skip: vec![1],
            ..Options::default()
        };
        let other = read(text, &options).unwrap();
        assert_eq!((other.length.as_secs(), other.events.len(), other.nodes.len()), (60, 4, 3));
        assert!(other.nodes.iter().all(|node| node.zone == "z"));
        assert!(
            other.events.iter().all(|event| matches!(event.fault, Fault::Pause { .. }) && event.number != 1)
        );
    }

    #[test]
    fn faults_asked_for_by_name_can_happen() {
        let of = |nodes: usize, kinds: &[Kind]| {
            let text = format!("about = 'x'\nlength = '5m'\n[[node]]\nname = 'n'\ncount = {nodes}");
            read(&text, &Options { kinds: Some(kinds.to_vec()), ..Options::default() })
        };
        let scenario = of(3, &[Kind::Join, Kind::Leave]).unwrap();
        assert!(scenario.nodes[3].spare && scenario.nodes.len() == 4);
        let kinds: [fn(&Fault) -> bool; 2] =
            [|fault| matches!(fault, Fault::Join { .. }), |fault| matches!(fault, Fault::Leave { .. })];
        assert!(kinds.iter().all(|is_it| scenario.events.iter().any(|event| is_it(&event.fault))));
        assert_eq!(of(3, &[Kind::Crash]).unwrap().nodes.len(), 3);
        let error = |nodes, kind| format!("{:#}", of(nodes, &[kind]).unwrap_err());
        assert!(error(1, Kind::Join).contains("a single node has no cluster"));
        assert!(error(3, Kind::Leave).contains("none of the `3` nodes can leave"));
    }

    #[test]
    fn clones_get_hosts_that_never_join_as_spares() {
        let text = "about = 'x'\nlength = '5m'\n[[node]]\nname = 'n'\ncount = 2";
        let options = Options { kinds: Some(vec![Kind::Clone, Kind::Join]), ..Options::default() };
        let scenario = read(text, &options).unwrap();
        let names: Vec<&str> = scenario.nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["n1", "n2", "spare", "n1-clone", "n2-clone", "spare-clone"]);
        let joins = scenario.events.iter().filter(|event| matches!(event.fault, Fault::Join { .. }));
        assert_eq!(Vec::from_iter(joins.map(|event| &event.fault)), [&Fault::Join { nodes: vec![2] }]);
    }

    fn check_error(text: &str, part: &str) {
        let error = format!("{:#}", read(text, &Options::default()).unwrap_err());
        assert!(error.contains(part), "{text}: {error}");
    }

    #[test]
    fn what_is_wrong_is_named() {
        let node = "about = 'x'\nnode = [{ name = 'a' }]\n";
        check_error("about = 'x'\nnodes = 3", "unknown field `nodes`");
        check_error("about = 'x'\nnode = []", "there is no `[[node]]`");
        check_error("about = 'x'\nnode = [{ name = 'a' }, { name = 'a' }]", "duplicate node name `a`");
        check_error(
            "about = 'x'\nnode = [{ name = 'a', spare = true }]",
            "at least one must run from the start",
        );
        check_error(&format!("{node}length = 'soon'"), "invalid duration `soon`");
        check_error(&format!("{node}link = [{{ between = ['', 'b'], latency = '5ms' }}]"), "in zone `b`");
        check_error(
            &format!("{node}link = [{{ between = ['', ''], latency = '1ms' }}]"),
            "the minimum is 2 ms",
        );
        check_error(
            &format!("{node}link = [{{ between = ['', ''], latency = '2ms', loss = 2.0 }}]"),
            "0.0 to 1.0",
        );
        check_error(&format!("{node}[cluster]\nwrite_acks = 4"), "exceeds the replication factor `3`");
        check_error(&format!("{node}[faults]\nkinds = ['flood']"), "unknown variant `flood`");
        let fault = |fault: &str| format!("{node}[[fault]]\nat = '1s'\n{fault}");
        check_error(&fault("kind = 'crash'\nnodes = ['b']\ndown = '1s'"), "unknown node `b`; valid names: a");
        check_error(
            &fault("kind = 'crash'\nnodes = ['clients']\ndown = '1s'"),
            "only be part of `partition`",
        );
        check_error(&fault("kind = 'crash'\nnodes = ['a']"), "missing field `down`");
        check_error(&fault("kind = 'crash'\nnodes = ['a']\ndown = '1s'\nup = 5"), "unknown field `up`");
        check_error(&fault("kind = 'clock'\nnodes = ['a']\nby = 'x'"), "`fault.by` = `x`");
        check_error(&fault("kind = 'rot'\nnodes = ['a']\ntarget = 'ram'"), "unknown variant `ram`");
        check_error(&fault("kind = 'rot'\nnodes = ['a']\ntarget = 'wal'\nbits = 0"), "must be 1 to");
        check_error(&fault("kind = 'clone'\nnodes = ['a']\nlength = '1s'"), "needs a cluster");
        check_error(
            &format!("{node}[expect]\nexpiry_within = '1m'"),
            "needs `config.limits.retention_period`",
        );
        let off = fault("kind = 'switched-off'\nlength = '29d'\n[config.limits]\nretention_period = '30d'");
        check_error(&off, "must be kept for 31d1m");
    }
}
