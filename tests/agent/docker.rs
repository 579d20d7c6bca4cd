//! The Docker job and Docker's log drivers, against one real daemon.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::sources::Bench;
use crate::docs::examples::commands;
use crate::harness::client::{Client, forward};
use crate::harness::cluster::{grapevine, printed};
use crate::harness::containers::Running;
use crate::harness::daemon::free_port;
use crate::harness::docker::Docker;
use crate::harness::net::Net;
use crate::harness::node::Serve;
use crate::harness::until;

const HOUR: i64 = 3_600_000_000_000;
const PIECE_BYTES: usize = 16 << 10;

#[test]
fn a_real_daemon_delivers_each_line_once_through_the_agent_and_its_log_drivers() {
    let net = Net::new(0);
    let _inside = net.hub().enter();
    let bench = Bench::new();
    let Some(docker) = Docker::start(bench.dir.path()) else { return };

    let agent = start_agent(&bench, &docker);
    until("the agent", || bench.path("positions.yaml").exists().then_some(()));

    check_long_lines(&bench, &docker);
    check_rotations(&bench, &docker);
    check_rotations_during_an_outage(&bench, &docker);
    check_restarts(&bench, &docker, agent);
    check_drivers(&bench.path("secure"), &docker);
}

fn start_agent(bench: &Bench, docker: &Docker) -> Running {
    bench.agent(json!({
        "docker_sd_configs": [{"host": docker.url(), "refresh_interval": "500ms"}],
        "relabel_configs": [{"source_labels": ["__meta_docker_container_name"], "regex": "/(.*)", "target_label": "app"}],
    }))
}

/// Waits for as many lines as expected, and compares them without printing all of them.
#[track_caller]
fn assert_lines(node: &Client, query: &str, expected: &[impl AsRef<str>]) {
    let request = forward(query, node.now_ns() - HOUR, node.now_ns() + HOUR);
    let found =
        until(query, || Some(node.lines(&request).all()).filter(|found| found.len() >= expected.len()));

    for (at, ((_, line), wanted)) in found.iter().zip(expected).enumerate() {
        let wanted = wanted.as_ref();
        assert!(line == wanted, "{query}, line {at}: {line:.60} of {} bytes is not {wanted:.60}", line.len());
    }
    assert_eq!(found.len(), expected.len(), "{query}");
}

fn numbers(last: usize) -> Vec<String> {
    (1..=last).map(|number| number.to_string()).collect()
}

/// The first line is cut inside a character, and the second one ends with a whole piece.
fn check_long_lines(bench: &Bench, docker: &Docker) {
    let start = "0".repeat(PIECE_BYTES - 1);
    let whole_pieces = "0".repeat(2 * PIECE_BYTES);
    let script = r"printf '%016383düend\n%032768d\nsame\nsame\nno end' 0 0";
    let containers = [
        ("plain", ["--log-driver=json-file", "--tty=false"], "\u{fffd}\u{fffd}"),
        ("terminal", ["--log-driver=json-file", "--tty"], "\u{fffd}\u{fffd}"),
        ("local", ["--log-driver=local", "--tty=false"], "ü"),
        ("local-terminal", ["--log-driver=local", "--tty"], "ü"),
    ];

    for (name, options, _) in containers {
        docker.start_container(name, &options, script);
    }
    for (name, _, character) in containers {
        let cut = format!("{start}{character}end");

        assert_lines(
            &bench.node,
            &format!("{{app={name:?}}}"),
            &[&*cut, &whole_pieces, "same", "same", "no end"],
        );
    }
}

/// Each step writes less than a file and waits for the agent, because Docker skips files if it falls behind.
fn check_rotations(bench: &Bench, docker: &Docker) {
    let steps = bench.path("steps");
    let volume = format!("--volume={}:/steps", steps.display());
    let script = "for step in $(seq 0 11); do
        until [ -e /steps/$step ]; do sleep 0.05; done; seq $((step * 400 + 1)) $((step * 400 + 400)); done";

    fs::create_dir(&steps).unwrap();
    docker.start_container("rotating", &[&volume, "--log-opt=max-size=40k", "--log-opt=max-file=20"], script);
    for step in 0..12 {
        fs::write(steps.join(step.to_string()), "").unwrap();
        assert_lines(&bench.node, r#"{app="rotating"}"#, &numbers(400 * (step + 1)));
    }
}

/// The long lines fill the agent's queues, and the short ones then fill the daemon's queue and several files.
/// Docker skips files only while the container is running.
fn check_rotations_during_an_outage(bench: &Bench, docker: &Docker) {
    let script = r"for line in $(seq 100); do printf 'filler %d %08000d\n' $line 0; sleep 0.03; done
        seq 15000; sleep 3; touch /written; exec sleep 600";

    bench.node.pause();
    docker.start_container("blocked", &["--log-opt=max-size=300k", "--log-opt=max-file=20"], script);
    docker.run(&["exec", "blocked", "sh", "-c", "until [ -e /written ]; do sleep 0.1; done"]);
    bench.node.resume();

    let fillers = (1..=100).map(|line| format!("filler {line} {:08000}", 0));
    assert_lines(&bench.node, r#"{app="blocked"} |= "15000""#, &["15000"]);
    assert_lines(&bench.node, r#"{app="blocked"}"#, &fillers.chain(numbers(15_000)).collect::<Vec<_>>());
}

fn check_restarts(bench: &Bench, docker: &Docker, agent: Running) {
    let assert_runs =
        |runs: usize| assert_lines(&bench.node, r#"{app="service"}"#, &vec!["started"; 2 * runs]);

    docker.start_container(
        "service",
        &["--restart=always"],
        "echo started; echo started >&2; exec sleep 600",
    );
    assert_runs(1);
    docker.run(&["restart", "service"]);
    assert_runs(2);
    docker.restart();
    assert_runs(3);

    agent.stop();
    docker.run(&["restart", "service"]);
    let agent = start_agent(bench, docker);
    assert_runs(4);

    docker.run(&["rm", "--force", "service"]);
    agent.stop();
    assert_runs(4);
    assert_lines(&bench.node, r#"{app="rotating"}"#, &numbers(4800));
}

/// The drivers send to a node that has TLS and requires a token.
fn check_drivers(dir: &Path, docker: &Docker) {
    let file = |name: &str| dir.join(name).display().to_string();
    let gelf = format!("127.0.0.1:{}", free_port());
    let syslog = format!("127.0.0.1:{}", free_port());

    fs::create_dir(dir).unwrap();
    let token = printed(&grapevine(&[
        "user",
        "token",
        "docker",
        "--permission=read,write",
        "--file",
        &file("users"),
    ]));
    let node = Serve::on(&dir.join("node"))
        .with_tls(dir)
        .set("http.users", &file("users"))
        .set("gelf.listen_address", &gelf)
        .set("syslog.listen_address", &syslog)
        .set("syslog.listen_protocol", "tcp")
        .set("syslog.tls_cert", &file("cert.pem"))
        .set("syslog.tls_key", &file("key.pem"))
        .start();

    let recipe = commands("shippers", "splunk-url")
        .replace("logs.example.net:3100", node.address())
        .replace("/etc/ssl/grapevine-ca.pem", &file("ca.pem"))
        .replace("TOKEN", token.trim());
    let syslog = |format: &str, tag: &str| {
        let address = format!("tcp+tls://{syslog}");

        json!({"syslog-address": address, "syslog-tls-ca-cert": file("ca.pem"), "syslog-format": format, "tag": tag})
    };
    let drivers = [
        ("splunk", serde_json::from_str::<Value>(&recipe).unwrap()["log-opts"].take(), r#"{job="splunk"}"#),
        ("gelf", json!({"gelf-address": format!("udp://{gelf}")}), r#"{job="gelf", app="driver-1"}"#),
        ("gelf", json!({"gelf-address": format!("tcp://{gelf}")}), r#"{job="gelf", app="driver-2"}"#),
        ("syslog", syslog("rfc5424micro", "{{.Name}}"), r#"{job="syslog", app="driver-3"}"#),
        (
            "syslog",
            syslog("rfc3164", "{{.ImageName}}/{{.Name}}"),
            r#"{job="syslog", app="shop:1.4/driver-4"}"#,
        ),
    ];

    let script = "exec >&2; for line in 'INFO same' 'INFO same' 'ERROR no database'; do echo $line; done";
    for (number, (driver, options, _)) in drivers.iter().enumerate() {
        let option =
            |(name, value): (&String, &Value)| format!("--log-opt={name}={}", value.as_str().unwrap());
        let options: Vec<String> = options.as_object().unwrap().iter().map(option).collect();
        let arguments: Vec<&str> =
            options.iter().map(String::as_str).chain(["--log-driver", driver]).collect();

        docker.start_container(&format!("driver-{number}"), &arguments, script);
    }

    let reader = node.user(token.trim());
    for (_, _, selector) in drivers {
        assert_lines(&reader, &format!(r#"{selector} | __search__="level:info""#), &["INFO same"; 2]);
        assert_lines(&reader, &format!(r#"{selector} | __search__="level:error""#), &["ERROR no database"]);
    }
}
