//! The same bytes give the same text through every input, with and without a named encoding.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::listeners::texts;
use crate::harness::daemon::free_port;
use crate::harness::http::Request;
use crate::harness::node::{GRAPEVINE, Serve};

const BYTES: &[u8] = b"M\xc3\xbcller caf\xe9";

/// Sends [`BYTES`] through each input. Returns the warnings of `grapevine push`, and the node's metrics.
fn check(encoding: Option<&str>, expected: &str) -> (String, String) {
    let (dir, port) = (TempDir::new().unwrap(), free_port());
    let mut serve =
        Serve::on(&dir.path().join("data")).set("syslog.listen_address", &format!("127.0.0.1:{port}"));
    serve = match encoding {
        Some(name) => serve.set("syslog.encoding", name),
        None => serve.listing("replaced invalid bytes"),
    };
    let node = serve.start();
    let file = dir.path().join("app.log");
    fs::write(&file, [BYTES, b"\n"].concat()).unwrap();

    let mut push = Command::new(GRAPEVINE);
    push.args(["push", "--label=job=push"]).args(encoding.map(|name| format!("--encoding={name}")));
    let pushed = push.arg(&file).env("GRAPEVINE_ADDR", node.url()).stdin(Stdio::null()).output().unwrap();

    let message = [b"<14>1 - h a - - - ", BYTES, b"\n"].concat();
    TcpStream::connect(("127.0.0.1", port)).unwrap().write_all(&message).unwrap();

    let charset = encoding.map(|name| format!("; charset={name}")).unwrap_or_default();
    let stream = format!(r#"{{"streams":[{{"stream":{{"job":"loki"}},"values":[["{}",""#, node.now_ns());
    for (target, body) in [
        ("/ingest/jsonl?label=job=jsonl", BYTES.to_vec()),
        ("/loki/api/v1/push", [stream.as_bytes(), BYTES, br#""]]}]}"#].concat()),
    ] {
        let request =
            Request::post(target, body).header("Content-Type", &format!("application/json{charset}"));
        node.send(request).unwrap().expect(204);
    }

    let config = format!(
        "server: {{disable: true}}\npositions: {{filename: positions.yaml}}\nclients: [{{url: '{}/loki/api/v1/push'}}]\n\
         scrape_configs: [{{job_name: a, {}static_configs: [{{labels: {{job: agent, __path__: '{}'}}}}]}}]\n",
        node.url(),
        encoding.map(|name| format!("encoding: {name}, ")).unwrap_or_default(),
        file.display(),
    );
    fs::write(dir.path().join("agent.yml"), config).unwrap();
    let mut agent = Command::new(GRAPEVINE);
    agent.arg("agent").arg(format!("-config.file={}", dir.path().join("agent.yml").display()));
    let mut agent = agent.current_dir(dir.path()).stdin(Stdio::null()).spawn().unwrap();
    let all = texts(&node, r#"{job=~"push|syslog|jsonl|loki|agent"}"#, 5);
    agent.kill().unwrap();
    agent.wait().unwrap();

    assert_eq!(all, [expected; 5]);
    // A response also shows invalid bytes as U+FFFD, so only a filter proves what is stored.
    assert_eq!(texts(&node, &format!(r#"{{job=~".+"}} |= "{expected}""#), 0).len(), 5);
    (String::from_utf8(pushed.stderr).unwrap(), node.get("/metrics").text())
}

#[test]
fn invalid_bytes_are_replaced_and_reported_by_every_input() {
    let (warnings, metrics) = check(None, "Müller caf\u{fffd}");

    assert!(warnings.contains("app.log") && warnings.contains("--encoding"), "{warnings}");
    assert!(metrics.contains(r#"reason="invalid_utf8"} 3"#), "{metrics}");
}

#[test]
fn every_input_takes_a_named_encoding() {
    let (warnings, metrics) = check(Some("windows-1252"), "MÃ¼ller café");

    assert!(!warnings.contains("warning") && !metrics.contains("invalid_utf8"), "{warnings}{metrics}");
}
