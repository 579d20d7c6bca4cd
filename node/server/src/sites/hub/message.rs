//! The messages between the nodes of a hub: reports about their links, and relayed calls.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use grapevine_querier::sites::links::{CallKind, SiteError};

use crate::sites::identity::Identity;

/// What one node of the hub knows about the sites that have connected to it since it started.
#[derive(Debug, Encode, Decode)]
pub(super) struct NodeReport {
    /// Orders the reports of one incarnation of the node.
    pub(super) sequence: u64,
    pub(super) urls: Vec<NodeUrl>,
    pub(super) sites: BTreeMap<String, SiteReport>,
}

/// A base URL of a node.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct NodeUrl {
    pub(super) url: String,
    /// Whether it was derived from a loopback address. On another host, it would lead a site to an unrelated program.
    pub(super) is_loopback: bool,
}

/// What one node knows about one site.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct SiteReport {
    /// The token that the links were opened with.
    pub(super) token_id: u64,
    /// In Unix seconds.
    pub(super) last_seen: Option<i64>,
    pub(super) version: String,
    pub(super) sent_bytes: u64,
    pub(super) received_bytes: u64,
    /// The process that was recently rejected because another store was connected.
    pub(super) duplicate: Option<u64>,
    pub(super) links: Vec<LinkReport>,
}

/// One open link.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct LinkReport {
    pub(super) id: u64,
    pub(super) identity: Identity,
    pub(super) is_silent: bool,
    /// How far the clock of the site's node is ahead.
    pub(super) clock_skew_seconds: Option<i64>,
    pub(super) lag_seconds: Option<u64>,
    pub(super) forward_error: Option<String>,
}

/// What the node that has a link is asked to do with it.
#[derive(Debug, Encode, Decode)]
pub(super) struct LinkRequest {
    pub(super) site: String,
    pub(super) link: u64,
    pub(super) operation: Operation,
    /// How long the link may be silent.
    pub(super) silence: std::time::Duration,
}

#[derive(Clone, Debug, Encode, Decode)]
pub(super) enum Operation {
    Call(CallKind, Vec<u8>),
    /// Ends without an item if the site's node responds.
    Probe,
    /// Closes the link, because a newer one replaces it.
    Close,
}

/// The items of the response to a [`LinkRequest`]. An error is the last one.
pub(super) type LinkResponse = BoxStream<'static, Result<Bytes, Failure>>;

/// Why a request on one link failed.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Failure {
    pub(super) error: SiteError,
    /// Whether it could succeed on another link of the site.
    pub(super) is_retryable: bool,
}

impl Failure {
    pub(super) const OFFLINE: Failure = Failure { error: SiteError::Offline, is_retryable: true };
    pub(super) const SILENT: Failure = Failure { error: SiteError::Silent, is_retryable: true };
}

/// What the caller says about one call of a relay session.
#[derive(Debug, Encode, Decode)]
pub(super) enum Command {
    Start(LinkRequest),
    /// The last item was consumed, so the next one may be sent.
    Continue,
    Cancel,
}

/// What the relaying node says about one call of a session.
#[derive(Debug, Encode, Decode)]
pub(super) enum Event {
    /// The bytes of the item follow the message.
    Item,
    End,
    Failed(Failure),
}
