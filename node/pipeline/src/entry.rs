//! A log entry in the pipeline, and the values that stages have extracted from it.

use std::fmt;
use std::num::NonZeroI64;
use std::sync::Arc;

use bytes::Bytes;

use crate::labels::Labels;
use crate::receipt::Receipts;

/// A log line with its labels, timestamp and metadata.
#[derive(Debug, Default)]
pub struct Entry {
    /// The stream labels, shared between lines that have the same labels.
    pub labels: Arc<Labels>,
    /// Values that stages extracted, for use by later stages.
    pub extracted: Extracted,
    /// Its time, ns since the Unix epoch.
    pub timestamp: i64,
    /// Its text, any bytes.
    pub line: Bytes,
    /// Structured metadata: names and values.
    pub metadata: Vec<(String, String)>,
    /// Settled when the line is delivered or dropped.
    pub receipts: Receipts,
}

impl Entry {
    /// Creates an entry for a line from a source, without allocating.
    #[inline]
    pub fn new(labels: Arc<Labels>, timestamp: i64, line: Bytes, receipts: Receipts) -> Self {
        Entry { labels, extracted: Extracted::default(), timestamp, line, metadata: Vec::new(), receipts }
    }

    /// Gives the line a time from the host's clock, as opposed to one that the line itself has.
    #[inline]
    pub fn stamp(&mut self, timestamp: i64) {
        self.timestamp = timestamp;
        self.extracted.is_stamped = true;
    }

    /// Gives the line a time that was read from its text or from that of an earlier line.
    pub(crate) fn set_own_time(&mut self, timestamp: i64) {
        self.timestamp = timestamp;
        self.extracted.is_stamped = false;
    }

    /// Whether the line has its time from [`Self::stamp`].
    pub(crate) fn is_stamped(&self) -> bool {
        self.extracted.is_stamped
    }

    /// Moves the line by the offset of the host's clock, unless it has its own time.
    #[inline]
    pub fn correct_stamp(&mut self, offset: i64) {
        if self.extracted.is_stamped {
            self.timestamp = self.timestamp.saturating_add(offset);
        }
    }
}

/// An extracted value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Text, or a number as it is written.
    Text(String),
    /// A boolean.
    Bool(bool),
    /// A null value, such as JSON's `null`.
    Null,
}

/// Extracted values by name. Labels are available from the start, and are copied only when needed.
#[derive(Clone, Default)]
pub struct Extracted {
    labels: Option<Arc<Labels>>,
    /// The values extracted so far, latest last. `None` marks a removed value.
    found: Vec<(Arc<str>, Option<Value>)>,
    /// In a node, the JSON document of which the line is the message. It is empty if the sender had fields in another format.
    pub(crate) document: Option<String>,
    /// The modification time of the line's file when the line was read, in nanoseconds since the Unix epoch.
    pub modified: Option<NonZeroI64>,
    /// Whether the line was the last of its file when it was read, so that `modified` is the time of its own write.
    pub is_last_in_file: bool,
    /// Whether the line's time is from [`Entry::stamp`].
    is_stamped: bool,
    /// Whether the line was written before its source was collected. It is skipped if the server rejects it as too old.
    pub is_history: bool,
    /// Tells apart the processes that write to one stream, so that their lines are not joined. It is 0 for most sources.
    pub writer: u32,
}

impl Extracted {
    /// Makes each label available as a value. Called at the start of every pipeline, including nested ones.
    pub fn take_labels(&mut self, labels: &Arc<Labels>) {
        if self.labels.as_ref().is_some_and(|own| Arc::ptr_eq(own, labels)) && self.found.is_empty() {
            return;
        }
        let before = self.labels.replace(labels.clone());
        let found = &mut self.found;
        found.retain(|(name, _)| !labels.contains_key(&**name));
        for (name, value) in
            before.as_deref().into_iter().flatten().filter(|(name, _)| !labels.contains_key(*name))
        {
            if !found.iter().any(|(known, _)| **known == **name) {
                found.push((name.as_str().into(), Some(Value::Text(value.clone()))));
            }
        }
    }

    fn labels(&self) -> &Labels {
        static NONE: Labels = Labels::new();
        self.labels.as_deref().unwrap_or(&NONE)
    }

    fn found(&self, name: &str) -> Option<&Option<Value>> {
        self.found.iter().find(|(known, _)| **known == *name).map(|(_, value)| value)
    }

    /// Whether there is a value of this name, even a null one.
    pub fn has(&self, name: &str) -> bool {
        self.found(name).map_or_else(|| self.labels().contains_key(name), Option::is_some)
    }

    /// The value as text, or `None` if it is missing or null.
    pub fn text(&self, name: &str) -> Option<&str> {
        match self.found(name) {
            Some(Some(Value::Text(text))) => Some(text),
            Some(Some(Value::Bool(truth))) => Some(if *truth { "true" } else { "false" }),
            Some(_) => None,
            None => self.labels().get(name).map(String::as_str),
        }
    }

    /// The value, if it is a boolean.
    pub fn truth(&self, name: &str) -> Option<bool> {
        match self.found(name) {
            Some(Some(Value::Bool(truth))) => Some(*truth),
            _ => None,
        }
    }

    /// Sets a value, replacing any earlier one.
    pub fn set(&mut self, name: &Arc<str>, value: Value) {
        self.put(name, Some(value));
    }

    /// Removes a value.
    pub fn remove(&mut self, name: &Arc<str>) {
        if self.has(name) {
            self.put(name, None);
        }
    }

    fn put(&mut self, name: &Arc<str>, value: Option<Value>) {
        match self.found.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => *known = value,
            None => self.found.push((name.clone(), value)),
        }
    }

    /// Makes the metadata of an entry available as values, under their stored names.
    pub fn of_record(metadata: impl Iterator<Item = (Arc<str>, String)>, document: Option<String>) -> Self {
        Extracted {
            labels: None,
            found: metadata.map(|(name, value)| (name, Some(Value::Text(value)))).collect(),
            document,
            modified: None,
            is_last_in_file: false,
            is_stamped: false,
            is_history: false,
            writer: 0,
        }
    }

    /// The labels that are available as values.
    pub(crate) fn labels_mut(&mut self) -> Option<&mut Arc<Labels>> {
        self.labels.as_mut()
    }

    /// The texts that stages have extracted, with their names.
    pub(crate) fn texts_mut(&mut self) -> impl Iterator<Item = (&str, &mut String)> {
        self.found.iter_mut().filter_map(|(name, value)| match value {
            Some(Value::Text(text)) => Some((&**name, text)),
            _ => None,
        })
    }

    /// All values that are texts, sorted by name.
    pub fn texts(&self) -> Vec<(&str, &str)> {
        let labels = self.labels().keys().map(String::as_str).filter(|name| self.found(name).is_none());
        let names = labels.chain(self.found.iter().map(|(name, _)| &**name));
        let mut texts: Vec<_> = names.filter_map(|name| Some((name, self.text(name)?))).collect();
        texts.sort_unstable();
        texts
    }
}

impl fmt::Debug for Extracted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.texts()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Extracted, Value};
    use crate::labels::Labels;

    fn labels(pairs: &[(&str, &str)]) -> Arc<Labels> {
        Arc::new(pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect())
    }

    #[test]
    fn labels_are_there_until_something_else_is() {
        let mut extracted = Extracted::default();
        extracted.take_labels(&labels(&[("a", "1"), ("b", "2")]));
        extracted.set(&"a".into(), Value::Text("x".into()));
        extracted.set(&"n".into(), Value::Null);
        assert_eq!(extracted.texts(), [("a", "x"), ("b", "2")]);
        assert!(extracted.has("n") && extracted.text("n").is_none() && !extracted.has("c"));
        extracted.remove(&"b".into());
        assert!(!extracted.has("b"));
    }

    #[test]
    fn a_pipeline_within_another_sees_the_labels_as_they_are_then() {
        let mut extracted = Extracted::default();
        extracted.take_labels(&labels(&[("a", "1"), ("gone", "2")]));
        extracted.set(&"a".into(), Value::Text("x".into()));
        extracted.set(&"own".into(), Value::Text("y".into()));
        extracted.take_labels(&labels(&[("a", "3")]));
        assert_eq!(extracted.texts(), [("a", "3"), ("gone", "2"), ("own", "y")]);
    }
}
