//! The counts of one period by source, in limited memory.
//!
//! The counts of sources and messages are exact: a source with many messages joins them into families instead of dropping any.
//! The counts of fields are estimates that only nominate rows.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use bincode::{Decode, Encode};
use foldhash::fast::RandomState;
use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::message::MESSAGE_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::counts::Counts;
use super::families;
use crate::subquery::runs;
use crate::view::labels::SITE_LABEL;

pub(crate) const SERVICE_LABEL: &str = "service_name";
/// It is accepted but not used: release 0.7.0 does not use it, and all replicas must name the same host for a stream.
const UNSENT_HOST_LABEL: &str = "k8s_node_name";
/// A longer value is text, and not something to group by.
pub(super) const VALUE_BYTES_MAX: usize = 200;

/// The memory of an entry of a map without its text and its intervals, including spare capacity.
const ENTRY_BYTES: usize = 160;
/// The memory of a source or a field without entries.
const MAP_BYTES: usize = 1024;
/// The number of messages of one source from which large families are joined.
const JOIN_MESSAGES_MIN: usize = 512;
const LARGE_FAMILY_MIN: usize = 32;
/// The number of values from which a field loses its rarer half.
const FIELD_VALUES_MAX: usize = 128;

/// The streams of one program on all its hosts. A missing label is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct ServiceId {
    pub(crate) name: String,
    pub(super) site: String,
    /// The first of [`HOST_LABELS`] that the streams have.
    pub(crate) host_label: String,
}

/// One service on one host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Source {
    pub(crate) service: ServiceId,
    pub(crate) host: String,
}

impl Source {
    pub(crate) fn of(labels: &[(&str, &str)]) -> Self {
        let value = |name: &str| labels.iter().find(|label| label.0 == name).map_or("", |label| label.1);
        let is_set = |name: &&str| *name != UNSENT_HOST_LABEL && !value(name).is_empty();
        let host_label = HOST_LABELS.into_iter().find(is_set).unwrap_or_default();
        let [name, site, host] = [SERVICE_LABEL, SITE_LABEL, host_label].map(|name| value(name).to_owned());

        Source { service: ServiceId { name, site, host_label: host_label.to_owned() }, host }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.service.host_label.is_empty() || HOST_LABELS.contains(&self.service.host_label.as_str())
    }

    fn hash(&self) -> u128 {
        let ServiceId { name, site, host_label } = &self.service;

        [name, site, host_label, &self.host].into_iter().fold(0, |hash: u128, text| {
            hash.rotate_left(64) ^ xxh3_128_with_seed(text.as_bytes(), hash as u64 ^ 1)
        })
    }

    pub(super) fn bytes(&self) -> usize {
        MAP_BYTES + self.service.name.len() + self.service.site.len() + self.host.len()
    }
}

/// How the values of a name are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) enum Scale {
    Label,
    Text,
    Number,
    /// Values with a unit of time, in seconds.
    Duration,
}

/// The values of one label or field.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct FieldCounts {
    /// The lines that have any value.
    pub(super) lines: u64,
    /// The lines of the frequent values.
    pub(super) values: BTreeMap<String, u64>,
    /// For numbers: the lines and the sum of the values in each range.
    pub(super) ranges: BTreeMap<u8, (u64, f64)>,
}

impl FieldCounts {
    pub(super) fn add_value(&mut self, value: &str, lines: u64) {
        if let Some(known) = self.values.get_mut(value) {
            *known = known.saturating_add(lines);
            return;
        }

        self.values.insert(value.to_owned(), lines);
        if self.values.len() > FIELD_VALUES_MAX {
            let mut counts = Vec::from_iter(self.values.values().copied());
            let median = *counts.select_nth_unstable(FIELD_VALUES_MAX / 2).1;
            self.values.retain(|_, lines| *lines > median);
        }
    }

    pub(super) fn add_range(&mut self, range: u8, (lines, sum): (u64, f64)) {
        let own = self.ranges.entry(range).or_default();
        *own = (own.0.saturating_add(lines), own.1 + sum);
    }

    pub(super) fn add(&mut self, other: &FieldCounts) {
        self.lines = self.lines.saturating_add(other.lines);
        other.values.iter().for_each(|(value, lines)| self.add_value(value, *lines));
        other.ranges.iter().for_each(|(range, counts)| self.add_range(*range, *counts));
    }

    fn bytes(&self) -> usize {
        MAP_BYTES + self.values.keys().map(|value| 64 + value.len()).sum::<usize>() + 32 * self.ranges.len()
    }
}

/// The lines of one source.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct SourceCounts {
    pub(super) total: Counts,
    pub(super) messages: BTreeMap<Arc<str>, Counts>,
    pub(super) fields: BTreeMap<(Scale, String), FieldCounts>,
    /// Whether there was no room for a message, or for a field.
    pub(super) lacks_messages: bool,
    pub(super) lacks_fields: bool,
    /// The number of messages after their families were last joined.
    joined: usize,
}

impl SourceCounts {
    /// Whether another node could have counted this. Names become part of queries.
    pub(super) fn is_valid(&self, buckets: usize) -> bool {
        self.messages.values().chain([&self.total]).all(|counts| counts.buckets.length() <= buckets)
            && self.messages.keys().all(|message| message.len() <= 3 * MESSAGE_BYTES_MAX)
            && self.fields.keys().all(|(_, name)| is_plain_name(name))
            && self
                .fields
                .values()
                .flat_map(|field| field.values.keys())
                .all(|value| value.len() <= VALUE_BYTES_MAX)
    }

    pub(super) fn bytes(&self) -> usize {
        let messages =
            self.messages.iter().map(|(text, counts)| message_bytes(text, counts.buckets.length()));
        messages.chain(self.fields.values().map(FieldCounts::bytes)).sum()
    }

    /// Divides the counts into parts that fit in a message between nodes.
    pub(super) fn split(mut self) -> impl Iterator<Item = Self> + Send {
        let messages = runs(std::mem::take(&mut self.messages), |(text, counts)| {
            message_bytes(text, counts.buckets.length())
        });
        let fields = runs(std::mem::take(&mut self.fields), |(_, field)| field.bytes());

        std::iter::once(self)
            .chain(
                messages.map(|run| SourceCounts { messages: run.into_iter().collect(), ..Self::default() }),
            )
            .chain(fields.map(|run| SourceCounts { fields: run.into_iter().collect(), ..Self::default() }))
    }
}

pub(super) fn is_plain_name(name: &str) -> bool {
    (1..=VALUE_BYTES_MAX).contains(&name.len())
        && !name.starts_with("__")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn message_bytes(text: &str, buckets: usize) -> usize {
    ENTRY_BYTES + text.len() + buckets * size_of::<u32>()
}

/// The memory of a table. Sources are never dropped, so only the query's budget limits them.
#[derive(Debug, Default)]
struct Usage {
    sources: usize,
    messages: usize,
    fields: usize,
    limit: usize,
    buckets: usize,
}

impl Usage {
    /// Messages can take five eighths of the memory, and errors another eighth.
    fn messages_max(&self, is_error: bool) -> usize {
        self.limit / 8 * (5 + usize::from(is_error))
    }

    fn fields_max(&self) -> usize {
        self.limit / 4
    }

    fn add_source(&mut self, source: &Source) {
        self.sources += source.bytes() + message_bytes("", self.buckets);
    }

    /// Adds a source with all its counts if there is room, and returns whether there is.
    fn add_whole(&mut self, (source, counts): &(Source, SourceCounts)) -> bool {
        let messages: usize = counts.messages.keys().map(|text| message_bytes(text, self.buckets)).sum();
        let fields: usize = counts.fields.values().map(FieldCounts::bytes).sum();
        if self.messages + messages >= self.messages_max(false)
            || self.fields + fields >= self.fields_max()
            || counts.messages.len() >= JOIN_MESSAGES_MIN
        {
            return false;
        }

        self.add_source(source);
        self.messages += messages;
        self.fields += fields;
        true
    }
}

/// Texts of a table's messages, which the hosts of a service share. It is never iterated, so its random seed affects no result.
type Texts = HashSet<Arc<str>, RandomState>;

/// The counts of one period.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// By the hash of the source, which compares much faster than its names.
    sources: BTreeMap<u128, Box<(Source, SourceCounts)>>,
    /// The names of the services that only `detected_service` can select.
    pub(super) derived: BTreeSet<String>,
    texts: Texts,
    usage: Usage,
}

impl Table {
    pub(super) fn new(limit: usize, buckets: usize) -> Self {
        Table { usage: Usage { limit, buckets, ..Usage::default() }, ..Table::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.usage.sources + self.usage.messages + self.usage.fields
    }

    pub(super) fn total(&self) -> Counts {
        let mut total = Counts::default();
        self.sources().for_each(|(_, counts)| total.add(&counts.total));
        total
    }

    /// The sources, in no useful order.
    pub(super) fn sources(&self) -> impl Iterator<Item = (&Source, &SourceCounts)> {
        self.sources.values().map(|entry| (&entry.0, &entry.1))
    }

    pub(super) fn into_sources(self) -> impl Iterator<Item = (Source, SourceCounts)> + Send {
        self.sources.into_values().map(|entry| *entry)
    }

    pub(super) fn source(&mut self, source: &Source) -> SourceWriter<'_> {
        self.writer(source.hash(), || source.clone())
    }

    fn writer(&mut self, hash: u128, source: impl FnOnce() -> Source) -> SourceWriter<'_> {
        let entry = self.sources.entry(hash).or_insert_with(|| {
            let source: Source = source();
            self.usage.add_source(&source);
            Box::new((source, SourceCounts::default()))
        });

        SourceWriter { counts: &mut entry.1, texts: &mut self.texts, usage: &mut self.usage }
    }

    /// Adds another table of the same pass.
    pub(super) fn add(&mut self, mut other: Table) {
        self.derived.append(&mut other.derived);

        if self.sources.is_empty() && other.usage.limit <= self.usage.limit {
            self.sources = other.sources;
            self.usage = Usage { limit: self.usage.limit, ..other.usage };
        } else {
            other.sources.into_iter().for_each(|(hash, entry)| self.add_entry(hash, entry));
        }
    }

    pub(super) fn add_source(&mut self, source: Source, part: SourceCounts) {
        self.add_entry(source.hash(), Box::new((source, part)));
    }

    fn add_entry(&mut self, hash: u128, mut entry: Box<(Source, SourceCounts)>) {
        if let Entry::Vacant(place) = self.sources.entry(hash)
            && self.usage.add_whole(&entry)
        {
            entry.1.joined = 0;
            place.insert(entry);
            return;
        }

        let (source, part) = *entry;
        let mut writer = self.writer(hash, || source);
        writer.counts.total.add(&part.total);
        writer.counts.lacks_messages |= part.lacks_messages;
        writer.counts.lacks_fields |= part.lacks_fields;

        for (text, counts) in part.messages {
            writer.message(&text, counts);
        }
        for ((scale, name), field) in &part.fields {
            writer.field(*scale, name, |own| own.add(field));
        }
    }
}

/// Adds to the counts of one source.
pub(super) struct SourceWriter<'a> {
    pub(super) counts: &'a mut SourceCounts,
    texts: &'a mut Texts,
    usage: &'a mut Usage,
}

impl SourceWriter<'_> {
    pub(super) fn message(&mut self, text: &str, counts: Counts) {
        if let Some(known) = self.counts.messages.get_mut(text) {
            return known.add(&counts);
        }
        if self.usage.messages >= self.usage.messages_max(counts.errors > 0) {
            self.counts.lacks_messages = true;
            return;
        }

        *self.entry(text) = counts;
        if self.counts.messages.len() >= JOIN_MESSAGES_MIN.max(2 * self.counts.joined) {
            self.join_large_families();
        }
    }

    fn entry(&mut self, text: &str) -> &mut Counts {
        let text: Arc<str> = self.texts.get(text).cloned().unwrap_or_else(|| {
            let text: Arc<str> = text.into();
            self.texts.insert(text.clone());
            text
        });

        self.counts.messages.entry(text).or_insert_with_key(|text| {
            self.usage.messages += message_bytes(text, self.usage.buckets);
            Counts::default()
        })
    }

    fn join_large_families(&mut self) {
        // It must not keep the texts that are about to be joined.
        *self.texts = Texts::default();

        let messages = std::mem::take(&mut self.counts.messages);
        self.usage.messages -=
            messages.keys().map(|text| message_bytes(text, self.usage.buckets)).sum::<usize>();

        for family in families::group(messages.keys().map(|text| &**text)) {
            let size = if family.len() >= LARGE_FAMILY_MIN { family.len() } else { 1 };

            for members in family.chunks(size) {
                let sum = self.entry(&families::template(members.iter().copied()));
                members.iter().for_each(|member| sum.add(&messages[*member]));
            }
        }
        self.counts.joined = self.counts.messages.len();
    }

    /// Once fields have taken their memory, one that grows loses its rarest values.
    pub(super) fn field(&mut self, scale: Scale, name: &str, add: impl FnOnce(&mut FieldCounts)) {
        let key = (scale, name.to_owned());
        let before = self.counts.fields.get(&key).map_or(0, FieldCounts::bytes);
        let is_full = self.usage.fields >= self.usage.fields_max();

        self.counts.lacks_fields |= is_full;
        if is_full && before == 0 {
            return;
        }

        let field = self.counts.fields.entry(key).or_default();
        add(field);
        while is_full
            && field.bytes() > before
            && let Some(rarest) = field.values.values().copied().min()
        {
            field.values.retain(|_, lines| *lines > rarest);
        }
        self.usage.fields = self.usage.fields - before + field.bytes();
    }
}
