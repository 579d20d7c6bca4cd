//! Follows the pods of this node in one namespace, or in all: lists them once, then watches for changes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use grapevine_pipeline::labels::Labels;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

use super::Changes;
use super::api_server::ApiServer;
use super::kubernetes::{node_labels, targets_of};
use crate::config::Kubernetes;
use crate::response::{self, JsonLines};

/// The pause after a failure. It is also how often pods are listed if the agent may not watch them.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the server keeps one watch open.
const WATCH_SECONDS: u64 = 300;
/// How long the files of a deleted pod are still read: its last lines are written as it is deleted.
const LINGER: Duration = Duration::from_secs(60);

/// Which pods are followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    Namespace(String),
    OwnNamespace,
}

impl Scope {
    /// The scopes that the settings ask for.
    pub(super) fn of(config: &Kubernetes) -> Vec<Scope> {
        let named = config.namespaces.iter().cloned().map(Scope::Namespace);
        let scopes: Vec<Scope> = named.chain(config.own_namespace.then_some(Scope::OwnNamespace)).collect();
        if scopes.is_empty() { vec![Scope::All] } else { scopes }
    }
}

/// The targets of each pod, and until when those of a deleted one are kept.
#[derive(Debug, Default)]
struct Pods(BTreeMap<String, (Vec<Labels>, Option<Instant>)>);

impl Pods {
    fn put(&mut self, pod: &Value, until: Option<Instant>) {
        let metadata = &pod["metadata"];
        let key = format!("{} {} {}", metadata["namespace"], metadata["name"], metadata["uid"]);
        self.0.insert(key, (targets_of(pod), until));
    }

    /// Replaces all pods. Those that are missing were deleted.
    fn replace(&mut self, pods: &[Value], now: Instant) {
        self.0.values_mut().for_each(|(_, until)| *until = until.or(Some(now + LINGER)));
        pods.iter().for_each(|pod| self.put(pod, None));
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.0.values().filter_map(|(_, until)| *until).min()
    }

    fn targets(&mut self, now: Instant, node: &Labels) -> Vec<Labels> {
        self.0.retain(|_, (_, until)| until.is_none_or(|until| until > now));
        let targets = self.0.values().flat_map(|(targets, _)| targets);
        targets
            .map(|target| {
                target.iter().chain(node).map(|(name, value)| (name.clone(), value.clone())).collect()
            })
            .collect()
    }
}

struct PodWatch {
    config: Kubernetes,
    scope: Scope,
    host: String,
    place: usize,
    changes: Changes,
    pods: Pods,
    /// The labels of the node, if they are attached to its pods.
    node: Labels,
    sent: Option<Vec<Labels>>,
}

/// Sends the targets of the pods on `host` whenever they change.
pub(super) async fn follow(config: Kubernetes, scope: Scope, host: String, place: usize, changes: Changes) {
    let mut watch = PodWatch {
        config,
        scope,
        host,
        place,
        changes,
        pods: Pods::default(),
        node: Labels::new(),
        sent: None,
    };
    let (mut server, mut last_error) = (None, String::new());
    while !watch.changes.is_closed() {
        let error = watch.run(&mut server).await.err().map(|error| format!("{error:#}")).unwrap_or_default();
        if !error.is_empty() && error != last_error {
            tracing::warn!(error, "failed to watch the pods of this node; retrying");
        }
        last_error = error;
        sleep(RETRY_AFTER).await;
    }
}

impl PodWatch {
    /// Lists and watches until the server no longer has the version that the watch needs.
    async fn run(&mut self, kept: &mut Option<ApiServer>) -> Result<()> {
        let config = self.config.clone();
        let server = match kept.take() {
            Some(server) => server,
            None => tokio::task::spawn_blocking(move || ApiServer::new(&config)).await??,
        };
        // The client is built again if listing fails, since certificates may have been replaced.
        let mut version = self.list(&server).await?;
        let server = kept.insert(server);
        loop {
            let began = Instant::now();
            match self.watch(server, version).await.context("failed to watch for changes")? {
                Some(last) => version = last,
                None => return Ok(()),
            }
            // A proxy that ends every watch at once must not cause a busy loop.
            sleep(RETRY_AFTER.saturating_sub(began.elapsed())).await;
            self.read_node(server).await?;
            self.publish().await;
        }
    }

    fn path(&self, server: &ApiServer) -> Result<String> {
        let namespace = match &self.scope {
            Scope::All => return Ok("/api/v1/pods".to_owned()),
            Scope::Namespace(name) => name,
            Scope::OwnNamespace => server.own_namespace.as_ref().context(
                "`own_namespace` is set, but the agent is not running in a pod and no kubeconfig \
                 context sets a namespace",
            )?,
        };
        Ok(format!("/api/v1/namespaces/{namespace}/pods"))
    }

    /// The label selector and the field selector.
    fn selectors(&self) -> (String, String) {
        let joined = |parts: Vec<&str>| {
            parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(",")
        };
        let (labels, mut fields): (Vec<&str>, Vec<&str>) =
            self.config.selectors.iter().map(|(label, field)| (label.as_str(), field.as_str())).unzip();
        let here = format!("spec.nodeName={}", self.host);
        if !fields.iter().any(|field| field.contains("spec.nodeName=")) {
            fields.push(&here);
        }
        (joined(labels), joined(fields))
    }

    /// Reads all pods, and returns the version of the list.
    async fn list(&mut self, server: &ApiServer) -> Result<String> {
        self.read_node(server).await?;
        let (label, field) = self.selectors();
        // Version 0 is served from the server's cache. Any other list may read every pod of the cluster from etcd.
        let parameters =
            [("labelSelector", label.as_str()), ("fieldSelector", &field), ("resourceVersion", "0")];
        let list = response::json(server.get(&self.path(server)?, &parameters, LIST_TIMEOUT).await?).await?;
        let pods = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
        if pods.is_empty() && self.sent.is_none() {
            tracing::warn!(
                selector = field,
                "found no pods; the HOSTNAME environment variable must be the name of the Kubernetes node"
            );
        }
        self.pods.replace(pods, Instant::now());
        self.publish().await;
        Ok(version_of(&list))
    }

    async fn read_node(&mut self, server: &ApiServer) -> Result<()> {
        if self.config.attaches_node {
            let path = format!("/api/v1/nodes/{}", self.host);
            let node = server.get(&path, &[("resourceVersion", "0")], LIST_TIMEOUT).await;
            self.node = node_labels(
                &response::json(node.context("failed to get the node for `attach_metadata`")?).await?,
            );
        }
        Ok(())
    }

    /// Applies changes until the server ends the watch. Returns the last version, or none if it has expired.
    async fn watch(&mut self, server: &ApiServer, mut version: String) -> Result<Option<String>> {
        let ((label, field), seconds) = (self.selectors(), WATCH_SECONDS.to_string());
        let parameters = [
            ("labelSelector", label.as_str()),
            ("fieldSelector", &field),
            ("resourceVersion", &version),
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", &seconds),
        ];
        let timeout = Duration::from_secs(WATCH_SECONDS) + LIST_TIMEOUT;
        let mut events = JsonLines::new(server.get(&self.path(server)?, &parameters, timeout).await?);
        loop {
            let expiry = self.pods.next_expiry().unwrap_or_else(|| Instant::now() + timeout);
            if let Ok(event) = timeout_at(expiry, events.next()).await {
                let Some(event) = event? else { return Ok(Some(version)) };
                let object = &event["object"];
                match event["type"].as_str() {
                    Some("ADDED" | "MODIFIED") => self.pods.put(object, None),
                    Some("DELETED") => self.pods.put(object, Some(Instant::now() + LINGER)),
                    Some("BOOKMARK") => {}
                    Some("ERROR") if object["code"] == 410 => return Ok(None),
                    _ => bail!("unexpected event: {}", object["message"]),
                }
                version = version_of(object);
            }
            self.publish().await;
        }
    }

    async fn publish(&mut self) {
        let targets = self.pods.targets(Instant::now(), &self.node);
        if self.sent.as_ref() != Some(&targets) {
            self.sent = Some(targets.clone());
            // An error means that the agent is stopping.
            let _ = self.changes.send((self.place, targets)).await;
        }
    }
}

fn version_of(object: &Value) -> String {
    object["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::labels::Labels;
    use serde_json::json;
    use tokio::time::Instant;

    use super::{LINGER, Pods};

    #[test]
    fn a_deleted_pod_is_read_for_a_while_longer() {
        let pod = |name: &str| json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c"}]}});
        let (mut pods, now) = (Pods::default(), Instant::now());
        pods.replace(&[pod("a"), pod("b")], now);
        pods.replace(&[pod("b")], now);
        pods.replace(&[pod("b")], now + LINGER / 2);
        assert_eq!(pods.next_expiry(), Some(now + LINGER));
        assert_eq!(pods.targets(now + LINGER / 2, &Labels::new()).len(), 2);
        let left = pods.targets(now + LINGER, &Labels::new());
        assert_eq!((left.len(), left[0]["__meta_kubernetes_pod_name"].as_str()), (1, "b"));
    }
}
