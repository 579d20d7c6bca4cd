//! Saved searches, each a name and the URL fragment of the web UI. All users of a tenant share them, and every node stores all.

use bincode::{Decode, Encode};
use grapevine_cluster::rpc::methods::SEARCHES;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww::Deletable;
use serde::{Deserialize, Serialize};

use crate::metadata::saved::{Entries, Entry, Store, quota};
pub use crate::metadata::saved::{NAME_BYTES_MAX, Name};

/// Maximum number of searches for one tenant. Deleted searches do not count.
pub(crate) const SEARCHES_MAX: usize = quota::TENANT_ENTRIES_MAX;
/// Maximum size of a search in bytes. See also [`NAME_BYTES_MAX`].
pub(crate) const SEARCH_BYTES_MAX: usize = 8 << 10;

/// A saved search or its tombstone. In a conflict the greater value wins, which is the later write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(deny_unknown_fields)]
pub struct Kept {
    /// When the search was saved or deleted, in nanoseconds.
    pub at: i64,
    /// The URL fragment of the web UI, or `None` if the search was deleted.
    pub search: Option<String>,
}

impl Deletable for Kept {
    fn deleted_at(&self) -> Option<i64> {
        self.search.is_none().then_some(self.at)
    }
}

impl Entry for Kept {
    type Error = SearchError;

    const FILE_NAME: &'static str = "searches.json";
    const SYNC_METHOD: Method = SEARCHES;
    const SINGULAR: &'static str = "saved search";
    const PLURAL: &'static str = "saved searches";
    const OVERHEAD_BYTES: usize = 100;
    const FULL: SearchError = SearchError::Full;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        Kept { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        self.search.as_deref()
    }
}

/// All saved searches and tombstones.
pub type Known = Entries<Kept>;

/// Why a search cannot be saved.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// A quota is reached.
    #[error(
        "the limit for saved searches is reached ({SEARCHES_MAX} searches or {} MB per tenant); delete \
         some",
        quota::TENANT_BYTES_MAX >> 20
    )]
    Full,
    /// The file cannot be written.
    #[error("failed to store the saved searches: {0:#}")]
    Storage(#[from] anyhow::Error),
}

/// This node's copy of all saved searches.
pub type Searches = Store<Kept>;

impl Searches {
    /// Saves a search, or deletes it if `search` is `None`. The change is durable when this returns.
    ///
    /// # Errors
    /// [`SearchError`]
    pub async fn set(&self, name: Name, search: Option<String>) -> Result<(), SearchError> {
        self.update(name, |_, at| Ok(Kept { at, search })).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::{Kept, Name, SEARCHES_MAX};
    use crate::metadata::saved::quota::TOMBSTONES_MAX;
    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    fn name(tenant: &str, number: usize) -> Name {
        Name { tenant: tenant.into(), name: number.to_string() }
    }

    #[tokio::test]
    async fn the_file_has_the_format_of_earlier_releases() {
        let bed = Testbed::new(NOW, &[]).await;
        bed.node.searches.set(name("a", 1), Some("q=x".into())).await.unwrap();
        let file = std::fs::read_to_string(bed.node.env.data_dir.join("searches.json")).unwrap();
        let entry = r#"[{"tenant":"a","name":"1"},{"at":1700000000000000000,"search":"q=x"}]"#;
        assert_eq!(file.trim_end(), format!(r#"{{"version":1,"searches":[{entry}]}}"#));
    }

    #[tokio::test]
    async fn only_a_tenants_own_live_searches_count_toward_its_quota() {
        let bed = Testbed::new(NOW, &[]).await;
        let searches = &bed.node.searches;
        let entry = |n: usize| {
            let search = (n < SEARCHES_MAX).then(|| "q=x".to_owned());
            (name("a", n), Kept { at: NOW - n as i64, search })
        };
        searches.learn((0..2 * SEARCHES_MAX).map(entry).collect()).await.unwrap();
        let known = searches.known();
        assert_eq!(known.len(), SEARCHES_MAX + TOMBSTONES_MAX);
        assert!(known.contains_key(&name("a", SEARCHES_MAX)), "the newest tombstone is kept");
        let save =
            async |tenant, number| searches.set(name(tenant, number), Some("q=new".into())).await.is_ok();
        assert_eq!([save("a", 99_999).await, save("a", 1).await, save("b", 1).await], [false, true, true]);
        searches.set(name("a", 2), None).await.unwrap();
        assert_eq!([save("a", 99_999).await, save("a", 2).await], [true, false]);
    }
}
