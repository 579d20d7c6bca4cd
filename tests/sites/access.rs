//! What a site shares with its hub, what it records, and what the hub's users and a site's token can access.

use serde_json::json;
use tempfile::TempDir;

use super::lines::{ALL, COPIES, complete, push, read, wait_for_lines};
use super::setup::{
    add_user, assert_fails, authorization, invite, invited, node, sites, start_site, wait_for_state,
    with_admin,
};
use crate::harness::http::Request;

#[test]
fn the_hub_reads_only_what_the_site_shares_and_is_audited() {
    let dir = TempDir::new().unwrap();
    let (serve, token) =
        with_admin(node(dir.path(), "hub").set("tenancy", "header"), &dir.path().join("hub-users"));
    let hub_node = serve.start();
    let hub = hub_node.user(&token);
    let config = dir.path().join("site.toml");
    let share = |selector: &str| {
        let text =
            format!("tenancy = 'header'\n[site]\ntenants = ['shop', 'ops']\nselectors = ['{selector}']\n");
        std::fs::write(&config, text).unwrap();
    };
    share(r#"{app!="camera"}"#);
    let serve =
        node(dir.path(), "a").set("site.join", &invite(&hub, "a", &["--tenant=shop", "--tenant=staff"]));
    let serve = serve.with(format!("--config={}", config.display())).listing("tenant");
    let (serve, token) = with_admin(serve, &dir.path().join("site-users"));
    let site_node = start_site(&hub, "a", &serve);
    let site = site_node.user(&token);
    for (tenant, app) in [("shop", "pos"), ("shop", "camera"), ("staff", "pos"), ("ops", "pos")] {
        push(&site.tenant(tenant), app, &format!("{app} of {tenant}"));
    }

    let shop = hub.tenant("shop");
    assert_eq!(complete(&shop, ALL), ["a: pos of shop"]);
    assert!(complete(&hub.tenant("staff"), ALL).is_empty(), "the site does not share this tenant");
    assert!(complete(&hub.tenant("ops"), ALL).is_empty(), "the site was not invited to this tenant");
    for (path, name) in [("label/app/values", "query"), ("series", "match[]"), ("index/volume", "query")] {
        let text = shop.ask(&format!("/loki/api/v1/{path}"), &[(name, ALL)]).expect(200).text();
        assert!(text.contains(r#""pos""#) && !text.contains("camera"), "{path}: {text}");
    }

    read(&shop, r#"{app="pos"} |= "refund""#);
    let records = r#"{__audit__="query"} | json | user="hub" | hub_user="ada""#;
    wait_for_lines(
        &site.tenant("shop"),
        &format!(r#"{records} | query=~".*refund.*" | outcome="success""#),
        1,
    );
    wait_for_lines(&site.tenant("shop"), &format!(r#"{records} | hub_tenant="staff" | outcome="denied""#), 1);
    assert!(complete(&shop, records).is_empty(), "the site's audit trail is not shared");

    share(r#"{app="camera"}"#);
    site_node.hang_up();
    site_node.says("reloaded the configuration");
    wait_for_lines(&shop, r#"{app="camera"}"#, 1);
    assert_eq!(complete(&shop, ALL), ["a: camera of shop"]);
}

#[test]
fn users_can_be_limited_to_a_site_and_a_site_can_read_nothing() {
    let dir = TempDir::new().unwrap();
    let users = dir.path().join("users.toml");
    let (serve, admin) = with_admin(node(dir.path(), "hub"), &users);
    let manager = add_user(&users, "manager", &["--permission=read", r#"--selector={site="a"}"#]);
    let anonymous = serve.start();
    let (hub, manager) = (anonymous.user(&admin), anonymous.user(&manager));
    let token = invite(&hub, "a", &[]);
    let a = start_site(&hub, "a", &node(dir.path(), "a").set("site.join", &token));
    let b = start_site(&hub, "b", &invited(&hub, dir.path(), "b").set("site.forward", r#"['{app="pos"}']"#));
    push(&a, "pos", "first");
    push(&b, "pos", "second");
    push(&hub, "pos", "own");
    wait_for_lines(&hub, COPIES, 1);
    assert_eq!(complete(&hub, ALL), ["-: own", "a: first", "b: second"]);

    assert_eq!(complete(&a, ALL), ["-: first"]);
    let authorization = authorization(&token);
    // The credentials pass on this route, which then misses the WebSocket headers.
    anonymous
        .send(Request::get("/sites/connect").header("Authorization", &authorization))
        .unwrap()
        .expect(400);
    let reads = ["/loki/api/v1/labels", "/sites"].map(Request::get);
    let writes = ["/loki/api/v1/push", "/sites/c/invite"].map(|path| Request::post(path, "{}"));
    for request in reads.into_iter().chain(writes) {
        anonymous.user(&token).send(request.clone()).unwrap().expect(401);
        anonymous.send(request.header("Authorization", &authorization)).unwrap().expect(401);
    }

    assert_eq!(complete(&manager, ALL), ["a: first"]);
    assert!(complete(&manager, COPIES).is_empty());
    assert_eq!(manager.get("/loki/api/v1/label/site/values").json()["data"], json!(["a"]));
    assert_eq!(sites(&manager).iter().map(|site| site["name"].clone()).collect::<Vec<_>>(), ["a"]);
    for command in ["invite", "revoke"] {
        assert_eq!(manager.run(&["site", command, "a"]).status.code(), Some(4));
    }
    b.kill();
    assert_eq!(complete(&manager, ALL), ["a: first"], "no warning reveals the other site");
}

#[test]
fn the_hub_lists_the_shared_hosts_of_a_site_and_says_when_they_are_missing() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").start();
    let site =
        start_site(&hub, "a", &invited(&hub, dir.path(), "a").set("site.selectors", r#"['{app="pos"}']"#));
    for (host, app) in [("till-1", "pos"), ("till-2", "pos"), ("door", "camera")] {
        let values = [[site.now_ns().to_string(), "line".to_owned()]];
        let body = json!({"streams": [{"stream": {"host": host, "app": app}, "values": values}]}).to_string();
        site.send(Request::post("/loki/api/v1/push", body).header("Content-Type", "application/json"))
            .unwrap()
            .expect(204);
    }

    let names = |request: Request| {
        let list = hub.send(request).unwrap().expect(200).json();
        json!(Vec::from_iter(
            list["hosts"].as_array().unwrap().iter().map(|host| [&host["site"], &host["name"]])
        ))
    };
    let restricted = |policy: &str| Request::get("/hosts").header("X-Prom-Label-Policy", policy);
    assert_eq!(names(Request::get("/hosts")), json!([["a", "till-1"], ["a", "till-2"]]));
    assert_eq!(names(restricted(r#"fake:{site="a"%2Chost!="till-1"}"#)), json!([["a", "till-2"]]));
    assert_eq!(names(restricted(r#"fake:{site="b"}"#)), json!([]));

    drop(site);
    wait_for_state(&hub, "a", "offline");
    assert_fails(&hub.run(&["host", "list"]), 5, "the hosts of site `a` are missing: it is offline");
}
