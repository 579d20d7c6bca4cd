//! One way to write an alert, and how each language marks what is bold and what is code.

use grapevine_logql::series::format_value;

use super::alert::{headline, link};
use crate::evaluate::{Alert, Phase};
use crate::{cut, rfc3339};

/// A language that text is written in.
pub(super) struct Markup {
    /// Makes any text mean itself.
    pub(super) escape: fn(&str) -> String,
    /// What stands around a headline.
    pub(super) bold: (&'static str, &'static str),
    /// What stands around log lines.
    pub(super) code: (&'static str, &'static str),
    /// Makes any text mean itself there.
    pub(super) escape_code: fn(&str) -> String,
    /// What stands before each of them.
    pub(super) indent: &'static str,
}

/// None at all.
pub(super) const PLAIN: Markup = Markup {
    escape: str::to_owned,
    bold: ("", ""),
    code: ("", ""),
    escape_code: str::to_owned,
    indent: "    ",
};

/// Slack's `mrkdwn`.
pub(super) const SLACK: Markup = Markup {
    escape: entities,
    bold: ("*", "*"),
    code: ("```\n", "```"),
    escape_code: entities_in_code,
    indent: "",
};

/// The Markdown of Discord.
pub(super) const DISCORD: Markup = Markup {
    escape: backslashes,
    bold: ("**", "**"),
    code: ("```\n", "```"),
    escape_code: without_fences,
    indent: "",
};

/// The HTML of Telegram.
pub(super) const TELEGRAM: Markup = Markup {
    escape: entities,
    bold: ("<b>", "</b>"),
    code: ("<pre>", "</pre>"),
    escape_code: entities,
    indent: "",
};

fn entities(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Nothing ends a block of code but its end.
fn without_fences(text: &str) -> String {
    text.replace("```", "'''").replace('`', "'")
}

fn entities_in_code(text: &str) -> String {
    entities(&without_fences(text))
}

fn backslashes(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_ascii_punctuation() {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

impl Markup {
    /// An alert with its annotations, labels, lines and link; each text in at most so many bytes.
    pub(super) fn alert(&self, external_url: &str, alert: &Alert, bytes_max: usize) -> String {
        let text = |text: &str| (self.escape)(&cut(text, bytes_max));
        let (state, since) = match alert.phase {
            Phase::Resolved => ("RESOLVED", alert.resolved_at),
            // When it was, its label says.
            Phase::Firing | Phase::Pending if alert.late_at != 0 => ("FIRING (late)", alert.fired_at),
            Phase::Firing | Phase::Pending => ("FIRING", alert.fired_at),
        };
        let name = alert.labels.get("alertname").map_or("", String::as_str);
        let head = headline(alert).unwrap_or(name);
        let mut out = format!("{}{}{}\n", self.bold.0, text(&format!("{state}: {head}")), self.bold.1);
        for (_, annotation) in alert.annotations.iter().filter(|(_, annotation)| *annotation != head) {
            if !annotation.is_empty() {
                out += &format!("{}\n", text(annotation));
            }
        }
        let labels: Vec<String> =
            alert.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let facts =
            format!("{} · value {} · since {}", labels.join(" "), format_value(alert.value), rfc3339(since));
        out += &format!("{}\n", text(&facts));
        if !alert.proof.lines.is_empty() {
            out += self.code.0;
            for line in &alert.proof.lines {
                let line = cut(&format!("{} {}", rfc3339(line.at), line.text), bytes_max);
                out += &format!("{}{}\n", self.indent, (self.escape_code)(&line));
            }
            out += self.code.1;
            out += if self.code.1.is_empty() { "" } else { "\n" };
        }
        if !external_url.is_empty() {
            out += &format!("{}\n", (self.escape)(&link(alert, external_url)));
        }
        out
    }
}
