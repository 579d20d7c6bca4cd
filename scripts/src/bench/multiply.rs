//! `--needle --times N`: simulates a node with N times the data without storing it.
//!
//! Each pack gets additional hard links, which are indexed under their own streams. The index, the sidecars
//! and the query's work on them are therefore real, and real text is read wherever a Bloom filter matches.

use std::fs::File;

use anyhow::{Context, Result};
use grapevine_storage::index::{Index, IndexOptions, NewPack, PackId, PackState};
use grapevine_storage::pack::{PackReader, PackSummary};
use grapevine_storage::skip_index::SidecarKind;
use grapevine_storage::stream::{Labels, StreamId};
use tokio::time::Instant;

use super::needle::LITERALS;
use super::server::Server;

/// The limits of these figures.
const NOT_SIMULATED: &str = "Limits of the simulation: the copies have the same Bloom filters and the same hour, their other \
     sidecars are copied instead of built, and their text is in the page cache. Search terms that occur \
     in the load or pass one of its Bloom filters are therefore omitted, because they would read N times \
     as much. Each of the other terms occurs in one stored line.";

/// Lets sidecars use nearly the whole disk, because the packs, which would be six times as large, are only hard links.
pub(super) const SETTINGS: [&str; 3] =
    ["disk.search_index_percent=90", "disk.refuse_percent=98", "disk.read_only_percent=99"];

/// Stops the server, multiplies its data, and restarts it. Then pushes one line with all search terms at `at_ns`, and
/// builds the search index.
pub(super) async fn multiply(
    server: &mut Server,
    data_dir: &std::path::Path,
    times: u32,
    at_ns: i64,
) -> Result<()> {
    server.stop()?;
    let (index, packs) =
        (Index::open(&data_dir.join("index"), IndexOptions::default())?, data_dir.join("packs"));
    let (mut chunks, mut text_bytes) = (0, 0);
    for day in index.days()? {
        let day = index.day_or_create(day)?;
        for (id, record) in day.read(|snapshot| snapshot.packs())? {
            let path = packs.join(&record.object_key);
            let directory = PackReader::open(File::open(&path)?)?.directory()?;
            for copy in 1..times {
                let (mut directory, content_hash) = (directory.clone(), id.0 ^ u128::from(copy));
                for stream in &mut directory.streams {
                    let labels =
                        stream.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
                    stream.labels = Labels::new(labels.chain([("copy".to_owned(), copy.to_string())]));
                    stream.id = StreamId::of(&record.tenant, &stream.labels);
                }
                let key = record.object_key.replace(&id.to_string(), &format!("{content_hash:032x}"));
                std::fs::hard_link(&path, packs.join(&key))?;
                let summary =
                    PackSummary { directory, footer: record.footer(), length: record.bytes, content_hash };
                let mut pack =
                    NewPack::of_summary(&record.tenant, &key, PackState::Shipped, &summary, Vec::new());
                // Make the pack appear too large for compaction.
                pack.record.bytes = pack.record.bytes.max(64 << 20);
                day.add_pack(&pack)?;
                for kind in [SidecarKind::Inverted, SidecarKind::Names] {
                    let [own, of_copy] =
                        [id, PackId(content_hash)].map(|id| day.sidecars().of_kind(kind).path(id));
                    if own.exists() {
                        std::fs::copy(own, of_copy)?;
                    }
                }
            }
            chunks += record.chunks * times;
            text_bytes += record.text_bytes * u64::from(times);
        }
    }
    drop(index);
    server.launch().await?;
    let began = Instant::now();
    let line = LITERALS.map(|(_, text)| text).join(" ");
    let streams = serde_json::json!([{"stream": {"site": "bench"}, "values": [[at_ns.to_string(), line]]}]);
    server.target.push_json(serde_json::json!({ "streams": streams }).to_string()).await?;
    server.target.flush().await?;
    server.target.slice_filters().await?;
    let (cpu, wall) = (server.cpu_s().context("the node exited")?, began.elapsed().as_secs_f64());
    let index = super::stored_bytes(&data_dir.join("index"))? as f64 / 1e9;
    println!(
        "\n## the same {times} times: {:.0} GB in {chunks} chunks\n\n{NOT_SIMULATED}",
        text_bytes as f64 / 1e9
    );
    println!(
        "Startup and search index build: {cpu:.0} CPU s, {wall:.0} s. Index with sidecars: {index:.1} GB."
    );
    Ok(())
}
