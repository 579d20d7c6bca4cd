//! Real clients of Elasticsearch and Splunk HEC, on their default settings apart from the address and the credentials.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use grapevine_access::hash::{of_token, token_text};
use tempfile::TempDir;

use crate::harness::answers::Lines;
use crate::harness::client::{Client, forward, target};
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::tools::tool;
use crate::harness::until;

const HOUR: i64 = 3_600_000_000_000;
const TOKEN: &str = "gv_sender";
/// Sorted, and chosen to expose encoding bugs.
const TEXTS: [&str; 5] = ["\"quoted\" \\ back", "plain", "tab\tbetween", "{\"json\":true}", "ünïcode ☃ 𝄞"];

fn node_with_user(dir: &Path) -> Node {
    let (path, hash) = (dir.join("users.toml"), token_text(&of_token(TOKEN)));
    let user =
        format!("[users.sender]\ntoken = '{hash}'\ntenants = ['*']\npermissions = ['read', 'write']\n");
    std::fs::write(&path, user).unwrap();
    Serve::on(&dir.join("data")).set("http.users", path.to_str().unwrap()).start()
}

fn run(command: &mut Command, script: &str, node: &Client, token: &str) -> Output {
    command
        .arg(format!("{}/../tests/clients/{script}", env!("CARGO_MANIFEST_DIR")))
        .args([&node.url(), token]);
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all((TEXTS.join("\n") + "\n").as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// The sorted lines of a query.
fn texts(node: &Client, query: &str) -> Vec<String> {
    let request = Request::get(target("/loki/api/v1/query_range", &[("query", query)]));
    let response =
        node.send(request.header("Authorization", &format!("Bearer {TOKEN}"))).unwrap().expect(200);
    let mut texts: Vec<String> =
        Lines::of(&response.json()).all().into_iter().map(|(_, text)| text).collect();
    texts.sort_unstable();
    texts
}

#[test]
fn the_python_client_of_elasticsearch_is_read_back_exactly() {
    let Some(python) = tool("python/bin/python") else { return };
    let dir = TempDir::new().unwrap();
    let node = node_with_user(dir.path());
    let output = run(&mut Command::new(python), "elasticsearch_client.py", &node, TOKEN);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(texts(&node, r#"{job="elasticsearch", index="shop"} | order_id="7""#), TEXTS);
}

#[test]
fn splunk_logging_is_read_back_exactly_and_reports_a_wrong_token() {
    let Some(modules) = tool("node/node_modules") else { return };
    let dir = TempDir::new().unwrap();
    let node = node_with_user(dir.path());
    let send = |token: &str| {
        let output = run(Command::new("node").env("NODE_PATH", &modules), "splunk_logging.cjs", &node, token);
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (is_sent, errors) = send(TOKEN);
    assert!(is_sent, "{errors}");
    assert_eq!(texts(&node, r#"{job="splunk", host="till"} | source="shop" | level="error""#), TEXTS);
    let (is_sent, errors) = send("wrong");
    assert!(!is_sent && errors.contains("authentication required"), "{errors}");
}

/// Starts rsyslog with one action for Elasticsearch, and sends it these messages.
fn rsyslog(debian: &Path, dir: &Path, node: &Client, settings: &str, messages: &[&str]) -> Daemon {
    let (port, url) = (free_port(), node.url());
    let config = format!(
        "module(load=\"omelasticsearch\")\n\
         local0.* action(type=\"omelasticsearch\" server=\"{url}/elasticsearch/\" {settings})\n"
    );
    let daemon = Daemon::rsyslog(debian, dir, port, &config);
    // Like many devices, this sender has only whole seconds.
    let time = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second()).unwrap();
    let frames =
        Vec::from_iter(messages.iter().map(|text| format!("<131>1 {time} gate sshd - - - {text}\n")));
    TcpStream::connect(("127.0.0.1", port)).unwrap().write_all(frames.concat().as_bytes()).unwrap();
    daemon
}

/// The lines from rsyslog in the order of time, once the last one has arrived.
fn from_rsyslog(node: &Client, last: &str) -> Vec<String> {
    until("the last message", || {
        let (query, now) = (r#"{job="elasticsearch", host=~".+"} | level="error""#, node.now_ns());
        let lines = node.lines(&forward(query, now - HOUR, now + HOUR)).all();
        let texts: Vec<String> = lines.into_iter().map(|(_, text)| text).collect();
        texts.iter().any(|text| text == last).then_some(texts)
    })
}

#[test]
fn rsyslog_sends_single_documents_by_default() {
    let Some(debian) = tool("debian") else { return };
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("data")).start();
    let _rsyslog = rsyslog(&debian, dir.path(), &node, "", &[TEXTS[0]]);
    assert_eq!(from_rsyslog(&node, TEXTS[0]), [TEXTS[0]]);
}

#[test]
fn rsyslog_neither_loses_nor_repeats_messages_under_a_rate_limit() {
    let Some(debian) = tool("debian") else { return };
    let dir = TempDir::new().unwrap();
    // The stream may send one of these messages in two seconds, and a batch holds only one.
    let serve = Serve::on(&dir.path().join("data")).set("limits.per_stream_rate_limit", "5B");
    let node = serve.set("limits.per_stream_rate_limit_burst", "10B").listing("rejected lines").start();
    let settings = r#"bulkmode="on" queue.type="linkedlist" queue.dequeueBatchSize="1"
        action.resumeRetryCount="-1" action.resumeInterval="1""#;
    let messages = ["message 1", "message 2"];
    let _rsyslog = rsyslog(&debian, dir.path(), &node, settings, &messages);
    assert_eq!(from_rsyslog(&node, messages[1]), messages);
}

/// Starts a proxy that closes the connection in place of the second bulk response, and reports when it does.
fn proxy_that_loses_a_response(node: String) -> (Client, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = Client::new(&listener.local_addr().unwrap().to_string());
    let (report, lost) = mpsc::sync_channel(0);
    let responses = Arc::new(AtomicUsize::new(0));
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let Ok(mut server) = TcpStream::connect(&node) else { continue };
            let [mut from, mut to] = [&client, &server].map(|socket| socket.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));

            let report = report.clone();
            let responses = responses.clone();
            std::thread::spawn(move || {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = server.read(&mut buffer) {
                    let is_bulk = String::from_utf8_lossy(&buffer[..length]).contains("\"items\"");
                    if is_bulk && responses.fetch_add(1, Ordering::Relaxed) == 1 {
                        // The second report waits until the test lets the sender go on.
                        (0..2).for_each(|_| report.send(()).unwrap());
                        break;
                    }
                    let _ = client.write_all(&buffer[..length]);
                }
                let _ = client.shutdown(Shutdown::Both);
            });
        }
    });
    (proxy, lost)
}

#[test]
fn rsyslog_with_whole_seconds_loses_no_message_if_the_node_crashes_before_a_response() {
    let Some(debian) = tool("debian") else { return };
    let dir = TempDir::new().unwrap();
    let serve = Serve::on(&dir.path().join("data")).at(&format!("127.0.0.1:{}", free_port()));
    let node = serve.start();
    let (proxy, lost) = proxy_that_loses_a_response(node.address().to_owned());

    let settings = r#"bulkmode="on" queue.type="linkedlist" queue.dequeueBatchSize="20"
        queue.minDequeueBatchSize="20" action.resumeRetryCount="-1" action.resumeInterval="1""#;
    let text = |n| if n < 10 { "login failed".to_owned() } else { format!("session {n} opened") };
    let messages = Vec::from_iter((0..80).map(text));
    let texts = Vec::from_iter(messages.iter().map(String::as_str));
    let _rsyslog = rsyslog(&debian, dir.path(), &proxy, settings, &texts);

    until("the lost response", || lost.try_recv().ok());
    node.kill();
    let node = serve.start();
    lost.recv().unwrap();

    let mut stored = from_rsyslog(&node, texts[79]);
    assert!(stored.len() <= messages.len() + 20, "only the batch without a response is stored twice");

    assert!(stored.iter().filter(|text| **text == messages[0]).count() >= 10);
    stored.sort();
    stored.dedup();
    assert_eq!(stored, messages[9..]);
}
