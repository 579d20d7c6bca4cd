//! The connection table: one connection to each peer, or the time of the next attempt.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use quinn::Connection;
use rustls::pki_types::CertificateDer;
use tokio::{sync::Mutex, time::Instant};

use super::{
    backoff::Backoff,
    tie::{Facts, newer_stays},
};
use crate::{
    identity::node_name,
    limits::CONNECTIONS_MAX,
    ring::{Draw, NodeId},
};

/// The lock that is held while connecting to a peer.
pub(super) type Gate = Arc<Mutex<()>>;

pub(super) struct Links {
    table: BTreeMap<SocketAddr, Entry>,
    /// The node that callers expect at each address.
    pub(super) expected: BTreeMap<SocketAddr, NodeId>,
    /// The address at which each node is called.
    pub(super) advertised: BTreeMap<NodeId, SocketAddr>,
    /// The nodes with which no calls are exchanged, each with its address and the reason.
    pub(super) excluded: BTreeMap<NodeId, (SocketAddr, String)>,
    draw: Draw,
}

#[derive(Default)]
struct Entry {
    link: Option<Link>,
    /// A duplicate that the peer has opened. If one of the hosts has several addresses, the peer sees no duplicate and keeps
    /// using it, so only the peer may close it.
    unused: Option<Connection>,
    backoff: Backoff,
    gate: Gate,
}

struct Link {
    connection: Connection,
    begun_here: bool,
    ours: Arc<[u8]>,
    theirs: Vec<u8>,
    name: Option<NodeId>,
}

impl Link {
    fn facts(&self) -> Facts<'_> {
        let closed = self.connection.close_reason().is_some();
        Facts { begun_here: self.begun_here, ours: &self.ours, theirs: &self.theirs, closed }
    }
}

/// The result of registering a new connection.
pub(super) struct Adopted {
    /// The one to use.
    pub(super) best: Connection,
    /// The one to close.
    pub(super) lesser: Option<Connection>,
    /// Whether this node opened the lesser one while the same incarnation of the peer opened the other.
    pub(super) is_tie: bool,
}

impl Links {
    /// `certificate` seeds the backoff jitter, because it differs between nodes.
    pub(super) fn new(certificate: &[u8]) -> Self {
        let seed = certificate.rchunks(8).fold(0, |seed, chunk| {
            Draw::new(chunk.iter().fold(seed, |sum, byte| (sum << 8) ^ u64::from(*byte))).next()
        });
        Self {
            table: BTreeMap::new(),
            expected: BTreeMap::new(),
            advertised: BTreeMap::new(),
            excluded: BTreeMap::new(),
            draw: Draw::new(seed),
        }
    }

    pub(super) fn connected(&self) -> usize {
        self.table.values().filter(|entry| entry.is_open()).count()
    }

    /// Returns the open connection to a peer, or else the lock to acquire before connecting.
    pub(super) fn find(&mut self, peer: SocketAddr) -> Result<Connection, Gate> {
        if self.table.len() >= CONNECTIONS_MAX && !self.table.contains_key(&peer) {
            self.sweep();
        }
        let entry = self.table.entry(peer).or_default();
        match &entry.link {
            Some(link) if link.connection.close_reason().is_none() => Ok(link.connection.clone()),
            _ => Err(Arc::clone(&entry.gate)),
        }
    }

    /// The name of the node at the other end of the open connection to an address.
    pub(super) fn name_at(&self, peer: SocketAddr) -> Option<&NodeId> {
        self.table.get(&peer).filter(|entry| entry.is_open())?.link.as_ref()?.name.as_ref()
    }

    /// The name of the node at an address, if another node is expected there.
    pub(super) fn unexpected_at(&self, peer: SocketAddr) -> Option<&NodeId> {
        let expected = self.expected.get(&peer)?;
        self.name_at(peer).filter(|name| *name != expected)
    }

    /// Why the node at an address is excluded, if it is. A connection tells who has the address now.
    pub(super) fn exclusion_at(&self, peer: SocketAddr) -> Option<String> {
        let is_there = |name: &NodeId, address: SocketAddr| {
            self.name_at(peer).map_or(address == peer, |connected| connected == name)
        };

        self.excluded
            .iter()
            .find_map(|(name, (address, reason))| is_there(name, *address).then(|| reason.clone()))
    }

    pub(super) fn is_advertised(&self, peer: SocketAddr) -> bool {
        self.advertised.values().any(|address| *address == peer)
    }

    /// How long to wait before connecting, or `None` if an attempt may start now.
    pub(super) fn wait(&self, peer: SocketAddr, now: Instant) -> Option<Duration> {
        self.table.get(&peer).and_then(|entry| entry.backoff.wait(now))
    }

    pub(super) fn on_failure(&mut self, peer: SocketAddr, now: Instant) {
        if let Some(entry) = self.table.get_mut(&peer) {
            entry.backoff.on_failure(now, &mut self.draw);
        }
    }

    /// Registers a new connection. Returns `None` if the table is full.
    pub(super) fn adopt(
        &mut self,
        peer: SocketAddr,
        connection: Connection,
        begun_here: bool,
        ours: Arc<[u8]>,
    ) -> Option<Adopted> {
        if !self.table.contains_key(&peer) && self.table.len() >= CONNECTIONS_MAX {
            self.sweep();
            if self.table.len() >= CONNECTIONS_MAX {
                return None;
            }
        }
        let theirs = certificate_of(&connection);
        let newer = Link { connection, begun_here, ours, name: node_name(&theirs), theirs };
        let entry = self.table.entry(peer).or_default();
        entry.backoff.on_success();
        let Some(older) = entry.link.take() else {
            let best = newer.connection.clone();
            entry.link = Some(newer);
            return Some(Adopted { best, lesser: None, is_tie: false });
        };
        let newer_stays = newer_stays(older.facts(), newer.facts());
        let (stays, goes) = if newer_stays { (newer, older) } else { (older, newer) };
        let may_be_in_use = stays.begun_here && !goes.begun_here && stays.theirs == goes.theirs;
        let is_tie = goes.begun_here && !stays.begun_here && stays.theirs == goes.theirs;
        let lesser =
            if may_be_in_use { entry.unused.replace(goes.connection) } else { Some(goes.connection) };
        let lesser = lesser.filter(|connection| connection.close_reason().is_none());

        let best = stays.connection.clone();
        entry.link = Some(stays);
        Some(Adopted { best, lesser, is_tie })
    }

    /// Handles a closed connection. A rejection right after the handshake counts as a failure: only then does a client
    /// learn that its certificate was not accepted, and it must not keep retrying without a delay.
    pub(super) fn on_closed(&mut self, peer: SocketAddr, connection: &Connection, now: Instant) {
        let Some(entry) = self.table.get_mut(&peer) else { return };
        entry.unused.take_if(|unused| unused.stable_id() == connection.stable_id());

        if entry.link.as_ref().is_some_and(|link| link.connection.stable_id() == connection.stable_id()) {
            entry.link = None;
            if matches!(connection.close_reason(), Some(quinn::ConnectionError::ConnectionClosed(_))) {
                entry.backoff.on_failure(now, &mut self.draw);
            } else {
                self.table.remove(&peer);
            }
        }
    }

    /// Stops using the connection to a peer, without closing it, unless both of its certificates are current.
    pub(super) fn release(&mut self, peer: SocketAddr, is_current: impl Fn(&[u8]) -> bool) {
        if let Some(entry) = self.table.get_mut(&peer) {
            entry.link.take_if(|link| !is_current(&link.ours) || !is_current(&link.theirs));
        }
    }

    /// Forgets peers without a connection.
    fn sweep(&mut self) {
        self.table.retain(|_, entry| entry.is_open());
    }
}

impl Entry {
    fn is_open(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.connection.close_reason().is_none())
    }
}

/// The certificate that the peer presented. TLS has verified it.
fn certificate_of(connection: &Connection) -> Vec<u8> {
    chain_of(connection).first().map(|own| own.to_vec()).unwrap_or_default()
}

/// The name in the peer's certificate.
pub(super) fn name_of(connection: &Connection) -> Option<NodeId> {
    node_name(&certificate_of(connection))
}

/// The peer's certificate and its intermediates.
pub(super) fn chain_of(connection: &Connection) -> Vec<CertificateDer<'static>> {
    let chain =
        connection.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    chain.map(|chain| *chain).unwrap_or_default()
}
