//! What people are told, and programs: one message about alerts that belong together, in the form each receiver wants.
//!
//! What stands in labels, annotations and above all in log lines was written by anyone. It stays text wherever it goes: each
//! form escapes it for its own language.

mod alert;
mod chat;
mod markup;
mod template;

use grapevine_logql::series::format_value;
use serde_json::{Value as Json, json};

use self::alert::{alert_json, headline};
use self::markup::{Markup, PLAIN};
use crate::evaluate::{Alert, Phase, Proof};
use crate::{Labels, cut, rfc3339};

pub use self::alert::{for_alertmanager, link};
pub use self::chat::{Form, Request};
pub use self::template::{Body, BodyError};

/// Bytes of a headline.
const TITLE_BYTES_MAX: usize = 200;
/// Bytes of a message to a mailbox.
const MAIL_BYTES_MAX: usize = 200 << 10;

/// Alerts that belong together, for one receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// Who gets it.
    pub receiver: String,
    /// What the alerts have in common.
    pub group: Labels,
    /// What fires.
    pub firing: Vec<Alert>,
    /// What is resolved.
    pub resolved: Vec<Alert>,
    /// The address under which people reach this node.
    pub external_url: String,
}

impl Message {
    /// One that looks like any other, to see whether it arrives.
    pub fn trial(receiver: &str, external_url: &str, now: i64) -> Self {
        let texts = |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect();
        let line =
            |ago: i64, text: &str| crate::evaluate::Line { at: now - ago * crate::SECOND, text: text.into() };
        let alert = Alert {
            labels: texts(&[("alertname", "Trial"), ("severity", "info")]),
            annotations: texts(&[
                ("summary", "This is a trial: nothing is wrong"),
                (
                    "description",
                    "Somebody ran `grapevine alert test`. Alerts that reach you look like this one.",
                ),
            ]),
            value: 1.0,
            phase: Phase::Firing,
            active_at: now,
            fired_at: now,
            resolved_at: 0,
            kept_since: 0,
            late_at: 0,
            series: Labels::new(),
            proof: Proof {
                query: String::new(),
                from: now,
                to: now,
                lines: vec![
                    line(2, "here stand the last lines behind the alert"),
                    line(1, "<b>as text</b> & *nothing* else"),
                ],
            },
        };
        let group = texts(&[("alertname", "Trial")]);
        let (firing, resolved) = (vec![alert], Vec::new());
        Message { receiver: receiver.into(), group, firing, resolved, external_url: external_url.into() }
    }

    /// What fires, then what is resolved.
    fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.firing.iter().chain(&self.resolved)
    }

    /// `firing` while anything does.
    pub fn status(&self) -> &'static str {
        if self.firing.is_empty() { "resolved" } else { "firing" }
    }

    /// A headline: `[FIRING:2] BackupFailed`, and of a single alert its summary.
    pub fn title(&self) -> String {
        let count = if self.firing.is_empty() { String::new() } else { format!(":{}", self.firing.len()) };
        let name = self.group.get("alertname").or_else(|| self.alerts().next()?.labels.get("alertname"));
        let mut title =
            format!("[{}{count}] {}", self.status().to_uppercase(), name.map_or("", String::as_str));
        let mut alerts = self.alerts();
        if let (Some(alert), None) = (alerts.next(), alerts.next())
            && let Some(summary) = headline(alert)
        {
            title = format!("{title}: {summary}");
        }
        // A headline is one line wherever it stands.
        cut(&title.split_whitespace().collect::<Vec<_>>().join(" "), TITLE_BYTES_MAX)
    }

    /// Plain text, as a mail has it.
    pub fn text(&self) -> String {
        self.written(&PLAIN, MAIL_BYTES_MAX)
    }

    /// All alerts in a markup, in at most so many bytes. What does not fit is counted.
    fn written(&self, markup: &Markup, bytes_max: usize) -> String {
        let total = self.firing.len() + self.resolved.len();
        let mut out = String::new();
        for (at, alert) in self.alerts().enumerate() {
            let rest = (markup.escape)(&format!("… and {} more", total - at));
            let room = bytes_max.saturating_sub(out.len() + rest.len() + 2);
            // Each is shorter than the one before: an alert that says much must not keep the others from being told.
            let most = if at == 0 { room } else { room / 2 };
            let parts = [usize::MAX, 1000, 300, 100, 30].into_iter();
            match parts
                .map(|bytes| markup.alert(&self.external_url, alert, bytes))
                .find(|text| text.len() <= most)
            {
                Some(text) => out += &text,
                None => {
                    out += &rest;
                    break;
                }
            }
            out.push('\n');
        }
        out.trim_end().to_owned()
    }

    /// As Alertmanager calls a webhook, so that what was written for that understands it; `lines` and `value` come on top.
    pub fn json(&self) -> Json {
        let common = |of: fn(&Alert) -> &Labels| {
            let mut alerts = self.alerts().map(of);
            let first = alerts.next().cloned().unwrap_or_default();
            alerts.fold(first, |common, one| {
                common.into_iter().filter(|(n, v)| one.get(n) == Some(v)).collect()
            })
        };
        let alerts: Vec<Json> = self
            .alerts()
            .map(|alert| {
                let mut json = alert_json(alert, &self.external_url);
                json["status"] = if alert.phase == Phase::Resolved { "resolved" } else { "firing" }.into();
                json["fingerprint"] = format!("{:016x}", alert.fingerprint()).into();
                json["value"] = format_value(alert.value).into();
                json["lines"] = alert
                    .proof
                    .lines
                    .iter()
                    .map(|line| json!({"at": rfc3339(line.at), "line": line.text}))
                    .collect();
                json
            })
            .collect();
        json!({
            "version": "4",
            "groupKey": format!("{:?}", self.group),
            "truncatedAlerts": 0,
            "status": self.status(),
            "receiver": self.receiver,
            "groupLabels": self.group,
            "commonLabels": common(|alert| &alert.labels),
            "commonAnnotations": common(|alert| &alert.annotations),
            "externalURL": self.external_url,
            "alerts": alerts,
            "title": self.title(),
            "text": self.text(),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{Message, for_alertmanager};
    use crate::SECOND;
    use crate::evaluate::Phase;

    pub(crate) const NOW: i64 = 1_700_000_000 * SECOND;

    pub(crate) fn message() -> Message {
        Message::trial("ops", "http://here:3100/", NOW)
    }

    #[test]
    fn a_headline_is_one_line_with_the_count_and_the_summary() {
        let mut message = message();
        assert_eq!(message.title(), "[FIRING:1] Trial: This is a trial: nothing is wrong");
        message.firing[0].annotations.insert("summary".into(), "a\r\nBcc: b".into());
        assert_eq!(message.title(), "[FIRING:1] Trial: a Bcc: b");
        let more = message.firing[0].clone();
        message.firing.push(more);
        assert_eq!(message.title(), "[FIRING:2] Trial");
        message.resolved = std::mem::take(&mut message.firing);
        assert_eq!(message.title(), "[RESOLVED] Trial");
    }

    #[test]
    fn a_mail_has_the_lines_and_counts_what_does_not_fit() {
        let mut message = message();
        let text = message.text();
        assert!(
            text.contains("\n    2023-11-14T22:13:18.000Z here stand the last lines behind the alert\n"),
            "{text}"
        );
        assert!(text.contains("severity=info") && text.contains("This is a trial"), "{text}");
        message.firing = vec![message.firing[0].clone(); 10_000];
        let text = message.text();
        assert!(text.len() <= super::MAIL_BYTES_MAX && text.contains("… and "), "{}", text.len());
    }

    #[test]
    fn alertmanager_gets_the_lines_as_an_annotation() {
        let mut alert = message().firing.remove(0);
        let json = for_alertmanager([&alert].into_iter(), "http://here", NOW + 60 * SECOND);
        assert_eq!(json[0]["startsAt"], "2023-11-14T22:13:20.000Z");
        assert_eq!(json[0]["endsAt"], "2023-11-14T22:14:20.000Z");
        let lines = json[0]["annotations"]["lines"].as_str().unwrap();
        assert!(lines.ends_with("\n2023-11-14T22:13:19.000Z <b>as text</b> & *nothing* else"), "{lines}");
        (alert.phase, alert.resolved_at) = (Phase::Resolved, NOW + SECOND);
        let json = for_alertmanager([&alert].into_iter(), "http://here", NOW + 60 * SECOND);
        assert_eq!(json[0]["endsAt"], "2023-11-14T22:13:21.000Z");
    }
}
