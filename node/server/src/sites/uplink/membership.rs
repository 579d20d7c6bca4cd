//! Which hub a node belongs to: the token of `site.join`, or else the stored one, which a cluster replicates.

use std::fmt;
use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_base::runtime::env::Env;
use grapevine_cluster::rpc::methods::SITE_TOKEN;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww::Deletable;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use super::error::MembershipError;
use crate::metadata::nodes::SiteAccess;
use crate::metadata::saved::{Entry, Name, Store};
use crate::replication::Replication;
use crate::sites::settings::Settings;
use crate::sites::token::{Token, TokenError};

/// The key of the store's only entry.
const NAME: Name = Name { tenant: String::new(), name: String::new() };

/// The result of the latest `grapevine site join` or `grapevine site leave`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub(super) struct StoredToken {
    at: i64,
    token: Option<String>,
}

/// A node's token and site settings.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) stored: Arc<Store<StoredToken>>,
    pub(super) settings: watch::Sender<Arc<Settings>>,
    reloaded: Notify,
    replication: Option<Arc<Replication>>,
}

impl Membership {
    pub(super) async fn open(
        env: &Env,
        settings: Settings,
        replication: Option<Arc<Replication>>,
    ) -> anyhow::Result<Self> {
        let stored: Arc<Store<StoredToken>> = Arc::new(Store::open(env.clone()).await?);
        if let Some(replication) = &replication {
            replication.share(stored.clone());
        }
        Ok(Membership {
            stored,
            settings: watch::Sender::new(Arc::new(settings)),
            reloaded: Notify::new(),
            replication,
        })
    }

    pub(super) fn settings(&self) -> Arc<Settings> {
        self.settings.borrow().clone()
    }

    /// The token in effect. It can be invalid if a later release stored it.
    pub(super) fn token(&self) -> Result<Option<Token>, TokenError> {
        if let Some(token) = &self.settings().token {
            return Ok(Some(token.clone()));
        }
        self.stored.known().get(&NAME).and_then(Entry::content).map(str::parse).transpose()
    }

    pub(super) fn reload(&self, settings: Settings) {
        if settings.site != self.settings().site {
            self.settings.send_modify(|current| {
                *current = Arc::new(Settings { others: current.others.clone(), ..settings })
            });
            self.reloaded.notify_one();
        }
    }

    /// Only a change of the resulting access is announced, because that ends the hub's queries.
    pub(super) fn set_others(&self, others: Vec<SiteAccess>) {
        self.settings.send_if_modified(|current| {
            let others = others.into_iter().map(|access| current.with_access(access)).collect();
            let new = Arc::new(Settings { others, ..Settings::clone(current) });
            std::mem::replace(current, new.clone()).differing_access() != new.differing_access()
        });
    }

    /// Waits until the node may have a token.
    pub(super) async fn first_use(&self) {
        if self.settings().token.is_none() {
            tokio::select! {
                biased;
                () = self.stored.filled() => {}
                () = self.reloaded.notified() => {}
            }
        }
    }

    /// Rejects a change that `site.join` would override.
    pub(super) fn check_change(&self, token: Option<&Token>) -> Result<(), MembershipError> {
        match &self.settings().token {
            Some(configured) if Some(configured) != token => Err(MembershipError::Configured),
            _ => Ok(()),
        }
    }

    /// Stores or deletes the token durably, and sends the change to the live nodes. Returns how many have stored it.
    pub(super) async fn store(&self, token: Option<&Token>) -> Result<usize, MembershipError> {
        if let Some(replication) = &self.replication {
            // The change must be later than all others, even if this node's clock is behind.
            Box::pin(replication.sync_store(&*self.stored)).await;
        }
        self.stored.update(NAME, |_, at| Ok(StoredToken { at, token: token.map(Token::expose) })).await?;
        let Some(replication) = &self.replication else { return Ok(1) };
        Ok(1 + Box::pin(replication.send_entries(&*self.stored, &[NAME])).await)
    }
}

/// Omits the token.
impl fmt::Debug for StoredToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredToken").field("at", &self.at).finish_non_exhaustive()
    }
}

impl Deletable for StoredToken {
    /// The tombstone never expires, so a node that returns after months cannot make the site join again.
    fn deleted_at(&self) -> Option<i64> {
        None
    }
}

impl Entry for StoredToken {
    type Error = MembershipError;
    const FILE_NAME: &'static str = "site-token.json";
    const SYNC_METHOD: Method = SITE_TOKEN;
    const SINGULAR: &'static str = "site token";
    const PLURAL: &'static str = "site token";
    const OVERHEAD_BYTES: usize = 100;
    const FULL: MembershipError = MembershipError::TooLarge;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        StoredToken { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        self.token.as_deref()
    }
}
