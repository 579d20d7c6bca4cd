//! Collects the facts about a node's host that `grapevine doctor` checks.

use std::path::Path;
use std::time::Duration;

use bincode::{Decode, Encode};
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::tls::pem;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind};
use grapevine_storage::index::network_fuse;
use rustix::process::{Resource, getrlimit};

use super::certificate;

/// How long the chunk store has for one request. It is less than a node has for its response.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// The properties of a host that are commonly misconfigured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Facts {
    /// Its clock, ns since 1970.
    pub now: i64,
    /// The node's limit of open files.
    pub open_files: u64,
    /// The name of the data directory's file system and the reason, if it is unsuitable.
    pub disk: Option<(String, String)>,
    /// When the HTTP API's certificate expires, in seconds since 1970, if it is due for renewal.
    pub certificate_ends: Option<i64>,
    /// Its chunk store, or an empty string if it stores packs locally.
    pub store: String,
    /// Whether it finds the probe object there. `None` if there was no probe or the store did not respond.
    pub finds: Option<bool>,
    /// The settings with a host name that does not resolve, each with that name.
    pub unknown_names: Vec<(String, String)>,
}

/// Collects the facts of this host. `marker` is the key of the probe object in the chunk store, or empty.
pub(super) async fn facts(env: &Env, config: &Config, store: &ChunkStore, marker: &str) -> Facts {
    let finds = match marker {
        "" => None,
        marker => match tokio::time::timeout(STORE_TIMEOUT, store.head(marker)).await {
            Ok(Ok(_)) => Some(true),
            Ok(Err(error)) if error.kind == ErrorKind::NotFound => Some(false),
            _ => None,
        },
    };
    let (dir, chain) = (env.data_dir.clone(), config.http.tls_cert.clone());
    let now = env.clock.now() / 1_000_000_000;
    let looked = env.exec.run(Lane::Disk, move || (unfit(&dir), certificate_expiry(&chain, now))).await;
    Facts {
        now: env.clock.now(),
        open_files: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        disk: looked.0,
        certificate_ends: looked.1,
        store: config.server.chunk_store.clone(),
        finds,
        unknown_names: unknown_names(env, config).await,
    }
}

fn unfit(dir: &Path) -> Option<(String, String)> {
    // `statfs(2)`, `linux/magic.h`
    const IN_MEMORY: [(u64, &str); 2] = [(0x0102_1994, "tmpfs"), (0x8584_58F6, "ramfs")];
    const OVERLAY: u64 = 0x794C_7630;
    let named = |name: &str, why: &str| Some((name.to_owned(), why.to_owned()));
    if let Some(name) = network_fuse(dir) {
        return named(name, "the index does not work on a network file system");
    }
    let kind = rustix::fs::statfs(dir).ok()?.f_type as u64 & 0xFFFF_FFFF;
    if let Some((_, name)) = IN_MEMORY.iter().find(|(magic, _)| *magic == kind) {
        return named(name, "all data is lost when the host restarts");
    }
    if kind == OVERLAY {
        return named("a container's writable layer", "all data is lost when the container is removed");
    }
    None
}

fn certificate_expiry(chain: &Path, now: i64) -> Option<i64> {
    if chain.as_os_str().is_empty() {
        return None;
    }
    Some(certificate::expiring(pem::certificates(chain).ok()?.get(..1)?, &[], now).first()?.ends)
}

/// The host names in the configuration that do not resolve.
async fn unknown_names(env: &Env, config: &Config) -> Vec<(String, String)> {
    let mut urls = vec![
        ("s3.endpoint", config.s3.endpoint.clone()),
        ("cold_s3.endpoint", config.cold_s3.endpoint.clone()),
    ];
    urls.extend(
        config.rules.alertmanager_url.split(',').map(|url| ("rules.alertmanager_url", url.trim().to_owned())),
    );
    urls.push(("rules.remote_write_url", config.rules.remote_write_url.clone()));
    let mut unknown = Vec::new();
    for (key, url) in urls {
        let Some(url) = url::Url::parse(&url).ok() else { continue };
        let Some((host, port)) = url.host_str().zip(url.port_or_known_default()) else { continue };
        if env.net.resolve(&format!("{host}:{port}")).await.is_err() {
            unknown.push((key.to_owned(), host.to_owned()));
        }
    }
    unknown
}
