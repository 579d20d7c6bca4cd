//! Jobs: `scrape_configs`.

use std::sync::Arc;

use grapevine_pipeline::relabel::{Rule, read_rules};
use grapevine_pipeline::stages::{Pipeline, lint};
use grapevine_pipeline::yaml::{Content, Node, Problem, Remarks, Section, Unknown};

use super::source::{Docker, Files, Journal, Syslog};
use crate::files::pattern::Pattern;

/// Promtail sources that the agent does not support. They are reported at startup, and the other jobs still run.
const UNBUILT: [&str; 22] = [
    "azure_event_hubs",
    "azure_sd_configs",
    "cloudflare",
    "consul_sd_configs",
    "consulagent_sd_configs",
    "digitalocean_sd_configs",
    "dns_sd_configs",
    "dockerswarm_sd_configs",
    "ec2_sd_configs",
    "gce_sd_configs",
    "gcplog",
    "gelf",
    "heroku_drain",
    "kafka",
    "loki_push_api",
    "marathon_sd_configs",
    "nerve_sd_configs",
    "openstack_sd_configs",
    "pushtarget",
    "serverset_sd_configs",
    "triton_sd_configs",
    "windows_events",
];

/// Where the lines of a job come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// Files.
    Files(Files),
    /// The journal of systemd.
    Journal(Journal),
    /// A syslog listener.
    Syslog(Syslog),
    /// Docker containers.
    Docker(Vec<Docker>),
    /// The source is not supported.
    None,
}

/// A job: a source and its pipeline.
#[derive(Clone, Debug)]
pub struct Job {
    /// The name, as used in HTTP endpoints and positions.
    pub name: String,
    /// Where its lines come from.
    pub source: Source,
    /// The relabeling rules for targets.
    pub rules: Arc<[Rule]>,
    /// The job's stages, from which each of its pipelines is built.
    pub stages: Option<Node>,
    /// The paths whose links are followed whoever made them.
    pub(crate) allowed_links: Vec<Pattern>,
}

impl Job {
    /// Without a `job_name`, a job is named after its number `at`, if it has one.
    pub(super) fn read(node: &Node, at: Option<usize>, remarks: &Remarks) -> Result<Job, Problem> {
        let section = Section::new("scrape_configs", node, remarks)?;
        let name = match (section.text("job_name")?.filter(|name| !name.is_empty()), at) {
            (Some(name), _) => name,
            (None, Some(at)) => {
                remarks.add(section.line, "the job has no `job_name`; using its number as the name");
                format!("job-{at}")
            }
            (None, None) => return Err(Problem::new(section.line, "the job needs a `job_name`")),
        };
        let mut stages = section.get("pipeline_stages").cloned();
        // Build the pipeline once to validate it. The result is discarded.
        Pipeline::read(stages.as_ref(), remarks)?;
        lint::check_job(node, remarks);
        if let Some(parser) = section.text("entry_parser")? {
            let message = format!(
                "`entry_parser: {parser}` is deprecated; use a pipeline stage instead: `- {parser}: {{}}`"
            );
            remarks.add(section.line, message);
            if parser != "raw" && stages.is_none() {
                stages = Some(stage(&parser, section.line));
                Pipeline::read(stages.as_ref(), remarks)?;
            }
        }
        let allowed_links = read_absolute_patterns(&section, "allow_unsafe_links")?;
        let rules = read_rules(section.get("relabel_configs"), remarks)?.into();
        let (source, line) = (read_source(&section)?, section.line);
        // Report a misspelled key first, because that is more helpful than reporting a missing source.
        section.end(Unknown::Matters)?;
        let source = source.ok_or_else(|| {
            let message =
                "the job has no source; add `static_configs`, `journal`, `syslog` or `docker_sd_configs`";
            Problem::new(line, message)
        })?;
        Ok(Job { name, source, rules, stages, allowed_links })
    }

    /// Builds a new pipeline from the job's stages.
    ///
    /// # Errors
    /// Only errors that were already reported when the job was parsed.
    pub fn pipeline(&self) -> Result<Pipeline, Problem> {
        Pipeline::read(self.stages.as_ref(), &Remarks::default())
    }
}

pub(super) fn read_absolute_patterns(
    section: &Section<'_>,
    name: &'static str,
) -> Result<Vec<Pattern>, Problem> {
    let pattern = |node: &Node| match node.text().filter(|text| text.starts_with('/')) {
        Some(text) => Pattern::new(text, "/").map_err(|error| Problem::new(node.line, error)),
        None => Err(section.wrong(node, name, "absolute paths or globs, such as [/var/log/app/current.log]")),
    };

    section.get(name).map_or(&[][..], Node::items).iter().map(pattern).collect()
}

fn stage(name: &str, line: usize) -> Node {
    let nothing = Node::new(line, Content::Null);
    let stage = Node::new(line, Content::Map(vec![(line, name.to_owned(), nothing)]));
    Node::new(line, Content::List(vec![stage]))
}

/// A job has one source: the first that it names in this order, as in Promtail.
fn read_source(section: &Section<'_>) -> Result<Option<Source>, Problem> {
    let mut unbuilt = false;
    for name in UNBUILT {
        if let Some(node) = section.find(name) {
            unbuilt = true;
            let message = format!("`{name}` is not supported; ignoring this source");
            section.remarks().add(node.line, message);
        }
    }
    let files = Files::read(section)?;
    let journal = section.find("journal").map(|node| Journal::read(node, section.remarks())).transpose()?;
    let syslog = section.get("syslog").map(|node| Syslog::read(node, section.remarks())).transpose()?;
    let docker = Docker::read_all(section)?;
    let mut sources = Vec::new();
    sources.extend(files.map(Source::Files));
    sources.extend(journal.map(Source::Journal));
    sources.extend(syslog.map(Source::Syslog));
    sources.extend((!docker.is_empty()).then_some(Source::Docker(docker)));
    if sources.len() > 1 {
        let message = "the job has several sources, and only the first of files, journal, syslog and Docker is \
            read; use one job per source";
        section.remarks().add(section.line, message);
    }
    Ok(sources.into_iter().next().or(unbuilt.then_some(Source::None)))
}
