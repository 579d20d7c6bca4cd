//! The directory that holds the ingested load of each binary, so that `--keep` can reuse it in a later run.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::generator::{DAY_S, Generator, Layout, SECOND_NS};
use super::queries::STEP_S;
use crate::bench::node::Node;
use crate::bench::{Options, wall_now_ns};

/// The resources that ingestion and its background work used.
#[derive(Clone, Copy)]
pub(super) struct IngestCost {
    pub(super) cpu_ms: f64,
    pub(super) peak_rss_mib: Option<f64>,
}

/// A load, and the directory in which it is stored.
pub(super) struct Dataset {
    folder: PathBuf,
    pub(super) load: Generator,
}

impl Dataset {
    /// Opens or creates the directory. Fails if it was created for a different load.
    pub(super) fn open(folder: &Path, layout: Layout, options: &Options) -> Result<Self> {
        let mut description = json!({
            "layout": format!("{layout:?}"),
            "mb": options.text_mb,
            "s3": options.s3,
            "merged": options.merged
        });
        if options.search {
            description["search"] = true.into();
        }
        let manifest = folder.join("load.json");
        if !manifest.exists() {
            let now_s = wall_now_ns() / SECOND_NS;
            let end_s = if options.merged { now_s - now_s % DAY_S - DAY_S } else { now_s - now_s % STEP_S };
            std::fs::create_dir_all(folder)?;
            std::fs::write(&manifest, json!({"load": description, "end_s": end_s}).to_string())?;
        }
        let stored: Value = serde_json::from_slice(&std::fs::read(&manifest)?)?;
        ensure!(
            stored["load"] == description,
            "`{}` holds a different load: {}",
            folder.display(),
            stored["load"]
        );
        let end_s = stored["end_s"].as_i64().context("`load.json` has no end time")?;
        let load = Generator::new(layout, options.text_mb * 1_000_000, end_s);
        let load = Generator { has_quiet_hosts: options.search, ..load };
        Ok(Dataset { folder: std::path::absolute(folder)?, load })
    }

    /// Ingests the load into the subdirectory `name`, unless an earlier run did. Returns that directory, and
    /// the cost if this run ingested it.
    pub(super) async fn ingest(
        &self,
        name: &str,
        binary: &str,
        options: &Options,
    ) -> Result<(PathBuf, Option<IngestCost>)> {
        let folder = self.folder.join(name);
        if folder.exists() {
            return Ok((folder, None));
        }
        // The rename ensures that an interrupted ingestion is never reused.
        let partial = tempfile::tempdir_in(&self.folder)?;
        let mut node = Node::start(binary, partial.path(), options).await?;
        let cpu_ms = node.ingest(self.load.batches()).await?;
        let cost = IngestCost { cpu_ms, peak_rss_mib: node.server.peak_rss_mib() };
        node.server.stop()?;
        drop(node);
        std::fs::rename(partial.keep(), &folder)?;
        Ok((folder, Some(cost)))
    }
}
