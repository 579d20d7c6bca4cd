//! Checks that the chunk store and the cold store apply the server-side encryption that this node requests.

use grapevine_storage::chunk_store::ChunkStore;
use tokio::time::timeout;

use super::causes::Observation;
use super::facts::STORE_TIMEOUT;
use super::{Doctor, Finding, delete_probe_object};

const FIX: &str = "grapevine config | grep sse # then enable encryption in the storage service, or encrypt its disks and \
                   set `sse` to `none`";

impl Doctor {
    /// `marker` is the key of the probe object in the chunk store, or empty.
    pub(super) async fn check_encryption(&self, node: &str, marker: &str) -> Vec<Observation> {
        let of_chunk_store = problem(&self.store, marker)
            .await
            .map(|problem| format!("its chunk store `{}` {problem}", self.config.server.chunk_store));
        let of_cold_store = Box::pin(self.cold_store_problem()).await;

        let observe = |(store, problem): (&str, Option<String>)| {
            Some(Observation::new("unencrypted_store", store, Finding::new(node, problem?, FIX)))
        };
        [("chunk_store", of_chunk_store), ("cold.store", of_cold_store)]
            .into_iter()
            .filter_map(observe)
            .collect()
    }

    async fn cold_store_problem(&self) -> Option<String> {
        let tier = self.store.cold()?;
        // An unavailable store has its own finding.
        let store = timeout(STORE_TIMEOUT, tier.available()).await.ok()?.ok();
        let store = store.filter(ChunkStore::requests_encryption)?;

        let found = match self.write_probe_object(&store).await {
            Ok(key) => {
                let found = problem(&store, &key).await;
                delete_probe_object(&store, &key).await;
                found?
            }
            Err(reason) => unchecked(&reason),
        };
        Some(format!("its cold store `{}` {found}", tier.name()))
    }
}

async fn problem(store: &ChunkStore, key: &str) -> Option<String> {
    if key.is_empty() || !store.requests_encryption() {
        return None;
    }

    match timeout(STORE_TIMEOUT, store.encryption_problem(key)).await {
        Ok(Ok(problem)) => problem,
        Ok(Err(error)) => Some(unchecked(&error.reason())),
        Err(_) => Some(unchecked("it does not respond")),
    }
}

fn unchecked(reason: &str) -> String {
    format!("cannot be checked for encryption: {reason}")
}
