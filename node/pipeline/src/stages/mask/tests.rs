//! Tests of the `mask` stage.

use std::sync::Arc;

use bytes::Bytes;
use grapevine_logql::lines;
use proptest::prelude::{Strategy, any, proptest};
use proptest::sample::select;
use serde_json::{Value, json};

use super::MATCHES_MAX;
use crate::entry::Entry;
use crate::labels::Labels;
use crate::stages::{Now, Pipeline};
use crate::yaml::{Problem, Remarks, read};

const ALL: &str = "[mask: {patterns: [card_number, email, bearer_token]}]";

fn build(stages: &str) -> Result<Pipeline, Problem> {
    Pipeline::read(Some(&read(stages).unwrap()), &Remarks::default())
}

fn process(stages: &str, entry: Entry, now: &Now<'_>) -> Entry {
    let mut out = None;
    build(stages).unwrap().process(entry, now, &mut |entry| out = Some(entry));
    out.unwrap()
}

fn line(text: impl AsRef<[u8]>) -> Entry {
    Entry { line: Bytes::copy_from_slice(text.as_ref()), ..Entry::default() }
}

pub(super) fn masked(stages: &str, text: &str) -> String {
    String::from_utf8(process(stages, line(text), &Now::silent(0)).line.to_vec()).unwrap()
}

/// Each case marks the parts that must be masked with `«` and `»`.
pub(super) fn check(stages: &str, cases: &[&str]) {
    for case in cases {
        let parts = case.split(['«', '»']).enumerate();
        let expected: String = parts.map(|(at, part)| if at % 2 == 1 { "[masked]" } else { part }).collect();
        assert_eq!(masked(stages, &case.replace(['«', '»'], "")), expected);
    }
}

#[test]
fn card_numbers_are_masked_in_their_usual_forms() {
    check(
        ALL,
        &[
            "«4111111111111111»",
            "paid with «4111 1111 1111 1111» 12 25.",
            "card=«5500-0055-5555-5559» amex=«3782 822463 10005» diners=«30569309025904»",
            "2024 «2223003122003222»,«6200000000000005»",
            r"a\n«4111111111111111»\n b\\t«4111111111111111» \u003e«4111111111111111»",
            "?pan%3D«4111%201111%201111%201111»%26 LIKE '%«4111111111111111»%'",
            "\x1b[1;31m«4111111111111111»\x1b[0m %B«4111111111111111»^",
        ],
    );
}

#[test]
fn timestamps_and_ids_are_not_card_numbers() {
    check(
        ALL,
        &[
            "4111111111111112 4111 1111-1111 1111 41111111111111110000",
            "trace=ab4111111111111111 span=4111111111111111cd 0.4111111111111111 4111111111111111.5",
            "41111111-1111-1111-1111-111111111111",
        ],
    );
    // A tenth of each series passes the Luhn check.
    for first in [1_700_000_000_000_u64, 1_700_000_000_000_000, 1_700_000_000_000_000_000, 20_240_101_120_000]
    {
        let times: Vec<String> = (first..first + 100).map(|time| time.to_string()).collect();
        check(ALL, &[&times.join(" ")]);
    }
}

#[test]
fn email_addresses_are_masked_and_similar_names_are_not() {
    check(
        ALL,
        &[
            "to=<«ada.l+x@mail.example.co.uk»>, «jörg@müller.example».",
            r"\n«ada@example.com» \u003c«ada@example.com»\u003e «a\u002Bb@example.com»",
            "GET /?user=«ada%40example.com»&x=1 /avatars/«ada@example.com.png»",
            "user@1000.service logo@2x.png left-pad@1.3.0 root@host @example.com sshd@0-10.0.0.1.service",
        ],
    );
}

#[test]
fn bearer_tokens_are_masked_and_prose_is_not() {
    check(
        ALL,
        &[
            "Authorization: Bearer «secret» next",
            r#"{"authorization":["bearer «a1\/b+c==»"]}"#,
            "got Bearer «mF_9.B5f-4.1JqM», auth=Bearer%20«1|abcDEF»",
            "Bearer Bearer «a1b2», invalid bearer token: «a1b2»",
            "cookie=«eyJhbGciOiJub25lIn0.eyJhIjoxfQ.c2ln»;",
            r#"bearer token expired; Bearer authentication failed. Bearer realm="api""#,
        ],
    );
}

#[test]
fn an_expression_masks_its_groups_or_else_its_match() {
    let stages = r#"[mask: {expressions: ['password=("[^"]*"|\S+)', 'DE\d{4}', 'x*']}]"#;
    check(stages, &[r#"password=«abc» iban=«DE1234» password="«a b»" ok"#]);
    let binary = process(stages, line(b"password=a\xFFb \xFE"), &Now::silent(0));
    assert_eq!(binary.line, "password=[masked] \u{FFFD}");
    assert_eq!(process(stages, line(b"\xFE"), &Now::silent(0)).line, &b"\xFE"[..]);
}

#[test]
fn a_json_number_becomes_a_string() {
    assert_eq!(masked(ALL, r#"{"a":[4111111111111111,1]}"#), r#"{"a":["[masked]",1]}"#);
}

#[test]
fn labels_metadata_and_extracted_values_are_masked_unless_the_scope_excludes_them() {
    let run = |scope: &str| {
        let stages = format!(
            "[regex: {{expression: '(?P<who>.+)'}}, mask: {{patterns: email, expressions: 'pin=(.+)', scope: [{scope}]}}, \
             labels: {{who: , copy: user}}]"
        );
        let labels = Arc::new(Labels::from([("user".to_owned(), "a@b.de".to_owned())]));
        let metadata =
            [("to", "c@d.de"), ("pin", "12"), ("e@f.de", "1")].map(|(n, v)| (n.into(), v.into())).into();
        let entry = process(&stages, Entry { labels, metadata, ..line("g@h.de") }, &Now::silent(0));
        let pairs = entry.labels.iter().chain(entry.metadata.iter().map(|(name, value)| (name, value)));
        let pairs: String = pairs.map(|(name, value)| format!("{name}={value} ")).collect();
        (pairs + std::str::from_utf8(&entry.line).unwrap()).replace("[masked]", "#")
    };
    assert_eq!(run(""), "copy=# user=# who=# to=# pin=# #_2=1 #");
    assert_eq!(run("line"), "copy=a@b.de user=a@b.de who=# to=c@d.de pin=12 e@f.de=1 #");
    assert_eq!(run("labels, metadata"), "copy=# user=# who=# to=# pin=# #_2=1 g@h.de");
}

#[test]
fn a_line_with_too_many_matches_is_masked_as_a_whole_and_reported() {
    let now = Now::silent(0);
    assert_eq!(process(ALL, line("a@b.de ".repeat(MATCHES_MAX + 2)), &now).line, "[masked]");
    let long = format!("[mask: {{expressions: '.+', replacement: {}}}]", "x".repeat(64));
    assert_eq!(process(&long, line("a\"".repeat(100_000)), &now).line.len(), 64);
    assert_eq!(now.take_losses().values().sum::<u64>(), 2);
}

/// With quadratic time, each of these would take minutes.
#[test]
fn long_runs_of_near_matches_are_left_unchanged() {
    for unit in ["1", "4111 ", "a@", "a.", "\\", "%", "eyJ", "bearer ", "1;"] {
        let text = format!("x@{}@", unit.repeat(200_000 / unit.len()));
        assert!(masked(ALL, &text) == text, "{unit}");
    }
}

#[test]
fn a_stage_that_would_not_mask_what_was_meant_is_an_error() {
    for (config, expected) in [
        ("{}", "needs `patterns`"),
        ("{patterns: [cards]}", "unknown pattern `cards`"),
        ("{patterns: email, expression: x}", "did you mean `expressions`"),
        ("{expressions: '('}", "("),
        ("{patterns: email, replacement: 'a b'}", "invalid `replacement`"),
        ("{patterns: email, scope: [lines]}", "invalid `scope`"),
    ] {
        let error = build(&format!("[mask: {config}]")).unwrap_err().message;
        assert!(error.contains(expected), "{config}: {error}");
    }
}

/// A Visa number with a valid check digit, written with a separator.
fn card() -> impl Strategy<Value = String> {
    ("4[0-9]{14}", select(&["", " ", "-"][..])).prop_map(|(digits, separator)| {
        let doubled = |digit: u8| [0, 2, 4, 6, 8, 1, 3, 5, 7, 9][usize::from(digit)];
        let values = digits.bytes().map(|byte| byte - b'0').enumerate();
        let sum: u8 = values.map(|(at, digit)| if at % 2 == 0 { doubled(digit) } else { digit }).sum();
        let number = format!("{digits}{}", (10 - sum % 10) % 10);
        [0, 4, 8, 12].map(|at| &number[at..at + 4]).join(separator)
    })
}

const NOISE: &str = r#"[a-z "\\\n\t\x01=:,{}é😀]{0,12}"#;

proptest! {
    #[test]
    fn secrets_are_removed_and_json_and_logfmt_keep_their_other_fields(
        (card, email, token) in (card(), "[A-Z]{6}@[A-Z]{5}\\.org", "[A-Z0-9]{20}"),
        (before, after, gap) in (NOISE, NOISE, "[ \n\t\"<\x01]"),
    ) {
        let text = format!("{before}{gap}{card}{gap}{email}{gap}Bearer {token}{gap}{after}");
        let expected = format!("{before}{gap}[masked]{gap}[masked]{gap}Bearer [masked]{gap}{after}");
        let out = masked(ALL, &json!({"a": before, "m": text, "z": after}).to_string());
        assert_eq!(serde_json::from_str::<Value>(&out).unwrap(), json!({"a": before, "m": expected, "z": after}));

        let parse = |line: &str| {
            let mut pairs = Vec::new();
            lines::logfmt(line.as_bytes(), &mut |key, value| pairs.push((key.to_vec(), value.to_vec())));
            pairs
        };
        let logfmt = |text: &str, to: &str| format!("a={} m={} to={to} z=1", json!(before), json!(text));
        let pairs = parse(&masked(ALL, &logfmt(&text, &email)));
        assert_eq!((pairs.len(), &pairs), (4, &parse(&logfmt(&expected, "[masked]"))));
    }

    #[test]
    fn json_stays_valid_whatever_an_expression_matches(
        (a, b, number) in (NOISE, NOISE, any::<f64>()),
        (skipped, taken) in (0..60_usize, 1..30_usize),
    ) {
        let text = json!({"a": a, "n": [number, true, null], "b": b}).to_string().replace('😀', r"\ud83d\ude00");
        let out = masked(&format!("[mask: {{expressions: '^.{{{skipped}}}(.{{1,{taken}}})'}}]"), &text);
        assert!(serde_json::from_str::<Value>(&out).is_ok(), "{text} became {out}");
    }

    #[test]
    fn arbitrary_text_around_an_address_never_lets_it_through(
        (before, after) in (r#"([\\u%@."é😀 0-9a-f]|bearer |\\ud83d){0,20}"#, r#"[\\u%@."é😀 0-9a-f]{0,20}"#),
    ) {
        let out = masked(ALL, &format!("{before} ZZZ@YY.org {after}"));
        assert!(!out.contains(['Z', 'Y']), "{out}");
    }
}

#[test]
fn fields_are_selected_by_name_at_any_depth() {
    check(
        "[mask: {fields: [password, x-api-key]}]",
        &[
            r#"{"a":[{"Password": "«one \" two»"}],"password_hint":"cat","old_password":"kept"}"#,
            r#"{"body":"{\"password\":\"«a b»\",\"user\":\"kim\"}","password":["«a»","«b»"]}"#,
            r#"{"url":"/in?password=«x»&n=1","dump":"X-Api-Key: «a b»\r\nHost: h"}"#,
            r#"password="«a b»" db.password=«c» msg="bad password=«d»" {'x_api_key': '«e f»'}"#,
        ],
    );
}

#[test]
fn an_expression_covers_a_whole_value_and_no_later_field() {
    let stages = r#"[mask: {expressions: ['password=(\S+)', '"pin":"([^"]*)"']}]"#;
    check(
        stages,
        &[
            r#"{"url":"/r?password=«Zq»","status":500,"next":"password=«b»","user":"kim"}"#,
            r#"{"body":"{\"url\":\"password=«Zq»\",\"pin\":\"«1»\",\"n\":1}","pin":"«a\"b»"}"#,
            r#"password="«a b c»" user=kim"#,
        ],
    );
    let metadata =
        ["password", "user.pin", "note"].map(|name| (name.to_owned(), "a \"b\" c".to_owned())).into();
    let masked = process(stages, Entry { metadata, ..line("") }, &Now::silent(0)).metadata;
    assert_eq!(
        Vec::from_iter(masked.iter().map(|(_, value)| value.as_str())),
        ["[masked]", "[masked]", "a \"b\" c"]
    );
}

#[test]
fn patterns_know_the_encodings_of_web_logs_and_scripts_without_spaces() {
    check(
        ALL,
        &[
            "card=«4111+1111+1111+1111»&n=1",
            r"{\x22card\x22:\x22«4111111111111111»\x22}",
            "用户«mei@example.com»登录失败",
            "«ken@example.jp»さん",
        ],
    );
}
