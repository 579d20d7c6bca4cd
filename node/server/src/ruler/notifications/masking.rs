//! Masks the credentials in an alert before it leaves the node. Stored alerts and lines stay as they are.

use grapevine_logql::ast::{LabelFilter, LogExpr, Stage};
use grapevine_logql::parse::parse_any_log;
use grapevine_pipeline::stages::mask_credentials;
use grapevine_ruler::evaluate::Alert;

/// A shorter value of a label would also be found in unrelated words.
const COPIED_BYTES_MIN: usize = 4;

pub(super) fn masked(mut alert: Alert) -> Alert {
    for (name, value) in &mut alert.labels {
        let Some(masked) = mask_credentials(Some(name), value) else { continue };

        // A template may have copied the value without its name.
        if value.len() >= COPIED_BYTES_MIN {
            alert.annotations.values_mut().for_each(|text| *text = text.replace(value.as_str(), &masked));
        }
        *value = masked;
    }
    for (name, value) in &mut alert.annotations {
        mask(Some(name), value);
    }
    for line in &mut alert.proof.lines {
        mask(None, &mut line.text);
    }

    alert.proof.query = without_credentials(&alert.proof.query).unwrap_or_default();
    alert
}

pub(super) fn mask(name: Option<&str>, text: &mut String) {
    if let Some(masked) = mask_credentials(name, text) {
        *text = masked;
    }
}

/// The query of a link. A masked filter would match nothing, so it is left out, and the link shows more lines.
fn without_credentials(query: &str) -> Option<String> {
    let mut log: LogExpr = parse_any_log(query).ok()?;
    let count: usize = log.stages.len();
    if log.selector.iter().any(|matcher| mask_credentials(Some(&matcher.name), &matcher.value).is_some()) {
        return None;
    }

    log.stages.retain(|stage| match stage {
        Stage::LabelFilter(LabelFilter::Text(matcher)) => {
            mask_credentials(Some(&matcher.name), &matcher.value).is_none()
        }
        Stage::LabelFilter(_) | Stage::LineFilter(_) => {
            mask_credentials(None, &LogExpr { selector: Vec::new(), stages: vec![stage.clone()] }.to_string())
                .is_none()
        }
        _ => true,
    });
    Some(if log.stages.len() == count { query.to_owned() } else { log.to_string() })
}
