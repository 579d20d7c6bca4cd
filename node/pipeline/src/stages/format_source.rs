//! Where stages get the custom log formats of a tenant, and whatever else affects its searches.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use grapevine_logql::formats::Formats;
use grapevine_logql::level::LevelSources;

/// The custom formats of tenants.
pub trait TenantFormats: Debug + Send + Sync {
    /// The sets that are each applied to the tenant's lines. It may block.
    fn sets(&self, tenant: &str) -> Vec<Formats>;

    /// The one set that a search applies. As in a query, it has no custom formats if they are too large together.
    fn combined(&self, tenant: &str) -> Formats {
        let sets = self.sets(tenant);
        if let [set] = &sets[..] {
            return set.clone();
        }

        let by_name: BTreeMap<&str, &str> =
            sets.iter().flat_map(Formats::custom).map(|format| (format.name(), format.source())).collect();
        Formats::with_custom(&Vec::from_iter(by_name.into_values())).unwrap_or_default()
    }

    /// Where the tenant's queries look for levels, or `None` if they show no `detected_level`.
    fn levels(&self, _tenant: &str) -> Option<Arc<LevelSources>> {
        Some(Arc::default())
    }

    /// The name under which a query finds a pair of metadata.
    fn stored_name<'n>(&self, name: &'n str) -> Cow<'n, str> {
        Cow::Borrowed(name)
    }
}

/// The same sets for all tenants.
impl TenantFormats for Vec<Formats> {
    fn sets(&self, _tenant: &str) -> Vec<Formats> {
        self.clone()
    }
}
