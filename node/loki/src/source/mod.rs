//! Opens everything that a Loki installation has stored. Nothing in this module writes to it.

pub(crate) mod catalog;
pub(crate) mod deletes;
pub(crate) mod index;
pub(crate) mod rules;
pub(crate) mod spool;
pub(crate) mod store;
mod tls;
mod wal;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, bail};
use grapevine_storage::index::Day;

use self::catalog::{Catalog, Selection};
use self::deletes::Deletes;
use self::rules::RuleFile;
use self::spool::Spool;
use self::store::{Store, is_outage};
use crate::config::Config;
use crate::format::chunk;
use crate::report::{Failure, Reporter};

/// The number of a tenant's chunks that an estimate reads.
const SAMPLES: usize = 100;

/// The selected data of a Loki installation.
#[derive(Debug)]
pub struct Source {
    pub(crate) config: Config,
    pub(crate) selection: Selection,
    pub(crate) catalog: Catalog,
    pub(crate) spool: Spool,
    pub(crate) deletes: Deletes,
    /// Whether the ingester stopped cleanly, so that index files list all chunks that it has flushed.
    pub(crate) is_index_complete: bool,
    rules: Vec<RuleFile>,
}

/// How much of a tenant is selected.
#[derive(Debug)]
pub struct Inventory {
    /// The tenant.
    pub tenant: String,
    /// The first and the last day. A tenant that has only rules has none.
    pub days: Option<(Day, Day)>,
    /// The number of chunk objects.
    pub chunks: usize,
    /// Their size as stored.
    pub chunk_bytes: u64,
    /// The number of entries in write-ahead logs.
    pub wal_entries: u64,
}

impl Source {
    /// Lists the chunks, and reads the delete requests, write-ahead logs and rules.
    ///
    /// # Errors
    /// A store cannot be listed, the delete requests are unreadable, or there is no data.
    pub async fn open(config: Config, selection: Selection, reporter: &Reporter) -> Result<Source> {
        if let Some(path) = config.options.wal_dirs.iter().find(|path| !path.is_dir()) {
            bail!(Failure::Usage(format!("--wal `{}` is not a directory", path.display())));
        }
        let mut catalog = Catalog::list(&config, &selection, reporter).await?;
        let is_index_complete = index::add_local_files(&mut catalog, &config).await?;
        index::read_marks(&catalog, &config, reporter).await?;
        let deletes = Deletes::load(&config, &catalog, &selection, reporter).await?;
        let (mut spool, others) = (Spool::new(), &config.options.wal_dirs);
        for directory in
            config.wal_dir().iter().filter(|path| others.is_empty() || path.exists()).chain(others)
        {
            wal::replay(directory, &catalog, &selection, &mut spool, reporter).await?;
        }
        let rules = rules::read(&config, &selection, reporter).await.unwrap_or_else(|error| {
            reporter.error(format!("cannot read the rules: {error:#}"));
            Vec::new()
        });
        let source =
            Source { config, selection, catalog, spool: spool.finish()?, deletes, is_index_complete, rules };
        source.check_tenants()?;
        if let Some((first, last)) = source.catalog.days
            && source.inventory().iter().all(|tenant| tenant.days.is_none())
        {
            reporter.warn(format!("no entries are selected; the store has chunks from {first} to {last}"));
        }
        Ok(source)
    }

    fn check_tenants(&self) -> Result<(), Failure> {
        if self.catalog.chunks.is_empty() && self.spool.runs.is_empty() {
            let advice =
                "if Loki ran in a container or in another directory, use --path-map or --working-dir";
            return Err(Failure::Usage(format!("found no logs to import; {advice}")));
        }
        let known = self.tenants();
        let Some(unknown) = self.selection.tenants.iter().find(|tenant| !known.contains(tenant.as_str()))
        else {
            return Ok(());
        };
        Err(Failure::Usage(format!(
            "the store has no tenant `{unknown}`; its tenants are {}",
            Vec::from_iter(known).join(", ")
        )))
    }

    fn tenants(&self) -> BTreeSet<&str> {
        let with_logs = self.catalog.chunks.keys().chain(self.spool.runs.keys());
        with_logs.chain(self.rules.iter().map(|file| &file.tenant)).map(String::as_str).collect()
    }

    /// The rule files of the selected tenants.
    pub fn rules(&self) -> &[RuleFile] {
        &self.rules
    }

    /// The directories and buckets in which objects were found.
    pub fn locations(&self) -> Vec<String> {
        self.catalog.stores.iter().map(|store| store.path("")).collect()
    }

    /// Whether a path is inside one of those directories.
    pub(crate) fn contains(&self, path: &Path) -> bool {
        let path = path.ancestors().find_map(|path| path.canonicalize().ok()).unwrap_or_default();
        let contains = |root: &Path| root.canonicalize().is_ok_and(|root| path.starts_with(root));
        self.catalog.stores.iter().any(|store| matches!(store, Store::Directory(root) if contains(root)))
    }

    /// The sizes of the selected tenants.
    pub fn inventory(&self) -> Vec<Inventory> {
        let inventory = |tenant: &str| {
            let chunks = self.catalog.of_tenant(tenant);
            let of_runs = self.spool.of_tenant(tenant).map(|run| (Day::of(run.first), Day::of(run.first)));
            let days = chunks.iter().map(|chunk| self.selection.days(chunk.key)).chain(of_runs);
            Inventory {
                tenant: tenant.to_owned(),
                days: days.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))),
                chunks: chunks.len(),
                chunk_bytes: chunks.iter().map(|chunk| u64::from(chunk.bytes)).sum(),
                wal_entries: self.spool.of_tenant(tenant).map(|run| run.entries).sum(),
            }
        };
        self.tenants().into_iter().filter(|tenant| self.selection.has_tenant(tenant)).map(inventory).collect()
    }

    /// Estimates the number of a tenant's entries and the size of their lines from a sample of its chunks. Duplicates and
    /// deleted entries are included.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn estimate(&self, inventory: &Inventory, reporter: &Reporter) -> Result<(u64, u64)> {
        let tenant = &inventory.tenant;
        let (mut stored, mut entries, mut bytes) = (0, 0, 0);
        for sample in self.catalog.of_tenant(tenant).iter().step_by(inventory.chunks / SAMPLES + 1) {
            match self
                .catalog
                .read(tenant, sample, u32::MAX)
                .await
                .and_then(|object| chunk::parse(object, tenant, sample.key))
            {
                Ok((_, body)) => {
                    stored += u64::from(sample.bytes);
                    for block in body.flatten() {
                        for entry in block
                            .entries
                            .iter()
                            .filter(|entry| self.selection.times.contains(&entry.timestamp))
                        {
                            (entries, bytes) = (entries + 1, bytes + block.line(entry).len());
                        }
                    }
                }
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) => reporter
                    .error(format!("damaged chunk `{}`: {error:#}", self.catalog.path(tenant, sample.key))),
            }
        }
        let scale = |sum: usize| (sum as f64 * inventory.chunk_bytes as f64 / stored.max(1) as f64) as u64;
        let wal_bytes: u64 = self.spool.of_tenant(tenant).map(|run| run.bytes).sum();
        Ok((scale(entries) + inventory.wal_entries, scale(bytes) + wal_bytes))
    }
}
