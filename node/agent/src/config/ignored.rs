//! Settings that Promtail has and the agent ignores. Each one that is present is reported.

use grapevine_pipeline::yaml::Section;

/// Adds a remark for each of these settings that is present.
pub(super) fn report_ignored(section: &Section<'_>, names: &[&'static str], why: &str) {
    for name in names {
        if let Some(node) = section.get(name) {
            section.remarks().add(node.line, format!("`{name}` has no effect: {why}"));
        }
    }
}
