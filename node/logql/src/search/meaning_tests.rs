//! Tests that a term means the same in every spelling of an address, every alphabet and every encoding of a line.

use serde_json::json;

use super::required;
use super::tests::{check, matches};

const LONG_FORM: &str = "2001:0db8:0000:0000:0000:0000:0000:0007";

fn docker(line: &str) -> String {
    json!({"log": format!("{line}\n"), "stream": "stdout", "time": "2026-09-22T04:51:01Z"}).to_string()
}

#[test]
fn an_ipv6_address_is_found_in_any_spelling() {
    let long = format!("m=\"from {LONG_FORM} failed.\"");
    let lines = ["m=\"from 2001:db8::7 port 22\"", &long, "m=[2001:DB8:0::7]:22"];

    for search in ["2001:db8::7", LONG_FORM, "m:2001:db8::7", &format!("m:{LONG_FORM}")] {
        check(search, &lines, &["m=2001:db8::70", &long.replace("0007", "0070")]);
    }
    assert!(matches("2001:db8::7", "", &[("peer", LONG_FORM)]));
    assert!(!required("2001:db8::7").is_empty());
}

#[test]
fn an_address_or_a_network_can_start_with_a_letter() {
    let inside = ["peer fd12:db8::5 closed", "peer FD12:0db8:0:0:0:0:0:5"];

    for search in ["fd00::/8", "fd12:db8::/32", "(x OR fd12:db8::5)"] {
        check(search, &inside, &["peer 2002:1::5 closed"]);
    }
    check("peer -fd00::/8", &["peer 2002:1::5 closed"], &inside);
    check("ip:(fd00::/8 OR fe80::1)", &["ip=fd12::5", "ip=fe80::1"], &["ip=fe80::2"]);
    check("dc:2001:db8::7 face:1", &["dc=2001:db8::7 face=1"], &[]);
}

#[test]
fn a_mapped_address_is_the_ipv4_address() {
    for search in ["ip:::ffff:192.0.2.7", "ip=::ffff:192.0.2.7", "::ffff:192.0.2.7", "::ffff:c000:207"] {
        check(search, &["ip=192.0.2.7", "ip=::ffff:192.0.2.7"], &["ip=192.0.2.70"]);
    }
}

#[test]
fn words_see_the_text_inside_envelopes() {
    let line = r#"{"msg":"Gr\u00f6\u00dfe of \"orders\"\tis\u001b[1m high"}"#;

    for line in [line.to_owned(), docker(line), json!({"message": docker(line)}).to_string()] {
        for search in ["größe", r#""of \"orders\"""#, r#""is high""#, r#""\"    is""#, "msg:größe"] {
            check(search, &[&line], &["other"]);
        }
    }
    check("\"a\tb\" word:b", &["a#011b"], &["a b"]);
}

#[test]
fn a_short_hexadecimal_word_in_metadata_is_ignored_only_inside_an_id_or_a_number() {
    let metadata =
        [("commit", "9c41e7b05d2a8f502c1b"), ("type", "BadRequest DeadlineExceeded"), ("pid", "4431")];
    let is_found = |search| matches(search, "stop", &metadata);

    assert_eq!(["9c41e7b", "9c41", "bad", "dead", "ceeded", "4431"].map(is_found), [true; 6]);
    assert_eq!(["502", "9c4", "e7b0", "443"].map(is_found), [false; 4]);
}

#[test]
fn a_backslash_in_a_quoted_value_can_be_literal() {
    for (search, line) in [
        (r#"user="PLANT\test""#, r#"user="PLANT\test""#),
        ("user:nancy", r#"user="PLANT\nancy""#),
        ("file:reports", r#"file="D:\reports\plan.xlsx""#),
        (r#"file="\\server\reports""#, r#"file="\\server\reports""#),
        (r#"file="C:\\new""#, r#"{"file":"C:\\new"}"#),
        (r#"file="C:\new""#, r#"{"file":"C:\\new"}"#),
        ("msg:retry", r#"msg="failed\nretry""#),
    ] {
        let lines = [line, &docker(line), &format!("Sep 22 04:51:01 gate app[7]: {line}")];

        check(search, &lines, &[r#"user="PLANT\backup" file="a\tb" other="PLANT\test reports""#]);
    }
    check("user:test", &[], &["user=\"a\test\" test"]);
}

#[test]
fn a_color_does_not_split_a_word_but_a_cursor_movement_does() {
    for escape in ["\x1b", r"\u001b", "#033"] {
        let line = "took=\x1b[33m1200\x1b[0m\x1b[Kms in\x1b[4Cbuild".replace('\x1b', escape);

        for search in ["took>1s", "1200ms", r#""in build""#] {
            check(search, &[&line], &["took=90ms"]);
        }
    }
}

#[test]
fn letters_of_all_alphabets_belong_to_a_word() {
    for name in ["site", "word"] {
        check(
            &format!("{name}:склад"),
            &["site=склад", "site=«Склад»"],
            &["site=складской", "site=автосклад"],
        );
        check(&format!("{name}:caf"), &["site=caf", "site=caf…"], &["site=café", "site=cafe\u{301}"]);
        check(&format!("{name}:東京"), &["site=東京本社"], &["site=京都"]);
        check(&format!("{name}:error"), &["site=发生error了", "site=error가", "site=⚠\u{fe0f}error"], &[]);
    }
    check("ber*", &["Berlin"], &["über"]);
    check("склад*", &["складской"], &["автосклад"]);
}

#[test]
fn the_turkish_capital_i_has_a_lower_case() {
    for search in ["işlem", "İşlem", "a:işlem"] {
        check(search, &["a=İşlem", "a=işlem", r#"{"a":"\u0130\u015flem"}"#], &["a=aşlem"]);
    }

    // The indexes of older packs have only the line as it is written.
    assert!(required("İstanbul").iter().all(|one| one.any_of == ["stanbul"]));
}

#[test]
fn a_field_can_have_a_name_in_any_alphabet() {
    let lines = [r#"{"Größe":7}"#, r#"{"gr\u00f6\u00dfe":7}"#, "größe=7", &docker(r#"{"größe":7}"#)];

    check("größe>4", &lines, &[r#"{"größe":2,"grüße":7}"#, "größe=2"]);
    check(
        "状態:closed",
        &[r#"{"状態":"closed"}"#, "現在の状態:closed"],
        &[r#"{"名前":"closed","状態":"open"}"#],
    );
    check("заказ.статус!=ok", &[r#"{"заказ":{"статус":"lost"}}"#, ""], &[r#"{"заказ":{"СТАТУС":"ok"}}"#]);
    check("gr__e>4", &lines[..2], &[]);
}
