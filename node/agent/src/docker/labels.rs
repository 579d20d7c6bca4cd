//! The labels of a container before relabeling.

use grapevine_pipeline::labels::{Labels, to_name_part};
use serde_json::Value;

/// A JSON value as text; empty for null.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// The labels that Prometheus gives a container; of several networks and ports the first.
pub(super) fn labels_of(about: &Value, networks: &Value) -> Labels {
    let mut labels = Labels::new();
    let mut put = |name: &str, value: String| {
        labels.insert(format!("__meta_docker_{name}"), value);
    };
    put("container_id", text(&about["Id"]));
    put("container_name", text(&about["Names"][0]));
    put("container_network_mode", text(&about["HostConfig"]["NetworkMode"]));
    for (name, value) in about["Labels"].as_object().into_iter().flatten() {
        put(&format!("container_label_{}", to_name_part(name)), text(value));
    }
    let mut address = String::new();
    if let Some((_, network)) =
        about["NetworkSettings"]["Networks"].as_object().and_then(|all| all.iter().next())
    {
        address = text(&network["IPAddress"]);
        put("network_ip", address.clone());
        let known =
            networks.as_array().into_iter().flatten().find(|known| known["Id"] == network["NetworkID"]);
        for (name, key) in [
            ("id", "Id"),
            ("name", "Name"),
            ("scope", "Scope"),
            ("internal", "Internal"),
            ("ingress", "Ingress"),
        ] {
            if let Some(known) = known {
                put(&format!("network_{name}"), text(&known[key]));
            }
        }
        for (name, value) in known.and_then(|known| known["Labels"].as_object()).into_iter().flatten() {
            put(&format!("network_label_{}", to_name_part(name)), text(value));
        }
    }
    if let Some(port) =
        about["Ports"].as_array().and_then(|ports| ports.iter().find(|port| port["Type"] == "tcp"))
    {
        put("port_private", text(&port["PrivatePort"]));
        if !port["PublicPort"].is_null() {
            put("port_public", text(&port["PublicPort"]));
            put("port_public_ip", text(&port["IP"]));
        }
        address = format!("{address}:{}", text(&port["PrivatePort"]));
    }
    labels.insert("__address__".into(), address);
    labels
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::labels_of;

    #[test]
    fn containers_have_the_labels_that_prometheus_gives_them() {
        let about = json!({
            "Id": "4f5e", "Names": ["/web-1"], "Labels": {"com.docker.compose.service": "web"},
            "HostConfig": {"NetworkMode": "shop"}, "Ports": [{"PrivatePort": 80, "PublicPort": 8080, "IP": "::", "Type": "tcp"}],
            "NetworkSettings": {"Networks": {"shop": {"NetworkID": "n", "IPAddress": "10.0.0.2"}}},
        });
        let networks = json!([{"Id": "n", "Name": "shop", "Internal": false, "Labels": {"a.b": "c"}}]);
        let labels = labels_of(&about, &networks);
        for (name, value) in [
            ("__address__", "10.0.0.2:80"),
            ("__meta_docker_container_name", "/web-1"),
            ("__meta_docker_container_label_com_docker_compose_service", "web"),
            ("__meta_docker_network_internal", "false"),
            ("__meta_docker_network_label_a_b", "c"),
            ("__meta_docker_port_public", "8080"),
        ] {
            assert_eq!(labels[name], value, "{name}");
        }
    }
}
