//! Opens the chunk store, with the cold store and the previous stores behind it.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use grapevine_base::config::sections::server::ChunkStore as StoreConfig;
use grapevine_base::config::{Config, ConfigError};
use grapevine_storage::chunk_store::{
    BackoffPolicy, ChunkStore, S3Client, S3Options, StoreLocation, StoreOptions, Tier, TierRole,
};
use grapevine_storage::index::Day;

use super::buckets::{Access, Variables};
use super::cold::lacks_marker;
use super::known::{Address, KNOWN, KnownStores};
use super::origin::{self, Identity};
use crate::backup::source::Settings;
use crate::packs::claims::guard_from_outside;

/// How long the chunk store may take to respond to a request, or stall while it transfers an object.
const STORE_ATTEMPT: Duration = Duration::from_secs(30);
/// How long a failed request is retried. It is well below `query_timeout`, so that a query can return a partial
/// result with a warning. The uploader has its own retries.
const STORE_GIVE_UP_AFTER: Duration = Duration::from_secs(5);

/// Opens the configured chunk store. Its reads include the cold store, and the stores that the data directory used
/// before. `variable` reads environment variables.
///
/// # Errors
/// An address is invalid, or the directory cannot be created.
pub fn open_store(
    config: &Config,
    seed: u64,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<ChunkStore> {
    let (known, dir) = (known_stores(config, &variable)?, &config.server.data_dir);
    let root = S3Client::default();
    let mut tiers: Vec<Tier> = Vec::new();
    for (address, role) in known.tiers() {
        let recorded = match address.location(dir) {
            StoreLocation::Directory(path) => {
                let name = address.name(dir);
                let tier = Tier::in_directory(name.clone(), role, path, options(seed));
                let may_be_empty = known.copied_from.contains(&name) || known.unused.contains(&name);
                tiers.push(match role {
                    _ if known.marked == name => tier.with_check(lacks_marker),
                    TierRole::PreviousShared if !may_be_empty => tier.with_check(lacks_files),
                    _ => tier,
                });
                continue;
            }
            StoreLocation::S3(recorded) => recorded,
        };

        let name = address.name(dir);
        let access = match role {
            TierRole::Cold => Some(Access::cold(config)),
            _ => Access::previous(config, recorded.endpoint.as_deref(), known.marked == name, &variable)?,
        };
        let Some(access) = access else {
            tiers.push(Tier::without_credentials(name));
            continue;
        };

        let S3Options { bucket, prefix, endpoint, region, path_style, .. } = recorded;
        let bucket = S3Options { bucket, prefix, endpoint, region, path_style, ..access.options(&variable)? };
        let client = access.client(&root, &variable)?;
        let store = ChunkStore::open_with(&StoreLocation::S3(bucket), options(seed), &client)?;
        tiers.push(Tier::new(name, role, store));
    }

    let store = open_one(config, &Access::main(config), root, options(seed), &variable)?.with_tiers(tiers);
    Ok(if config.server.chunk_store.is_empty() { store } else { store.external() })
}

/// Like [`open_store`], with stores that the simulator provides.
///
/// # Errors
/// As [`open_store`].
pub fn open_simulated(
    config: &Config,
    seed: u64,
    open: &dyn Fn(StoreLocation, StoreOptions) -> Result<ChunkStore>,
) -> Result<ChunkStore> {
    let known = known_stores(config, &|_| None)?;
    let dir = &config.server.data_dir;
    let store = |address: &Address| open(address.location(dir), options(seed));

    let tiers = known.tiers().map(|(address, role)| Ok(Tier::new(address.name(dir), role, store(address)?)));
    Ok(store(&known.current[0])?.with_tiers(tiers.collect::<Result<_>>()?))
}

/// Keeps a command from taking an empty mount point for the chunk store that the node has used.
///
/// # Errors
/// The chunk store is empty although the node has claimed it, or it cannot be listed.
pub async fn ensure_mounted(
    config: &Config,
    store: &ChunkStore,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<()> {
    let dir = &config.server.data_dir;
    let name = known_stores(config, &variable)?.current[0].name(dir);
    guard_from_outside(dir, &name, store);

    match store.primary().folders("").await {
        Ok(_) => Ok(()),
        Err(error) => bail!("the chunk store `{name}` cannot be used: {}", error.reason()),
    }
}

fn lacks_files(directory: &Path) -> Option<String> {
    let is_empty = std::fs::read_dir(directory).ok()?.next().is_none();
    is_empty.then(|| "the directory is empty, so it seems not to be mounted".to_owned())
}

/// The chunk store, the cold store and the previous stores, without credentials.
///
/// # Errors
/// An address is invalid, or the record of the stores cannot be read.
pub fn all_locations(config: &Config, variable: Variables<'_>) -> Result<Vec<StoreLocation>> {
    let KnownStores { current, previous, .. } = known_stores(config, variable)?;
    Ok(current.iter().chain(&previous).map(|address| address.location(&config.server.data_dir)).collect())
}

/// The name under which [`record_stores`] has recorded the chunk store, unless that is in the data directory.
pub(crate) fn shared_store_name(config: &Config) -> Option<String> {
    let setting = Some(&config.server.chunk_store).filter(|setting| !setting.is_empty())?;
    let dir = &config.server.data_dir;

    let known = KNOWN.read_blocking(dir).ok().flatten().unwrap_or_default();
    Some(known.current.first().map_or_else(|| setting.clone(), |address| address.name(dir)))
}

/// Opens the location of a backup, which `chunk_store` names.
///
/// # Errors
/// As [`open_store`].
pub fn open_backup(config: &Config, seed: u64, variable: Variables<'_>) -> Result<ChunkStore> {
    let private = StoreOptions { is_shared: false, ..options(seed) };

    open_one(config, &Access::backup(config), S3Client::default(), private, variable)
}

/// Opens only the store that `chunk_store` names.
fn open_one(
    config: &Config,
    access: &Access,
    root: S3Client,
    options: StoreOptions,
    variable: Variables<'_>,
) -> Result<ChunkStore> {
    let location = location(config, access, variable)?;
    let client = match location {
        StoreLocation::Directory(_) => root,
        StoreLocation::S3(_) => access.client(&root, variable)?,
    };

    Ok(ChunkStore::open_with(&location, options, &client)?)
}

/// Records the stores of a node that starts, so that it finds its packs after the settings change.
///
/// # Errors
/// The stores have changed, and that cannot be recorded, or the data directory is a copy.
pub fn record_stores(config: &Config, variable: Variables<'_>) -> Result<()> {
    record_stores_of(Identity::of(&config.server.data_dir)?, config, variable)
}

/// Like [`record_stores`], with a given identity of the data directory. A simulation must not depend on real inodes.
pub fn record_stores_as(identity: u64, config: &Config, variable: Variables<'_>) -> Result<()> {
    record_stores_of(Identity { inode: identity, place: 0 }, config, variable)
}

fn record_stores_of(identity: Identity, config: &Config, variable: Variables<'_>) -> Result<()> {
    let (known, dir) = (known_stores(config, variable)?, &config.server.data_dir);
    let default = KnownStores { current: vec![Address::Own], ..KnownStores::default() };
    let before = KNOWN.load_blocking(dir)?.unwrap_or(default);
    origin::check(dir, identity, &before, &known)?;
    if known == before {
        return Ok(());
    }
    match KNOWN.write_blocking(dir, &known) {
        // A full disk must not prevent the first start after an upgrade. `Settings` has the chunk store.
        Err(_) if known.current.len() == 1 && known.previous.is_empty() => Ok(()),
        written => written.context("failed to record the changed stores in `stores.json`"),
    }
}

/// The recorded stores, after a change to those of `config`.
fn known_stores(config: &Config, variable: Variables<'_>) -> Result<KnownStores> {
    let (dir, cold) = (&config.server.data_dir, &config.cold.store);
    let address = |config: &Config| match config.server.chunk_store.is_empty() {
        true => Ok(Address::Own),
        false => location(config, &Access::main(config), variable).map(Address::of),
    };
    let (mut current, mut other) = (vec![address(config)?], config.clone());
    if !cold.is_empty() {
        other.server.chunk_store.clone_from(cold);
        let cold = location(&other, &Access::cold(config), variable).context("invalid `cold.store`")?;
        current.push(Address::of(cold));
        ensure!(
            current[0].name(dir) != current[1].name(dir),
            "`cold.store` must differ from the chunk store"
        );
    }
    let mut known =
        match KNOWN.read_blocking(dir).context("failed to read `stores.json` in the data directory")? {
            Some(known) => known,
            // Release 0.2.0 recorded only its last chunk store.
            None => {
                let has_packs =
                    std::fs::read_dir(dir.join("packs")).is_ok_and(|mut tenants| tenants.next().is_some());
                (other.server.chunk_store, other.s3.endpoint, other.s3.region) = Default::default();
                Settings::recorded(dir).iter().for_each(|settings| settings.complete(&mut other));
                let last = address(&other).ok().filter(|last| *last != Address::Own);
                KnownStores {
                    previous: has_packs.then_some(Address::Own).into_iter().chain(last).collect(),
                    ..KnownStores::default()
                }
            }
        };
    let mut names: BTreeSet<String> = current.iter().map(|address| address.name(dir)).collect();
    if has_empty_index(dir) {
        known.unused.extend(known.current.iter().map(|address| address.name(dir)));
    }
    known.unused.retain(|name| !names.contains(name));
    known.previous.extend(std::mem::replace(&mut known.current, current));
    known.copied_from.retain(|name| !names.contains(name));
    known.previous.retain(|address| names.insert(address.name(dir)));
    Ok(known)
}

/// Whether the index exists and has no day. A lost index says nothing about the stores.
fn has_empty_index(data_dir: &Path) -> bool {
    std::fs::read_dir(data_dir.join("index")).is_ok_and(|entries| {
        !entries.flatten().any(|entry| entry.file_name().to_string_lossy().parse::<Day>().is_ok())
    })
}

fn options(seed: u64) -> StoreOptions {
    let backoff = BackoffPolicy { give_up_after: STORE_GIVE_UP_AFTER, ..BackoffPolicy::default() };
    StoreOptions { attempt_timeout: STORE_ATTEMPT, backoff, seed, is_shared: true }
}

fn location(config: &Config, access: &Access, variable: Variables<'_>) -> Result<StoreLocation, ConfigError> {
    Ok(match config.chunk_store()? {
        StoreConfig::Directory(path) => StoreLocation::Directory(path),
        StoreConfig::S3 { bucket, prefix } => {
            StoreLocation::S3(S3Options { bucket, prefix, ..access.options(variable)? })
        }
    })
}
