//! Renders a notification for a group of alerts in the format that its receiver expects.
//!
//! Labels, annotations and especially log lines are untrusted. Each format escapes them for its own markup language, so
//! that they are always shown as text.

mod alert;
mod budget;
mod chat;
mod layout;
mod markup;
mod template;
mod webhook;

use jiff::tz::TimeZone;

use self::alert::{headline, is_about_a_line};
use self::budget::Budget;
use self::markup::{PLAIN, one_line};
use crate::evaluate::{Alert, Phase, Proof};
use crate::new_error_labels::urgency;
use crate::{Labels, cut, cut_middle};

pub use self::alert::{for_alertmanager, link};
pub use self::chat::{Form, Request, alerts_max};
pub use self::template::{Body, BodyError};

/// The maximum size of a title, in bytes.
const TITLE_BYTES_MAX: usize = 200;
/// The maximum size of a mail's body, in bytes.
const MAIL_BYTES_MAX: usize = 200 << 10;

/// A notification: one group of alerts for one receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// The receiver's name.
    pub receiver: String,
    /// The labels that the alerts have in common.
    pub group: Labels,
    /// The firing alerts.
    pub firing: Vec<Alert>,
    /// The resolved alerts.
    pub resolved: Vec<Alert>,
    /// The URL at which users reach this node.
    pub external_url: String,
}

impl Message {
    /// A test notification that looks like a real one.
    pub fn trial(receiver: &str, external_url: &str, now: i64) -> Self {
        let texts = |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect();
        let line =
            |ago: i64, text: &str| crate::evaluate::Line { at: now - ago * crate::SECOND, text: text.into() };
        let alert = Alert {
            labels: texts(&[("alertname", "Trial"), ("severity", "info")]),
            annotations: texts(&[
                ("summary", "This is a test notification"),
                (
                    "description",
                    "Sent by `grapevine alert test`. No action is needed. Real alerts look like this one.",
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
                    line(2, "the latest matching log lines appear here"),
                    line(1, "log lines are shown <b>as text</b> & *not* as markup"),
                ],
            },
        };
        let group = texts(&[("alertname", "Trial")]);
        let (firing, resolved) = (vec![alert], Vec::new());
        Message { receiver: receiver.into(), group, firing, resolved, external_url: external_url.into() }
    }

    /// The firing alerts, followed by the resolved ones.
    fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.firing.iter().chain(&self.resolved)
    }

    /// `firing` if any alert is firing, and `resolved` otherwise.
    pub fn status(&self) -> &'static str {
        if self.firing.is_empty() { "resolved" } else { "firing" }
    }

    /// The labels or annotations that all alerts share.
    fn common(&self, of: fn(&Alert) -> &Labels) -> Labels {
        let mut alerts = self.alerts().map(of);
        let mut common = alerts.next().cloned().unwrap_or_default();
        alerts.for_each(|other| common.retain(|name, value| other.get(name) == Some(value)));
        common
    }

    /// Returns a view that shows times in `zone`.
    pub fn in_zone(&self, zone: &TimeZone) -> Localized<'_> {
        Localized { message: self, zone: zone.clone() }
    }

    /// The alerts in the order of the text. New errors start with the most urgent one.
    fn ordered(&self) -> Vec<&Alert> {
        let mut alerts = Vec::from_iter(self.alerts());

        if alerts.iter().all(|alert| is_about_a_line(alert)) {
            alerts.sort_by_key(|alert| urgency(alert));
        }
        alerts
    }

    /// A headline: `[FIRING:2] BackupFailed`, followed by the summary if there is only one alert. That of new errors is the
    /// summary of the most urgent one, which starts with its host and its service.
    pub fn title(&self) -> String {
        if let [first, others @ ..] = &self.ordered()[..]
            && self.alerts().all(is_about_a_line)
        {
            let more = if others.is_empty() { String::new() } else { format!(" (+{} more)", others.len()) };
            let text: String = one_line(headline(first).unwrap_or_default(), usize::MAX);

            return cut_middle(&text, TITLE_BYTES_MAX - more.len()) + &more;
        }

        let count = if self.firing.is_empty() { String::new() } else { format!(":{}", self.firing.len()) };
        let is_mixed: bool = !self.firing.is_empty() && !self.resolved.is_empty();
        let name = self.group.get("alertname").or_else(|| self.alerts().next()?.labels.get("alertname"));
        let mut title =
            format!("[{}{count}] {}", self.status().to_uppercase(), name.map_or("", String::as_str));
        let mut alerts = self.alerts();
        if let (Some(alert), None) = (alerts.next(), alerts.next())
            && let Some(summary) = headline(alert)
        {
            title = format!("{title}: {summary}");
        } else if is_mixed {
            title = format!("{title} ({} resolved)", self.resolved.len());
        }
        let title = one_line(&title, usize::MAX);
        cut(&title.split_whitespace().collect::<Vec<_>>().join(" "), TITLE_BYTES_MAX)
    }
}

/// A message whose text shows times in a time zone. JSON fields that hold a timestamp are always in UTC.
#[derive(Clone, Debug)]
pub struct Localized<'a> {
    message: &'a Message,
    zone: TimeZone,
}

impl Localized<'_> {
    /// The same as [`Message::title`].
    pub fn title(&self) -> String {
        self.message.title()
    }

    /// The plain text body of a mail.
    pub fn text(&self) -> String {
        self.render(&PLAIN, Budget { max: MAIL_BYTES_MAX, size: str::len })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use jiff::tz::TimeZone;

    use super::webhook::JSON_BYTES_MAX;
    use super::{Localized, Message, for_alertmanager};
    use crate::SECOND;
    use crate::evaluate::Phase;

    pub(crate) const NOW: i64 = 1_700_000_000 * SECOND;

    impl Message {
        pub(crate) fn in_utc(&self) -> Localized<'_> {
            self.in_zone(&TimeZone::UTC)
        }
    }

    pub(crate) fn message() -> Message {
        Message::trial("ops", "http://here:3100/", NOW)
    }

    /// A message with one alert for each of `count` hosts.
    pub(crate) fn hosts(count: usize) -> Message {
        let mut message = message();
        let template = message.firing.remove(0);
        for host in 0..count {
            let mut alert = template.clone();
            alert.labels.insert("host".into(), format!("web-{host:05}.berlin.example.net"));
            alert.labels.insert("pod".into(), format!("checkout-7d9f8b6c5d-{host:05}"));
            message.firing.push(alert);
        }
        message
    }

    #[test]
    fn a_headline_is_one_line_with_the_count_and_the_summary() {
        let mut message = message();
        assert_eq!(message.title(), "[FIRING:1] Trial: This is a test notification");
        message.firing[0].annotations.insert("summary".into(), "a\r\nBcc: b".into());
        assert_eq!(message.title(), "[FIRING:1] Trial: a Bcc: b");
        let more = message.firing[0].clone();
        message.firing.push(more);
        assert_eq!(message.title(), "[FIRING:2] Trial");
        message.resolved.extend(message.firing.pop());
        assert_eq!(message.title(), "[FIRING:1] Trial (1 resolved)");
        message.resolved.append(&mut message.firing);
        assert_eq!(message.title(), "[RESOLVED] Trial");
    }

    #[test]
    fn a_mail_has_the_lines_and_counts_what_does_not_fit() {
        let text = message().in_utc().text();
        assert!(
            text.contains("\n    2023-11-14T22:13:18.000Z the latest matching log lines appear here\n"),
            "{text}"
        );
        assert!(text.contains("severity=info") && text.contains("This is a test"), "{text}");
        let text = hosts(10_000).in_utc().text();
        assert!(text.len() <= super::MAIL_BYTES_MAX && text.contains("… and "), "{}", text.len());
    }

    #[test]
    fn the_shortened_lines_of_many_alerts_keep_the_root_cause_of_their_stack_traces() {
        let frames: String = "\tat shop.Cart.total(Cart.java:41)\n".repeat(12);
        let trace =
            format!("checkout failed\na.Wrapper: no\n{frames}Caused by: a.SQLException: disk full\n{frames}");

        let mut message = hosts(6);
        for alert in &mut message.firing {
            alert.proof.lines = vec![crate::evidence::line(NOW, trace.as_bytes())];
        }
        let text: String = message
            .in_utc()
            .render(&super::markup::PLAIN, super::budget::Budget { max: 4000, size: str::len });

        assert_eq!(text.matches("checkout failed").count(), 6, "{text}");
        assert_eq!(text.matches("a.SQLException: disk full").count(), 6, "{text}");
    }

    #[test]
    fn alertmanager_gets_the_lines_as_an_annotation() {
        let mut alert = message().firing.remove(0);
        let json = for_alertmanager([&alert].into_iter(), "http://here", NOW + 60 * SECOND);
        assert_eq!(json[0]["startsAt"], "2023-11-14T22:13:20.000Z");
        assert_eq!(json[0]["endsAt"], "2023-11-14T22:14:20.000Z");
        let lines = json[0]["annotations"]["lines"].as_str().unwrap();
        assert!(
            lines
                .ends_with("\n2023-11-14T22:13:19.000Z log lines are shown <b>as text</b> & *not* as markup"),
            "{lines}"
        );
        (alert.phase, alert.resolved_at) = (Phase::Resolved, NOW + SECOND);
        let json = for_alertmanager([&alert].into_iter(), "http://here", NOW + 60 * SECOND);
        assert_eq!(json[0]["endsAt"], "2023-11-14T22:13:21.000Z");
    }

    #[test]
    fn an_alert_does_not_start_after_it_ends_when_the_clock_was_set_back() {
        let mut message = message();
        let json = for_alertmanager(message.firing.iter(), "", NOW - SECOND);
        assert_eq!([&json[0]["startsAt"], &json[0]["endsAt"]], ["2023-11-14T22:13:19.000Z"; 2]);
        (message.firing[0].phase, message.firing[0].resolved_at) = (Phase::Resolved, NOW - 2 * SECOND);
        for json in
            [&for_alertmanager(message.firing.iter(), "", NOW)[0], &message.in_utc().json()["alerts"][0]]
        {
            assert_eq!([&json["startsAt"], &json["endsAt"]], ["2023-11-14T22:13:18.000Z"; 2]);
        }
    }

    #[test]
    fn text_uses_the_time_zone_and_timestamp_fields_stay_in_utc() {
        let json = message().in_zone(&TimeZone::get("Asia/Kolkata").unwrap()).json();
        let text = json["text"].as_str().unwrap();
        assert!(text.contains("since 2023-11-15T03:43:20.000+05:30\n"), "{text}");
        assert!(text.contains("    2023-11-15T03:43:18.000+05:30 the latest"), "{text}");
        assert_eq!(json["alerts"][0]["startsAt"], "2023-11-14T22:13:20.000Z");
        assert_eq!(json["alerts"][0]["lines"][0]["at"], "2023-11-14T22:13:18.000Z");
    }

    #[test]
    fn only_the_author_of_a_rule_can_break_a_line() {
        let mut message = message();
        message.firing[0].annotations.insert("description".into(), "one\ntwo\n".into());
        assert!(message.in_utc().text().contains("\none\n  two\n"), "{}", message.in_utc().text());
        let value = "\x1b[31ma\x07\r\nRESOLVED: \u{202e}b";
        message.firing[0].labels.insert("user".into(), value.into());
        for name in ["summary", "description"] {
            message.firing[0].annotations.insert(name.into(), format!("{name} {value}"));
        }
        let text = format!("{}\n{}", message.title(), message.in_utc().text());
        assert_eq!(text.matches("a   RESOLVED:  b").count(), 3, "{text}");
        assert!(!text.contains(['\x1b', '\x07', '\r', '\u{202e}']), "{text:?}");
        assert_eq!(message.in_utc().json()["alerts"][0]["labels"]["user"], value);
    }

    #[test]
    fn a_large_webhook_loses_lines_then_annotations_then_alerts() {
        let large = "\"".repeat(50_000);
        let mut message = hosts(60);
        let check = |message: &Message| {
            let json = message.in_utc().json();
            assert!(json.to_string().len() <= JSON_BYTES_MAX);
            let (alerts, truncated) = (json["alerts"].as_array().unwrap(), &json["truncatedAlerts"]);
            assert_eq!(*truncated, 60 - alerts.len());
            let last = alerts.last().unwrap();
            (alerts.len() == 60, last["annotations"].to_string().len() > 1000, last["lines"][0].is_object())
        };
        assert_eq!(check(&message), (true, false, true));
        for alert in &mut message.firing {
            alert.proof.lines[0].text.clone_from(&large);
            alert.annotations.insert("a".into(), "a".repeat(1000));
        }
        assert_eq!(check(&message), (true, true, false));
        message.firing.iter_mut().for_each(|alert| drop(alert.annotations.insert("a".into(), large.clone())));
        assert_eq!(check(&message), (true, false, false));
        message.firing.iter_mut().for_each(|alert| drop(alert.labels.insert("a".into(), large.clone())));
        assert_eq!(check(&message), (false, false, false));
    }
}
