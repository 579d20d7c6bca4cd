//! The sources of a node's configuration: the file, environment variables, systemd credentials and flags.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use grapevine_base::config::check;
use grapevine_base::config::{Config, FILE_BYTES_MAX, paths, variable_of};
use toml::{Table, Value};

use crate::cli::exit::{Exit, ExitError};

/// Where the configuration comes from.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ConfigArgs {
    /// Configuration file (TOML).
    #[arg(long, env = "GRAPEVINE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory for the WAL, the index, the spool and, by default, the packs.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address and port of the HTTP API [default: 127.0.0.1:3100].
    #[arg(long, value_name = "ADDR:PORT")]
    pub http_listen: Option<String>,
    /// Where to store packs: /DIR or s3://BUCKET/PREFIX [default: a directory in --data-dir].
    #[arg(long, value_name = "URL")]
    pub chunk_store: Option<String>,
    /// Tenancy mode: `single` for one tenant, or `header` to read the tenant from X-Scope-OrgID [default:
    /// single].
    #[arg(long, value_name = "single|header")]
    pub tenancy: Option<String>,
    /// Override any setting, as in --set limits.retention_period=30d; can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub set: Vec<(String, String)>,
}

fn pair(text: &str) -> std::result::Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

impl ConfigArgs {
    /// These arguments, with `other` as the fallback for those that are not set.
    pub(crate) fn or(self, other: &ConfigArgs) -> Self {
        ConfigArgs {
            config: self.config.or_else(|| other.config.clone()),
            data_dir: self.data_dir.or_else(|| other.data_dir.clone()),
            http_listen: self.http_listen.or_else(|| other.http_listen.clone()),
            chunk_store: self.chunk_store.or_else(|| other.chunk_store.clone()),
            tenancy: self.tenancy.or_else(|| other.tenancy.clone()),
            set: [other.set.as_slice(), &self.set].concat(),
        }
    }

    /// Loads the configuration from the file, the environment and the flags.
    ///
    /// # Errors
    /// A setting is invalid.
    pub(crate) fn load(&self) -> Result<Config> {
        self.load_with(Vec::new())
    }

    /// The same with additional flags, given as settings and optional values.
    ///
    /// # Errors
    /// As [`ConfigArgs::load`].
    pub(crate) fn load_with(&self, more: Vec<(&'static str, Option<String>)>) -> Result<Config> {
        let Sources { file, variables, flags } = self.sources(more)?;
        let invalid =
            |why: String| ExitError { exit: Exit::Usage, message: format!("invalid configuration: {why}") };

        let config = Config::load(&file, variables, flags).map_err(|error| invalid(error.to_string()))?;
        match check::size_limit_fault(&config) {
            Some(fault) => Err(invalid(format!("`disk.size_max`: {fault}")).into()),
            None => Ok(config),
        }
    }

    /// The unparsed sources of the configuration.
    pub(crate) fn sources(&self, more: Vec<(&'static str, Option<String>)>) -> Result<Sources> {
        let file = match &self.config {
            Some(path) => read_configuration(path)?,
            None => String::new(),
        };
        let flags = [
            ("data_dir", self.data_dir.as_ref().map(|dir| dir.display().to_string())),
            ("http_listen", self.http_listen.clone()),
            ("chunk_store", self.chunk_store.clone()),
            ("tenancy", self.tenancy.clone()),
        ];
        let flags = flags.into_iter().chain(more);
        let flags = flags.filter_map(|(key, value)| Some((key.to_owned(), value?)));
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let variables = credentials()?.into_iter().chain(variables).collect();
        Ok(Sources { file, variables, flags: flags.chain(self.set.iter().cloned()).collect() })
    }
}

/// The sources of a configuration, in increasing order of precedence.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) file: String,
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) flags: Vec<(String, String)>,
}

/// Settings whose value can be a systemd credential of the same name, as in
/// `LoadCredential=s3.secret_access_key:…`.
pub(crate) const CREDENTIALS: [&str; 18] = [
    "cluster.join",
    "cluster.key",
    "ldap.bind_password",
    "oidc.client_secret",
    "s3.access_key_id",
    "s3.secret_access_key",
    "s3.session_token",
    "cold_s3.access_key_id",
    "cold_s3.secret_access_key",
    "cold_s3.session_token",
    "previous_s3.access_key_id",
    "previous_s3.secret_access_key",
    "previous_s3.session_token",
    "backup_s3.access_key_id",
    "backup_s3.secret_access_key",
    "backup_s3.session_token",
    "site.join",
    "site.proxy",
];

/// Settings that name a file, which can also be a credential.
pub(crate) const CREDENTIAL_FILES: [&str; 3] = ["http.tls_cert", "http.tls_key", "http.users"];

/// The credentials as equivalent environment variables. Real variables take precedence.
fn credentials() -> Result<Vec<(String, String)>> {
    let Some(folder) = std::env::var_os("CREDENTIALS_DIRECTORY") else { return Ok(Vec::new()) };
    let given = |key: &&str| Path::new(&folder).join(key).exists();
    let file = |key: &str| Path::new(&folder).join(key);
    let text = |key: &str| -> Result<_> {
        // A byte order mark is a part of the cluster key, which must not change in an upgrade.
        let exact = (key == "cluster.key").then(|| std::fs::read_to_string(file(key)).ok()).flatten();
        let text = exact.map_or_else(|| read(&file(key)), Ok)?;

        Ok((variable_of(key), text.trim_end().to_owned()))
    };
    let texts = CREDENTIALS.into_iter().filter(given).map(text);
    let files = CREDENTIAL_FILES.into_iter().filter(given);
    let files = files.map(|key| Ok((variable_of(key), file(key).display().to_string())));
    texts.chain(files).collect()
}

/// Reads the configuration file, and points out two habits from Loki that do not work here.
fn read_configuration(path: &Path) -> Result<String> {
    let text = read(path)?;
    let is_yaml = path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml");
    match text.parse::<Table>() {
        Ok(table) => {
            for key in settings_with_variables(&table) {
                // A node also reads the file while it runs, so a log on a full disk must not end it.
                let _ = writeln!(
                    io::stderr(),
                    "warning: `{key}` contains `${{…}}`, which is not expanded; use the environment variable {}",
                    variable_of(&key)
                );
            }
        }
        Err(_) if is_yaml => {
            let message = format!(
                "`{}` is not a TOML file; `grapevine help loki` maps Loki's settings",
                path.display()
            );
            return Err(ExitError { exit: Exit::Usage, message }.into());
        }
        // The loader reports the error with its line.
        Err(_) => {}
    }
    Ok(text)
}

/// The settings whose value looks like a reference to an environment variable.
fn settings_with_variables(file: &Table) -> Vec<String> {
    let value = |key: &str| match key.split_once('.') {
        Some((table, name)) => file.get(table)?.get(name),
        None => file.get(key),
    };
    let has_variable = |text: &str| text.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
    paths().into_iter().filter(|key| value(key).and_then(Value::as_str).is_some_and(has_variable)).collect()
}

fn read(path: &Path) -> Result<String> {
    let usage = |message: String| ExitError { exit: Exit::Usage, message };
    let bytes = std::fs::metadata(path).map(|meta| meta.len());
    if let Ok(bytes) = bytes
        && bytes > FILE_BYTES_MAX
    {
        let text = format!(
            "`{}` is too large: it has {bytes} bytes, and the limit is {FILE_BYTES_MAX}",
            path.display()
        );
        return Err(usage(text).into());
    }
    grapevine_base::tls::text::read(path)
        .map_err(|error| usage(format!("cannot read `{}`: {error}", path.display())).into())
}

#[cfg(test)]
mod tests {
    use super::{read_configuration, settings_with_variables};

    #[test]
    fn references_to_environment_variables_are_found_in_every_table() {
        let file = "data_dir = '${STORE}/d'\nhttp_listen = '$1'\n[s3]\nregion = '${REGION:-eu}'";
        assert_eq!(settings_with_variables(&file.parse().unwrap()), ["data_dir", "s3.region"]);
    }

    #[test]
    fn a_loki_configuration_is_rejected_with_a_pointer_to_the_manual() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("loki.yaml");
        std::fs::write(&path, "auth_enabled: false\n").unwrap();
        assert!(read_configuration(&path).unwrap_err().to_string().contains("grapevine help loki"));
        std::fs::write(&path, "tenancy = 'single'\n").unwrap();
        assert!(read_configuration(&path).is_ok());
    }
}
