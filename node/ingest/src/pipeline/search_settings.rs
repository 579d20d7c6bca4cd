//! Gives stages the settings with which a query would read a line.

use std::borrow::Cow;
use std::sync::Arc;

use grapevine_base::config::limits::TenantLimits;
use grapevine_logql::formats::Formats;
use grapevine_logql::level::LevelSources;
use grapevine_pipeline::stages::TenantFormats;

use crate::push::labeling::metadata::normal_name;

#[derive(Debug)]
pub(super) struct SearchSettings {
    pub(super) formats: Arc<dyn TenantFormats>,
    pub(super) limits: Arc<TenantLimits>,
}

impl TenantFormats for SearchSettings {
    fn sets(&self, tenant: &str) -> Vec<Formats> {
        self.formats.sets(tenant)
    }

    /// A node has several sets only if it has already failed to combine them.
    fn combined(&self, tenant: &str) -> Formats {
        if let [set] = &self.sets(tenant)[..] { set.clone() } else { Formats::default() }
    }

    fn levels(&self, tenant: &str) -> Option<Arc<LevelSources>> {
        self.limits.of(tenant).level_sources()
    }

    fn stored_name<'n>(&self, name: &'n str) -> Cow<'n, str> {
        normal_name(name)
    }
}
