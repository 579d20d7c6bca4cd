//! The Kubernetes manifest and the Helm chart, installed on a real API server with the manual's commands.

mod host;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use self::host::{HOST, Host, text};
use crate::agent::sources::assert_arrive;
use crate::docs::examples::commands;
use crate::harness::client::Client;
use crate::harness::cluster::printed;
use crate::harness::containers::Podman;
use crate::harness::http::Request;
use crate::harness::kubernetes::{ApiServer, programs};
use crate::harness::net::Net;
use crate::harness::package::scripts;
use crate::harness::until;

const NODE: (&str, &str) = ("statefulset/grapevine", "grapevine-0");
const AGENT: (&str, &str) = ("daemonset/grapevine-agent", "agent");

#[test]
fn the_chart_passes_lint_and_renders_the_manifest() {
    let Some(programs) = programs() else { return };
    let dir = scripts().join("kubernetes");
    let run = |script: &str| {
        let path = format!("{}:/usr/bin:/bin", programs.display());
        Command::new("sh").args(["-c", script]).env("PATH", path).current_dir(&dir).output().unwrap()
    };
    printed(&run("helm lint --strict chart >&2"));
    printed(&run("./render | diff grapevine.yaml - >&2"));
    let chart = printed(&run("helm show chart chart"));
    assert!(chart.contains(concat!("appVersion: ", env!("CARGO_PKG_VERSION"))), "{chart}");
    let misspelled = run("helm template chart --set replicaCount=3");
    assert!(String::from_utf8_lossy(&misspelled.stderr).contains("replicaCount"));
    printed(&run(&format!("helm template {} chart", "a".repeat(52))));
    for name in ["a".repeat(53).as_str(), "on", "my.logs", "1logs"] {
        let rejected = run(&format!("helm template {name} chart"));
        assert!(String::from_utf8_lossy(&rejected.stderr).contains("invalid release name"), "{name}");
    }
}

#[test]
fn the_chart_stops_writing_before_the_kubelet_evicts_pods_unless_the_user_sets_thresholds() {
    let Some(programs) = programs() else { return };
    for (value, expected) in [
        (r#"config="""#, &["80", "83"][..]),
        (r#"config="[disk]\nsize_max = '8GB' # refuse_percent = 90""#, &["80", "83"]),
        (r#"config="[disk]\nretention_percent = 85""#, &[]),
        (r#"env=[{"name": "GRAPEVINE_DISK_REFUSE_PERCENT", "value": "90"}]"#, &["90"]),
    ] {
        let mut helm = Command::new(programs.join("helm"));
        helm.args(["template", "--set-json", value]).arg(scripts().join("kubernetes/chart"));
        let manifest = printed(&helm.output().unwrap());
        let variables = manifest.lines().filter(|line| line.contains("GRAPEVINE_DISK_"));
        let percents: Vec<&str> =
            variables.map(|line| line.trim_matches(|c: char| !c.is_ascii_digit())).collect();
        assert_eq!(percents, expected, "{value}");
    }
}

/// One scenario, because the API server and the image take most of the time.
#[test]
fn the_manifest_collects_pod_logs_and_the_chart_adds_authentication() {
    let net = Net::new(0);
    let (_inside, dir) = (net.hub().enter(), TempDir::new().unwrap());
    let Some(server) = ApiServer::start(dir.path()) else { return };
    let Some(podman) = Podman::start(dir.path()) else { return };
    let host = Host { server: &server, podman: &podman, root: dir.path() };
    podman.load_grapevine();
    server.shell(&commands("kubernetes", "kubectl create namespace"));
    server.shell("kubectl apply --warnings-as-errors -f scripts/kubernetes/grapevine.yaml; kubectl create namespace shop");
    check_privileges(&host);
    check_applying_again_keeps_the_replicas(&host);

    for (controller, pod) in [NODE, AGENT] {
        host.start(controller, pod);
    }
    check_labels(&host);
    let idle_kib = podman.resident_kib(NODE.1) + podman.resident_kib(AGENT.1);
    assert!(idle_kib < 256 * 1024, "{idle_kib} KiB");
    podman.run(&["stop", AGENT.1]);
    podman.run(&["stop", NODE.1]);

    server.shell("kubectl delete -f scripts/kubernetes/grapevine.yaml");
    check_authentication(&host);
    check_the_chart_rejects_an_unsafe_scale_down(&server);
}

fn check_privileges(host: &Host<'_>) {
    host.server.shell(
        "kubectl create namespace strict; kubectl label namespace strict pod-security.kubernetes.io/enforce=restricted",
    );
    let mut pod = host.get(NODE.0)["spec"]["template"].take();
    pod["metadata"]["name"] = NODE.1.into();
    let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
    pod["spec"]["volumes"].as_array_mut().unwrap().push(claim);
    host.server.create("/api/v1/namespaces/strict/pods", &pod);

    let permissions = |account: &str| {
        host.server.shell(&format!(
            "kubectl auth can-i --list --as system:serviceaccount:grapevine:{account} | tr -s ' '"
        ))
    };
    let (agent, anyone) = (permissions("grapevine-agent"), permissions("default"));
    let granted: Vec<&str> = agent.lines().filter(|line| !anyone.contains(line)).collect();
    assert_eq!(granted, ["pods [] [] [list watch]"]);
}

fn check_applying_again_keeps_the_replicas(host: &Host<'_>) {
    host.server.shell(
        "kubectl -n grapevine scale statefulset/grapevine --replicas=3; kubectl apply -f scripts/kubernetes/grapevine.yaml",
    );
    assert_eq!(host.get(NODE.0)["spec"]["replicas"], 3);
}

/// Creates a pod that has logged `started` before a rotation, and then its own name in two pieces.
fn create_pod(host: &Host<'_>, name: &str, mut metadata: Value) {
    metadata["name"] = name.into();
    let ports = json!([{"containerPort": 80}, {"containerPort": 443}]);
    let spec = json!({"nodeName": HOST, "containers": [{"name": "main", "image": "main", "ports": ports}]});
    let pod =
        host.server.create("/api/v1/namespaces/shop/pods", &json!({"metadata": metadata, "spec": spec}));
    let uid = metadata["annotations"].get("kubernetes.io/config.mirror").unwrap_or(&pod["metadata"]["uid"]);
    let directory = host.root.join(format!("var/log/pods/shop_{name}_{}/main", text(uid)));
    fs::create_dir_all(&directory).unwrap();
    let (now, (head, tail)) = (jiff::Timestamp::now(), name.split_at(2));
    let earlier = now - jiff::SignedDuration::from_secs(1);
    for (file, lines) in [
        ("0.log.20260101-000000", format!("{earlier} stdout F started\n")),
        ("0.log", format!("{now} stdout P {head}\n{now} stdout F {tail}\n")),
    ] {
        fs::write(directory.join(file), lines).unwrap();
        fs::set_permissions(directory.join(file), fs::Permissions::from_mode(0o600)).unwrap();
    }
}

fn check_labels(host: &Host<'_>) {
    let owned = |kind: &str, name: &str| {
        json!({
            "ownerReferences": [{"apiVersion": "v1", "kind": kind, "name": name, "uid": "1", "controller": true}]
        })
    };
    let mut mirror = owned("Node", HOST);
    mirror["annotations"] = json!({"kubernetes.io/config.mirror": "0123abcd"});
    let pods = [
        ("both", json!({"labels": {"app": "till", "app.kubernetes.io/name": "other"}}), "till"),
        ("named", json!({"labels": {"app.kubernetes.io/name": "cart"}}), "cart"),
        ("dns", json!({"labels": {"k8s-app": "kube-dns"}}), "kube-dns"),
        ("deployed", owned("ReplicaSet", "web-api-5d4f7c9b86"), "web-api"),
        ("scheduled", owned("Job", "report-29471040"), "report"),
        ("stateful", owned("StatefulSet", "shop-pgsql"), "shop-pgsql"),
        ("static", mirror, "static"),
    ];
    for (pod, metadata, _) in &pods {
        create_pod(host, pod, metadata.clone());
    }
    for (pod, _, app) in pods {
        let selector = format!(
            r#"{{namespace="shop", pod="{pod}", container="main", app="{app}", job="shop/{app}", node="{HOST}", stream="stdout", filename=""}}"#
        );
        assert_arrive(&Client::new("127.0.0.1:3100"), &selector, &["started", pod]);
    }
}

/// Installs the chart with a login and every optional value, on the volumes that the manifest left.
fn check_authentication(host: &Host<'_>) {
    fs::write(host.root.join("values.yaml"), include_str!("values.yaml")).unwrap();
    host.server
        .shell(&format!("exec <<< 'a long password'\n{}", commands("kubernetes", "grapevine user add")));
    host.server.shell(&commands("kubernetes", "helm upgrade --install"));
    create_pod(host, "later", json!({}));
    for (controller, pod) in [NODE, AGENT] {
        host.start(controller, pod);
    }
    Client::new("127.0.0.1:3100").get("/loki/api/v1/labels").expect(401);
    check_token_permissions(host);
    let query = |selector: &str| {
        host.server.shell(&format!(
            "grapevine query --username admin --password 'a long password' --output raw '{selector}'"
        ))
    };
    // Only the new pod has the added label, because the agent has kept its positions.
    assert_eq!(
        until("the new pod", || Some(query(r#"{site="north"}"#)).filter(|lines| !lines.is_empty())),
        "later"
    );
    assert_eq!(query(r#"{app="till"} != "started""#), "both");
}

fn check_token_permissions(host: &Host<'_>) {
    let agents = host
        .server
        .shell("kubectl -n grapevine get secret grapevine -o jsonpath='{.data.agent-token}' | base64 -d");
    let prometheus = host.server.shell("cat prometheus-token");
    let status = |token: &str, request: Request| {
        let request = request.header("Authorization", &format!("Bearer {token}"));
        Client::new("127.0.0.1:3100").send(request).unwrap().status
    };
    assert_eq!(status(&agents, Request::post("/loki/api/v1/rules/shop", "")), 403);
    assert_eq!(status(&prometheus, Request::get("/metrics")), 200);
    assert_eq!(status(&prometheus, Request::get("/config")), 403);
}

fn check_the_chart_rejects_an_unsafe_scale_down(server: &ApiServer) {
    let scale_to_three = |ready: u8| {
        let status = json!({"status": {"replicas": 5, "readyReplicas": ready}});
        server.shell(&format!("kubectl -n grapevine patch {} --subresource=status -p '{status}'", NODE.0));
        server.try_shell(&commands("kubernetes", "helm upgrade --install"))
    };
    assert!(String::from_utf8_lossy(&scale_to_three(5).stderr).contains("first run `grapevine leave`"));
    printed(&scale_to_three(3));
}
