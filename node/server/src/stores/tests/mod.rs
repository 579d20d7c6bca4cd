//! Tests of moves between the stores of a single node.

mod claims;
mod cold;
mod previous;

use std::io::Read;
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use grapevine_base::runtime::env::WallClock;
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation, StoreOptions};
use tempfile::TempDir;

use crate::backup::{At, BackupOptions, RestoreOptions, RestoreReport, plan_restore, restore};
use crate::node::open_store;
use crate::testbed::{SECOND, Testbed};

/// 2026-11-26, noon.
const NOW: i64 = 1_795_694_400 * SECOND;
pub(crate) const DAY: i64 = 86_400 * SECOND;

/// The pack files below a directory, oldest day first.
pub(crate) fn packs(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all: Vec<PathBuf> =
        entries.flat_map(|path| if path.is_dir() { packs(&path) } else { vec![path] }).collect();
    all.retain(|path| path.extension().is_some_and(|extension| extension == "gz"));
    all.sort();
    all
}

/// What `zcat` prints for those files.
pub(crate) fn text(dir: &Path) -> String {
    let mut text = String::new();
    for path in packs(dir) {
        MultiGzDecoder::new(std::fs::File::open(path).unwrap()).read_to_string(&mut text).unwrap();
    }
    text
}

pub(crate) fn own(bed: &Testbed) -> PathBuf {
    bed.dir.path().join("packs")
}

/// Like `grapevine workers run move`.
pub(crate) async fn run_move(bed: &Testbed) -> anyhow::Result<()> {
    Box::pin(bed.node.mover.round(bed.node.in_effect(), true)).await
}

/// The number of lines since a time, and the warnings.
pub(crate) async fn query(bed: &Testbed, start: i64) -> (usize, String) {
    let (start, end) = (start.to_string(), (NOW + SECOND).to_string());
    let params = [("query", r#"{app=~".+"}"#), ("start", &start), ("end", &end)];
    let response = bed.get("/loki/api/v1/query_range", &params).await;
    let streams = response["data"]["result"].as_array().unwrap();
    let lines = streams.iter().map(|stream| stream["values"].as_array().unwrap().len()).sum();
    (lines, response.get("warnings").map(ToString::to_string).unwrap_or_default())
}

async fn assert_complete(bed: &Testbed) {
    assert_eq!(query(bed, NOW - 20 * DAY).await, (6, String::new()));
}

/// A node with a pack of two lines for today, yesterday and 2026-11-16.
async fn filled(flags: &[(&str, &str)]) -> Testbed {
    let bed = Box::pin(Testbed::new(NOW, flags)).await;
    for age in [0, 1, 10] {
        for word in ["public", "secret"] {
            bed.push(&[(&[("app", "a")], NOW - age * DAY, format!("{word} {age}"), Vec::new())]).await;
        }
    }
    bed.flush().await;
    bed
}

async fn restart_with(bed: Testbed, flags: &[(&str, &str)]) -> Testbed {
    let flags = flags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let (now, (dir, _)) = (bed.clock.now(), bed.stop().await);
    Box::pin(Testbed::open(dir, now, flags)).await
}

fn problems(bed: &Testbed) -> Vec<&'static str> {
    bed.node.metrics.problems.by_kind().into_iter().map(|(kind, _)| kind).collect()
}

fn damage(pack: &Path) {
    let mut bytes = std::fs::read(pack).unwrap();
    bytes[20] ^= 1;
    std::fs::write(pack, bytes).unwrap();
}

/// A directory that can be taken away like a network share.
pub(crate) struct Share {
    root: TempDir,
    pub(crate) path: PathBuf,
}

impl Share {
    pub(crate) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        Share { path: root.path().join("share"), root }
    }

    pub(crate) fn name(&self) -> &str {
        self.path.to_str().unwrap()
    }

    /// Leaves an empty mount point.
    pub(crate) fn unmount(&self) {
        std::fs::rename(&self.path, self.root.path().join("away")).unwrap();
        std::fs::create_dir(&self.path).unwrap();
    }

    /// Fails if anything was written to the mount point.
    pub(crate) fn mount(&self) {
        std::fs::rename(self.root.path().join("away"), &self.path).unwrap();
    }

    fn store(&self) -> ChunkStore {
        ChunkStore::open(&StoreLocation::Directory(self.path.clone()), StoreOptions::default()).unwrap()
    }

    async fn back_up(&self, bed: &Testbed) -> anyhow::Result<()> {
        let options = BackupOptions::new("n1", std::time::Duration::from_secs(3600));
        Box::pin(bed.node.back_up(&self.store(), &options)).await.map(drop)
    }

    async fn restore(&self, bed: Testbed) -> (Testbed, RestoreReport) {
        let (env, config, place) = (bed.node.env.clone(), bed.node.in_effect(), self.store());
        let (dir, flags) = bed.stop().await;
        let options = RestoreOptions { at: At::Snapshot { node: None, number: 1 }, node: None };
        let plan = Box::pin(plan_restore(&env, &place, &options)).await.unwrap();
        let store = open_store(&config, 1, |_| None).unwrap();
        let report = Box::pin(restore(&env, &config, &store, &place, plan)).await.unwrap();
        (Box::pin(Testbed::open(dir, NOW, flags)).await, report)
    }
}
