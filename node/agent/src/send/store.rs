//! The interface to a log server, which the simulator replaces.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use grapevine_pipeline::host_protocol::{Report, ReportResponse};
use grapevine_tls::host::HostTrust;
use reqwest::header::HeaderValue;

use super::encoding::Encoding;
use super::verdict::{Answer, Response};
use crate::config::Client;
use crate::metrics::Metrics;

/// A connection to a log server.
#[async_trait::async_trait]
pub trait Store: Debug + Send + Sync {
    /// Pushes a `PushRequest` for a tenant, in an encoding that the server requests now or requested earlier.
    async fn push(&self, tenant: Option<&str>, body: Bytes) -> Answer;

    /// Like [`Self::push`], with a timeout for the request, and with the details of the response.
    async fn exchange(&self, tenant: Option<&str>, body: Bytes, _timeout: Duration) -> Response {
        Response::new(self.push(tenant, body).await, None)
    }

    /// Asks the server to state its time, in nanoseconds since the Unix epoch. Only a node does.
    async fn time(&self) -> Option<i64> {
        None
    }

    /// Sends a health report. Returns `None` if the server takes none, and an error if the report did not arrive.
    async fn report(
        &self,
        _tenant: Option<&str>,
        _report: &Report,
    ) -> Result<Option<ReportResponse>, String> {
        Ok(None)
    }

    /// The compression format that the server prefers.
    fn encoding(&self) -> Encoding {
        Encoding::Snappy
    }
}

/// Creates connections to log servers.
pub trait Stores: Debug + Send + Sync {
    /// Creates the connection for a client.
    ///
    /// # Errors
    /// The client configuration is invalid.
    fn open(&self, client: &Client, metrics: &Metrics) -> anyhow::Result<Arc<dyn Store>>;

    /// Creates the connection of a joined host to one URL of its server.
    ///
    /// # Errors
    /// The client configuration is invalid.
    fn open_joined(
        &self,
        client: &Client,
        _joined: &Joined,
        metrics: &Metrics,
    ) -> anyhow::Result<Arc<dyn Store>> {
        self.open(client, metrics)
    }
}

/// What the connection of a joined host needs besides the settings of its client.
#[derive(Clone, Debug)]
pub struct Joined {
    /// The changes to the certificates of the client.
    pub(super) trust: HostTrust,
    /// Whether the URL must show that it leads to a node, usually because it is not in the configuration.
    pub(super) is_learned: bool,
    pub(super) receipt: Receipt,
}

/// The latest value of the header [`grapevine_pipeline::host_protocol::RECEIPT_HEADER`] from any node.
pub(super) type Receipt = Arc<Mutex<Option<HeaderValue>>>;
