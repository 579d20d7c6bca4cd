//! What the querier of a hub needs from the links to its sites.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;

/// The sites of a hub, whichever of its nodes they are connected to.
pub trait SiteLinks: Send + Sync + std::fmt::Debug {
    /// The sites that have joined, are not revoked, and may serve a tenant. Offline sites are included.
    fn sites(&self, tenant: &str) -> Vec<Arc<str>>;

    /// When a site was last heard from, in Unix nanoseconds.
    fn last_seen(&self, site: &str) -> Option<i64>;

    /// The version that a site has last reported, or an empty string.
    fn version(&self, _site: &str) -> String {
        String::new()
    }

    /// How long a site may be silent before a call fails.
    fn timeout(&self) -> Duration;

    /// Sends a request to a site and returns the items of its response. The stream ends without an error only if the
    /// response is complete. Dropping it cancels the call.
    fn call(&self, site: &str, kind: CallKind, body: Bytes) -> SiteResponse;
}

/// The items of a site's response.
pub type SiteResponse = BoxStream<'static, Result<Bytes, SiteError>>;

/// What a call is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, bincode::Encode, bincode::Decode)]
pub enum CallKind {
    Query,
    /// A live tail, which may have nothing to send for a long time.
    Tail,
}

/// Why a site did not respond.
#[derive(Clone, Debug, PartialEq, Eq, bincode::Encode, bincode::Decode)]
pub enum SiteError {
    /// It has no link, or the link was lost during the call.
    Offline,
    /// It has a link, on which nothing arrives.
    Silent,
    /// It rejected the request, or its response is invalid. The text is untrusted.
    Failed(String),
}

impl SiteError {
    pub(crate) fn invalid(why: impl std::fmt::Display) -> Self {
        SiteError::Failed(format!("its response is invalid: {why}"))
    }

    pub(crate) fn forged() -> Self {
        Self::invalid("the label `site` does not name this site")
    }
}
