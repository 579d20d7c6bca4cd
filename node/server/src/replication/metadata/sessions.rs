//! Replicates login sessions to every node that has OpenID Connect configured.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use grapevine_access::sessions::{Session, SessionMap, Sessions};
use grapevine_cluster::rpc::methods::SESSIONS;
use grapevine_gossip::rpc::{Method, NoMethods};
use tokio::time::timeout;

use super::maps::ReplicatedMap;
use super::{MetadataSync, SyncMode};

/// How long a request waits for the sessions of other nodes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

impl ReplicatedMap for Sessions {
    type Key = String;
    type Value = Session;

    const SYNC_METHOD: Method = SESSIONS;
    const NAME: &'static str = "login sessions";

    fn entry_bytes(_: &String, session: &Session) -> usize {
        100 + session.identity.bytes()
    }

    fn snapshot(&self) -> Arc<SessionMap> {
        self.all()
    }

    async fn merge(&self, entries: Vec<(String, Session)>) -> Result<()> {
        self.store(entries).await
    }
}

impl MetadataSync {
    /// Registers the handler. A node without sessions responds that it does not know the method.
    pub(crate) fn share_sessions(&self, sessions: Option<Arc<Sessions>>) {
        match sessions {
            Some(sessions) => {
                self.share(self.sessions.get_or_init(|| sessions).clone(), SyncMode::BestEffort)
            }
            None => self.owners.cluster.methods().register(&[SESSIONS], Arc::new(NoMethods)),
        }
    }

    /// Syncs the sessions with all live nodes, unless that was done since this node started. Users may have logged in or out
    /// while it was down.
    pub(crate) async fn catch_up_sessions(&self) {
        let Some(sessions) = self.sessions.get().filter(|sessions| !sessions.is_synced()) else { return };
        let placement = self.owners.placement();
        let syncs =
            placement.live_peers().map(|peer| timeout(CATCH_UP_TIMEOUT, self.sync_set(&**sessions, peer)));
        if join_all(syncs).await.iter().any(|result| matches!(result, Ok(Ok(())))) {
            sessions.mark_synced();
        }
    }
}
