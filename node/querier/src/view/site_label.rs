//! What a query does to the `site` label. That decides which values a site may return for it.

use grapevine_logql::ast::{LabelFormatSource, LabelSpec, Stage};
use grapevine_logql::search::is_fields_stage;

use super::labels::SITE_LABEL;
use crate::response::result::LogLine;

/// The state of the label in a result, from the most to the least certain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteLabel {
    /// It names the site.
    Kept,
    /// It names the site, or the query has removed it.
    Optional,
    /// The query itself may have given it any value.
    Rewritten,
}

impl SiteLabel {
    /// The state after the stages of a pipeline.
    pub fn after(stages: &[Stage]) -> Self {
        stages.iter().fold(SiteLabel::Kept, |state, stage| state.max(state.effect_of(stage)))
    }

    fn effect_of(self, stage: &Stage) -> Self {
        let is_site = |spec: &LabelSpec| matches!(spec, LabelSpec::Name(name) if name == SITE_LABEL);
        let may_be_site = |spec: &LabelSpec| {
            is_site(spec) || matches!(spec, LabelSpec::Matcher(matcher) if matcher.name == SITE_LABEL)
        };
        match stage {
            Stage::Drop(specs) => self.kept_if(!specs.iter().any(may_be_site)),
            Stage::Keep(specs) => self.kept_if(specs.iter().any(is_site)),
            Stage::LabelFormat(formats) if formats.iter().any(|format| format.target == SITE_LABEL) => {
                SiteLabel::Rewritten
            }
            Stage::LabelFormat(formats) => {
                let renamed = LabelFormatSource::Rename(SITE_LABEL.to_owned());
                self.kept_if(formats.iter().all(|format| format.source != renamed))
            }
            _ if is_fields_stage(stage) && self != SiteLabel::Kept => SiteLabel::Rewritten,
            // While the label exists, a parsed field of that name becomes `site_extracted`.
            Stage::Json(_) | Stage::Logfmt { .. } | Stage::Pattern(_) | Stage::Regexp(_) | Stage::Unpack => {
                if self == SiteLabel::Kept {
                    self
                } else {
                    SiteLabel::Rewritten
                }
            }
            Stage::LineFilter(_) | Stage::LabelFilter(_) | Stage::LineFormat(_) | Stage::Decolorize => self,
        }
    }

    /// The state after a step that may remove the label.
    pub(crate) fn kept_if(self, is_kept: bool) -> Self {
        if is_kept { self } else { self.max(SiteLabel::Optional) }
    }

    /// Whether a site may return these labels. They are untrusted, so a name can occur more than once.
    pub(crate) fn allows<'a>(self, site: &str, labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> bool {
        let mut values =
            labels.into_iter().filter(|(name, _)| *name == SITE_LABEL).map(|(_, value)| value).peekable();
        match self {
            SiteLabel::Kept => values.peek().is_some() && values.all(|value| value == site),
            SiteLabel::Optional => values.all(|value| value == site || value.is_empty()),
            SiteLabel::Rewritten => true,
        }
    }

    /// Whether a site may return a line.
    pub(crate) fn allows_line(self, site: &str, line: &LogLine) -> bool {
        self.allows(site, line.labels.iter())
    }
}
