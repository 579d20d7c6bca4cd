//! `grapevine restore`: brings back what `grapevine backup` has copied, and proves that it is all there.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::backup::copy::{Copied, Copier, Proof};
use super::backup::{FILES, LISTS, PACKS, Pack, node, read_list, store};
use super::exit::Exit;
use super::offline::open_with;
use super::output::tell;
use super::service::Place;
use super::sources::ConfigArgs;
use crate::config::Config;
use crate::env::Env;

/// Bytes of a small file: some times what one has.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Arguments of `grapevine restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Where the backup is: a directory, or s3://BUCKET/PREFIX.
    place: String,
    /// The machine whose rules, silences and searches are restored [default: this one].
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    config: ConfigArgs,
}

/// Brings back the packs that the node lacks, and indexes them. A service is stopped meanwhile; what it has stays. Ends with 5 if a
/// line that was backed up is not there.
///
/// # Errors
/// A node runs, there is no backup, or a place cannot be reached.
pub async fn run(args: RestoreArgs) -> Result<Exit> {
    let place = Place::of(&args.config, Vec::new())?;
    place.await_stopped(Box::pin(restore(args, &place.config))).await
}

async fn restore(args: RestoreArgs, config: &Config) -> Result<Exit> {
    let dir = &config.server.data_dir;
    std::fs::create_dir_all(dir).with_context(|| format!("make the data directory `{}`", dir.display()))?;
    let stopped = open_with(config).await?;
    let from = store(config, &Env::system(dir.clone()), Some(&args.place))?;
    let mut packs: BTreeMap<String, Pack> = BTreeMap::new();
    for object in from.list(LISTS).await? {
        let list = read_list(&from, &object.key).await?;
        packs.extend(list.packs.into_iter().filter(|(_, pack)| pack.gone.is_none()));
    }
    ensure!(!packs.is_empty(), "there is no backup in `{}`", args.place);
    let copier = Copier::new(dir);
    let has: BTreeMap<String, u64> =
        stopped.store.list("").await?.into_iter().map(|object| (object.key, object.bytes)).collect();
    let (mut brought, mut lines, mut expected, mut missing) = (0, 0, 0, Vec::new());
    for (key, pack) in &packs {
        expected += pack.lines;
        if has.get(key) == Some(&pack.bytes) {
            lines += pack.lines;
            continue;
        }
        let kept = format!("{PACKS}/{key}");
        match copier.pack((&from, &kept), (&stopped.store, key), pack.bytes, Proof::Hash(pack.lines)).await? {
            Copied::Whole(found) => (brought, lines) = (brought + 1, lines + found),
            Copied::Gone => missing.push(format!("`{key}` is not in the backup")),
            Copied::Damaged(why) => missing.push(format!("`{key}` is damaged in the backup: {why}")),
        }
    }
    let files = format!("{FILES}/{}", args.node.unwrap_or_else(node));
    for object in from.list(&files).await? {
        let name = object.key.rsplit('/').next().unwrap_or_default();
        let path = dir.join(name);
        if !path.exists() && object.bytes <= FILE_BYTES_MAX {
            let bytes = from.get_range(&object.key, 0..object.bytes).await?;
            std::fs::write(&path, bytes).with_context(|| format!("write `{}`", path.display()))?;
        }
    }
    let indexed: BTreeSet<_> = stopped.keeper.stored_days().await?;
    for day in indexed {
        for (key, why) in stopped.keeper.rebuild_day(day).await?.unreadable {
            missing.push(format!("`{key}` cannot be indexed: {why}"));
        }
    }
    missing.iter().for_each(|problem| tell(format_args!("{problem}")));
    tell(format_args!(
        "{brought} of {} packs brought back; {lines} lines are there, of {expected} that were backed up",
        packs.len()
    ));
    Ok(if missing.is_empty() && lines == expected { Exit::Done } else { Exit::Incomplete })
}
