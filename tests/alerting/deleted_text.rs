//! Once a delete request is processed, no file of any node has the text of its lines.

use std::io::Read;
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;

use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::daemon::{Listener, free_port};
use crate::harness::files::files;
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;

const DAY: i64 = 86_400_000_000_000;
const SECRET: &str = "quietharbour";
const RULES: &str = r#"name: logins
rules:
- alert: Login
  expr: sum by (user) (count_over_time({service_name="login"} | logfmt [1h])) > 0
  annotations: {summary: "{{ $labels.user | toUpper }} has logged in"}
"#;

/// The files below a directory that have the secret, also inside gzip.
fn files_with_secret(dir: &Path) -> Vec<PathBuf> {
    let has_secret = |path: &PathBuf| {
        let mut bytes: Vec<u8> = std::fs::read(path).unwrap_or_default();
        let mut inflated: Vec<u8> = Vec::new();
        let _ = MultiGzDecoder::new(&bytes[..]).read_to_end(&mut inflated); // Most files are not gzip.
        bytes.extend(inflated);

        bytes.windows(SECRET.len()).any(|window| window.eq_ignore_ascii_case(SECRET.as_bytes()))
    };

    files(dir).into_iter().filter(has_secret).collect()
}

fn run_workers(nodes: &[Node]) {
    for node in nodes {
        // A round can fail while a node is starting. The next one repeats its work.
        ["delete", "retention"].into_iter().for_each(|worker| drop(node.run(&["workers", "run", worker])));
    }
}

#[test]
fn no_file_has_a_deleted_secret_although_a_receiver_and_a_node_were_down() {
    let (site, hook) = (Site::new(), Listener::start());
    let root: PathBuf = site.data_dir(1).parent().unwrap().to_owned();
    let receivers: PathBuf = root.join("receivers.toml");
    let down = format!("http://127.0.0.1:{}", free_port());
    let text = format!(
        "[receivers.up]\nwebhook = '{}'\ngroup_by = ['...']\n[receivers.down]\nwebhook = '{down}/'\ngroup_by = ['...']\n",
        hook.url("/")
    );
    std::fs::write(&receivers, text).unwrap();

    let start = |serve: Serve| {
        serve
            .set("rules.receivers", &receivers.display().to_string())
            .set("rules.alertmanager_url", &down)
            .set("rules.new_errors", "true")
            .set("rules.summary_time", "off")
            .set("rules.evaluation_interval", "1s")
            .set("limits.reject_old_samples", "false")
            .set("limits.delete_request_cancel_period", "1s")
            .set("housekeeping.delete_after", "1s")
            .listing("; retrying")
            .start_listening()
    };
    let mut nodes = Vec::from([site.serve(1), site.joining(2), site.joining(3)].map(start));
    agreed(&nodes);

    // The secret is in the message of an error, in an extracted label, and in the label of a stream.
    let now: i64 = nodes[0].now_ns();
    let push = |service: &str, source: &str, at: i64, line: &str| {
        Push::new([("service_name", service), ("source", source)], vec![(at, line.to_owned())])
    };
    nodes[0].push(
        Form::Json,
        &["shop", "till"].map(|service| push(service, "app", now - 9 * DAY, "ERROR an old problem")),
    );
    let pushes = [
        push("shop", "leak", now, &format!("ERROR the database rejected the password {SECRET}")),
        push("till", "app", now + 1, "ERROR the connection pool is exhausted"),
        push("login", &format!("leak {SECRET}"), now + 2, &format!("user={SECRET}")),
        push("login", "app", now + 3, "user=ada"),
    ];
    nodes[0].push(Form::Json, &pushes);

    // A rule that is evaluated before its stream exists causes a warning.
    nodes[0].send(Request::post("/loki/api/v1/rules/n", RULES)).unwrap().expect(202);

    let notified = |text: &str| hook.posts("/").iter().filter(|body| body.contains(text)).count();
    let texts = ["rejected the password", "pool is exhausted", "QUIETHARBOUR has", "ADA has"];
    until("the notifications", || texts.iter().all(|text| notified(text) > 0).then_some(()));
    nodes.iter().for_each(|node| node.flush());
    until("a copy in the alerts of the third node", || {
        files_with_secret(&site.data_dir(3)).iter().any(|path| path.ends_with("alerts.bin")).then_some(())
    });
    let before: [usize; 2] = [notified("pool is exhausted"), notified("ADA has")];

    nodes.pop().unwrap().stop();
    until("a complete result", || {
        nodes[0].run(&["delete", "source:leak*", "--since=1h", "--yes"]).status.success().then_some(())
    });
    let history = |node: &Node| String::from_utf8(node.run(&["alert", "history"]).stdout).unwrap();
    let has_ended = |row: &str| row.starts_with("Login") && row.contains(SECRET) && !row.contains("firing");
    until("the end of the alert", || history(&nodes[0]).lines().any(has_ended).then_some(()));
    run_workers(&nodes);

    nodes.push(start(site.serve(3)));
    until("the status `processed`", || {
        run_workers(&nodes);
        printed(&nodes[0].run(&["delete", "--list"])).contains("processed").then_some(())
    });

    assert_eq!(files_with_secret(&root), Vec::<PathBuf>::new());
    for node in &nodes {
        let history: String = history(node);
        assert!(!history.to_lowercase().contains(SECRET), "{history}");
        assert!(
            ["[deleted]", "user=ada", "pool is exhausted"].iter().all(|text| history.contains(text)),
            "{history}"
        );
    }
    assert_eq!([notified("pool is exhausted"), notified("ADA has")], before);
    Node::kill_together(nodes);
}
