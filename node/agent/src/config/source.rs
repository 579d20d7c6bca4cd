//! Parses the source of a job: files, the journal, syslog or containers.

use std::path::PathBuf;
use std::time::Duration;

use grapevine_pipeline::labels::Labels;
use grapevine_pipeline::yaml::{Node, Problem, Remarks, Section, Unknown};
use grapevine_tls::encoding::{self, Encoding};

use super::client::{Login, Tls, login, tls};
use super::ignored::report_ignored;
use crate::journal::matches::OR;

/// A file source. Each target has a glob pattern in `__path__`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Files {
    /// Labels of each target.
    pub targets: Vec<Labels>,
    /// Files that list more targets.
    pub discovery: Vec<FileDiscovery>,
    /// Pods whose files are read.
    pub kubernetes: Vec<Kubernetes>,
    /// The encoding of the files. The default is UTF-8.
    pub encoding: Option<String>,
}

/// `file_sd_configs`: files that list targets.
#[derive(Clone, Debug, PartialEq)]
pub struct FileDiscovery {
    /// Their paths, with patterns in the last part.
    pub files: Vec<String>,
    /// How often they are read.
    pub period: Duration,
}

/// `kubernetes_sd_configs`: pods of the cluster that the agent runs in.
#[derive(Clone, Debug, PartialEq)]
pub struct Kubernetes {
    /// The API server, or `None` for that of the cluster that the agent runs in.
    pub api_server: Option<String>,
    /// Only these namespaces; all if none.
    pub namespaces: Vec<String>,
    /// Selectors of pods: by label and by field.
    pub selectors: Vec<(String, String)>,
    /// Whether the agent's own namespace is read, in addition to `namespaces`.
    pub own_namespace: bool,
    /// Whether pods get the labels of their node.
    pub attaches_node: bool,
    /// A kubeconfig file that replaces `api_server`, `login`, `tls` and `proxy`.
    pub kubeconfig: Option<PathBuf>,
    /// The credentials; the pod's token if there are none.
    pub login: Login,
    /// The certificates; the cluster's authority if there is none.
    pub tls: Tls,
    /// The URL of an HTTP proxy.
    pub proxy: Option<String>,
}

/// Parses target groups into one label set per address.
pub fn read_targets(groups: &[Node], remarks: &Remarks) -> Result<Vec<Labels>, Problem> {
    let mut targets = Vec::new();
    for group in groups {
        let section = Section::new("static_configs", group, remarks)?;
        let labels = section.labels("labels")?;
        let mut addresses = section.texts("targets")?;
        section.end(Unknown::Matters)?;
        if addresses.is_empty() {
            addresses.push("localhost".into());
        }
        targets.extend(addresses.into_iter().map(|address| {
            let mut labels = labels.clone();
            labels.insert("__address__".into(), address);
            labels
        }));
    }
    Ok(targets)
}

impl Files {
    pub(super) fn read(section: &Section<'_>) -> Result<Option<Files>, Problem> {
        let groups = section.find("static_configs");
        let targets = read_targets(groups.map_or(&[][..], Node::items), section.remarks())?;
        let list = |name| section.get(name).map_or(&[][..], Node::items).iter();
        let mut files = Files { targets, encoding: section.text("encoding")?, ..Files::default() };
        for node in list("file_sd_configs") {
            files.discovery.push(FileDiscovery::read(node, section.remarks())?);
        }
        for node in list("kubernetes_sd_configs") {
            files.kubernetes.extend(Kubernetes::read(node, section.remarks())?);
        }
        // Accept and ignore this key, because compressed files are detected by their signature.
        section.find("decompression");
        let is_there = groups.is_some()
            || !files.discovery.is_empty()
            || section.find("kubernetes_sd_configs").is_some();
        Ok(is_there.then_some(files))
    }
}

impl FileDiscovery {
    fn read(node: &Node, remarks: &Remarks) -> Result<FileDiscovery, Problem> {
        let section = Section::new("file_sd_configs", node, remarks)?;
        let (files, period) = (section.files("files")?, section.duration("refresh_interval")?);
        section.end(Unknown::Matters)?;
        Ok(FileDiscovery { files, period: period.unwrap_or(Duration::from_secs(300)) })
    }
}

impl Kubernetes {
    fn read(node: &Node, remarks: &Remarks) -> Result<Option<Kubernetes>, Problem> {
        let section = Section::new("kubernetes_sd_configs", node, remarks)?;
        let role = section.text("role")?.unwrap_or_default();
        if role != "pod" {
            remarks.add(
                node.line,
                format!("the role `{role}` has no log files; ignoring this target (use the role `pod`)"),
            );
            return Ok(None);
        }
        let mut selectors = Vec::new();
        for node in section.get("selectors").map_or(&[][..], Node::items) {
            let selector = Section::new("selectors", node, remarks)?;
            let (label, field) = (selector.text("label")?, selector.text("field")?);
            match selector.text("role")?.filter(|role| role != "pod") {
                Some(role) => {
                    remarks.add(node.line, format!("the selector for the role `{role}` has no effect"))
                }
                None => selectors.push((label.unwrap_or_default(), field.unwrap_or_default())),
            }
            selector.end(Unknown::IsRemarked)?;
        }
        let (namespaces, metadata) = (section.section("namespaces")?, section.section("attach_metadata")?);
        let given = |name| Ok::<_, Problem>(section.text(name)?.filter(|text| !text.is_empty()));
        let kubernetes = Kubernetes {
            api_server: given("api_server")?,
            namespaces: namespaces.texts("names")?,
            selectors,
            own_namespace: namespaces.truth("own_namespace")?.unwrap_or(false),
            attaches_node: metadata.truth("node")?.unwrap_or(false),
            kubeconfig: section.file("kubeconfig_file")?,
            login: login(&section)?,
            tls: tls(section.section("tls_config")?)?,
            proxy: given("proxy_url")?,
        };
        if kubernetes.kubeconfig.is_some() {
            let replaced = [
                "api_server",
                "basic_auth",
                "authorization",
                "bearer_token",
                "bearer_token_file",
                "tls_config",
                "proxy_url",
            ];
            report_ignored(&section, &replaced, "`kubeconfig_file` takes precedence");
        }
        [namespaces, metadata, section]
            .into_iter()
            .try_for_each(|section| section.end(Unknown::IsRemarked))?;
        Ok(Some(kubernetes))
    }
}

/// `journal`
#[derive(Clone, Debug, PartialEq)]
pub struct Journal {
    /// The journal directory, or `None` for the system journal.
    pub path: Option<String>,
    /// Older entries are left out.
    pub max_age: Duration,
    /// Whether a line is all fields as JSON, or the message.
    pub json: bool,
    /// Labels of all lines.
    pub labels: Labels,
    /// Fields that entries must have, with their values. Values of one field are alternatives, and so are the lists
    /// before and after a `+`.
    pub matches: Vec<(String, String)>,
    /// Whether the job continues at its position even if that is older than `max_age`.
    pub always_resumes: bool,
}

impl Journal {
    pub(super) fn read(node: &Node, remarks: &Remarks) -> Result<Journal, Problem> {
        let section = Section::new("journal", node, remarks)?;
        let matches = section.text("matches")?.unwrap_or_default();
        let pair = |text: &str| {
            let invalid = || Problem::new(node.line, format!("invalid match `{text}`; expected FIELD=value"));
            let (name, value) =
                if text == OR { (OR, "") } else { text.split_once('=').ok_or_else(invalid)? };
            if name.bytes().any(|byte| byte.is_ascii_lowercase()) {
                remarks.add(node.line, format!("`{text}` matches nothing: journal fields are in upper case"));
            }
            Ok((name.to_owned(), value.to_owned()))
        };
        let journal = Journal {
            path: section.text("path")?.filter(|path| !path.is_empty()),
            max_age: section.duration("max_age")?.unwrap_or(Duration::from_secs(7 * 3600)),
            json: section.truth("json")?.unwrap_or(false),
            labels: section.labels("labels")?,
            matches: matches.split_whitespace().map(pair).collect::<Result<_, Problem>>()?,
            always_resumes: section.truth("always_resume")?.unwrap_or(false),
        };
        section.end(Unknown::Matters)?;
        Ok(journal)
    }
}

/// `syslog`
#[derive(Clone, Debug, PartialEq)]
pub struct Syslog {
    /// The listen address.
    pub listen: String,
    /// Whether messages come as datagrams.
    pub is_udp: bool,
    /// How long a connection may be idle.
    pub idle_timeout: Duration,
    /// Labels of all lines.
    pub labels: Labels,
    /// Whether structured data become labels.
    pub labels_data: bool,
    /// Whether a line gets the message's timestamp instead of its arrival time. By default it does if that is plausible.
    pub keeps_time: Option<bool>,
    /// Whether a line is the whole message.
    pub keeps_message: bool,
    /// Whether messages are in RFC 3164 format.
    pub is_old: bool,
    /// The encoding of messages without a byte order mark.
    pub encoding: &'static Encoding,
    /// The maximum message size in bytes.
    pub bytes_max: usize,
    /// Its certificate, if connections are encrypted.
    pub tls: Tls,
}

impl Syslog {
    pub(super) fn read(node: &Node, remarks: &Remarks) -> Result<Syslog, Problem> {
        let section = Section::new("syslog", node, remarks)?;
        let listen = section.text("listen_address")?;
        let protocol = section.text("listen_protocol")?.unwrap_or_default();
        if !matches!(protocol.as_str(), "" | "tcp" | "udp") {
            return Err(Problem::new(
                node.line,
                format!("invalid `listen_protocol` `{protocol}`; expected tcp or udp"),
            ));
        }
        let format = section.text("syslog_format")?.unwrap_or_default();
        if !matches!(format.as_str(), "" | "rfc5424" | "rfc3164") {
            let message = format!("invalid `syslog_format` `{format}`; expected rfc5424 or rfc3164");
            return Err(Problem::new(node.line, message));
        }
        let syslog = Syslog {
            listen: listen.ok_or_else(|| {
                Problem::new(node.line, "`listen_address` is required, for example 0.0.0.0:1514")
            })?,
            is_udp: protocol == "udp",
            idle_timeout: section.duration("idle_timeout")?.unwrap_or(Duration::from_secs(120)),
            labels: section.labels("labels")?,
            labels_data: section.truth("label_structured_data")?.unwrap_or(false),
            keeps_time: section.truth("use_incoming_timestamp")?,
            keeps_message: section.truth("use_rfc5424_message")?.unwrap_or(false),
            is_old: format == "rfc3164",
            encoding: encoding::for_syslog(section.text("encoding")?.as_deref().unwrap_or("utf-8"))
                .map_err(|message| Problem::new(node.line, message))?,
            bytes_max: section.bytes("max_message_length")?.filter(|bytes| *bytes > 0).unwrap_or(64 << 10),
            tls: tls(section.section("tls_config")?)?,
        };
        section.end(Unknown::Matters)?;
        Ok(syslog)
    }
}

/// `docker_sd_configs`: a Docker daemon whose containers are read.
#[derive(Clone, Debug, PartialEq)]
pub struct Docker {
    /// `unix:///var/run/docker.sock`, `tcp://HOST:2375`, `http://…`
    pub host: String,
    /// How often the daemon is polled for new containers.
    pub period: Duration,
    /// The container filters, each with its name and values.
    pub filters: Vec<(String, Vec<String>)>,
    /// The TLS settings.
    pub tls: Tls,
}

impl Docker {
    pub(super) fn read_all(job: &Section<'_>) -> Result<Vec<Docker>, Problem> {
        let list = job.get("docker_sd_configs").map_or(&[][..], Node::items);
        list.iter().map(|node| Docker::read(node, job.remarks())).collect()
    }

    fn read(node: &Node, remarks: &Remarks) -> Result<Docker, Problem> {
        let section = Section::new("docker_sd_configs", node, remarks)?;
        let mut filters = Vec::new();
        for node in section.get("filters").map_or(&[][..], Node::items) {
            let filter = Section::new("filters", node, remarks)?;
            filters.push((filter.text("name")?.unwrap_or_default(), filter.texts("values")?));
            filter.end(Unknown::Matters)?;
        }
        let host = section.text("host")?;
        let docker = Docker {
            host: host.unwrap_or_else(|| "unix:///var/run/docker.sock".into()),
            period: section.duration("refresh_interval")?.unwrap_or(Duration::from_secs(60)),
            filters,
            tls: tls(section.section("tls_config")?)?,
        };
        let why = "the agent reads logs and does not connect to containers";
        report_ignored(&section, &["port", "host_networking_host", "match_first_network"], why);
        report_ignored(
            &section,
            &["follow_redirects", "enable_http2"],
            "the agent's HTTP client has no such option",
        );
        section.end(Unknown::Matters)?;
        Ok(docker)
    }
}
