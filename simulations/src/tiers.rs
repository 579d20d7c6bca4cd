//! The stores and settings of nodes whose packs move between stores.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_server::stores::open::record_stores_as;
use grapevine_storage::chunk_store::{ChunkStore, StoreOptions, Tier, TierRole};

use crate::store::FaultyStore;

/// The URL is never contacted.
const COLD: &str = "s3://simulated/cold";

/// How long a request is retried, as in `grapevine serve`.
const GIVE_UP_AFTER: Duration = Duration::from_secs(5);

/// Which stores a node is configured with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Only its first disk.
    FirstDisk,
    /// The scenario's chunk store has replaced that disk.
    NewStore,
    Cold,
    /// The cold store has been removed from the settings.
    Returning,
    /// Only the scenario's chunk store.
    Done,
}

impl Stage {
    /// The settings of the cold tier.
    pub(crate) fn settings(self) -> impl Iterator<Item = (String, String)> {
        let settings =
            [("cold.store", COLD), ("cold.after", "1s")].into_iter().filter(move |_| self == Stage::Cold);
        settings.map(|(key, value)| (key.to_owned(), value.to_owned()))
    }
}

/// One node's handles to its stores.
#[derive(Clone, Debug)]
pub(crate) struct Tiers {
    pub(crate) first: FaultyStore,
    pub(crate) main: FaultyStore,
    pub(crate) cold: FaultyStore,
    /// What applies from the node's next start on.
    pub(crate) next: Arc<Mutex<(Stage, Config)>>,
}

impl Tiers {
    /// The source and the target of the moves in a stage.
    pub(crate) fn route(&self, stage: Stage) -> (&FaultyStore, &FaultyStore) {
        match stage {
            Stage::FirstDisk | Stage::NewStore => (&self.first, &self.main),
            Stage::Cold => (&self.main, &self.cold),
            Stage::Returning | Stage::Done => (&self.cold, &self.main),
        }
    }

    /// The settings and the store of a node that starts.
    pub(crate) fn open(&self, env: &Env, mut options: StoreOptions) -> Result<(Config, ChunkStore)> {
        let (stage, mut config) = lock(&self.next).clone();
        config.server.data_dir.clone_from(&env.data_dir);
        record_stores_as(0, &config, &|_| None)?;
        options.backoff.give_up_after = GIVE_UP_AFTER;
        let open = |store: &FaultyStore| ChunkStore::from_object_store(Arc::new(store.clone()), options);
        let (name, role, store) = match stage {
            Stage::FirstDisk => return Ok((config, open(&self.first))),
            Stage::NewStore => ("first disk", TierRole::PreviousOwn, &self.first),
            Stage::Cold => (COLD, TierRole::Cold, &self.cold),
            Stage::Returning => (COLD, TierRole::PreviousShared, &self.cold),
            Stage::Done => return Ok((config, open(&self.main))),
        };
        Ok((config, open(&self.main).with_tiers(vec![Tier::new(name.to_owned(), role, open(store))])))
    }
}
