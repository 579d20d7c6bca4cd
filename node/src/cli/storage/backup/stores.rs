//! Opens the node's chunk store and the backup location, and prints a command's warnings and errors.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::ChunkStore as Location;
use grapevine_base::runtime::env::Env;
use grapevine_server::backup::destinations::Destination;
use grapevine_server::node::open_store;
use grapevine_server::stores::open::{all_locations, open_backup};
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation};

use crate::cli::exit::{Exit, ExitError};
use crate::cli::privileges::links;
use crate::cli::server::service::Place;
use crate::cli::storage::hung_share::ensure_responds;
use crate::cli::storage::owner::Owner;
use crate::cli::storage::protection::{open_checked, protect_stores};

/// The most lines that are printed of one list of problems.
const PRINTED_MAX: usize = 100;

/// Whether a directory that does not exist is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfAbsent {
    Create,
    Fail,
}

pub(crate) fn usage(message: String) -> anyhow::Error {
    ExitError { exit: Exit::Usage, message }.into()
}

/// The node's chunk store.
pub(crate) fn chunk_store(node: &Place, env: &Env, if_absent: IfAbsent) -> Result<ChunkStore> {
    ensure_responds(&node.config)?;
    protect_stores(node)?;

    let open =
        |()| open_checked(&node.config, || open_store(&node.config, env.seed, |name| node.variable(name)));
    prepare(&node.config, if_absent).and_then(open).context("open the node's chunk store")
}

/// The place of a backup. A bucket is reached with `[backup_s3]`, or else with `[s3]`.
pub(crate) fn backup(node: &Place, env: &Env, place: &str, if_absent: IfAbsent) -> Result<ChunkStore> {
    let mut config = node.config.clone();
    config.server.chunk_store = absolute(place)?;
    ensure_responds(&config)?;

    let location = config.chunk_store()?;
    if let Location::Directory(directory) = &location {
        links::protect_store(directory)?;
    }

    // Expiry deletes below `packs/`, which must therefore never be the node's own packs.
    let is_shared = |own: &StoreLocation| match (&location, own) {
        (Location::Directory(backup), StoreLocation::Directory(own)) => own
            .canonicalize()
            .is_ok_and(|own| backup.join("packs").canonicalize().is_ok_and(|packs| packs == own)),
        // The endpoints are not compared, because one server can have several names.
        (Location::S3 { bucket, prefix }, StoreLocation::S3(own)) => {
            own.bucket == *bucket && own.prefix == format!("{prefix}/packs").trim_start_matches('/')
        }
        _ => false,
    };
    if matches!((&location, &if_absent), (Location::Directory(backup), IfAbsent::Create) if is_in_index(backup, &env.data_dir))
    {
        return Err(usage(format!(
            "`{place}` is in the node's index, where retention deletes whole folders; choose another directory"
        )));
    }
    // A user who cannot read the data directory may still inspect a backup. Commands that write fail later.
    if all_locations(&node.config, &|name| node.variable(name)).unwrap_or_default().iter().any(is_shared) {
        return Err(usage(format!(
            "`{place}/packs` is the node's own chunk store or cold store; choose another backup location"
        )));
    }
    let open = |()| open_checked(&config, || open_backup(&config, env.seed, &|name| node.variable(name)));
    prepare(&config, if_absent).and_then(open).context("open the backup")
}

/// What the node remembers of the place of a backup.
pub(super) fn destination(node: &Place, place: &str) -> Result<Destination> {
    let mut config = node.config.clone();
    config.server.chunk_store = absolute(place)?;
    ensure_responds(&config)?;

    let _owner = Owner::of(&config.server.data_dir);
    Destination::load(&config.server.data_dir, &config.server.chunk_store)
}

/// A place as it can be named from any directory.
pub(super) fn absolute(place: &str) -> Result<String> {
    match place.contains("://") {
        true => Ok(place.to_owned()),
        false => {
            Ok(std::path::absolute(Path::new(place)).context("resolve the directory")?.display().to_string())
        }
    }
}

fn prepare(config: &Config, if_absent: IfAbsent) -> Result<()> {
    grapevine_base::tls::install_crypto();
    if let Location::Directory(path) = config.chunk_store()? {
        ensure!(
            if_absent == IfAbsent::Create || path.is_dir(),
            "the directory `{}` does not exist",
            path.display()
        );
    }
    Ok(())
}

/// Prints a list on standard error, each line after a label.
pub(crate) fn complain<'a>(label: &str, lines: impl IntoIterator<Item = &'a String>) {
    let mut lines = lines.into_iter();
    lines.by_ref().take(PRINTED_MAX).for_each(|line| eprintln!("{label}: {line}"));
    if let more @ 1.. = lines.count() {
        eprintln!("{label}: {more} more");
    }
}

/// Whether a directory, which need not exist yet, is below the index.
fn is_in_index(directory: &Path, data_dir: &Path) -> bool {
    let existing = directory.ancestors().find_map(|path| path.canonicalize().ok());
    existing
        .zip(data_dir.join("index").canonicalize().ok())
        .is_some_and(|(path, index)| path.starts_with(index))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_destination_in_the_index_is_recognized_through_links() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("index")).unwrap();
        std::os::unix::fs::symlink("index", dir.path().join("link")).unwrap();

        let found = ["index/2026-01-01/backup", "link/backup", "index2", "backup"]
            .map(|name| super::is_in_index(&dir.path().join(name), dir.path()));
        assert_eq!(found, [true, true, false, false]);
    }
}
