//! Tests of renaming hosts.

use grapevine_base::runtime::env::WallClock;
use serde_json::{Value, json};

use super::{HOUR, NONE, NOW, Server};
use crate::hosts::joined::proof;
use crate::metadata::hosts::sighting::{Event, Now};
use crate::replication::metadata::ReplicatedSet;
use crate::sites::token::Token;
use crate::testbed::SECOND;

impl Server {
    async fn rename(&self, old: &str, new: &str) -> u16 {
        self.call("admin", &format!("POST /hosts/{old}/rename"), json!({"name": new})).await.0
    }

    /// Joins with a new token, on a machine that has this host name and the secret 0.
    async fn join_again(&self, host_name: &str) -> Value {
        self.join_again_with(&self.invite(json!({})).await, host_name).await.1
    }

    async fn join_again_with(&self, token: &Token, host_name: &str) -> (u16, Value) {
        let secret = "n".repeat(32);
        let request = json!({
            "invitation": token.name, "invitation_secret": token.secret(), "default_name": host_name, "secret": secret,
            "proof": proof(&"0".repeat(32), &secret),
        });

        self.call("", "POST /host/join", request).await
    }
}

#[tokio::test]
async fn a_renamed_host_keeps_its_credential_labels_and_settings_and_stored_lines_keep_their_name() {
    let mut server = Server::new().await;
    let token = server
        .invite(json!({"labels": {"role": "web"}, "silent_after_seconds": 100, "retire_after_seconds": HOUR}))
        .await;
    let web = server.join_with(&token, "old", 0).await.unwrap();
    server.admin("POST /hosts/old/settings", json!({"budget": 5000})).await;
    server.push(&web, json!({"host": "old"}), "before").await;
    server.report(&web, json!({"losses": {"file_gone": 1}})).await;
    server.admin("POST /host/acknowledgements", json!({})).await;

    assert_eq!([server.rename("old", "new").await, server.rename("old", "new").await], [200, 200]);
    server = server.restart_after(0).await;
    for _ in 0..8 {
        assert_eq!(server.push(&web, json!({"host": "old"}), "after").await, 204);
        server.report(&web, json!({"losses": {"file_gone": 1}})).await;
        server.pass(30).await;
    }

    assert_eq!(server.list("admin").await, ["new healthy"]);
    assert_eq!(server.alerts("admin").await, NONE);
    let host = server.admin("GET /hosts", Value::Null).await["hosts"][0].take();
    let settings =
        ["labels", "silent_after_seconds", "retire_after_seconds", "budget"].map(|name| &host[name]);
    assert_eq!(json!(settings), json!([{"role": "web"}, 100, HOUR, 5000]));

    for (name, line) in [("old", "before"), ("new", "after")] {
        let query = format!("GET /loki/api/v1/query_range?query=%7Bhost%3D%22{name}%22,role%3D%22web%22%7D");
        let streams = server.admin(&query, Value::Null).await["data"]["result"].take();
        assert!(streams[0]["values"].as_array().unwrap().iter().all(|value| value[1] == line), "{streams}");
    }

    server.pass(101).await;
    assert_eq!(server.alerts("admin").await, ["HostSilent new"]);
}

#[tokio::test]
async fn only_a_joined_host_is_renamed_and_only_to_a_free_name() {
    let server = Server::new().await;
    let web = server.join("web").await;
    let db = server.join_with(&server.invite(json!({})).await, "db", 1).await.unwrap();
    server.join("stolen").await;
    server.admin("POST /hosts/stolen/revoke", Value::Null).await;
    server.push("admin", json!({"host": "switch"}), "a").await;

    for (old, new, status) in [
        ("web", "db", 409),
        ("web", "switch", 409),
        ("web", "stolen", 409),
        ("web", "web", 400),
        ("web", "a~b", 400),
        ("switch", "free", 409),
        ("stolen", "free", 409),
        ("none", "free", 404),
    ] {
        assert_eq!(server.rename(old, new).await, status, "{old} {new}");
    }
    assert_eq!(server.call(&web, "POST /hosts/web/rename", json!({"name": "free"})).await.0, 403);

    server.report(&web, json!({"problems": ["its own"]})).await;
    server.bed.set_clock(NOW + SECOND);
    server.admin("DELETE /hosts/db", Value::Null).await;
    assert_eq!(server.rename("web", "db").await, 200);
    assert_eq!(server.list("admin").await, ["db degraded failing", "switch healthy", "stolen revoked"]);
    assert_eq!([server.report(&web, json!({})).await, server.report(&db, json!({})).await], [200, 401]);
    assert_eq!(server.call(&web, "POST /host/report", json!({})).await.1["new_name"], "db");
}

#[tokio::test]
async fn a_credential_follows_several_renames_while_another_machine_takes_its_name() {
    let server = Server::new().await;
    let first =
        server.join_with(&server.invite(json!({"labels": {"role": "web"}})).await, "a", 0).await.unwrap();
    for (old, new) in [("a", "b"), ("b", "a"), ("a", "b"), ("b", "c")] {
        assert_eq!(server.rename(old, new).await, 200);
        assert_eq!(server.push(&first, json!({"host": "a"}), "line").await, 204);
        assert_eq!(server.list("admin").await, [format!("{new} healthy")]);
    }
    assert_eq!(server.call("admin", "POST /hosts/a/revoke", Value::Null).await.0, 409);
    assert_eq!(server.report(&format!("{first}x"), json!({})).await, 401);

    let second = server.join_with(&server.invite(json!({})).await, "a", 1).await.unwrap();
    server.report(&second, json!({"problems": ["its own"]})).await;
    server.report(&first, json!({})).await;
    assert_eq!(server.list("admin").await, ["a degraded failing", "c healthy"]);
    assert_eq!(server.admin("GET /hosts", Value::Null).await["hosts"][0]["labels"], json!({}));

    server.admin("POST /hosts/c/revoke", Value::Null).await;
    assert_eq!([server.report(&first, json!({})).await, server.report(&second, json!({})).await], [401, 204]);
}

#[tokio::test]
async fn a_relay_sends_its_own_lines_under_the_new_name_and_keeps_those_of_others() {
    let server = Server::new().await;
    let relay = server.join_with(&server.invite(json!({"is_relay": true})).await, "old", 0).await.unwrap();
    server.rename("old", "new").await;

    for name in ["old", "switch"] {
        server.push(&relay, json!({"host": name}), "line").await;
    }
    assert_eq!(server.values("host").await, json!(["new", "switch"]));
}

#[tokio::test]
async fn a_later_join_keeps_the_new_name_and_warns_a_machine_with_a_third_one() {
    let server = Server::new().await;
    server.join("old").await;
    server.rename("old", "new").await;

    for host_name in ["old", "new"] {
        let response = server.join_again(host_name).await;
        assert_eq!((&response["credential"], &response["warnings"]), (&json!("gvhost~new~a~"), &json!([])));
    }
    assert_eq!(server.list("admin").await, ["new healthy"]);

    let clone = server.join_again("clone").await;
    assert!(clone["name"] == "clone" && clone["warnings"][0].as_str().unwrap().contains("`new`"), "{clone}");
}

#[tokio::test]
async fn a_revoked_host_does_not_return_under_its_former_name() {
    let mut server = Server::new().await;
    server.join("old").await;
    server.rename("old", "new").await;
    let earlier = server.invite(json!({"is_reusable": true})).await;
    server.pass(1).await;
    server.admin("POST /hosts/new/revoke", Value::Null).await;
    server.pass(1).await;

    assert_eq!(server.join_again_with(&earlier, "old").await.0, 409);
    assert_eq!(server.join_again("old").await["name"], "new");
    assert_eq!(server.list("admin").await, ["new healthy"]);
}

#[tokio::test]
async fn late_sightings_under_the_old_name_belong_to_the_renamed_host() {
    let mut server = Server::new().await;
    let web = server.join("old").await;
    server.report(&web, json!({})).await;
    let hosts = server.bed.node.hosts.clone();
    let mut late = hosts.known();
    server.rename("old", "new").await;

    server.pass(10).await;
    let now = Now { wall: server.bed.clock.now(), listening: 0 };
    late[0].1.record(Event::Loss, now, 0);
    hosts.learn(late).await.unwrap();
    assert_eq!(server.list("admin").await, ["new degraded losing_lines"]);

    server.push("admin", json!({"host": "old"}), "from another sender").await;
    assert_eq!(server.list("admin").await, ["new degraded losing_lines", "old healthy"]);
}
