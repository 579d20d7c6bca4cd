//! Containers of Docker, or of what speaks its API: which there are, and their logs.

pub mod frame;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use reqwest::{Client, Response};
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::frame::{Frames, Line};
use crate::config::Docker;
use crate::entry::Entry;
use crate::labels::{Labels, to_name_part, visible};
use crate::metrics::{DOCKER_ENTRIES, DOCKER_ERRORS};
use crate::relabel::{Rule, relabel};
use crate::run::book::{Book, Cursor};
use crate::run::worker::Shared;
use crate::send::push::{client_builder, with_tls};

/// How long an answer may take that is not a log.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Before a log is asked for again that ended.
const PAUSE: Duration = Duration::from_secs(1);

/// The containers of a daemon, read for one destination.
#[derive(Debug)]
pub struct Daemon {
    /// Where it is, and which containers are meant.
    pub config: Docker,
    /// Rules for labels.
    pub rules: Arc<[Rule]>,
    /// What all share.
    pub shared: Shared,
    /// Where positions are kept, and for which destination.
    pub book: Arc<Book>,
    /// The destination.
    pub client: String,
    /// Where lines go.
    pub worker: mpsc::Sender<Vec<Entry>>,
    /// Turns true at the end.
    pub end: watch::Receiver<bool>,
}

/// Whose log is read.
#[derive(Clone, Debug)]
struct Container {
    id: String,
    labels: Labels,
}

impl Daemon {
    /// Reads until the end.
    ///
    /// # Errors
    /// The daemon's address cannot be used.
    pub fn start(self, tasks: &mut JoinSet<()>) -> Result<()> {
        let (client, base) = connect(&self.config)?;
        let mut end = self.end.clone();
        tasks.spawn(async move {
            tokio::select! {
                () = Arc::new(self).follow(client, base) => {}
                _ = end.wait_for(|ended| *ended) => {}
            }
        });
        Ok(())
    }

    async fn follow(self: Arc<Self>, client: Client, base: String) {
        let mut reading = JoinSet::new();
        let mut known: BTreeMap<String, Arc<Cursor>> = BTreeMap::new();
        let mut active = std::collections::BTreeSet::new();
        let mut was_wrong = false;
        loop {
            while let Some(ended) = reading.try_join_next() {
                if let Ok(id) = ended {
                    active.remove(&id);
                }
            }
            match self.containers(&client, &base).await {
                Ok(containers) => {
                    was_wrong = false;
                    for container in containers {
                        if active.contains(&container.id) {
                            continue;
                        }
                        let cursor =
                            known.entry(container.id.clone()).or_insert_with(|| self.cursor(&container.id));
                        active.insert(container.id.clone());
                        reading.spawn(self.clone().read(
                            client.clone(),
                            base.clone(),
                            container,
                            cursor.clone(),
                        ));
                    }
                }
                Err(error) if !was_wrong => {
                    was_wrong = true;
                    tracing::error!(
                        host = self.config.host,
                        "containers cannot be found; it is tried again: {error:#}"
                    );
                }
                Err(_) => {}
            }
            let period = if was_wrong { self.config.period.min(TIMEOUT) } else { self.config.period };
            tokio::select! {
                () = sleep(period) => {}
                // A container that was started again is found at once.
                Some(ended) = reading.join_next(), if !reading.is_empty() => {
                    if let Ok(id) = ended {
                        active.remove(&id);
                    }
                    sleep(PAUSE).await;
                }
            }
        }
    }

    fn cursor(&self, id: &str) -> Arc<Cursor> {
        let name = format!("cursor-{id}");
        let place = self.book.cursor(&self.client, &name);
        let cursor =
            Arc::new(Cursor::new(name, place, |place| place.split('.').next().unwrap_or(place).to_owned()));
        self.book.add(&self.client, cursor.clone());
        cursor
    }

    /// Containers whose targets the rules keep.
    async fn containers(&self, client: &Client, base: &str) -> Result<Vec<Container>> {
        let mut filters = serde_json::Map::new();
        for (name, values) in &self.config.filters {
            filters.insert(name.clone(), values.clone().into());
        }
        let filters = Value::Object(filters).to_string();
        let networks = json(get(client, &format!("{base}/networks"), &[]).await?).await?;
        let list =
            json(get(client, &format!("{base}/containers/json"), &[("filters", filters)]).await?).await?;
        let containers = list
            .as_array()
            .into_iter()
            .flatten()
            .map(|about| Container { id: text(&about["Id"]), labels: labels_of(about, &networks) });
        Ok(containers.filter(|container| !container.id.is_empty()).collect())
    }

    /// Reads a log from where it was left until it ends; gives back whose it was.
    async fn read(
        self: Arc<Self>,
        client: Client,
        base: String,
        container: Container,
        cursor: Arc<Cursor>,
    ) -> String {
        if let Err(error) = self.read_log(&client, &base, &container, &cursor).await {
            let container = &container.id;
            tracing::warn!(container, "its log is read on later: {error:#}");
        }
        container.id
    }

    async fn read_log(
        &self,
        client: &Client,
        base: &str,
        container: &Container,
        cursor: &Cursor,
    ) -> Result<()> {
        let about =
            json(get(client, &format!("{base}/containers/{}/json", container.id), &[]).await?).await?;
        let has_terminal = about["Config"]["Tty"] == true;
        // Where reading ended: seconds, and nanoseconds behind a point.
        let place = cursor.reached().unwrap_or_else(|| "0".into());
        let since = frame::place_to_nanos(&place);
        let parameters =
            [("follow", "1"), ("stdout", "1"), ("stderr", "1"), ("timestamps", "1"), ("since", &place)];
        let parameters = parameters.map(|(name, value)| (name, value.to_owned()));
        let request = client.get(format!("{base}/containers/{}/logs", container.id)).query(&parameters);
        let mut log = checked(request.send().await.context("ask for the log")?).await?;
        let mut frames = Frames::new(has_terminal);
        let streams = ["stdout", "stderr"].map(|stream| {
            let mut labels = container.labels.clone();
            labels.insert("__meta_docker_container_log_stream".into(), stream.into());
            relabel(labels, &self.rules).map(|labels| Arc::new(visible(labels)))
        });
        while let Some(bytes) = log.chunk().await.context("read the log")? {
            frames.add(&bytes);
            let lines: Vec<Line> = std::iter::from_fn(|| frames.next_line()).collect();
            self.give(lines, since, &streams, cursor).await?;
        }
        let rest = frames.rest();
        self.give(rest, since, &streams, cursor).await
    }

    async fn give(
        &self,
        lines: Vec<Line>,
        since: i64,
        streams: &[Option<Arc<Labels>>; 2],
        cursor: &Cursor,
    ) -> Result<()> {
        let Some(last) = lines.iter().map(|line| line.timestamp).max() else { return Ok(()) };
        let number = |timestamp: i64| u64::try_from(timestamp).unwrap_or(0);
        let stretch = cursor.open(frame::nanos_to_place(last), number(last));
        let mut entries = Vec::with_capacity(lines.len());
        for line in lines {
            if line.timestamp == 0 {
                self.shared.metrics.add(&DOCKER_ERRORS, &[], 1.0);
            }
            let labels = &streams[usize::from(line.is_error)];
            // What a daemon sends again up to the place where reading ended was sent already.
            if let Some(labels) = labels.as_ref().filter(|_| line.timestamp == 0 || line.timestamp > since) {
                let timestamp = match line.timestamp {
                    0 => self.shared.stamps.take(self.shared.clock.now(), 1),
                    time => time,
                };
                let (labels, receipts) = (labels.clone(), stretch.line(number(line.timestamp)));
                entries.push(Entry::new(labels, timestamp, line.text, receipts));
            }
        }
        stretch.settle();
        self.shared.metrics.add(&DOCKER_ENTRIES, &[], entries.len() as f64);
        if !entries.is_empty() {
            self.worker.send(entries).await.context("hand lines on")?;
        }
        Ok(())
    }
}

/// A client for a daemon, and the beginning of its addresses.
fn connect(config: &Docker) -> Result<(Client, String)> {
    let builder = with_tls(client_builder().connect_timeout(TIMEOUT), &config.tls)?;
    let host = config.host.as_str();
    if let Some(path) = host.strip_prefix("unix://") {
        return Ok((builder.unix_socket(path).build()?, "http://docker".into()));
    }
    let Some((scheme, address)) = host.split_once("://") else {
        bail!("`{host}` is no address of a daemon; write unix:///var/run/docker.sock or tcp://HOST:2375");
    };
    let scheme = match scheme {
        "https" => "https",
        "tcp" if config.tls.certificate.is_some() || config.tls.authorities.is_some() => "https",
        "tcp" | "http" => "http",
        _ => bail!("`{host}` begins with `{scheme}`; write unix://, tcp://, http:// or https://"),
    };
    Ok((builder.build()?, format!("{scheme}://{}", address.trim_end_matches('/'))))
}

async fn get(client: &Client, url: &str, parameters: &[(&str, String)]) -> Result<Response> {
    let request = client.get(url).query(parameters).timeout(TIMEOUT);
    checked(request.send().await.with_context(|| format!("ask for `{url}`"))?).await
}

async fn checked(answer: Response) -> Result<Response> {
    let status = answer.status();
    if !status.is_success() {
        bail!("the daemon says {status}: {}", answer.text().await.unwrap_or_default().trim());
    }
    Ok(answer)
}

async fn json(answer: Response) -> Result<Value> {
    serde_json::from_slice(&answer.bytes().await.context("read the answer")?).context("understand the answer")
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// The labels that Prometheus gives a container; of several networks and ports the first.
fn labels_of(about: &Value, networks: &Value) -> Labels {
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
