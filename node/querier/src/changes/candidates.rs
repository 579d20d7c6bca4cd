//! Chooses from the surveys of both periods the subjects that are worth counting exactly.

use std::collections::{BTreeMap, BTreeSet};

use super::counts::{CountPair, Counts, Kind, Subject};
use super::significance::{Background, threshold};
use super::{families, template};

/// The second pass tests each line against so many subjects, and counts each pair of them.
pub(super) const CANDIDATES_MAX: usize = 64;
/// The number of lines from which a new message can stand out.
pub(super) const NEW_LINES_MIN: u64 = 3;
/// A field with more values, such as a client address, has some that come and go in any period.
const FEW_VALUES_MAX: usize = 20;
/// The part of such a field's lines that the change of one value must account for.
const SHARE_MIN: f64 = 0.1;

/// A subject that may have changed.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) subject: Subject,
    pub(super) background: Background,
    /// The score from which it stands out.
    pub(super) threshold: f64,
    /// For a new message: how many comparable ones occur only in the baseline. About as many are new by chance.
    pub(super) new_by_chance: Option<usize>,
    /// The counts of the surveys.
    pub(super) estimate: CountPair,
}

/// Returns the total followed by the best candidates, and the number of those left out that could be significant.
pub(super) fn choose(
    selected: &[(Subject, Counts)],
    baseline: &[(Subject, Counts)],
) -> (Vec<Candidate>, usize) {
    let mut names: BTreeMap<(Kind, &str), BTreeMap<&str, CountPair>> = BTreeMap::new();
    for (entries, is_selected) in [(selected, true), (baseline, false)] {
        for (Subject { kind, name, value }, counts) in entries {
            let pair = names.entry((*kind, name)).or_default().entry(value).or_default();
            if is_selected { pair.selected.add(counts) } else { pair.baseline.add(counts) }
        }
    }

    let total = names.remove(&(Kind::Total, "")).and_then(|mut values| values.remove("")).unwrap_or_default();
    let threshold = threshold(names.values().map(BTreeMap::len).sum());

    let mut found = Vec::new();
    for ((kind, name), values) in names {
        let property = Property { kind, name, total, threshold };
        let values = Vec::from_iter(values);
        found.extend(if kind == Kind::Message {
            property.messages(&values)
        } else {
            property.values(&values)
        });
    }

    let all_lines = Property { kind: Kind::Total, name: "", total, threshold };
    let mut chosen = vec![all_lines.candidate(("", total), Background::NONE)];
    chosen.extend(in_turns(found));

    let omitted = chosen
        .iter()
        .skip(CANDIDATES_MAX)
        .filter(|one| one.new_by_chance.is_none() || one.estimate.selected.total() >= NEW_LINES_MIN)
        .count();
    chosen.truncate(CANDIDATES_MAX);
    (chosen, omitted)
}

impl Candidate {
    pub(super) fn may_have_changed(&self) -> bool {
        self.new_by_chance.is_some() || self.score() >= self.threshold
    }

    fn score(&self) -> f64 {
        self.background.score(&self.estimate)
    }
}

/// Lets the sorts of changes take turns, so that hundreds of one sort do not displace the others.
fn in_turns(mut found: Vec<Candidate>) -> Vec<Candidate> {
    let mut subjects = BTreeSet::new();
    found.retain(|candidate| subjects.insert(candidate.subject.clone()));
    // Among messages with few lines, one that repeats goes before a single burst.
    let priority = |one: &Candidate| one.score() + one.estimate.selected.bursts() as f64;
    found.sort_by(|one, other| priority(other).total_cmp(&priority(one)));

    let mut taken = BTreeMap::new();
    let mut turns = Vec::new();
    for candidate in found {
        let Candidate { subject, estimate, new_by_chance, .. } = &candidate;
        let is_new_error = new_by_chance.map(|_| estimate.selected.has_errors);
        let turn =
            taken.entry((subject.kind, subject.name.clone(), estimate.is_rise(), is_new_error)).or_insert(0);

        // Lines have many fields, which mostly describe the same change.
        *turn += if subject.kind == Kind::Field { 4 } else { 1 };
        turns.push((*turn, candidate));
    }

    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, candidate)| candidate).collect()
}

/// The messages, or one label or field.
struct Property<'a> {
    kind: Kind,
    name: &'a str,
    total: CountPair,
    threshold: f64,
}

impl Property<'_> {
    fn candidate(&self, (value, estimate): (&str, CountPair), background: Background) -> Candidate {
        let subject = Subject { kind: self.kind, name: self.name.to_owned(), value: value.to_owned() };
        Candidate { subject, background, threshold: self.threshold, new_by_chance: None, estimate }
    }

    fn values(&self, values: &[(&str, CountPair)]) -> Vec<Candidate> {
        let background = Background::of(values, &self.total);

        // If several values have risen and several have fallen, as with sessions or pods, that much change is ordinary.
        let third_score = |is_rise: bool| {
            let changed = values.iter().filter(|(_, counts)| counts.is_rise() == is_rise);
            let mut scores: Vec<f64> = changed.map(|(_, counts)| background.score(counts)).collect();
            scores.sort_by(|one, other| other.total_cmp(one));
            scores.get(2).copied().unwrap_or(0.0)
        };
        let threshold = self.threshold + 4.0 * third_score(true).min(third_score(false));

        let mut all = CountPair::default();
        values.iter().for_each(|(_, counts)| all.add(counts));
        let is_rare = |counts: &CountPair| counts.baseline.total() == 0 || counts.selected.total() == 0;
        let has_turnover = self.kind != Kind::Label
            && values.len() > FEW_VALUES_MAX
            && values.iter().filter(|(_, counts)| is_rare(counts)).count() * 4 > values.len();
        let difference_min = if has_turnover { SHARE_MIN * all.totals().0.max(all.totals().1) } else { 0.0 };

        let changed = values.iter().filter(|(_, counts)| {
            let (selected, baseline) = counts.totals();
            background.score(counts) >= threshold && (selected - baseline).abs() >= difference_min
        });
        changed.map(|value| Candidate { threshold, ..self.candidate(*value, background) }).collect()
    }

    fn messages(&self, templates: &[(&str, CountPair)]) -> Vec<Candidate> {
        let families = families::group(templates);
        let mut messages: Vec<_> = families.iter().map(|family| (&*family.template, family.counts)).collect();
        let background = Background::of(&messages, &self.total);

        let mut variants = Vec::new();
        for family in
            families.iter().filter(|family| family.members.len() > 1 && family.counts.baseline.total() > 0)
        {
            // A new word where the same few always occur is a new message, such as the state `failed`.
            let is_steady =
                family.members.iter().all(|(_, counts)| !(1..10).contains(&counts.baseline.total()));
            let is_new = |counts: &CountPair| {
                let is_first_error = counts.selected.has_errors && !family.counts.baseline.has_errors;
                counts.baseline.total() == 0 && (is_steady || is_first_error)
            };

            messages.extend(family.members.iter().filter(|(_, counts)| is_new(counts)));
            variants.extend(self.values(&family.members));
        }

        let vanished = messages.iter().map(|(_, counts)| counts).filter(|counts| {
            let is_gone = counts.selected.total() == 0 && counts.baseline.total() >= NEW_LINES_MIN;
            is_gone && background.score(counts) < self.threshold
        });
        let vanished_errors = vanished.clone().filter(|counts| counts.baseline.has_errors).count();
        let vanished = vanished.count();

        let mut found = Vec::new();
        for &(template, counts) in &messages {
            let is_error = counts.selected.has_errors;
            let is_new =
                counts.baseline.total() == 0 && (is_error || counts.selected.total() >= NEW_LINES_MIN);
            let new_by_chance = is_new.then_some(if is_error { vanished_errors } else { vanished });

            if is_new || background.score(&counts) >= self.threshold {
                found.push(Candidate { new_by_chance, ..self.candidate((template, counts), background) });
            }
        }

        found.extend(variants);
        found.retain(|candidate| template::tokens(&candidate.subject.value).any(template::is_word));
        found
    }
}
