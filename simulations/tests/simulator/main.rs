//! The simulator's tests. Each runs one simulation at a time, because the test runner runs tests in parallel.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on should say where")]

#[allow(unreachable_pub, reason = "shared with the tests of the node")]
#[path = "../../../tests/harness/browser.rs"]
mod browser;
#[allow(unreachable_pub, reason = "shared with the tests of the node")]
#[path = "../../../tests/harness/tools.rs"]
mod tools;

mod any_site_search;
mod backups;
mod bug_names;
mod doctor;
mod fixed_faults;
mod fleets;
mod harness;
mod hosts;
mod index;
mod lone_node;
mod long;
mod mount_points;
mod page;
mod readme;
mod regressions;
mod scenarios;
mod slow_bodies;
mod smoke;
mod workers;
