//! Keeps the accounts that control a node's stores and backups from directing root to other directories.

use anyhow::{Result, ensure};
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::ChunkStore as Location;
use grapevine_server::backup::source::Settings;
use grapevine_server::stores::open::all_locations;
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation};

use super::hung_share::responds;
use crate::cli::privileges::links;
use crate::cli::server::service::Place;

/// Protects the directories of the chunk store, the cold store and the previous stores.
pub(super) fn protect_stores(node: &Place) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }

    // Opening the stores reports invalid settings.
    for location in all_locations(&node.config, &|name| node.variable(name)).unwrap_or_default() {
        if let StoreLocation::Directory(directory) = location
            && responds(&directory)?
        {
            links::protect_store(&directory)?;
        }
    }
    Ok(())
}

/// Opens the store that `chunk_store` names. A store resolves its path itself, so the kernel cannot reject a link there.
pub(super) fn open_checked(config: &Config, open: impl FnOnce() -> Result<ChunkStore>) -> Result<ChunkStore> {
    let Location::Directory(directory) = config.chunk_store()? else { return open() };
    let expected = links::resolve(&directory)?;

    let store = open()?;
    ensure!(
        store.primary().local_path("any").is_none_or(|path| path.parent() == Some(expected.as_path())),
        "`{}` was replaced by a link while it was being opened",
        directory.display()
    );
    Ok(store)
}

/// Completes the configuration with what the node has recorded, for a command that writes to the chunk store.
pub(super) fn use_recorded(recorded: &Settings, config: &mut Config) -> Result<()> {
    let given = config.server.chunk_store.clone();
    recorded.complete(config);

    if config.server.chunk_store != given
        && let Location::Directory(directory) = config.chunk_store()?
        && responds(&directory)?
    {
        ensure!(
            links::is_within_reach(&config.server.data_dir, &directory)?,
            "the data directory names the chunk store `{}`, which its owner cannot write to; pass --chunk-store if that is \
             correct",
            directory.display()
        );
    }
    Ok(())
}
