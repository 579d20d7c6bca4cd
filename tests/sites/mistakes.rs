//! Mistakes with `grapevine site` and the `[site]` settings, each of which must fail without an effect.

use tempfile::TempDir;

use super::setup::{LINK_DOWN, assert_fails, invite, node, sites};
use crate::harness::cluster::{grapevine, printed};

#[test]
fn a_command_changes_no_other_node_than_the_one_in_its_data_directory() {
    let dir = TempDir::new().unwrap();
    let [hub, shop, other] = ["hub", "shop", "other"].map(|name| node(dir.path(), name).start());
    let data_dir = |name: &str| format!("--data-dir={}", dir.path().join(name).display());
    let join = ["site", "join", &invite(&hub, "shop", &[]), &data_dir("shop")];

    assert_fails(&other.run(&join), 2, "pass its URL with --addr");
    assert!(printed(&other.run(&["site", "status"])).contains("has not joined"));
    printed(&shop.run(&join));
    assert_fails(&shop.run(&["site", "leave", &data_dir("typo")]), 2, "does not exist");
    assert!(printed(&shop.run(&["site", "status"])).contains("online"));
    assert!(shop.stop().success());
}

#[test]
fn an_invitation_that_cannot_work_registers_no_site() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").start();
    assert_fails(&hub.run(&["site", "invite", "shop", "--url=http://hub.invalid"]), 2, "http.tls_cert");
    assert_fails(&hub.run(&["site", "invite", "shop", "--trust=/nonexistent"]), 1, "/nonexistent");
    assert_fails(&hub.run(&["site", "invite", "../shop"]), 2, "invalid site name");
    assert!(sites(&hub).is_empty());
}

#[test]
fn an_unreachable_hub_fails_a_join_unless_the_check_is_skipped() {
    let dir = TempDir::new().unwrap();
    let [hub, shop] = ["hub", "shop"].map(|name| node(dir.path(), name).listing(LINK_DOWN).start());
    let token = invite(&hub, "shop", &["--url", &format!("{}/elsewhere", hub.url())]);
    assert_fails(&shop.run(&["site", "join", &token]), 3, "grapevine: cannot reach the hub");
    assert!(printed(&shop.run(&["site", "status"])).contains("has not joined"));
    printed(&shop.run(&["site", "join", &token, "--no-check"]));
    shop.says(LINK_DOWN);
}

#[test]
fn config_check_reports_each_invalid_site_setting_with_its_line() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("site.toml");
    std::fs::write(&file, "[site]\nselectors = ['{app']\njoin = 'gvsite1-abc'\n").unwrap();
    let output = grapevine(&["config", "check", file.to_str().unwrap()]);
    assert_fails(&output, 2, "site.toml:2: `site.selectors`: invalid selector");
    assert_fails(&output, 2, "site.toml:3: `site.join`: the site token is incomplete");
}
