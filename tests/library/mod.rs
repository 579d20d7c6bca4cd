//! Tests that programs written against the library's first release still compile and behave the same.

mod names;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::routing::{get, post};
use grapevine::api::params::Params;
use grapevine::api::server::{Tenants, router};
use grapevine::api::{ingest, query};
use grapevine::cluster::status::StatusHandler;
use grapevine::config::Config;
use grapevine::env::Env;
use grapevine::node::{Node, open_store};
use http_body_util::BodyExt;
use tower::ServiceExt;

async fn ask(app: &Router, method: &str, uri: &str, body: &str) -> (StatusCode, String) {
    let request = Request::builder().method(method).uri(uri).header("Content-Type", "application/json");
    let answer = app.clone().oneshot(request.body(Body::from(body.to_owned())).unwrap()).await.unwrap();
    let status = answer.status();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn a_node_that_a_program_puts_together_by_hand_takes_lines_in_and_answers() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::load(&format!("data_dir = {:?}", dir.path().to_str().unwrap()), [], []).unwrap();
    let store = open_store(&config, 1, |_| None).unwrap();
    let env = Env::system(dir.path().to_owned());
    let now = env.clock.now();
    let (node, loops) = Node::open(env, config.clone(), store).await.unwrap();
    let working = tokio::spawn(loops.run());
    node.housekeeper.prepare().await;
    let keeping = tokio::spawn({
        let node = Arc::clone(&node);
        async move { Box::pin(node.housekeeper.run(&node.ingester)).await }
    });

    // Mount the handlers on custom routes, with the node as their state.
    let own = Router::new().route("/in", post(ingest::push)).route("/out", get(query::range));
    let own = own.with_state(Arc::clone(&node));
    let push = format!(r#"{{"streams": [{{"stream": {{"app": "a"}}, "values": [["{now}", "kept"]]}}]}}"#);
    assert_eq!(ask(&own, "POST", "/in", &push).await, (StatusCode::NO_CONTENT, String::new()));
    let (status, found) = ask(&own, "GET", "/out?query=%7Bapp%3D%22a%22%7D", "").await;
    assert!(status.is_success() && found.contains("kept"), "{found}");
    assert_eq!(ask(&router(Arc::clone(&node)), "GET", "/ready", "").await.0, StatusCode::OK);

    // The building blocks of the handlers work too.
    let names = query::names(&node, &Tenants(vec!["fake".into()]), &Params(Vec::new())).await;
    assert!(names.unwrap_or_else(|error| panic!("{error:?}")).found.contains("app"));
    let _handler = StatusHandler(Arc::downgrade(&node));
    let own: Config = node.config.clone();
    assert_eq!(own, config);

    node.ingester.flush_all().await.unwrap();
    working.abort();
    keeping.abort();
}

#[test]
fn assigning_a_setting_or_a_section_keeps_the_settings_without_a_field() {
    let loaded = Config::load("cold.store = '/cold'", [], []).unwrap();
    let assignments: [fn(&mut Config, Config); 6] = [
        |config, other| config.cluster.peers = other.cluster.peers,
        |config, other| config.cluster = other.cluster,
        |config, other| config.ldap = other.ldap,
        |config, other| config.oidc = other.oidc,
        |config, other| config.site = other.site,
        |config, other| *config = Config { cluster: other.cluster, s3: other.s3, ..config.clone() },
    ];

    for other in
        [Config::default(), Config::load("cluster.peers = 'a'\ncold.store = '/other'", [], []).unwrap()]
    {
        for assign in assignments {
            let mut config = loaded.clone();
            assign(&mut config, other.clone());
            assert!(config.to_toml().contains(r#"store = "/cold""#));
        }
    }
    assert_ne!(loaded, Config::unsaid());
    assert_eq!(loaded.cluster, Config::unsaid().cluster);
}
