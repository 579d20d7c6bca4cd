//! The commands that invite, join, list, revoke and leave.

use tempfile::TempDir;

use super::lines::{ALL, complete, partial, push};
use super::setup::{LINK_DOWN, REJECTED, assert_fails, invite, node, start_site, wait_for_state};
use crate::harness::cluster::{grapevine, printed};
use crate::harness::until;

#[test]
fn a_site_is_queried_from_its_join_until_it_is_revoked() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").listing(REJECTED).start();
    let site = node(dir.path(), "shop").listing(LINK_DOWN).start();
    let row = || printed(&hub.run(&["site", "list"])).lines().nth(1).unwrap().to_owned();
    push(&site, "pos", "sold");

    let token = invite(&hub, "shop", &[]);
    assert!(row().starts_with("shop") && row().contains("invited"), "{}", row());
    assert!(complete(&hub, ALL).is_empty());
    assert_fails(&site.run(&["site", "join", &token[..token.len() - 3]]), 2, "incomplete");
    printed(&site.run(&["site", "join", &token]));
    assert_eq!(complete(&hub, ALL), ["shop: sold"]);
    assert_eq!(complete(&site, ALL), ["-: sold"]);
    until("the site's version", || row().contains(env!("CARGO_PKG_VERSION")).then_some(()));
    assert!(row().contains("online") && printed(&site.run(&["site", "status"])).contains("online"));
    assert!(!hub.run(&["site", "invite", "shop"]).status.success(), "a new token needs --replace");

    let clone = node(dir.path(), "clone").set("site.join", &token).listing(LINK_DOWN).start();
    push(&clone, "pos", "from another store with the same token");
    clone.says("the hub rejected");
    assert_eq!(complete(&hub, ALL), ["shop: sold"]);
    drop(clone);

    printed(&hub.run(&["site", "revoke", "shop"]));
    assert!(row().contains("revoked"), "{}", row());
    assert!(complete(&hub, ALL).is_empty());
    site.says("revoked");
    assert_eq!(site.run(&["site", "status"]).status.code(), Some(5));
    assert_fails(&site.run(&["site", "join", &token]), 4, "revoked");

    let new_token = invite(&hub, "shop", &[]);
    assert_fails(&site.run(&["site", "join", &token]), 4, "rejected");
    printed(&site.run(&["site", "join", &new_token]));
    assert_eq!(complete(&hub, ALL), ["shop: sold"]);

    printed(&site.run(&["site", "leave"]));
    wait_for_state(&hub, "shop", "offline");
    assert!(partial(&hub, ALL, "site `shop` is offline").is_empty());
    let logs = site.last_words() + &hub.last_words();
    assert!(!logs.contains(&token) && !logs.contains(&new_token), "{logs}");
}

#[test]
fn a_stopped_node_can_join_and_both_sides_remember_it() {
    let dir = TempDir::new().unwrap();
    // No other test uses this address, so the port stays free during the restart.
    let hub = node(dir.path(), "hub").at("127.0.38.1:0").start();
    let data_dir = format!("--data-dir={}", dir.path().join("ship").display());
    printed(&grapevine(&["site", "join", &invite(&hub, "ship", &[]), &data_dir]));
    let serve = node(dir.path(), "ship");
    let site = start_site(&hub, "ship", &serve);
    push(&site, "engine", "started");

    let restart = node(dir.path(), "hub").at(hub.address());
    assert!(site.stop().success() && hub.stop().success());
    let hub = restart.start();
    assert!(partial(&hub, ALL, "site `ship` is offline").is_empty());
    let _site = start_site(&hub, "ship", &serve);
    assert_eq!(complete(&hub, ALL), ["ship: started"]);
}
