//! The validation, the permissions and the durability of custom formats.

use std::fs;

use serde_json::json;
use tempfile::TempDir;

use super::{TILL, large, put, search};
use crate::harness::cluster::{grapevine, printed};
use crate::harness::node::Serve;
use crate::sites::lines::{complete, push, read, wait_for_lines};
use crate::sites::setup::{add_user, assert_fails, with_admin};

#[test]
fn an_invalid_definition_is_rejected_with_the_reason() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    put(&node, "first", &large("first")).expect(204);
    put(&node, "first", &large("first")).expect(204);
    let before = node.get("/formats").json();
    assert_eq!(before["formats"][0]["fields"], json!(["a"]));

    for (name, definition, reason) in [
        ("till", TILL.replace("word", "wrod"), "line 3"),
        ("till", format!("{TILL}[[samples]]\nline = 'other'"), "no pattern matches"),
        ("other", TILL.to_owned(), "the URL has"),
        ("syslog", TILL.replace("till", "syslog"), "built-in"),
        ("second", large("second"), "too large together"),
        ("first", large("first").replace('x', "\\"), "too large together"),
    ] {
        let error = put(&node, name, &definition).expect(400).text();
        assert!(error.contains(reason), "{reason}: {error}");
    }
    assert_eq!(node.get("/formats").json(), before);
}

#[test]
fn a_user_with_selectors_cannot_read_samples() {
    let dir = TempDir::new().unwrap();
    let users = dir.path().join("users.toml");
    let (serve, admin) = with_admin(Serve::on(&dir.path().join("data")), &users);
    let reader = add_user(&users, "reader", &["--permission=read"]);
    let restricted = add_user(&users, "shop", &["--permission=read", r#"--selector={app="shop"}"#]);
    let node = serve.start();

    let definition = format!("{TILL}# till bob sold saffron\n[[samples]]\nline = 'till ada sold saffron'\n");
    put(&node.user(&admin), "till", &definition).expect(204);

    for (user, sees_samples) in [(node.user(&reader), true), (node.user(&restricted), false)] {
        let response = user.get("/formats").expect(200);
        assert!(response.text().contains("%{word:clerk}"));
        assert_eq!(response.text().contains("saffron"), sees_samples);
    }
}

#[test]
fn a_change_needs_write_access_to_all_streams_and_is_audited() {
    let dir = TempDir::new().unwrap();
    let users = dir.path().join("users.toml");
    let (serve, admin) = with_admin(Serve::on(&dir.path().join("data")), &users);
    let reader = add_user(&users, "reader", &["--permission=read"]);
    let restricted = add_user(&users, "shop", &["--permission=read,write", r#"--selector={app="shop"}"#]);
    let node = serve.start();

    put(&node.user(&admin), "till", TILL).expect(204);
    for user in [node.user(&reader), node.user(&restricted)] {
        put(&user, "till", TILL).expect(403);
        assert_fails(&user.run(&["formats", "delete", "till"]), 4, "403");
        assert!(user.get("/formats").expect(200).text().contains("clerk"));
    }
    wait_for_lines(&node.user(&admin), r#"{__audit__="format", outcome="success"} |= "/formats/till""#, 1);
}

#[test]
fn formats_survive_a_restart_and_a_restore() {
    let dir = TempDir::new().unwrap();
    let [data, copy, restored] =
        ["data", "copy", "restored"].map(|name| dir.path().join(name).display().to_string());
    let node = Serve::on(data.as_ref()).start();
    push(&node, "pos", "till ann sold tea");
    put(&node, "till", TILL).expect(204);
    printed(&grapevine(&["backup", "--data-dir", &data, &copy]));
    node.stop();
    printed(&grapevine(&["restore", "--data-dir", &restored, &copy]));

    for dir in [data, restored] {
        assert_eq!(complete(&Serve::on(dir.as_ref()).start(), &search("clerk=ann")).len(), 1);
    }
}

#[test]
fn searches_warn_while_merged_formats_are_too_large() {
    let dir = TempDir::new().unwrap();
    Serve::on(dir.path()).start().stop();
    let entries = [("a", large("a")), ("b", large("b")), ("till", TILL.to_owned())]
        .map(|(name, text)| json!([{"tenant": "fake", "name": name}, {"at": 1, "definition": text}]));
    fs::write(dir.path().join("formats.json"), json!({"version": 1, "formats": entries}).to_string())
        .unwrap();
    let node = Serve::on(dir.path()).start();
    push(&node, "pos", "till ann sold tea");

    let (_, warnings) = read(&node, &search("clerk=ann"));
    assert!(warnings.concat().contains("too large together"), "{warnings:?}");
    assert_eq!(complete(&node, r#"{app="pos"}"#).len(), 1);

    printed(&node.run(&["formats", "delete", "a"]));
    assert_eq!(complete(&node, &search("clerk=ann")).len(), 1);
}
