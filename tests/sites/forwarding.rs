//! Forwarding of old and late lines across crashes, outages and the loss of a site's disk.

use std::collections::BTreeSet;

use tempfile::TempDir;

use super::lines::{ALL, COPIES, DAY_NS, complete, count, partial, wait_for_lines};
use super::setup::{
    FORWARD_RETRY, LINK_DOWN, REJECTED, TORN_WAL, invited, node, start_site, status, wait_for_state,
};
use crate::harness::client::Client;
use crate::harness::cluster::printed;
use crate::harness::push::{Form, Push};
use crate::harness::until;

/// The lines that the site `ship` has acknowledged.
#[derive(Default)]
struct Ledger(BTreeSet<String>);

impl Ledger {
    /// Pushes 20 lines with each of these ages. Half of them are errors, which the site forwards.
    fn push(&mut self, site: &Client, ages_in_days: impl IntoIterator<Item = i64>) {
        let (now, mut lines) = (site.now_ns(), Vec::new());
        for days in ages_in_days {
            for (level, offset) in ["error", "info"].repeat(10).into_iter().zip(1..) {
                let time = now - days * DAY_NS - offset;
                let line = format!("{level} at {time}");
                self.0.insert(format!("ship: {line}"));
                lines.push((time, line));
            }
        }
        site.push(Form::Json, &[Push::new([("app", "engine")], lines)]);
    }

    fn lines(&self, containing: &str) -> Vec<String> {
        self.0.iter().filter(|line| line.contains(containing)).cloned().collect()
    }

    /// Waits for forwarding, and asserts that the hub has each error once, and returns each line once.
    #[track_caller]
    fn check(&self, hub: &Client) {
        wait_for_lines(hub, COPIES, self.lines("error").len());
        assert_eq!(complete(hub, COPIES), self.lines("error"));
        assert_eq!(complete(hub, ALL), self.lines(""));
    }
}

#[test]
fn forwarded_lines_arrive_once_and_outlive_their_site() {
    let (dir, mut ledger) = (TempDir::new().unwrap(), Ledger::default());
    // No other test uses this address, so the port stays free during restarts.
    let hub = node(dir.path(), "hub").at("127.0.38.2:0").start();
    let serve_hub = node(dir.path(), "hub").at(hub.address()).listing(TORN_WAL).listing(REJECTED);
    let serve_site = invited(&hub, dir.path(), "ship").listing(LINK_DOWN).listing(TORN_WAL);
    let serve_site =
        serve_site.listing(FORWARD_RETRY).set("site.forward", r#"['{app="engine"} |= "error"']"#);

    // A backlog of 30 days builds up, in packs and in heads.
    hub.kill();
    let site = serve_site.clone().set("site.forward_rate", "1KB").start();
    ledger.push(&site, 0..=30);
    site.flush();
    ledger.push(&site, [0, 15]);

    // Both sides crash once the transfer has begun.
    let hub = serve_hub.start();
    wait_for_lines(&hub, COPIES, 1);
    assert_eq!(count(&hub, ALL), ledger.0.len());
    site.kill();
    hub.kill();
    let hub = serve_hub.start();
    let site = start_site(&hub, "ship", &serve_site);
    ledger.check(&hub);

    // Late lines arrive for days that were already forwarded.
    hub.flush();
    ledger.push(&site, [0, 7, 30]);
    ledger.check(&hub);
    until("the lag to end", || (status(&hub, "ship")["lag_seconds"] == 0).then_some(()));

    site.kill();
    wait_for_state(&hub, "ship", "offline");
    assert_eq!(partial(&hub, ALL, "site `ship` is offline"), ledger.lines("error"));

    // The site returns with an empty disk.
    std::fs::remove_dir_all(dir.path().join("ship")).unwrap();
    ledger.0.retain(|line| line.contains("error"));
    let site = start_site(&hub, "ship", &serve_site);
    ledger.check(&hub);
    ledger.push(&site, [0]);
    ledger.check(&hub);

    printed(&hub.run(&["site", "revoke", "ship"]));
    assert_eq!(complete(&hub, ALL), ledger.lines("error"));
}
