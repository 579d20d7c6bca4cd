//! Keeps the kinds and subjects of a request's warnings, because the released result types have only their texts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use serde::Serialize;

use super::warnings::{Kind, Warning};
use crate::sites::warnings::SiteWarning;

/// The fields of a response that describe its `warnings` to programs.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WarningFields {
    /// One element for each warning, in the same order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warning_details: Vec<Warning>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub site_warnings: Vec<SiteWarning>,
}

impl WarningFields {
    /// Whether any warning says more than that nodes are unreachable whose ranges other replicas have read.
    pub fn has_gaps(&self) -> bool {
        let is_gap =
            |warning: &Warning| !matches!(warning.kind, Kind::NodeUnreachable | Kind::Minority | Kind::Site);
        self.warning_details.iter().any(is_gap) || self.site_warnings.iter().any(SiteWarning::is_gap)
    }
}

#[derive(Debug, Default)]
struct Recorded {
    all: BTreeMap<String, Warning>,
    of_sites: BTreeMap<String, SiteWarning>,
}

/// The warnings of one request. The default records nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recorder(Option<Arc<Mutex<Recorded>>>);

impl Recorder {
    pub(crate) fn enabled() -> Self {
        Recorder(Some(Arc::default()))
    }

    /// Records a warning and returns its text.
    pub(crate) fn record(&self, warning: Warning) -> String {
        let text = warning.text.clone();
        if let Some(recorded) = &self.0 {
            let all = &mut lock(recorded).all;
            // A request can run several queries, and the one that missed more counts.
            if all.get(&text).is_none_or(|known| known.kind == Kind::NodeUnreachable) {
                all.insert(text.clone(), warning);
            }
        }
        text
    }

    /// Records the details of a warning about a site.
    pub(crate) fn record_site(&self, details: SiteWarning) -> Warning {
        let warning = Warning::about(Kind::Site, &details.site, details.warning.clone());
        if let Some(recorded) = &self.0 {
            lock(recorded).of_sites.insert(warning.text.clone(), details);
        }
        warning
    }

    /// Whether the warning with this text is advisory, here or at the site that has sent it.
    pub(crate) fn is_advisory(&self, text: &str) -> bool {
        let Some(recorded) = &self.0 else { return false };
        let recorded = lock(recorded);

        recorded.all.get(text).is_some_and(Warning::is_advisory)
            || recorded.of_sites.get(text).is_some_and(|warning| warning.is_advisory)
    }

    /// Describes the warnings with these texts, and forgets all.
    pub(crate) fn take(&self, texts: &[String]) -> WarningFields {
        let Recorded { all, of_sites } =
            self.0.as_ref().map(|recorded| std::mem::take(&mut *lock(recorded))).unwrap_or_default();
        let describe =
            |text: &String| all.get(text).cloned().unwrap_or_else(|| Warning::new(Kind::Incomplete, text));

        WarningFields {
            warning_details: texts.iter().map(describe).collect(),
            site_warnings: texts.iter().filter_map(|text| of_sites.get(text).cloned()).collect(),
        }
    }
}
