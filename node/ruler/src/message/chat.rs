//! The built-in webhook formats: the request that each service expects.

use serde::Deserialize;
use serde_json::{Value as Json, json};
use url::Url;

use super::budget::Budget;
use super::markup::{DISCORD, PLAIN, SLACK, TELEGRAM, discord_title};
use super::{Localized, Message};
use crate::evaluate::Alert;
use crate::new_error_labels::{PRIORITY, is_new_error};

/// ntfy accepts a message below 4,096 bytes in a request below 8,192 bytes.
const NTFY_TEXT: Budget = Budget { max: 3800, size: json_size };
/// Gotify messages are read on phones.
const GOTIFY_TEXT: Budget = Budget { max: 16_000, size: json_size };
/// Discord accepts 4,096 characters in the description of an embed.
const DISCORD_TEXT: Budget = Budget { max: 4000, size: str::len };
/// Slack truncates messages at 40,000 characters and recommends much shorter ones.
const SLACK_TEXT: Budget = Budget { max: 7000, size: json_size };
/// A Teams workflow accepts a card that is too large and then fails, which has been observed at 24 KB. With its title, a
/// card stays below 20,000 bytes.
const TEAMS_TEXT: Budget = Budget { max: 19_000, size: teams_size };
/// Telegram accepts 4,096 characters, including the title.
const TELEGRAM_BYTES_MAX: usize = 4000;

/// The size of a text inside a JSON string.
fn json_size(text: &str) -> usize {
    Json::from(text).to_string().len() - 2
}

/// The size of a text as elements of a Teams card.
fn teams_size(text: &str) -> usize {
    teams_paragraphs(text).map(|paragraph| paragraph.to_string().len() + 1).sum()
}

fn teams_paragraphs(text: &str) -> impl Iterator<Item = Json> {
    text.lines().filter(|line| !line.is_empty()).map(|line| teams_paragraph(line, "Default"))
}

/// Teams does not interpret Markdown in a `TextRun`.
fn teams_paragraph(text: &str, weight: &str) -> Json {
    json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text, "weight": weight}]})
}

/// The number of alerts that one message can list, if the name and the distinguishing labels of each take about 100 bytes.
/// `None` stands for mail.
pub fn alerts_max(form: Option<Form>) -> usize {
    match form {
        Some(Form::Ntfy | Form::Discord | Form::Telegram) => 25,
        Some(Form::Slack) => 50,
        Some(Form::Teams) => 80,
        Some(Form::Gotify) => 100,
        None => 1000,
        Some(Form::Alertmanager) => 4000,
    }
}

/// The payload format of a webhook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Form {
    /// The JSON of Alertmanager's webhooks.
    #[default]
    Alertmanager,
    /// ntfy: the URL ends with the topic.
    Ntfy,
    /// Gotify: `…/message?token=…`.
    Gotify,
    /// Discord.
    Discord,
    /// Slack and compatible services: Mattermost, Rocket.Chat.
    Slack,
    /// Microsoft Teams, through a workflow.
    Teams,
    /// Telegram: `…/bot…/sendMessage?chat_id=…`.
    Telegram,
}

/// A POST request to a webhook.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The URL.
    pub url: Url,
    /// The JSON body.
    pub body: Json,
}

/// The priority of an alert, derived from its `severity` label, or from the `priority` of a severe error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Resolved,
    Low,
    Normal,
    High,
    Highest,
}

impl Message {
    fn urgency(&self) -> Urgency {
        let of = |severity: Option<&String>| match severity.map(|text| text.to_lowercase()).as_deref() {
            Some("critical" | "page" | "emergency" | "disaster") => Urgency::Highest,
            Some("high" | "error" | "major") => Urgency::High,
            Some("info" | "low" | "none" | "debug") => Urgency::Low,
            _ => Urgency::Normal,
        };
        let of_alert = |alert: &Alert| {
            of(alert.labels.get(PRIORITY.0).filter(|_| is_new_error(alert)).or(alert.labels.get("severity")))
        };

        self.firing.iter().map(of_alert).max().unwrap_or(Urgency::Resolved)
    }
}

impl Localized<'_> {
    /// The request that sends the message to a service at `url`, within that service's size limit.
    pub fn request(&self, form: Form, url: &Url) -> Request {
        let (mut url, title, urgency) = (url.clone(), self.title(), self.message.urgency());
        let colour = if urgency == Urgency::Resolved { 0x2e_a0_43 } else { 0xd1_24_2f };
        let body = match form {
            Form::Alertmanager => self.json(),
            Form::Ntfy => {
                // ntfy accepts JSON only at the server's root. Its header-based API cannot carry arbitrary text.
                let path = url.path().trim_end_matches('/').to_owned();
                let (root, topic) = path.rsplit_once('/').unwrap_or_default();
                url.set_path(&format!("{root}/"));
                let priority = [2, 2, 3, 4, 5][urgency as usize];
                let tag = if urgency == Urgency::Resolved { "white_check_mark" } else { "rotating_light" };
                json!({
                    "topic": topic,
                    "title": title,
                    "message": self.render(&PLAIN, NTFY_TEXT),
                    "priority": priority,
                    "tags": [tag]
                })
            }
            Form::Gotify => {
                let priority = [1, 3, 5, 7, 9][urgency as usize];
                json!({"title": title, "message": self.render(&PLAIN, GOTIFY_TEXT), "priority": priority})
            }
            Form::Discord => {
                let text = self.render(&DISCORD, DISCORD_TEXT);
                let embed = json!({"title": discord_title(&title), "description": text, "color": colour});
                json!({"embeds": [embed], "allowed_mentions": {"parse": []}})
            }
            Form::Slack => {
                let text = self.render(&SLACK, SLACK_TEXT);
                let attachment =
                    json!({"color": format!("#{colour:06x}"), "text": text, "mrkdwn_in": ["text"]});
                json!({"text": (SLACK.escape)(&title), "attachments": [attachment]})
            }
            Form::Teams => {
                let mut body = vec![teams_paragraph(&title, "Bolder")];
                body.extend(teams_paragraphs(&self.render(&PLAIN, TEAMS_TEXT)));
                let card = json!({
                    "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                    "type": "AdaptiveCard",
                    "version": "1.4",
                    "body": body,
                });
                let attachment =
                    json!({"contentType": "application/vnd.microsoft.card.adaptive", "content": card});
                json!({"type": "message", "attachments": [attachment]})
            }
            Form::Telegram => {
                let head = format!("<b>{}</b>\n", (TELEGRAM.escape)(&title));
                let budget = Budget { max: TELEGRAM_BYTES_MAX.saturating_sub(head.len()), size: str::len };
                let text = head + &self.render(&TELEGRAM, budget);
                let mut body = json!({"text": text, "parse_mode": "HTML", "disable_web_page_preview": true});
                if let Some((_, chat)) = url.query_pairs().find(|(name, _)| name == "chat_id") {
                    body["chat_id"] = chat.into();
                }
                body
            }
        };
        Request { url, body }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value as Json;
    use url::Url;

    use super::{Form, alerts_max};
    use crate::message::Message;
    use crate::message::tests::{hosts, message};

    const CHATS: [Form; 6] =
        [Form::Ntfy, Form::Gotify, Form::Discord, Form::Slack, Form::Teams, Form::Telegram];

    /// Returns the body of the request, after checking it against the limits of the service.
    fn within_limits(message: &Message, form: Form) -> Json {
        let body = message.in_utc().request(form, &Url::parse("https://x.example/y?chat_id=1").unwrap()).body;
        let field = |pointer: &str| body.pointer(pointer).unwrap().as_str().unwrap();
        let bytes = body.to_string().len();
        let fits = match form {
            Form::Ntfy => field("/message").len() < 4096 && bytes < 8192,
            Form::Discord => {
                field("/embeds/0/title").chars().count() <= 256
                    && field("/embeds/0/description").len() <= 4096
            }
            Form::Telegram => field("/text").len() <= 4096,
            Form::Slack => field("/attachments/0/text").len() <= 8000,
            Form::Teams | Form::Gotify | Form::Alertmanager => bytes <= 20_000,
        };
        assert!(fits, "{form:?}: {bytes} bytes");
        body
    }

    fn request(form: Form, url: &str, annotation: &str, line: &str) -> (String, Json) {
        let mut message = message();
        message.firing[0].annotations.insert("description".into(), annotation.into());
        message.firing[0].proof.lines[0].text = line.into();
        let request = message.in_utc().request(form, &Url::parse(url).unwrap());
        (request.url.into(), request.body)
    }

    #[test]
    fn each_service_gets_its_own_payload_format() {
        let (url, body) = request(Form::Ntfy, "https://ntfy.example/ops", "d", "l");
        assert_eq!(
            (url.as_str(), &body["topic"], &body["priority"]),
            ("https://ntfy.example/", &"ops".into(), &2.into())
        );
        let (url, body) = request(Form::Gotify, "https://g.example/message?token=t", "d", "l");
        assert!(
            url.ends_with("/message?token=t") && body["message"].as_str().unwrap().contains("    2023-"),
            "{body}"
        );
        let (_, body) = request(Form::Telegram, "https://t.example/bot1/sendMessage?chat_id=-5", "d", "l");
        assert_eq!((&body["chat_id"], &body["parse_mode"]), (&"-5".into(), &"HTML".into()));
        let (_, body) = request(Form::Teams, "https://t.example/x", "d", "l");
        let card = &body["attachments"][0]["content"];
        assert_eq!(
            (&card["type"], &card["body"][0]["inlines"][0]["weight"]),
            (&"AdaptiveCard".into(), &"Bolder".into())
        );
        let (_, body) = request(Form::Alertmanager, "https://w.example/", "d", "l");
        assert_eq!((&body["version"], &body["alerts"][0]["lines"][0]["line"]), (&"4".into(), &"l".into()));
    }

    #[test]
    fn text_is_escaped_in_every_markup_language() {
        let (_, slack) = request(Form::Slack, "https://s.example/", "<!channel> *b*", "x```<!here>");
        let text = slack["attachments"][0]["text"].as_str().unwrap();
        assert!(text.contains("&lt;!channel&gt;") && text.contains("x'''&lt;!here&gt;"), "{text}");
        assert_eq!(text.matches("```").count(), 2);
        let (_, telegram) = request(Form::Telegram, "https://t.example/?chat_id=1", "<i>a</i>", "</pre>&");
        let text = telegram["text"].as_str().unwrap();
        assert!(text.contains("&lt;i&gt;a&lt;/i&gt;") && text.contains("&lt;/pre&gt;&amp;"), "{text}");
        let (_, discord) = request(Form::Discord, "https://d.example/", "@everyone **x**", "```");
        let text = discord["embeds"][0]["description"].as_str().unwrap();
        assert!(text.contains(r"\*\*x\*\*") && text.matches("```").count() == 2, "{text}");
        assert_eq!(discord["allowed_mentions"]["parse"], serde_json::json!([]));
    }

    #[test]
    fn payloads_stay_within_the_size_limit_of_each_service() {
        let long = "<&*`".repeat(50_000);
        for (form, field, most) in [
            (Form::Ntfy, "/message", 4096),
            (Form::Telegram, "/text", 4096),
            (Form::Discord, "/embeds/0/description", 4096),
            (Form::Slack, "/attachments/0/text", 8000),
        ] {
            let (_, body) = request(form, "https://x.example/y?chat_id=1", &long, &long);
            let text = body.pointer(field).unwrap().as_str().unwrap();
            assert!(text.len() <= most && text.contains("This is a test"), "{form:?}: {}", text.len());
        }
    }

    #[test]
    fn an_ntfy_url_may_end_with_a_slash() {
        for (url, root) in [("ops/", ""), ("ntfy/ops//?auth=a", "ntfy/?auth=a")] {
            let (url, body) = request(Form::Ntfy, &format!("https://n.example/{url}"), "d", "l");
            assert_eq!((url, &body["topic"]), (format!("https://n.example/{root}"), &"ops".into()));
        }
    }

    #[test]
    fn the_link_in_discord_is_not_escaped() {
        let body = within_limits(&message(), Form::Discord);
        assert!(body["embeds"][0]["description"].as_str().unwrap().ends_with("\n<http://here:3100/>"));
    }

    #[test]
    fn labels_and_titles_cannot_mention_or_format() {
        let mut message = message();
        let value = "@everyone <!here> *b* `c` [d](http://e) ops@example.net";
        message.firing[0].labels.insert("user".into(), value.into());
        message.firing[0].annotations.insert("summary".into(), value.into());
        for form in [Form::Slack, Form::Discord, Form::Telegram] {
            let body = within_limits(&message, form).to_string();
            assert!(!body.contains("@everyone") && !body.contains(" <!here>"), "{body}");
        }
        let slack = within_limits(&message, Form::Slack);
        let shown = "@\u{200b}everyone &lt;!here&gt; ∗b∗ 'c' [d]\u{200b}(http://e) ops@example.net";
        assert_eq!(slack["text"], format!("[FIRING:1] Trial: {shown}"));
        let text = slack["attachments"][0]["text"].as_str().unwrap();
        assert!(
            text.contains("\n`alertname=Trial ") && text.contains(" *b* 'c' [d](http://e) ops@example.net`")
        );
        let discord = within_limits(&message, Form::Discord);
        assert!(discord["embeds"][0]["title"].as_str().unwrap().contains(r"\*b\* \`c\` [d]\("), "{discord}");
    }

    #[test]
    fn a_message_names_as_many_alerts_as_promised() {
        for form in CHATS.map(Some).into_iter().chain([None, Some(Form::Alertmanager)]) {
            let message = hosts(alerts_max(form));
            let text = match form {
                None => message.in_utc().text(),
                Some(Form::Alertmanager) => message.in_utc().json()["alerts"].to_string(),
                Some(form) => within_limits(&message, form).to_string().replace('\\', ""),
            };
            assert_eq!(text.matches(".berlin.example.net").count(), alerts_max(form), "{form:?}");
            assert!(text.contains("the latest matching log lines"), "{form:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn any_alerts_fit_every_service_without_control_characters(
            piece in "[a\"&<*_@`\\\\\n\r\x1b\u{9b}\u{202e}é😀 ]{1,6}",
            repeats in prop::sample::select(vec![1, 30, 3000]),
            count in prop::sample::select(vec![1, 3, 40, 300]),
        ) {
            let (mut message, text) = (hosts(count), piece.repeat(repeats));
            for (at, alert) in message.firing.iter_mut().enumerate() {
                alert.labels.extend([("all".into(), text.clone()), ("own".into(), format!("{at}{text}"))]);
                alert.annotations.extend(["summary", "more"].map(|name| (name.into(), format!("{name}{text}"))));
                alert.proof.lines[0].text.clone_from(&text);
                alert.proof.query.clone_from(&text);
            }
            for form in CHATS {
                let body = within_limits(&message, form).to_string();
                prop_assert!(body.contains("Trial"), "{:?}: {}", form, body);
                let body = body.replace(r"\\", "");
                prop_assert!(!body.contains(r"\u00") && !body.contains(r"\r"));
                let has_control = body.contains(['\u{9b}', '\u{202e}']);
                prop_assert!(!has_control);
            }
        }
    }
}
