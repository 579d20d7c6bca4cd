//! Loads a Loki configuration, and resolves its paths on this host.

pub(crate) mod retention;
mod s3;
pub(crate) mod stores;
pub(crate) mod translate;
mod yaml;

use std::collections::BTreeMap;
use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use grapevine_pipeline::yaml::Node;
use grapevine_storage::chunk_store::StoreLocation;

use self::yaml::Yaml;
use crate::report::{Failure, Reporter};

/// The maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// What the configuration file does not say about a Loki installation.
#[derive(Clone, Debug, Default)]
pub struct ConfigOptions {
    /// The directory at which relative paths start.
    pub working_dir: Option<PathBuf>,
    /// Directories as Loki saw them, each with its path on this host.
    pub path_map: Vec<(PathBuf, PathBuf)>,
    /// Settings that override the file, by their dotted paths.
    pub settings: Vec<(String, String)>,
    /// The write-ahead logs of further ingesters.
    pub wal_dirs: Vec<PathBuf>,
    /// Whether to replace `${NAME}` with environment variables.
    pub expand_env: bool,
}

/// A Loki configuration.
pub struct Config {
    document: Node,
    /// The files with per-tenant overrides.
    runtime: Vec<Node>,
    /// Whether one of those files could not be read, so that the retention periods are unknown.
    lacks_overrides: bool,
    working_dir: PathBuf,
    environment: BTreeMap<String, String>,
    pub(crate) options: ConfigOptions,
}

/// Omits the settings, which include secrets.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("working_dir", &self.working_dir).finish_non_exhaustive()
    }
}

impl Config {
    /// Loads a configuration file and its per-tenant overrides.
    ///
    /// # Errors
    /// [`Failure::Usage`] if the file is unreadable or invalid, or names a store that is not supported.
    pub fn load(
        file: &Path,
        options: ConfigOptions,
        environment: BTreeMap<String, String>,
        reporter: &Reporter,
    ) -> Result<Config> {
        let mut config = Self::load_main(file, options, environment)
            .map_err(|error| Failure::Usage(format!("cannot use `{}`: {error:#}", file.display())))?;
        let names = config
            .at("runtime_config.file")
            .text()
            .or(config.at("limits_config.per_tenant_override_config").text());
        let paths: Vec<PathBuf> =
            names.iter().flat_map(|names| names.split(',')).map(|name| config.path(name)).collect();
        for path in paths {
            match read_yaml(&path, config.options.expand_env.then_some(&config.environment)) {
                Ok(document) => config.runtime.push(document),
                Err(error) => {
                    config.lacks_overrides = true;
                    reporter.warn(format!(
                        "cannot read the per-tenant overrides in `{}`: {error:#}",
                        path.display()
                    ));
                }
            }
        }
        Ok(config)
    }

    fn load_main(
        file: &Path,
        options: ConfigOptions,
        environment: BTreeMap<String, String>,
    ) -> Result<Config> {
        let mut document = read_yaml(file, options.expand_env.then_some(&environment))?;
        for (path, value) in &options.settings {
            yaml::set(&mut document, path, value).with_context(|| format!("--set cannot change `{path}`"))?;
        }
        let beside_file = file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        let working_dir = options.working_dir.as_deref().unwrap_or(beside_file).to_owned();
        let mut config = Config {
            document,
            runtime: Vec::new(),
            lacks_overrides: false,
            working_dir,
            environment,
            options,
        };
        ensure!(
            config.periods().next().is_some(),
            "it has no `schema_config.configs`, so it is not a Loki configuration"
        );
        let found_beside_file = config.existing_paths()?;
        if config.options.working_dir.is_none() {
            config.working_dir = PathBuf::from(".");
            if config.existing_paths()? <= found_beside_file {
                config.working_dir = beside_file.to_owned();
            }
        }
        Ok(config)
    }

    /// How many of Loki's data directories exist, which shows whether `working_dir` is right.
    fn existing_paths(&self) -> Result<usize> {
        let stores = self.stores()?.into_iter().flatten().filter_map(|store| match store.location {
            StoreLocation::Directory(path) if store.is_guess => Some(path.join("index")),
            StoreLocation::Directory(path) => Some(path),
            StoreLocation::S3(_) => None,
        });
        Ok(stores.chain(self.wal_dir()).filter(|path| path.exists()).count())
    }

    pub(crate) fn at(&self, path: &str) -> Yaml<'_> {
        Yaml(Some(&self.document)).at(path)
    }

    fn periods(&self) -> impl Iterator<Item = Yaml<'_>> {
        self.at("schema_config.configs").items()
    }

    /// The limits of the tenants that have overrides.
    fn overrides(&self) -> BTreeMap<&str, Yaml<'_>> {
        self.runtime.iter().flat_map(|file| Yaml(Some(file)).key("overrides").pairs()).collect()
    }

    /// A limit as it applies to a tenant.
    pub(crate) fn limit(&self, tenant: &str, name: &str) -> Yaml<'_> {
        let own = self.runtime.iter().map(|file| Yaml(Some(file)).key("overrides").key(tenant).key(name));
        own.fold(self.at("limits_config").key(name), |earlier, later| later.or(earlier))
    }

    /// Where a path of the configuration is on this host.
    fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        let mapped =
            self.options.path_map.iter().filter_map(|(from, to)| Some((to, path.strip_prefix(from).ok()?)));
        let (base, rest) =
            mapped.min_by_key(|(_, rest)| rest.as_os_str().len()).unwrap_or((&self.working_dir, path));
        base.join(rest).components().collect()
    }

    /// A directory of Loki's local state, which is `name` below `common.path_prefix` unless `setting` is set.
    fn state_dir(&self, setting: &str, name: &str) -> PathBuf {
        let default = Path::new(self.at("common.path_prefix").text().unwrap_or_default()).join(name);
        self.path(self.at(setting).text().map_or(default, PathBuf::from))
    }

    pub(crate) fn wal_dir(&self) -> Option<PathBuf> {
        (self.at("ingester.wal.enabled").flag() != Some(false))
            .then(|| self.state_dir("ingester.wal.dir", "wal"))
    }

    pub(crate) fn compactor_dir(&self) -> PathBuf {
        self.state_dir("compactor.working_directory", "compactor")
    }

    /// The directories in which the ingester builds the index before it uploads it.
    pub(crate) fn active_index_dirs(&self) -> [PathBuf; 2] {
        ["tsdb", "boltdb"].map(|kind| {
            self.state_dir(
                &format!("storage_config.{kind}_shipper.active_index_directory"),
                &format!("{kind}-shipper-active"),
            )
        })
    }

    /// For each schema period, the start of the names of its index files, up to the number of the day.
    pub(crate) fn index_prefixes(&self) -> Vec<String> {
        let prefix = |period: Yaml<'_>| {
            let shipper =
                if period.key("store").text() == Some("tsdb") { "tsdb_shipper" } else { "boltdb_shipper" };
            let older = self.at("storage_config").key(shipper).key("shared_store_key_prefix");
            let folder = period.at("index.path_prefix").text().or(older.text()).unwrap_or("index/");
            format!("{folder}{}", period.at("index.prefix").text().unwrap_or_default())
        };
        self.periods().map(prefix).collect()
    }

    /// The folder of the delete requests in the object store, with a trailing slash.
    pub(crate) fn delete_requests_prefix(&self) -> String {
        let prefix = self
            .at("compactor.delete_request_store_key_prefix")
            .or(self.at("compactor.shared_store_key_prefix"));
        format!("{}delete_requests/", prefix.text().unwrap_or("index/"))
    }
}

fn read_yaml(path: &Path, variables: Option<&BTreeMap<String, String>>) -> Result<Node> {
    let mut text = String::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)?;
    ensure!(text.len() as u64 <= FILE_BYTES_MAX, "it is larger than {} MiB", FILE_BYTES_MAX >> 20);
    if let Some(variables) = variables {
        text = grapevine_pipeline::expand::expand(&text, &|name| variables.get(name).cloned())?;
    }
    Ok(grapevine_pipeline::yaml::read(&text)?)
}
