//! The record of the stores in which a node may have packs. It has no secrets.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use grapevine_base::runtime::env::Env;
use grapevine_base::state_file::StateFile;
use grapevine_storage::chunk_store::{S3Options, StoreLocation, TierRole};
use serde::{Deserialize, Serialize};

/// A node that has only ever used its own disk does not have this file.
pub(super) const KNOWN: StateFile<KnownStores> = StateFile::json("stores.json", 1 << 20);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownStores {
    /// The chunk store, followed by the cold store if there is one.
    pub(super) current: Vec<Address>,
    /// The stores whose packs have not all been moved yet.
    pub(super) previous: Vec<Address>,
    /// The names of those from which this node has begun to copy.
    pub(super) copied_from: BTreeSet<String>,
    /// The names of those that were replaced before the node had any pack, such as a misspelled bucket.
    pub(super) unused: BTreeSet<String>,
    /// The name of the cold store, once its marker has been seen.
    pub(super) marked: String,
    /// The ID in that marker when this node last moved packs there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) used_id: Option<String>,
}

/// Where a store is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Address {
    /// The folder `packs` in the data directory.
    Own,
    Directory(PathBuf),
    Bucket {
        bucket: String,
        prefix: String,
        endpoint: Option<String>,
        region: Option<String>,
        path_style: bool,
    },
}

impl Address {
    pub(super) fn of(location: StoreLocation) -> Self {
        match location {
            StoreLocation::Directory(path) => Address::Directory(absolute(path)),
            StoreLocation::S3(S3Options { bucket, prefix, endpoint, region, path_style, .. }) => {
                Address::Bucket { bucket, prefix, endpoint, region, path_style }
            }
        }
    }

    /// The location, without credentials.
    pub(super) fn location(&self, data_dir: &Path) -> StoreLocation {
        match self.clone() {
            Address::Own => StoreLocation::Directory(absolute(data_dir.join("packs"))),
            Address::Directory(path) => StoreLocation::Directory(path),
            Address::Bucket { bucket, prefix, endpoint, region, path_style } => {
                StoreLocation::S3(S3Options {
                    bucket,
                    prefix,
                    endpoint,
                    region,
                    path_style,
                    ..S3Options::default()
                })
            }
        }
    }

    /// Equal names mean the same store, but one store can have several names.
    pub(super) fn name(&self, data_dir: &Path) -> String {
        match self.location(data_dir) {
            StoreLocation::Directory(path) => path.display().to_string(),
            StoreLocation::S3(S3Options { bucket, prefix, endpoint, .. }) => {
                let server = endpoint.map(|url| format!(" at {}", url.trim_end_matches('/')));
                format!("s3://{bucket}/{prefix}{}", server.unwrap_or_default())
            }
        }
    }
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path).components().collect()
}

impl KnownStores {
    /// The stores behind the chunk store.
    pub(super) fn tiers(&self) -> impl Iterator<Item = (&Address, TierRole)> {
        let previous = self.previous.iter().map(|address| match address {
            Address::Own => (address, TierRole::PreviousOwn),
            _ => (address, TierRole::PreviousShared),
        });
        previous.chain(self.current.get(1).map(|address| (address, TierRole::Cold)))
    }

    /// Changes the file. The caller must not do so concurrently.
    pub(super) async fn update(env: &Env, change: impl FnOnce(&mut Self)) -> anyhow::Result<Self> {
        let before = KNOWN.read(env).await?.unwrap_or_default();
        let mut known = before.clone();
        change(&mut known);
        if known != before {
            KNOWN.write(env, known.clone()).await.context("failed to write `stores.json`")?;
        }
        Ok(known)
    }
}
