//! How each markup language escapes untrusted text, and how it marks bold text, code and links.

use crate::cut;

/// Separates characters that a chat service would otherwise interpret together.
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// A language that text is written in.
pub(super) struct Markup {
    /// Escapes one line of text.
    pub(super) escape: fn(&str) -> String,
    /// Escapes a list of labels.
    pub(super) labels: fn(&str) -> String,
    /// Writes a URL so that it is shown as a link.
    pub(super) link: fn(&str) -> String,
    /// The delimiters of a headline.
    pub(super) bold: (&'static str, &'static str),
    /// The delimiters of a block of log lines.
    pub(super) code: (&'static str, &'static str),
    /// Escapes a log line in such a block.
    pub(super) escape_code: fn(&str) -> String,
    /// The prefix of each log line.
    pub(super) indent: &'static str,
}

/// Plain text.
pub(super) const PLAIN: Markup = Markup {
    escape: str::to_owned,
    labels: str::to_owned,
    link: str::to_owned,
    bold: ("", ""),
    code: ("", ""),
    escape_code: str::to_owned,
    indent: "    ",
};

/// Slack's `mrkdwn`. Mattermost and Rocket.Chat read the same payload as Markdown.
pub(super) const SLACK: Markup = Markup {
    escape: |text| entities(&without_mentions(&without_formatting(text))),
    labels: |text| format!("`{}`", entities(&without_mentions(&without_backticks(text)))),
    link: entities,
    bold: ("*", "*"),
    code: ("```\n", "```"),
    escape_code: |text| entities(&without_backticks(text)),
    indent: "",
};

/// The Markdown of Discord.
pub(super) const DISCORD: Markup = Markup {
    escape: discord_text,
    labels: discord_text,
    link: |url| format!("<{url}>"),
    bold: ("**", "**"),
    code: ("```\n", "```"),
    escape_code: without_backticks,
    indent: "",
};

/// The HTML of Telegram.
pub(super) const TELEGRAM: Markup = Markup {
    escape: telegram_text,
    labels: telegram_text,
    link: entities,
    bold: ("<b>", "</b>"),
    code: ("<pre>", "</pre>"),
    escape_code: entities,
    indent: "",
};

/// Whether a character controls a terminal, ends a line or changes the direction of the text around it.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{2028}' | '\u{2029}')
}

/// Returns `text` as one line of at most `bytes_max` bytes. As in log lines, color sequences are removed and other
/// control characters become spaces.
pub(super) fn one_line(text: &str, bytes_max: usize) -> String {
    let (mut line, mut rest) = (String::new(), text);
    while let Some(c) = rest.chars().next().filter(|_| line.len() <= bytes_max) {
        if let Some(sequence) = rest.strip_prefix("\x1b[")
            && let Some(after) = sequence.trim_start_matches(|c| matches!(c, '0'..=';')).strip_prefix('m')
        {
            rest = after;
            continue;
        }
        line.push(if is_control(c) { ' ' } else { c });
        rest = &rest[c.len_utf8()..];
    }
    cut(&line, bytes_max)
}

fn entities(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// A backtick could end the code span or block that contains the text.
fn without_backticks(text: &str) -> String {
    text.replace('`', "'")
}

/// Breaks up mentions such as `@channel`. Mail addresses are unchanged.
fn without_mentions(text: &str) -> String {
    let (mut out, mut previous) = (String::with_capacity(text.len()), ' ');
    for (at, c) in text.char_indices() {
        out.push(c);
        if c == '@' {
            let mut name = text[at + 1..].split(|c: char| !c.is_ascii_alphanumeric());
            let is_broadcast = name.next().is_some_and(|name| {
                ["everyone", "channel", "here", "all"].iter().any(|all| all.eq_ignore_ascii_case(name))
            });
            if is_broadcast || !previous.is_ascii_alphanumeric() {
                out.push(ZERO_WIDTH_SPACE);
            }
        }
        previous = c;
    }
    out
}

/// Slack has no escape character, so formatting characters are replaced with similar ones. URLs keep theirs, and so do
/// names such as `http_requests`, where an underscore has no effect.
fn without_formatting(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    if text.trim_start().starts_with('#') {
        out.push(ZERO_WIDTH_SPACE);
    }
    for word in text.split_inclusive(' ') {
        let is_url = word.starts_with("https://") || word.starts_with("http://");
        let mut previous = ' ';
        for c in word.chars() {
            match c {
                '`' => out.push('\''),
                '*' => out.push_str(if is_url { "%2A" } else { "∗" }),
                '~' if !is_url => out.push('∼'),
                '_' if !is_url && !previous.is_ascii_alphanumeric() => out.push('＿'),
                '(' if previous == ']' => out.extend([ZERO_WIDTH_SPACE, c]),
                c => out.push(c),
            }
            previous = c;
        }
    }
    out
}

fn backslashes(text: &str, is_special: fn(&char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for c in without_mentions(text).chars() {
        if is_special(&c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

fn discord_text(text: &str) -> String {
    backslashes(text, char::is_ascii_punctuation)
}

/// Escapes the title of a Discord embed, which supports only inline formatting and at most 256 characters.
pub(super) fn discord_title(title: &str) -> String {
    let escape = |text: &str| backslashes(text, |c| r"\*_~`|<(".contains(*c));
    let escaped = escape(title);
    // Escaping at most doubles the number of characters.
    if escaped.encode_utf16().count() <= 256 { escaped } else { escape(&cut(title, 128)) }
}

fn telegram_text(text: &str) -> String {
    entities(&without_mentions(text))
}
