//! Starts hubs and sites, and runs `grapevine site` for them.

use std::path::Path;
use std::process::Output;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::Value;

use crate::harness::client::Client;
use crate::harness::cluster::{grapevine, printed};
use crate::harness::node::{Node, Serve};
use crate::harness::until;

/// What a site logs while it has no link.
pub const LINK_DOWN: &str = "failed to connect to the hub";
/// What a site logs if a failure interrupts forwarding.
pub const FORWARD_RETRY: &str = "failed to forward";
/// What a hub logs about a token that it does not accept.
pub const REJECTED: &str = "rejected a site's connection";
/// What a node may log after `kill -9`.
pub const TORN_WAL: &str = "incomplete record";

/// A node with its own data directory below `dir`.
pub fn node(dir: &Path, name: &str) -> Serve {
    configured(Serve::on(&dir.join(name)))
}

/// Adds no labels to streams, and waits for sites that an overloaded host has stalled.
pub fn configured(serve: Serve) -> Serve {
    serve.set("limits.discover_service_name", "[]").set("hub.site_timeout", "1m")
}

/// Runs `grapevine site invite`, and returns the token.
pub fn invite(hub: &Client, name: &str, flags: &[&str]) -> String {
    let output = printed(&hub.run(&[&["site", "invite", name], flags].concat()));
    output.lines().last().unwrap().to_owned()
}

/// Invites a site, and returns the options with which it joins.
pub fn invited(hub: &Client, dir: &Path, name: &str) -> Serve {
    node(dir, name).set("site.join", &invite(hub, name, &[]))
}

/// Starts a site, and waits until it is online.
pub fn start_site(hub: &Client, name: &str, serve: &Serve) -> Node {
    let site = serve.start();
    wait_for_state(hub, name, "online");
    site
}

/// The sites that the client may see.
pub fn sites(hub: &Client) -> Vec<Value> {
    serde_json::from_value(hub.get("/sites").expect(200).json()["sites"].take()).unwrap()
}

/// What the hub reports about a site, or null.
pub fn status(hub: &Client, name: &str) -> Value {
    sites(hub).into_iter().find(|site| site["name"] == name).unwrap_or_default()
}

pub fn wait_for_state(hub: &Client, name: &str, state: &str) {
    until(&format!("the site {name} to be {state}"), || (status(hub, name)["state"] == state).then_some(()));
}

/// Asserts that a command exited with this code, and printed this text on standard error.
#[track_caller]
pub fn assert_fails(output: &Output, code: i32, text: &str) {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
}

/// Adds a user to a users file, and returns the bearer token.
pub fn add_user(file: &Path, name: &str, flags: &[&str]) -> String {
    printed(&grapevine(&[&["user", "token", name, "--file", file.to_str().unwrap()], flags].concat()))
}

/// Requires logins, and returns the token of `ada`, who has all permissions.
pub fn with_admin(serve: Serve, users_file: &Path) -> (Serve, String) {
    let flags =
        ["--tenant=*", "--permission=read", "--permission=write", "--permission=admin", "--permission=audit"];
    (serve.set("http.users", users_file.to_str().unwrap()), add_user(users_file, "ada", &flags))
}

/// The `Authorization` header that a site sends. A token begins with the name and the secret, each after its length.
pub fn authorization(token: &str) -> String {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(token.strip_prefix("gvsite1-").unwrap()).unwrap();
    let (name, rest) = bytes[1..].split_at(bytes[0].into());
    let secret = &rest[1..=usize::from(rest[0])];
    format!("Basic {}", BASE64_STANDARD.encode([name, secret].join(&b':')))
}
