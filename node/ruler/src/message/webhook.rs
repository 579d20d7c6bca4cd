//! The JSON payload of Alertmanager's webhooks, within a size limit.

use grapevine_logql::series::format_value;
use serde_json::{Value as Json, json};

use super::Localized;
use super::alert::alert_json;
use crate::evaluate::{Alert, Phase};
use crate::{Labels, cut, fingerprint, rfc3339};

/// The maximum size of the serialized payload.
pub(super) const JSON_BYTES_MAX: usize = 4 << 20;
/// The size to which annotations are shortened if the alerts do not fit otherwise.
const SHORT_ANNOTATION_BYTES: usize = 200;

fn size(json: &Json) -> usize {
    json.to_string().len()
}

impl Localized<'_> {
    /// The payload of an Alertmanager webhook, plus `title`, `text` and each alert's `lines` and `value`.
    ///
    /// It takes at most 4 MiB. To fit, log lines are omitted first, then annotations are shortened, and finally alerts are
    /// omitted and counted in `truncatedAlerts`.
    pub fn json(&self) -> Json {
        let message = self.message;
        let total = message.alerts().count();
        let mut payload = json!({
            "version": "4",
            "groupKey": format!("{:?}", message.group),
            "truncatedAlerts": total,
            "status": message.status(),
            "receiver": message.receiver,
            "groupLabels": message.group,
            "commonLabels": message.common(|alert| &alert.labels),
            "commonAnnotations": message.common(|alert| &alert.annotations),
            "externalURL": message.external_url,
            "alerts": [],
            "title": self.title(),
            "text": self.text(),
        });
        if size(&payload) > JSON_BYTES_MAX / 2 {
            // The alerts repeat all of this.
            payload["groupKey"] = format!("{:016x}", fingerprint(&message.group)).into();
            for field in ["groupLabels", "commonLabels", "commonAnnotations"] {
                payload[field] = json!({});
            }
        }
        let mut room = JSON_BYTES_MAX.saturating_sub(size(&payload));
        let mut needed = 0;
        let fits = message.alerts().all(|alert| {
            needed += size(&self.entry(alert, false)) + 1;
            needed <= room
        });
        let mut take = |bytes: usize| room.checked_sub(bytes).map(|left| room = left).is_some();
        let entries = message.alerts().map(|alert| (alert, self.entry(alert, !fits)));
        let mut entries: Vec<_> = entries.filter(|(_, entry)| take(size(entry) + 1)).collect();
        for (alert, entry) in &mut entries {
            let lines = alert.proof.lines.iter();
            let lines = lines.map(|line| json!({"at": rfc3339(line.at), "line": line.text})).collect();
            if !take(size(&lines)) {
                break;
            }
            entry["lines"] = lines;
        }
        payload["truncatedAlerts"] = (total - entries.len()).into();
        payload["alerts"] = entries.into_iter().map(|(_, entry)| entry).collect();
        payload
    }

    /// An element of `alerts`, without log lines.
    fn entry(&self, alert: &Alert, is_shortened: bool) -> Json {
        let mut json = alert_json(alert, &self.message.external_url);
        json["status"] = if alert.phase == Phase::Resolved { "resolved" } else { "firing" }.into();
        json["fingerprint"] = format!("{:016x}", alert.fingerprint()).into();
        json["value"] = format_value(alert.value).into();
        json["lines"] = json!([]);
        if is_shortened {
            let short = |(name, text): (&String, &String)| (name.clone(), cut(text, SHORT_ANNOTATION_BYTES));
            json["annotations"] = json!(alert.annotations.iter().map(short).collect::<Labels>());
        }
        json
    }
}
