//! `grapevine backup`: copies to another place what cannot be made again, as far as that place lacks it.
//!
//! There is a list of packs for each node, so members with packs of their own may share a place. What a node no longer has
//! stays for a while: whoever deleted it by mistake has the backup still.

pub(super) mod copy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind};
use serde::{Deserialize, Serialize};

use self::copy::{Copied, Copier, Proof};
use super::arguments::ClientArgs;
use super::client::Client;
use super::exit::{Exit, of};
use super::output::tell;
use super::service::Place;
use super::sources::ConfigArgs;
use crate::config::Config;
use crate::config::units::Period;
use crate::env::{Env, SystemClock, WallClock};
use crate::ingester::pack_name::PackName;
use crate::node::open_store;

/// Where packs lie in a backup, under the keys that they have in a chunk store.
pub(super) const PACKS: &str = "packs";
/// Where each node's list is.
pub(super) const LISTS: &str = "lists";
/// Where the small files of each node are.
pub(super) const FILES: &str = "files";
/// How often the chunk store is looked through: packs are merged while they are copied.
const PASSES_MAX: usize = 10;
/// Bytes of a list: a million packs.
const LIST_BYTES_MAX: u64 = 256 << 20;

/// Arguments of `grapevine backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// Where to: a directory, best on another machine's disk, or s3://BUCKET/PREFIX.
    place: String,
    /// How long the backup keeps what the node no longer has.
    #[arg(long, value_name = "DURATION", default_value = "30d")]
    keep: Period,
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// What a node had when it was backed up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct List {
    /// Packs by their keys.
    pub(super) packs: BTreeMap<String, Pack>,
}

/// A pack in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pack {
    pub(super) bytes: u64,
    pub(super) lines: u64,
    /// Since when the node has it no longer, seconds since 1970.
    pub(super) gone: Option<i64>,
}

/// Runs `grapevine backup`. Ends with 5 if a pack is damaged.
///
/// # Errors
/// The node refuses to write its packs, or one of the two places cannot be reached.
pub async fn run(args: BackupArgs) -> Result<Exit> {
    let config = Place::of(&args.config, Vec::new())?.config;
    let client = Client::new(&args.client)?;
    flush(&client).await?;
    let env = Env::system(config.server.data_dir.clone());
    let (from, to) = (store(&config, &env, None)?, store(&config, &env, Some(&args.place))?);
    let copier = Copier::new(&config.server.data_dir);
    let list_key = format!("{LISTS}/{}.json", node());
    let mut list = read_list(&to, &list_key).await?;
    let (mut copied, mut damaged) = (0, BTreeMap::new());
    for pass in 1..=PASSES_MAX {
        let there: BTreeMap<String, u64> =
            to.list(PACKS).await?.into_iter().map(|object| (object.key, object.bytes)).collect();
        let mut objects = stored_packs(&from).await?;
        // All is copied where no node tells, and where no further pass could make up for a successor that is damaged.
        if pass < PASSES_MAX
            && let Ok(successors) = client.get("/packs/replaced", &[]).await
        {
            leave_out_replaced(&mut objects, successors, &damaged);
        }
        list.note(&objects, SystemClock.now() / 1_000_000_000);
        let is_there = |key: &String, bytes: &u64| {
            list.packs.get(key).is_some_and(|pack| pack.bytes == *bytes)
                && there.get(&format!("{PACKS}/{key}")) == Some(bytes)
        };
        let lacking: Vec<(String, u64)> = objects
            .into_iter()
            .filter(|(key, bytes)| !is_there(key, bytes) && !damaged.contains_key(key))
            .collect();
        if lacking.is_empty() {
            break;
        }
        for (key, bytes) in lacking {
            match copier.pack((&from, &key), (&to, &format!("{PACKS}/{key}")), bytes, Proof::Content).await? {
                Copied::Whole(lines) => {
                    list.packs.insert(key, Pack { bytes, lines, gone: None });
                    copied += 1;
                }
                Copied::Gone => {}
                Copied::Damaged(why) => drop(damaged.insert(key, why)),
            }
        }
    }
    for (key, why) in &damaged {
        tell(format_args!("`{key}` is damaged and was left out: {why}"));
    }
    let old = list.forget(SystemClock.now() / 1_000_000_000, args.keep);
    copier.text(&to, &list_key, &serde_json::to_vec(&list).context("write the list")?).await?;
    delete(&to, old).await?;
    for path in small_files(&config.server.data_dir)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let bytes = std::fs::read(&path).with_context(|| format!("read `{}`", path.display()))?;
        copier.text(&to, &format!("{FILES}/{}/{name}", node()), &bytes).await?;
    }
    let (packs, lines) = list.size();
    tell(format_args!("{copied} packs copied; {packs} packs with {lines} lines are in the backup"));
    Ok(if damaged.is_empty() { Exit::Done } else { Exit::Incomplete })
}

/// Keys and bytes.
async fn stored_packs(store: &ChunkStore) -> Result<BTreeMap<String, u64>> {
    let objects = store.list("").await?.into_iter().filter(|object| PackName::parse(&object.key).is_some());
    Ok(objects.map(|object| (object.key, object.bytes)).collect())
}

/// Packs that were merged stay in a store for a while. They are wanted only as long as what was made of them is not to be had.
fn leave_out_replaced(
    objects: &mut BTreeMap<String, u64>,
    successors: BTreeMap<String, String>,
    damaged: &BTreeMap<String, String>,
) {
    for (old, new) in successors {
        if objects.contains_key(&new) && !damaged.contains_key(&new) {
            objects.remove(&old);
        }
    }
}

impl List {
    /// Notes which packs a node has now.
    fn note(&mut self, objects: &BTreeMap<String, u64>, now: i64) {
        for (key, pack) in &mut self.packs {
            pack.gone = if objects.contains_key(key) { None } else { pack.gone.or(Some(now)) };
        }
    }

    /// Takes out, and gives back, what has been gone for longer than is said.
    fn forget(&mut self, now: i64, keep: Period) -> Vec<String> {
        let oldest = now.saturating_sub(i64::try_from(keep.0.as_secs()).unwrap_or(i64::MAX));
        let is_old = |pack: &Pack| pack.gone.is_some_and(|gone| gone < oldest);
        let old = self.packs.iter().filter(|(_, pack)| is_old(pack)).map(|(key, _)| key.clone()).collect();
        self.packs.retain(|_, pack| !is_old(pack));
        old
    }

    /// Packs that the node had at the last backup, and their lines.
    pub(super) fn size(&self) -> (usize, u64) {
        let had = || self.packs.values().filter(|pack| pack.gone.is_none());
        (had().count(), had().map(|pack| pack.lines).sum())
    }
}

/// Has the node write all it holds in memory into packs. Without a node there is nothing in memory.
async fn flush(client: &Client) -> Result<()> {
    match client.post("/flush", "text/plain", Vec::new()).await {
        Err(error) if of(&error) == Exit::Unreachable => {
            eprintln!("{error:#}\nOnly what is in packs is backed up.");
            Ok(())
        }
        flushed => flushed,
    }
}

/// The name under which this machine's list is kept.
pub(super) fn node() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    name.chars().map(|c| if c.is_ascii_alphanumeric() || "-._".contains(c) { c } else { '_' }).collect()
}

/// The chunk store of a node, or another place that is reached with the same keys.
pub(super) fn store(config: &Config, env: &Env, place: Option<&str>) -> Result<ChunkStore> {
    let mut config = config.clone();
    if let Some(place) = place {
        config.server.chunk_store = match place.contains("://") {
            true => place.to_owned(),
            false => std::path::absolute(place).context("find the directory")?.display().to_string(),
        };
    }
    open_store(&config, env.seed, |name| std::env::var(name).ok())
}

pub(super) async fn read_list(store: &ChunkStore, key: &str) -> Result<List> {
    let bytes = match store.head(key).await {
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(List::default()),
        object => object?.bytes,
    };
    anyhow::ensure!(bytes <= LIST_BYTES_MAX, "`{key}` has {bytes} bytes, of {LIST_BYTES_MAX} at most");
    let text = store.get_range(key, 0..bytes).await?;
    serde_json::from_slice(&text).with_context(|| format!("understand `{key}` of the backup"))
}

/// Deletes packs that no node's list has any more.
async fn delete(store: &ChunkStore, old: Vec<String>) -> Result<()> {
    if old.is_empty() {
        return Ok(());
    }
    let mut kept = std::collections::BTreeSet::new();
    for object in store.list(LISTS).await? {
        kept.extend(read_list(store, &object.key).await?.packs.into_keys());
    }
    for key in old.iter().filter(|key| !kept.contains(*key)) {
        store.delete(&format!("{PACKS}/{key}")).await?;
    }
    Ok(())
}

/// What a node keeps beside its packs, its log and its place in a cluster: rules, silences, searches, delete requests.
fn small_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(dir).with_context(|| format!("look through `{}`", dir.display()))?;
    let paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<PathBuf>>>()?;
    let is_one = |path: &PathBuf| {
        path.extension().is_some_and(|ending| ending == "json" || ending == "bin") && path.is_file()
    };
    Ok(paths.into_iter().filter(is_one).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{List, Pack, leave_out_replaced};
    use crate::config::units::Period;

    #[test]
    fn what_a_node_no_longer_has_is_kept_for_a_while() {
        let pack = |gone| Pack { bytes: 1, lines: 5, gone };
        let packs =
            [("a".to_owned(), pack(None)), ("b".to_owned(), pack(None)), ("c".to_owned(), pack(Some(7)))];
        let mut list = List { packs: packs.into() };
        let day = 86_400;
        let has = |keys: &[&str]| keys.iter().map(|key| ((*key).to_owned(), 1)).collect::<BTreeMap<_, _>>();
        list.note(&has(&["a", "c"]), day);
        assert_eq!((list.size(), list.packs["b"].gone), ((2, 10), Some(day)));
        list.note(&has(&["a"]), 2 * day);
        assert_eq!((list.packs["b"].gone, list.packs["c"].gone), (Some(day), Some(2 * day)));
        assert_eq!(list.forget(9 * day, Period::days(8)), Vec::<String>::new());
        assert_eq!(list.forget(9 * day + 1, Period::days(8)), ["b"]);
        assert_eq!(list.packs.len(), 2);
    }

    #[test]
    fn a_merged_pack_is_left_out_only_for_a_successor_that_is_there_and_whole() {
        let texts = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(one, other)| ((*one).to_owned(), (*other).to_owned())).collect()
        };
        let mut objects = ["a", "b", "c", "damaged", "whole"].map(|key| (key.to_owned(), 1)).into();
        let successors = texts(&[("a", "whole"), ("b", "in the spool"), ("c", "damaged")]);
        leave_out_replaced(&mut objects, successors, &texts(&[("damaged", "")]));
        assert_eq!(Vec::from_iter(objects.keys()), ["b", "c", "damaged", "whole"]);
    }
}
