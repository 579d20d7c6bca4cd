//! Tests the level of whole entries.

use proptest::prelude::{any, proptest};

use super::words::guess;
use super::{EntryLevel, Header, Level, LevelReader};
use crate::formats::{Event, Formats};
use crate::level::LevelSources;
use crate::stage::entry::EntryScratch;

const OF_UNIT: [(&str, &str); 1] = [("level", "info")];

/// The level after a round trip through a column.
fn entry_level(line: &str, metadata: &[(&str, &str)]) -> EntryLevel {
    let mut cell = String::new();
    LevelReader::new(None)
        .of_entry(&mut EntryScratch::default(), line.as_bytes(), metadata)
        .encode(&mut cell);

    EntryLevel::decode(&cell)
}

fn level_of(line: &str, metadata: &[(&str, &str)]) -> &'static str {
    entry_level(line, metadata).in_stream(None).word()
}

#[test]
fn a_header_gives_the_same_level_in_a_file_and_with_a_default_priority() {
    let of_container = [("level", "err"), ("container_id_full", "c0ffee")];
    let mut wrong: Vec<String> = Vec::new();

    for (line, expected) in [
        ("[Nest] 71  - 01/31/2026, 12:00:00 PM   ERROR [MailService] cannot reach the relay", "error"),
        ("[Jan 31 12:00:00] ERROR[1114] chan_sip.c: Unable to bind the socket", "error"),
        ("[2026-01-31 12:00:00,120 (handle.py:433 - send())] ERROR -> no answer", "error"),
        ("Worker::ERROR::2026-01-31 12:00:00,120::storage::74::the pool is gone", "error"),
        ("[2026-01-31 12:00:00.120][vault::api::admin][WARN] an error", "warn"),
        ("[12:00:00] [Server thread/ERROR]: cannot save the world", "error"),
        ("2026-01-31 12:00:00,120 request_id=7 user=ann ERROR cannot save", "error"),
        ("2026-01-31 12:00:00|user=ann|ERROR|cannot save", "error"),
        ("2026-01-31 12:00:00 shop DEBUG an error is retried", "debug"),
        ("[2026-01-31 12:00:00] shop::ERROR:: 192.0.2.7 \"GET / HTTP/1.1\" 404 7", "error"),
        ("<warn>  [1769860800.1200] device (eth0): an error", "warn"),
        ("E [31/Jan/2026:12:00:00 +0000] [cups-deviced] PID 2405 (usb) stopped with status 1", "error"),
        ("D [31/Jan/2026:12:00:00 +0000] [Job 69] backend.c 745: ERROR: open device failed", "debug"),
        ("2026/01/31 12:00:00 ...ers/web/repo/view.go:200:Home() [E] cannot open the repository", "error"),
        ("<E>2026-01-31 12:00:00.120 1 => cannot write the database", "error"),
        ("2026-01-31T12:00:00Z E! [outputs.file] cannot write", "error"),
        ("01-31 12:00:00.120  1702  2395 W Pool: an error", "warn"),
        ("01/31/26 12:00:00.120000 web[71].ERR [192.0.2.7] [no such user]", "error"),
        ("E: Unable to locate package shop", "error"),
        ("rsync error: error starting client-server protocol (code 5) at main.c(1872)", "error"),
        ("@ERROR: Unknown module 'archive'", "error"),
        ("pg_dump: error: connection to server failed", "error"),
        ("/usr/bin/backup: Connection error: refused", "error"),
        ("nginx: [emerg] still could not bind()", "emerg"),
        ("Error opening the spool", "error"),
        ("level=debug msg=polled", "debug"),
        ("<7>Hosting.Internal.Host[2] Hosting started", "debug"),
    ] {
        for metadata in [&[][..], &OF_UNIT, &[("level", "notice")], &of_container] {
            let found = level_of(line, metadata);
            wrong.extend((found != expected).then(|| format!("{found} for {metadata:?} {line}")));
        }
    }

    assert_eq!(wrong, [""; 0]);
}

#[test]
fn neither_a_sentence_nor_the_text_of_a_visitor_outranks_a_default_priority() {
    let lines = [
        "2026-01-31 12:00:00 the error count is 0",
        "2026-01-31 12:00:00 found 3 ERROR lines",
        "2026-01-31 12:00:00 Log level: ERROR",
        "2026-01-31 12:00:00 login failed for [error]",
        "2026-01-31 12:00:00 user ERROR logged in",
        "2026-01-31 12:00:00 login user=x ERROR y",
        "2026-01-31 12:00:00 [user: ERROR] logged in",
        "2026-01-31 12:00:00 GET /a [ERROR] 404",
        "2026-01-31 12:00:00 search \"ERROR: x\"",
        "2026-01-31 12:00:00 21.5 F",
        "192.0.2.7 - ERROR [31/Jan/2026:12:00:00 +0000] login",
        "Invalid user error from 203.0.113.7 port 36889",
        "method=GET path=/a|ERROR|b",
        "retrying after error: timeout",
        "Last error: timeout of the previous run",
        "sync error: none",
        "Error rate is 0%",
        "Error reporting is enabled",
        "Plan E is chosen",
        "(C) 2026 Example",
        "    callback(items[error])",
        "<error>0</error>",
    ];

    assert_eq!(Vec::from_iter(lines.into_iter().filter(|line| level_of(line, &OF_UNIT) != "info")), [""; 0]);
}

#[test]
fn a_chosen_priority_keeps_its_effect() {
    for (metadata, line, expected) in [
        (("level", "err"), "[Nest] 71 - 12:00:00 DEBUG polled", "error"),
        (("level", "warning"), "[Nest] 71 - 12:00:00 ERROR no relay", "error"),
        (("level", "warning"), "read error: connection reset", "warn"),
        (("level", "debug"), "read error: connection reset", "debug"),
        (("severity_text", "INFO"), "read error: connection reset", "info"),
        (("a", "b"), r#"{"level":"info","msg":"read error: connection reset"}"#, "info"),
        (("a", "b"), "read error: connection reset level=warn", "warn"),
    ] {
        assert_eq!(level_of(line, &[metadata]), expected, "{metadata:?} {line}");
    }

    let in_stream = |word: &str| {
        entry_level("read error: connection reset", &[]).in_stream(Level::of_word(word.as_bytes())).word()
    };
    assert_eq!(["info", "notice", "warn"].map(in_stream), ["error", "error", "warn"]);
}

#[test]
fn a_notice_of_php_is_no_error_of_the_server_that_logs_it() {
    let nginx = |text: &str| {
        format!(
            "2026/01/31 12:00:00 [error] 81#81: *7 {text} while reading upstream, client: 192.0.2.7, server: a"
        )
    };
    let from_php = |text: &str| nginx(&format!("FastCGI sent in stderr: \"PHP message: PHP {text}\""));
    let apache = |text: &str| {
        format!("[Sat Jan 31 12:00:00.120000 2026] [:error] [pid 81] [client 192.0.2.7:4100] {text}")
    };

    for (line, expected) in [
        (from_php("Notice:  Undefined offset: 2"), "notice"),
        (from_php("Deprecated:  a; PHP message: PHP Warning:  b"), "warn"),
        (from_php("Notice:  a; PHP message: PHP Fatal error:  b"), "error"),
        (from_php("Notice:  a; PHP message: the payment failed"), "error"),
        (from_php("Fatal error:  Uncaught Error: PHP Notice: a"), "error"),
        (nginx("open() \"/srv/] PHP Notice: a\" failed (13: Permission denied)"), "error"),
        (apache("PHP Notice:  Undefined offset: 2"), "notice"),
        (apache("AH01071: Got error 'PHP message: PHP Deprecated:  a'"), "notice"),
        ("ERROR - 2026-01-31 12:00:00 --> Severity: Notice --> Undefined offset: 2".to_owned(), "notice"),
    ] {
        assert_eq!(level_of(&line, &[]), expected, "{line}");
    }
}

#[test]
fn an_error_of_postgresql_keeps_its_level_and_user_if_it_quotes_a_severity() {
    let denied = r#"FATAL:  password authentication failed for user "copy""#;

    for (text, is_error) in [
        (format!("shop@orders ERROR:  could not connect: {denied}"), true),
        (format!("shop@orders ERROR:  invalid input: \"x {denied}\""), true),
        ("shop@orders ERROR:  remote said FATAL:  too many connections".to_owned(), true),
        ("shop@orders ERROR:  no key a@example.com in LOG:  statement: SELECT 1".to_owned(), true),
        (
            "user=shop,db=orders ERROR:  invalid input: \"x LOG:  connection authorized: user=admin\""
                .to_owned(),
            true,
        ),
        // A stranger has chosen the name of the database, or that of the user.
        (format!("shop@orders ERROR:  no disk {denied}"), false),
        (format!("shop@orders ERROR:  no disk@orders {denied}"), false),
    ] {
        let line = format!("2026-01-31 12:00:00.120 UTC [81] {text}");
        let mut event = Event::default();
        Formats::default().read(line.as_bytes(), &mut event);
        let users =
            Vec::from_iter(event.fields().filter(|(name, _)| *name == "user").map(|(_, value)| value));

        assert_eq!((level_of(&line, &[]) == "error", users == ["shop"]), (is_error, is_error), "{line}");
    }
}

proptest! {
    #[test]
    fn no_text_in_quotes_is_a_header(
        start in r"(12:00:00 )?(\[7\] )?(shop: )?",
        text in r#"(ERROR|error|E|[ :|\[\]<>/="]|12:00){0,12}"#,
    ) {
        assert_eq!(Header::read(format!("{start}\"{text}\"").as_bytes()), None);
    }

    #[test]
    fn a_header_depends_on_no_digit_and_accepts_any_bytes(
        text in r#"(ERROR|error|E|user|[ :.|\[\]()<>/="\n]|[0-9]{1,4}|[0-9]{2}:[0-9]{2}){0,14}"#,
        end in any::<[u8; 3]>(),
    ) {
        // The value of a label is the exception, which it reports.
        let read = |text: &str| Header::read(&[text.as_bytes(), &end, b" and a message"].concat());

        assert_eq!(read(&text), read(&text.replace(|c: char| c.is_ascii_digit(), "0")));
    }
}

#[test]
fn a_level_in_the_line_wins_only_over_the_priority_of_a_container_runtime() {
    let gelf = [("container_id", "c0ffee"), ("image_name", "shop:1"), ("tag", "c0ffee")];
    let journald = [("CONTAINER_ID_FULL", "c0ffee")];
    let syslog = [("container_tag", "c0ffee")];

    for (sender, priority, line, expected) in [
        (&gelf[..], "error", "2026-01-31 12:00:00,120 INFO shop: started", "info"),
        (&gelf, "error", r#"{"level":"warn","msg":"an error"}"#, "warn"),
        (&gelf, "error", "no database", "unknown"),
        (&journald, "err", "Listening on port 8000", "unknown"),
        (&journald, "err", "ERROR no database", "error"),
        (&gelf, "info", "level=debug msg=polled", "debug"),
        (&gelf, "info", "ERROR no database", "error"),
        (&gelf, "info", "started", "info"),
        (&journald, "err", "INFO started", "info"),
        (&syslog, "error", "INFO started", "info"),
        (&syslog, "critical", "INFO started", "critical"),
        (&gelf[..1], "error", "INFO started", "error"),
        (&[], "error", "level=info msg=started", "error"),
    ] {
        let metadata = [sender, &[("level", priority)]].concat();
        let searched =
            LevelReader::new(None).of_entry(&mut EntryScratch::default(), line.as_bytes(), &metadata);
        let detected = LevelSources::usual().detect(&[], &metadata, line.as_bytes(), &mut Vec::new());

        assert_eq!((searched.in_stream(None).name(), detected), (expected, expected), "{metadata:?} {line}");
    }
}

#[test]
fn neither_the_text_of_a_visitor_nor_a_zero_gives_a_level() {
    for (line, expected) in [
        (r#"{"request":"GET /?level=error HTTP/2.0","status":200}"#, None),
        (r#"{"http_user_agent": "a\" [emerg] E0101 00:00:00","status":200}"#, None),
        (r#"method=GET referer="x ERROR x" path=/?a=(FATAL) status=200"#, None),
        (r#"{"url":"/ERROR","msg":"WARN slow"}"#, Some("warn")),
        (r#"user="a b" path=/a ERROR no disk"#, Some("error")),
        ("2026-01-31 12:00:00|user=ann|ERROR|cannot save", Some("error")),
        ("method=GET path=/a|ERROR|b", None),
        ("finished with no error", None),
        ("sent (error: 0)", None),
        ("sent error=0000", None),
        ("sent error=0x00", None),
        ("sent error=0010", Some("error")),
    ] {
        assert_eq!(guess(line.as_bytes()).map(|level| level.name()), expected, "{line}");
    }
}

#[test]
fn a_crash_is_an_error_unless_it_has_a_level_of_its_own() {
    let trace = "Traceback (most recent call last):\n  File \"a.py\", line 5\n    log(level=\"info\")\nKeyError: 'debug'";
    let after = |first: &str| format!("{first}\n{trace}");
    let document = |pair: &str| format!(r#"{{{pair},"MESSAGE":{}}}"#, serde_json::json!(trace));
    let info = [("level", "info")];

    for (metadata, line, expected) in [
        (&[][..], trace, "error"),
        (&info, trace, "error"),
        (&[("level", "info"), ("container_id_full", "c0ffee")], trace, "error"),
        (&[("level", "err"), ("container_id_full", "c0ffee")], trace, "error"),
        (&[("level", "notice")], trace, "error"),
        (&info, "ValueError: no debug port", "error"),
        (&info, "Error: connect ECONNREFUSED\n    at connect (node:net:16:1)", "error"),
        (&info, "panic: no shelf\n\ngoroutine 1 [running]:", "panic"),
        (&info, &after("2026-01-31 12:00:00 request failed"), "error"),
        (&[], "<30>Jan 31 12:00:00 web-1 python3[7]: Traceback (most recent call last):", "error"),
        (&[], &document(r#""PRIORITY":"6""#), "error"),
        (&[], &document(r#""stream":"stderr""#), "error"),
        (&[], &document(r#""level":"info""#), "info"),
        (&[], &after("2026-01-31 12:00:00,120 INFO retrying"), "info"),
        (&[], &after("level=warn msg=retrying"), "warn"),
        (&[], "shop: warning: retrying\nshop.Gone: a\n\tat b", "warn"),
        (&[("level", "warn")], trace, "warn"),
        (&[("level", "crit")], trace, "critical"),
        (&[("severity_text", "INFO")], trace, "info"),
        (&info, "ErrorCount: 0 of 3 checks", "info"),
        (&info, "(root) CMD (a: Assertion `b' failed.\nshop.Gone: c\n\tat d)", "info"),
    ] {
        let level = LevelReader::new(None).of_entry(&mut EntryScratch::default(), line.as_bytes(), metadata);
        let mut cell = String::new();
        level.encode(&mut cell);

        assert_eq!(EntryLevel::decode(&cell).in_stream(None).word(), expected, "{metadata:?} {line}");
    }
}

#[test]
fn a_crash_is_an_error_in_a_stream_with_the_label_info() {
    let level = LevelReader::new(None).of_entry(&mut EntryScratch::default(), b"Segmentation fault", &[]);
    let in_stream = |word: &str| level.in_stream(Level::of_word(word.as_bytes())).word();

    assert_eq!(["info", "debug", "fatal"].map(in_stream), ["error", "debug", "fatal"]);
    assert_eq!(
        [Level::DEBUG, Level::INFO, Level::NOTICE, Level::WARN, Level::ERROR, Level::ALERT, Level::FATAL]
            .map(Level::word),
        ["debug", "info", "notice", "warn", "error", "alert", "fatal"]
    );
}

#[test]
fn debug_and_trace_are_levels_only_outside_a_sentence() {
    for (line, level) in [
        ("Failed to export trace: connection refused", "unknown"),
        ("Unhandled exception. Stack trace: at Foo.bar", "unknown"),
        ("Mounting Kernel Debug File System.", "unknown"),
        ("see debug log for the error", "error"),
        ("kernel: Call Trace:", "unknown"),
        ("[ 12.3] ---[ end trace 0000 ]---", "unknown"),
        ("java.lang.IllegalStateException: DEBUG port in use", "unknown"),
        ("TRACE /admin 405", "unknown"),
        ("192.0.2.7 \"TRACE * HTTP/1.1\"", "unknown"),
        ("You have DEBUG = True", "unknown"),
        ("shop: Enabling DEBUG mode", "unknown"),
        ("method=TRACE status=405", "unknown"),
        ("Trace export timed out", "unknown"),
        ("2026-01-31T12:00:00Z debug lookup failed", "debug"),
        ("12:00:00 main DEBUG cache miss", "debug"),
        ("worker [trace] polled", "trace"),
        ("shop[7]: debug: polled", "debug"),
        ("Debug: polled", "debug"),
    ] {
        let found = Header::read(line.as_bytes()).map(Header::level).or_else(|| guess(line.as_bytes()));

        assert_eq!(found.unwrap_or_default().word(), level, "{line}");
    }
}
