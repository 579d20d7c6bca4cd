//! The custom log formats of all tenants. They are stored and replicated like saved searches.
//!
//! A write checks the limits of the tenant's set. Writes on different nodes or a restore can still exceed them together.
//! Queries then apply none of the tenant's formats, and have a warning.

mod check;
mod entry;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_logql::formats::Formats;
use grapevine_pipeline::stages::TenantFormats;
use grapevine_querier::formats::{FormatSource, FormatStage};

use self::check::{check_definition, compile};
pub(crate) use self::entry::{ChangeError, SavedFormat};
use crate::metadata::saved::{Entry, Name, Store};

/// The definitions of one tenant by name, which is the order in which they are tried.
pub(crate) type Definitions = BTreeMap<String, String>;

/// This node's copy of all custom formats.
#[derive(Debug)]
pub(crate) struct CustomFormats {
    pub(crate) store: Arc<Store<SavedFormat>>,
    exec: Exec,
    /// The definitions that were last compiled for each tenant, and the result.
    stages: Mutex<BTreeMap<String, (Definitions, FormatStage)>>,
    /// The same for the ingest pipeline and for summaries.
    sets: Mutex<BTreeMap<String, (Definitions, Vec<Formats>)>>,
    /// Held from the check of a set until it is stored.
    saving: tokio::sync::Mutex<()>,
}

impl CustomFormats {
    /// Loads the formats from the data directory.
    pub(crate) async fn open(env: Env) -> anyhow::Result<Self> {
        Ok(CustomFormats {
            exec: env.exec.clone(),
            store: Arc::new(Store::open(env).await?),
            stages: Mutex::default(),
            sets: Mutex::default(),
            saving: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn definitions(&self, tenant: &str) -> Definitions {
        let entries = self.store.known();
        let first = Name { tenant: tenant.to_owned(), name: String::new() };

        entries
            .range(first..)
            .take_while(|(key, _)| key.tenant == tenant)
            .filter_map(|(key, entry)| Some((key.name.clone(), entry.definition.clone()?)))
            .collect()
    }

    /// Validates a format, and adds or replaces it. The change is durable when this returns.
    pub(crate) async fn save(&self, key: Name, definition: String) -> Result<(), ChangeError> {
        let _saving = self.saving.lock().await;
        let name = key.name.clone();
        let mut all = self.definitions(&key.tenant);
        let is_new = all.insert(name.clone(), definition.clone()).is_none();

        let check = move || check_definition(&name, &all[&name], is_new).and_then(|()| compile(all.values()));
        self.exec.run(Lane::Scan, check).await.map_err(ChangeError::Invalid)?;

        self.store.update(key, |_, at| Ok(SavedFormat { at, definition: Some(definition) })).await.map(drop)
    }

    /// Deletes a format. The change is durable when this returns.
    pub(crate) async fn delete(&self, key: Name) -> Result<(), ChangeError> {
        let tombstone = |current: Option<&SavedFormat>, at| match current.and_then(Entry::content) {
            Some(_) => Ok(SavedFormat { at, definition: None }),
            None => Err(ChangeError::NotFound),
        };

        self.store.update(key, tombstone).await.map(drop)
    }
}

impl FormatSource for CustomFormats {
    fn stage<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, FormatStage> {
        Box::pin(async move {
            let current = self.definitions(tenant);
            if current.is_empty() {
                lock(&self.stages).remove(tenant);
                return Ok(None);
            }
            if let Some((_, stage)) = lock(&self.stages).get(tenant).filter(|(cached, _)| *cached == current)
            {
                return stage.clone();
            }

            let (stage, current) =
                self.exec.run(Lane::Scan, move || (compile(current.values()), current)).await;
            lock(&self.stages).insert(tenant.to_owned(), (current, stage.clone()));
            stage
        })
    }

    fn with_summaries(&self, tenant: &str) -> Formats {
        match &self.sets(tenant)[..] {
            [all] => all.clone(),
            _ => Formats::default(),
        }
    }
}

impl TenantFormats for CustomFormats {
    fn sets(&self, tenant: &str) -> Vec<Formats> {
        let current = self.definitions(tenant);
        if current.is_empty() {
            lock(&self.sets).remove(tenant);
            return Vec::new();
        }
        if let Some((_, sets)) = lock(&self.sets).get(tenant).filter(|(cached, _)| *cached == current) {
            return sets.clone();
        }

        let sources: Vec<&str> = current.values().map(String::as_str).collect();
        let sets = match Formats::with_custom(&sources) {
            Ok(set) => vec![set],
            // Masking must continue if the formats are too large together.
            Err(_) => sources.chunks(1).flat_map(Formats::with_custom).collect(),
        };
        lock(&self.sets).insert(tenant.to_owned(), (current, sets.clone()));
        sets
    }
}
