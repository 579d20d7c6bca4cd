//! Validates the `[[site]]` tables of a scenario, and adds their nodes and links to those of the hub.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use grapevine_base::config::units::Period;

use super::format::{File, Kind, Site, SiteWorkload, flattened, permille};
use super::{NodePlan, Options};
use crate::forward_rules::ForwardRules;
use crate::net::Weather;

/// The latency of the unlisted links in a fleet. It is higher than in a cluster, so that time advances in longer windows.
pub(super) const LOCAL_LATENCY: Duration = Duration::from_millis(10);
/// Maximum number of nodes at all sites together. Each adds work to every window, and keeps files open.
const NODES_MAX: usize = 500;
/// Maximum line rate of a site. The model keeps every line in memory.
const LINES_PER_SECOND_MAX: f64 = 10_000.0;

/// The kinds of faults, scripted or drawn, that the model of a fleet accounts for.
const FAULTS: [&str; 22] = [
    "link-down",
    "link-silent",
    "wipe",
    "backfill",
    "crash",
    "power",
    "pause",
    "stop",
    "upgrade",
    "switched-off",
    "partition",
    "weather",
    "loss",
    "dup",
    "reorder",
    "clock",
    "wrong-clock",
    "disk-full",
    "disk-error",
    "store",
    "store-out",
    "store-slow",
];
/// The tables of which only some settings apply to a fleet.
const SETTINGS: [(&str, &[&str]); 3] = [
    ("workload", &["queries_per_second"]),
    ("expect", &["recovery", "quiet", "errors", "messages"]),
    ("cluster", &["replication_factor", "write_acks"]),
];
/// The node settings that the simulator sets itself, or that hide lines which the model expects.
const RESERVED: [&str; 7] = [
    "site.join",
    "site.forward",
    "site.tenants",
    "site.selectors",
    "limits.retention_period",
    "limits.retention_stream",
    "limits.max_query_length",
];

/// A site of a scenario.
#[derive(Clone, Debug)]
pub(crate) struct SitePlan {
    pub(crate) name: String,
    /// The host numbers of its nodes.
    pub(crate) nodes: Vec<usize>,
    pub(crate) bits_per_second: u64,
    /// The link to the hub, in each direction.
    pub(crate) link: Weather,
    pub(crate) forward: Vec<String>,
    pub(crate) workload: SiteWorkload,
}

/// Rejects the settings and faults that a fleet would ignore or cannot check. `written` is the file without defaults.
pub(super) fn check_supported(file: &File, written: &toml::Table, options: &Options) -> Result<()> {
    let drawn = options.kinds.as_ref().unwrap_or(&file.faults.kinds);
    if file.site.is_empty() {
        let needs_sites = drawn.iter().any(|kind| matches!(kind, Kind::LinkDown | Kind::LinkSilent));
        ensure!(!needs_sites, "the faults `link-down` and `link-silent` need a `[[site]]`");
        return Ok(());
    }
    for (table, valid) in SETTINGS {
        let mut keys =
            written.get(table).and_then(toml::Value::as_table).into_iter().flat_map(toml::Table::keys);
        if let Some(key) = keys.find(|key| !valid.contains(&key.as_str())) {
            bail!(
                "`{table}.{key}` does not apply to a scenario with sites; valid settings: {}",
                valid.join(", ")
            );
        }
    }
    let drawn = drawn.iter().filter_map(|kind| Some(kind.to_possible_value()?.get_name().to_owned()));
    let scripted = written.get("fault").and_then(toml::Value::as_array).into_iter().flatten();
    let scripted = scripted.filter_map(|fault| Some(fault.get("kind")?.as_str()?.to_owned()));
    if let Some(kind) = drawn.chain(scripted).find(|kind| !FAULTS.contains(&kind.as_str())) {
        bail!("the fault `{kind}` is not supported with sites; valid kinds: {}", FAULTS.join(", "));
    }
    ensure!(file.node.iter().all(|node| !node.spare), "a hub cannot have `spare` nodes");
    let rate = file.workload.queries_per_second;
    ensure!((0.0..=100.0).contains(&rate), "`workload.queries_per_second` = `{rate}` must be 0 to 100");
    let configs = file.node.iter().map(|node| &node.config).chain(file.site.iter().map(|site| &site.config));
    let mut keys = configs.chain([&file.config]).flat_map(|config| flattened(config).into_keys());
    if let Some(key) = keys.find(|key| RESERVED.contains(&key.as_str())) {
        bail!(
            "`config.{key}` cannot be set in a scenario with sites; `grapevine-sim list fleet` shows what can"
        );
    }
    Ok(())
}

/// Appends the nodes of all sites to those of the hub.
pub(super) fn add(file: &File, nodes: &mut Vec<NodePlan>) -> Result<Vec<SitePlan>> {
    let sizes = file.site.iter().map(|group| group.nodes.saturating_mul(group.count.unwrap_or(1)));
    let total = sizes.fold(0, usize::saturating_add);
    ensure!(total <= NODES_MAX, "too many nodes at sites (`{total}`); the maximum is {NODES_MAX}");
    let mut sites: Vec<SitePlan> = Vec::new();
    for group in &file.site {
        let template = template(group).with_context(|| format!("site `{}`", group.name))?;
        for name in numbered(&group.name, "", group.count) {
            let first = nodes.len();
            let names = numbered(&name, "-", (group.nodes > 1).then_some(group.nodes));
            let taken = nodes
                .iter()
                .map(|node| node.name.as_str())
                .chain(sites.iter().map(|site| site.name.as_str()));
            let is_new_name = |other: &&str| *other == name || names.iter().any(|name| name == other);
            if let Some(other) = taken.chain(["all", "clients"]).find(is_new_name) {
                bail!("the name `{other}` is already in use; rename the site `{}`", group.name);
            }
            nodes.extend(names.into_iter().map(|name| NodePlan {
                name,
                zone: group.name.clone(),
                weight: 100,
                spare: false,
                clone_of: None,
                config: config(file, group),
            }));
            sites.push(SitePlan { name, nodes: (first..nodes.len()).collect(), ..template.clone() });
        }
    }
    Ok(sites)
}

/// Sets the links between each site and the hub, whose nodes come first.
pub(super) fn link_to_hub(sites: &[SitePlan], links: &mut [Vec<Weather>]) {
    let Some(hub_size) = sites.first().map(|site| site.nodes[0]) else { return };
    for site in sites {
        for node in &site.nodes {
            links[*node][..hub_size].fill(site.link);
            links[..hub_size].iter_mut().for_each(|from| from[*node] = site.link);
        }
    }
}

fn numbered(name: &str, separator: &str, count: Option<usize>) -> Vec<String> {
    match count {
        None => vec![name.to_owned()],
        Some(count) => (1..=count).map(|number| format!("{name}{separator}{number}")).collect(),
    }
}

fn config(file: &File, group: &Site) -> BTreeMap<String, String> {
    let mut config = flattened(&file.config);
    config.extend(flattened(&group.config));
    config.insert("site.forward".to_owned(), toml::Value::from(group.forward.clone()).to_string());
    config
}

/// What the sites of a group have in common.
fn template(group: &Site) -> Result<SitePlan> {
    let Site { name, link, workload, forward, .. } = group.clone();
    let is_valid = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    ensure!(
        !name.is_empty() && name.chars().all(is_valid),
        "invalid name; use lowercase letters, digits and `-`"
    );
    ensure!(group.nodes > 0 && group.count != Some(0), "`count` and `nodes` must be at least 1");
    ensure!(
        (2 * LOCAL_LATENCY..=Duration::from_secs(60)).contains(&link.round_trip.0),
        "`link.round_trip` = `{}` must be 20ms to 1m",
        link.round_trip
    );
    ensure!(
        (0.0..=LINES_PER_SECOND_MAX).contains(&workload.lines_per_second),
        "`workload.lines_per_second` = `{}` must be 0 to {LINES_PER_SECOND_MAX}",
        workload.lines_per_second
    );
    ensure!(
        !workload.apps.is_empty() && !workload.apps.contains(&String::new()),
        "`workload.apps` needs at least one name, and no empty one"
    );
    permille("workload.late", workload.late)?;
    check_age("workload.late_by", workload.late_by)?;
    ForwardRules::compile(&forward)?;
    let bits_per_second = bits_per_second(&link.bandwidth).with_context(|| {
        format!(
            "invalid `link.bandwidth` `{}`; use a value such as 64kbit/s or 1.5Mbit/s, at least 1kbit/s",
            link.bandwidth
        )
    })?;
    let loss_permille = permille("link.loss", link.loss)?;
    let link = Weather { latency: link.round_trip.0 / 2, loss_permille, ..Weather::default() };
    Ok(SitePlan { name, nodes: Vec::new(), bits_per_second, link, forward, workload })
}

/// Limits how far lines are backdated, since each day has its own index.
pub(super) fn check_age(key: &str, age: Period) -> Result<Duration> {
    ensure!(age <= Period::seconds(365 * 86_400), "`{key}` = `{age}` is too long; the maximum is 365d");
    Ok(age.0)
}

fn bits_per_second(text: &str) -> Option<u64> {
    let units = [("kbit/s", 1e3), ("Mbit/s", 1e6), ("Gbit/s", 1e9)];
    let (number, factor) =
        units.into_iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, factor)))?;
    let bits = number.trim().parse::<f64>().ok()? * factor;
    (bits >= 1e3).then_some(bits as u64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::net::Outage;
    use crate::scenario::{Options, Scenario};
    use crate::schedule::Fault;

    fn read(text: &str) -> anyhow::Result<Scenario> {
        Scenario::parse(
            "test",
            &format!("about = 'x'\nnode = [{{ name = 'hub' }}]\n{text}"),
            &Options::default(),
        )
    }

    #[test]
    fn groups_become_sites_with_nodes_and_links() {
        let text = "
            site = [
                { name = 'shop', count = 2, link = { bandwidth = '1.5 Mbit/s', round_trip = '600ms' } },
                { name = 'plant', nodes = 2 },
            ]
            fault = [
                { kind = 'link-down', at = '1s', sites = ['shop'], length = '1s' },
                { kind = 'crash', at = '2s', nodes = ['plant'], down = '1s' },
            ]";
        let scenario = read(text).unwrap();
        let names: Vec<&str> = scenario.nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["hub", "shop1", "shop2", "plant-1", "plant-2"]);
        assert_eq!((scenario.cluster_of(0), scenario.cluster_of(4)), (vec![0], vec![3, 4]));
        assert_eq!(scenario.sites[1].bits_per_second, 1_500_000);
        let latency = |from: usize, to: usize| scenario.links[from][to].latency.as_millis();
        assert_eq!((latency(0, 2), latency(2, 0), latency(3, 4)), (300, 300, 10));
        let length = Duration::from_secs(1);
        assert_eq!(scenario.events[0].fault, Fault::Link { sites: vec![0, 1], outage: Outage::Down, length });
        assert_eq!(scenario.events[1].fault, Fault::Crash { nodes: vec![3, 4], down: length });
    }

    #[test]
    fn an_invalid_fleet_is_rejected_with_the_reason() {
        for (text, reason) in [
            ("count = 0", "site `a`: `count` and `nodes` must be at least 1"),
            ("count = 200\nnodes = 3", "too many nodes at sites (`600`)"),
            ("link.bandwidth = '64KB'", "invalid `link.bandwidth` `64KB`"),
            ("link.round_trip = '1ms'", "must be 20ms to 1m"),
            ("link.loss = 5.0", "0.0 to 1.0"),
            ("forward = ['error']", "invalid forwarding rule `error`"),
            ("workload.apps = []", "at least one name"),
            ("workload.lines_per_second = nan", "must be 0 to 10000"),
            ("workload.late_by = '2y'", "the maximum is 365d"),
            ("config.site.selectors = []", "`config.site.selectors` cannot be set"),
            ("[[site]]\nname = 'hub'", "`hub` is already in use"),
            ("[[site]]\nname = 'a/b'", "invalid name"),
            ("[expect]\ntails = true", "`expect.tails` does not apply"),
            ("[faults]\nkinds = ['rot']", "`rot` is not supported with sites"),
            ("[[fault]]\nkind = 'backup'\nat = '1s'\nnodes = ['a']", "`backup` is not supported with sites"),
            (
                "[[fault]]\nkind = 'wipe'\nat = '1s'\nsites = ['b']\ndown = '1s'",
                "unknown site `b`; valid names: a",
            ),
        ] {
            let error = format!("{:#}", read(&format!("[[site]]\nname = 'a'\n{text}")).unwrap_err());
            assert!(error.contains(reason), "{text}: {error}");
        }
        assert!(
            format!("{:#}", read("faults.kinds = ['link-down']").unwrap_err()).contains("need a `[[site]]`")
        );
    }
}
