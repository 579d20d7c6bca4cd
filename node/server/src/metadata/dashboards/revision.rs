//! One version of a dashboard, and the merge that preserves concurrent edits.

use bincode::{Decode, Encode};
use grapevine_cluster::rpc::methods::DASHBOARDS;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww::{self, Deletable};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::metadata::saved::{Entries, Entry, NAME_BYTES_MAX, Name, quota};

/// How many earlier revisions a revision lists. A node that has missed more edits causes a needless conflict copy.
const ANCESTORS_MAX: usize = 128;

/// A version of a dashboard, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(deny_unknown_fields)]
pub(crate) struct Revision {
    at: i64,
    /// JSON. Only the API interprets it, so a node also stores and forwards the definitions of later releases.
    definition: Option<String>,
    /// The IDs of the revisions that this one has replaced, newest first.
    ancestors: Vec<u32>,
}

/// Why a dashboard cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DashboardError {
    #[error("dashboard not found")]
    NotFound,
    #[error(
        "a dashboard with this name already exists; to replace it, pass its `version` or `overwrite=true`"
    )]
    Exists,
    #[error("the dashboard was changed or deleted since this version; load it again and repeat the change")]
    Changed,
    #[error("the limit for dashboards is reached ({} MB per tenant); delete some", quota::TENANT_BYTES_MAX >> 20)]
    Full,
    #[error("failed to store the dashboards: {0:#}")]
    Storage(#[from] anyhow::Error),
}

impl Revision {
    /// The revision that replaces `parent`.
    pub(super) fn after(parent: Option<&Revision>, at: i64, definition: Option<String>) -> Self {
        let older = parent.into_iter().flat_map(|parent| parent.ancestors.iter().copied());
        let ancestors = parent.map(Revision::id).into_iter().chain(older).take(ANCESTORS_MAX).collect();
        Revision { at, definition, ancestors }
    }

    /// The ID in the form that clients see.
    pub(crate) fn version(&self) -> String {
        format!("{:08x}", self.id())
    }

    /// The time alone is not unique: all nodes whose clocks are behind the parent's time choose the same one.
    fn id(&self) -> u32 {
        xxh3_64_with_seed(self.content().unwrap_or_default().as_bytes(), self.at.cast_unsigned()) as u32
    }

    /// Whether `winner` would discard this revision although its author has not seen it.
    fn conflicts_with(&self, winner: &Revision) -> bool {
        self.definition.is_some()
            && self.definition != winner.definition
            && !winner.ancestors.contains(&self.id())
    }

    /// This revision under the name of its conflict copy. Every node that detects the conflict creates the same entry.
    fn conflict_copy(&self, of: &Name) -> (Name, Revision) {
        let suffix = format!(" (conflict {})", self.version());
        let stem = &of.name[..of.name.floor_char_boundary(NAME_BYTES_MAX - suffix.len())];
        (Name { tenant: of.tenant.clone(), name: format!("{stem}{suffix}") }, self.clone())
    }
}

impl Deletable for Revision {
    fn deleted_at(&self) -> Option<i64> {
        self.definition.is_none().then_some(self.at)
    }
}

impl Entry for Revision {
    type Error = DashboardError;

    const FILE_NAME: &'static str = "dashboards.json";
    const SYNC_METHOD: Method = DASHBOARDS;
    const SINGULAR: &'static str = "dashboard";
    const PLURAL: &'static str = "dashboards";
    const OVERHEAD_BYTES: usize = 100 + ANCESTORS_MAX * "4294967295,".len();
    const FULL: DashboardError = DashboardError::Full;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        Revision { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        self.definition.as_deref()
    }

    fn merge(map: &mut Entries<Self>, entries: impl IntoIterator<Item = (Name, Self)>) {
        for (name, theirs) in entries {
            if let Some((loser, winner)) = map.get(&name).map(|ours| (ours.min(&theirs), ours.max(&theirs)))
                && loser.conflicts_with(winner)
                && !injected::is("drops-conflicting-edits")
            {
                let copy = loser.conflict_copy(&name);
                lww::merge(map, [copy]);
            }
            lww::merge(map, [(name, theirs)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use grapevine_ruler::lww::write_time;
    use proptest::collection::vec;
    use proptest::prelude::{prop_assert, proptest};

    use super::{ANCESTORS_MAX, Revision};
    use crate::metadata::saved::{Entries, Entry, NAME_BYTES_MAX, Name};

    type Map = Entries<Revision>;

    fn name() -> Name {
        Name { tenant: "a".into(), name: "€".repeat(NAME_BYTES_MAX / 3) }
    }

    fn edited(map: &Map, name: &Name, now: i64, text: Option<&str>) -> Map {
        let at = write_time(map.get(name).map(Entry::time), now);
        merged(map, &Map::from([(name.clone(), Revision::after(map.get(name), at, text.map(Into::into)))]))
    }

    fn merged(ours: &Map, theirs: &Map) -> Map {
        let mut map = ours.clone();
        Revision::merge(&mut map, theirs.clone());
        map
    }

    fn contents(map: &Map) -> Vec<&str> {
        map.values().filter_map(Entry::content).collect()
    }

    #[test]
    fn only_an_edit_that_would_be_lost_gets_a_conflict_copy() {
        let base = edited(&Map::new(), &name(), 1, Some("base"));
        for (earlier, later, expected) in [
            (Some("a"), Some("b"), &["a", "b"][..]),
            (Some("a"), Some("a"), &["a"]),
            (Some("a"), None, &["a"]),
            (None, Some("b"), &["b"]),
        ] {
            let (one, other) = (edited(&base, &name(), 2, earlier), edited(&base, &name(), 3, later));
            let both = merged(&one, &other);
            assert_eq!(both, merged(&other, &one));
            assert_eq!((&contents(&both)[..], both[&name()].content()), (expected, later));
            assert!(both.keys().all(|key| key.name.len() <= NAME_BYTES_MAX));
        }
    }

    #[test]
    fn a_node_that_has_only_missed_edits_causes_no_copy() {
        let stale = edited(&Map::new(), &name(), 1, Some("base"));
        let edit = |map: Map, number: usize| edited(&map, &name(), 0, Some(&number.to_string()));
        let current = (0..ANCESTORS_MAX).fold(stale.clone(), edit);
        assert_eq!(merged(&stale, &current), current);
        assert_eq!(edit(current, 0)[&name()].ancestors.len(), ANCESTORS_MAX);
    }

    #[test]
    fn a_deleted_conflict_copy_does_not_return() {
        let [one, other] = ["a", "b"].map(|text| edited(&Map::new(), &name(), 1, Some(text)));
        let resolved = edited(&merged(&one, &other), &one[&name()].conflict_copy(&name()).0, 0, None);
        assert_eq!(contents(&merged(&resolved, &one)), ["b"]);
    }

    proptest! {
        /// In each step a node receives the state of another, or else appends a mark, with a clock that may be wrong.
        #[test]
        fn nodes_converge_and_keep_every_edit(steps in vec((0..3_usize, 0..6_usize, 0..9_i64), 0..30)) {
            let (mut nodes, mut marks) = (<[Map; 3]>::default(), Vec::new());
            let syncs = (0..27).map(|step| (step % 3, step / 3 % 3, 0));
            for (node, from, now) in steps.into_iter().chain(syncs) {
                nodes[node] = match nodes.get(from) {
                    Some(theirs) => merged(&nodes[node], theirs),
                    None => {
                        let mark = format!("<{}>", marks.len());
                        let text = nodes[node].get(&name()).and_then(Entry::content).unwrap_or_default();
                        marks.push(mark.clone());
                        edited(&nodes[node], &name(), now, Some(&format!("{text}{mark}")))
                    }
                };
            }
            prop_assert!(nodes[0] == nodes[1] && nodes[1] == nodes[2]);
            let all = contents(&nodes[0]).concat();
            prop_assert!(marks.iter().all(|mark| all.contains(mark)), "{all}");
        }
    }
}
