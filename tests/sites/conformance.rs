//! Compares a hub of three sites with one node that has all lines, on the queries of the LogQL conformance suite.

use serde_json::Value;
use tempfile::TempDir;

use super::setup::{invited, node, start_site};
use crate::harness::node::Serve;
use crate::query::conformance::{LANGUAGE_LIMITS, sit};

/// Runs the comparison with this `site.forward` at the sites `a`, `b` and `c`, and returns its totals.
fn compare(forward: [&str; 3], flags: &[&str]) -> Value {
    let dir = TempDir::new().unwrap();
    let for_suite = |serve: Serve| {
        LANGUAGE_LIMITS
            .iter()
            .fold(serve.set("tenancy", "header"), |serve, limit| serve.with(format!("--set={limit}")))
    };
    let [hub, store] = ["hub", "store"].map(|name| for_suite(node(dir.path(), name)).start());
    let mut urls = format!("--hub {} --store {}", hub.url(), store.url());
    let mut sites = Vec::new();
    for (name, rules) in ["a", "b", "c"].into_iter().zip(forward) {
        let site =
            start_site(&hub, name, &for_suite(invited(&hub, dir.path(), name)).set("site.forward", rules));
        urls += &format!(" --site {name} {}", site.url());
        sites.push(site);
    }
    let arguments: Vec<&str> = urls.split(' ').chain(flags.iter().copied()).collect();
    let (output, succeeded) = sit("sites_exam.py", &arguments);
    assert!(succeeded, "{output}");
    serde_json::from_str(&output).expect(&output)
}

#[test]
fn streams_at_three_sites_give_the_results_of_one_store() {
    let totals = compare(["[]"; 3], &[]);
    assert!(
        totals["compared"].as_u64() > Some(500) && totals["with_site_label"].as_u64() > Some(200),
        "{totals}"
    );
}

#[test]
fn forwarded_lines_do_not_change_the_results() {
    let forward = ["[]", r#"['{app=~".+"}']"#, r#"['{env="prod"} |= "1"']"#];
    let copies = [r#"--forwarded={site="b"}"#, r#"--forwarded={site="c", env="prod"} |= "1""#];
    let totals = compare(forward, &[copies, ["--split-streams", "--only=engine"]].concat());
    assert!(totals["compared"].as_u64() > Some(150) && totals["copies"].as_u64() > Some(100), "{totals}");
}
