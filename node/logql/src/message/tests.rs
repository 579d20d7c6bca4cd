//! Tests messages and templates.

use proptest::prelude::proptest;

use super::{ANY_WORD, Template, is_word, tokens, write};
use crate::formats::{Event, Formats};

fn message(line: &[u8], field: Option<&str>) -> String {
    let formats = Formats::default();
    let mut event = Event::default();
    let is_recognized = event.recognize(&formats, line, &[]);
    if is_recognized && event.changes_fields(&formats) {
        event.read_fields(&formats);
    }

    let mut out = "stale".to_owned();
    write(line, field.map(str::as_bytes), is_recognized.then_some((&event, &formats)), &mut out);
    out
}

#[test]
fn a_message_keeps_the_meaning_and_loses_the_header_and_the_names() {
    for (line, expected) in [
        ("", "<_>"),
        ("Dec  9 23:59:01 db-1 kernel: [    5.1] read  /a/b failed\r\n", "read <_> failed"),
        ("2027-01-10 00:00:02,500 ERROR read deadbeef, 2, 3 failed\n\tat Main.run", "read <_> failed"),
        (
            "worker 7 exited with status 137 after an I/O error",
            "worker <_> exited with status 137 after an I/O error",
        ),
        ("lease for aa:0b:cc:dd:01:ff at nas.example.org", "lease for <_> at <_>"),
        (
            "Failed password for root from 192.0.2.7 port 40112 ssh2",
            "Failed password for <_> from <_> port <_>",
        ),
        (
            r#"192.0.2.7 - ann [10/Jan/2027:00:00:02 +0000] "GET /a HTTP/1.1" 502 166 "-" "Firefox""#,
            "HTTP 502 GET",
        ),
        (
            "[UFW BLOCK] IN=eth0 OUT= SRC=192.0.2.7 DST=192.0.2.1 LEN=40 PROTO=TCP SPT=1 DPT=22",
            "netfilter block TCP",
        ),
        (
            "2027-01-10 00:00:02.120 UTC [77] LOG:  received fast shutdown request",
            "received fast shutdown request",
        ),
        (r#"{"user":"ann, b:c","cart":{"items":3}}"#, "user=<_> cart=<_> items=<_>"),
        (r#"user="ann b" has paid total=3"#, "user=<_> has paid total=<_>"),
    ] {
        assert_eq!(message(line.as_bytes(), None), expected, "{line}");
    }
}

#[test]
fn only_a_structured_line_has_its_message_in_a_field() {
    for line in [
        r#"{"user":"ann","msg":"sold 3"}"#,
        r#"user=ann msg="sold 3""#,
        r#"2027/01/10 00:00:02 a=b msg="sold 3""#,
    ] {
        assert_eq!(message(line.as_bytes(), Some("sold 3")), "sold <_>", "{line}");
    }
    assert_eq!(message(b"cannot save error=full", Some("full")), "cannot save error=full");
}

#[test]
fn only_the_wildcard_of_a_family_matches_other_words() {
    for (template, message, expected) in [
        ("user <*> left", "user zoë left", true),
        ("user <*> left", "user <_> left", true),
        ("user <*> left", "user ann b left", false),
        ("user <*>", "user ann left", false),
        ("user <*>", "user :", false),
        ("user <_> left", "user ann left", false),
    ] {
        assert_eq!(Template::new(template).matches(message), expected, "{template}, {message}");
    }
}

proptest! {
    #[test]
    fn any_line_has_a_printable_message_that_its_templates_match(
        text in r#"(Invalid user |\{"|a=)?([\x00-\x7f]|é|😀{30}|\[ |x{90}|Dec|<\*>|<_>|":){0,30}( from 192\.0\.2\.7)?"#,
    ) {
        let line = Vec::from_iter(text.bytes().map(|byte| if byte == b'~' { 0xff } else { byte }));
        let message = message(&line, None);
        let family = String::from_iter(tokens(&message).map(|token| if is_word(token) { ANY_WORD } else { token }));

        assert!(!message.contains(ANY_WORD) && !message.contains(char::is_control), "{message:?}");
        assert!(Template::new(&message).matches(&message) && Template::new(&family).matches(&message));
    }
}
