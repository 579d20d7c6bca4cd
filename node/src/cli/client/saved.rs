//! The connection options that `grapevine setup` saves, which are the defaults of commands on the server.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use serde::{Deserialize, Serialize};

use crate::cli::arguments::ClientArgs;

/// The directory of the systemd service's configuration.
pub(crate) const SERVICE_DIR: &str = "/etc/grapevine";
pub(crate) const FILE_NAME: &str = "client.toml";
const FILE_BYTES_MAX: u64 = 64 << 10;
const CREDENTIAL_FLAGS: [&str; 4] = ["username", "password", "bearer_token", "bearer_token_file"];

/// How to connect to the node on this host.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct SavedConnection {
    pub(crate) addr: String,
    pub(crate) ca_cert: Option<PathBuf>,
    pub(crate) bearer_token_file: PathBuf,
    /// The addresses in the node's URLs that this host had, so that `grapevine setup` notices when one is gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) own_addresses: Vec<String>,
}

impl SavedConnection {
    /// Returns `None` if the directory has no such file that this user may read.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join(FILE_NAME);
        let bytes = match grapevine_storage::durable::read(&path, FILE_BYTES_MAX) {
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotADirectory) => {
                None
            }
            bytes => bytes.with_context(|| format!("read `{}`", path.display()))?,
        };

        let parsed = bytes.map(|bytes| toml::from_str(&String::from_utf8_lossy(&bytes))).transpose();
        parsed
            .with_context(|| format!("`{}` is invalid; delete it and run `grapevine setup`", path.display()))
    }

    pub(crate) fn to_args(&self) -> ClientArgs {
        ClientArgs {
            addr: self.addr.clone(),
            ca_cert: self.ca_cert.clone(),
            bearer_token_file: Some(self.bearer_token_file.clone()),
            ..ClientArgs::default()
        }
    }
}

/// Parses a command line, with the saved options as defaults.
pub(crate) fn parse_with_defaults(
    definition: fn() -> Command,
    arguments: &[OsString],
) -> Result<ArgMatches, clap::Error> {
    let matches = definition().try_get_matches_from(arguments)?;

    match with_defaults(definition, &matches) {
        Ok(Some(command)) => command.try_get_matches_from(arguments),
        Ok(None) => Ok(matches),
        Err(error) => Err(clap::Error::raw(clap::error::ErrorKind::Io, format!("{error:#}\n"))),
    }
}

/// The command line's definition with the saved options as defaults, if they apply to the command in `matches`. They never
/// apply to a command that selects its own node, so the saved token is sent only to the saved address.
fn with_defaults(definition: fn() -> Command, matches: &ArgMatches) -> Result<Option<Command>> {
    if !levels(matches).any(|level| source(level, "addr").is_some()) || selects_node(matches) {
        return Ok(None);
    }
    let Some(saved) = SavedConnection::read(Path::new(SERVICE_DIR))? else { return Ok(None) };

    let mut defaults: Vec<(&str, String)> = vec![("addr", saved.addr)];
    defaults.extend(saved.ca_cert.map(|path| ("ca_cert", path.display().to_string())));

    let has_login = CREDENTIAL_FLAGS.iter().any(|flag| is_given(matches, flag));
    if !has_login && std::fs::File::open(&saved.bearer_token_file).is_ok() {
        defaults.push(("bearer_token_file", saved.bearer_token_file.display().to_string()));
    }

    Ok(Some(set_defaults(definition(), matches, &defaults)))
}

fn selects_node(matches: &ArgMatches) -> bool {
    let mut settings = levels(matches).filter_map(|level| level.try_get_raw("set").ok()?).flatten();

    ["addr", "data_dir", "config"].iter().any(|flag| is_given(matches, flag))
        || settings.any(|setting| setting.to_string_lossy().trim_start().starts_with("data_dir"))
        || std::env::var_os("GRAPEVINE_DATA_DIR").is_some()
}

/// The arguments of the program and of each subcommand.
fn levels(matches: &ArgMatches) -> impl Iterator<Item = &ArgMatches> {
    std::iter::successors(Some(matches), |level| level.subcommand().map(|(_, inner)| inner))
}

fn source(level: &ArgMatches, flag: &str) -> Option<ValueSource> {
    level.ids().find(|id| id.as_str() == flag).and_then(|_| level.value_source(flag))
}

/// Whether a flag or its environment variable is set.
fn is_given(matches: &ArgMatches, flag: &str) -> bool {
    levels(matches).filter_map(|level| source(level, flag)).any(|source| source != ValueSource::DefaultValue)
}

fn set_defaults(mut command: Command, matches: &ArgMatches, defaults: &[(&str, String)]) -> Command {
    if command.get_arguments().any(|flag| flag.get_id() == "bearer_token_file") {
        command = command.mut_args(|flag| match defaults.iter().find(|(id, _)| flag.get_id() == id) {
            // Clap takes only static defaults, and a process parses one command line.
            Some((_, value)) => flag.default_value(&*value.clone().leak()),
            None => flag,
        });
    }

    match matches.subcommand() {
        Some((name, inner)) => command.mut_subcommand(name, |command| set_defaults(command, inner, defaults)),
        None => command,
    }
}
