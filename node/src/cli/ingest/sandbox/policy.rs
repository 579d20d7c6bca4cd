//! Decides which files the agent can see and write.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};
use grapevine_agent::expand::expand;
use grapevine_agent::files::pattern::Pattern;
use grapevine_agent::files::positions::create_directory;
use grapevine_agent::flags::Flags;
use grapevine_base::config::{Config, FILE_BYTES_MAX};
use grapevine_storage::durable;

use crate::cli::server::config_sources::Sources;
use crate::cli::server::service;

/// The directories in which every file with `shadow` in its name holds password hashes.
const SHADOW_DIRECTORIES: [&str; 2] = ["/etc", "/var/backups"];
/// Where systemd keeps the state of dynamic users.
const DYNAMIC_STATE: &str = "/var/lib/private";
/// Where the packaged node keeps its secrets.
const SECRETS: [&str; 4] =
    ["/etc/grapevine", "/etc/credstore", "/var/lib/grapevine", "/var/lib/private/grapevine"];
/// The files of a joined host, which are beside those of the node.
const OWN_FILES: &str = "/etc/grapevine/agent*";
const OWN_STATE: &str = "/var/lib/grapevine-agent";
/// The most paths that a configuration can make visible. It ends a chain of links that never does.
const NEEDED_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visibility {
    Hidden,
    /// A directory that has both hidden and visible entries.
    Filtered,
    Whole,
}

/// All paths are absolute.
#[derive(Debug, Default)]
pub(super) struct Policy {
    config_file: PathBuf,
    expands_variables: bool,
    writable: Vec<PathBuf>,
    /// Files and directories that are hidden, except for the needed files in them.
    secrets: BTreeSet<PathBuf>,
    /// The paths and patterns of the agent's own files: its configuration, credentials and certificates.
    needed: BTreeSet<PathBuf>,
}

impl Policy {
    /// Also creates the directories that must exist before the file systems become read-only.
    pub(super) fn new(positions: &Path, flags: &Flags) -> Result<Policy> {
        let config_file =
            std::path::absolute(flags.config_file.as_ref().context("there is no configuration")?)?;
        let positions = std::path::absolute(positions)?;
        let state = positions.parent().unwrap_or(&positions);

        // The agent reports it if it cannot save its positions.
        let _ = create_directory(state);
        let _ = DirBuilder::new().mode(0o700).create(DYNAMIC_STATE);

        let own = [state.to_owned(), positions.with_added_extension("unsent"), OWN_STATE.into()];
        let mut writable: Vec<PathBuf> = own.iter().filter_map(|path| path.canonicalize().ok()).collect();
        let all = writable.clone();
        writable.retain(|path| !all.iter().any(|other| other != path && path.starts_with(other)));
        writable.dedup();

        let mut secrets: BTreeSet<PathBuf> = SECRETS.iter().map(PathBuf::from).collect();
        let resolved =
            secrets.iter().cloned().chain(node_secrets()).filter_map(|path| path.canonicalize().ok());
        secrets.extend(Vec::from_iter(resolved));

        let needed = own.into_iter().chain([OWN_FILES.into()]).map(|path| normalize(&path)).collect();
        let mut policy =
            Policy { config_file, expands_variables: flags.expand_env, writable, secrets, needed };
        policy.read_configuration();
        Ok(policy)
    }

    pub(super) fn writable(&self) -> &[PathBuf] {
        &self.writable
    }

    /// The directories in which a change can change the policy.
    pub(super) fn watched(&self) -> Vec<PathBuf> {
        let parent = self.config_file.parent().unwrap_or(&self.config_file);

        vec![parent.to_owned(), self.config_file.with_added_extension("d"), "/var".into(), "/var/lib".into()]
    }

    /// The existing directories that need a view, parents first.
    pub(super) fn filtered_directories(&self) -> BTreeSet<PathBuf> {
        let fixed = SHADOW_DIRECTORIES
            .into_iter()
            .chain([DYNAMIC_STATE])
            .filter_map(|path| fs::canonicalize(path).ok());
        let of_secrets =
            self.secrets.iter().filter_map(|secret| match fs::symlink_metadata(secret).ok()? {
                found if found.is_dir() => Some(secret.clone()),
                found if found.is_file() => secret.parent().map(Path::to_owned),
                _ => None,
            });

        fixed
            .chain(of_secrets)
            .filter(|path| path.parent().is_some() && !self.writable.contains(path))
            .collect()
    }

    pub(super) fn visibility(&self, path: &Path) -> Visibility {
        let has_below =
            |paths: &BTreeSet<PathBuf>| paths.iter().any(|other| other != path && other.starts_with(path));

        if self.writable.iter().any(|directory| directory == path) {
            Visibility::Whole
        } else if has_below(&self.secrets) {
            Visibility::Filtered
        } else if !self.is_secret(path) || self.is_needed(path) {
            Visibility::Whole
        } else if has_below(&self.needed) {
            Visibility::Filtered
        } else {
            Visibility::Hidden
        }
    }

    fn is_secret(&self, path: &Path) -> bool {
        let is_shadow =
            SHADOW_DIRECTORIES.iter().any(|directory| path.parent() == Some(Path::new(directory)))
                && path.file_name().is_some_and(|name| name.to_string_lossy().contains("shadow"));

        is_shadow || self.secrets.iter().any(|secret| path.starts_with(secret))
    }

    fn is_needed(&self, path: &Path) -> bool {
        let matches = |needed: &PathBuf| {
            let pattern = Pattern::new(&needed.to_string_lossy(), "/");
            needed == path || pattern.is_ok_and(|pattern| pattern.matches(&path.to_string_lossy()))
        };

        self.needed.iter().any(matches)
    }

    /// Describes the settings that conflict with the sandbox.
    pub(super) fn warnings(&self) -> Vec<String> {
        let has_secrets = |directory: &&PathBuf| {
            SHADOW_DIRECTORIES.iter().any(|shadow| directory.as_path() == Path::new(shadow))
                || self.secrets.iter().any(|secret| {
                    secret == *directory || (secret.is_file() && secret.parent() == Some(directory.as_path()))
                })
        };
        let exposed = self.writable.iter().filter(has_secrets).map(|directory| {
            format!(
                "the agent can read the secrets in `{}`, because its positions file is there; move that to {OWN_STATE}",
                directory.display()
            )
        });

        let settings = self.settings();
        let is_hidden =
            |path: &Path| self.is_secret(path) && !path.ancestors().any(|path| self.is_needed(path));
        let hidden = settings.iter().filter(|(key, value)| key == "__path__" && is_hidden(Path::new(value)));
        let hidden = hidden.map(|(_, path)| {
            format!(
                "`{path}` is not collected, because the sandbox hides password hashes and the node's files"
            )
        });

        exposed.chain(hidden).collect()
    }

    /// Adds the files that the configuration needs now. Returns whether there are new ones.
    pub(super) fn read_configuration(&mut self) -> bool {
        let before = self.needed.len();
        let directory = self.config_file.parent().unwrap_or(&self.config_file);

        let mut found = self.configuration_files();
        for (_, value) in self.settings().iter().filter(|(key, value)| is_own_file(key, value)) {
            found.extend([directory.join(value), std::path::absolute(value).unwrap_or_default()]);
        }
        found.extend(self.needed.iter().flat_map(|path| link_targets(path)));

        self.needed.extend(found.iter().take(NEEDED_MAX.saturating_sub(before)).map(|path| normalize(path)));
        self.needed.len() > before
    }

    /// The main file, the drop-in directory and its files.
    fn configuration_files(&self) -> Vec<PathBuf> {
        let drop_ins = self.config_file.with_added_extension("d");
        let entries = fs::read_dir(&drop_ins).into_iter().flatten().flatten().map(|entry| entry.path());

        entries
            .filter(|path| has_ending(path, &["yml", "yaml"]))
            .chain([self.config_file.clone(), drop_ins])
            .collect()
    }

    /// Each word of the configuration, after the word before it. An invalid file must not hide what repairs it, so the text is
    /// not parsed.
    fn settings(&self) -> Vec<(String, String)> {
        let read = |path: &PathBuf| {
            let bytes = durable::read(path, FILE_BYTES_MAX).ok()??;
            let text = String::from_utf8_lossy(&bytes).into_owned();
            if self.expands_variables {
                expand(&text, &|name| std::env::var(name).ok()).ok()
            } else {
                Some(text)
            }
        };

        self.configuration_files().iter().filter_map(read).flat_map(|text| word_pairs(&text)).collect()
    }
}

fn word_pairs(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = lines
        .flat_map(|line| line.split(|letter: char| letter.is_whitespace() || ":,[]{}\"'".contains(letter)));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();

    words.windows(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect()
}

/// Whether a value names a credential, a certificate or a file of targets, and not a log.
fn is_own_file(key: &str, value: &str) -> bool {
    key.ends_with("_file") || (key != "__path__" && has_ending(Path::new(value), &["json", "yml", "yaml"]))
}

fn has_ending(path: &Path, endings: &[&str]) -> bool {
    endings.iter().any(|ending| path.extension().is_some_and(|own| own == *ending))
}

/// The paths that result from following one of the symbolic links in a path.
fn link_targets(path: &Path) -> Vec<PathBuf> {
    let follow = |link: &Path| {
        Some(link.parent()?.join(fs::read_link(link).ok()?).join(path.strip_prefix(link).ok()?))
    };

    path.ancestors().filter_map(follow).collect()
}

fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = normal.pop(),
            component => normal.push(component),
        }
    }
    normal
}

/// The data directory and the secret files of the node's service, wherever its settings put them.
fn node_secrets() -> Vec<PathBuf> {
    let Ok((config_file, Sources { file, variables, flags })) = service::own_sources() else {
        return Vec::new();
    };
    let Ok(config) = Config::load(&file, variables, flags) else { return Vec::from_iter(config_file) };

    let paths = [
        &config.server.data_dir,
        &config.http.tls_key,
        &config.http.users,
        &config.rules.receivers,
        &config.syslog.tls_key,
        &config.cluster.key_file,
    ];
    paths.into_iter().cloned().chain(config_file).filter(|path| path.is_absolute()).collect()
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::Visibility::{Filtered, Hidden, Whole};
    use super::{OWN_FILES, Policy, SECRETS};

    #[test]
    fn secrets_are_hidden_unless_the_agent_logs_in_with_them() {
        let dir = tempfile::tempdir().unwrap();
        let config_file = dir.path().join("config.yml");
        let text = "clients: [{tls_config: {\"ca_file\":\"/etc/grapevine/tls/ca.pem\"}}]\n\
            # password_file: /etc/grapevine/users.toml\n\
            files:\n- /etc/grapevine/targets/*.json\n\
            labels: {__path__: /etc/grapevine/client.token}\nlabels: {__path__: /var/lib/grapevine/hosts.json}\n";
        std::fs::write(&config_file, text).unwrap();

        let secrets = SECRETS.iter().chain(&["/etc/ssl/private/node.key"]).map(PathBuf::from).collect();
        let mut policy =
            Policy { config_file, secrets, needed: [OWN_FILES.into()].into(), ..Policy::default() };
        assert!(policy.read_configuration());
        assert!(!policy.read_configuration());

        for (path, expected) in [
            ("/etc/resolv.conf", Whole),
            ("/etc/shadow", Hidden),
            ("/etc/gshadow-", Hidden),
            ("/var/backups/shadow.bak", Hidden),
            ("/var/backups/backup.log", Whole),
            ("/etc/ssl", Filtered),
            ("/etc/ssl/certs", Whole),
            ("/etc/ssl/private/node.key", Hidden),
            ("/etc/grapevine", Filtered),
            ("/etc/grapevine/agent.credential", Whole),
            ("/etc/grapevine/client.token", Hidden),
            ("/etc/grapevine/users.toml", Hidden),
            ("/etc/grapevine/tls", Filtered),
            ("/etc/grapevine/tls/ca.pem", Whole),
            ("/etc/grapevine/tls/ca-key.pem", Hidden),
            ("/etc/grapevine/targets/web.json", Whole),
            ("/var/lib/grapevine/hosts.json", Hidden),
            ("/var/lib/private/grapevine", Hidden),
            ("/var/lib/private/other", Whole),
        ] {
            assert_eq!(policy.visibility(Path::new(path)), expected, "{path}");
        }
        assert_eq!(policy.warnings().len(), 2);
    }
}
