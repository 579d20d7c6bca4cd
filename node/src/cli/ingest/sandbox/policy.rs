//! Decides which files the agent can see and write.

use std::collections::BTreeSet;
use std::env::split_paths;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};
use grapevine_agent::config::{Config as AgentConfig, Source};
use grapevine_agent::files::pattern::Pattern;
use grapevine_agent::files::positions::create_directory;
use grapevine_agent::flags::Flags;
use grapevine_base::config::Config;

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
/// The environment variables that replace the system's CAs.
const CA_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];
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
    flags: Flags,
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
        let mut policy = Policy { config_file, flags: flags.clone(), writable, secrets, needed };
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

    pub(super) fn visibility(&self, path: &Path, is_directory: bool) -> Visibility {
        let has_below =
            |paths: &BTreeSet<PathBuf>| paths.iter().any(|other| other != path && other.starts_with(path));

        if self.writable.iter().any(|directory| directory == path) {
            Visibility::Whole
        } else if has_below(&self.secrets) {
            Visibility::Filtered
        } else if !self.is_secret(path, is_directory) || self.is_needed(path) {
            Visibility::Whole
        } else if has_below(&self.needed) {
            Visibility::Filtered
        } else {
            Visibility::Hidden
        }
    }

    fn is_secret(&self, path: &Path, is_directory: bool) -> bool {
        let is_shadow =
            SHADOW_DIRECTORIES.iter().any(|directory| path.parent() == Some(Path::new(directory)))
                && path.file_name().is_some_and(|name| is_shadow_name(&name.to_string_lossy(), is_directory));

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
    pub(super) fn warnings(&self, config: &AgentConfig) -> Vec<String> {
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

        let targets = config.jobs.iter().flat_map(|job| match &job.source {
            Source::Files(files) => &files.targets[..],
            _ => &[],
        });
        let is_hidden =
            |path: &Path| self.is_secret(path, false) && !path.ancestors().any(|path| self.is_needed(path));
        let hidden =
            targets.filter_map(|labels| labels.get("__path__")).filter(|path| is_hidden(Path::new(path)));
        let hidden = hidden.map(|path| {
            format!(
                "`{path}` is not collected, because the sandbox hides password hashes and the node's files"
            )
        });

        exposed.chain(hidden).collect()
    }

    /// Adds the files that the configuration needs now. Returns whether there are new ones.
    pub(super) fn read_configuration(&mut self) -> bool {
        let before = self.needed.len();
        let of_libraries = CA_VARIABLES
            .iter()
            .filter_map(std::env::var_os)
            .flat_map(|paths| Vec::from_iter(split_paths(&paths)));

        let named = AgentConfig::files(&self.config_file, &self.flags).into_iter().chain(of_libraries);
        let mut found: Vec<PathBuf> = named.filter_map(|path| std::path::absolute(path).ok()).collect();
        found.extend(self.needed.iter().flat_map(|path| link_targets(path)));

        self.needed.extend(found.iter().take(NEEDED_MAX.saturating_sub(before)).map(|path| normalize(path)));
        self.needed.len() > before
    }
}

/// Whether a name belongs to password hashes or their copies. A directory such as `shadowsocks` does not.
fn is_shadow_name(name: &str, is_directory: bool) -> bool {
    let is_word = |(at, word): (usize, &str)| !name[at + word.len()..].starts_with(char::is_alphabetic);

    name.match_indices("shadow").any(|found| !is_directory || is_word(found))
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
    use super::{AgentConfig, OWN_FILES, Policy, SECRETS};

    #[test]
    fn secrets_are_hidden_unless_the_agent_logs_in_with_them() {
        let dir = tempfile::tempdir().unwrap();
        let config_file = dir.path().join("config.yml");
        let text = "clients: [{url: 'https://a', tls_config: {\"ca_file\":\"/etc/grapevine/tls/ca.pem\"}}]\n\
            # password_file: /etc/grapevine/users.toml\n\
            scrape_configs:\n- job_name: a\n  file_sd_configs: [{files: [/etc/grapevine/targets/*.json]}]\n  static_configs:\n  \
            - labels: {__path__: /etc/grapevine/client.token, log_file: /etc/shadow}\n  \
            - labels: {__path__: /var/lib/grapevine/hosts.json}\n";
        let formats = "- {job_name: b, journal: {}, \
            pipeline_stages: [{log_format: {format_files: [/etc/grapevine/my locker.toml]}}]}";
        std::fs::write(&config_file, format!("{text}{formats}")).unwrap();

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
            ("/etc/grapevine/my locker.toml", Whole),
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
            assert_eq!(policy.visibility(Path::new(path), false), expected, "{path}");
        }
        for (path, expected) in [("/etc/shadowsocks-libev", Whole), ("/var/backups/shadow.d", Hidden)] {
            assert_eq!(policy.visibility(Path::new(path), true), expected, "{path}");
        }

        let (config, _) = AgentConfig::parse(text, &policy.flags).unwrap();
        assert_eq!(policy.warnings(&config).len(), 2);
    }
}
