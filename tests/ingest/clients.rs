//! Third-party clients push to a running node, and their lines are read back unchanged.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tracing_subscriber::layer::SubscriberExt;

use crate::harness::client::{Client, forward};
use crate::harness::daemon::free_port;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::tools::tool;
use crate::harness::until;

const HOUR: i64 = 3_600_000_000_000;

/// The lines that each client logs, chosen to expose encoding bugs. None is empty, because some clients drop empty
/// lines.
fn texts() -> Vec<String> {
    let odd = ["plain", "\"quoted\" \\ back", "tab\tbetween", "ünïcode ☃ 𝄞", "{\"json\":true}", "%s {} $x"];
    // It is long even when compressed, so that GELF sends it in chunks.
    let long: String = (0..1250_u32).map(|n| format!("{:08x}", n.wrapping_mul(2_654_435_761))).collect();
    odd.iter().map(|text| (*text).to_owned()).chain([long]).collect()
}

fn run(program: &Path, script: &str, url: &str, variables: &[(&str, &Path)]) {
    let script = format!("{}/../tests/clients/{script}", env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(program);
    command.arg(&script).arg(url).envs(variables.iter().copied());
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all((texts().join("\n") + "\n").as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Checks that a selector finds exactly what was logged, in order, before and after a flush.
fn check(client: &Client, selector: &str, want: &[String]) {
    let now = client.now_ns();
    let read = |when: &str| {
        let lines = client.lines(&forward(selector, now - HOUR, now + HOUR));
        let got: Vec<String> = lines.all().into_iter().map(|(_, line)| line).collect();
        assert_eq!(got, want, "{selector} {when}");
    };
    read("in heads");
    client.flush();
    read("in packs");
}

#[test]
fn python_logging_loki_is_read_back_exactly() {
    let Some(python) = tool("python/bin/python") else { return };
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    run(&python, "python_logging_loki.py", &node.url(), &[]);
    let selector = r#"{application="python", severity="info", logger="shop", order="kept"}"#;
    check(&node, selector, &texts());
}

#[test]
fn the_opentelemetry_sdk_is_read_back_exactly() {
    let Some(python) = tool("python/bin/python") else { return };
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    run(&python, "opentelemetry_sdk.py", &node.url(), &[]);
    let metadata = r#"deployment_color="blue" | severity_text="WARN" | order="7""#;
    // Structured metadata is returned with the labels. Here it is the same for all lines, except for the source
    // location.
    check(&node, &format!(r#"{{service_name="otel"}} | {metadata}"#), &texts());
}

#[test]
fn the_grpc_exporter_for_python_is_read_back_exactly_over_tls_with_a_token() {
    let Some(python) = tool("python/bin/python") else { return };
    let dir = TempDir::new().unwrap();
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let [cert, key, users] = ["cert", "key", "users"].map(|name| dir.path().join(name).display().to_string());
    std::fs::write(&cert, certified.cert.pem()).unwrap();
    std::fs::write(&key, certified.signing_key.serialize_pem()).unwrap();
    let grapevine = |arguments: &[&str]| {
        let output = Command::new(GRAPEVINE).args(arguments).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let token = grapevine(&["user", "token", "otel", "--permission=read,write", "--file", &users]);
    let token = token.lines().next().unwrap();
    let serve = Serve::on(&dir.path().join("node")).set("http.users", &users).listing("wrong protocol");
    let node = serve.set("http.tls_cert", &cert).set("http.tls_key", &key).start_listening();

    let (url, headers) = (node.url().replace("http:", "https:"), format!("authorization=Bearer%20{token}"));
    let variables = [
        ("OTEL_SERVICE_NAME", "otel"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", &cert),
        ("OTEL_EXPORTER_OTLP_HEADERS", &headers),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
    ];
    run(&python, "opentelemetry_grpc.py", &url, &variables.map(|(name, value)| (name, Path::new(value))));
    let login = ["--addr", &url, "--ca-cert", &cert, "--bearer-token", token];
    let query = ["query", "--output=raw", "--forward", r#"{service_name="otel"} | order="7""#];
    assert_eq!(grapevine(&[&query[..], &login].concat()), texts().join("\n") + "\n");

    let plain = node.get("/ready");
    assert!(plain.status == 503 && plain.text().contains("use https://"), "{}", plain.text());
    node.says("this port uses TLS");
}

#[test]
fn the_grpc_exporter_for_node_js_is_read_back_exactly_from_the_grpc_port() {
    let Some(modules) = tool("node/node_modules") else { return };
    let (dir, address) = (TempDir::new().unwrap(), format!("127.0.0.1:{}", free_port()));
    let open = Serve::on(dir.path()).set("grpc.listen_address", "0.0.0.0:0").refusal();
    assert!(
        open.log.contains("`grpc.listen_address` = `0.0.0.0:0` accepts remote connections"),
        "{}",
        open.log
    );
    let node = Serve::on(dir.path()).set("grpc.listen_address", &address).start();
    run(
        Path::new("node"),
        "opentelemetry_grpc.cjs",
        &format!("http://{address}"),
        &[("NODE_PATH", &modules)],
    );
    check(&node, r#"{service_name=~".+"} | severity_text="WARN" | order="7""#, &texts());
    assert_eq!(Client::new(&address).get("/config").status, 404);
    assert!(node.stop().success());
}

#[test]
fn pygelf_is_read_back_exactly_over_udp_tcp_and_http() {
    let Some(python) = tool("python/bin/python") else { return };
    let (dir, address) = (TempDir::new().unwrap(), format!("127.0.0.1:{}", free_port()));
    let node = Serve::on(dir.path()).set("gelf.listen_address", &address).listing("did not arrive").start();
    run(&python, "gelf.py", &address, &[]);
    let all = forward(r#"{job="gelf"}"#, node.now_ns() - HOUR, node.now_ns() + HOUR);
    until("all lines", || (node.lines(&all).all().len() == 3 * texts().len()).then_some(()));
    for app in ["udp", "tcp", "http"] {
        check(&node, &format!(r#"{{job="gelf", service_name="{app}"}} | level="warn""#), &texts());
    }
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.send_to(b"\x1e\x0f12345678\x00\x02{", &address).unwrap();
    node.says("1 of 2 chunks arrived");
    assert!(node.stop().success());
}

#[test]
fn winston_loki_is_read_back_exactly() {
    let Some(modules) = tool("node/node_modules") else { return };
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    run(Path::new("node"), "winston_loki.cjs", &node.url(), &[("NODE_PATH", &modules)]);
    check(&node, r#"{app="winston", level="info"}"#, &texts());
}

#[test]
fn tracing_loki_is_read_back_exactly() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let url = url::Url::parse(&node.url()).unwrap();
    let builder = tracing_loki::builder().label("app", "tracing").unwrap();
    let (layer, controller, task) = builder.build_controller_url(url).unwrap();
    let sending = runtime.spawn(task);
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
        texts().iter().for_each(|text| tracing::info!(target: "shop", order = 7, "{text}"));
    });
    runtime.block_on(async {
        controller.shutdown().await;
        sending.await.unwrap();
    });
    let now = node.now_ns();
    let everything = forward(r#"{app="tracing", level="info"}"#, now - HOUR, now + HOUR);
    let lines = until("the lines of tracing-loki", || {
        let lines = node.lines(&everything).all();
        (lines.len() == texts().len()).then_some(lines)
    });
    // The client encodes each event as a JSON object.
    for ((_, line), text) in lines.iter().zip(texts()) {
        let event: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!((event["message"].as_str(), event["order"].as_i64()), (Some(&*text), Some(7)), "{line}");
    }
    let raw: Vec<String> = lines.into_iter().map(|(_, line)| line).collect();
    check(&node, r#"{app="tracing", level="info"}"#, &raw);
}
