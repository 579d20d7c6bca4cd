//! All connections that this node serves, including duplicates and replaced ones that the connection table has dropped.

use std::{collections::BTreeMap, sync::Arc};

use quinn::{Connection, VarInt};

use crate::rpc::InUse;

/// The close code for a peer whose certificate is no longer trusted.
const UNTRUSTED: VarInt = VarInt::from_u32(4);

#[derive(Default)]
pub(super) struct Served {
    connections: BTreeMap<u64, Connection>,
    /// What the calls of each connection hold, by its `stable_id`.
    uses: BTreeMap<usize, InUse>,
    next: u64,
    /// Whether trust was ever withdrawn. A handshake that began before that may complete afterwards.
    rechecks: bool,
}

impl Served {
    /// Registers a connection and returns its number, or closes it if its peer is no longer trusted.
    pub(super) fn add(
        &mut self,
        connection: &Connection,
        is_trusted: impl Fn(&Connection) -> bool,
    ) -> Option<u64> {
        if self.rechecks && !is_trusted(connection) {
            close(connection);
            return None;
        }
        self.next += 1;
        self.connections.insert(self.next, connection.clone());
        self.uses.insert(connection.stable_id(), InUse::default());
        Some(self.next)
    }

    pub(super) fn remove(&mut self, number: u64) {
        if let Some(connection) = self.connections.remove(&number) {
            self.uses.remove(&connection.stable_id());
        }
    }

    /// Marks a connection as in use until the result is dropped.
    pub(super) fn begin_call(&self, connection: &Connection) -> InUse {
        self.uses.get(&connection.stable_id()).cloned().unwrap_or_default()
    }

    /// Whether a call in either direction is in progress on a connection.
    pub(super) fn has_calls(&self, connection: &Connection) -> bool {
        self.uses.get(&connection.stable_id()).is_some_and(|uses| Arc::strong_count(uses) > 1)
    }

    pub(super) fn close_untrusted(&mut self, is_trusted: impl Fn(&Connection) -> bool) {
        self.rechecks = true;
        self.connections.values().filter(|connection| !is_trusted(connection)).for_each(close);
    }
}

fn close(connection: &Connection) {
    connection.close(UNTRUSTED, b"the cluster key was rotated");
}
