//! `grapevine fsck`: checks that the packs, index, spool and chunk store of a stopped node are consistent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use anyhow::Result;
use clap::Args;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_server::packs::catalog::replacements::replaced_by;
use grapevine_server::packs::listing;
use grapevine_storage::index::{Day, PackId, PackState};
use grapevine_storage::pack::verify;
use grapevine_storage::wal;

use super::offline::{Stopped, open};
use crate::cli::exit::Exit;
use crate::cli::output::{counted, tell};
use crate::cli::server::config_sources::ConfigArgs;

/// Arguments of `grapevine fsck`.
#[derive(Debug, Args)]
pub(crate) struct FsckArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Also read every pack on the local disk and verify its checksums.
    #[arg(long)]
    deep: bool,
    /// Add packs that are missing from the index. This does not delete any data.
    #[arg(long)]
    fix: bool,
}

/// A problem and its fix.
struct Finding {
    what: String,
    mends: &'static str,
}

const RUN_FIX: &str = "to repair it, run `grapevine fsck --fix` or start the node";
const REBUILD: &str = "to repair it, run `grapevine index rebuild` or start the node";
const NO_TOMBSTONES: &str =
    "deleted lines reappear if their old packs are still stored; check that day after the rebuild";
const NO_PACK: &str = "if it was a pack, restore it from a backup; a node deletes an unreadable object with \
    a pack's name after a week";
const WAL_LOST: &str =
    "other replicas resend the records when the node starts; without replicas they are lost";
const REPLACED: &str = "no query needs it; it is safe to delete";
const KEPT: &str = "keep it: the node rebuilds the missing pack from its source packs when it starts";
const LOST: &str = "its lines are lost unless the object can be restored; queries warn that they are missing";
const DAMAGED: &str =
    "`grapevine pack cat` prints the intact blocks; restore the object from a backup if there is one";

/// Runs `grapevine fsck`. Exits with code 5 if it finds a problem in the data.
///
/// # Errors
/// A node is running, or a store is unavailable.
pub(crate) async fn run(args: FsckArgs) -> Result<Exit> {
    let stopped = open(&args.config).await?;
    let (mut packs, mut wrong, mut of_others, mut needless) = (0, 0, 0, 0);
    for day in stopped.compactor.stored_days().await? {
        // Opening a day verifies its checksum, and replaces a damaged index with an empty one.
        stopped.index.day(day)?;
        let damage = stopped.index.take_set_aside().pop().map(|aside| aside.reason);
        // A cluster node indexes only its own token ranges of a pack, and needs its peers to determine them.
        if args.fix && !stopped.is_member {
            let found = stopped.compactor.reconcile_day(day).await?;
            found
                .added
                .iter()
                .for_each(|key| tell(format_args!("{day}: repaired: added `{key}` to the index")));
        }
        let mut checked = check_day(&stopped, day, args.deep).await?;
        if let Some(reason) = damage {
            tell(format_args!("{day}: its index was damaged and has been set aside: {reason}"));
        }
        if stopped.index.days_without_tombstones().contains(&day) {
            let what = "the copy of its tombstones is missing or damaged too".to_owned();
            checked.findings.push(Finding { what, mends: NO_TOMBSTONES });
        }
        (packs, wrong) = (packs + checked.packs, wrong + checked.findings.len());
        (of_others, needless) = (of_others + checked.of_others, needless + checked.needless.len());
        for Finding { what, mends } in checked.findings.into_iter().chain(checked.needless) {
            tell(format_args!("{day}: {what}\n  {mends}"));
        }
    }
    for wal::Loss { segment, bytes, .. } in wal::find_losses(&stopped.data_dir.join("wal"))? {
        let what = format!("{bytes} bytes of acknowledged records are damaged or missing");
        tell(format_args!("write-ahead log segment {}: {what}\n  {WAL_LOST}", segment.0));
        wrong += 1;
    }
    if needless > 0 {
        tell(format_args!("{needless} compacted or deleted packs have reappeared in the chunk store"));
    }
    if of_others > 0 {
        tell(format_args!("{of_others} packs in the chunk store belong to other nodes"));
    }
    tell(format_args!("{} checked, {} found", counted(packs, "pack"), counted(wrong, "problem")));
    Ok(if wrong == 0 { Exit::Done } else { Exit::Incomplete })
}

/// The result of checking one day.
struct Checked {
    packs: usize,
    /// The number of packs that are not indexed here because they may belong to other nodes of the cluster.
    of_others: usize,
    /// Packs that this node has compacted or deleted and that have reappeared. They are harmless.
    needless: Vec<Finding>,
    findings: Vec<Finding>,
}

/// The packs that have a tombstone, each with the pack that replaced it.
#[derive(Default)]
struct Gone {
    by: BTreeMap<PackId, Option<PackId>>,
    /// The source packs of compacted packs that are missing.
    needed: BTreeSet<PackId>,
}

impl Gone {
    fn new(gone: Vec<(PackId, Option<PackId>)>, missing: &[PackId]) -> Self {
        let needed = missing.iter().flat_map(|id| replaced_by(&gone, *id)).collect();
        Gone { by: gone.into_iter().collect(), needed }
    }

    /// The finding for an object, or `None` if it is not a pack with a tombstone.
    fn finding(&self, object_key: &str) -> Option<Finding> {
        let id = PackId(PackName::parse(object_key)?.content_hash);
        let (what, mends) = match self.by.get(&id)? {
            Some(_) if self.needed.contains(&id) => ("is a source of a compacted pack that is missing", KEPT),
            Some(_) => ("was replaced by another pack and has reappeared", REPLACED),
            None => ("was deleted with all its lines and has reappeared", REPLACED),
        };
        Some(Finding { what: format!("object `{object_key}` {what}"), mends })
    }
}

async fn check_day(stopped: &Stopped, day: Day, deep: bool) -> Result<Checked> {
    let mut findings = Vec::new();
    let mut find = |what: String, mends| findings.push(Finding { what, mends });
    let listed = listing::objects_of(&stopped.store, day).await?;
    let mut stored: BTreeMap<String, u64> =
        listed.into_iter().map(|object| (object.key, object.bytes)).collect();
    let (mut records, mut given_up, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    let (mut gone, mut missing) = (Vec::new(), Vec::new());
    match stopped.index.day(day)? {
        Some(index) => {
            if index.is_incomplete()? {
                find("its index is incomplete".into(), REBUILD);
            }
            if let Err(error) = index.read(|snapshot| snapshot.check()) {
                find(error.to_string(), REBUILD);
            }
            records = index.read(|snapshot| snapshot.packs()).unwrap_or_default();
            given_up = index.given_up().unwrap_or_default();
            lost = index.lost().unwrap_or_default();
            gone = index.gone().unwrap_or_default();
        }
        None => find("it has no index".into(), REBUILD),
    }
    // A pack that is stored again is read at the next reconciliation, and one that is indexed is reported below.
    lost.retain(|(id, key)| !stored.contains_key(key) && !records.iter().any(|(known, _)| known == id));
    for (_, key) in lost {
        find(format!("pack `{key}` was announced by another node but cannot be found"), LOST);
    }
    for (id, record) in &records {
        let key = &record.object_key;
        let spooled = stopped.spool.path(key);
        let bytes = stored.remove(key);
        let mut local = match record.state {
            PackState::Spooled if spooled.is_file() => Some(spooled),
            _ => stopped.store.local_path(key),
        };
        for tier in stopped.store.tiers() {
            local = local.or(tier.open().await?.local_path(key).filter(|path| path.is_file()));
        }
        match bytes {
            _ if local.as_deref().is_some_and(|path| path.starts_with(stopped.spool.dir())) => {}
            None => {
                missing.push(*id);
                find(format!("pack `{key}` is in neither the spool nor the chunk store"), LOST);
            }
            Some(bytes) if bytes != record.bytes => {
                find(format!("pack `{key}` has {bytes} bytes instead of {}", record.bytes), DAMAGED);
            }
            Some(_) => {}
        }
        if let Some(file) = local.filter(|_| deep).and_then(|path| File::open(path).ok())
            && let Some(faults) = faults(*id, file).await?
        {
            find(format!("pack `{key}` is damaged in {}", counted(faults, "place")), DAMAGED);
        }
    }
    let gone = Gone::new(gone, &missing);
    let (mut of_others, mut needless) = (0, Vec::new());
    for (key, bytes) in stored.into_iter().filter(|(key, _)| !given_up.iter().any(|(other, _)| other == key))
    {
        if let Some(finding) = gone.finding(&key) {
            needless.push(finding);
            continue;
        }
        match stopped.compactor.damage_of(&key, bytes).await? {
            Some(why) => find(format!("object `{key}` is not a valid pack: {why}"), NO_PACK),
            None if stopped.is_member => of_others += 1,
            None => find(format!("object `{key}` is not in the index"), RUN_FIX),
        }
    }
    Ok(Checked { packs: records.len(), of_others, needless, findings })
}

/// The number of damaged places in a pack file, or `None` if it is intact.
async fn faults(id: PackId, file: File) -> Result<Option<usize>> {
    let verified = tokio::task::spawn_blocking(move || verify(file)).await?;
    let is_whole = verified.is_whole() && verified.content_hash == Some(id.0);
    Ok((!is_whole).then_some(verified.faults.len()))
}
