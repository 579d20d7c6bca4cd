//! Removes the streams of other nodes from a restored pack.
//!
//! Under a different ring nearly every pack has some streams of every node, so whole packs would fill each disk with
//! the whole backup. Rebalancing later splits the trimmed packs into parts that are identical on all replicas.

use std::fs::File;

use anyhow::{Context, Result};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{NewPack, PackState};
use grapevine_storage::pack::PackReader;

/// Replaces a verified pack in a local store with its streams in `share`. Returns the number of their lines, or `None`
/// if the pack stays as it is.
pub(super) async fn trim(
    env: &Env,
    store: &ChunkStore,
    key: &str,
    share: &TokenRangeSet,
) -> Result<Option<u64>> {
    let Some(path) = store.local_path(key) else { return Ok(None) };
    let open = move || {
        let source = PackReader::open(File::open(path)?)?;
        anyhow::Ok((source.directory()?.streams, source))
    };
    let (mut streams, source) = env.exec.run(Lane::Disk, open).await?;
    if streams.iter().all(|stream| share.holds(stream.id)) {
        return Ok(None);
    }
    streams.retain(|stream| share.holds(stream.id));
    let mut lines = 0;
    if !streams.is_empty() {
        let name = PackName::parse(key).context("invalid pack name")?;
        let (tenant, day, dir) = (name.tenant.to_owned(), name.day, env.data_dir.join("spool"));
        let extract = move || {
            let spool = Spool::open(&dir)?;
            let summary = spool.extract(&tenant, day, &source, &streams)?;
            let key = object_key(&tenant, day, &summary);
            let part = NewPack::of_summary(&tenant, &key, PackState::Spooled, &summary, Vec::new());
            anyhow::Ok((spool.path(&key), part.record))
        };
        let (spooled, part) = env.exec.run(Lane::Disk, extract).await?;
        store.put_file(&part.object_key, &spooled).await?;
        env.exec.run(Lane::Disk, move || std::fs::remove_file(spooled)).await?;
        lines = part.entries;
    }
    #[expect(clippy::disallowed_methods, reason = "the restore has just written this file")]
    store.delete(key).await?;
    Ok(Some(lines))
}
