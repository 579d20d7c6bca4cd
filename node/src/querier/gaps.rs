//! What a tail cannot know: a member that it does not hear may be cut off, and take in lines that nobody else gets.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;

use crate::planted::{self, Bug};

/// Whom a tail does not hear, and what its client has not been told of that.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    unheard: BTreeSet<NodeId>,
    untold: BTreeMap<NodeId, String>,
}

impl Gaps {
    /// A member is not listened to.
    pub(super) fn on_lost(&mut self, member: &NodeId) {
        if self.unheard.insert(member.clone()) {
            let warning = format!(
                "member `{member}` is not heard: if it is cut off and takes in lines, they are missing here"
            );
            self.untold.insert(member.clone(), warning);
        }
    }

    /// A member tells of what it takes in from now on.
    pub(super) fn on_heard(&mut self, member: &NodeId) {
        if self.unheard.remove(member) {
            let warning = format!(
                "member `{member}` is heard again: if it took in lines meanwhile, only a query finds them"
            );
            self.untold.insert(member.clone(), warning);
        }
    }

    /// What has changed since the last time.
    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.untold).into_values().filter(|_| !planted::is(Bug::HidesGaps)).collect()
    }
}
