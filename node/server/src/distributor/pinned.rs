//! Knows the labels that selectors of the configuration depend on. These never become metadata, because a selector such as
//! `{env!="prod"}` would then match other lines.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};

use grapevine_access::Access;
use grapevine_base::config::sections::site::Site;
use grapevine_base::runtime::exec::lock;

use super::Distributor;

/// The sources of selectors other than the limits.
#[derive(Debug, Default)]
pub(super) struct PinnedLabels {
    users: OnceLock<Arc<Access>>,
    /// All words in the selectors of `[site]`.
    site: Mutex<BTreeSet<String>>,
}

impl Distributor {
    /// Pins the labels by which the users file limits access, also after it has changed.
    pub(crate) fn pin_labels_of_users(&self, access: &Arc<Access>) {
        self.pinned.users.get_or_init(|| access.clone());
    }

    /// Pins the labels that decide what a hub gets.
    pub(crate) fn pin_labels_of_site(&self, site: &Site) {
        let lists = site.selectors.lists().into_iter().chain(site.forward.lists());
        let selectors = lists.flat_map(|(_, selectors)| selectors);
        let words =
            selectors.flat_map(|text| text.split(|c: char| c.is_whitespace() || "{}=!~,\"`".contains(c)));

        *lock(&self.pinned.site) = words.map(str::to_owned).collect();
    }

    /// The labels that decide who can read a tenant's lines, and how long they are kept.
    pub(super) fn pinned_labels(&self, tenant: &str) -> BTreeSet<String> {
        let mut names = lock(&self.pinned.site).clone();

        names.extend(self.retention.selected_labels(tenant));
        names.extend(self.pinned.users.get().into_iter().flat_map(|access| access.selected_labels()));
        names
    }
}
