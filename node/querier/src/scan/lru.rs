//! A cache that is bounded by the total weight of its entries.

use std::collections::BTreeMap;

/// A bounded cache with two generations. A used entry moves to the young generation. When that fills half the
/// capacity, the old generation is dropped. This approximates LRU without maintaining a list.
#[derive(Debug)]
pub struct Cache<K, V> {
    young: BTreeMap<K, (V, usize)>,
    old: BTreeMap<K, (V, usize)>,
    young_weight: usize,
    weight_max: usize,
}

impl<K: Ord + Clone, V: Clone> Cache<K, V> {
    pub fn new(weight_max: usize) -> Self {
        Cache { young: BTreeMap::new(), old: BTreeMap::new(), young_weight: 0, weight_max }
    }

    pub fn get(&mut self, key: &K) -> Option<V> {
        if let Some((value, _)) = self.young.get(key) {
            return Some(value.clone());
        }
        let (value, weight) = self.old.remove(key)?;
        self.put(key.clone(), value.clone(), weight);
        Some(value)
    }

    pub(crate) fn remove(&mut self, key: &K) {
        self.young_weight -= self.young.remove(key).map_or(0, |(_, weight)| weight);
        self.old.remove(key);
    }

    /// Empties the cache, and returns what it held.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Cache::new(self.weight_max))
    }

    pub fn put(&mut self, key: K, value: V, weight: usize) {
        if self.young_weight + weight > self.weight_max / 2 {
            self.old = std::mem::take(&mut self.young);
            self.young_weight = 0;
        }
        if let Some((_, before)) = self.young.insert(key, (value, weight)) {
            self.young_weight -= before;
        }
        self.young_weight += weight;
    }
}

#[cfg(test)]
mod tests {
    use super::Cache;

    #[test]
    fn a_cache_keeps_what_is_used_and_stays_within_its_weight() {
        let mut cache = Cache::new(10);
        cache.put("a", 1, 2);
        for n in 0..100 {
            cache.put("other", n, 3);
            assert_eq!(cache.get(&"a"), Some(1));
            assert!(cache.young.values().chain(cache.old.values()).map(|(_, w)| w).sum::<usize>() <= 10);
        }
        for n in 0..9 {
            cache.put(["b", "c", "d"][n % 3], 0, 4);
        }
        assert_eq!(cache.get(&"a"), None);
    }
}
