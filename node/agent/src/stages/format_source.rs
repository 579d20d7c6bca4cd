//! Where the `mask` stage gets custom log formats.

use std::fmt::Debug;

use grapevine_logql::formats::Formats;

/// The custom formats of tenants.
pub trait TenantFormats: Debug + Send + Sync {
    /// The sets that are each applied to the tenant's lines. It may block.
    fn sets(&self, tenant: &str) -> Vec<Formats>;
}

/// The same sets for all tenants.
impl TenantFormats for Vec<Formats> {
    fn sets(&self, _tenant: &str) -> Vec<Formats> {
        self.clone()
    }
}
