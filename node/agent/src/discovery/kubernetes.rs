//! Pods of this machine, asked of the cluster's API server, with the labels that Prometheus gives them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tokio::time::sleep;

use super::Changes;
use crate::config::{Kubernetes, Secret, Tls};
use crate::labels::{Labels, to_name_part};
use crate::send::push::{client_builder, with_tls};

/// What a pod is given to talk to the API server.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// How often pods are asked for. A short-lived one leaves its files for longer than that.
const PERIOD: Duration = Duration::from_secs(5);
/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Pods in one answer.
const PAGE: usize = 500;

/// Follows the pods of a host.
pub(super) async fn follow(config: Kubernetes, host: String, place: usize, changes: Changes) {
    let (mut known, mut was_wrong) = (Vec::new(), false);
    loop {
        match find(&config, &host).await {
            Ok(targets) => {
                was_wrong = false;
                if targets != known {
                    known.clone_from(&targets);
                    if changes.send((place, targets)).await.is_err() {
                        return;
                    }
                }
            }
            Err(error) if !was_wrong => {
                was_wrong = true;
                tracing::error!("pods cannot be found; it is tried again: {error:#}");
            }
            Err(_) => {}
        }
        sleep(PERIOD).await;
    }
}

async fn find(config: &Kubernetes, host: &str) -> Result<Vec<Labels>> {
    let base = match &config.api_server {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => {
            let variable = |name| std::env::var(name).context("this is no pod, and no `api_server` is named");
            let (server, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
            if server.contains(':') {
                format!("https://[{server}]:{port}")
            } else {
                format!("https://{server}:{port}")
            }
        }
    };
    let authorities = Path::new(ACCOUNT).join("ca.crt");
    let tls =
        Tls { authorities: authorities.exists().then_some(Secret::File(authorities)), ..Tls::default() };
    let client = with_tls(client_builder().timeout(TIMEOUT), &tls)?.build()?;
    // The token is renewed while the pod lives.
    let token = tokio::fs::read_to_string(Path::new(ACCOUNT).join("token")).await.ok();

    let spaces = if config.namespaces.is_empty() {
        vec!["/api/v1/pods".to_owned()]
    } else {
        config.namespaces.iter().map(|name| format!("/api/v1/namespaces/{name}/pods")).collect()
    };
    let (label, field) = config.selectors.first().cloned().unwrap_or_default();
    let here = format!("spec.nodeName={host}");
    let field = if field.is_empty() || field.contains(&here) { here } else { format!("{field},{here}") };
    let mut targets = Vec::new();
    for space in spaces {
        let mut next = String::new();
        loop {
            let parameters = [
                ("fieldSelector", field.clone()),
                ("labelSelector", label.clone()),
                ("limit", PAGE.to_string()),
                ("continue", next),
            ];
            let mut request = client.get(format!("{base}{space}")).query(&parameters);
            if let Some(token) = &token {
                request = request.bearer_auth(token.trim());
            }
            let answer = request.send().await.with_context(|| format!("ask `{base}` for pods"))?;
            if !answer.status().is_success() {
                bail!("`{base}{space}` says {}; may the service account list pods?", answer.status());
            }
            let page: Value = answer.json().await.context("read the list of pods")?;
            page["items"].as_array().into_iter().flatten().for_each(|pod| targets.extend(targets_of(pod)));
            next = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
            if next.is_empty() {
                break;
            }
        }
    }
    Ok(targets)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A target for each port of each container of a pod, one for a container without ports.
fn targets_of(pod: &Value) -> Vec<Labels> {
    let (metadata, spec, status) = (&pod["metadata"], &pod["spec"], &pod["status"]);
    let address = text(&status["podIP"]);
    let mut common = Labels::new();
    let mut put = |name: &str, value: String| {
        common.insert(format!("__meta_kubernetes_{name}"), value);
    };
    put("namespace", text(&metadata["namespace"]));
    put("pod_name", text(&metadata["name"]));
    put("pod_uid", text(&metadata["uid"]));
    put("pod_ip", address.clone());
    put("pod_phase", text(&status["phase"]));
    put("pod_node_name", text(&spec["nodeName"]));
    put("pod_host_ip", text(&status["hostIP"]));
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let ready = conditions
        .filter(|condition| condition["type"] == "Ready")
        .map(|ready| text(&ready["status"]))
        .next();
    put("pod_ready", ready.unwrap_or_else(|| "unknown".into()).to_lowercase());
    for (kind, name) in [("labels", "label"), ("annotations", "annotation")] {
        for (key, value) in metadata[kind].as_object().into_iter().flatten() {
            put(&format!("pod_{name}_{}", to_name_part(key)), text(value));
            put(&format!("pod_{name}present_{}", to_name_part(key)), "true".into());
        }
    }
    let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
    if let Some(owner) = owners.find(|owner| owner["controller"] == true) {
        put("pod_controller_kind", text(&owner["kind"]));
        put("pod_controller_name", text(&owner["name"]));
    }

    let mut targets = Vec::new();
    for (kind, is_init) in [("containers", false), ("initContainers", true)] {
        let statuses = if is_init { "initContainerStatuses" } else { "containerStatuses" };
        for container in spec[kind].as_array().into_iter().flatten() {
            let statuses = status[statuses].as_array().into_iter().flatten();
            let mut id = statuses
                .filter(|status| status["name"] == container["name"])
                .map(|status| text(&status["containerID"]));
            let mut labels = common.clone();
            let mut put = |name: &str, value: String| {
                labels.insert(format!("__meta_kubernetes_pod_container_{name}"), value);
            };
            put("name", text(&container["name"]));
            put("image", text(&container["image"]));
            put("id", id.next().unwrap_or_default());
            put("init", is_init.to_string());
            labels.insert("__address__".into(), address.clone());
            let ports = container["ports"].as_array().map(Vec::as_slice).unwrap_or_default();
            if ports.is_empty() {
                targets.push(labels.clone());
            }
            for port in ports {
                let number = port["containerPort"].to_string();
                let mut labels = labels.clone();
                labels.insert("__address__".into(), format!("{address}:{number}"));
                for (name, value) in
                    [("name", text(&port["name"])), ("number", number), ("protocol", text(&port["protocol"]))]
                {
                    labels.insert(format!("__meta_kubernetes_pod_container_port_{name}"), value);
                }
                targets.push(labels);
            }
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::targets_of;

    #[test]
    fn pods_have_the_labels_that_prometheus_gives_them() {
        let pod = json!({
            "metadata": {
                "name": "shop-5d4-x", "namespace": "prod", "uid": "u1", "labels": {"app.kubernetes.io/name": "shop"},
                "annotations": {"a/b": "c"},
                "ownerReferences": [{"kind": "ReplicaSet", "name": "shop-5d4", "controller": true}],
            },
            "spec": {
                "nodeName": "node1", "initContainers": [{"name": "init", "image": "i"}],
                "containers": [{"name": "web", "image": "w", "ports": [{"containerPort": 80, "name": "http", "protocol": "TCP"}]}],
            },
            "status": {
                "podIP": "10.0.0.1", "phase": "Running", "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [{"name": "web", "containerID": "containerd://1"}],
            },
        });
        let targets = targets_of(&pod);
        assert_eq!(targets.len(), 2);
        for (name, value) in [
            ("__address__", "10.0.0.1:80"),
            ("__meta_kubernetes_namespace", "prod"),
            ("__meta_kubernetes_pod_uid", "u1"),
            ("__meta_kubernetes_pod_ready", "true"),
            ("__meta_kubernetes_pod_label_app_kubernetes_io_name", "shop"),
            ("__meta_kubernetes_pod_labelpresent_app_kubernetes_io_name", "true"),
            ("__meta_kubernetes_pod_annotation_a_b", "c"),
            ("__meta_kubernetes_pod_controller_name", "shop-5d4"),
            ("__meta_kubernetes_pod_container_name", "web"),
            ("__meta_kubernetes_pod_container_id", "containerd://1"),
            ("__meta_kubernetes_pod_container_port_number", "80"),
        ] {
            assert_eq!(targets[0][name], value, "{name}");
        }
        assert_eq!(targets[1]["__meta_kubernetes_pod_container_init"], "true");
    }
}
