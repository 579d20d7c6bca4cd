//! Parses a syslog message into its header and its text (RFC 5424 and RFC 3164).
//!
//! Many senders follow neither RFC. Only what is certainly a header is removed from the text.

use std::net::IpAddr;

use super::time::{self, Stamp};
use crate::labels::Labels;
use crate::timestamp::Stated;

const SEVERITIES: [&str; 8] =
    ["emergency", "alert", "critical", "error", "warning", "notice", "informational", "debug"];

const FACILITIES: [&str; 24] = [
    "kern",
    "user",
    "mail",
    "daemon",
    "auth",
    "syslog",
    "lpr",
    "news",
    "uucp",
    "cron",
    "authpriv",
    "ftp",
    "ntp",
    "security",
    "console",
    "solaris-cron",
    "local0",
    "local1",
    "local2",
    "local3",
    "local4",
    "local5",
    "local6",
    "local7",
];

/// Words that start a text and are neither a host nor a program: log levels, and the prefixes of event formats.
const KEYWORDS: [&str; 15] = [
    "trace", "debug", "info", "notice", "warn", "warning", "err", "error", "crit", "critical", "fatal",
    "alert", "emerg", "cef", "leef",
];
/// Words that often start a sentence. They count as a host name only if a tag follows.
const SENTENCE_STARTS: [&str; 12] = [
    "the",
    "last",
    "user",
    "login",
    "link",
    "port",
    "interface",
    "connection",
    "session",
    "failed",
    "started",
    "starting",
];
/// Maximum length of a tag without a numeric process ID, and of a process ID.
const TAG_BYTES_MAX: usize = 64;
/// Maximum length of a tag with one. It can name an image with its registry and digest.
const PROCESS_TAG_BYTES_MAX: usize = 512;
const HOST_BYTES_MAX: usize = 255;

/// A parsed message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The header fields that are present: `severity`, `facility`, `hostname`, `app_name`, `proc_id` and `msg_id`.
    pub header: Labels,
    /// The timestamp, if there is a possible one.
    pub time: Option<Stated>,
    /// Structured data: element ID, parameter name and value.
    pub data: Vec<(String, String, String)>,
    /// The text. A message without one has its structured data or message ID here, or else `None`.
    pub text: Option<String>,
}

impl Message {
    /// The tag, if the header shows that Docker's `syslog` driver has sent the message.
    ///
    /// The driver always sends its process ID and one of two severities. Its tag is a container's ID unless the user
    /// has chosen another, and in RFC 5424 it repeats the tag as the message ID.
    pub fn container_tag(&self) -> Option<&str> {
        let field = |name: &str| self.header.get(name).map(String::as_str);
        let tag = field("app_name")?;
        if !matches!(field("severity")?, "error" | "informational") || !is_number(field("proc_id")?) {
            return None;
        }

        let is_version =
            |text: &str| text == "latest" || text.trim_start_matches('v').starts_with(char::is_numeric);
        let is_image = |part: &str| part.split_once(':').is_some_and(|(_, version)| is_version(version));
        let names_container =
            tag.starts_with("docker/") || tag.split('/').any(|part| is_container_id(part) || is_image(part));
        // The driver truncates the first of the two to 48 bytes.
        let is_repeated =
            field("msg_id").is_some_and(|id| id == tag || tag.len() == 48 && id.starts_with(tag));

        (names_container || is_repeated && field("facility") == Some("daemon")).then_some(tag)
    }

    fn put(&mut self, name: &str, value: &str) {
        if !value.is_empty() && value != "-" {
            self.header.insert(name.to_owned(), value.to_owned());
        }
    }
}

/// Parses a message in either format. Returns `None` if it has no priority. `now` completes dates without a year.
pub fn read(text: &str, now: i64) -> Option<Message> {
    parse(text, now).map(|(message, _)| message)
}

/// Like [`read`], and also returns the timestamp as it was written.
pub(super) fn parse(text: &str, now: i64) -> Option<(Message, Option<&str>)> {
    let (priority, rest) = text.strip_prefix('<')?.split_once('>')?;
    let priority = priority.parse::<usize>().ok().filter(|_| priority.len() <= 3 && is_number(priority))?;
    let mut message = Message::default();
    message.put("severity", SEVERITIES[priority % 8]);
    message.put("facility", FACILITIES.get(priority / 8)?);
    let (stamp, text) = rfc5424(rest, &mut message, now)
        .or_else(|| cisco(rest, &mut message, now))
        .unwrap_or_else(|| rfc3164(rest, &mut message, now));
    message.time = stamp.and_then(|stamp| stamp.time);
    message.text = (!text.is_empty()).then(|| text.to_owned());
    Some((message, stamp.map(|stamp| stamp.text)))
}

/// The timestamp and the text of a message.
type Parts<'t> = (Option<Stamp<'t>>, &'t str);

/// `1 TIME HOST APP PROCID MSGID DATA TEXT`, with `-` for a missing field.
fn rfc5424<'t>(text: &'t str, message: &mut Message, now: i64) -> Option<Parts<'t>> {
    let (written, rest) = text.strip_prefix("1 ")?.split_once(' ')?;
    let stamp = match time::read(written, now).filter(|stamp| stamp.rest.is_empty()) {
        None if written == "-" => None,
        None if written.split_once('-').is_some_and(|(year, _)| year.len() == 4 && is_number(year)) => {
            Some(Stamp { text: written, time: None, rest: "" })
        }
        stamp => Some(stamp?),
    };
    let (host, rest) = rest.split_once(' ')?;
    let (app, from_process) = rest.split_once(' ')?;
    message.put("hostname", host);
    message.put("app_name", app);
    let (process, from_id) = word(from_process);
    let (id, from_data) = word(from_id);
    let Some((data, text)) = structured_data(from_data) else {
        // The sender left out fields, so the words in their places may be text.
        let has_process = id == "-" || process == "-" || is_number(process);
        if has_process {
            message.put("proc_id", process);
        }
        let text = if id == "-" {
            from_data
        } else if has_process {
            from_id
        } else {
            from_process
        };
        return Some((stamp, without_mark(text)));
    };
    message.put("proc_id", process);
    message.put("msg_id", id);
    let text = match without_mark(text) {
        "" if !data.is_empty() => &from_data[..=from_data.rfind(']').unwrap_or_default()],
        "" if id != "-" => id,
        text => text,
    };
    message.data = data;
    Some((stamp, text))
}

type Data = Vec<(String, String, String)>;

/// Reads `-`, or elements of the form `[id name="value"]`, and returns the text after them. An element without
/// parameters, such as `[main]`, is text.
fn structured_data(text: &str) -> Option<(Data, &str)> {
    let mut data = Data::new();
    if let ("-", rest) = word(text) {
        return Some((data, rest));
    }
    let mut rest = text;
    while let Some((parameters, after)) = element(rest) {
        data.extend(parameters);
        rest = after;
    }
    (!data.is_empty()).then(|| (data, rest.strip_prefix(' ').unwrap_or(rest)))
}

fn element(text: &str) -> Option<(Data, &str)> {
    let is_name =
        |name: &str| (1..=TAG_BYTES_MAX).contains(&name.len()) && !name.contains([' ', '=', ']', '"']);
    let inner = text.strip_prefix('[')?;
    let (id, mut rest) = inner.split_at(inner.find(' ')?);
    let mut data = Data::new();
    while let Some(parameter) = rest.strip_prefix(' ') {
        let (name, value) = parameter.split_once("=\"").filter(|(name, _)| is_name(id) && is_name(name))?;
        let mut unescaped = String::new();
        let mut chars = value.char_indices();
        let end = loop {
            match chars.next()? {
                (at, '"') => break at,
                (_, '\\') => match chars.next()?.1 {
                    c @ ('"' | '\\' | ']') => unescaped.push(c),
                    c => unescaped.extend(['\\', c]),
                },
                (_, c) => unescaped.push(c),
            }
        };
        data.push((id.to_owned(), name.to_owned(), unescaped));
        rest = &value[end + 1..];
    }
    Some((data, rest.strip_prefix(']')?))
}

/// Cisco IOS and NX-OS: `COUNTER: HOST: SEQUENCE: *TIME: %FACILITY-5-EVENT: TEXT`, where each part before the event is
/// optional. The host and the time are read, and everything stays in the text.
fn cisco<'t>(text: &'t str, message: &mut Message, now: i64) -> Option<Parts<'t>> {
    let (mut rest, mut host) = (text, None);
    let has_counter = text.split_once(": ").is_some_and(|(first, _)| is_number(first));
    for _ in 0..4 {
        let unmarked = rest.trim_start_matches([' ', ':', '*', '.']);
        if let Some(stamp) = time::read(unmarked, now) {
            let has_prefix = unmarked.len() < text.trim_start().len();
            if !(has_counter || has_prefix && stamp.rest.starts_with(": %")) {
                return None;
            }
            message.put("hostname", host.unwrap_or_default());
            return Some((Some(stamp), text));
        }
        let Some((field, after)) = rest.split_once(": ") else { break };
        if host.is_none() && is_host(field) {
            host = Some(field);
        } else if !is_number(field) && !field.is_empty() {
            break;
        }
        rest = after;
    }
    None
}

/// `TIME HOST TAG[PID]: TEXT`, where each part before the text is optional.
fn rfc3164<'t>(text: &'t str, message: &mut Message, now: i64) -> Parts<'t> {
    let stamp = time::read(text.trim_start_matches(' '), now);
    // Without a timestamp, a host name cannot be distinguished from the first word of the text.
    let rest = stamp.map_or(text, |stamp| after_host(stamp.rest, message));
    let Some(tag) = tag(rest) else { return (stamp, rest) };
    message.put("app_name", tag.name);
    message.put("proc_id", tag.process.unwrap_or_default());
    // In a message without any other header, `word: ` may just as well be the start of a sentence.
    let is_certain = stamp.is_some() || tag.process.is_some();
    (stamp, if is_certain && !tag.text.is_empty() { tag.text } else { rest })
}

/// Reads the host name after a timestamp, if there is one, and returns the rest.
fn after_host<'t>(text: &'t str, message: &mut Message) -> &'t str {
    if let Some(rest) = text.strip_prefix(':') {
        return rest.strip_prefix(' ').unwrap_or(rest);
    }
    let text = text.trim_start_matches(' ');
    let (host, rest) = word(text);
    // Cisco ASA puts a colon after the host name.
    let asa = match host.strip_suffix(':') {
        Some(host) => (rest.starts_with("%ASA-") || rest.starts_with("%FTD-")).then_some((host, rest)),
        None => rest.strip_prefix(": ").map(|rest| (host, rest)),
    };
    let (host, rest) = asa.unwrap_or((host, rest));
    let before_tag = |rest: &'t str| Some(rest.trim_start_matches(' ')).filter(|rest| tag(rest).is_some());
    // UniFi gateways repeat the host name.
    let tagged = before_tag(rest).or_else(|| before_tag(rest.strip_prefix(host)?.strip_prefix(' ')?));
    if !is_host(host) || rest.is_empty() || tagged.is_none() && is_one_of(host, &SENTENCE_STARTS) {
        return text;
    }
    message.put("hostname", host);
    tagged.unwrap_or(rest)
}

struct Tag<'t> {
    name: &'t str,
    process: Option<&'t str>,
    text: &'t str,
}

/// `name: ` or `name[pid]:`. The space distinguishes a tag from a URL, a MAC address or `CEF:0`.
fn tag(text: &str) -> Option<Tag<'_>> {
    tag_of_process(text).or_else(|| plain_tag(text))
}

/// A word that ends in `[1234]:` can have almost any name, such as `registry:5000/shop:1.4/web`. Quotes, brackets and
/// the separators of fields show that the word is part of a structured text instead.
fn tag_of_process(text: &str) -> Option<Tag<'_>> {
    let (name, rest) = text.split_at(text.find(|c: char| c.is_whitespace() || "[]{}<>\"'=|,;".contains(c))?);
    let (process, text) = rest.strip_prefix('[')?.split_once("]:")?;
    // SSSD names its component first, as in `sssd[be[example.net]][1234]:`.
    let is_component = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "[]._-".contains(c));
    let process = process
        .rsplit_once("][")
        .filter(|(component, _)| is_component(component))
        .map_or(process, |(_, id)| id);
    let is_name = name.contains(char::is_alphabetic) && !name.ends_with(':') || is_container_id(name);
    let is_process = process.len() <= TAG_BYTES_MAX && is_number(process);
    let tag = Tag { name, process: Some(process), text: text.strip_prefix(' ').unwrap_or(text) };

    (is_name && name.len() <= PROCESS_TAG_BYTES_MAX && is_process).then_some(tag)
}

fn plain_tag(text: &str) -> Option<Tag<'_>> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || "_-./()@+".contains(c);
    let (name, rest) = text.split_at(text.find(|c| !is_name(c))?);
    if name.len() > TAG_BYTES_MAX || !name.contains(|c: char| c.is_ascii_alphabetic()) {
        return None;
    }
    if let Some(rest) = rest.strip_prefix('[') {
        let (process, text) = rest.split_once("]:")?;
        let is_process = (1..=TAG_BYTES_MAX).contains(&process.len()) && process.chars().all(is_name);
        let tag = Tag { name, process: Some(process), text: text.strip_prefix(' ').unwrap_or(text) };
        return (is_process && !is_one_of(name, &KEYWORDS)).then_some(tag);
    }
    let text = if rest == ":" { "" } else { rest.strip_prefix(": ")? };
    (!is_one_of(name, &KEYWORDS)).then_some(Tag { name, process: None, text })
}

/// Whether a word can be a host name or an IP address. syslog-ng writes chains such as `source@host/relay`.
fn is_host(word: &str) -> bool {
    let is_name = word.len() <= HOST_BYTES_MAX
        && word.starts_with(char::is_alphanumeric)
        && word.chars().all(|c| c.is_alphanumeric() || "._-@/".contains(c))
        && word.contains(char::is_alphabetic)
        && !is_one_of(word, &KEYWORDS);
    is_name || word.parse::<IpAddr>().is_ok()
}

fn is_container_id(word: &str) -> bool {
    matches!(word.len(), 12 | 64) && word.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_one_of(word: &str, words: &[&str]) -> bool {
    words.iter().any(|known| known.eq_ignore_ascii_case(word))
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

/// The first word, and the text after the space that ends it.
fn word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// The text without a byte order mark.
fn without_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

#[cfg(test)]
mod tests;
