//! Tests of the search syntax, from the text of a query to the entries that it matches.

use proptest::prelude::{prop, proptest};

use super::parse::{DEPTH_MAX, TOKENS_MAX};
use super::required;
use crate::ast::Expr;
use crate::columns::ColumnPlan;
use crate::level::LevelSources;
use crate::parse::{parse, parse_log};
use crate::pipeline::{Options, Pipeline, Wanted};
use crate::plan::{MetricPlan, PlanOptions};
use crate::print::to_query;
use crate::quote::quote;

const LABELS: [(&str, &str); 2] = [("host", "web-1"), ("service_name", "shop")];

fn query(search: &str) -> String {
    format!(r#"{{host="web-1"}} | __search__={}"#, quote(search))
}

pub(super) fn matches(search: &str, line: &str, metadata: &[(&str, &str)]) -> bool {
    let pipeline = Pipeline::compile(&parse_log(&query(search)).unwrap().stages, &Wanted::All).unwrap();
    let options = Options { levels: Some(LevelSources::usual()), now: 0 };
    pipeline.stream(&LABELS, &options).process(1, line.as_bytes(), metadata).is_some()
}

#[track_caller]
pub(super) fn check(search: &str, found: &[&str], others: &[&str]) {
    let matching = found.iter().chain(others).copied().filter(|line| matches(search, line, &[]));
    assert_eq!(Vec::from_iter(matching), found, "{search}");
}

#[test]
fn words_match_anywhere_in_any_order_and_case() {
    check("", &["", "a"], &[]);
    check("refused conn", &["Connection REFUSED"], &["connection", "refused"]);
    check("größe ΟΔΌΣ 错误", &["GRÖßE οδός 发生错误了"], &["grosse οδός 错误"]);
    check(r#""reset by""#, &["Reset by peer"], &["by reset"]);
    check(r#""say \"hi\"" "C:\dir\\""#, &[r#"say "hi" C:\dir\"#], &[r#"say "hi" C:\dir"#]);
    check(r#""-a" "OR" "b*" "c:d""#, &["-a or b* c:d"], &["-a or bb c:d", "-a or b* c=d"]);
}

#[test]
fn words_match_escaped_text_in_both_forms() {
    let line =
        r#"{"a":"C:\\new\\a.exe","b":"JOS\u00c9 said \"hi\" \ud83d\ude00\nat \/x?a\u0026b"} \ud83d \u12 \"#;
    for search in [r"C:\new\a.exe", r"C:\\new", "josé", r"\u00c9", r#""said \"hi\" 😀""#, "at*", "/x?a&b"]
    {
        check(search, &[line], &[r"other\n"]);
        for one in required(search) {
            assert!(one.any_of.iter().any(|literal| line.to_lowercase().contains(literal)), "{one:?}");
        }
    }
}

#[test]
fn a_field_requires_as_much_text_as_its_value_alone() {
    for value in ["192.0.2.7", "web-12.example.org", "svc_backup"] {
        assert_eq!(required(&format!("client:{value}"))[0].any_of, [value]);
    }
}

#[test]
fn a_pattern_selects_the_lines_with_its_message() {
    let stored = ["stored block 17", r#"{"msg":"stored block 4711","n":1}"#];

    check(r#"log_pattern="stored block <_>""#, &stored, &["stored block 17 twice"]);
    check(r#"log_pattern!="stored block <_>""#, &["served block 17"], &stored);

    let [plain, busy, gone] = ["msg=failed", "msg=failed err=busy", "msg=failed err=gone"];
    check(r#"log_pattern="failed: busy""#, &[busy], &[plain, gone]);
    check(r#"log_pattern="failed""#, &[plain, busy, gone], &["failed: busy"]);
    check(r#"log_pattern="failed" -log_pattern="failed<**>""#, &[plain], &[busy, gone]);
    check(r#"log_pattern="no '<_>?b'""#, &["no '/a?b'"], &["no '/a?c'"]);
}

#[test]
fn the_escaped_sign_of_a_unit_is_not_pruned() {
    for (search, line) in [("47ω", r"47\u2126"), ("47\u{212b}", r"47\u212b")] {
        check(search, &[line], &["47"]);
        assert!(required(search)[0].any_of.iter().any(|literal| line.contains(literal)), "{search}");
    }
}

#[test]
fn large_integers_are_compared_exactly() {
    let [below, equal, above] =
        ["v=1763556497161513789", r#"{"v":1763556497161513790}"#, "v=1763556497161513791"];

    check("v>1763556497161513790", &[above], &[below, equal]);
    check("v:[1763556497161513790 TO 1763556497161513790]", &[equal], &[below, above]);
}

#[test]
fn a_wildcard_stays_within_a_word() {
    check("conn*", &["Connected", "db.conn", "disconnect,connect"], &["disconnected", "con"]);
    check("time*out", &["timeout", "TIMED_OUT"], &["time is out"]);
    check("*Exception", &["IOException"], &["except"]);
    check("*", &["", "a"], &[]);
    check("***", &["*** alarm"], &["alarm"]);
}

#[test]
fn or_binds_tighter_than_a_space_and_less_tightly_than_and() {
    check("x a OR b", &["x a", "x b"], &["b", "x"]);
    check("x AND a OR b", &["x a", "b"], &["a", "x"]);
    check("(x a) OR (b -c)", &["x a", "b"], &["a", "b c"]);
    check(r#"-(a OR "b c") NOT d"#, &["c b"], &["a", "b c", "d"]);
    check("(f(x) OR g())", &["f(x)", "g()"], &["f(x", "g("]);
    check("status=502 OR timeout", &[r#"{"status":502}"#, "timeout"], &["502"]);
    check("a or b", &["a or b"], &["a", "b"]);
}

#[test]
fn a_long_list_of_words_matches_like_a_short_one() {
    for count in [2, 100] {
        let list = Vec::from_iter((0..count).map(|n| format!("10.0.{n}.1"))).join(" OR ");
        let any = format!("{list} OR time*out");

        check(&any, &["from 10.0.1.1:80", "TimedOut"], &["from 10.0.1.10", "time is out", ""]);
        check(&format!("-({any})"), &["from 10.0.1.10", ""], &["from 10.0.1.1"]);
        check(&format!("{any} OR status:500"), &["status=500", "10.0.0.1 status=200"], &["status=200"]);
        assert!(matches(&any, "request", &[("client", "10.0.1.1")]));
    }
}

#[test]
fn an_unfinished_search_is_not_an_error() {
    for search in ["a OR", "(a", "a AND", "(a OR )"] {
        check(search, &["a"], &["b"]);
    }
    check("NOT", &["not"], &["b"]);
}

#[test]
fn a_name_is_a_label_metadata_or_a_field() {
    let lines = [r#"{"status":502}"#, r#"{"Status": "502"}"#, "a=b status=502", r#"INFO {"status":502}"#];
    let others = [r#"{"status":200,"bytes":502}"#, "status=5021", "up_status=502", "status=502.5", "502"];
    for search in ["status=502", "status:502", "status = 502", r#"status=="502""#, "status:(404 OR 502)"] {
        check(search, &lines, &others);
        assert!(matches(search, "status=200", &[("status", "502")]), "{search}");
    }
    for search in ["-status=502", "status!=502", "status!=(404 OR 502)"] {
        check(search, &others, &lines);
    }
    check("host:web-1 service=SHOP", &["", "host=other"], &[]);
    check("host:web", &["host=web"], &[""]);
    check(
        "http.user-agent:curl",
        &[r#"{"http":{"user-agent":"curl/8"}}"#, "http.user-agent=curl"],
        &["curl"],
    );
    check("path=/a/ü", &[r#"{"path":"\/a\/\u00fc"}"#], &["path=/a/ü/b"]);
    check("user:*", &["user=a"], &["user a", "a=user"]);
    check("id=9007199254740993", &[r#"{"id":9007199254740993}"#], &[r#"{"id":9007199254740992}"#]);
}

#[test]
fn a_colon_matches_a_word_of_the_value_and_an_equals_sign_all_of_it() {
    check("msg:timeout", &[r#"msg="read timeout.""#, "msg=timeout"], &["msg=timeouts", "msg=a b=timeout"]);
    check("msg=timeout", &["msg=Timeout"], &[r#"msg="read timeout""#, "msg=timeout-2"]);
    check(r#"msg="a b""#, &[r#"{"msg":"a b"}"#], &[r#"{"msg":"a b c"}"#]);
    check("path=/api/*/x", &[r#"{"path":"/api/v 1/x"}"#], &[r#"{"path":"/api/x"}"#]);
}

#[test]
fn comparisons_skip_values_of_another_kind() {
    for search in ["status>=500", "status:>499", "status >= 500"] {
        check(
            search,
            &["status=500", r#"{"status":"1000"}"#, "status=503, retrying"],
            &["status=99", "status=ok", ""],
        );
    }
    check("took>1s", &["took=1500ms", "took=2m"], &["took=900ms", "took=5"]);
    check("size<=1KB t<-1.5", &["size=1000 t=-2"], &["size=2KB t=-2", "size=1 t=-1"]);
}

#[test]
fn level_includes_the_detected_level() {
    let errors = ["[ERROR] disk", "lvl=err", r#"{"severity":"Error"}"#];
    check("level:error", &errors, &[r#"level=info msg="no error""#, "fine"]);
    check("level=WARNING", &["WARN a", "level=warning"], &errors);
    check("level:notice", &["level=notice"], &errors);
    check("level>=warn", &["WARN a", "fatal: b"], &["INFO a", "fine"]);
    assert!(matches("level:error", "", &[("severity_number", "17")]));
}

#[test]
fn text_that_looks_like_syntax_finds_its_lines() {
    let texts = "https://example.org/a?b=c&d=e 12:30:45 T12:30 localhost:8080 std::vector Vec<String> aa:bb:cc fe80::1 \
        C:\\Temp YWJj== --force -> sshd(pam_unix)[7]: (pam_unix)[7]: (uid=0) \"status\":502 {\"a\":1} error: a=b=c \
        Main.java:42 q=cats&n=5 f() ) :) key=>value it's 5\" user=(null)";
    for text in texts.split(' ') {
        check(text, &[&format!("before {text} after"), &format!("[{text}]")], &["other"]);
    }
    check("id=42", &["GET /?id=42&a=b id=7", "id=42, done"], &["GET /?uid=42"]);
}

#[test]
fn words_match_metadata_values_but_short_numbers_not_inside_ids() {
    let metadata = [("trace_id", "4bf92f3502b34da6"), ("stack", "java.io.IOException\n at A(A.java:404)")];
    let check = |search| matches(search, "failed", &metadata);
    let found = ["4BF92F3502B34DA6", "4bf92f35", "4bf*", "failed ioexception", "A.java:404", "404"];
    assert_eq!(found.map(check), [true; 6]);
    assert_eq!(["502", "trace_id", "-exception", "shop"].map(check), [false; 4]);
}

#[test]
fn searches_past_the_limits_and_other_uses_of_the_name_are_rejected() {
    let error = |query: &str| parse(query).unwrap_err().to_string();
    check(&"a ".repeat(TOKENS_MAX), &["a"], &["b"]);
    assert!(error(&query(&"a ".repeat(TOKENS_MAX + 1))).contains("more than 1000 terms"));
    assert!(error(&query(&"NOT (".repeat(DEPTH_MAX))).contains("nested"));
    for stage in [r#"__search__!="a""#, r#"__search__="a" or b="c""#, r#"unwrap a | __search__="a""#] {
        assert!(error(&format!(r#"rate({{a="b"}} | {stage} [1m])"#)).contains("invalid use of __search__"));
    }
}

#[test]
fn a_metric_query_searches_the_text_and_its_subqueries_use_the_reserved_operator() {
    let expr = parse(&format!("sum(count_over_time({} | json | n=1 [1m]))", query("a"))).unwrap();
    assert!(to_query(&expr).contains(r#"__search__=="a""#));
    assert_eq!(parse(&to_query(&expr)).unwrap(), expr);
    let Expr::Sample(sample) = expr else { panic!("expected a metric query") };
    let plan = MetricPlan::new(&sample, PlanOptions { discover_levels: false }).unwrap();
    assert!(ColumnPlan::of_leaf(&plan.leaves[0]).unwrap().searches_text());
}

#[test]
fn the_levels_of_common_programs_are_known() {
    let errors = [
        "level=panic",
        "level=crit",
        "2026/01/02 [emerg] 7#7: bind failed",
        "[core:error] denied",
        "SEVERE: no pool",
        "E1228 04:00:00.1 1 a.go:3] failed",
        r#"{"level":50}"#,
        "ERROR:root:x",
        "local.ERROR: x",
        "panic: nil map",
        r#"{"msg":"x","error":"timeout"}"#,
        r#"{"levelname":"CRITICAL"}"#,
        "debug=true ERROR x",
        "fail: Kestrel[13]",
        "[14:56:10,123: ERROR/MainProcess] x",
    ];
    let others = [
        r#"{"msg":"ok","error":null}"#,
        "err=<nil>",
        r#"error="" a=b"#,
        r#"{"error": []}"#,
        "battery level=50",
        "an alert was sent",
        "pass: 3 fail: 0",
        "I1228 04:00:00.1 1 a.go:3] no error",
        "GET /error.html",
        r#"{"severity":"critical","level":"info"}"#,
    ];
    check("level>=error", &errors, &others);
    check("level:info", &["[notice] a", "INFO a"], &errors);
    check("level:notice", &["[notice] a"], &["INFO a"]);
    check("level<info", &["FINE a"], &["all is fine"]);
    check("level:audit OR level:err*", &["level=audit", "SEVERE: a"], &["audit"]);
}

#[test]
fn a_field_that_exists_decides() {
    let others = ["status=200 upstream.status=502", r#"status=200 msg="retry after status=502""#];
    check("status=502", &[r#"msg="retry after status=502""#], &others);
    check("status!=502", &others, &["status=502"]);
}

#[test]
fn a_complete_address_does_not_match_a_longer_one() {
    let found = ["from 10.0.2.7.", "10.0.2.7:22", "::ffff:10.0.2.7", "IP 10.0.2.7.443 >", "q=a%2010.0.2.7"];
    let others = ["10.0.2.71", "110.0.2.7", "1.3.10.0.2.7"];

    check("10.0.2.7", &found, &others);
    check(r#"-"10.0.2.7""#, &others, &found);
    check("10.0.2.7* 10.0.2.", &["10.0.2.7", "10.0.2.71"], &["10.0.2.8"]);
    check(
        "2001:db8::7",
        &["[2001:DB8::7]:22", "2001:db8::7: x", "2001:db8::7:50211"],
        &["2001:db8::7a", "2001:db8::7:1"],
    );
    check("ip:2001:db8::7", &["ip=2001:db8::7"], &["ip=2001:db8::7:1"]);
    check("addr=10.0.2.7", &["m='addr=10.0.2.7'", "addr=::ffff:10.0.2.7"], &["m='addr=10.0.2.71'"]);
    check("addr:10.0.2.7", &["inet addr:10.0.2.7"], &["inet addr:10.0.2.71"]);
}

#[test]
fn a_network_matches_addresses_in_text_and_in_their_mapped_form() {
    check(
        "172.16.0.0/12",
        &["to 172.20.1.5:80", "::ffff:172.16.0.9", "172.16.0.0/12"],
        &["172.32.0.1", "172."],
    );
    check("2001:db8::/32", &["from 2001:0DB8::7"], &["2001:db9::7", ""]);
    check("ip:172.16.0.0/12", &["ip=::ffff:172.20.1.5"], &["ip=::ffff:172.32.0.1"]);
    check(r#""172.16.0.0/12""#, &["172.16.0.0/12"], &["172.16.0.9"]);
    assert!(matches("10.0.0.0/8", "", &[("peer", "10.1.2.3")]));
}

#[test]
fn a_field_matches_an_ipv6_address_in_any_spelling() {
    let lines = ["ip=2001:db8::7", "ip=2001:0DB8:0000:0000:0000:0000:0000:0007"];

    for search in lines {
        check(search, &lines, &["ip=2001:db8::70"]);
    }
}

#[test]
fn a_whole_word_is_found_in_the_text() {
    for name in ["word", "message"] {
        check(
            &format!("{name}:test"),
            &["test", "user Test.", "(test)", "a=test"],
            &["test1", "latest", "test-db"],
        );
        check(&format!("{name}:502"), &["got 502."], &["0.502", "502.5", "5021"]);
    }
    check("message:test", &[r#"{"message":"a test"}"#], &[r#"{"message":"a","b":"test"}"#]);
    check("message:*", &["message=a"], &["a"]);
}

#[test]
fn angle_brackets_around_a_value_are_optional() {
    for search in ["to=a@example.com", "to=<a@example.com>"] {
        check(search, &["to=<a@example.com>,", "to=a@example.com"], &["to=<ba@example.com>"]);
    }
}

#[test]
fn the_level_in_a_header_outranks_the_message_and_a_lower_priority() {
    let error = "2026-09-22 04:51:01,120 ERROR could not apply level=debug";

    check("level:error", &[error], &["2026-09-22 04:51:01,120 INFO ticket has severity=error"]);
    assert!(matches("level:error", error, &[("level", "info")]));
    assert!(matches("level:info", "finished with no error", &[("level", "info")]));
}

#[test]
fn a_syslog_priority_in_the_line_is_its_lowest_level() {
    let errors = ["<163>Oct 10 07:25:12 web-1 app: stopped", "<134>Oct 10 07:25:12 web-1 app: ERROR stopped"];

    check("level:error", &errors, &["<134>stopped", "<195>stopped", "<b>"]);
}

#[test]
fn colors_are_ignored() {
    let line = "\x1b[31mERROR\x1b[0m disk full \x1b[2mn\x1b[0m=\x1b[1;4m5\x1b[0m";
    for search in ["level:error", r#""ERROR disk""#, "err*", "n>4", "-31m full"] {
        check(search, &[line, &line.replace('\x1b', "#033"), &line.replace('\x1b', r"\u001b")], &["ok"]);
    }
}

#[test]
fn access_logs_arrays_and_urls_have_fields() {
    let line = r#"10.1.2.3 - ann [28/Dec/2026:04:00:00 +0000] "GET /api/cart?status=200 HTTP/1.1" 502 17 "-" "curl/8" rt=0.5"#;
    let search = "status>=500 status!=200 method=GET path=/api/cart client=10.1.2.3 size=17 rt>0.4";
    check(search, &[line, &format!("nginx[7]: {line}")], &[&line.replace("502", "404")]);
    check(
        "roles:admin items.id=2",
        &[r#"{"roles":["user","admin"],"items":[{"id":1},{"id":2}]}"#],
        &[r#"{"roles":[]}"#],
    );
    check("url=/s?q=a&b=c url:*", &["url=/s?q=a&b=c"], &["url=/s"]);
    check("a=1 b=2 c=3", &["User(a=1,b=2, c='3')", r#"a=1 {"b":2,"c":"3"#], &["a=1 b=2 c==3"]);
}

#[test]
fn the_syntax_of_other_search_languages_works_also_as_the_previous_release_sends_it() {
    for search in [
        "status:[500 TO 599]",
        "(status:{499 TO *])",
        "status>1 && (x || 502)",
        "_exists_:ip",
        r#"status=~"5..""#,
        r#"status!~"4.*""#,
        "ip:172.16.0.0/12",
    ] {
        check(search, &["status=502 ip=172.20.1.5"], &["status=499 to=172.32.0.1"]);
        let expr = parse(&query(search)).unwrap();
        let sent = to_query(&expr);

        for text in [sent.replace("__search__", "__search2__"), sent] {
            assert_eq!(parse(&text).unwrap(), expr, "{text}");
        }
    }
    check(r"db\-1 m:\[a\] _b_:c", &[r#"db-1 {"m":"[a] x","{b}":"c"}"#], &["db1"]);
    check("dir=~/logs", &["dir=~/logs"], &["dir=/logs"]);
    for (search, error) in
        [(r#"a=~"(""#, "invalid regular"), ("a:[b TO c]", "bounds"), (r#"a=~"\pL{99}""#, "too large")]
    {
        assert!(parse(&query(search)).unwrap_err().to_string().contains(error), "{search}");
    }
}

#[test]
fn only_a_search_changes_the_detected_level_and_the_fields_stage_extracts_what_it_sees() {
    for (stages, expected) in
        [("", ["unknown", ""]), (r#"| __search__="" | __fields__="*""#, ["critical", "1"])]
    {
        let log = parse_log(&format!(r#"{{a="b"}} {stages}"#)).unwrap();
        let pipeline = Pipeline::compile(&log.stages, &Wanted::All).unwrap();
        let mut stream = pipeline.stream(&LABELS, &Options { levels: Some(LevelSources::usual()), now: 0 });
        let labels = stream.process(1, br#"[emerg] {"a":{"b":[1,2]}}"#, &[]).unwrap().labels;
        assert_eq!(["detected_level", "a_b"].map(|name| labels.get(name).unwrap_or_default()), expected);
    }
}

const PIECES: &str = r#"ab|\x1b\[0m|\{"|\] "|[\[\]{}',~]|AB|web|host|level|err|É|é|\\u00e9|\\u0035|5| | | OR | AND |NOT |[-:=*()"\\<>!]"#;

/// Skip indexes cover a line both as it is written and without its color codes.
#[track_caller]
fn assert_has_required_literals(search: &str, line: &str, value: &str) {
    let plain = line.replace("\x1b[0m", "");

    for one in required(search) {
        let labels = if one.may_be_in_label { "web-1\nshop" } else { "" };
        let text = format!("{line}\n{plain}\n{value}\n{labels}").to_lowercase();

        assert!(one.any_of.iter().any(|literal| text.contains(literal)), "{one:?} in {text:?}");
    }
}

#[test]
fn a_word_with_a_color_code_inside_has_the_required_literals() {
    for (search, line) in [
        ("éhost", "é\x1b[0mhost"),
        ("hosté", "host\x1b[0mé"),
        ("abab", "ab\x1b[0mab\x1b[0m"),
        ("u0035err", "\\u0035\x1b[0merr"),
        ("55", "\\u0035\x1b[0m5"),
    ] {
        check(search, &[line], &["other"]);
        assert_has_required_literals(search, line, "");
    }
}

proptest! {
    #[test]
    fn every_match_has_the_required_literals(
        search in prop::collection::vec(PIECES, 0..7),
        entries in prop::collection::vec((prop::collection::vec(PIECES, 0..12), PIECES), 20),
    ) {
        let search = search.concat();
        if parse(&query(&search)).is_err() {
            return Ok(());
        }
        for (line, value) in entries.iter().filter(|(line, value)| matches(&search, &line.concat(), &[("ab", value)])) {
            assert_has_required_literals(&search, &line.concat(), value);
        }
    }

    #[test]
    fn any_text_in_quotes_is_literal(text in r#"[a "\\*()=:-]{1,12}"#) {
        let escaped = regex::Regex::new(r#"(\\*)("|$)"#).unwrap().replace_all(&text, "$1$1$2").replace('"', "\\\"");
        check(&format!("\"{escaped}\""), &[&text], &[&text[1..]]);
    }
}

#[test]
fn the_exclusions_of_a_search_are_its_negated_terms_that_always_apply() {
    for (search, expected) in [
        (
            r#"a -b NOT c="d e" (f OR -g) -(h level>=error) -level:info"#,
            r#"-b|NOT c="d e"|-(h level>=error)"#,
        ),
        ("-a OR b", ""),
        ("a -(b", ""),
    ] {
        assert_eq!(super::exclusions(search).join("|"), expected, "{search}");
    }
}
