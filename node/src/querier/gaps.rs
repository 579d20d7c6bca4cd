//! What a tail cannot know: a member that it does not hear may be cut off, and take in lines that nobody else gets.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;

use crate::planted::{self, Bug};

const LEFT_OUT: &str = "a member of release 0.1.0 tells of older lines, which are taken for its repair and left out: \
    if some were sent late, only a query finds them";

/// Whom a tail does not hear, and what its client has not been told of that.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    unheard: BTreeSet<NodeId>,
    untold: BTreeMap<NodeId, String>,
    has_left_out: bool,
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

    /// Lines that are not named were too old to be told from those that were shown.
    pub(super) fn on_left_out(&mut self) {
        self.has_left_out = true;
    }

    /// What has changed since the last time.
    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        let left_out = std::mem::take(&mut self.has_left_out).then(|| LEFT_OUT.to_owned());
        let untold = std::mem::take(&mut self.untold).into_values().chain(left_out);
        untold.filter(|_| !planted::is(Bug::HidesGaps)).collect()
    }
}
