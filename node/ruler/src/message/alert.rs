//! The parts of an alert that all formats share, and its JSON for Alertmanager.

use serde_json::{Value as Json, json};

use crate::evaluate::{Alert, Phase};
use crate::new_error_labels::{RESOLUTION, is_new_error, is_summary};
use crate::rfc3339;

/// The annotation that serves as the alert's headline.
pub(super) fn headline(alert: &Alert) -> Option<&str> {
    let resolution: Option<&str> =
        (alert.phase == Phase::Resolved && is_about_a_line(alert)).then_some(RESOLUTION);

    resolution
        .into_iter()
        .chain(["summary", "title", "message", "description"])
        .find_map(|name| alert.annotations.get(name))
        .map(String::as_str)
        .filter(|text| !text.is_empty())
}

/// Whether it is a built-in alert about errors, whose headline needs neither its name nor its labels.
pub(super) fn is_about_a_line(alert: &Alert) -> bool {
    is_new_error(alert) && alert.annotations.contains_key("mute_service")
        || is_summary(alert) && alert.proof.query.is_empty()
}

/// The URL of the alert's lines in the web UI, or of the start page if the alert has no query.
pub fn link(alert: &Alert, external_url: &str) -> String {
    let (base, proof) = (external_url.trim_end_matches('/'), &alert.proof);
    if proof.query.is_empty() {
        return format!("{base}/");
    }
    let mut pairs = url::form_urlencoded::Serializer::new(String::new());
    pairs.append_pair("q", &proof.query);
    pairs.append_pair("from", &rfc3339(proof.from)).append_pair("to", &rfc3339(proof.to + 1_000_000));
    // The web UI then shows the query as a simple search, if it is one.
    pairs.append_pair("simple", "1");
    format!("{base}/#{}", pairs.finish())
}

/// An alert in the JSON format of Alertmanager's API.
pub(super) fn alert_json(alert: &Alert, external_url: &str) -> Json {
    // The clock may have been set back. Moving the end instead would leave the alert firing in Alertmanager.
    let starts_at =
        if alert.resolved_at == 0 { alert.fired_at } else { alert.fired_at.min(alert.resolved_at) };
    json!({
        "labels": alert.labels,
        "annotations": alert.annotations,
        "startsAt": rfc3339(starts_at),
        "endsAt": if alert.resolved_at == 0 { "0001-01-01T00:00:00Z".to_owned() } else { rfc3339(alert.resolved_at) },
        "generatorURL": link(alert, external_url),
    })
}

/// The body of a request to Alertmanager. The log lines are in the annotation `lines`. Alertmanager resolves a firing
/// alert unless it receives it again before `valid_until` (ns).
pub fn for_alertmanager<'a>(
    alerts: impl Iterator<Item = &'a Alert>,
    external_url: &str,
    valid_until: i64,
) -> Json {
    let one = |alert: &'a Alert| {
        let mut json = alert_json(alert, external_url);
        if alert.resolved_at == 0 {
            json["startsAt"] = rfc3339(alert.fired_at.min(valid_until)).into();
            json["endsAt"] = rfc3339(valid_until).into();
        }
        if !alert.proof.lines.is_empty() {
            let lines: Vec<String> =
                alert.proof.lines.iter().map(|line| format!("{} {}", rfc3339(line.at), line.text)).collect();
            json["annotations"]["lines"] = lines.join("\n").into();
        }
        json
    };
    alerts.map(one).collect()
}
