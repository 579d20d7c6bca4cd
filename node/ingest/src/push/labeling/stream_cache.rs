//! Caches the parsed stream for each label string, because clients repeat their label strings in every push.
//!
//! Parsing, sorting and hashing a label set takes microseconds and a dozen allocations, whereas a lookup by the hash of the raw
//! bytes takes tens of nanoseconds and none. The cache has two generations. When the young one is full, it replaces the old
//! one. A hit in the old generation moves the entry to the young one, so entries that are in use stay cached.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

use grapevine_storage::stream::{Labels, StreamId};
use xxhash_rust::xxh3::Xxh3;

use super::labels::{self, LabelString, Pair};
use super::service_name::{self, SERVICE_NAME};
use crate::push::error::PushError;

/// Maximum number of label strings per generation. At a typical 100 bytes each, both generations take about 10 MiB.
const STRINGS_MAX: usize = 16 * 1024;

/// Maximum total size of the label strings per generation, which applies if a client sends long ones.
const STRING_BYTES_MAX: usize = 8 << 20;

/// A stream, parsed from a label string.
#[derive(Debug, PartialEq, Eq)]
pub struct NamedStream {
    /// Sorted, without empty values, with `service_name` where that was derived.
    pub labels: Labels,
    /// The hash of tenant and labels.
    pub id: StreamId,
    /// A label name that the client sent twice, for which the stream is rejected.
    pub duplicate: Option<Duplicate>,
}

/// A label name that occurs twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// The name.
    pub name: Box<str>,
    /// All labels as they were sent, sorted. [`Labels`] cannot hold duplicate names.
    pub labels: Box<str>,
}

/// The settings that turn label strings into streams: the tenant and the sources of `service_name`.
#[derive(Clone, Copy, Debug)]
pub struct Naming<'a> {
    /// The tenant whose streams they are.
    pub tenant: &'a str,
    /// Labels to derive `service_name` from; empty turns that off.
    pub service_name_sources: &'a [String],
}

impl Naming<'_> {
    /// The stream of a label set given as pairs in any order.
    pub fn stream(&self, mut pairs: Vec<Pair<'_>>) -> NamedStream {
        let name = service_name::discover(&pairs, self.service_name_sources).map(str::to_owned);
        if let Some(name) = name {
            pairs.push((SERVICE_NAME.into(), name.into()));
        }
        let duplicate = first_duplicate(&pairs);
        let labels = Labels::of_borrowed(pairs.iter().map(|(name, value)| (&**name, &**value)).collect());
        NamedStream { id: StreamId::of(self.tenant, &labels), labels, duplicate }
    }

    /// The cache key. It includes the tenant and the sources, so that different settings never share an entry. Each is
    /// terminated by a byte that cannot occur in UTF-8.
    fn key(&self, text: &str) -> u128 {
        let mut hash = Xxh3::new();
        for part in std::iter::once(self.tenant).chain(self.service_name_sources.iter().map(String::as_str)) {
            hash.update(part.as_bytes());
            hash.update(&[0xFF]);
        }
        hash.update(&[0xFF]);
        hash.update(text.as_bytes());
        hash.digest128()
    }
}

fn first_duplicate(pairs: &[Pair<'_>]) -> Option<Duplicate> {
    let full = pairs.iter().filter(|(_, value)| !value.is_empty());
    let mut full: Vec<(&str, &str)> = full.map(|(name, value)| (&**name, &**value)).collect();
    full.sort_by_key(|(name, _)| *name);
    let name = full.windows(2).find(|two| two[0].0 == two[1].0).map(|two| two[0].0)?;
    Some(Duplicate { name: name.into(), labels: LabelString(full.into_iter()).to_string().into() })
}

/// A node's cache of parsed label strings. The lock is held only for lookups and insertions, never during parsing.
#[derive(Debug, Default)]
pub struct StreamCache {
    generations: Mutex<Generations>,
}

#[derive(Debug, Default)]
struct Generations {
    young: Generation,
    old: Generation,
}

#[derive(Debug, Default)]
struct Generation {
    streams: HashMap<u128, CacheEntry, BuildHasherDefault<AlreadyHashed>>,
    string_bytes: usize,
}

/// A cache entry. The tenant and the string are stored and compared, because the hash is not keyed and a client could
/// construct a collision.
#[derive(Clone, Debug)]
struct CacheEntry {
    tenant: Box<str>,
    text: Box<str>,
    stream: Arc<NamedStream>,
}

/// A hasher for keys that are already hashes. It uses their low half. Nothing iterates over the table.
#[derive(Debug, Default)]
struct AlreadyHashed(u64);

impl Hasher for AlreadyHashed {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(byte);
        }
    }

    fn write_u128(&mut self, key: u128) {
        self.0 = key as u64;
    }
}

impl StreamCache {
    /// Returns the stream for a label string.
    ///
    /// # Errors
    /// The string cannot be parsed.
    pub fn stream(&self, naming: Naming<'_>, text: &str) -> Result<Arc<NamedStream>, PushError> {
        let key = naming.key(text);
        if let Some(stream) = self.lock().find(key, naming.tenant, text) {
            return Ok(stream);
        }
        let pairs = labels::parse(text)
            .map_err(|error| PushError::invalid(format!("couldn't parse labels: {error}")))?;
        let stream = Arc::new(naming.stream(pairs));
        let remembered =
            CacheEntry { tenant: naming.tenant.into(), text: text.into(), stream: stream.clone() };
        self.lock().keep(key, remembered);
        Ok(stream)
    }

    /// Poisoning is ignored. The table only caches pure results, so a panic cannot leave it inconsistent.
    fn lock(&self) -> std::sync::MutexGuard<'_, Generations> {
        self.generations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn find(&mut self, key: u128, tenant: &str, text: &str) -> Option<Arc<NamedStream>> {
        let same = |found: &CacheEntry| &*found.text == text && &*found.tenant == tenant;
        if let Some(found) = self.young.streams.get(&key) {
            return same(found).then(|| found.stream.clone());
        }
        if !self.old.streams.get(&key).is_some_and(same) {
            return None;
        }
        let found = self.old.streams.remove(&key)?;
        let stream = found.stream.clone();
        self.keep(key, found);
        Some(stream)
    }

    fn keep(&mut self, key: u128, stream: CacheEntry) {
        let bytes = stream.text.len() + stream.tenant.len();
        let full =
            self.young.streams.len() >= STRINGS_MAX || self.young.string_bytes + bytes > STRING_BYTES_MAX;
        if full {
            self.old = std::mem::take(&mut self.young);
        }
        if bytes <= STRING_BYTES_MAX {
            self.young.string_bytes += bytes;
            self.young.streams.insert(key, stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Naming, STRING_BYTES_MAX, STRINGS_MAX, StreamCache};

    const NONE: &[String] = &[];

    fn naming<'a>(tenant: &'a str, sources: &'a [String]) -> Naming<'a> {
        Naming { tenant, service_name_sources: sources }
    }

    #[test]
    fn a_label_string_is_parsed_once() {
        let cache = StreamCache::default();
        let first = cache.stream(naming("t", NONE), r#"{b="c",a="b"}"#).unwrap();
        let again = cache.stream(naming("t", NONE), r#"{b="c",a="b"}"#).unwrap();
        assert!(Arc::ptr_eq(&first, &again));
        let other_spelling = cache.stream(naming("t", NONE), r#"{a="b", b="c"}"#).unwrap();
        assert_eq!(other_spelling.id, first.id);
    }

    #[test]
    fn cache_entries_are_separate_for_each_tenant_and_naming_rule() {
        let cache = StreamCache::default();
        let sources = [String::from("a")];
        let id = |naming| cache.stream(naming, r#"{a="b"}"#).unwrap().id;
        let ids = [id(naming("t", NONE)), id(naming("u", NONE)), id(naming("t", &sources))];
        assert!(ids[0] != ids[1] && ids[0] != ids[2] && ids[1] != ids[2]);
        let named = cache.stream(naming("t", &sources), r#"{a="b"}"#).unwrap();
        assert_eq!(named.labels.to_string(), r#"{a="b", service_name="b"}"#);
    }

    #[test]
    fn duplicate_labels_are_detected_unless_one_is_empty() {
        let cache = StreamCache::default();
        let duplicate = |text| cache.stream(naming("t", NONE), text).unwrap().duplicate.clone();
        let found = duplicate(r#"{a="b",c="d",a="e"}"#).unwrap();
        assert_eq!((&*found.name, &*found.labels), ("a", r#"{a="b", a="e", c="d"}"#));
        assert_eq!(duplicate(r#"{a="b",a=""}"#), None);
    }

    #[test]
    fn entries_in_use_survive_a_flood_of_new_label_strings() {
        let cache = StreamCache::default();
        let kept = cache.stream(naming("t", NONE), r#"{a="kept"}"#).unwrap();
        for n in 0..3 * STRINGS_MAX {
            cache.stream(naming("t", NONE), &format!(r#"{{a="{n}"}}"#)).unwrap();
            if n % 1000 == 0 {
                assert!(Arc::ptr_eq(&kept, &cache.stream(naming("t", NONE), r#"{a="kept"}"#).unwrap()));
            }
        }
        let generations = cache.lock();
        assert!(
            generations.young.streams.len() <= STRINGS_MAX && generations.old.streams.len() <= STRINGS_MAX
        );
    }

    #[test]
    fn long_strings_are_bounded_in_bytes() {
        let cache = StreamCache::default();
        for n in 0..40 {
            let text = format!(r#"{{a="{}{n}"}}"#, "x".repeat(1 << 20));
            cache.stream(naming("t", NONE), &text).unwrap();
        }
        let generations = cache.lock();
        assert!(generations.young.string_bytes <= STRING_BYTES_MAX);
        assert!(generations.old.string_bytes <= STRING_BYTES_MAX);
    }
}
