//! Tests an entry against the selector of a `match` stage or the search of a `drop` stage.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_logql::ast::LogExpr;
use grapevine_logql::formats::Formats;
use grapevine_logql::line_selector::LineSelector;
use grapevine_logql::pipeline::Options;

use super::format_source::TenantFormats;
use crate::entry::Entry;
use crate::labels::TENANT;

/// The number of tenants whose settings are cached. A stage can take any name from a line.
const TENANTS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Selection {
    selector: LineSelector,
    source: Arc<dyn TenantFormats>,
    default_tenant: String,
    settings: BTreeMap<String, (Options, Formats)>,
}

impl Selection {
    pub(super) fn new(log: &LogExpr) -> Result<Self, String> {
        Ok(Selection {
            selector: LineSelector::compile(log)?,
            source: Arc::new(Vec::new()),
            default_tenant: String::new(),
            settings: BTreeMap::new(),
        })
    }

    pub(super) fn set_formats(&mut self, source: &Arc<dyn TenantFormats>, default_tenant: &str) {
        self.source = source.clone();
        default_tenant.clone_into(&mut self.default_tenant);
        self.settings.clear();
    }

    pub(super) fn contains(&mut self, entry: &Entry) -> bool {
        // Empty labels are not stored.
        let labels = entry.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels: Vec<(&str, &str)> = labels.filter(|(_, value)| !value.is_empty()).collect();
        if let Some(result) = self.selector.preselect(&labels, &entry.line) {
            return result;
        }

        let tenant = entry.labels.get(TENANT).unwrap_or(&self.default_tenant);
        if !self.settings.contains_key(tenant) {
            if self.settings.len() == TENANTS_MAX {
                self.settings.clear();
            }
            let options = Options { levels: self.source.levels(tenant), now: 0 };
            self.settings.insert(tenant.clone(), (options, self.source.combined(tenant)));
        }

        let names: Vec<Cow<'_, str>> =
            entry.metadata.iter().map(|(name, _)| self.source.stored_name(name)).collect();
        let metadata: Vec<(&str, &str)> =
            names.iter().zip(&entry.metadata).map(|(name, (_, value))| (&**name, value.as_str())).collect();
        let (options, formats) = &self.settings[tenant];

        self.selector.passes_filters(&labels, &entry.line, &metadata, options, formats)
    }
}
