//! Tests of Grok patterns, and of the type `datetime`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

use proptest::prelude::{Just, Strategy, any, prop, prop_oneof, proptest};

use super::TYPES;
use crate::formats::Format;
use crate::formats::backtrack::CaptureScratch;
use crate::formats::matcher::Matcher;
use crate::formats::pattern::{Pattern, PatternError, Role};
use crate::formats::tests::{matches, with_pattern};

fn parse_with(source: &str, defined: &[(&str, &str)]) -> Result<Pattern, PatternError> {
    let defined =
        BTreeMap::from_iter(defined.iter().map(|(name, text)| (name.to_string(), text.to_string())));

    Pattern::parse(source, &defined, &mut (128 << 10))
}

fn parse(source: &str) -> Pattern {
    parse_with(source, &[]).unwrap()
}

/// The captures as `name=value|name=value`.
fn read(pattern: &Pattern, line: &str) -> Option<String> {
    let end = pattern.find(line.as_bytes())?;
    let mut fields = Vec::new();

    for (role, place) in pattern.captures(line.as_bytes(), end, &mut CaptureScratch::default()) {
        if let Role::Field(name) = role {
            fields.push(format!("{name}={}", String::from_utf8_lossy(&line.as_bytes()[place])));
        }
    }
    Some(fields.join("|"))
}

#[test]
fn each_type_is_valid() {
    for name in TYPES.iter().flat_map(|(names, _)| names.split(' ')) {
        let pattern = parse(&format!("%{{{name}:a}}"));

        assert!(pattern.exact.is_some(), "{name}");
        Matcher::within_limit([pattern].iter()).unwrap();
    }
}

#[test]
fn a_type_at_the_end_of_a_pattern_takes_its_whole_value() {
    for (kind, values) in [
        ("WORD", "a_1;Jürgen;é"),
        ("QS", r#""a \" b";'';`a`"#),
        ("LOGLEVEL", "WARNING;Error;info;INFORMATION"),
        ("NUMBER", "-12.50;.5"),
        ("IPORHOST", "192.0.2.17;web-1.example.net;::1;fe80::1%eth0;::ffff:192.0.2.7"),
        ("HOSTPORT", "db:5432"),
        ("MAC", "00:00:5e:00:53:01;0000.5e00.5301"),
        ("EMAILADDRESS", "shop+tea@example.net"),
        ("PATH", "/var/log/a-1.log"),
        ("URI", "https://u:p@example.net/a/b.c?d=e&f[]=1;file:///a"),
        ("MONTHNUM", "12;03"),
        ("HOUR", "23;4"),
        ("DAY", "Wednesday;Sat"),
        ("TIMESTAMP_ISO8601", "2026-09-22T04:51:01.5+02:00;2026-09-22 04:51:01,250;2026-09-22T04:51Z"),
        ("DATESTAMP", "09/22/2026 04:51:01;22.09.26-04:51:01;2026/09/22 04:51:01"),
        ("HTTPDERROR_DATE", "Tue Sep 22 04:51:01.5 2026"),
        ("JAVACLASS", "net.example.Till$1"),
    ] {
        let pattern = parse(&format!("%{{{kind}:a}}"));

        for value in values.split(';') {
            assert_eq!(read(&pattern, &format!("{value} rest")), Some(format!("a={value}")), "{kind}");
        }
    }
}

#[test]
fn pasted_patterns_give_their_fields() {
    for (source, line, expected) in [
        (
            "%{COMBINEDAPACHELOG}",
            r#"192.0.2.7 - shop [22/Sep/2026:04:51:03 +0000] "GET /a?b HTTP/1.1" 404 153 "-" "curl/8.5" 0.002"#,
            "clientip=192.0.2.7|ident=-|auth=shop|timestamp=22/Sep/2026:04:51:03 +0000|verb=GET|request=/a?b|httpversion=1.1\
             |response=404|bytes=153|referrer=-|agent=curl/8.5",
        ),
        (
            "(?m)^%{SYSLOGBASE} %{GREEDYDATA:rest}$",
            "Sep  2 04:51:01 gate postfix/smtp[7]: a\nb",
            "timestamp=Sep  2 04:51:01|logsource=gate|program=postfix/smtp|pid=7|rest=a\nb",
        ),
        (
            r"%{IP:[source][ip]}:%{POSINT:source.port:int} (?<[user-name]>\w+) %{NUMBER:[@metadata][took]:float}",
            "192.0.2.7:22 root 1.5s",
            "source_ip=192.0.2.7|source_port=22|user_name=root|_metadata_took=1.5",
        ),
        (r#"\<%{INT:a}\> \"%{DATA:b}\""#, r#"<14> "c" "d""#, "a=14|b=c"),
        ("%{GREEDYDATA}%{IP:a}", "from 192.0.2.7 at 04:51:01 by 00:00:5e:00:53:01", "a=192.0.2.7"),
        ("%{DATA}%{NUMBER:a}ms", "it took 12.5ms", "a=12.5"),
    ] {
        assert_eq!(read(&parse(source), line).as_deref(), Some(expected), "{source}");
    }
}

/// A later value of a name comes from the lenient reading.
#[test]
fn types_look_at_their_neighbors_and_at_line_breaks_as_in_grok() {
    for (source, line, expected) in [
        ("%{NOTSPACE}%{NUMBER:n}", "EUR1250", "n=1250"),
        ("%{NOTSPACE}%{NUMBER:n} due", "EUR-12.50 due", "n=-12.50"),
        (r"%{NUMBER:a}\.?%{INT:b}", "1.25.7", "a=1.25|b=7"),
        (r"\S+%{BASE16NUM:n}", "x:ff0", "n=ff0"),
        ("%{IP:a}_%{INT}", "192.0.2.7_443", "a=192.0.2.7"),
        ("%{DATA}%{IP:a}_", "peer_2001:db8::7_443", "a=2001:db8::7"),
        ("%{DATA}%{IPV4:a}", "300.1.1.1000 v192.0.2.7", "a=192.0.2.7"),
        ("%{DATA}%{TIME:t}", "at 10:30 until 11:45:00", "t=11:45:00"),
        ("%{GREEDYDATA}%{WORD:w}", "in Zürich", "w=Zürich"),
        ("%{DATA}%{QS:q}", r#"a \"b "c""#, r#"q="c""#),
        ("%{URIHOST}", "a.example:8080", "port=8080"),
        ("%{URI:a}", "https://u:p@a.example:8443/b", "a=https://u:p@a.example:8443/b|port=8443"),
        ("%{URI} %{INT:port}", "http://a.example:8080/ 22", "port=22"),
        ("took %{INT:n}$", "took 5\n\tat main", "n=5"),
        ("%{WORD} %{GREEDYDATA:m}", "a b\nc", "m=b|m=b\nc"),
        ("%{GREEDYDATA} %{INT:n}", "a 1\nb 2", "n=1"),
        (r"%{WORD}\n^%{WORD:w}", "a\nb", "w=b"),
        ("(?m)%{WORD} %{GREEDYDATA:m}", "a b\nc", "m=b\nc"),
        ("%{WORD} %{text:m}", "a b\nc", "m=b\nc"),
    ] {
        // The second pattern is too unusual for `backtrack`.
        for source in [source.to_owned(), format!(r"(?:\B|\b){source}")] {
            assert_eq!(read(&parse(&source), line).as_deref(), Some(expected), "{source}");
        }

        let format = with_pattern(source);
        assert!(matches("log_format=own", line, &[&format]), "{source}");
    }
}

#[test]
fn a_line_that_only_release_0_5_matches_keeps_its_fields() {
    for (source, line, expected) in [
        ("a %{DATA:b} c", "a 1\n2 c", "b=1\n2"),
        ("%{NUMBER:a}-%{NUMBER:b}", "1-5", "a=1|b=5"),
        ("%{TIME:t} up", "10:30 up", "t=10:30"),
        ("%{WORD} %{TIME:t}?", "at 10:30", "t=10:30"),
    ] {
        assert_eq!(read(&parse(source), line).as_deref(), Some(expected), "{source}");
    }

    let format = with_pattern("%{WORD} %{GREEDYDATA:m}");
    assert!(matches("m:cause", "a b\ncause", &[&format]));

    let with_sample = format + "[[samples]]\nline = \"a b\\nc\"\nfields.m = \"b\\nc\"";
    Format::parse(&with_sample).unwrap().check_samples().unwrap();
}

#[test]
fn a_line_that_a_guard_rejects_goes_to_the_next_pattern() {
    let format = with_pattern("%{IP:a}%{INT}") + "[[messages]]\npattern = '%{IP:b}|%{DATA:c}_%{IP}'";

    assert!(matches("c=192 -a:*", "192_192.0.2.7", &[&format]));
    assert!(matches("b=192.0.2.77 -a:*", "192.0.2.77", &[&format]));
}

#[test]
fn a_pattern_that_backtracks_reads_a_long_line_exactly() {
    let line = format!("{}EUR1250! end\nx y 7! end", "a b ".repeat(5000));
    let pattern = parse("%{GREEDYDATA} %{GREEDYDATA} %{NOTSPACE}%{NUMBER:n}! %{GREEDYDATA}");

    assert_eq!(read(&pattern, &line).as_deref(), Some("n=1250"));
}

#[test]
fn only_a_grok_pattern_without_a_dollar_ignores_the_rest() {
    let sources = ["a %{INT}", "^a %{INT}", "a %{INT}$", "a %{int}", "a %{int:b.c}", "%{INT}"];

    assert_eq!(
        sources.map(|source| parse(source).find(b"a 12 b")),
        [Some(4), Some(4), None, None, None, None]
    );
}

#[test]
fn unsupported_syntax_has_an_error_that_says_what_to_write() {
    for (rest, offset, advice) in [
        ("(?<![0-9])a", 0, "match the neighboring text"),
        ("(?=a)", 0, "match the neighboring text"),
        ("(?>a)", 2, "write `(?:`"),
        ("(a|b*+)", 5, "remove the `+`"),
        (r"(a)\1", 3, "repeat the group's pattern"),
        (r"\k<a>", 0, "repeat the group's pattern"),
        (r"\h", 0, "write `[0-9A-Fa-f]`"),
        ("{a}", 1, r"write `\{`"),
        ("%{GREEDYDATA:a}%{NUMBER:b}", 15, "use DATA"),
    ] {
        let error = parse_with(&format!("%{{INT}} {rest}"), &[]).unwrap_err();

        assert!(error.offset == 7 + offset && error.message.contains(advice), "{rest}: {error:?}");
    }
}

#[test]
fn patterns_of_release_0_4_keep_their_meaning() {
    let pattern = parse_with(r"^\<%{IP:a}\> %{datetime:b} c++c", &[("IP", "x"), ("datetime", "y")]).unwrap();

    assert_eq!(read(&pattern, "x y cc").as_deref(), Some("a=x|b=y"));
    assert_eq!(read(&pattern, "x y cc d"), None);

    for source in ["%{IP}", "%{datetime}", "%{int:a:int}", "%{int:a.b}", "(?<[a]>b)"] {
        parse(source);
    }
}

#[test]
fn datetime_matches_a_whole_timestamp_and_nothing_after_it() {
    let pattern = parse("%{datetime}.*");
    assert_eq!(pattern.hir.properties().explicit_captures_len(), 0);

    for time in [
        "Sat 2027-01-02 00:00:00 UTC",
        "Sat 2027-07-03 00:00:00 MESZ",
        "2027-07-03 00:00:00.5 +0200 CEST",
        "2027-01-02T00:00:00.120000000Z",
        "2027/01/02 00:00:00,120",
        "Jan  2 00:00:00",
        "Sat Jan  2 00:00:00.5 2027",
        "Sat Jan  2 00:00:00 UTC 2027",
        "Sat, 02 Jan 2027 00:00:00 GMT+1",
        "02/Jan/2027:00:00:00 -0500",
        "Jan 2, 2027 4:51:01 AM",
        "20270102T000000Z",
        "02.01.2027 00:00:00",
    ] {
        for rest in ["", " a", ": a", " GET /", " POST /", " -12 degrees", " ESTABLISHED"] {
            assert_eq!(pattern.find(format!("{time}{rest}").as_bytes()), Some(time.len()), "{time}{rest}");
        }
    }
    assert!(!pattern.is_match(b"[Jan  2 00:00:00]") && !pattern.is_match(b"<14>Jan  2 00:00:00"));
}

fn addresses() -> impl Strategy<Value = IpAddr> {
    let sparse = prop::array::uniform8(prop_oneof![Just(0), any::<u16>()]);

    prop_oneof![any::<IpAddr>(), sparse.prop_map(|groups| Ipv6Addr::from(groups).into())]
}

proptest! {
    #[test]
    fn generated_values_are_captured_exactly(address in addresses(), number in -1e6..1e6, text in "[ -~]{0,12}") {
        static PATTERN: LazyLock<Pattern> = LazyLock::new(|| parse("%{IPORHOST:a} %{QS:b} %{NUMBER:c:float} %{IP:d}"));

        assert_eq!(
            read(&PATTERN, &format!("{address} {text:?} {number} {address} {text}")),
            Some(format!("a={address}|b={text:?}|c={number}|d={address}"))
        );
    }

    #[test]
    fn any_pattern_is_rejected_or_matches_as_in_a_set(
        parts in prop::collection::vec(r"%\{(DATA|GREEDYDATA|WORD|NUMBER|SPACE)(:\[?a[.\]]?(:int)?)?\}|\(\?[>=:]|[a1é?*+|()$^\\<{ ]", 0..6),
        lines in prop::collection::vec("[a1é .<]{0,9}", 10),
    ) {
        let source = parts.concat();

        match parse_with(&source, &[]) {
            Err(error) => assert!(source.is_char_boundary(error.offset)),
            Ok(pattern) => {
                let matcher = Matcher::unlimited([&pattern.hir].into_iter());

                for line in lines {
                    let end = matcher.find(line.as_bytes()).map(|(_, end)| end);
                    let end = end.or_else(|| pattern.is_exact_match(line.as_bytes()).then_some(line.len()));
                    assert_eq!(pattern.find(line.as_bytes()), end);
                    assert_eq!(read(&pattern, &line).is_some(), end.is_some());
                }
            }
        }
    }
}
