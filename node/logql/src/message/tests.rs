//! Tests messages and templates.

use proptest::prelude::proptest;

use super::{ANY_WORD, Definition, Template, cause, is_frame, is_word, restates, tokens};
use crate::stage::entry::EntryScratch;

const POSTGRESQL: &str = "2027-01-10 00:00:02.120 UTC [77] LOG:  ";
const APACHE: &str = "[Mon Jan 04 10:00:00.120000 2027] [core:error] [pid 81:tid 82] ";
const LOGGER: &str = "2027-01-10 00:00:02,120 ERROR ";

fn message(line: &[u8]) -> String {
    let mut out = "stale".to_owned();
    EntryScratch::default().read_message(line, &[], &mut out);
    out
}

fn message_without_causes(line: &[u8]) -> String {
    let mut out = String::new();
    EntryScratch::default().read_earlier_message(Definition::WithoutCauses, line, &[], &mut out);
    out
}

/// Checks the message of a line, and that a saved search for its message of release 0.5.0 does not exclude it.
#[track_caller]
fn check(line: &str, expected: &str, without_causes: &str) {
    assert_eq!(
        [message(line.as_bytes()), message_without_causes(line.as_bytes())],
        [expected, without_causes],
        "{line}"
    );
    assert_ne!(Template::new(without_causes).selects(expected), Some(false), "{line}");
}

/// The message of a line. It checks that the saved searches of each release keep the line.
#[track_caller]
fn compatible_message(line: &str) -> String {
    let current: String = message(line.as_bytes());
    let mut earlier = String::new();

    for definition in [Definition::WithContext, Definition::WithoutExceptions, Definition::WithoutCauses] {
        EntryScratch::default().read_earlier_message(definition, line.as_bytes(), &[], &mut earlier);
        assert_ne!(Template::new(&earlier).selects(&current), Some(false), "{earlier}, {current}");
    }
    current
}

/// Checks the messages of a logger's texts. An empty one stands for the text itself.
#[track_caller]
fn check_logged(cases: &[(&str, &str)]) {
    let actual = cases.iter().map(|(text, _)| compatible_message(&format!("{LOGGER}{text}")));
    let expected = cases.iter().map(|(text, message)| *if message.is_empty() { text } else { message });

    assert_eq!(Vec::from_iter(actual.zip(expected).filter(|(actual, expected)| actual != expected)), []);
}

#[test]
fn an_error_code_stays_but_an_id_or_an_amount_does_not() {
    check_logged(&[
        ("the query failed: ORA-00942", ""),
        ("java.sql.SQLException: ORA-01653: unable to extend", ""),
        ("ORA-00942", ""),
        ("read returned error -110", ""),
        ("Logon Error: 18456, State: 14", "Logon Error: 18456, State: <_>"),
        ("install ended with error code 0x80070005.", ""),
        ("SQLSTATE[42P01] in job 7", "SQLSTATE[42P01] in job <_>"),
        ("order ORD-10442 failed", "order <_> failed"),
        ("cannot ship order: ORD-10442", "cannot ship order: <_>"),
        ("OrderException: ORD-10442", "OrderException: <_>"),
        ("KeyError: 4711", "KeyError: <_>"),
        ("sync error: 17 files are left", "sync error: <_> files are left"),
        ("wrong verification code 48213", "wrong verification code <_>"),
    ]);
    assert_eq!(compatible_message(r#"msg="no rows" err=ORA-00942"#), "no rows: ORA-00942");

    let template = Template::new("job <*> failed: <_>");
    assert!(template.ignores_codes_of("job sync failed: ORA-00942"));
    assert!(!template.ignores_codes_of("job sync failed: <_>"));
}

#[test]
fn a_quoted_value_is_a_placeholder_but_a_name_in_the_program_is_not() {
    check_logged(&[
        (
            "Duplicate entry 'oat milk' for key 'products.slug'",
            "Duplicate entry '<_>' for key 'products.slug'",
        ),
        (r#"no login for user name "o'neil" (unknown)"#, r#"no login for user name "<_>" (unknown)"#),
        ("no grant for user 'ann'@'localhost'", "no grant for user '<_>'<_>'localhost'"),
        (
            r#"invalid input syntax for type integer: "abc""#,
            r#"invalid input syntax for type integer: "<_>""#,
        ),
        (r#"For input string: """#, r#"For input string: "<_>""#),
        ("Unknown column 'total' in 'field list'", ""),
        ("NameError: name 'total' is not defined", ""),
        ("KeyError: 'currency'", ""),
        ("no handler for 'refund'", ""),
        ("Login failed for 'ann'", "Login failed for '<_>'"),
        (r#"cannot read input: "the disk is full""#, ""),
    ]);
}

#[test]
fn trailing_context_is_left_out_except_for_its_cause() {
    let laravel = |context: &str| {
        format!(
            "no total {{{context}\"exception\":\"[object] (ErrorException(code: 0): no total at /srv/a.php:31)\n\
             [stacktrace]\n#0 {{main}}\n\"}} "
        )
    };

    check_logged(&[
        (&laravel(""), "no total"),
        (&laravel(r#""userId":7,"#), "no total"),
        (r#"not paid {"cart":"a","error":"card 7 declined"} []"#, "not paid: card <_> declined"),
        ("not paid [] []", "not paid"),
        ("not paid state=open user=ann request_id=a", "not paid state=open"),
        ("too many connections (SQL: select * from `carts`)", "too many connections"),
        ("too many connections (Connection: mysql, SQL: select 1)", "too many connections"),
        (r#"the bank answered: {"state":"closed"}"#, ""),
        (r#"sending {"a":"b"} timed out"#, ""),
        ("invalid SQL: no table", ""),
        (r#"audit {"door":"open"}"#, ""),
    ]);
}

#[test]
fn a_message_without_a_word_continues_on_the_next_line() {
    let tag = "[3f0c9a2e-11d4-4c5b-9a7e-0b1c2d3e4f51]";
    let rails = format!(
        "F, [2027-01-10T00:00:02.120003 #711] FATAL -- : {tag}   \n{tag} Shop::Gone (no cart):\n{tag} a.rb:3:in `load'"
    );

    assert_eq!(compatible_message(&rails), "Shop::Gone (no cart):");
    assert_eq!(
        compatible_message("/app/a.js:3\n  throw error;\n  ^\n\nError: no port\n    at load (/app/a.js:3:9)"),
        "Error: no port"
    );
    check_logged(&[("=====\n\nthe disk is full\nretrying", "the disk is full"), ("17\n18", "<_>")]);
}

#[test]
fn the_lines_of_a_stack_trace_have_one_message_behind_any_header() {
    let frames = [
        "Traceback (most recent call last):",
        r#"  File "/srv/shop/wsgi.py", line 7, in <module>"#,
        "    self.load_middleware()",
        "    for path in settings.MIDDLEWARE:",
        "    total = price / count",
        r#"    raise ValueError("the cart is empty")"#,
        "    ~~~~^^^",
        "\tat app//java.lang.Thread.run(Thread.java:750)",
        "\t... 12 more",
        "    at async load (/app/a.js:7:9)",
        "#0 /srv/index.php(55): handle()",
        "\tfrom a.rb:6:in `<main>'",
        "\t/opt/jobs/jobs.go:12 +0x1d",
    ];
    let errors = [
        "ImportError: No module named carts",
        "    the disk is full",
        "    connect() failed (timeout)",
        "    import failed",
        "    port = 5432",
        "    Reason: timeout(5)",
        "  at least one backend is down",
        "at 10:30:00",
        "at db.example.org(5432): connection refused",
        r#"File "/srv/a.csv", line 7: no header"#,
        "java.lang.NullPointerException\tat a.B.c(B.java:7)",
        "a.rb:3:in `load': no key 'a'",
        "Traceback (most recent call last):\n  File \"a.py\", line 1\nOSError: full",
    ];
    let apache = format!("{APACHE}[remote 192.0.2.7:4100] ");
    let mut wrong: Vec<String> = Vec::new();

    for header in
        ["", &apache, LOGGER, "Jan  4 10:00:00 web-1 shop[7]: ", &format!("{LOGGER}shop.api [req-7] ")]
    {
        let lines =
            frames.iter().chain(&errors).map(|text| (format!("{header}{text}"), frames.contains(text)));
        wrong.extend(
            lines.filter(|(line, frame)| is_frame(&compatible_message(line)) != *frame).map(|case| case.0),
        );
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn a_message_of_apache_has_no_process_and_no_client() {
    for (text, expected) in [
        ("[client 192.0.2.7:4100] AH00126: Invalid URI", "AH00126: Invalid URI"),
        ("AH00161: server reached its limit", "AH00161: server reached its limit"),
        ("(32)Broken pipe: [client ::1:4100] AH01102: no status", "(<_>)Broken pipe: AH01102: no status"),
        (
            r"[client ::1:4100] PHP Fatal error:  Uncaught A: b in /a.php:1\nStack trace:\n#0 {main}",
            "PHP Fatal error: Uncaught A: b in <_>",
        ),
    ] {
        assert_eq!(compatible_message(&format!("{APACHE}{text}")), expected);
    }
}

#[test]
fn an_exception_has_one_cause_after_any_phrase() {
    let exception = format!("java.lang.OutOfMemoryError: {}", "no thread ".repeat(30));
    let [short, long] = [1, 40].map(|words| {
        compatible_message(&format!("{LOGGER}{}\n{exception}\n\tat a.B.c(B.java:7)", "task ".repeat(words)))
    });

    assert_eq!(cause(&short), cause(&long));
    assert!(cause(&short).is_some_and(|cause| exception.starts_with(cause)));
    assert_eq!(cause("failed: Shop::Gone (no cart):"), Some("Shop::Gone (no cart):"));

    for message in ["job failed: timeout", "Error: timeout", "job failed: java.lang.NullPointerException"] {
        assert_eq!(cause(message), None, "{message}");
    }
}

#[test]
fn a_failed_start_restates_the_failure_of_its_unit() {
    let [start, result] = ["Failed to start a.service - A.", "a.service: Failed with result 'exit-code'."]
        .map(compatible_message);

    assert!(restates(&start, &result));
    assert!(!restates(&result, &start) && !restates(&start, "the disk is full"));
}

#[test]
fn the_cause_of_a_structured_error_follows_its_message() {
    for line in [
        r#"{"level":50,"err":{"type":"Error","message":"lock 17 is held","stack":"a\nb"},"msg":"job failed"}"#,
        r#"{"level":"error","msg":"job failed","error":"lock 17 is held\n\tat main.go"}"#,
        r#"{"log.level":"error","message":"job failed","error.message":"lock 17 is held"}"#,
        r#"{"msg":"job failed","error":true,"exc_info":"Traceback (most recent call last):\n  a\nlock 17 is held"}"#,
        r#"time=2027-01-10T00:00:02Z level=ERROR msg="job failed" err="lock 17 is held""#,
        r#"Dec  9 23:59:01 db-1 app[7]: {"msg":"job failed","err":"lock 17 is held"}"#,
    ] {
        check(line, "job failed: lock <_> is held", "job failed");
    }

    check(r#"msg="job 7" err="10.0.0.1 is down""#, "job <_>: <_> is down", "job <_>");
    check(r#"{"fields":{"message":"a","error":"b"}}"#, "a: b", "fields=<_> message=<_> error=<_>");
    check(r#"msg="failed:" err=EOF"#, "failed: EOF", "failed:");
    check(
        r#"{"id":1,"err":{"message":"gone"}}"#,
        "id=<_> err=<_> message=<_>: gone",
        "id=<_> err=<_> message=<_>",
    );
    assert!(message(format!(r#"msg="{}" err=gone"#, "word ".repeat(60)).as_bytes()).ends_with("word: gone"));
}

#[test]
fn the_exception_of_a_stack_trace_is_a_cause_and_its_frames_are_not() {
    let python = |line: u32, exception: &str| {
        format!("Traceback (most recent call last):\n  File \"/srv/a.py\", line {line}, in load\n{exception}")
    };
    let logged = |text: &str| format!("2027-01-10 00:00:02,120 ERROR request failed\n{text}");

    for line in [7, 31] {
        let locked = python(line, "sqlite3.OperationalError: table 7 is locked");
        let expected = "request failed: sqlite3.OperationalError: table <_> is locked";
        check(&logged(&locked), expected, "request failed");
        check(
            &serde_json::json!({"msg": format!("request failed\n{locked}")}).to_string(),
            expected,
            "request failed",
        );
    }

    let title = "Traceback (most recent call last):";
    check(&python(7, "shop.Gone"), &format!("{title} shop.Gone"), title);
    check(
        &logged(
            "a.B: wrapped\n\tat a.C.d(C.java:7)\nCaused by: java.io.IOException: full\n\tat a.C.e(C.java:9)",
        ),
        "request failed: java.io.IOException: full",
        "request failed",
    );
    check("TypeError: no total\n    at load (/app/a.js:7:9)", "TypeError: no total", "TypeError: no total");
    assert!(message(python(7, &"a".repeat(900)).as_bytes()).ends_with("aaa<_>"));
}

#[test]
fn an_empty_or_repeated_cause_is_left_out() {
    for rest in ["err=null", "error=<nil>", "error=false", "err=0", r#"err="""#, "err=done"] {
        check(&format!(r#"msg="job done" {rest}"#), "job done", "job done");
    }
    check(r#"{"error":"no route"}"#, "no route", "no route");
}

#[test]
fn a_statement_keeps_its_command() {
    for (text, expected, without_causes) in [
        ("statement: drop index a_1", "statement: DROP INDEX <_>", "statement: <_>"),
        ("statement: /* app */ (SELECT 1)", "statement: SELECT <_>", "statement: <_>"),
        ("statement: \n\tCREATE UNIQUE INDEX a ON b", "statement: CREATE UNIQUE INDEX <_>", "statement: <_>"),
        ("execute s1: DELETE FROM a", "execute <_>: DELETE <_>", "execute <_>"),
        (
            "duration: 2.5 ms  statement: VACUUM a",
            "duration: <_> ms statement: VACUUM <_>",
            "duration: <_> ms statement: <_>",
        ),
    ] {
        check(&format!("{POSTGRESQL}{text}"), expected, without_causes);
    }
}

#[test]
fn a_quoted_path_is_one_placeholder_but_a_quoted_sentence_is_not() {
    check(r#"stat "/a b(c)"d" failed"#, r#"stat "<_>" failed"#, r#"stat "<_> b(c)"d" failed"#);
    check(r#"stat "/a";b: c" failed"#, r#"stat "<_>" failed"#, r#"stat "<_>";b: c" failed"#);
    check("no file './a,b'", "no file '<_>'", "no file '<_>,b'");
    check(r#"Get "http://a/b?c=d": EOF"#, r#"Get "<_>": EOF"#, r#"Get "http:<_>?c=d": EOF"#);
    check(r#""/a?b" is not found"#, "is not found", r#""<_>?b" is not found"#);

    for (line, expected) in [
        (r#"sync err="/srv is full""#, r#"sync err="<_> is full""#),
        (r#"got "/srv: no space""#, r#"got "<_>: no space""#),
    ] {
        check(line, expected, expected);
    }
}

#[test]
fn the_query_and_the_fragment_of_a_url_belong_to_its_placeholder() {
    check("no id in https://a.org/b?p=1&q=x", "no id in https:<_>", "no id in https:<_>?p=<_>&q=x");
    check("no id in /b#top, again", "no id in <_>, again", "no id in <_>#top, again");
    check("failed (/b?q=a(b):c): gone", "failed (<_>): gone", "failed (<_>?q=a(b):c): gone");
    check(r#"msg=a err="GET /b?q=x failed""#, "a: GET <_> failed", "a");

    for (line, expected) in
        [("is it in /etc/a? no", "is it in <_>? no"), ("job 7#a failed", "job <_>#a failed")]
    {
        check(line, expected, expected);
    }
}

#[test]
fn the_message_decides_a_search_unless_it_may_have_changed() {
    for (template, message, expected) in [
        ("job failed", "job failed: gone", None),
        ("job failed", "job failed twice", Some(false)),
        ("job failed: gone", "job failed: busy", Some(false)),
        ("can't open <_>", "job failed", Some(false)),
        ("job <*><**>", "job failed: gone", Some(true)),
        ("job failed<**>", "job failed", Some(false)),
    ] {
        assert_eq!(Template::new(template).selects(message), expected, "{template}, {message}");
    }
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
        assert_eq!(message(line.as_bytes()), expected, "{line}");
    }
}

#[test]
fn only_a_structured_line_has_its_message_in_a_field() {
    for line in [
        r#"{"user":"ann","msg":"sold 3"}"#,
        r#"user=ann msg="sold 3""#,
        r#"2027/01/10 00:00:02 a=b msg="sold 3""#,
    ] {
        assert_eq!(message(line.as_bytes()), "sold <_>", "{line}");
    }
    assert_eq!(message(b"cannot save error=full"), "cannot save error=full");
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
    fn no_message_excludes_a_line_from_the_search_for_its_message_with_context(
        text in r#"( failed| error| user| 'a b'|:| 7| 4711| ORA-00942| id=a| \[a\]| \{"error":"b"\}| \(SQL: a|\n| at a\.b\(\)){0,8}"#,
    ) {
        let mut earlier = String::new();
        EntryScratch::default().read_earlier_message(Definition::WithContext, text.as_bytes(), &[], &mut earlier);
        let current = message(text.as_bytes());

        assert_ne!(Template::new(&earlier).selects(&current), Some(false), "{earlier}, {current}");
    }

    #[test]
    fn no_message_excludes_a_line_from_the_search_for_its_message_without_causes(
        start in r#"(|msg="|LOG:  statement: |LOG:  execute a: )"#,
        text in r#"(open|DROP| |: |7|\(|\?|/a\?[b7|]|/#b|word word word word word | "/[a-c7 ?|)]{0,5}" ){0,12}"#,
        end in r#"(|" err="[a-c7 :/]{0,9}")"#,
    ) {
        let line = format!("{start}{text}{end}");
        let (current, without_causes) = (message(line.as_bytes()), message_without_causes(line.as_bytes()));

        assert_ne!(Template::new(&without_causes).selects(&current), Some(false), "{without_causes}, {current}");
    }

    #[test]
    fn any_line_has_a_printable_message_that_its_templates_match(
        text in r#"(Invalid user |\{"|a=)?([\x00-\x7f]|é|😀{30}|\[ |x{90}|Dec|<\*>|<_>|":){0,30}( from 192\.0\.2\.7)?"#,
    ) {
        let line = Vec::from_iter(text.bytes().map(|byte| if byte == b'~' { 0xff } else { byte }));
        let message = message(&line);
        let family = String::from_iter(tokens(&message).map(|token| if is_word(token) { ANY_WORD } else { token }));

        assert!(!message.contains(ANY_WORD) && !message.contains(char::is_control), "{message:?}");
        assert!(Template::new(&message).matches(&message) && Template::new(&family).matches(&message));
    }
}
