//! The settings of each tenant that affect the result of a pipeline.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_logql::pipeline::Options;

/// Each tenant's pipeline options, such as the sources of `detected_level`.
#[derive(Clone, Debug, Default)]
pub struct OptionsOf {
    /// The options by tenant.
    pub by_tenant: BTreeMap<Arc<str>, Options>,
}

impl OptionsOf {
    /// Returns the options of one tenant.
    pub fn of(&self, tenant: &str) -> Options {
        self.by_tenant.get(tenant).cloned().unwrap_or_default()
    }
}
