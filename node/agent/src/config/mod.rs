//! Parses a Promtail configuration: destinations, jobs and the positions file.
//!
//! The text is first loaded as a [`yaml`](grapevine_pipeline::yaml) tree. Deprecated forms are still accepted. Settings that
//! Promtail ignores cause a warning, and mistakes that would lose lines cause an error that says how to fix them.

mod assemble;
mod client;
mod container_copies;
mod default_jobs;
mod drop_ins;
mod ignored;
mod job;
mod loader;
mod source;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use grapevine_pipeline::yaml::{Node, Problem, Remarks, Section, Unknown};

use self::ignored::report_ignored;
use crate::flags::{Flags, IGNORE_INVALID_YAML, RUNTIME_RELOAD};
pub(crate) use client::ClientLimits;
pub use client::{Backoff, Client, Login, Tls};
pub use job::{Job, Source};
pub use source::{Docker, FileDiscovery, Files, Journal, Kubernetes, Syslog, read_targets};

/// The agent's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The agent's HTTP server, or `None` if it is disabled.
    pub server: Option<Server>,
    /// The log level: `error`, `warn`, `info` or `debug`.
    pub log_level: Option<String>,
    /// The destinations. Each line is sent to all of them.
    pub clients: Vec<Client>,
    /// The settings of the positions file.
    pub positions: Positions,
    /// The scrape jobs.
    pub jobs: Vec<Job>,
    /// The maximum interval between scans for new files.
    pub scan_period: Duration,
    /// Limits on the input.
    pub limits: Limits,
    /// For each job name, a hash of the settings and of the files that they name.
    pub(crate) job_digests: BTreeMap<String, u64>,
    /// Whether the HTTP server accepts `/reload`.
    pub(crate) allows_reload: bool,
    /// Whether the agent reports its health to the servers that accept that.
    pub(crate) sends_reports: bool,
    /// A hash of the texts of all files.
    pub(crate) digest: u64,
}

/// The settings of the agent's HTTP server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    /// The listen address. Port 0 selects any free port.
    pub listen: SocketAddr,
    /// Whether the port was configured explicitly, in which case a failure to bind is an error.
    pub is_chosen: bool,
}

/// The settings of the positions file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Positions {
    /// The file, in Promtail's format.
    pub path: PathBuf,
    /// How often it is written.
    pub period: Duration,
    /// Whether a damaged file is treated as empty.
    pub ignores_damage: bool,
}

/// Limits on the input.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Limits {
    /// The rate in lines per second and the burst size, or `None` for no limit.
    pub rate: Option<(f64, f64)>,
    /// Whether lines above the rate are dropped instead of delayed.
    pub drops: bool,
    /// The maximum line size in bytes, or `None` for only the agent's built-in limit.
    pub line_bytes: Option<usize>,
    /// Whether longer lines are truncated instead of dropped.
    pub cuts: bool,
}

fn read_document(document: &Node, flags: &Flags, remarks: &Remarks) -> Result<Config, Problem> {
    let root = Section::new("configuration", document, remarks)?;
    let clients = client::read_all(&root, flags)?;
    let mut jobs = Vec::new();
    for (at, node) in root.get("scrape_configs").map_or(&[][..], Node::items).iter().enumerate() {
        jobs.push((Job::read(node, Some(at), remarks)?, node));
    }
    let target = root.section("target_config")?;
    let scan_period = target.duration("sync_period")?;
    if target.truth("stdin")? == Some(true) && !flags.stdin {
        report_ignored(&target, &["stdin"], "start the agent with `-stdin`");
    }
    target.end(Unknown::Matters)?;
    let server = root.section("server")?;
    let allows_reload =
        server.truth("enable_runtime_reload")? == Some(true) || flags.has_switch(RUNTIME_RELOAD);
    let (server, log_level) = read_server(server, flags)?;
    let mut config = Config {
        server,
        log_level,
        clients,
        positions: read_positions(root.section("positions")?, flags)?,
        jobs: Vec::new(),
        scan_period: flags.scan_period.or(scan_period).unwrap_or(Duration::from_secs(10)),
        limits: read_limits(&root)?,
        job_digests: BTreeMap::new(),
        allows_reload,
        sends_reports: true,
        digest: 0,
    };
    report_ignored(&root, &["tracing", "options", "global"], "the agent does not support this feature");
    report_ignored(&root, &["wal"], "batches are always written to disk before they are sent");
    root.end(Unknown::Matters)?;

    for (job, settings) in jobs {
        config.add_job(job, settings);
    }
    Ok(config)
}

fn read_server(section: Section<'_>, flags: &Flags) -> Result<(Option<Server>, Option<String>), Problem> {
    let level = flags.log_level.clone().or(section.text("log_level")?);
    let port = flags.http_port.or(section.number("http_listen_port")?);
    let address = flags.http_address.clone().or(section.text("http_listen_address")?);
    let address = address.filter(|address| !address.is_empty());
    let ip = match &address {
        None => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        Some(text) if text == "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        Some(text) => text.parse().map_err(|_| {
            Problem::new(
                section.line,
                format!("invalid `http_listen_address` `{text}`; expected an IP address such as 127.0.0.1"),
            )
        })?,
    };
    let is_off = flags.server_disable.or(section.truth("disable")?).unwrap_or(false);
    let server = Server { listen: SocketAddr::new(ip, port.unwrap_or(80)), is_chosen: port.is_some() };
    report_ignored(&section, &["grpc_listen_port", "grpc_listen_address"], "the agent has no gRPC server");
    section.end(Unknown::IsRemarked)?;
    Ok(((!is_off).then_some(server), level))
}

fn read_positions(section: Section<'_>, flags: &Flags) -> Result<Positions, Problem> {
    let path = flags.positions_file.clone().or(section.text("filename")?.map(PathBuf::from));
    let period = flags.positions_period.or(section.duration("sync_period")?);
    let ignores_damage =
        section.truth("ignore_invalid_yaml")? == Some(true) || flags.has_switch(IGNORE_INVALID_YAML);
    section.end(Unknown::IsRemarked)?;
    Ok(Positions {
        path: path.unwrap_or_else(|| PathBuf::from("/var/log/positions.yaml")),
        period: period.filter(|period| !period.is_zero()).unwrap_or(Duration::from_secs(10)),
        ignores_damage,
    })
}

/// Parses `limits_config`, or its older name `limit_config`.
fn read_limits(root: &Section<'_>) -> Result<Limits, Problem> {
    let name = if root.get("limits_config").is_some() { "limits_config" } else { "limit_config" };
    let section = root.section(name)?;
    let is_on = section.truth("readline_rate_enabled")?.unwrap_or(false);
    let rate: f64 = section.number("readline_rate")?.unwrap_or(10_000.0);
    let burst: f64 = section.number("readline_burst")?.unwrap_or(10_000.0);
    let limits = Limits {
        rate: (is_on && rate > 0.0 && burst >= 1.0).then_some((rate, burst)),
        drops: section.truth("readline_rate_drop")?.unwrap_or(true),
        line_bytes: section.bytes("max_line_size")?.filter(|bytes| *bytes > 0),
        cuts: section.truth("max_line_size_truncate")?.unwrap_or(false),
    };
    if section.number::<u64>("max_streams")?.unwrap_or(0) > 0 {
        section
            .remarks()
            .add(section.line, "`max_streams` has no effect: the server enforces its own stream limit");
    }
    section.end(Unknown::Matters)?;
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::yaml::Problem;

    use super::{Config, Source};
    use crate::flags::Flags;

    fn with_client(text: &str) -> Result<(Config, Vec<Problem>), Problem> {
        Config::parse(
            &format!("client: {{url: 'http://127.0.0.1/loki/api/v1/push'}}\n{text}"),
            &Flags::default(),
        )
    }

    #[track_caller]
    fn refused(text: &str, line: usize, hint: &str) {
        let problem = with_client(text).unwrap_err();
        assert!(problem.line == line && problem.message.contains(hint), "{text}: {problem}");
    }

    #[test]
    fn what_would_lose_lines_is_refused_with_what_to_write() {
        refused("scrape_configs:\n- {job_name: a, allow_unsafe_links: true, journal: }", 3, "absolute paths");
        refused("scrape_config: []", 2, "`scrape_configs`");
        refused("scrape_configs:\n- job_name: a\n  static_config: []", 4, "`static_configs`");
        refused(
            "scrape_configs:\n- job_name: a\n  pipeline_stage: []\n  static_configs: []",
            4,
            "`pipeline_stages`",
        );
        let problem = Config::parse("scrape_configs: []", &Flags::default()).unwrap_err();
        assert!(problem.message.contains("clients"), "{problem}");
    }

    #[test]
    fn an_unknown_name_is_a_remark_with_its_line() {
        let (_, remarks) =
            with_client("scrape_configs:\n- job_name: a\n  colour: red\n  static_configs: []").unwrap();
        assert_eq!((remarks[0].line, remarks.len()), (4, 1), "{remarks:?}");
    }

    #[test]
    fn every_setting_without_an_effect_is_reported() {
        let job = |source: &str| format!("scrape_configs: [{{job_name: a, {source}}}]");
        let client = |setting: &str| format!("clients: [{{url: 'http://h/push', {setting}}}]");
        for (text, name) in [
            ("server: {grpc_listen_port: 0}".to_owned(), "grpc_listen_port"),
            ("server: {http_path_prefix: /x}".to_owned(), "http_path_prefix"),
            ("positions: {colour: red}".to_owned(), "colour"),
            ("wal: {enabled: true}".to_owned(), "wal"),
            ("target_config: {stdin: true}".to_owned(), "stdin"),
            (client("colour: red"), "colour"),
            (client("backoff_config: {max_retries: 3}"), "max_retries"),
            (client("tls_config: {ca_flie: x}"), "ca_flie"),
            (job("docker_sd_configs: [{port: 80}]"), "port"),
            (job("journal: {matches: _systemd_unit=a}"), "_systemd_unit=a"),
            (job("kubernetes_sd_configs: [{role: pod, colour: red}]"), "colour"),
            (job("kubernetes_sd_configs: [{role: pod, namespaces: {nmes: [a]}}]"), "nmes"),
            (job("kubernetes_sd_configs: [{role: pod, selectors: [{role: node, label: a}]}]"), "node"),
            (job("kubernetes_sd_configs: [{role: pod, kubeconfig_file: f, api_server: h}]"), "api_server"),
        ] {
            let (_, remarks) = with_client(&text).unwrap();
            assert!(
                remarks.len() == 1 && remarks[0].message.contains(&format!("`{name}`")),
                "{text}: {remarks:?}"
            );
        }
    }

    #[test]
    fn old_parsers_are_the_stages_that_took_their_place() {
        let (config, _) =
            with_client("scrape_configs:\n- {job_name: a, entry_parser: cri, static_configs: []}").unwrap();
        assert!(config.jobs[0].stages.as_ref().is_some_and(|stages| stages.items().len() == 1));
    }

    #[test]
    fn a_source_that_is_not_built_is_named_and_the_others_stay() {
        let text = "scrape_configs:\n- {job_name: a, kafka: {}}\n- {job_name: b, journal: }\n";
        let (config, remarks) = with_client(text).unwrap();
        assert!(
            matches!(config.jobs[0].source, Source::None)
                && matches!(config.jobs[1].source, Source::Journal(_))
        );
        assert!(remarks[0].message.contains("kafka"), "{remarks:?}");
    }
}
