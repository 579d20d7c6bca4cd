//! The first pass of a comparison: counts all messages, labels and fields of a period in limited memory.
//!
//! When the table is full, the largest groups lose their rarest entries. A group is one label, one field, or the templates
//! with the same punctuation and first word. Request IDs and free text thus do not displace a rare message.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use super::counts::{Counts, Kind, Subject};
use super::template;

/// The memory of an entry without its text, including the spare capacity of its map.
const ENTRY_BYTES: usize = 256;
/// The memory of a label or a field without its entries.
const NAME_BYTES: usize = 512;
/// The number of values from which a field loses its rare ones. More would only slow down the counting of IDs.
const FIELD_VALUES_MAX: usize = 1024;

type Values = HashMap<String, Counts>;

/// Lower bounds of the counts of one period.
#[derive(Debug, Default)]
pub(super) struct Survey {
    values: BTreeMap<Kind, HashMap<String, Values>>,
    bytes: usize,
    bytes_max: usize,
    /// Whether messages or label values were dropped.
    pub(super) is_truncated: bool,
}

impl Survey {
    pub(super) fn new(bytes_max: usize) -> Self {
        Survey { bytes_max, ..Survey::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, kind: Kind, name: &str, value: &str, counts: &Counts) {
        let names = self.values.entry(kind).or_default();
        let values = match names.get_mut(name) {
            Some(values) => values,
            None => {
                self.bytes += NAME_BYTES + name.len();
                names.entry(name.to_owned()).or_default()
            }
        };
        if let Some(known) = values.get_mut(value) {
            return known.add(counts);
        }

        values.insert(value.to_owned(), *counts);
        self.bytes += entry_bytes(name, value);

        if kind == Kind::Field && values.len() > FIELD_VALUES_MAX {
            let mut totals: Vec<u64> = values.values().map(Counts::total).collect();
            let median = *totals.select_nth_unstable(FIELD_VALUES_MAX / 2).1;
            let rare = values.extract_if(|_, counts| counts.total() <= median);
            self.bytes -= rare.map(|(value, _)| entry_bytes(name, &value)).sum::<usize>();
        }
        if self.bytes > self.bytes_max {
            self.shrink();
        }
    }

    pub(super) fn extend(&mut self, entries: impl IntoIterator<Item = (Subject, Counts)>) {
        for (subject, counts) in entries {
            self.add(subject.kind, &subject.name, &subject.value, &counts);
        }
    }

    /// Removes all entries, and returns them with the most frequent first.
    pub(super) fn take(&mut self) -> Vec<(Subject, Counts)> {
        let mut entries = Vec::new();
        for (kind, names) in std::mem::take(&mut self.values) {
            for (name, values) in names {
                let subject = |value| Subject { kind, name: name.clone(), value };
                entries.extend(values.into_iter().map(|(value, counts)| (subject(value), counts)));
            }
        }
        self.bytes = 0;

        entries.sort_by_cached_key(|(subject, counts)| (Reverse(counts.total()), subject.clone()));
        entries
    }

    /// Keeps the most frequent entry of each group, then the second of each, and so on, until half of the memory is used.
    fn shrink(&mut self) {
        let mut groups: HashMap<String, (usize, usize)> = HashMap::new();
        let mut ranked = Vec::new();
        for (subject, counts) in self.take() {
            let next = groups.len();
            let (group, members) = groups.entry(group_of(&subject)).or_insert((next, 0));
            ranked.push((*members, *group, subject, counts));
            *members += 1;
        }
        ranked.sort_by_key(|(rank, _, _, counts)| (*rank, !counts.has_errors));

        let bytes_max = std::mem::replace(&mut self.bytes_max, usize::MAX);
        // A group's dropped templates become one, so that a flood of messages with unique words keeps its count.
        let mut unions: BTreeMap<usize, (Subject, Counts)> = BTreeMap::new();
        for (_, group, subject, counts) in ranked {
            if self.bytes < bytes_max / 2 || subject.kind == Kind::Total {
                self.extend([(subject, counts)]);
                continue;
            }

            self.is_truncated |= subject.kind != Kind::Field;
            if let Some((union, sum)) = unions.get_mut(&group) {
                union.value = template::union(&union.value, &subject.value);
                sum.add(&counts);
            } else if subject.kind == Kind::Message {
                unions.insert(group, (subject, counts));
            }
        }

        for union in unions.into_values() {
            if self.bytes < bytes_max / 4 * 3 {
                self.extend([union]);
            }
        }
        self.bytes_max = bytes_max;
    }
}

fn entry_bytes(name: &str, value: &str) -> usize {
    ENTRY_BYTES + name.len() + value.len()
}

fn group_of(Subject { kind, name, value }: &Subject) -> String {
    if *kind != Kind::Message {
        return format!("{kind:?} {name}");
    }

    let first_word = template::tokens(value).find(|token| template::is_word(token));
    [name, first_word.unwrap_or_default(), &template::shape(value)].join(" ")
}
