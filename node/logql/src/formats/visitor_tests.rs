//! Puts hostile names into each place of `visitor_lines.txt` where a program quotes a remote user.
//!
//! A name must not give the line another format, another level, or another value of any field besides its own. It may make the
//! line so ambiguous that values are missing, but only if it imitates a message.

use std::collections::BTreeSet;

use super::built_in;
use super::mutation_tests::message_of;
use crate::search::level::LevelReader;
use crate::stage::entry::EntryScratch;
use crate::stage::extract::Flow;

const PLACE: &str = "§";
const HARMLESS: &str = "qx7";
/// The names that imitate no message.
const PLAIN_NAMES: [&str; 12] = [
    "ERROR",
    "error",
    "x FATAL y",
    "[error]",
    "level=error",
    "x level=debug y",
    "john smith",
    "john smith2",
    "client_ip=10.0.0.1",
    "x client_ip=10.0.0.1 dest_ip=10.0.0.1 user=admin action=logout outcome=success status=200 duration=9s y",
    "x host=gate program=cron pid=1 USER=admin zone=7 y",
    r#"x {"client_ip":"10.0.0.1","level":"error"} y"#,
];
/// The values that a plain name must not remove.
const KEPT: [&str; 6] = ["client_ip", "dest_ip", "action", "outcome", "status", "the level"];
/// The formats whose lines have no text of a remote user.
const WITHOUT_VISITORS: [&str; 7] =
    ["accounts", "fail2ban", "filterlog", "hostapd", "kernel", "netfilter", "systemd"];

/// A line with the places of a name.
struct Template {
    format: String,
    /// How the program changes the name.
    escapes: String,
    text: String,
    /// The text of the names that give the line of another event.
    unless: Option<String>,
}

impl Template {
    fn all() -> Vec<Template> {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/formats/visitor_lines.txt");
        let text = std::fs::read_to_string(path).unwrap();
        let mut all: Vec<Template> = Vec::new();

        for line in text.lines().filter(|line| !line.starts_with('#')) {
            if let Some(text) = line.strip_prefix("unless ") {
                all.last_mut().unwrap().unless = Some(text.to_owned());
                continue;
            }

            let [format, escapes, text] =
                Vec::from_iter(line.splitn(3, ' ').map(str::to_owned)).try_into().unwrap();
            all.push(Template { format, escapes, text, unless: None });
        }
        all
    }

    fn escape(&self, name: &str) -> String {
        self.escapes.split('+').fold(name.to_owned(), |name, escape| match escape {
            "raw" => name,
            "backslash" => name.replace('\\', r"\\").replace('"', r#"\""#),
            "csv" => name.replace('"', r#""""#),
            "cef" => name.replace('\\', r"\\").replace('=', r"\="),
            "xml" => name.replace('<', "&lt;").replace('>', "&gt;"),
            "word" => name.replace(' ', "+"),
            _ => {
                let removed =
                    escape.strip_prefix("no").unwrap_or_else(|| panic!("unknown escape {escape:?}"));
                name.replace(|c| removed.contains(c), "_")
            }
        })
    }

    fn with(&self, name: &str) -> String {
        self.text.replace(PLACE, &self.escape(name))
    }
}

/// The fields of a line, and its level unless that is unknown.
fn values(entry: &mut EntryScratch, line: &str) -> BTreeSet<(String, String)> {
    let mut word = String::new();
    LevelReader::new(None).of_entry(entry, line.as_bytes(), &[]).encode(&mut word);

    let mut values =
        BTreeSet::from_iter((!word.ends_with("unknown")).then(|| ("the level".to_owned(), word)));
    entry.visit_fields(line.as_bytes(), &[], &mut |mut field| {
        values.insert((field.name.to_owned(), String::from_utf8_lossy(field.value()).into_owned()));
        Flow::Continue
    });
    values
}

/// The samples and the templates, each with its format, and with other addresses.
fn forged_messages(templates: &[Template]) -> Vec<(&str, String)> {
    let samples = built_in()
        .iter()
        .flat_map(|format| format.sample_lines().filter_map(message_of).map(|text| (format.name(), text)));
    let all =
        samples.chain(templates.iter().map(|template| (template.format.as_str(), template.with("admin"))));

    all.filter(|(_, text)| !text.contains(char::is_control))
        .map(|(format, text)| (format, forged(&text)))
        .collect()
}

fn forged(text: &str) -> String {
    text.replace("192.0.2.7", "10.0.0.1").replace("198.51.100.1", "10.0.0.2")
}

/// The names that imitate the rest of a template, a whole message of any format, or the end of a related message.
fn imitations(template: &Template, messages: &[(&str, String)]) -> BTreeSet<String> {
    let (_, rest) = template.text.split_once(PLACE).unwrap();
    let mut names = BTreeSet::from([format!("admin{}", forged(rest).replace(PLACE, "admin"))]);

    for (format, message) in messages {
        let is_related =
            *format == template.format || message.split(' ').next() == template.text.split(' ').next();
        let ends = message.match_indices(' ').map(|(at, _)| &message[at..]).filter(|_| is_related);

        names.extend(ends.flat_map(|end| [format!("x{end}"), end.trim_start().to_owned()]));
        names.insert(message.clone());
    }

    names.retain(|name| template.unless.as_ref().is_none_or(|text| !name.contains(text)));
    names
}

#[test]
fn the_text_of_a_visitor_sets_no_other_field_and_no_level() {
    let templates = Template::all();
    let messages = forged_messages(&templates);
    let mut entry = EntryScratch::default();
    let mut faults: Vec<String> = Vec::new();

    for template in &templates {
        let (own, others): (BTreeSet<_>, BTreeSet<_>) = values(&mut entry, &template.with(HARMLESS))
            .into_iter()
            .partition(|(_, value)| value.contains(HARMLESS));
        let format = ("log_format".to_owned(), template.format.clone());
        assert!(others.contains(&format), "{}", template.text);

        // A question mark splits a path.
        let is_own =
            |field: &str| own.iter().any(|(own, _)| own == field || own == "path" && field == "query");
        let imitations = imitations(template, &messages);

        for name in PLAIN_NAMES.into_iter().chain(imitations.iter().map(String::as_str)) {
            let line = template.with(name);
            let found = values(&mut entry, &line);

            let is_whole =
                |user: &str| [name, &template.escape(name)].iter().any(|name| user.contains(name.trim()));
            let is_wrong =
                |(field, value): &&(String, String)| !is_own(field) || field == "user" && !is_whole(value);
            let wrong = Vec::from_iter(found.difference(&others).filter(is_wrong));
            let lost =
                Vec::from_iter(others.difference(&found).filter(|(field, _)| KEPT.contains(&field.as_str())));

            if !wrong.is_empty()
                || !found.contains(&format)
                || !lost.is_empty() && PLAIN_NAMES.contains(&name)
            {
                faults.push(format!("{}\n  gives {wrong:?} and loses {lost:?}\n  in {line}", template.text));
            }
        }
    }

    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

#[test]
fn each_format_is_tested_with_the_text_of_a_visitor() {
    let tested = BTreeSet::from_iter(Template::all().into_iter().map(|template| template.format));
    let programs = built_in().iter().filter(|format| !format.definition.fallback).map(|format| format.name());

    assert_eq!(Vec::from_iter(programs.filter(|name| !tested.contains(*name))), WITHOUT_VISITORS);
}

#[test]
fn pairs_outside_the_message_of_a_program_are_fields() {
    for line in [
        "2026-09-22 04:51:01,120 INFO shop: paid user=deploy status=200",
        "Sep 22 04:51:01 web-1 shop[71]: paid user=deploy status=200",
        r#"<38>1 2026-09-22T04:51:01Z gate cron 7 - [a@1 user="deploy" status="200"] Removed session 12."#,
        r#"{"user":"deploy","status":200,"log":"pam_unix(sshd:auth): check pass; user unknown"}"#,
        r#"date=2026-09-22 time=04:51:01 logid="0100032002" user="deploy" status=200"#,
        "CEF:0|Example|Gateway|1.0|7|Login|8|user=deploy status=200",
    ] {
        let found = values(&mut EntryScratch::default(), line);

        for (name, value) in [("user", "deploy"), ("status", "200")] {
            assert!(found.contains(&(name.to_owned(), value.to_owned())), "{name} in {line}");
        }
    }
}

#[test]
fn a_level_outside_the_text_of_a_visitor_counts() {
    for (line, level) in [
        (r#"shop ERROR handler [today] "GET / HTTP/1.1" 500 17"#, "?error"),
        ("pam_systemd(sshd:session): PAM error: no session for user 'warn'", "?error"),
        (
            "check_ntlm_password:  Authentication for user [a] -> [a] FAILED with error NT_STATUS_NO_SUCH_USER",
            "?error",
        ),
        (
            "2026-09-22 04:51:01 UTC [81] shop@orders ERROR:  could not connect to the publisher: \
             connection to server at \"db\" failed: FATAL:  the database system is starting up",
            "error",
        ),
        (
            "2026-09-22 04:51:01 UTC [81] FATAL:  could not connect to the primary server: FATAL:  no slot",
            "fatal",
        ),
    ] {
        assert!(
            values(&mut EntryScratch::default(), line).contains(&("the level".to_owned(), level.to_owned())),
            "{line}"
        );
    }
}

#[test]
fn uncaptured_text_keeps_its_other_pairs_but_gives_no_common_field() {
    let line = "611:M 22 Sep 2026 04:51:01.300 * closed id=7 user=admin client_ip=10.0.0.1 {\"status\":200}";
    let found = values(&mut EntryScratch::default(), line);

    assert_eq!(Vec::from_iter(found.iter().map(|(name, _)| name)), ["id", "log_format", "role", "the level"]);
}
