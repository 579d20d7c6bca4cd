//! Stops the node that the package has started, on a host that turns out to need only the agent, and recognizes such a host.

use std::path::Path;
use std::{fs, io};

use anyhow::Result;

use super::{DATA_DIR, is_installed, is_running, own_sources, systemctl};
use crate::cli::arguments::DEFAULT_ADDR;
use crate::cli::client::saved::{self, SERVICE_DIR};
use crate::cli::server::config_sources::Sources;

/// Where systemd keeps the data. The link to it exists only after a start.
const PRIVATE_DATA_DIR: &str = "/var/lib/private/grapevine";
/// The files in which a node keeps no user data, without the ending of their copies. Any other file counts as data.
const BOOKKEEPING: [&str; 12] = [
    "clock.json",
    "data-dir.id",
    "deletes.progress",
    "eviction.json",
    "eviction.last",
    "nodes.json",
    "running.json",
    "scrub.json",
    "storage.settings",
    "stores.claims",
    "stores.origin",
    "wal.active",
];

/// Stops and disables the service if it has the package's settings and no data. Returns whether it did.
pub(crate) fn stop() -> Result<bool> {
    let was_running = is_installed() && is_running();
    let is_unused = || {
        own_sources().is_ok_and(|(_, sources)| has_defaults(&sources))
            && [DATA_DIR, PRIVATE_DATA_DIR].iter().all(|directory| is_empty(Path::new(directory)))
    };
    if !(was_running || systemctl(&["is-enabled", "grapevine"]).is_ok()) || !is_unused() {
        return Ok(false);
    }

    systemctl(&["stop", "grapevine"])?;
    // Lines may have arrived meanwhile.
    if was_running && !is_unused() {
        return systemctl(&["start", "grapevine"]).map(|_| false);
    }
    systemctl(&["disable", "grapevine"]).map(|_| true)
}

/// Whether this host has joined a server, and has not been set up as one.
pub(crate) fn is_joined_host() -> bool {
    let dir = Path::new(SERVICE_DIR);

    dir.join("agent.credential").exists() && !dir.join(saved::FILE_NAME).exists()
}

/// Whether a command that finds no node at this address has run on a host that is meant to have none.
pub(crate) fn is_agent_only(address: &str) -> bool {
    address == DEFAULT_ADDR
        && is_joined_host()
        && !is_running()
        && systemctl(&["is-enabled", "grapevine"]).is_err()
}

fn has_defaults(Sources { file, variables, flags }: &Sources) -> bool {
    file.parse::<toml::Table>().is_ok_and(|settings| settings.is_empty())
        && variables.iter().all(|(name, _)| name == "GRAPEVINE_CONFIG")
        && flags.iter().all(|(key, value)| key == "data_dir" && value == DATA_DIR)
}

/// Whether a data directory is known to have neither lines nor saved items.
pub(crate) fn is_empty(directory: &Path) -> bool {
    let is_blank = |entry: io::Result<fs::DirEntry>| -> io::Result<bool> {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let found = entry.metadata()?;

        // The names of a store's markers start with `@`.
        Ok(match found.is_dir() {
            true => is_empty(&entry.path()),
            false if !found.is_file() => false,
            false => {
                found.len() == 0
                    || name.starts_with('@')
                    || BOOKKEEPING.contains(&name.trim_end_matches(".copy"))
            }
        })
    };

    match fs::read_dir(directory) {
        Ok(mut entries) => entries.all(|entry| is_blank(entry).unwrap_or(false)),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::{DATA_DIR, Sources, has_defaults, is_empty};

    #[test]
    fn any_setting_means_that_the_node_is_in_use() {
        let pairs = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let packaged = include_str!("../../../../../scripts/packages/grapevine.toml");

        for (file, variable, directory, expected) in [
            (packaged, "GRAPEVINE_CONFIG", DATA_DIR, true),
            ("http_listen = '0.0.0.0:3100'", "GRAPEVINE_CONFIG", DATA_DIR, false),
            ("[", "GRAPEVINE_CONFIG", DATA_DIR, false),
            (packaged, "GRAPEVINE_AGENT_ENABLED", DATA_DIR, false),
            (packaged, "GRAPEVINE_CONFIG", "/srv/logs", false),
        ] {
            let variables = pairs(&[(variable, "1")]);
            let sources = Sources { file: file.into(), variables, flags: pairs(&[("data_dir", directory)]) };

            assert_eq!(has_defaults(&sources), expected, "{file} {variable} {directory}");
        }
    }

    #[test]
    fn lines_saved_items_and_unknown_files_count_as_data() {
        for (name, expected) in [
            ("clock.json.copy", true),
            ("wal/1", false),
            ("packs/fake/2027-01-01/a.gz", false),
            ("cluster/key", false),
            ("dashboards.json", false),
            ("unknown", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "text").unwrap();

            assert_eq!(is_empty(dir.path()), expected, "{name}");
        }
    }
}
