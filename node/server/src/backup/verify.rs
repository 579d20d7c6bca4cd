//! Reads every object of every snapshot, and replaces damaged ones where a good copy exists.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use grapevine_base::runtime::env::Env;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::ChunkStore;

use super::catalog::{Catalog, Entry};
use super::copy::{Origin, ReadFailures, Writer, check, read_small};
use super::manifest::{DAMAGED, Manifest, pack_object, state_object};
use super::prune::read_keys;
use super::state::{self, FILE_NAMES};

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// The number of snapshots that were checked.
    pub snapshots: usize,
    /// The number of packs in them.
    pub packs: usize,
    /// The objects that were damaged or missing and have been replaced.
    pub repaired: Vec<String>,
    /// What is still damaged or missing.
    pub damaged: Vec<String>,
}

impl VerifyReport {
    /// Whether every snapshot can be restored, and the latest one of every node is complete.
    pub fn is_complete(&self) -> bool {
        self.damaged.is_empty()
    }

    /// Records an attempt to replace an object. Verification continues if the backup is read-only.
    fn record(&mut self, problem: String, repair: Result<()>) {
        match repair {
            Ok(()) => self.repaired.push(problem),
            Err(error) => self.damaged.push(format!("{problem}, and was not replaced: {error:#}")),
        }
    }
}

/// Verifies a backup. `source` is the chunk store of the node in `env.data_dir`, which supplies replacements.
///
/// # Errors
/// The backup is unavailable or holds no snapshot.
#[compile_once]
pub async fn verify(env: &Env, place: &ChunkStore, source: Option<&ChunkStore>) -> Result<VerifyReport> {
    let catalog = Catalog::read(place).await?;
    ensure!(!catalog.is_empty(), "it contains no snapshots");
    let writer = Writer::new(env, place, "verify").await;
    let mut report = VerifyReport { packs: catalog.packs.len(), ..VerifyReport::default() };
    report.damaged.extend(catalog.unusable.iter().map(ToString::to_string));

    let (mut damaged, mut failures) = (BTreeSet::new(), ReadFailures::default());
    for (key, pack) in &catalog.packs {
        let object = pack_object(key);
        let fault = check(env, Origin::Object(place, &object), key).await.err();
        failures.record(fault.as_ref())?;
        let Some(fault) = fault else { continue };
        let repair = match source {
            None => Err(anyhow::anyhow!("run the command on a node that has the pack")),
            Some(store) => match writer
                .copy_pack(Origin::Object(store, key), key, &object, Some(pack.lines))
                .await
            {
                Ok(copied) => copied.map(drop).map_err(|fault| anyhow::anyhow!("the node's copy {fault}")),
                Err(error) => Err(error),
            },
        };
        if repair.is_err() {
            damaged.insert(key.clone());
        }
        report.record(format!("the copy of pack `{key}` {fault}"), repair);
    }

    let mut checked = BTreeSet::new();
    for entry in catalog.nodes.values().flatten() {
        report.snapshots += 1;
        verify_manifest(place, &writer, entry, &mut report).await?;
        for name in FILE_NAMES {
            let Some(key) = entry.snapshot.state.get(name).filter(|key| checked.insert(*key)) else {
                continue;
            };
            let Err(error) = state::read_object(place, key, name).await else { continue };
            let mut content = state::read_from_backup(place, &entry.snapshot, name).await.ok();
            if content.is_none() && source.is_some() {
                let own = state::read_from_node(env, name).await.ok().flatten();
                content = own.filter(|content| state_object(content) == *key);
            }
            let repair = match content {
                Some(content) => writer.put(key, content).await,
                None => Err(anyhow::anyhow!("there is no other copy")),
            };
            report.record(format!("`{name}` of snapshot {}: {error:#}", entry.snapshot.id()), repair);
        }
        if !damaged.is_empty() {
            let count =
                entry.manifest(place).await?.packs.keys().filter(|key| damaged.contains(*key)).count();
            let id = entry.snapshot.id();
            report.damaged.extend((count > 0).then(|| format!("snapshot {id} needs {count} of these packs")));
        }
    }
    for Entry { snapshot, .. } in catalog.nodes.values().filter_map(|entries| entries.last()) {
        let missing = snapshot.missing.iter();
        report.damaged.extend(
            missing.map(|text| format!("the latest snapshot {} is incomplete: {text}", snapshot.id())),
        );
    }
    if read_keys(place, DAMAGED).await?.unwrap_or_default() != damaged {
        // With read-only credentials the report is the only record.
        let _ = writer.put(DAMAGED, serde_json::to_vec(&damaged)?.into()).await;
    }
    Ok(report)
}

/// Replaces a damaged or missing copy of a manifest with the other copy.
async fn verify_manifest(
    place: &ChunkStore,
    writer: &Writer<'_>,
    entry: &Entry,
    report: &mut VerifyReport,
) -> Result<()> {
    let Some(name) = &entry.name else { return Ok(()) };
    let (mut intact, mut damaged) = (None, Vec::new());
    for key in name.keys() {
        match read_small(place, &key)
            .await
            .ok()
            .flatten()
            .filter(|bytes| Manifest::decode(name, bytes).is_ok())
        {
            Some(bytes) => intact = Some(bytes),
            None => damaged.push(key),
        }
    }
    // Without an intact copy it has expired since the catalog was read.
    let Some(bytes) = intact else { return Ok(()) };
    for key in damaged {
        let repair = writer.put(&key, bytes.clone()).await;
        report.record(format!("the manifest `{key}` is damaged or missing"), repair);
    }
    Ok(())
}
