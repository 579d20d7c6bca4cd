//! Tests calendar ranges and CSV output.

use tempfile::TempDir;

use super::{printed, run};
use crate::harness::client::Client;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};

/// The start and the end of October 2025 in Berlin, where summer time ends in that month.
const START: i64 = 1_759_269_600_000_000_000;
const END: i64 = 1_761_951_600_000_000_000;
const OCTOBER: [&str; 3] = ["query", "--range=2025-10", "--timezone=Europe/Berlin"];

/// Pushes 40 lines in October, and one line just outside each of its ends.
fn push_month(node: &Client) {
    let mut lines = vec![(START - 1, "before".to_owned()), (START, "=1+1".to_owned())];
    lines.extend((1..39).map(|n| (START + n, format!("line {n}"))));
    lines.push((END - 1, r#"level=error USER=007 host="a, b""#.to_owned()));
    lines.push((END, "after".to_owned()));

    node.push(Form::Json, &[Push::new([("instance", "db1"), ("service_name", "shop")], lines)]);
}

#[test]
fn a_month_is_exported_whole_with_local_times_and_sources() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("limits.discover_log_levels", "true").start();
    push_month(&node);
    let query = |arguments: &[&str]| printed(&node, &[&OCTOBER, arguments].concat(), "");

    let csv = query(&["-ocsv", "--columns=user", "--batch=7", "--forward", "-healthz"]);
    let csv = csv.replace(r#""{instance=""db1"", service_name=""shop""}""#, "STREAM");
    let rows: Vec<&str> = csv.strip_prefix('\u{feff}').unwrap().lines().collect();
    let last = concat!(
        r#""2025-10-31T23:59:59.999999999+01:00","error","db1","shop","'007","#,
        r#""level=error USER=007 host=""a, b""",STREAM"#
    );
    assert_eq!(rows[0], r#""time","level","host","service","user","line","stream""#);
    assert_eq!(rows[1], r#""2025-10-01T00:00:00.000000000+02:00","unknown","db1","shop","","'=1+1",STREAM"#);
    assert_eq!(rows[40..], [last]);
    assert_eq!(query(&["instance:db1"]).matches(r#"instance="db1""#).count(), 40);

    let count = r#"sum by (instance) (count_over_time({instance="db1"} != "after" [$__range]))"#;
    let csv = query(&["-ocsv", "--instant", count]);
    assert!(csv.contains("\"value\"\r\n\"db1\",\"2025-") && csv.ends_with("+01:00\",40\r\n"), "{csv}");

    let since = printed(&node, &["query", "--to=2025-11-02", "--since=30d", "-ocsv", "--instant", count], "");
    assert!(since.contains("\"db1\""), "{since}");

    let streams = printed(&node, &["series", "--range=Oct 2025", "-ocsv"], "");
    assert_eq!(streams, "\u{feff}\"instance\",\"service_name\"\r\n\"db1\",\"shop\"\r\n");

    let separated = printed(&node, &["series", "--range=Oct 2025", "-ocsv", "--separator=semicolon"], "");
    assert_eq!(separated, streams.replace(',', ";"));

    for list in
        ["labels", "alert list", "silence list", "formats list", "site list", "site status", "capacity"]
    {
        let csv = printed(&node, &Vec::from_iter(list.split(' ').chain(["-ocsv"])), "");
        assert!(csv.starts_with("\u{feff}\"") && csv.ends_with("\"\r\n"), "{list}: {csv}");
    }
}

#[test]
fn an_export_never_omits_lines_silently() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    push_month(&node);

    for (flags, code) in [
        (["-qocsv", "--limit=39"], 5),
        (["-qojsonl", "--limit=39"], 5),
        (["-qocsv", "--limit=40"], 0),
        (["-qocsv", "-C1"], 2),
        (["-qocsv", "--instant"], 2),
        (["-q", "--columns=user"], 2),
    ] {
        let output = run(&node, &[&OCTOBER[..], &flags, &["instance:db1"]].concat(), "");
        assert_eq!((output.status.code(), output.stderr.is_empty()), (Some(code), code == 0), "{output:?}");
    }

    let output = run(&node, &["query", "--timezone=UTC", "--from=2025-10", "--to=2025-10-31", "USER"], "");
    let note = "note: --to excludes 2025-10-31; use --range '2025-10 to 2025-10-31' to include it\n";
    assert_eq!(String::from_utf8_lossy(&output.stderr), note);
    assert!(output.status.success() && output.stdout.is_empty());
}

#[test]
fn a_column_has_all_values_of_a_nested_field() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let line = concat!(
        r#"INFO {"items":[{"sku":"a"},{"sku":"b"}],"cart":{"total":1.10},"ids":[1,123456789012345678901],"#,
        r#""User-Agent":"curl","@v":"two","app":["x","y"],"id":"small","ID":"large"}"#
    );
    let without_arrays = r#"INFO {"a.b":"dot","a_b":"underscore","a-b":"dash"}"#;
    let lines = vec![(START, line.to_owned()), (START + 1, without_arrays.to_owned())];
    node.push(Form::Json, &[Push::new([("app", "shop")], lines)]);

    for (column, expected) in [
        ("items", r#"[{"sku":"a"},{"sku":"b"}]"#),
        ("items.sku", r#"["a","b"]"#),
        ("cart", r#"{"total":1.10}"#),
        ("cart_total", "1.10"),
        ("IDs", "[1,123456789012345678901]"),
        ("User-Agent", "curl"),
        ("@v", "two"),
        ("app", "shop"),
        ("carts", ""),
        ("id", "small"),
        ("ID", "large"),
        ("a.b", "dot"),
        ("a_b", "underscore"),
        ("a-b", "dash"),
    ] {
        let flags = ["-qocsv", "--columns", column, r#"{app="shop"}"#];
        let csv = printed(&node, &[&OCTOBER[..], &flags].concat(), "");
        assert!(csv.contains(&format!(r#","{}","INFO "#, expected.replace('"', r#""""#))), "{column}: {csv}");
    }
}
