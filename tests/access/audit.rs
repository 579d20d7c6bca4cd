//! The audit trail with real processes: replication, the flush at shutdown, and the commands for stored data.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::cluster::{Site, grapevine, printed};
use crate::harness::files::files;
use crate::harness::http::Request;
use crate::harness::node::Serve;
use crate::harness::until;

/// Writes a users file, and returns its path and the `Authorization` header of its user.
fn users(dir: &Path) -> (String, String) {
    let made = printed(&grapevine(&["hash", "token"]));
    let (token, hash) = made.split_once('\n').unwrap();
    let path = dir.join("users.toml");
    let user = format!("[users.ada]\ntoken = '{hash}'\ntenants = ['*']\npermissions = ['read', 'admin']\n");
    std::fs::write(&path, user).unwrap();
    (path.display().to_string(), format!("Bearer {token}"))
}

/// The text of all packs of the audit trail below a directory.
fn stored(dir: &Path) -> String {
    let mut packs = files(&dir.join("packs/__audit__"));
    packs.retain(|path| path.extension().is_some_and(|extension| extension == "gz"));
    assert!(!packs.is_empty(), "no packs in {}", dir.display());
    String::from_utf8(Command::new("zcat").args(packs).output().unwrap().stdout).unwrap()
}

#[test]
fn the_last_records_survive_a_shutdown_a_backup_and_an_index_rebuild() {
    let dir = TempDir::new().unwrap();
    let (users, bearer) = users(dir.path());
    let [data, copy, restored] =
        ["data", "copy", "restored"].map(|name| dir.path().join(name).display().to_string());
    let node = Serve::on(Path::new(&data)).set("http.users", &users).start();
    let get = |authorization: &str| {
        node.send(Request::get("/loki/api/v1/labels").header("Authorization", authorization)).unwrap()
    };
    get(&bearer).expect(200);
    for _ in 0..15 {
        get("Bearer wrong").expect(401);
    }
    assert!(node.stop().success());

    printed(&grapevine(&["backup", "--data-dir", &data, &copy]));
    printed(&grapevine(&["restore", "--data-dir", &restored, &copy]));
    std::fs::remove_dir_all(Path::new(&restored).join("index")).unwrap();
    printed(&grapevine(&["index", "rebuild", "--data-dir", &restored]));
    assert!(printed(&grapevine(&["fsck", "--deep", "--data-dir", &restored])).contains("0 problems found"));
    let text = stored(Path::new(&restored));
    assert!(text.contains(r#""user":"ada","login":"token","address":"127.0.0.1""#), "{text}");
    assert_eq!(text.matches(r#""count":1,"#).count(), 10, "{text}");
    assert!(text.contains(r#""count":5,"#), "the summary is written at shutdown: {text}");
}

#[test]
fn the_reason_of_a_failed_login_is_logged_without_the_credentials() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("data")).set("http.users", &users(dir.path()).0).start();
    for _ in 0..5 {
        node.send(Request::get("/config").header("Authorization", "Bearer hush")).unwrap().expect(401);
    }
    let log = node.last_words();
    assert_eq!(log.matches("a login failed").count(), 1, "{log}");
    assert!(log.contains("wrong token") && !log.contains("hush"), "{log}");
}

#[test]
fn records_are_replicated_to_other_nodes() {
    let (site, dir) = (Site::new(), TempDir::new().unwrap());
    let (users, bearer) = users(dir.path());
    let first = site.serve(1).start_listening();
    let second = site.joining(2).set("http.users", &users).start_listening();
    let get = |target: &str| second.send(Request::get(target).header("Authorization", &bearer)).unwrap();
    until("both nodes to be ready", || {
        (get("/ready").status == 200 && get("/metrics").text().contains("grapevine_members_live 2"))
            .then_some(())
    });
    get("/config").expect(200);
    until("the record to be stored", || {
        get("/metrics").text().contains("grapevine_audit_records_stored_total 1").then_some(())
    });
    until("the first node to have the record", || {
        first.get("/metrics").text().contains("loki_ingester_memory_streams 1").then_some(())
    });
}

#[test]
fn a_token_in_a_query_is_redacted() {
    let dir = TempDir::new().unwrap();
    let (users, bearer) = users(dir.path());
    let token = bearer.trim_start_matches("Bearer ");
    let data = dir.path().join("data");
    let node = Serve::on(&data).set("http.users", &users).start();

    printed(&node.user(token).run(&["query", &format!(r#"{{app="a"}} |= "{token}""#)]));
    assert!(node.stop().success());

    let text = stored(&data);
    assert!(text.contains("gv_REDACTED") && !text.contains(token), "{text}");
}
