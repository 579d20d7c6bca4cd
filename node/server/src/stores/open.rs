//! Opens the chunk store, with the cold store and the previous stores behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use grapevine_base::config::extension::Extension;
use grapevine_base::config::sections::server::ChunkStore as StoreConfig;
use grapevine_base::config::{Config, ConfigError};
use grapevine_base::tls::{install_crypto, trust};
use grapevine_storage::chunk_store::{
    BackoffPolicy, ChunkStore, S3Client, S3Options, StoreLocation, StoreOptions, Tier, TierRole,
};
use grapevine_storage::index::Day;

use super::cold::lacks_marker;
use super::known::{Address, KNOWN, KnownStores};
use super::origin;
use crate::backup::source::Settings;

/// How long the chunk store may take to respond to a request, or stall while it transfers an object.
const STORE_ATTEMPT: Duration = Duration::from_secs(30);
/// How long a failed request is retried. It is well below `query_timeout`, so that a query can return a partial
/// result with a warning. The uploader has its own retries.
const STORE_GIVE_UP_AFTER: Duration = Duration::from_secs(5);
/// The environment variables that select the file and the profile with an access key.
const PROFILE_VARIABLES: [&str; 5] =
    ["AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE", "HOME"];

/// Reads an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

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
    let (client, profile) =
        (client(config, s3_settings(config), &variable)?, &Extension::of(config).s3.previous_profile);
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
        let of_profile = |name: &str| match name {
            "AWS_PROFILE" => Some(profile.clone()),
            name => variable(name).filter(|_| PROFILE_VARIABLES.contains(&name)),
        };
        let (access, client) = match role == TierRole::Cold || profile.is_empty() {
            true => (resolved(s3_settings(config), &variable)?, client.clone()),
            false => (
                resolved(S3Options::default(), &of_profile)?,
                self::client(config, S3Options::default(), &of_profile)?,
            ),
        };
        let S3Options { bucket, prefix, endpoint, region, path_style, .. } = recorded;
        let location =
            StoreLocation::S3(S3Options { bucket, prefix, endpoint, region, path_style, ..access });
        tiers.push(Tier::new(
            address.name(dir),
            role,
            ChunkStore::open_with(&location, options(seed), &client)?,
        ));
    }

    let store =
        ChunkStore::open_with(&location(config, &variable)?, options(seed), &client)?.with_tiers(tiers);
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

/// Opens only the store that `chunk_store` names.
///
/// # Errors
/// As [`open_store`].
pub fn open_single_store(config: &Config, seed: u64, variable: Variables<'_>) -> Result<ChunkStore> {
    Ok(ChunkStore::open_with(
        &location(config, variable)?,
        options(seed),
        &client(config, s3_settings(config), variable)?,
    )?)
}

/// Records the stores of a node that starts, so that it finds its packs after the settings change.
///
/// # Errors
/// The stores have changed, and that cannot be recorded, or the data directory is a copy.
pub fn record_stores(config: &Config, variable: Variables<'_>) -> Result<()> {
    record_stores_as(origin::identity(&config.server.data_dir)?, config, variable)
}

/// Like [`record_stores`], with a given identity of the data directory. A simulation must not depend on real inodes.
pub fn record_stores_as(identity: u64, config: &Config, variable: Variables<'_>) -> Result<()> {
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
    let (dir, cold) = (&config.server.data_dir, &Extension::of(config).cold.store);
    let address = |config: &Config| match config.server.chunk_store.is_empty() {
        true => Ok(Address::Own),
        false => location(config, variable).map(Address::of),
    };
    let (mut current, mut other) = (vec![address(config)?], config.clone());
    if !cold.is_empty() {
        other.server.chunk_store.clone_from(cold);
        current.push(address(&other).context("invalid `cold.store`")?);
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
    StoreOptions { attempt_timeout: STORE_ATTEMPT, backoff, seed }
}

fn client(config: &Config, given: S3Options, variable: Variables<'_>) -> Result<S3Client> {
    let (given, ca_cert) = (given.or_from_env(variable), &Extension::of(config).s3.ca_cert);
    let profile = BTreeMap::from(PROFILE_VARIABLES.map(|name| (name, variable(name))));
    let client = S3Client::default()
        .with_key_source(move || resolved(given.clone(), &|name| profile.get(name)?.clone()).ok());
    if ca_cert.as_os_str().is_empty() {
        return Ok(client);
    }
    install_crypto();
    Ok(client.with_tls(trust::system_and_file(ca_cert).context("invalid `s3.ca_cert`")?))
}

fn location(config: &Config, variable: Variables<'_>) -> Result<StoreLocation, ConfigError> {
    Ok(match config.chunk_store()? {
        StoreConfig::Directory(path) => StoreLocation::Directory(path),
        StoreConfig::S3 { bucket, prefix } => {
            StoreLocation::S3(S3Options { bucket, prefix, ..resolved(s3_settings(config), variable)? })
        }
    })
}

/// The settings of `[s3]`.
pub(crate) fn s3_settings(Config { s3, .. }: &Config) -> S3Options {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    S3Options {
        endpoint: given(&s3.endpoint),
        region: given(&s3.region),
        access_key_id: given(&s3.access_key_id),
        secret_access_key: given(s3.secret_access_key.reveal()),
        session_token: given(s3.session_token.reveal()),
        path_style: !s3.virtual_hosted_style,
        allow_http: s3.allow_http,
        checksums: s3.checksums,
        ..S3Options::default()
    }
}

/// Completes options from the environment and from the profile.
fn resolved(given: S3Options, variable: Variables<'_>) -> Result<S3Options, ConfigError> {
    let options =
        given.or_from_env(variable).or_from_profile(variable, |path| std::fs::read_to_string(path).ok());
    options.map_err(|error| ConfigError::Value(error.to_string()))
}
