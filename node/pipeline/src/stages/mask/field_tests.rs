//! Tests of the setting `fields`.

use std::cell::RefCell;

use grapevine_logql::formats::{Event, Formats, built_in};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::collection::vec;
use proptest::prelude::Strategy;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};

use super::tests::{check, masked};
use super::{Fields, Masker};

const STAGES: &str = "[mask: {fields: [password, authorization, cookie, card.pin]}]";

/// `§` is a secret without spaces, and `¶` is one that may have them.
const FORMS: &[&str] = &[
    "a=1 password=§ user=kim",
    "login (password=§) failed, password=§, user=kim",
    "a=1,password=§,b=2|password=§|c=3 -password=§ --password=§ x",
    "5\" disk, it's password=\"¶\" user=kim",
    "a='x \"y' password='¶' user=kim",
    "INF \x1b[36mpassword=\x1b[0m§ \x1b[36muser=\x1b[0mkim",
    "INFO\x1b[36mpassword\x1b[0m=\x1b[1m§\x1b[0m user=kim",
    "#033[36mpassword#033[0m=\"¶\" user=kim",
    "GET /?user%5Bpassword%5D=§%20%26§&user[password][]=§&page=2 HTTP/1.1",
    "password=§&page=2",
    "PUT /in?user=kim;password=§ HTTP/1.1 (type: \"text/plain;charset=utf8\")",
    "fetching https://example.com/in;password=§;page=2 failed",
    "Data Source = /a.db;Password=¶;Version=3",
    "java -Dpassword=§ -jar a.jar",
    "headers['Authorization'] = '¶'; n = 1",
    "array(2) {\n  [\"password\"]=>\n  string(9) \"¶\"\n  [\"n\"]=>\n  int(1)\n}",
    r#"{"card":[{"n":{},"pin":"¶"}],"pin":"1","pass\u0077ord" : ["¶"],"u":"\/\u00e9"}"#,
    r#"{"user":"kim","password":"¶"#,
    "{authorization=Basic §==, host=a} {a=1, password=¶} status=401",
    "{Authorization=[Basic §], Host=[a]} User(password=¶, id=1)",
    "{b'authorization': b'¶', b'host': b'a'} password=b'¶' n=1",
    r#"{:password=>"¶", "password" => "¶", password: "¶", :password=>§, :user=>"kim"}"#,
    "map[Accept:[*/*] Authorization:[Basic §] Host:[a]] status=401",
    "{User:kim Password:¶ Host:a} map[password:¶] status=401",
    "Server=db;Password=¶;User Id=kim",
    "Password=¶;User Id=kim",
    "curl -H 'Authorization: ¶' example.com",
    "Authorization: ¶\r\nHost: a",
    "CEF:0|a|b|1|2|c|3|password=¶ src=10.0.0.1",
];

/// A function that masks these fields. It is built once, because that is slow.
fn masker(names: &[&str]) -> impl Fn(&str) -> String + use<> {
    let names = Vec::from_iter(names.iter().map(|name| name.to_string()));
    let masker = RefCell::new(Masker {
        patterns: Vec::new(),
        expressions: Vec::new(),
        fields: Some(Fields::new(&names).unwrap()),
        replacement: "MASKED".to_owned(),
        has_overflowed: false,
    });

    move |text| masker.borrow_mut().mask(None, text).unwrap_or_else(|| text.to_owned())
}

fn for_all<S: Strategy>(inputs: S, test: impl Fn(S::Value)) {
    let config = Config { cases: 3000, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));

    let result = runner.run(&inputs, |input| {
        test(input);
        Ok(())
    });
    result.unwrap();
}

fn encode(text: String, encoding: &u8) -> String {
    let string = json!(text).to_string();
    let nginx = |c: char| match c {
        '"' | '\\' | ..' ' => format!("\\x{:02X}", c as u8),
        _ => c.to_string(),
    };

    match encoding {
        0 => format!(r#"{{"body":{string},"z":"\/"}}"#),
        1 => format!("msg={string} z=1"),
        2 => format!(r#"{{"truncated":{}"#, &string[..string.len() - 1]),
        3 => format!(r#""POST /" 200 "{}" 5"#, String::from_iter(text.chars().map(nginx))),
        _ => format!("/in?next={}&z=1", utf8_percent_encode(&text, NON_ALPHANUMERIC)),
    }
}

#[test]
fn only_the_value_changes_in_every_form_and_encoding() {
    let mask = masker(&["password", "authorization", "card.pin"]);

    for_all(
        (select(FORMS), "S[a-z0-9é😀!*+/$,;)}]{0,6}S", vec(0..5_u8, 0..4)),
        |(form, secret, encodings)| {
            let line = form.replace('¶', "§ §").replace('§', &secret);
            let values = ["[Basic §]", "Basic §==", "§%20%26§", "§", "¶"];
            let expected = values.iter().fold(form.to_owned(), |text, value| text.replace(value, "MASKED"));

            assert_eq!(mask(&encodings.iter().fold(line, encode)), encodings.iter().fold(expected, encode));
        },
    );
}

#[test]
fn a_json_string_can_have_any_secret_and_neighbor() {
    let mask = masker(&["password"]);
    let noise = r#"[ "'\\,:{}\[\]&=%é\nnx2]{1,8}"#;

    for_all((noise, noise, vec(0..5_u8, 0..4)), |(secret, other, encodings)| {
        let line = |secret: &str| {
            encodings.iter().fold(json!({"a": other, "password": secret, "z": other}).to_string(), encode)
        };

        assert_eq!(mask(&line(&secret)), line("MASKED"));
    });
}

#[test]
fn arbitrary_text_never_affects_the_json_around_it() {
    let mask = masker(&["p"]);

    for_all(r#"(p=|p:|"p":|%22|%C3|\\x22|\\u00e9|\x1b\[0m|Basic |[ "'\\,;>(){}\[\]&=é\nb]){0,16}"#, |text| {
        let out = mask(&json!({"a": text, "p": 1, "z": "kept"}).to_string());
        let out: Value = serde_json::from_str(&out).unwrap();

        assert_eq!((&out["p"], &out["z"]), (&json!("MASKED"), &json!("kept")));
    });
}

#[test]
fn a_go_literal_is_masked_with_its_type() {
    let mask = masker(&["authorization"]);
    let line = |value: &str| format!(r#"http.Header{{"Authorization":{value}, "Host":[]string{{"a"}}}}"#);

    for value in [
        r#"[]string{"Basic a", "}"}"#,
        "[2]uint8{0x1, 0x2}",
        r#"[]interface {}{"a b"}"#,
        r#"map[string]interface {}{"a":"b"}"#,
    ] {
        assert_eq!(mask(&line(value)), line(r#""MASKED""#));
    }
}

#[test]
fn a_value_ends_by_its_enclosing_syntax() {
    check(
        STAGES,
        &[
            r"{\x22password\x22:\x22«a b»\x22,\x22h\x22:\x22Cookie: «a»\x22,\x22user\x22:\x22kim\x22}",
            r#"password=\"«a b»\" user=kim"#,
            r#"body="{"password":"«a b»"}" n=1"#,
            r#"curl -d '{"password":"«a\"b\"c»"}' b'{"password":"«a\\"b»","n":1}'"#,
            r#""password": "«a»" {"user":"kim"}"#,
            r#"a=-"b password="«, c»" n=1"#,
            r#""GET /?password=" 200 "-" password= user=kim"#,
            "password=«a)b]c,d;e&f» password=«[a» password=«cn=a,ou=b» user=kim",
            "authorization=«Bearer abc» user=kim",
            r#"{cookie=«a=1; b=2», authorization=«Digest username="a", response="b"», host=a}"#,
            r#"Login { password: «Some("a, b: c")», id: 1 } [Cookie:"«a»", Host:"b"]"#,
            "Driver=x;Password=«{a;b=c}»;Password='«it''s»';Password=«YQ==»;Uid=kim",
            "Array ( [password] => «a b» ) password=«[masked]» card_pin=«1»",
            "?q=%7B%22password%22%3A+%22«a+b»%22%7D&r={%22password%22:%22«a»%22}",
        ],
    );
    check("[mask: {fields: card, patterns: card_number}]", &["card=«4111 1111 1111 1111» n=1"]);
    assert_eq!(masked(STAGES, r#"{"a":"{\"password\":1}"}"#), r#"{"a":"{\"password\":\"[masked]\"}"}"#);
}

#[test]
fn the_fields_of_log_formats_are_masked_in_place() {
    check(
        "[mask: {fields: [user, client_ip, path]}]",
        &[
            "Jan  5 10:00:00 web sshd[1]: Failed password for «web» from «192.0.2.1» port 22 ssh2",
            r#"{"log":"Invalid user «jos\u00e9\/x» from «192.0.2.1»"}"#,
            "The audit log was cleared.#012Subject:#012#011Account Name:#011«admin»#012#011Domain Name:#011EXAMPLE",
            r#"proxy [today] "GET «/a/b»?c=1 HTTP/1.1" 200 5"#,
        ],
    );
}

#[test]
fn a_search_finds_no_masked_field_in_the_samples_of_the_formats() {
    for name in ["user", "client_ip", "dest_ip", "host", "msg"] {
        let mask = masker(&[name]);
        let values = |line: &str| {
            let mut event = Event::default();
            Formats::default().read(line.as_bytes(), &mut event);
            Vec::from_iter(event.fields().filter(|field| field.0 == name).map(|field| field.1.into_owned()))
        };

        for line in built_in().iter().flat_map(|format| format.sample_lines()) {
            let out = mask(line);
            let is_json = |text: &str| serde_json::from_str::<Value>(text).is_ok();

            for value in values(line).iter().filter(|value| !value.is_empty()) {
                assert!(!values(&out).contains(value), "{name}: {out}");
                assert!(out.matches(value).count() < line.matches(value).count().max(1), "{name}: {out}");
            }
            assert_eq!(is_json(&out), is_json(line), "{out}");
        }
    }
}

/// With quadratic time, each of these would take minutes.
#[test]
fn long_repetitions_do_not_hide_a_later_field() {
    let mask = masker(&["p"]);

    for unit in
        ["p=[a ", "p=a ", "\\", " '", "\\\"", "{\"a\":", "[", " ", ":", "%25", "\x1b[", "p=('a ", "a;"]
    {
        let out = mask(&format!("p=a{}\n p=SECRET", unit.repeat(200_000 / unit.len())));
        assert!(!out.contains("SECRET"), "{unit}");
    }
    assert_eq!(mask(&format!("p%{}3DSECRET", "25".repeat(100))), "MASKED");
}
