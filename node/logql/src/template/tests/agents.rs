//! The functions that only the templates of agents have. Expected values follow sprig's documentation.

use super::{Line, Template, TemplateError};

fn render(source: &str) -> Result<String, TemplateError> {
    let mut out = Vec::new();
    Template::parse_for_agents(source)?.render(&Line::sample(), &mut out)?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn sprig_functions_give_their_documented_results() {
    for (source, expected) in [
        (r#"{{ if ge (atoi .n) 40 }}high{{ end }} {{ atoi "08" }} {{ atoi "x" }}"#, "high 8 0"),
        (r#"{{ int64 .n | add1 }} {{ toDecimal "0777" }} {{ biggest 1 3 }}"#, "43 511 3"),
        (
            r#"{{ splitList " " .s | last }} {{ (split " " .s)._0 }} {{ (splitn "l" 2 .s)._1 }}"#,
            "World Hello lo World",
        ),
        (r#"{{ index (splitList "" "aé") 1 }} {{ splitList "," "" | len }}"#, "é 1"),
        (r#"{{ list 1 2 2 3 | uniq | rest | reverse | join "-" }} {{ mustFirst (list "a") }}"#, "3-2 a"),
        (
            r#"{{ concat (until 2) (untilStep 9 5 -2) }} {{ prepend (append (list 1) 2) 0 | initial }}"#,
            "[0 1 9 7] [0 1]",
        ),
        (
            r#"{{ has .app (list "x" "y") }} {{ has 1 (list "1") }} {{ without (list 1 2) 1 }}"#,
            "true false [2]",
        ),
        (r#"{{ list "b" "" "a" | compact | sortAlpha }}"#, "[a b]"),
        (r#"{{ get (dict "42" "warn") .n }}{{ get (dict) "a" }} {{ hasKey . "app" }}"#, "warn true"),
        (r#"{{ dig "a" "b" 0 (dict "a" (dict "b" 7)) }} {{ dig "z" 5 (dict) }}"#, "7 5"),
        (
            r#"{{ pick . "app" "n" | toJson }} {{ omit (dict "a" 1 "b" 2) "a" | keys }}"#,
            r#"{"app":"x","n":"42"} [b]"#,
        ),
        (r#"{{ fromJson .j | toJson }}"#, r#"{"f":1.5,"k":[1,2,{"z":"y"}],"n":null}"#),
        (r#"{{ toJson "<" }} {{ toRawJson "<" }}"#, r#""\u003c" "<""#),
        (r#"{{ (fromJson `{"id":1234567890123456789}`).id }}"#, "1234567890123456789"),
        (
            r#"{{ cat "a" 1 nil }} {{ quote 1 "b" }} {{ squote .app }} {{ toString 2 | len }}"#,
            r#"a 1 "1" "b" 'x' 1"#,
        ),
        (
            r#"{{ abbrev 5 .s }} {{ initials .s }} {{ untitle .s }} {{ swapcase .s }}"#,
            "He... HW hello world hELLO wORLD",
        ),
        (
            r#"{{ snakecase "HTTPServerName" }} {{ kebabcase .s }} {{ camelcase "http_server" }}"#,
            "http_server_name hello-world HttpServer",
        ),
        (
            r#"{{ base "/a/b.log" }} {{ dir "/a/b.log" }} {{ ext "/a/b.log" }} {{ osClean "a/../../b/" }}"#,
            "b.log /a .log ../b",
        ),
        (
            r#"{{ regexFindAll "[2468]" "123456789" -1 }} {{ regexSplit "z+" "pizza" -1 }}"#,
            "[2 4 6 8] [pi a]",
        ),
        (
            r#"{{ regexFind "W.." .s }} {{ mustRegexMatch "^H" .s }} {{ regexQuoteMeta "1.2-3" }}"#,
            r"Wor true 1\.2-3",
        ),
        (
            r#"{{ kindOf . }} {{ kindIs "string" .s }} {{ all 1 0 }} {{ any 1 0 }} {{ plural "a" "b" 2 }}"#,
            "map true false true b",
        ),
        (r#"{{ dateInZone "15:04" (toDate "15:04" "10:00" | dateModify "-1.5h") "UTC" }}"#, "08:30"),
        (
            r#"{{ date_in_zone "15:04" 0 "Asia/Tokyo" }} {{ htmlDate 0 }} {{ ago 1799999905 }}"#,
            "09:00 1970-01-01 1m35s",
        ),
        (r#"{{ adler32sum "Wikipedia" }}"#, "300286872"),
    ] {
        assert_eq!(render(source).as_deref(), Ok(expected), "{source}");
    }
}

#[test]
fn queries_do_not_get_these_functions() {
    for source in ["{{ env `HOME` }}", "{{ until 3 }}"] {
        assert!(Template::parse(source).is_err() && render(source).is_ok(), "{source}");
    }
}

#[test]
fn collections_are_limited_in_size_and_depth() {
    for source in [
        "{{ until 9000000000 }}",
        r#"{{ repeat 100000 "a" | splitList "" }}"#,
        r#"{{ until 60000 | join (repeat 1000 "a") }}"#,
        "{{ $x := list }}{{ range until 30 }}{{ $x = list $x $x }}{{ end }}{{ $x }}",
        "{{ $x := list }}{{ range until 50000 }}{{ $x = dict `a` $x }}{{ end }}",
        r#"{{ $x := list (repeat 3000000 "a") }}{{ concat $x $x }}"#,
        "{{ first 1 }}",
    ] {
        assert!(matches!(render(source), Err(TemplateError::Render { .. })), "{source}");
    }
}
