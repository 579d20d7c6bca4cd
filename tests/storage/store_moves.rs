//! Moves packs to and from a real S3 server behind a private CA, while its access key is replaced.

use std::process::Command;

use tempfile::TempDir;

use crate::harness::client::forward;
use crate::harness::files::packs;
use crate::harness::node::{GRAPEVINE, Node, Serve};
use crate::harness::proxies::nginx;
use crate::harness::push::{Form, Push};
use crate::harness::s3::{KEY, S3, SECRET};
use crate::harness::until;
use crate::harness::workload::START;

/// Runs the worker, and returns its error.
pub fn run_move(node: &Node) -> Result<(), String> {
    let output = node.run(&["workers", "run", "move"]);
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn old_days_move_to_a_bucket_with_a_private_ca_and_back() {
    let (Some(s3), dir) = (S3::start(), TempDir::new().unwrap()) else { return };
    let location =
        format!("location / {{ proxy_pass {}; proxy_set_header Host $http_host; }}", s3.endpoint());
    let Some((_proxy, port)) = nginx(dir.path(), &location) else { return };
    let [data, ca, keys] = ["data", "ca.pem", "credentials"].map(|name| dir.path().join(name));
    let set_secret = |secret: &str| {
        let profile = format!("[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {secret}\n");
        std::fs::write(&keys, profile).unwrap();
    };
    let serve = || {
        Serve::on(&data)
            .variable("AWS_SHARED_CREDENTIALS_FILE", keys.to_str().unwrap())
            .variable("AWS_EC2_METADATA_SERVICE_ENDPOINT", &s3.endpoint())
            .set("s3.endpoint", &format!("https://127.0.0.1:{port}"))
    };
    let cold = |serve: Serve| serve.set("cold.store", "s3://logs/cold").listing("s3://logs/cold");
    let trusting = || serve().set("s3.ca_cert", ca.to_str().unwrap());
    let check = |node: &Node, expected: (usize, usize)| {
        until("the move", || run_move(node).ok());
        assert_eq!((packs(&data.join("packs")).len(), packs(&s3.bucket()).len()), expected);
        assert_eq!(node.lines(&forward(r#"{app="old"}"#, START, START + 1)).len(), 1);
    };
    set_secret("revoked");

    let node = serve().start();
    node.push(Form::Json, &[Push::new([("app", "old")], vec![(START, "x".to_owned())])]);
    node.flush();
    check(&node, (1, 0));
    node.stop();

    let node = cold(serve()).start();
    node.says("cannot be used: invalid peer certificate: UnknownIssuer: its TLS certificate was rejected");
    node.stop();

    let node = cold(trusting()).start();
    let error = run_move(&node).unwrap_err();
    assert!(error.contains("permissions"), "{error}");
    assert_eq!(node.run(&["capacity"]).status.code(), Some(5));
    set_secret(SECRET);
    check(&node, (0, 1));
    let capacity = String::from_utf8(node.run(&["capacity"]).stdout).unwrap();
    assert!(capacity.contains("s3://logs/cold") && capacity.contains(" holds "), "{capacity}");
    node.stop();

    check(&trusting().start(), (1, 0));
}

#[test]
fn commands_know_the_cold_directory_of_a_stopped_node() {
    let dir = TempDir::new().unwrap();
    let [data, share, cold] = ["data", "share", "share/packs"].map(|name| dir.path().join(name));
    let node = Serve::on(&data).set("cold.store", cold.to_str().unwrap()).start();
    node.push(Form::Json, &[Push::new([("app", "old")], vec![(START, "x".to_owned())])]);
    node.flush();
    run_move(&node).unwrap();
    node.stop();
    let run = |arguments: &[&str]| {
        Command::new(GRAPEVINE).args(arguments).arg("--data-dir").arg(&data).output().unwrap()
    };

    let error = String::from_utf8(run(&["backup", share.to_str().unwrap()]).stderr).unwrap();
    assert!(error.contains("choose another backup location"), "{error}");

    assert!(run(&["fsck", "--deep"]).status.success());
    let pack = packs(&cold).remove(0);
    let mut bytes = std::fs::read(&pack).unwrap();
    bytes[20] ^= 1;
    std::fs::write(&pack, bytes).unwrap();
    assert!(!run(&["fsck", "--deep"]).status.success());
}
