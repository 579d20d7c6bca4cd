//! A map from the hosts of a service to their counts.

use std::cmp::Ordering;
use std::ops::Index;
use std::sync::Arc;

use super::counts::Series;

/// The name of a host, which all its messages and findings share.
pub(super) type Host = Arc<str>;

/// It is sorted by name. Each message has one, mostly with a single host, for which a `BTreeMap` would take over 2 KB.
#[derive(Clone, Default)]
pub(super) struct ByHost<T = Series>(Vec<(Host, T)>);

impl ByHost {
    /// Adds up the counts of each host.
    pub(super) fn sum<'a>(parts: impl Iterator<Item = &'a ByHost>) -> Self {
        let mut all: Vec<(&Host, &Series)> = parts.flat_map(ByHost::iter).collect();
        all.sort_by_key(|(host, _)| *host);

        let mut sum = Self::default();
        all.into_iter().for_each(|(host, series)| sum.last_entry(host).add(series));
        sum
    }
}

impl<T: Default> ByHost<T> {
    /// The counts of a host, which are appended if they are missing. Hosts must come in ascending order.
    pub(super) fn last_entry(&mut self, host: &Host) -> &mut T {
        let order: Ordering = self.0.last().map_or(Ordering::Less, |(last, _)| last.cmp(host));
        assert!(order.is_le(), "the hosts are not sorted");

        if order.is_lt() {
            self.0.reserve_exact(usize::from(self.0.is_empty()));
            self.0.push((host.clone(), T::default()));
        }
        &mut self.0.last_mut().expect("the host has an entry").1
    }
}

impl<T> ByHost<T> {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Host, &T)> {
        self.0.iter().map(|(host, counts)| (host, counts))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, counts)| counts)
    }
}

impl<T> Index<&str> for ByHost<T> {
    type Output = T;

    fn index(&self, host: &str) -> &T {
        let position = self.0.binary_search_by(|(own, _)| (**own).cmp(host));

        &self.0[position.expect("the host has counts")].1
    }
}
