//! The keys and identities of groups and rules, which are stable across updates of a group.

use grapevine_ruler::facts::{Facts, Key};
use grapevine_ruler::fingerprint;
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::state::GroupState;

use crate::metadata::rules::kept::{Groups, Kept, Name};

/// The key of a group's state.
pub(super) fn key_of(name: &Name) -> Key {
    let Name { tenant, namespace, group } = name.clone();
    Key::Group { tenant, namespace, group }
}

/// Identifies a rule within its group, also across updates of the group.
fn identity(rule: &Rule, nth: usize) -> u64 {
    fingerprint(&(&rule.alert, &rule.record, &rule.labels, nth))
}

/// The key of the series that a group records.
pub(super) fn recorded_key(name: &Name) -> Key {
    let Name { tenant, namespace, group } = name.clone();
    Key::Recorded { tenant, namespace, group }
}

/// All groups, each with its state if it has one.
pub(super) fn with_states<'g, 'f>(
    groups: &'g Groups,
    facts: &'f Facts,
) -> impl Iterator<Item = (&'g Name, &'g Kept, Option<&'f GroupState>)> {
    // Both maps have the same order. This runs every second, so merge them instead of looking up each group.
    let mut states = facts.groups().peekable();
    groups.iter().map(move |(name, kept)| {
        let place = [name.tenant.as_str(), &name.namespace, &name.group];
        while states.next_if(|(of, _)| *of < place).is_some() {}
        (name, kept, states.next_if(|(of, _)| *of == place).map(|(_, state)| state))
    })
}

/// The rules of a group with their identities.
pub(crate) fn identified(group: &Group) -> impl Iterator<Item = (u64, &Rule)> {
    group.rules.iter().enumerate().map(|(at, rule)| {
        let same = |other: &&Rule| {
            other.alert == rule.alert && other.record == rule.record && other.labels == rule.labels
        };
        (identity(rule, group.rules[..at].iter().filter(same).count()), rule)
    })
}

#[cfg(test)]
mod tests {
    use grapevine_ruler::facts::{Facts, Key, Told, What};
    use grapevine_ruler::state::GroupState;

    use super::{key_of, with_states};
    use crate::metadata::rules::kept::{Groups, Kept, Name};

    #[test]
    fn each_group_is_found_with_its_own_state() {
        let name = |[tenant, namespace, group]: [&str; 3]| Name {
            tenant: tenant.into(),
            namespace: namespace.into(),
            group: group.into(),
        };
        let mut facts = Facts::default();
        // Some groups have no state, and some states have no group.
        for (nth, place) in
            [["a", "n", "1"], ["a", "n", "3"], ["b", "m", "1"], ["c", "", ""]].into_iter().enumerate()
        {
            let state = GroupState { evaluated_at: nth as i64 + 1, ..GroupState::default() };
            facts.put(key_of(&name(place)), What::Group(state), 1, 1);
        }
        let told = Key::Told { tenant: "a".into(), receiver: String::new(), group: Vec::new() };
        facts.put(told, What::Told(Told::default()), 1, 1);
        let places = [["a", "n", "1"], ["a", "n", "2"], ["b", "a", "1"], ["b", "m", "1"], ["d", "", ""]];
        let groups: Groups =
            places.into_iter().map(|place| (name(place), Kept { at: 0, group: None })).collect();
        let found =
            with_states(&groups, &facts).map(|(_, _, state)| state.map_or(0, |state| state.evaluated_at));
        assert_eq!(found.collect::<Vec<i64>>(), [1, 0, 0, 3, 0]);
    }
}
