//! Starts a node's built-in log sources: the syslog and GELF ports, and the embedded agent for the logs of its
//! host.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use axum::http::StatusCode;
use bytes::Bytes;
use grapevine_agent::config::{Client, Config as AgentConfig, Job, Journal, Source};
use grapevine_agent::defaults::jobs::{JOURNAL_RULES, journal_directory};
use grapevine_agent::discovery::host_name;
use grapevine_agent::exec::Exec;
use grapevine_agent::files::disk::SystemDisk;
use grapevine_agent::flags::Flags;
use grapevine_agent::host::refused_links;
use grapevine_agent::metrics::Metrics;
use grapevine_agent::run::reload::Reloads;
use grapevine_agent::run::{self, Env as AgentEnv};
use grapevine_agent::send::push::Network;
use grapevine_agent::send::{Answer, Store, Stores};
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::runtime::env::WallClock;
use grapevine_base::telemetry::problems::Problems;
use grapevine_ingest::push::request::Endpoint;
use grapevine_ingest::tenant::{SINGLE_TENANT, check_name};
use grapevine_pipeline::clock::Clock;
use grapevine_pipeline::relabel::Rule;
use grapevine_pipeline::syslog::listen::finish;
use grapevine_server::distributor::{Distributor, PushHeaders};
use grapevine_server::listeners::gelf;
use grapevine_server::listeners::syslog::Sockets;
use grapevine_server::node::Node;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// The client URL that stands for the local node in the agent's configuration. Nothing is sent to it.
const THIS_NODE: &str = "http://this-node/loki/api/v1/push";

/// How long a node that stops waits for received syslog and GELF messages to be stored.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// How often the embedded agent's refused links are looked up.
const LINKS_INTERVAL: Duration = Duration::from_secs(5);

/// The sources that start once the node accepts pushes.
#[derive(Debug)]
pub(crate) struct Sources {
    syslog: Option<Sockets>,
    gelf: Option<gelf::Sockets>,
    agent: Option<Box<AgentConfig>>,
}

/// The running sources.
#[derive(Debug)]
pub(crate) struct Collecting {
    ports: JoinSet<()>,
    stop_ports: watch::Sender<bool>,
    agent: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Sources {
    /// Opens the sockets and reads the agent's configuration, so that errors are reported before a long WAL
    /// replay.
    ///
    /// # Errors
    /// An address is in use, or the configuration is invalid.
    pub(crate) async fn open(config: &Config) -> Result<Sources> {
        check_name(&config.agent.tenant).context("`agent.tenant`")?;
        let agent = config.agent.enabled.then(|| agent(config)).transpose()?;
        let (syslog, gelf) = (Sockets::open(&config.syslog).await?, gelf::Sockets::open(&config.gelf).await?);
        Ok(Sources { syslog, gelf, agent: agent.map(Box::new) })
    }

    /// Starts collecting.
    pub(crate) fn start(self, node: &Arc<Node>) -> Collecting {
        let mut ports = JoinSet::new();
        let (stop_ports, stopped) = watch::channel(false);
        if let Some(sockets) = self.gelf {
            let tenant = Some(node.config.gelf.tenant.as_str())
                .filter(|tenant| !tenant.is_empty())
                .unwrap_or(SINGLE_TENANT);
            let http = sockets.start(
                node.intake(tenant.to_owned()),
                node.env.exec.clone(),
                stopped.clone(),
                &mut ports,
            );
            let mut stopped = stopped.clone();
            let stop = async move { drop(stopped.wait_for(|stopped| *stopped).await) };
            ports.spawn(grapevine_server::api::write::gelf::serve(
                node.clone(),
                tenant.to_owned(),
                http,
                Box::pin(stop),
            ));
        }
        if let Some(sockets) = self.syslog {
            let sockets = sockets.within(node.intake_parts(), stopped);
            sockets.start(node.distributor.clone(), node.env.clock.clone(), &mut ports);
        }
        let agent = self.agent.map(|config| {
            let settings = node.config.clone();
            let metrics = node.metrics.clone();
            let within = Arc::new(Within::new(node));
            let env = AgentEnv {
                clock: Arc::new(NodeClock(node.env.clock.clone())),
                disk: Arc::new(SystemDisk),
                stores: within.clone(),
                exec: Exec::Threads,
            };
            let (end, ends) = oneshot::channel();
            let running = async move {
                // A dropped sender also means shutdown.
                let end = async {
                    tokio::select! {
                        _ = ends => {}
                        () = within.report_links(&metrics.problems) => {}
                    }
                };
                let reloads = Reloads::new(move || agent(&settings)).on_hangup();
                let ran = async { run::run_with_reloads(*config, env, false, reloads?, end).await };
                if let Err(error) = ran.await {
                    tracing::error!(
                        "the embedded agent failed and no longer collects this host's logs: {error:#}"
                    );
                }
            };
            (end, tokio::spawn(running))
        });
        Collecting { ports, stop_ports, agent }
    }
}

impl Collecting {
    /// Stops collecting. Lines that were read but not stored are read again after the next start.
    pub(crate) async fn stop(mut self) {
        self.stop_ports.send_replace(true);
        finish(&mut self.ports, DRAIN_MAX).await;
        if let Some((end, running)) = self.agent {
            drop(end);
            // A panic has already been reported.
            let _ = running.await;
        }
    }
}

/// The agent's configuration.
fn agent(config: &Config) -> Result<AgentConfig> {
    let flags = Flags {
        client_url: Some(THIS_NODE.into()),
        positions_file: Some(config.server.data_dir.join("agent").join("positions.yaml")),
        server_disable: Some(true),
        ..Flags::default()
    };
    let file = &config.agent.config_file;
    if !file.as_os_str().is_empty() {
        return AgentConfig::load(file, &flags)
            .map(AgentConfig::without_reports)
            .with_context(|| format!("load `{}`", file.display()));
    }
    let text = of_machine(Path::new("/"), &host_name());
    let (agent, _) =
        AgentConfig::parse(&text, &flags).context("configure the collection of this host's logs")?;
    Ok(agent.without_reports())
}

/// An agent configuration for a host's journal and log files. If there is a journal, the files that syslog
/// writes are excluded, because they repeat it.
fn of_machine(root: &Path, host: &str) -> String {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let below = |path: &str| quoted(&root.join(path).to_string_lossy());
    let journal = journal_directory(root);
    let mut text = String::from("scrape_configs:\n");
    if let Some(journal) = &journal {
        text += &journal_job(&format!("path: {}, ", quoted(&journal.to_string_lossy())));
    }
    let files = if journal.is_some() { "var/log/**/*.log" } else { "var/log/**/{*.log,syslog,messages}" };
    let exclude = if journal.is_some() {
        below("var/log/{auth,cron,daemon,debug,kern,lpr,mail,user}.log")
    } else {
        quoted("")
    };
    text += &format!(
        "- job_name: varlogs\n  static_configs:\n  - labels: {{job: varlogs, host: {}, __path__: {}, \
         __path_exclude__: {exclude}}}\n",
        quoted(host),
        below(files),
    );
    text += "  pipeline_stages:\n  - log_format: {}\n";
    text
}

/// The job for a host's journal. Without a `path_setting`, it reads the system's journal directories.
fn journal_job(path_setting: &str) -> String {
    format!(
        r"- job_name: journal
  journal: {{{path_setting}max_age: 72h, labels: {{job: journal}}}}
  relabel_configs:
  - {{source_labels: [__journal__hostname], target_label: host}}
{JOURNAL_RULES}  pipeline_stages:
  - structured_metadata: {{level: , container_id_full: , described_unit: , program: , unit_instance: }}
  - labeldrop: [level, container_id_full, described_unit, program, unit_instance]
"
    )
}

/// The settings and relabeling rules with which the embedded agent reads a host's journal.
pub(crate) fn journal_settings() -> (Journal, Arc<[Rule]>) {
    let flags = Flags { client_url: Some(THIS_NODE.into()), ..Flags::default() };
    let text = format!("scrape_configs:\n{}", journal_job(""));
    let (mut config, _) = AgentConfig::parse(&text, &flags).expect("the built-in configuration is valid");
    match config.jobs.pop() {
        Some(Job { source: Source::Journal(journal), rules, .. }) => (journal, rules),
        _ => unreachable!("the built-in configuration has a journal job"),
    }
}

#[derive(Debug)]
struct NodeClock(Arc<dyn WallClock>);

impl Clock for NodeClock {
    fn now(&self) -> i64 {
        self.0.now()
    }
}

/// Delivers the embedded agent's pushes to the local node. Other stores are reached over the network.
#[derive(Clone, Debug)]
struct Within {
    distributor: Arc<Distributor>,
    /// The default tenant.
    tenant: String,
    tenancy: Tenancy,
    /// Those of the agent, once it has started.
    metrics: OnceLock<Metrics>,
}

impl Within {
    fn new(node: &Node) -> Within {
        Within {
            distributor: node.distributor.clone(),
            tenant: node.config.agent.tenant.clone(),
            tenancy: node.config.server.tenancy,
            metrics: OnceLock::new(),
        }
    }

    /// Reports the links that the agent refuses as a problem of the node, until it is dropped.
    async fn report_links(&self, problems: &Problems) {
        loop {
            let refused = self.metrics.get().map(refused_links).unwrap_or_default();
            let description = refused.first().map(|first| match refused.len() - 1 {
                0 => format!("the agent has {first}"),
                others => format!("the agent has {first} (and {others} more)"),
            });

            let fix =
                "sudo find /var/log -type l -ls # then remove the link, or allow it in `agent.config_file`";
            problems.set("unsafe_link", description, fix);
            sleep(LINKS_INTERVAL).await;
        }
    }
}

impl Stores for Within {
    fn open(&self, client: &Client, metrics: &Metrics) -> Result<Arc<dyn Store>> {
        self.metrics.get_or_init(|| metrics.clone());

        match client.name.as_str() {
            THIS_NODE => Ok(Arc::new(self.clone())),
            _ => Network.open(client, metrics),
        }
    }
}

#[async_trait::async_trait]
impl Store for Within {
    async fn push(&self, tenant: Option<&str>, body: Bytes) -> Answer {
        let tenant = match self.tenancy {
            Tenancy::Single => SINGLE_TENANT,
            Tenancy::Header => tenant.unwrap_or(&self.tenant),
        };
        if let Err(error) = check_name(tenant) {
            return Answer::Refused(error.to_string());
        }
        // The batch is compressed like a push, and the WAL stores it in that form, so nothing is encoded twice.
        let headers =
            PushHeaders { content_type: Some("application/x-protobuf".into()), ..PushHeaders::default() };
        match self.distributor.push(Endpoint::Loki, tenant.to_owned(), headers, body).await {
            Ok(()) => Answer::Taken,
            Err(error) => {
                let status = StatusCode::from_u16(error.code.status());
                Answer::of(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), &error.message)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use grapevine_agent::config::{Config as AgentConfig, Job, Source};
    use grapevine_agent::flags::Flags;
    use grapevine_base::config::Config;
    use grapevine_base::runtime::env::Env;
    use grapevine_server::api::server::router;
    use grapevine_server::node::{Node, Rounds, begin, open_store};
    use tokio::time::{sleep, timeout};
    use tower::ServiceExt;

    use super::{Sources, THIS_NODE, of_machine};

    /// The lines of the job `a`, oldest first.
    async fn lines(node: &Arc<Node>) -> Vec<String> {
        let request = Request::get("/loki/api/v1/query_range?direction=forward&query=%7Bjob%3D%22a%22%7D");
        let response = router(node.clone()).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        let streams = body["data"]["result"].as_array().unwrap().iter();
        let values = streams.flat_map(|stream| stream["values"].as_array().unwrap());
        values.map(|value| value[1].as_str().unwrap().to_owned()).collect()
    }

    fn jobs(root: &Path) -> Vec<Job> {
        let flags = Flags { client_url: Some(THIS_NODE.into()), ..Flags::default() };
        let (config, remarks) = AgentConfig::parse(&of_machine(root, "till-3: \"a\""), &flags).unwrap();
        assert!(remarks.is_empty(), "{remarks:?}");
        config.jobs.iter().for_each(|job| drop(job.pipeline().unwrap()));
        config.jobs
    }

    #[test]
    fn a_machine_with_a_journal_is_read_without_what_syslog_copies_from_it() {
        let root = tempfile::tempdir().unwrap();
        let exclude = |job: &Job| match &job.source {
            Source::Files(files) => files.targets[0].get("__path_exclude__").cloned().unwrap_or_default(),
            other => panic!("no files: {other:?}"),
        };
        let found = jobs(root.path());
        let [files] = &found[..] else { panic!("files alone") };
        assert_eq!(exclude(files), "");
        assert!(!files.pipeline().unwrap().is_empty());
        std::fs::create_dir_all(root.path().join("var/log/journal/0123")).unwrap();
        let found = jobs(root.path());
        let [journal, files] = &found[..] else { panic!("both") };
        assert!(matches!(journal.source, Source::Journal(_)) && exclude(files).contains("auth"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_agent_within_the_node_stores_lines_and_goes_on_after_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let (log, yaml) = (root.path().join("a.log"), root.path().join("agent.yml"));
        let text = format!(
            "scrape_configs:\n- job_name: a\n  static_configs:\n  - labels: {{job: a, __path__: '{}'}}\n",
            log.display()
        );
        std::fs::write(&yaml, text).unwrap();
        let data = tempfile::tempdir().unwrap();
        let file = format!("data_dir = {:?}\n[agent]\nenabled = true\nconfig_file = {yaml:?}", data.path());
        let config = Config::load(&file, [], []).unwrap();
        let store = open_store(&config, 1, |_| None).unwrap();
        let (node, loops) = Node::open(Env::system(data.path().to_owned()), config, store).await.unwrap();
        let _working = begin(&node, loops, Rounds::OnDemand).await;
        let found = async || lines(&node).await;
        for (text, expected) in [("one\n", &["one"][..]), ("one\ntwo\n", &["one", "two"])] {
            std::fs::write(&log, text).unwrap();
            let collecting = Sources::open(&node.config).await.unwrap().start(&node);
            let all = async {
                while found().await.len() < expected.len() {
                    sleep(Duration::from_millis(20)).await;
                }
            };
            timeout(Duration::from_secs(60), all).await.unwrap();
            collecting.stop().await;
            assert_eq!(found().await, expected);
        }
    }
}
