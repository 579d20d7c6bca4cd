//! Joins the templates that differ only in names, such as those of users and hosts, into families.

use std::collections::{BTreeMap, BTreeSet};

use super::counts::CountPair;
use super::template::{self, WILDCARD};

/// A position with this many different words is a variable. Fewer are different messages, as with `up` and `down`.
const VARIANTS_MIN: usize = 4;
/// The percentage of the words that all templates of a family share.
const SHARED_PERCENT_MIN: usize = 55;

/// The templates of one message.
pub(super) struct Family<'a> {
    pub(super) template: String,
    pub(super) counts: CountPair,
    pub(super) members: Vec<(&'a str, CountPair)>,
}

struct Member<'a> {
    template: &'a str,
    /// The words and wildcards.
    words: Vec<&'a str>,
    counts: CountPair,
}

/// Divides the templates of each shape at their least variable word, until the rest is one message.
pub(super) fn group<'a>(templates: &[(&'a str, CountPair)]) -> Vec<Family<'a>> {
    let mut shapes: BTreeMap<String, Vec<Member<'_>>> = BTreeMap::new();
    for &(template, counts) in templates {
        let words = template::tokens(template).filter(|token| template::is_word(token) || *token == WILDCARD);
        let member = Member { template, words: words.collect(), counts };
        shapes.entry(template::shape(template)).or_default().push(member);
    }

    let mut pending: Vec<_> = shapes.into_values().collect();
    let mut families = Vec::new();
    while let Some(members) = pending.pop() {
        let Some(position) = dividing_position(&members) else {
            families.push(family_of(&members));
            continue;
        };

        let mut parts: BTreeMap<&str, Vec<Member<'_>>> = BTreeMap::new();
        for member in members {
            parts.entry(member.words[position]).or_default().push(member);
        }
        pending.extend(parts.into_values());
    }
    families
}

fn dividing_position(members: &[Member<'_>]) -> Option<usize> {
    let mut shared = 0;
    let mut varying = Vec::new();
    for (position, word) in members[0].words.iter().enumerate() {
        match BTreeSet::from_iter(members.iter().map(|member| member.words[position])).len() {
            1 => shared += usize::from(*word != WILDCARD),
            variants => varying.push((variants, position)),
        }
    }

    let &(variants, position) = varying.iter().min()?;
    let is_similar = shared * 100 >= (shared + varying.len()) * SHARED_PERCENT_MIN;
    // A few lines of a new message must add up, even if they name only two hosts.
    let is_new_and_rare = members
        .iter()
        .all(|member| member.counts.baseline.total() == 0 && member.counts.selected.total() < 3);
    let is_free_text = shared > 0 && variants >= VARIANTS_MIN.pow(3) && variants * 2 > members.len();

    let is_family = is_free_text || is_similar && (variants >= VARIANTS_MIN || is_new_and_rare);
    (!is_family).then_some(position)
}

fn family_of<'a>(members: &[Member<'a>]) -> Family<'a> {
    let mut union = members[0].template.to_owned();
    let mut counts = CountPair::default();
    for member in members {
        union = template::union(&union, member.template);
        counts.add(&member.counts);
    }

    let mut template = String::new();
    template::write(union.as_bytes(), &mut template);
    Family {
        template,
        counts,
        members: members.iter().map(|member| (member.template, member.counts)).collect(),
    }
}
