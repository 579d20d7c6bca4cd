//! Pastes what a row shows of a line as a search, which must find that line.

use proptest::prelude::{ProptestConfig, proptest};
use proptest::sample::select;
use serde_json::json;

use super::lex::quoted;
use super::notes::tests::correction;
use super::tests::matches;
use crate::formats::{Formats, built_in};
use crate::line_summary::Summarizer;
use crate::stage::entry::{self, EntryScratch, colors};
use crate::stage::extract::Flow;

const OTHER_LINES: [&str; 6] = [
    r#"{"msg":"Größe \"a\" über C:\\new","stack":"at a\n\tat b","状態":"閉 🙂"}"#,
    r#"level=warn user="PLANT\test" file="\\server\reports" msg="İşlem <a> & 'b'""#,
    "build \x1b[33m1200\x1b[0mms, \x1b[1mdone\x1b[0m",
    r"склад: open C:\new\table.txt",
    "a\tb *c* (d) -e OR f:g",
    "sensor=4500\u{212a}-panel",
];

fn lines() -> Vec<&'static str> {
    built_in().iter().flat_map(|format| format.sample_lines()).chain(OTHER_LINES).collect()
}

/// As Python writes JSON.
fn in_ascii(json: &str) -> String {
    let escaped =
        |unit: u16| if unit < 128 { char::from(unit as u8).to_string() } else { format!("\\u{unit:04x}") };

    json.encode_utf16().map(escaped).collect()
}

const ENVELOPES: [fn(&str) -> String; 8] = [
    str::to_owned,
    |line| format!("Sep 22 04:51:01 gate app[7]: {line}"),
    |line| {
        format!(
            "<134>1 2026-09-22T04:51:01Z gate app 7 - - {}",
            line.replace('\t', "#011").replace('\n', "#012")
        )
    },
    |line| format!("2026-09-22T04:51:01.120000000Z stdout F {line}"),
    |line| format!("web-1  | {line}"),
    |line| {
        json!({"log": format!("{line}\n"), "stream": "stdout", "time": "2026-09-22T04:51:01Z"}).to_string()
    },
    |line| in_ascii(&json!({"message": line}).to_string()),
    |line| {
        json!({"message": line})
            .to_string()
            .replace('/', r"\/")
            .replace('<', r"\u003c")
            .replace('&', r"\u0026")
    },
];

/// The fields, and the texts of the row.
fn shown(line: &str) -> (Vec<(String, String)>, [String; 3]) {
    let mut fields = Vec::new();
    entry::scan(line.as_bytes(), &[], &mut EntryScratch::default(), &mut |mut field| {
        fields.push((field.name.to_owned(), String::from_utf8_lossy(field.value()).into_owned()));
        Flow::Continue
    });

    let summary = json!(Summarizer::new(&[]).summarize(&Formats::default(), &[], line.as_bytes(), &[]));
    (fields, ["message", "text", "detail"].map(|name| summary[name].as_str().unwrap_or_default().to_owned()))
}

fn check_line(line: &str) {
    let (fields, [message, text, detail]) = shown(line);

    // A summary is not in the line, and neither is a message whose first word a relay has moved. They get a note.
    for text in [format!("{text}  {detail}").trim(), &text, &message].map(quoted) {
        let is_found = |search: &str| matches(search, line, &[]);
        assert!(
            is_found(&text) || correction(&text, line).is_some_and(|other| is_found(&other)),
            "{text} in {line}"
        );
    }

    // `level` means the level of the line, whatever its fields are.
    for (name, value) in fields.iter().filter(|(name, _)| !super::field::is_level(name)) {
        for operator in ["=", ":"] {
            assert!(
                matches(&format!("{name}{operator}{}", quoted(value)), line, &[]),
                "{name} {value:?} in {line}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn a_row_and_the_value_of_each_field_find_their_line(
        line in select(lines()),
        envelopes in [select(&ENVELOPES[..]), select(&ENVELOPES[..])],
    ) {
        check_line(&envelopes[1](&envelopes[0](line)));
    }

    #[test]
    fn the_text_of_a_line_finds_it_in_any_envelope(
        line in select(&OTHER_LINES[..]),
        envelopes in [select(&ENVELOPES[..]), select(&ENVELOPES[..])],
    ) {
        let wrapped = envelopes[1](&envelopes[0](line));
        let (fields, _) = shown(line);
        let plain = String::from_utf8_lossy(colors::strip(line.as_bytes(), &mut Vec::new())).into_owned();

        for text in fields.iter().map(|(_, value)| value).chain([&plain]) {
            assert!(matches(&quoted(text), &wrapped, &[]), "{text:?} in {wrapped}");
        }
    }
}
