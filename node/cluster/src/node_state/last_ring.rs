//! The places that the other nodes had in the ring when this node last ran.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use grapevine_base::state_file::StateFile;
use grapevine_gossip::membership::{Peer, Profile, State};
use grapevine_gossip::ring::{Token, Weight};
use serde::{Deserialize, Serialize};

const FILE: StateFile<Vec<StoredMember>> = StateFile::json("cluster/ring.json", 64 << 20);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct StoredMember {
    name: String,
    address: SocketAddr,
    zone: String,
    weight: u16,
    tokens: Vec<u64>,
    build: String,
}

impl StoredMember {
    fn new(peer: &Peer) -> Self {
        StoredMember {
            name: peer.id.to_string(),
            address: peer.address,
            zone: peer.profile.zone.to_string(),
            weight: peer.profile.weight.get(),
            tokens: peer.profile.tokens.iter().map(|token| token.0).collect(),
            build: peer.profile.build.clone(),
        }
    }

    fn as_dead_peer(&self) -> Option<Peer> {
        let profile = Profile {
            state: State::Active,
            zone: self.zone.parse().ok()?,
            weight: Weight::new(self.weight).ok()?,
            tokens: self.tokens.iter().copied().map(Token).collect(),
            build: self.build.clone(),
            is_stuck: false,
        };

        Some(Peer {
            id: self.name.parse().ok()?,
            incarnation: 0,
            address: self.address,
            profile,
            live: false,
        })
    }
}

/// The file and its content.
#[derive(Debug)]
pub(crate) struct LastRing {
    data_dir: PathBuf,
    members: Vec<StoredMember>,
}

impl LastRing {
    /// A damaged file counts as empty, so that the running nodes take over at once.
    pub(crate) fn load(data_dir: PathBuf) -> Self {
        let members = FILE.load_blocking(&data_dir).ok().flatten().unwrap_or_default();

        LastRing { data_dir, members }
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = Peer> {
        self.members.iter().filter_map(StoredMember::as_dead_peer)
    }

    /// Writes the file if it differs.
    pub(crate) fn save(&mut self, peers: &[Peer]) -> io::Result<()> {
        let mut members: Vec<StoredMember> = peers.iter().map(StoredMember::new).collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));

        if members != self.members {
            FILE.write_blocking(&self.data_dir, &members)?;
            self.members = members;
        }
        Ok(())
    }
}
