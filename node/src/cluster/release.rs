//! Which release a member runs, where that decides what it is asked.

use grapevine_gossip::membership::Peer;

const FIRST: &str = "0.1.0";

/// Whether a member runs release 0.1.0. It names no entries to tails, tells them of repair, reads slowly, and fetches
/// for a query whatever it may lack.
pub(crate) fn is_of_first_release(peer: &Peer) -> bool {
    peer.profile.build == FIRST
}

/// The release that this node tells others it runs.
pub(super) fn own() -> &'static str {
    #[cfg(test)]
    if IS_PRETENDED.get() {
        return FIRST;
    }
    env!("CARGO_PKG_VERSION")
}

#[cfg(test)]
thread_local! {
    /// Whether members that are opened on this thread say that they run release 0.1.0.
    pub(crate) static IS_PRETENDED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}
