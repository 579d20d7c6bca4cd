//! Tests that a node and an agent keep working if their own log is on a full disk.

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

#[test]
fn an_agent_whose_warnings_cannot_be_written_reads_its_input() {
    let dir = TempDir::new().unwrap();
    let with_warning = dir.path().join("agent.yml");
    let text = r#"
tracing: {enabled: false}
clients: [{url: "http://127.0.0.1:1/loki/api/v1/push"}]
scrape_configs: [{job_name: shop, static_configs: [{labels: {job: shop, __path__: shop.log}}]}]
"#;
    std::fs::write(&with_warning, text).unwrap();

    let mut command = Command::new("sh");
    command.args(["-c", r#"echo paid | "$@" 2>/dev/full"#, "sh", env!("CARGO_BIN_EXE_grapevine"), "agent"]);
    command.args(["-stdin", "-dry-run", "-config.file"]).arg(&with_warning);
    let output = command.output().unwrap();

    assert!(output.status.success(), "{}", output.status);
    assert!(String::from_utf8(output.stdout).unwrap().ends_with("{job=\"shop\"}\tpaid\n"));
}
