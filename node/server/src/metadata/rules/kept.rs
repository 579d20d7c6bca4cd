//! The keys and values under which rule groups are stored and replicated, in a [last-writer-wins map](grapevine_ruler::lww).

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use grapevine_base::telemetry::metrics::RuleGroupLabel;
use grapevine_ruler::group::Group;
use grapevine_ruler::lww::Deletable;
use serde::{Deserialize, Serialize};

/// The full name of a rule group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(deny_unknown_fields)]
pub struct Name {
    /// The tenant.
    pub tenant: String,
    /// The namespace.
    pub namespace: String,
    /// The group's name.
    pub group: String,
}

impl Name {
    /// The group's labels in metrics.
    pub fn label(&self) -> RuleGroupLabel {
        RuleGroupLabel { rule_group: format!("{};{}", self.namespace, self.group), user: self.tenant.clone() }
    }
}

/// A version of a group. The greater value wins: the later one, with the content as the tiebreaker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(deny_unknown_fields)]
pub struct Kept {
    /// When it was written or deleted, ns.
    pub at: i64,
    /// The group, or `None` for a tombstone.
    pub group: Option<Group>,
}

impl Deletable for Kept {
    fn deleted_at(&self) -> Option<i64> {
        self.group.is_none().then_some(self.at)
    }
}

/// All groups, including tombstones.
pub type Groups = BTreeMap<Name, Kept>;
