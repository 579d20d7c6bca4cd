//! Tests that a node keeps working if its own log is on a full disk.

use std::process::Command;

use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::until;

#[test]
fn a_node_whose_log_cannot_be_written_serves_queries() {
    let dir = TempDir::new().unwrap();
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let with_warning = dir.path().join("grapevine.toml");
    std::fs::write(&with_warning, "[s3]\nregion = '${REGION}'").unwrap();

    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$@" 2>/dev/full"#, "sh", env!("CARGO_BIN_EXE_grapevine"), "serve"]);
    command.args(["--http-listen", &address, "--data-dir"]).arg(dir.path().join("data"));
    command.arg("--config").arg(&with_warning);

    let _node = Daemon::start(&mut command, port);
    let client = Client::new(&address);
    until("readiness", || client.get("/ready").status.eq(&200).then_some(()));

    assert_eq!(client.ask("/loki/api/v1/query_range", &[("query", r#"{app="shop"}"#)]).status, 200);
}
