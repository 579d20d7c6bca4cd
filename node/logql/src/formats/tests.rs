//! Tests of definitions, from their text to the fields that a query sees.

use std::collections::BTreeSet;

use proptest::prelude::{any, prop, proptest};
use proptest::sample::{Index, select};

use super::{Event, Format, Formats, built_in, is_generated};
use crate::ast::{Expr, Stage};
use crate::columns::ColumnPlan;
use crate::level::LevelSources;
use crate::parse::{parse, parse_log};
use crate::pipeline::{Options, Pipeline, Wanted};
use crate::print::to_query;
use crate::quote::quote;
use crate::search::required;

const DOOR: &str = r#"
name = "door"

[fields]
outcome = { from = "_result", values = { opened = "success", "*" = "failure" } }
duration = "{took}ms"

[[messages]]
pattern = 'door %{int:door} %{word:_result} for %{text:user} from %{word:client_ip} took=\d+'
"#;
const OPENED: &str = "door 7 opened for night shift from ::ffff:192.0.2.7 took=15";

pub(super) fn stages(search: &str, custom: &[&str]) -> Vec<Stage> {
    let mut log = parse_log(&format!(r#"{{a="b"}} | __search__={}"#, quote(search))).unwrap();
    log.stages.extend(Formats::with_custom(custom).unwrap().stage());

    parse_log(&to_query(&Expr::Log(log))).unwrap().stages
}

pub(super) fn options() -> Options {
    Options { levels: Some(LevelSources::usual()), now: 0 }
}

pub(super) fn matches(search: &str, line: &str, custom: &[&str]) -> bool {
    let pipeline = Pipeline::compile(&stages(search, custom), &Wanted::All).unwrap();

    pipeline.stream(&[], &options()).process(1, line.as_bytes(), &[]).is_some()
}

pub(super) fn with_pattern(pattern: &str) -> String {
    format!("name = \"own\"\n[[messages]]\npattern = '{pattern}'\n")
}

fn samples() -> Vec<&'static str> {
    built_in().iter().flat_map(|format| format.sample_lines()).collect()
}

#[test]
fn each_built_in_format_passes_its_samples_and_has_a_search_that_finds_one() {
    for format in built_in() {
        Format::parse(format.source()).unwrap();

        assert_eq!(format.check_samples_with(&Formats::default()), Ok(()), "{}", format.name());
        assert_eq!(format.constant_fields().next(), None, "skip indexes would hide it");
        assert_eq!(
            format.summary.is_some() || format.messages.iter().any(|message| message.summary.is_some()),
            format.definition.samples.iter().any(|sample| sample.summary.is_some()),
            "a sample of {} must test its summary",
            format.name()
        );
        assert!(!format.search().is_empty() && !format.description().is_empty(), "{}", format.name());
        assert!(format.sample_lines().any(|line| matches(format.search(), line, &[])), "{}", format.name());
    }
}

#[test]
fn each_file_is_a_built_in_format() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/formats")).unwrap();
    let names = files.map(|file| file.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned());

    assert_eq!(
        Vec::from_iter(BTreeSet::from_iter(names)),
        Vec::from_iter(built_in().iter().map(|format| format.name()))
    );
}

#[test]
fn a_custom_format_applies_alone_and_inside_an_envelope() {
    let search = r#"door=7 user="night shift" client_ip=192.0.2.7 outcome=success duration>10ms took=15 log_format=door"#;
    let in_file = format!("Sep 22 04:51:01 gate lock[5]: {OPENED}\r\n");

    assert!(matches(search, OPENED, &[DOOR]));
    assert!(matches(&format!("{search} host=gate program=lock"), &in_file, &[DOOR]));
    assert!(!matches("door=7", OPENED, &[]));
    assert!(!matches("door=7", &format!("{OPENED} and more"), &[DOOR]));
    assert!(!matches("_result:*", OPENED, &[DOOR]));
}

#[test]
fn a_pair_does_not_replace_a_field_of_a_format() {
    let line = "door 7 refused for x outcome=success client_ip=10.0.0.1 from 192.0.2.7 took=1";

    assert!(matches("outcome=failure client_ip=192.0.2.7", line, &[DOOR]));
    assert!(!matches("outcome=success OR client_ip=10.0.0.1", line, &[DOOR]));
}

#[test]
fn the_quoted_pairs_that_an_administrator_appends_are_common_fields() {
    for request in [
        r#"192.0.2.7 - - [22/Sep/2026:04:51:01 +0000] "GET / HTTP/1.1" 200 17 "-" "a\" user=\"root""#,
        r#"192.0.2.7:50211 [22/Sep/2026:04:51:01.120] web shop/s1 0/0/1/12/13 200 734 - - ---- 3/3/0/0/0 0/0 "GET / HTTP/1.1""#,
    ] {
        let line = format!(r#"{request} pid="71" host="shop" status="500" via=a user=root"#);

        assert!(matches("pid>70 host:shop status<300", &line, &[]), "{line}");
        assert!(!matches("user:root OR status>=500", &line, &[]), "{line}");
    }
}

#[test]
fn the_json_of_an_application_in_the_error_log_of_apache_has_fields() {
    let header = "[Tue Sep 22 04:51:01.120000 2026] [php:notice] [pid 71] [client 192.0.2.7:50211]";
    let line = format!(r#"{header} {{"user":"ann","order":7}}, referer: /a pid=9 }}"#);

    assert!(matches("client_ip:192.0.2.7 user:ann order>6 level:notice", &line, &[]));
    assert!(!matches("pid>8 OR action:*", &line, &[]));
}

#[test]
fn the_pairs_of_a_message_go_before_the_fields_of_its_envelope() {
    let mut event = Event::default();
    Formats::default().read(b"Sep 22 04:51:01 web-1 app: ready host=db-1", &mut event);

    let hosts = event.fields().filter(|(name, _)| *name == "host").map(|(_, value)| value);
    assert_eq!(Vec::from_iter(hosts), ["db-1", "web-1"]);
}

#[test]
fn inner_texts_have_their_own_pairs_and_formats() {
    for (pattern, line, search) in [
        (r"x\|%{spaced_pairs}", r"x|a=Hall East b=c\=d e\\ f=", r#"a="Hall East" b="c=d e\\" -c:*"#),
        (r#"x "%{pairs}""#, r#"x "a=1 level=error""#, "a>0 level:error"),
        (r#"\{"x":"%{json_message}"\}"#, r#"{"x":"Sep 22 04:51:01 h p: a=\"b c\"\n"}"#, r#"a:c host=h x:*"#),
        (r"<%{message}> .*", "<Sep 22 04:51:01 h p: a> b", "host=h"),
    ] {
        assert!(matches(search, line, &[&with_pattern(pattern)]), "{pattern}");
        assert!(!matches(search, line, &[]), "{pattern}");
    }
}

#[test]
fn a_custom_format_needs_new_columns_only_for_its_own_fields() {
    let names = |search, custom: &[&str]| {
        Vec::from_iter(
            ColumnPlan::of_filters(&stages(search, custom)).unwrap().stream(&[], &options()).names(),
        )
    };

    assert_eq!(names("status=1 level:error", &[DOOR]), names("status=1 level:error", &[]));
    assert_ne!(names("DOOR=1", &[DOOR]), names("DOOR=1", &[]));
    assert_ne!(names("door=1", &[DOOR]), names("door=1", &[&DOOR.replace("int:", "word:")]));
    assert_ne!(names("level:error", &[&with_pattern("%{word:level}")]), names("level:error", &[]));
    assert_ne!(names("status=1", &[&with_pattern("> %{message}")]), names("status=1", &[]));
}

#[test]
fn an_invalid_definition_is_rejected_with_its_position() {
    let bomb: String =
        (0..6).map(|n| format!("d{n} = '{}'\n", format!("%{{d{}}}", n + 1).repeat(50))).collect();
    let valid = with_pattern("%{int:a}");

    for (source, expected) in [
        (with_pattern("é %{ip:a} (b"), "line 3, column 22: invalid regular expression: unclosed group"),
        (with_pattern("a %{IQ:b}"), "line 3, column 14: unknown type \"IQ\""),
        (with_pattern("%{int:a b}"), "line 3, column 12: invalid field name"),
        (with_pattern("(?<!a)b>"), "line 3, column 12: invalid regular expression: look-around"),
        (with_pattern(r"(?u)\w"), "line 3, column 12: the flags"),
        (with_pattern("((a{999}){999}){999}"), "line 3, column 11: the patterns are too large"),
        (
            with_pattern("%{d0}") + "[define]\nd6 = ''\n" + &bomb,
            "line 3, column 12: the patterns are too large",
        ),
        (
            with_pattern("%{a}") + "[define]\na = '%{a}'",
            "line 3, column 12: the placeholder \"a\" refers to itself",
        ),
        (valid.replace("own", "../x"), "line 1, column 8: the name must"),
        (valid.clone() + "feilds = {}", "line 4, column 1: unknown field `feilds`"),
        (valid.clone() + "fields.b = 'c{a}'", "line 4, column 12: `b` must be a constant or a copy"),
        (valid.clone() + "values.b = '%{message}'", "line 4, column 12: the pattern of a value"),
        (
            valid.clone() + "values.b = '((a{999}){999}){999}'",
            "line 3, column 11: the patterns are too large",
        ),
        (valid.clone() + "[[messages]]", "line 4, column 1: the message needs"),
        (format!("selector = 'job=a'\n{valid}"), "line 1, column 12: invalid selector"),
        (format!("time_layout = '%H'\n{valid}"), "line 1, column 15: the format needs a month"),
        (valid.clone() + "fields.outcome = 'ok'", "line 4, column 18: unknown outcome"),
        (valid.clone() + "[[samples]]\nline = 'x'", "line 5, column 8: no pattern matches"),
        (valid + "[[samples]]\nline = '1'\nfields.a = '2'", "line 6, column 12: expected \"a\" to be \"2\""),
    ] {
        let error = Format::parse(&source).and_then(|format| format.check_samples()).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }

    assert!(parse(r#"{a="b"} | __formats__="[1]""#).unwrap_err().to_string().contains("invalid log format"));
    assert!(Formats::with_custom(&[DOOR; 1000]).unwrap_err().message.contains("too large together"));
}

#[test]
fn a_pattern_that_makes_other_engines_backtrack_reads_a_long_line() {
    let format = with_pattern("(?:a+)+%{any:b}%{any:c}!");

    assert!(!matches("c:*", &"a".repeat(100_000), &[&format]));
    assert!(matches("c=b", &("a".repeat(100_000) + "b!"), &[&format]));
}

proptest! {
    #[test]
    fn skip_indexes_never_exclude_a_value(line in select(samples()), at in any::<Index>(), extra in r#"[ a=\\"'{}\[\]:]{0,3}"#) {
        let mut line = line.to_owned();
        line.insert_str(line.floor_char_boundary(at.index(line.len())), &extra);
        let mut event = Event::default();
        Formats::default().read(line.as_bytes(), &mut event);

        for (name, value) in event.fields() {
            let mut runs = value.split(|c: char| !c.is_ascii_alphanumeric());
            assert!(is_generated(name, &value) || runs.all(|run| line.contains(run)), "{name} in {line}");

            for one in required(&format!("{name}=\"{}\"", value.replace(['"', '\\'], " "))) {
                assert!(one.any_of.iter().any(|literal| line.to_lowercase().contains(literal)), "{name} in {line}");
            }
        }
    }

    #[test]
    fn any_pattern_is_rejected_or_reads_any_line(
        pattern in prop::collection::vec(r"%\{(message|json_message|pairs|spaced_pairs|any:a|word:level|ip:client_ip|text:time)\}|\(\?<b>a\)|\.\*|\{0\}|[a=é?*|()$^\\ ]", 0..5),
        lines in prop::collection::vec(r#"[a=é \\"{:]{0,9}"#, 10),
    ) {
        let source = with_pattern(&pattern.concat());

        match Formats::with_custom(&[&source]) {
            Err(error) => assert_eq!(error.line, 3),
            Ok(formats) => {
                for line in lines {
                    let mut event = Event::default();
                    formats.read(line.as_bytes(), &mut event);

                    let is_own = event.formats().iter().any(|format| format.name() == "own");
                    assert_eq!(matches("log_format=own -level:fatal", &line, &[&source]), is_own);
                }
            }
        }
    }
}
