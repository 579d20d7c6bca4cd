//! A map from the hosts of a service to their counts.

use std::ops::Index;
use std::sync::Arc;

use super::counts::Series;

/// The name of a host, which all its messages and findings share.
pub(super) type Host = Arc<str>;

/// It is sorted by name. Each message has one, mostly with a single host, for which a `BTreeMap` would take over 2 KB.
#[derive(Default)]
pub(super) struct ByHost<T = Series>(Vec<(Host, Box<T>)>);

impl<T: Default> ByHost<T> {
    /// The counts of a host, which are inserted if they are missing.
    pub(super) fn entry(&mut self, host: &Host) -> &mut T {
        let position: usize = self.position(host).unwrap_or_else(|position| {
            self.0.insert(position, (host.clone(), Box::default()));
            position
        });

        &mut self.0[position].1
    }
}

impl<T> ByHost<T> {
    fn position(&self, host: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(own, _)| (**own).cmp(host))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Host, &T)> {
        self.0.iter().map(|(host, counts)| (host, &**counts))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, counts)| counts)
    }
}

impl<T> Index<&str> for ByHost<T> {
    type Output = T;

    fn index(&self, host: &str) -> &T {
        &self.0[self.position(host).expect("the host has counts")].1
    }
}
