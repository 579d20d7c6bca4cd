//! Read-only access to a directory or an S3 bucket.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use grapevine_base::tls::advice;
use grapevine_storage::chunk_store::{ChunkStore, MAX_RANGE_BYTES, StoreError, StoreLocation, StoreOptions};

use super::tls;
use crate::config::stores::Trust;

/// How deep a listing descends. It also ends cycles of symbolic links.
const DEPTH_MAX: usize = 12;
/// A failure of the first request to a bucket is usually a wrong setting, which should be reported quickly.
const PROBE_RETRIES: Duration = Duration::from_secs(2);

/// Takes the name and the size of an object.
type Visit<'a> = &'a mut dyn FnMut(&str, u64);

#[derive(Clone, Debug)]
pub(crate) enum Store {
    Directory(PathBuf),
    Bucket {
        client: ChunkStore,
        /// A client for the first request, which gives up after [`PROBE_RETRIES`].
        probe: ChunkStore,
        url: String,
    },
}

/// An object other than a chunk.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) store: Store,
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

impl Object {
    pub(crate) async fn read(&self) -> Result<Vec<u8>> {
        self.store.read(&self.name, self.bytes).await
    }

    pub(crate) fn path(&self) -> String {
        self.store.path(&self.name)
    }
}

impl Store {
    pub(crate) fn open(location: &StoreLocation, trust: &Trust) -> Result<Store> {
        let mut probe_options = StoreOptions::default();
        probe_options.backoff.give_up_after = PROBE_RETRIES;
        Ok(match location {
            StoreLocation::Directory(root) => Store::Directory(root.clone()),
            StoreLocation::S3(options) => {
                let client = tls::client(trust)?;
                Store::Bucket {
                    client: ChunkStore::open_with(location, StoreOptions::default(), &client)?,
                    probe: ChunkStore::open_with(location, probe_options, &client)?,
                    url: format!("s3://{}/{}", options.bucket, options.prefix)
                        .trim_end_matches('/')
                        .to_owned(),
                }
            }
        })
    }

    /// The full name of an object, for messages.
    pub(crate) fn path(&self, name: &str) -> String {
        match self {
            Store::Directory(root) => root.join(name).display().to_string(),
            Store::Bucket { url, .. } => format!("{url}/{name}"),
        }
    }

    /// Visits all objects. In a directory, `enter` selects the folders by their names, which end in a slash. A missing
    /// directory has no objects.
    pub(crate) async fn list(&self, enter: &dyn Fn(&str) -> bool, visit: Visit<'_>) -> Result<()> {
        match self {
            Store::Directory(root) => walk(root, "", enter, visit),
            Store::Bucket { client, probe, url } => {
                probe
                    .folders("index")
                    .await
                    .map_err(|error| anyhow!("cannot list `{url}`; {}", explain(&error)))?;
                let listed = client.visit_all(|object| visit(&object.key, object.bytes)).await;
                listed.with_context(|| format!("cannot list `{url}`"))
            }
        }
    }

    /// The objects of a small store, sorted by name and without hidden files.
    pub(crate) async fn objects(&self) -> Result<Vec<Object>> {
        let is_visible = |name: &str| !name.split('/').any(|part| part.starts_with('.'));
        let mut objects = Vec::new();
        self.list(&is_visible, &mut |name, bytes| objects.push(self.object(name, bytes))).await?;
        objects.retain(|object| is_visible(&object.name));
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(objects)
    }

    pub(crate) fn object(&self, name: &str, bytes: u64) -> Object {
        Object { store: self.clone(), name: name.to_owned(), bytes }
    }

    /// Reads the first `bytes` bytes of an object. A download starts at once, and continues while the caller is busy.
    pub(crate) fn read(&self, name: &str, bytes: u64) -> BoxFuture<'static, Result<Vec<u8>>> {
        match self {
            Store::Directory(root) => {
                let path = root.join(name);
                async move { read_file(&path, bytes) }.boxed()
            }
            Store::Bucket { client, .. } => {
                let (client, name) = (client.clone(), name.to_owned());
                let download = tokio::spawn(async move { client.get_range(&name, 0..bytes).await });
                async move { Ok(download.await??.into()) }.boxed()
            }
        }
    }
}

/// The advice in a `StoreError` is about a node's own settings, so this gives advice about Loki's, with the cause.
fn explain(error: &StoreError) -> String {
    let root = anyhow::Chain::new(error).next_back().map(ToString::to_string).unwrap_or_default();
    let setting = "Loki's `http_config.ca_file` (`http.tls_ca_path` below `object_store`)";
    if let Some(fix) = advice::of(&root, setting) {
        format!("the TLS handshake failed: {root}; {fix}; --set overrides Loki's settings")
    } else if root.contains("received fatal alert") {
        format!(
            "the server ended the TLS handshake ({root}); the import needs TLS 1.2 or later, and sends no client certificate"
        )
    } else {
        format!(
            "check the endpoint, region, bucket and credentials, which --set can override: {}",
            error.source
        )
    }
}

/// Whether a read failed because the whole store is unavailable, and not because of one object.
pub(crate) fn is_outage(error: &anyhow::Error) -> bool {
    error.downcast_ref::<StoreError>().is_some_and(|error| error.kind.is_retryable())
}

fn read_file(path: &Path, bytes: u64) -> Result<Vec<u8>> {
    ensure!(bytes <= MAX_RANGE_BYTES, "it is larger than {} MiB", MAX_RANGE_BYTES >> 20);
    let mut data = Vec::with_capacity(bytes as usize);
    File::open(path)?.take(bytes).read_to_end(&mut data)?;
    Ok(data)
}

fn walk(path: &Path, folder: &str, enter: &dyn Fn(&str) -> bool, visit: Visit<'_>) -> Result<()> {
    let failed = || format!("cannot list `{}`", path.display());
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(failed)?,
    };
    for entry in entries {
        let entry = entry.with_context(failed)?;
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        let follow = |metadata: fs::Metadata| {
            if metadata.is_symlink() { fs::metadata(entry.path()) } else { Ok(metadata) }
        };
        match entry.metadata().and_then(follow) {
            Ok(metadata) if metadata.is_dir() => {
                let name = name + "/";
                if name != "lost+found/" && name.matches('/').count() <= DEPTH_MAX && enter(&name) {
                    walk(&entry.path(), &name, enter, visit)?;
                }
            }
            Ok(metadata) if metadata.is_file() => visit(&name, metadata.len()),
            Ok(_) => {}
            // If the file matters, reading it reports the error.
            Err(_) => visit(&name, 0),
        }
    }
    Ok(())
}
