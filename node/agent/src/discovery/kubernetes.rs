//! The labels that Prometheus gives a pod and its node.

use grapevine_pipeline::labels::{Labels, to_name_part};
use serde_json::Value;

/// The labels of a node, for `attach_metadata`.
pub(super) fn node_labels(node: &Value) -> Labels {
    let name = ("node_name".to_owned(), text(&node["metadata"]["name"]));
    let labels = metadata_labels("node", &node["metadata"]).into_iter().chain([name]);
    labels.map(|(name, value)| (format!("__meta_kubernetes_{name}"), value)).collect()
}

/// Two labels for each label and annotation of an object, without their prefix.
fn metadata_labels(object: &str, metadata: &Value) -> Vec<(String, String)> {
    let mut labels = Vec::new();
    for (kind, name) in [("labels", "label"), ("annotations", "annotation")] {
        for (key, value) in metadata[kind].as_object().into_iter().flatten() {
            labels.push((format!("{object}_{name}_{}", to_name_part(key)), text(value)));
            labels.push((format!("{object}_{name}present_{}", to_name_part(key)), "true".into()));
        }
    }
    labels
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A target for each port of each container of a pod, one for a container without ports.
pub(super) fn targets_of(pod: &Value) -> Vec<Labels> {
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
    for (name, value) in metadata_labels("pod", metadata) {
        put(&name, value);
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
                "containers": [{
                    "name": "web",
                    "image": "w",
                    "ports": [{"containerPort": 80, "name": "http", "protocol": "TCP"}]
                }],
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
