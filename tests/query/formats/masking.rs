//! The `mask` stage with the fields of custom formats.

use grapevine_pipeline::events::Recognizer;
use tempfile::TempDir;

use super::{SWAPPED, TILL, put};
use crate::access::users::grapevine;
use crate::harness::client::Client;
use crate::harness::node::Serve;
use crate::harness::until;
use crate::sites::lines::{push, read};

const LINE: &str = "till ann sold tea";

fn write(dir: &TempDir, name: &str, text: &str) -> String {
    std::fs::write(dir.path().join(name), text).unwrap();
    dir.path().join(name).display().to_string()
}

#[test]
fn a_node_masks_with_the_current_formats_of_the_tenant_that_gets_the_line() {
    let dir = TempDir::new().unwrap();
    let stages = r#"{allowed_tenants: [shop], pipeline_stages: [
        match: {selector: '{app="routed"}', stages: [tenant: {value: shop}]}, mask: {fields: [clerk]}]}"#;
    let file = write(&dir, "pipeline.yaml", stages);
    let node = Serve::on(&dir.path().join("data"))
        .set("tenancy", "header")
        .set("ingest.pipeline_file", &file)
        .start();
    let [shop, other] = ["shop", "other"].map(|name| node.tenant(name));
    let stored = |sender: &Client, reader: &Client, app: &str| {
        push(sender, app, LINE);
        read(reader, &format!("{{app={app:?}}}")).0.concat()
    };

    put(&shop, "till", TILL);
    assert!(stored(&shop, &shop, "own").contains("till [masked] sold tea"));
    assert!(stored(&other, &other, "own").contains(LINE));
    assert!(stored(&other, &shop, "routed").contains("till [masked] sold tea"));

    put(&shop, "till", SWAPPED);
    assert!(stored(&shop, &shop, "changed").contains("till ann sold [masked]"));

    write(&dir, "pipeline.yaml", "pipeline_stages: [mask: {fields: [clerk], replacement: X}]");
    node.hang_up();
    until("the reload", || stored(&shop, &shop, "reloaded").contains("till ann sold X").then_some(()));

    let format = write(&dir, "till.toml", TILL);
    let (_, output, error) = grapevine(&["pipeline", "test", &file, "--format-file", &format], LINE);
    assert!(output.contains("till X sold tea"), "{output}{error}");
}

#[test]
fn the_agent_masks_with_the_formats_of_any_stage_of_the_job() {
    let dir = TempDir::new().unwrap();
    let formats = format!("log_format: {{format_files: ['{}']}}", write(&dir, "till.toml", TILL));
    let mask = "mask: {fields: [clerk]}";
    let nested = |stage: &str| format!(r#"match: {{selector: '{{job="a"}}', stages: [{stage}]}}"#);

    for stages in [format!("{formats}, {}", nested(mask)), format!("{mask}, {}", nested(&formats))] {
        let config = format!(
            "clients: [url: 'http://127.0.0.1:1/loki/api/v1/push']\nscrape_configs: [{{job_name: a, \
             static_configs: [labels: {{job: a}}], pipeline_stages: [{stages}]}}]"
        );
        let flag = format!("-config.file={}", write(&dir, "agent.yaml", &config));
        let input = "Sep 22 04:51:01 web-1 pos[52]: till \x1b[1mann\x1b[0m sold tea\n";
        let (_, output, error) = grapevine(&["agent", &flag, "-stdin", "-dry-run"], input);

        assert!(output.contains("[masked]") && !output.contains("ann"), "{output}{error}");
    }
}

#[test]
fn a_value_in_the_message_is_masked_although_the_document_has_its_own() {
    let dir = TempDir::new().unwrap();
    let stages = write(&dir, "pipeline.yaml", "pipeline_stages: [mask: {fields: [user]}]");
    let format = write(&dir, "reset.toml", "name = 'reset'\n[[messages]]\npattern = 'reset of %{word:user}'");

    let line = r#"{"msg":"reset of guest","user":"helpdesk"}"#;
    let (_, output, error) = grapevine(&["pipeline", "test", &stages, "--format-file", &format], line);

    assert!(output.contains(r#"{"msg":"reset of [masked]","user":"[masked]"}"#), "{output}{error}");
}

#[test]
fn the_agent_tries_formats_in_the_order_of_their_names() {
    let dir = TempDir::new().unwrap();
    let files = [write(&dir, "1.toml", TILL), write(&dir, "2.toml", &TILL.replace("'till'", "'a'"))];

    assert_eq!(Recognizer::load(&files).unwrap().read(LINE.as_bytes()).formats()[0].name(), "a");
}
