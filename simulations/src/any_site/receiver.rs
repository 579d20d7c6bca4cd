//! A receiver that records the notifications of a node.

use std::collections::BTreeMap;
use std::sync::Mutex;

use async_trait::async_trait;
use grapevine_base::runtime::exec::lock;
use grapevine_server::ruler::notifications::outbox::{Mail, Outbox, Post, SendError};
use serde::Deserialize;

/// The receivers file, in which each alert is notified on its own.
pub(super) const RECEIVERS: &str =
    "group_by = ['...']\ngroup_interval = '1s'\n\n[receivers.people]\nwebhook = 'http://people.invalid/'\n";

/// One alert in a notification.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Notified {
    pub(super) status: String,
    pub(super) labels: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Message {
    alerts: Vec<Notified>,
}

#[derive(Debug, Default)]
pub(super) struct Receiver(pub(super) Mutex<Vec<Notified>>);

#[async_trait]
impl Outbox for Receiver {
    async fn post(&self, post: Post) -> Result<(), SendError> {
        let message: Message = serde_json::from_slice(&post.body)
            .map_err(|error| SendError { is_final: true, reason: error.to_string() })?;

        lock(&self.0).extend(message.alerts);
        Ok(())
    }

    async fn mail(&self, _: Mail) -> Result<(), SendError> {
        Err(SendError { is_final: true, reason: "the simulator has no mail server".into() })
    }
}
