//! `grapevine restore`: restores snapshots of a backup into the node on this host.

use std::io::IsTerminal;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use grapevine_base::config::sections::server::ChunkStore as Location;
use grapevine_base::runtime::env::Env;
use grapevine_server::backup::source::Settings;
use grapevine_server::backup::{self, At, RestoreOptions, RestorePlan};
use grapevine_server::stores::mount_points::StoreDirectory;
use grapevine_server::stores::open::ensure_mounted;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::Day;
use jiff::tz::TimeZone;

use super::backup::stores::{self, IfAbsent, complain, usage};
use super::hung_share::ensure_responds;
use super::lock::lock;
use super::owner::Owner;
use super::protection::{protect_stores, use_recorded};
use crate::cli::exit::Exit;
use crate::cli::output::tell;
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::data_dir::DataDir;
use crate::cli::server::service::Place;
use crate::cli::server::setup::restored;
use crate::cli::time;

/// Arguments of `grapevine restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Backup location: a directory or s3://BUCKET/PREFIX.
    #[arg(value_name = "DESTINATION")]
    place: String,
    /// Snapshot to restore, as shown by `grapevine backup list`. A time, such as 2026-01-31T12:00 or now-2d,
    /// selects each node's last snapshot up to that time [default: the latest snapshot of every node].
    #[arg(long, value_name = "SNAPSHOT|TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// Restore every pack in the backup, including those that only earlier snapshots have.
    #[arg(long, conflicts_with = "at")]
    all: bool,
    /// Restore a snapshot even if it is much smaller than an earlier one.
    #[arg(long)]
    allow_smaller: bool,
    /// Confirm that the chunk store or the cold store has lost its data, and is not just unmounted.
    #[arg(long)]
    allow_empty_store: bool,
    /// Node or host whose rules, silences, saved searches and dashboards are restored [default: all nodes].
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Restore only the logs of this tenant, and no rules or other state.
    #[arg(long, value_name = "TENANT", conflicts_with = "node")]
    tenant: Option<String>,
    /// Restore only the logs of these UTC days, and no rules or other state. For example, 2026-01-31 or
    /// 2026-01-01..2026-01-31, which includes both days.
    #[arg(long, value_name = "FIRST[..LAST]", value_parser = parse_days, conflicts_with = "node")]
    days: Option<RangeInclusive<Day>>,
    /// Confirm that all nodes of the cluster are stopped, and that each is restored before any starts.
    #[arg(long)]
    whole_cluster: bool,
    #[command(flatten)]
    config: ConfigArgs,
}

/// Runs `grapevine restore`. A service is stopped meanwhile. Exits with code 5 if anything could not be restored.
///
/// # Errors
/// A node is running, there is no such snapshot, it is much smaller than an earlier one, or a store is unavailable or
/// not mounted.
pub(crate) async fn run(args: RestoreArgs) -> Result<Exit> {
    let mut node = Place::with_unit(&args.config)?;
    let env = Env::system(node.config.server.data_dir.clone());
    // A unit or a file says how the node will start next, which may differ from how it last started.
    if let Some(recorded) =
        Settings::recorded(&env.data_dir).filter(|_| !node.is_service && args.config.config.is_none())
    {
        use_recorded(&recorded, &mut node.config)?;
    }
    let at = match &args.at {
        Some(text) => parse_at(text, env.clock.now(), &TimeZone::system()).ok_or_else(|| {
            usage(format!(
                "invalid --at `{text}`; name a snapshot as in web-1/7, or a time as in 2026-01-31T12:00"
            ))
        })?,
        None if args.all => At::All,
        None => At::Latest,
    };
    let is_confirmed = args.allow_smaller || matches!(at, At::Snapshot { .. });
    let place = stores::backup(&node, &env, &args.place, IfAbsent::Fail)?;
    let options = RestoreOptions { at, node: args.node };
    let plan = Box::pin(backup::plan_restore(&env, &place, &options)).await;
    let mut plan = plan.with_context(|| format!("read the backup `{}`", args.place))?;
    let data_dir = DataDir::of(&node);
    let is_replaced = data_dir.check_replacement()?;
    if args.tenant.is_some() || args.days.is_some() {
        // A part of a backup is meant to be added to the node's data.
        if is_replaced {
            data_dir.check().context("--days and --tenant add to existing data")?;
        }
        plan.limit(args.tenant.as_deref(), args.days.unwrap_or(Day(i32::MIN)..=Day(i32::MAX)))?;
    }
    if args.whole_cluster {
        plan.for_whole_cluster();
    }
    complain("warning", &plan.shrinkage);
    if !plan.shrinkage.is_empty() && !is_confirmed && !confirms()? {
        bail!(
            "nothing was restored; choose with --at or --all, or confirm the smaller snapshot with --allow-smaller"
        );
    }

    let lost = Box::pin(lost_stores(&node, &env, args.allow_empty_store)).await?;
    if node.is_service {
        restored::repair_access().context("give the service access to its configuration")?;
    }
    let work = async {
        if is_replaced {
            data_dir.accept()?;
            tell(format_args!("`{}` replaces the lost data directory", env.data_dir.display()));
        }
        restore(&node, &env, &place, plan, &lost).await
    };
    node.await_stopped(Box::pin(work)).await
}

/// The directories that have lost their data. It is an error if there is one and the operator has not confirmed that.
async fn lost_stores(node: &Place, env: &Env, is_confirmed: bool) -> Result<Vec<StoreDirectory>> {
    ensure_responds(&node.config)?;
    protect_stores(node)?;
    let directories = StoreDirectory::configured(&node.config, &|name| node.variable(name))?;

    let mut lost = Vec::new();
    for directory in directories {
        if directory.seems_unmounted(env).await? {
            ensure!(
                is_confirmed,
                "nothing was restored, because the {} store `{}` seems not to be mounted; mount it and restore again, or \
                 pass --allow-empty-store if its data is lost",
                if directory.is_cold { "cold" } else { "chunk" },
                directory.path.display()
            );
            lost.push(directory);
        }
    }
    Ok(lost)
}

fn parse_days(text: &str) -> Result<RangeInclusive<Day>, &'static str> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected a day such as 2026-01-31, or an ascending range such as 2026-01-01..2026-01-31"),
    }
}

fn parse_at(text: &str, now: i64, zone: &TimeZone) -> Option<At> {
    let (node, number) = text.split_once('/').map_or((None, text), |(node, number)| (Some(node), number));
    // Longer numbers are dates or timestamps.
    match number.parse() {
        Ok(parsed) if node.is_some() || number.len() < 8 => {
            Some(At::Snapshot { node: node.map(str::to_owned), number: parsed })
        }
        _ => time::parse(text, now, zone).map(|time| At::Time(time.div_euclid(1_000_000_000))),
    }
}

/// Asks the operator, if there is one at a terminal.
fn confirms() -> Result<bool> {
    if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(false);
    }
    eprint!("Restore the smaller snapshot anyway? [y/N] ");
    let mut reply = String::new();
    std::io::stdin().read_line(&mut reply).context("read the reply")?;
    Ok(["y", "yes"].contains(&reply.trim().to_ascii_lowercase().as_str()))
}

async fn restore(
    node: &Place,
    env: &Env,
    place: &ChunkStore,
    plan: RestorePlan,
    lost: &[StoreDirectory],
) -> Result<Exit> {
    let dir = &env.data_dir;
    std::fs::create_dir_all(dir).with_context(|| format!("create the data directory `{}`", dir.display()))?;
    let (_owner, _lock) = (Owner::of(dir), lock(dir)?);

    for directory in lost {
        let failure = || format!("prepare the store `{}`", directory.path.display());
        let _owner = Owner::making(&directory.path).with_context(failure)?;
        directory.accept_loss().with_context(failure)?;
    }

    let (_store_owner, destination) = match node.config.chunk_store()? {
        Location::Directory(path) => (
            Owner::making(&path).with_context(|| format!("create `{}`", path.display()))?,
            path.display().to_string(),
        ),
        Location::S3 { .. } => (None, node.config.server.chunk_store.clone()),
    };
    let cold = &node.config.cold.store;
    let _cold_owner = Owner::of(Path::new(cold.strip_prefix("file://").unwrap_or(cold)));

    // An empty bucket cannot be a mount point, so the restore continues, with a client that does not expect a marker.
    if matches!(node.config.chunk_store()?, Location::S3 { .. }) {
        let guarded = stores::chunk_store(node, env, IfAbsent::Create)?;
        if let Err(error) = ensure_mounted(&node.config, &guarded, |name| node.variable(name)).await {
            eprintln!(
                "warning: {error}\nwarning: continuing; if this is the wrong bucket, correct it and restore again"
            );
        }
    }

    let store = stores::chunk_store(node, env, IfAbsent::Create)?;
    tell(format_args!("restoring {} into `{destination}`", plan.snapshots.join(", ")));
    let report = Box::pin(backup::restore(env, &node.config, &store, place, plan)).await;
    let report = report.context("the restore did not finish; run it again")?;
    report.state.iter().for_each(|line| tell(format_args!("restored {line}")));
    complain("warning", &report.warnings);
    complain("error", &report.missing);
    tell(format_args!(
        "the restore is {}: of {} packs, {} were copied and {} damaged ones replaced; they hold {} lines",
        if report.is_complete() { "complete" } else { "INCOMPLETE" },
        report.packs,
        report.copied,
        report.replaced,
        report.lines
    ));
    Ok(if report.is_complete() { Exit::Done } else { Exit::Incomplete })
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use super::{At, parse_at};

    #[test]
    fn at_names_a_snapshot_or_a_time() {
        let at = |text| parse_at(text, 1_000_000 * 1_000_000_000, &TimeZone::UTC);
        assert_eq!(at("7"), Some(At::Snapshot { node: None, number: 7 }));
        assert_eq!(at("web-1/7"), Some(At::Snapshot { node: Some("web-1".to_owned()), number: 7 }));
        assert_eq!(at("now-1h"), Some(At::Time(1_000_000 - 3600)));
        assert_eq!(at("2023-11-14T22:13:20Z"), Some(At::Time(1_700_000_000)));
        assert_eq!(at("1700000000"), Some(At::Time(1_700_000_000)));
        assert_eq!(at("web-1/latest"), None);
    }
}
