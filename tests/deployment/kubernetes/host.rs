//! A substitute for the kubelet: runs pod templates in Podman with their own arguments, variables, users and mounts.
//!
//! All pods share the test's network namespace, and every Service resolves to the loopback address.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::harness::client::Client;
use crate::harness::containers::Podman;
use crate::harness::http::Request;
use crate::harness::kubernetes::ApiServer;
use crate::harness::until;

/// The name of the Kubernetes node.
pub const HOST: &str = "host-1";

pub struct Host<'a> {
    pub server: &'a ApiServer,
    pub podman: &'a Podman,
    /// The directory of the API server, which also stands for the host's root directory.
    pub root: &'a Path,
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl Host<'_> {
    /// Reads objects of the namespace `grapevine`.
    pub fn get(&self, what: &str) -> Value {
        serde_json::from_str(&self.server.shell(&format!("kubectl -n grapevine get {what} -o json"))).unwrap()
    }

    /// Starts a pod of a StatefulSet or DaemonSet, and waits for its readiness probe.
    pub fn start(&self, controller: &str, pod: &str) {
        let spec = &self.get(controller)["spec"]["template"]["spec"];
        let container = &spec["containers"][0];
        let mut options = security_options(&spec["securityContext"], &container["securityContext"]);
        // The test must not depend on how full this disk is. The rendered limits have their own test.
        let variables = items(&container["env"]).filter(|variable| {
            !variable["name"].as_str().is_some_and(|name| name.starts_with("GRAPEVINE_DISK_"))
        });
        options.extend(variables.map(|variable| variable_option(self, variable, pod)));
        options.extend(items(&container["volumeMounts"]).map(|mount| self.mount_option(spec, mount, pod)));
        options.extend(self.service_options(spec));
        if spec["automountServiceAccountToken"] != false {
            options.extend(self.account_options(text(&spec["serviceAccountName"])));
        }
        let mut arguments = vec!["run", "--detach", "--rm", "--pull=never", "--network=host", "--name", pod];
        arguments.extend(options.iter().map(String::as_str));
        arguments.push(text(&container["image"]));
        arguments.extend(items(&container["args"]).map(text));
        self.podman.run(&arguments);

        let probe = &container["readinessProbe"]["httpGet"];
        let port = items(&container["ports"]).find(|port| port["name"] == probe["port"]).unwrap();
        let client = Client::new(&format!("127.0.0.1:{}", port["containerPort"]));
        until(pod, || {
            client.send(Request::get(text(&probe["path"]))).ok().filter(|ready| ready.status == 200)
        });
    }

    fn directory(&self, path: &str) -> PathBuf {
        let directory = self.root.join(path.trim_start_matches('/'));
        fs::create_dir_all(&directory).unwrap();
        directory
    }

    fn mount_option(&self, spec: &Value, mount: &Value, pod: &str) -> String {
        let volume = items(&spec["volumes"]).find(|volume| volume["name"] == mount["name"]);
        let host_path = volume.and_then(|volume| volume["hostPath"]["path"].as_str());
        let source = self.directory(host_path.unwrap_or(&format!("volumes/{pod}/{}", text(&mount["name"]))));
        match volume {
            Some(volume) => self.populate(volume, &source),
            // The mount refers to a claim, which the pod's `fsGroup` may write.
            None => drop(self.server.shell(&format!(
                "install -d -m 2770 -g {} {}",
                spec["securityContext"]["fsGroup"],
                source.display()
            ))),
        }
        let mode = if mount["readOnly"] == true { "ro" } else { "rw" };
        format!("--volume={}:{}:{mode}", source.display(), text(&mount["mountPath"]))
    }

    /// Writes the entries of a volume's ConfigMap or Secret as files.
    fn populate(&self, volume: &Value, directory: &Path) {
        if let Some(name) = volume["configMap"]["name"].as_str() {
            for (key, value) in self.get(&format!("configmap/{name}"))["data"].as_object().unwrap() {
                fs::write(directory.join(key), text(value)).unwrap();
            }
        }
        if let Some(name) = volume["secret"]["secretName"].as_str() {
            let selected = &volume["secret"]["items"];
            for (key, value) in self.get(&format!("secret/{name}"))["data"].as_object().unwrap() {
                if selected.is_null() || items(selected).any(|item| item["key"] == *key) {
                    fs::write(directory.join(key), STANDARD.decode(text(value)).unwrap()).unwrap();
                }
            }
        }
    }

    fn service_options(&self, spec: &Value) -> Vec<String> {
        let mut options = Vec::new();
        for service in items(&self.get("services")["items"]) {
            let name = text(&service["metadata"]["name"]);
            let is_headless = service["spec"]["clusterIP"] == "None";
            if !is_headless || service["spec"]["publishNotReadyAddresses"] == true {
                options.push(format!("--add-host={name}:127.0.0.1"));
            }
            if !is_headless && spec["enableServiceLinks"] != false {
                options.push(format!("--env={}_SERVICE_HOST=127.0.0.1", name.to_uppercase()));
            }
        }
        options
    }

    fn account_options(&self, account: &str) -> [String; 3] {
        let directory = self.directory("account");
        self.server.shell(&format!(
            "kubectl -n grapevine create token {account} > account/token; cp certificates/apiserver.crt account/ca.crt"
        ));
        [
            format!("--volume={}:/var/run/secrets/kubernetes.io/serviceaccount:ro", directory.display()),
            "--env=KUBERNETES_SERVICE_HOST=127.0.0.1".to_owned(),
            format!("--env=KUBERNETES_SERVICE_PORT={}", self.server.port),
        ]
    }
}

fn security_options(pod: &Value, container: &Value) -> Vec<String> {
    let mut options = vec![
        format!("--user={}:{}", pod["runAsUser"], pod["runAsGroup"]),
        format!("--read-only={}", container["readOnlyRootFilesystem"]),
        "--read-only-tmpfs=false".to_owned(),
    ];
    options
        .extend(items(&container["capabilities"]["drop"]).map(|name| format!("--cap-drop={}", text(name))));
    options
}

fn variable_option(host: &Host<'_>, variable: &Value, pod: &str) -> String {
    if let reference @ Value::Object(_) = &variable["valueFrom"]["configMapKeyRef"] {
        let map = host.get(&format!("configmap/{}", text(&reference["name"])));
        return format!("--env={}={}", text(&variable["name"]), text(&map["data"][text(&reference["key"])]));
    }
    let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
        Some("metadata.name") => pod,
        Some("spec.nodeName") => HOST,
        Some("status.podIP") => "127.0.0.1",
        _ => text(&variable["value"]),
    };
    format!("--env={}={value}", text(&variable["name"]))
}
