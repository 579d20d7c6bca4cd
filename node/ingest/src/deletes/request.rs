//! A delete request, its status on each node, and the merge of two nodes' states.
//!
//! The state is a grow-only CRDT: creation, cancellation and each node's confirmation are never undone. Nodes can therefore
//! exchange it in any order and any number of times.
//!
//! A request is processed in rounds. A node whose disk is older than its own confirmation begins a new one, which all nodes must
//! confirm. Round N is recorded in `processed` as `#N`, and a confirmation of it as `NAME#N`, so older releases pass both on.
//! The module `rounds` adds further keys.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A tenant and a request ID.
pub type Name = (String, String);
/// Requests by name.
pub type Requests = BTreeMap<Name, DeleteRequest>;

/// The status of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Queries hide the matching lines.
    Received,
    /// The lines are removed from every pack that any node knows.
    Processed,
}

/// A delete request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(deny_unknown_fields)]
pub struct DeleteRequest {
    /// The ID, which is unique within the tenant.
    pub id: String,
    /// The tenant.
    pub tenant: String,
    /// The LogQL query that selects the lines.
    pub query: String,
    /// The first timestamp, in nanoseconds.
    pub start: i64,
    /// The last timestamp, in nanoseconds.
    pub end: i64,
    /// The creation time, in nanoseconds.
    pub created_at: i64,
    /// The cancellation time, in nanoseconds.
    pub cancelled_at: Option<i64>,
    /// The nodes that have processed it, each with the time in nanoseconds.
    pub processed: BTreeMap<String, i64>,
}

impl DeleteRequest {
    /// Its key among the requests of all tenants.
    pub fn name(&self) -> Name {
        (self.tenant.clone(), self.id.clone())
    }

    /// Whether it is canceled. A cancellation has no effect once any node has processed the request.
    pub fn is_cancelled(&self) -> bool {
        self.cancelled_at.is_some() && (self.processed.is_empty() || self.is_withdrawn())
    }

    pub(super) fn round(&self) -> u32 {
        self.processed.keys().filter_map(|key| key.strip_prefix('#')?.parse().ok()).max().unwrap_or(0)
    }

    pub(super) fn confirmation_key(&self, member: &str) -> String {
        match self.round() {
            0 => member.to_owned(),
            // A standalone node has no name, and must not look like the beginning of the round.
            round if member.is_empty() => format!("##{round}"),
            round => format!("{member}#{round}"),
        }
    }

    /// When a node finished the current round.
    pub fn confirmed_at(&self, member: &str) -> Option<i64> {
        self.processed.get(&self.confirmation_key(member)).copied()
    }

    pub(super) fn confirm(&mut self, member: &str, at: i64) {
        self.processed.entry(self.confirmation_key(member)).or_insert(at);
    }

    /// Begins a new round if the current one has a confirmation of `me` that is not in `own`, the record on its disk.
    pub(super) fn reopen_if_reverted(&mut self, me: &str, own: Option<&DeleteRequest>, now: i64) -> bool {
        let key = self.confirmation_key(me);
        let is_reverted =
            self.processed.contains_key(&key) && own.is_none_or(|own| !own.processed.contains_key(&key));
        if is_reverted {
            self.reopen(now);
        }
        is_reverted
    }

    /// Begins a new round, which every node must confirm.
    pub(super) fn reopen(&mut self, now: i64) {
        self.processed.insert(format!("#{}", self.round().saturating_add(1)), now);
    }

    /// When the last of these nodes processed it, or `None` if one has not yet.
    pub(crate) fn done_at(&self, members: &BTreeSet<String>) -> Option<i64> {
        let times: Option<Vec<i64>> = members.iter().map(|member| self.confirmed_at(member)).collect();
        times?.into_iter().max()
    }

    /// Whether two requests have the same query and time range.
    pub fn is_same(&self, other: &DeleteRequest) -> bool {
        (&self.query, self.start, self.end) == (&other.query, other.start, other.end)
    }

    /// Merges another node's record. Of two requests with the same name, the earlier one wins.
    fn merge(&mut self, other: DeleteRequest) {
        let mut processed = std::mem::take(&mut self.processed);
        for (member, at) in &other.processed {
            processed.entry(member.clone()).and_modify(|known| *known = *at.min(known)).or_insert(*at);
        }
        let cancelled_at = self.cancelled_at.into_iter().chain(other.cancelled_at).min();
        if other.asked() < self.asked() {
            *self = other;
        }
        (self.cancelled_at, self.processed) = (cancelled_at, processed);
    }

    /// The creation time, query and time range.
    fn asked(&self) -> (i64, &str, i64, i64) {
        (self.created_at, &self.query, self.start, self.end)
    }
}

/// Merges the records of two nodes.
pub fn merge(mut ours: Requests, theirs: Requests) -> Requests {
    for (name, request) in theirs {
        match ours.get_mut(&name) {
            Some(known) => known.merge(request),
            None => drop(ours.insert(name, request)),
        }
    }
    ours
}

/// The records of `ours` that would change `theirs`.
pub fn news(ours: &Requests, theirs: &Requests) -> Vec<DeleteRequest> {
    let is_news = |request: &&DeleteRequest| {
        theirs.get(&request.name()).is_none_or(|known| {
            let mut merged = known.clone();
            merged.merge((*request).clone());
            merged != *known
        })
    };
    ours.values().filter(is_news).cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::{btree_map, vec};
    use proptest::option;
    use proptest::prelude::{Strategy, prop_assert, prop_assert_eq, proptest};

    use super::{DeleteRequest, Requests, merge, news};

    fn request() -> impl Strategy<Value = DeleteRequest> {
        let asked = (0..3_i64, "[ab]", 0..3_i64, 0..2_i64);
        (("[st]", "[12]"), asked, option::of(0..3_i64), btree_map("[mno]", 0..3_i64, 0..3)).prop_map(
            |((tenant, id), (start, query, end, created_at), cancelled_at, processed)| DeleteRequest {
                id,
                tenant,
                query,
                start,
                end,
                created_at,
                cancelled_at,
                processed,
            },
        )
    }

    fn requests() -> impl Strategy<Value = Requests> {
        let by_name = |all: Vec<DeleteRequest>| all.into_iter().map(|request| (request.name(), request));
        vec(request(), 0..5).prop_map(move |all| by_name(all).collect())
    }

    proptest! {
        #[test]
        fn merging_delete_requests_is_order_independent(a in requests(), b in requests(), c in requests()) {
            let both = merge(a.clone(), b.clone());
            prop_assert_eq!(&both, &merge(b.clone(), a.clone()));
            prop_assert_eq!(merge(both.clone(), c.clone()), merge(a.clone(), merge(b.clone(), c)));
            prop_assert_eq!(&merge(both.clone(), a), &both, "hearing it again changes nothing");
            prop_assert_eq!(&merge(both.clone(), both.clone()), &both);
        }

        #[test]
        fn applying_a_delta_equals_a_full_merge(a in requests(), b in requests()) {
            let told: Requests = news(&a, &b).into_iter().map(|request| (request.name(), request)).collect();
            prop_assert_eq!(merge(b.clone(), told), merge(a.clone(), b.clone()));
            prop_assert!(news(&b, &merge(a, b.clone())).is_empty());
        }

        #[test]
        fn a_cancellation_wins_unless_a_node_has_processed_the_request(a in request(), b in request()) {
            let mut both = a.clone();
            both.merge(b.clone());
            let is_asked = a.cancelled_at.is_some() || b.cancelled_at.is_some();
            let is_done = !a.processed.is_empty() || !b.processed.is_empty();
            prop_assert_eq!(both.is_cancelled(), is_asked && !is_done);
        }
    }

    #[test]
    fn a_request_is_done_when_all_nodes_have_processed_it() {
        let members = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let request = DeleteRequest {
            id: "1".into(),
            tenant: "t".into(),
            query: "{}".into(),
            start: 0,
            end: 0,
            created_at: 0,
            cancelled_at: None,
            processed: [("a".to_owned(), 5), ("b".to_owned(), 3)].into(),
        };
        assert_eq!(request.done_at(&members(&["a", "b"])), Some(5));
        assert_eq!(request.done_at(&members(&["b"])), Some(3));
        assert_eq!(request.done_at(&members(&["a", "c"])), None);
    }
}
