//! The ingest pipeline with real processes: what reaches the disks of a cluster, reloading, and the commands.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::docs::examples::commands;
use crate::harness::cluster::{Site, agreed, grapevine, printed};
use crate::harness::files::{files, packs};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;

/// No four bytes of these texts occur twice, so that compression leaves them recognizable.
const SECRET: &str = "QWZJXKVP@HGFDMB.org";
const CONTROL: &str = "YTRLNCUE0192837465";

fn write(dir: &Path, name: &str, text: &str) -> String {
    std::fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

/// Whether a file below a directory contains a text, as it is or within a pack.
fn is_on_disk(dir: &Path, text: &str) -> bool {
    let raw = files(dir).into_iter().filter_map(|path| std::fs::read(path).ok());
    let unpacked = packs(dir).into_iter().map(|path| Command::new("zcat").arg(path).output().unwrap().stdout);
    raw.chain(unpacked).any(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
}

#[test]
fn a_masked_value_reaches_no_file_and_no_log_of_a_cluster() {
    let (site, dir) = (Site::new(), TempDir::new().unwrap());
    // The `timestamp` stage fails before the line is masked, and the agent's warning would quote the value.
    let stages = "pipeline_stages: [timestamp: {source: app, format: Unix}, mask: {patterns: email}]";
    let file = write(dir.path(), "pipeline.yaml", stages);
    let receiver = site.serve(1).set("ingest.pipeline_file", &file).listing("reason=\"timestamp_");
    let nodes = [receiver, site.joining(2), site.joining(3)].map(|serve| serve.start_listening());
    agreed(&nodes);
    for form in [Form::Protobuf, Form::Json, Form::OpenTelemetry] {
        let line = (nodes[0].now_ns(), format!("{CONTROL} {SECRET} {form:?}"));
        nodes[0].push(form, &[Push::new([("app", SECRET)], vec![line])]);
    }
    let assert_masked = |dir: &Path| {
        until("the line to be on disk", || is_on_disk(dir, CONTROL).then_some(()));
        assert!(!is_on_disk(dir, &SECRET[..8]), "{}", dir.display());
    };
    (1..=3).for_each(|number| assert_masked(&site.data_dir(number)));
    nodes.iter().for_each(|node| node.flush());
    // The nodes share a chunk store beside their data directories.
    let all = site.data_dir(1).parent().unwrap().to_owned();
    assert_masked(&all.join("packs"));
    assert_masked(&all);
    let logs = nodes.map(Node::last_words).join("\n");
    assert!(logs.contains("timestamp_invalid") && !logs.contains(&SECRET[..8]), "{logs}");
}

#[test]
fn the_log_names_a_rejected_stream_by_its_masked_labels() {
    let dir = TempDir::new().unwrap();
    let stages = "allowed_tenants: [b]\npipeline_stages: [tenant: {source: app}, mask: {patterns: email}]";
    let file = write(dir.path(), "pipeline.yaml", stages);
    let serve =
        Serve::on(&dir.path().join("data")).set("tenancy", "header").set("ingest.pipeline_file", &file);
    let node = serve.listing("rejected lines").start();

    let body =
        format!(r#"{{"streams":[{{"stream":{{"host":"till-17","app":"{SECRET}"}},"values":[["1","x"]]}}]}}"#);
    let request = Request::post("/loki/api/v1/push", body).header("Content-Type", "application/json");
    node.send(request.header("X-Scope-OrgID", "a")).unwrap().expect(400);

    let log = node.last_words();
    assert!(log.contains("pipeline_tenant_not_allowed") && log.contains("till-17"), "{log}");
    assert!(!log.contains(&SECRET[..8]), "{log}");
}

#[test]
fn an_invalid_file_fails_the_check_and_the_start_and_a_valid_one_is_reloaded() {
    let (dir, data) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let file = write(dir.path(), "pipeline.yaml", "pipeline_stages:\n  - mask: {patterns: mail}");
    let config = write(dir.path(), "grapevine.toml", &format!("[ingest]\npipeline_file = '{file}'"));
    let serve = Serve::on(data.path()).set("ingest.pipeline_file", &file);
    let (check, refusal) = (grapevine(&["config", "check", &config]), serve.refusal());
    for (status, text) in
        [(check.status, String::from_utf8(check.stderr).unwrap()), (refusal.status, refusal.log)]
    {
        assert!(
            status.code() == Some(2) && text.contains("line 2: unknown pattern `mail`"),
            "{status}: {text}"
        );
    }

    write(dir.path(), "pipeline.yaml", "pipeline_stages: []");
    let node = serve.start();
    write(dir.path(), "pipeline.yaml", "pipeline_stages: [drop: {expression: noise}]");
    node.hang_up();
    until("the new pipeline to drop a line", || {
        node.push(Form::Json, &[Push::new([("app", "a")], vec![(node.now_ns(), "noise".into())])]);
        (node.metric("grapevine_pipeline_dropped_lines_total") > 0.0).then_some(())
    });
}

#[test]
fn the_test_command_shows_the_tenant_that_the_example_of_the_manual_chooses() {
    let dir = TempDir::new().unwrap();
    let file = write(dir.path(), "pipeline.yaml", &commands("pipeline", "allowed_tenants"));
    let lines = write(dir.path(), "lines", "up\r\n");
    let test = |tenant: &str| {
        let sample = ["--label", "host=fw-1", "--metadata", "a=b", "--tenant", tenant];
        printed(&grapevine(&[&["pipeline", "test", &file, &lines][..], &sample].concat()))
    };
    let stored = "< up\n> up\n  labels: {host=\"fw-1\", service_name=\"unknown_service\"}\n  metadata: a=b";
    assert_eq!(test("shop"), stored);
    assert_eq!(test("devices"), format!("{stored}\n  tenant: security"));
}
