//! Detects what another node supports, so that a cluster stays correct during a rolling upgrade.
//!
//! A node knows only its own release and the previous one, and `failures/old_nodes` excludes older members. A missing RPC method
//! is detected from the response to a call, and a difference within a method from the version that the node gossips. Only
//! correctness justifies either test: a cluster of mixed releases may be slow.

use grapevine_gossip::membership::{Peer, State, View};
use grapevine_gossip::rpc::{CallError, RefusalCode};

/// The major and the minor number of the oldest release that works with this one. No rule would give it for 1.0.
pub(crate) const PREVIOUS_RELEASE: (u64, u64) = (0, 7);

/// Whether a node or a site with this version is known to be more than one release behind. Patch releases do not count.
pub fn is_too_old(version: &str) -> bool {
    release(version).is_some_and(|theirs| theirs < PREVIOUS_RELEASE)
}

/// Whether a node or a site with this version is known to run an earlier release than this one. Patch releases do not count.
pub fn is_earlier_release(version: &str) -> bool {
    release(version).is_some_and(|theirs| Some(theirs) < release(env!("CARGO_PKG_VERSION")))
}

/// The other members that run an earlier release than this one.
pub fn earlier_peers(view: &View) -> impl Iterator<Item = &Peer> {
    view.peers()
        .values()
        .filter(|peer| peer.profile.state != State::Left && is_earlier_release(&peer.profile.build))
}

/// The major and the minor number of a version.
pub(crate) fn release(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.').map(str::parse::<u64>);

    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Whether a call failed because the node does not have the method.
pub fn lacks_method(error: &CallError) -> bool {
    matches!(error, CallError::Refused { refusal, .. } if refusal.code == RefusalCode::UnknownMethod)
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::rpc::{CallError, Refusal, RefusalCode};

    use super::{PREVIOUS_RELEASE, is_earlier_release, is_too_old, lacks_method, release};

    #[test]
    fn this_release_follows_the_previous_one() {
        let (major, minor) = PREVIOUS_RELEASE;
        let own = release(env!("CARGO_PKG_VERSION")).unwrap();

        assert!([(major, minor + 1), (major + 1, 0)].contains(&own), "see \"Releasing\" in CONTRIBUTING.md");
    }

    #[test]
    fn only_a_version_before_the_previous_release_is_too_old() {
        let (major, minor) = PREVIOUS_RELEASE;
        let kind = |version: &str| (is_too_old(version), is_earlier_release(version));

        for old in ["0.1.0", "0.1.1", "0.6.0", "0.6.99"] {
            assert_eq!(kind(old), (true, true), "{old}");
        }
        for patch in ["0-rc.1", "0", "12"] {
            assert_eq!(kind(&format!("{major}.{minor}.{patch}")), (false, true), "{patch}");
        }
        for other in
            [env!("CARGO_PKG_VERSION"), &format!("{major}.{}.0", minor + 2), "0.100.0", "99.0.0", "", "main"]
        {
            assert_eq!(kind(other), (false, false), "{other}");
        }
    }

    #[test]
    fn only_an_unknown_method_means_a_missing_capability() {
        let peer = ([127, 0, 0, 1], 1).into();
        let detect =
            |code| lacks_method(&CallError::Refused { peer, refusal: Refusal::new(code, "refused") });

        assert_eq!([RefusalCode::UnknownMethod, RefusalCode::Unavailable].map(detect), [true, false]);
    }
}
