//! Tests `query --by` and `--stat`, and that a search which resembles a function is no LogQL.

use tempfile::TempDir;

use super::{printed, run};
use crate::harness::node::Serve;

const LINES: &str = "status=404 path=/a took=100ms size=1\nstatus=404 path=/a took=300ms size=2\n\
    {\"status\":404,\"path\":\"/b\",\"took\":\"2s\",\"size\":4}\nstatus=404 path=/a size=8\nstatus=200 path=/c size=16\n\
    max(retries) reached, count (5)\n";

#[test]
fn a_search_is_grouped_by_a_field_with_a_count_or_a_function() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    printed(&node, &["push", "--label=job=web"], LINES);
    let check = |arguments: &[&str], expected: &[&str], note: &str| {
        let output = run(&node, &[&["query"], arguments].concat(), "");
        let [table, notes] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        let rows = table.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace()).join(" "));

        assert_eq!(Vec::from_iter(rows), expected, "{arguments:?}: {output:?}");
        assert!(
            output.status.success() && notes.contains(note) && notes.is_empty() == note.is_empty(),
            "{output:?}"
        );
    };

    check(&["status=404", "--by", "path"], &["3 /a", "1 /b"], "");
    check(&["status=404", "--by", "path", "-n", "1"], &["3 /a"], "there are more groups");
    check(&["status=404", "--by", "job,path", "--stat", "sum:size"], &["11 web /a", "4 web /b"], "");
    check(&["--by", "path", "--stat", "avg:took:duration"], &["2 /b", "0.2 /a"], "");
    check(&["--stat", "median:size"], &["4"], "");
    check(&[r#"{job="web"} | json"#, "--stat", "count"], &["6"], "");
    check(&["--by", "service"], &["6 web"], "");
    check(&["--by", "pth"], &["6 -"], "no matching line has the fields");
    check(&["--stat", "max:took"], &[], "add :duration");

    for wrong in [&["vector(1)", "--by", "path"][..], &["--stat", "mean:size"], &["--by", "path", "-C", "1"]]
    {
        assert_eq!(run(&node, &[&["query"], wrong].concat(), "").status.code(), Some(2), "{wrong:?}");
    }
}

#[test]
fn more_groups_than_a_node_allows_give_the_highest_ones_and_a_warning() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("limits.max_query_series", "2").start();
    printed(&node, &["push", "--label=job=web"], "a=x n=1\na=x n=2\na=x n=3\na=y n=4\na=y n=5\na=z n=6\n");

    for flags in [&["-ocsv"][..], &["-n0"], &["-n2"], &[]] {
        let output = run(&node, &[&["query", "--by", "a"], flags].concat(), "");
        let [table, notes] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));

        assert_eq!(["x", "y", "z"].map(|value| table.contains(value)), [true, true, false], "{output:?}");
        assert!(output.status.code() == Some(5) && notes.contains("only the 2 highest groups"), "{output:?}");
    }
}

#[test]
fn a_function_without_a_selector_is_a_search_and_no_server_error() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    printed(&node, &["push", "--label=job=web"], LINES);

    for search in ["max(retries)", "count (5)"] {
        assert_eq!(printed(&node, &["query", "-oraw", search], ""), "max(retries) reached, count (5)\n");
    }
    for query in ["count (5)", "topk(1, 1 + 1)", "max(retries)"] {
        for path in ["/loki/api/v1/query", "/loki/api/v1/query_range"] {
            assert_eq!(node.ask(path, &[("query", query)]).status, 400, "{query}");
        }
    }
}
