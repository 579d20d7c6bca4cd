//! Tests which lines are joined.

use jiff::tz::TimeZone;

use super::{Boundaries, Boundary};
use crate::events::Recognizer;
use crate::timestamp::LineClock;

const INFO: &str = "2025-09-22 04:51:01,120 INFO [main] launcher: starting the shop";
const ERROR: &str = "2025-09-22 04:51:01,120 ERROR [main] shop.Orders: request failed";
const TRACEBACK: &str =
    "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\n    load()";

/// Asserts that the lines of these events are joined to the same events.
#[track_caller]
fn assert_events(events: &[&str]) {
    let mut recognizer = Recognizer::default();
    let mut clock = LineClock::new(1_790_000_000_000_000_000, TimeZone::UTC);
    let mut boundaries = Boundaries::default();
    let mut joined: Vec<String> = Vec::new();

    for line in events.join("\n").split('\n') {
        let event = recognizer.read(line.as_bytes());
        let timestamp = clock.timestamp(line.as_bytes(), event);

        match boundaries.classify(line.as_bytes(), event, timestamp) {
            Boundary::Continuation => *joined.last_mut().unwrap() += &format!("\n{line}"),
            _ => joined.push(line.to_owned()),
        }
    }
    assert_eq!(joined, events);
}

#[test]
fn a_record_with_a_level_is_an_event_after_any_line() {
    for first in [
        INFO,
        "2025-09-22 04:51:01,120 INFO [main] launcher: the output follows:",
        "2025-09-22 04:51:01.120 UTC [81] LOG:  database system is ready",
        "java.net.SocketException: reset",
        "error: no such target",
        "starting the shop",
    ] {
        for record in [
            r#"{"level":"error","msg":"card declined"}"#,
            r#"{"msg": "card declined", "severity": 50}"#,
            r#"{"log.level":"error"}"#,
            "level=error msg=declined",
            r#"app=shop msg="card \"7\" declined" lvl=error"#,
        ] {
            assert_events(&[first, record, record]);
        }
    }
}

#[test]
fn other_output_is_not_joined_to_a_routine_line_or_a_crash() {
    for first in [INFO, "starting the shop", &format!("{TRACEBACK}\nKeyError: 7")] {
        for other in
            ["card declined", r#"{"order":7}"#, "order=7 state=paid", "README.md", "#1 of 3", "GET /a 200"]
        {
            assert_events(&[first, other, other]);
        }
    }
    assert_events(&["a,b,", "c,d:", "e,f"]);
}

/// The samples are logged errors and crashes of asyncio, SQLAlchemy, Pydantic, PyYAML, Rust, Node.js, Python and Go, with
/// fewer frames.
#[test]
fn the_errors_of_real_libraries_stay_whole() {
    for event in include_str!("samples.txt").trim_end().split("\n----\n") {
        assert_events(&[INFO, event, event, INFO]);
    }
}

#[test]
fn an_object_on_several_lines_and_a_trace_that_nginx_quotes_stay_whole() {
    assert_events(&["synchronized", "{\n  products: 1200,\n  source: 'warehouse'\n}", "done"]);

    let quoted = "2025/09/22 04:51:01 [error] 65#65: *30 FastCGI sent in stderr: \"PHP message: PHP Fatal error:  \
                  Uncaught Error: a\n\
                  Stack trace:\n#0 {main}\n  thrown in /srv/a.php on line 13\" while reading response header from upstream";
    assert_events(&[quoted, quoted, "reloading"]);
}

#[test]
fn a_crash_of_node_or_ruby_is_no_part_of_the_line_before_it() {
    let node = "TypeError: no total\n    at load (/app/cart.js:7:9)";
    let ruby = "cart.rb:3:in 'Object#load': no shelf (RuntimeError)\n\tfrom cart.rb:6:in '<main>'";

    assert_events(&[INFO, node, INFO, ruby, "delivering", ruby]);
    assert_events(&[&format!("{INFO}\njava.net.SocketException: reset\n\tat a.B.c(B.java:4)")]);
}

#[test]
fn a_group_of_exceptions_belongs_to_an_error_but_not_to_a_routine_line() {
    let group = "  + Exception Group Traceback (most recent call last):\n  |   File \"/app/main.py\", line 9, in <module>\n  \
                 | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)\n  \
                 +-+---------------- 1 ----------------\n    \
                 | ZeroDivisionError: division by zero\n    +------------------------------------";

    assert_events(&[INFO, group, "listening", group, "listening"]);
    assert_events(&[&format!("2025-09-22 04:51:01,120 ERROR a task has failed\n{group}"), INFO]);
}

#[test]
fn the_sql_of_a_slow_query_may_look_like_a_record() {
    let header = "# User@Host: shop[shop] @ localhost []\n# Query_time: 2.004042  Lock_time: 0.000081  Rows_sent: 0  \
                  Rows_examined: 9\nSET timestamp=1758516661;";

    assert_events(&[
        &format!("{header}\nUPDATE tanks SET\nlevel=3 WHERE id=1;"),
        &format!("{header}\nINSERT INTO events VALUES ('\n{{\"level\":\"error\"}}\n');"),
    ]);
}

#[test]
fn any_text_continues_a_warning_or_an_error_until_a_line_shows_that_it_is_new() {
    for level in ["WARN", "WARNING", "ERROR", "FATAL", "CRITICAL"] {
        let event = ERROR.replace("ERROR", level) + "\nORA-00942: no such table\n\n{\"order\":7}\nFROM users";

        for new in [
            INFO,
            "level=info msg=paid",
            r#"{"time":"2025-09-22T04:51:02Z","msg":"paid"}"#,
            "Exception in thread \"main\" java.lang.IllegalStateException: closed\n\tat a.B.c(B.java:4)",
            "panic: assignment to entry in nil map",
        ] {
            assert_events(&[&event, new]);
        }
    }

    let crash = format!("{TRACEBACK}\nKeyError: 7");
    assert_events(&[&format!("{ERROR}\nfuture: <Task>\n{crash}"), &crash]);
}

#[test]
fn a_block_in_brackets_continues_a_routine_line_until_it_is_closed() {
    for block in
        ["{\n  \"password\": 7\n}", "[\n{\n\"password\": 7\n}, {\n\"b\": [1]\n}\n]", "Order(\ncount=7)"]
    {
        assert_events(&[&format!("{INFO}\n{block}"), "card declined"]);
    }
}

#[test]
fn a_crash_is_not_part_of_the_routine_line_before_it() {
    let crash = format!("{TRACEBACK}\nKeyError: 7");

    assert_events(&[INFO, &crash, &crash, "restarting"]);
}

#[test]
fn stack_traces_and_indented_blocks_stay_whole() {
    for rest in [
        "java.io.IOException: reset\n\tat a.B.c(B.java:4)\nCaused by: a.b.Timeout: 5 s\n\t... 3 more",
        "org.shop.QueryException: bad query\n### SQL: SELECT 1\n  Position: 8\n### Cause: unknown\n\tat a.B.c(B.java:4)",
        "System.IO.IOException: reset\n   at A.B()\n--- End of stack trace from previous location ---\n   at A.C()",
        &format!("{TRACEBACK}\nKeyboardInterrupt"),
        &format!("{TRACEBACK}\nshop.errors.UniqueViolation: duplicate key\nDETAIL:  Key (id)=(7) exists."),
        &format!(
            "{TRACEBACK}\nsocket.timeout: timed out\n\nDuring handling of the above exception, another exception occurred:\n\n\
             {TRACEBACK}\nshop.DoesNotExist"
        ),
        "TypeError: a is undefined\n    at load (/app/a.js:1:2) {\n  code: 7\n}",
        "NoMethodError (undefined method):\n\napp/models/order.rb:12:in `load'\napp/main.rb:3:in `run'",
        "Stack trace:\n#0 /app/a.php(12): load()\n#1 {main}\n  thrown in /app/a.php on line 3",
        "goroutine 7 [running]:\nmain.(*Shop).load(0x1, {0x2})\n\t/app/a.go:12 +0x1d\ncreated by main.run\n\t/app/a.go:3",
    ] {
        assert_events(&[&format!("{ERROR}\n{rest}"), INFO]);
        // Without a level, only the evidence joins the lines.
        assert_events(&[&format!("2025-09-22 04:51:01,120 shop: request\n{rest}"), INFO]);
    }

    let zap = "2025-09-22T04:51:01.120Z\terror\ta.go:12\tfailed\nmain.load\n\t/app/a.go:12\nruntime.main\n\t/go/proc.go:250";
    assert_events(&[&zap.replace("error", "info"), "card declined"]);
    assert_events(&[&format!("{INFO} with:\n{{\n  \"level\": 7\n}}"), "card declined"]);
}

#[test]
fn an_exception_without_frames_takes_only_a_few_lines() {
    let message = format!("{INFO}\njava.lang.NullPointerException: null{}", "\nmore".repeat(10));

    assert_events(&[&message, "more", "more"]);
}

#[test]
fn a_statement_of_a_database_keeps_its_unindented_lines() {
    let statement = "# User@Host: a[a] @ localhost []  Id: 8\n# Query_time: 2.5  Lock_time: 0.0 Rows_sent: 1  Rows_examined: 9\n\
                     UPDATE orders SET details = '\n{\"order\":7}\n'\nWHERE level=3;";

    assert_events(&[statement, INFO]);
}
