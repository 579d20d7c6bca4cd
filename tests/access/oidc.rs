//! Tests OpenID Connect in a real browser against the provider `oidc-provider`. The steps are in `tests/browser/oidc.cjs`.

use std::path::Path;
use std::process::Command;

use crate::harness::browser::CHROMIUM;
use crate::harness::node::GRAPEVINE;
use crate::harness::tools::{skipped, tool};

#[test]
fn a_user_logs_in_at_a_real_provider_reads_logs_and_logs_out() {
    let Some(provider) = tool("node/node_modules/oidc-provider") else { return };
    if !Path::new(CHROMIUM).exists() {
        skipped(&format!("there is no {CHROMIUM}; run `cargo xtask tools`"));
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/browser/oidc.cjs");
    let mut command = Command::new("node");
    command.args([script, GRAPEVINE]).arg(dir.path());
    command.env("NODE_PATH", provider.parent().unwrap()).env("CHROMIUM", CHROMIUM).env_remove("PAGE");
    let output = command.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{stdout}\n{stderr}");
}
