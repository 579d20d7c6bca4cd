//! Looks up the custom formats of the tenant that a line belongs to. Those of other tenants must not change it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fields::{CustomFields, Fields};
use crate::labels::{Labels, TENANT};
use crate::stages::format_source::TenantFormats;

/// The number of tenants whose formats are kept. A stage can take any name from a line.
const TENANTS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct CustomLookup {
    source: Arc<dyn TenantFormats>,
    default_tenant: String,
    cache: BTreeMap<String, CustomFields>,
}

impl CustomLookup {
    pub(super) fn new(source: Arc<dyn TenantFormats>, default_tenant: &str) -> Self {
        CustomLookup { source, default_tenant: default_tenant.to_owned(), cache: BTreeMap::new() }
    }

    pub(super) fn get(&mut self, labels: &Labels, fields: &Fields) -> CustomFields {
        let tenant = labels.get(TENANT).unwrap_or(&self.default_tenant);
        if let Some(cached) = self.cache.get(tenant) {
            return cached.clone();
        }

        if self.cache.len() == TENANTS_MAX {
            self.cache.clear();
        }
        let custom = fields.select_custom(&self.source.sets(tenant));
        self.cache.insert(tenant.clone(), custom.clone());
        custom
    }
}
