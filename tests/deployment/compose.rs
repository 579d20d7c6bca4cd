//! The Compose file, run by Docker Compose against Podman's Docker-compatible API.

use std::process::Command;

use tempfile::TempDir;

use crate::agent::sources::assert_arrive;
use crate::harness::client::Client;
use crate::harness::cluster::printed;
use crate::harness::containers::Podman;
use crate::harness::http::Request;
use crate::harness::kubernetes::programs;
use crate::harness::net::Net;
use crate::harness::package::scripts;
use crate::harness::until;

#[test]
fn the_node_collects_other_containers_and_resumes_after_it_is_recreated() {
    let Some(programs) = programs() else { return };
    let net = Net::new(0);
    let (_inside, dir) = (net.hub().enter(), TempDir::new().unwrap());
    let Some(podman) = Podman::start(dir.path()) else { return };
    podman.load_grapevine();
    let compose = |arguments: &[&str]| {
        let mut command = Command::new(programs.join("docker-compose"));
        command.env_clear().env("HOME", dir.path()).current_dir(scripts().join("compose"));
        command.env("DOCKER_HOST", podman.url()).env("DOCKER_SOCKET", podman.socket());
        printed(&command.args(arguments).output().unwrap())
    };
    let node = Client::new("127.0.0.1:3100");
    let up = || {
        compose(&["up", "--detach"]);
        until("the node", || node.send(Request::get("/ready")).ok().filter(|ready| ready.status == 200));
    };
    let run = |name: &str, script: &str| {
        let labels = ["--label=com.docker.compose.project=shop", "--label=com.docker.compose.service=web"];
        let common = ["run", "--detach", "--name", name, "--network=none", "--volume=/usr:/usr:ro"];
        podman.run(&[&common[..], &labels, &["shell", "sh", "-c", script]].concat())
    };

    run("first", "echo one; exec sleep 1000");
    up();
    let first = r#"{job="docker", container="first", project="shop", service="web", stream="stdout"}"#;
    assert_arrive(&node, first, &["one"]);
    podman.run(&["healthcheck", "run", "grapevine-grapevine-1"]);

    compose(&["down"]);
    podman.run(&["rm", "--force", "--time=0", "first"]);
    run("second", "echo two >&2");
    up();
    assert_arrive(&node, r#"{container="second", stream="stderr"}"#, &["two"]);
    assert_arrive(&node, first, &["one"]);
}
