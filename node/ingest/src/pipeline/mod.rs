//! The ingest pipeline, which runs the agent's stages on pushes before they are validated, stored or replicated.
//!
//! This file loads and reloads it, and [`apply`] runs it on a batch.

pub mod apply;
pub mod lint;
mod search_settings;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, Result, ensure};
use grapevine_base::config::limits::TenantLimits;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::config::{Config, FILE_BYTES_MAX};
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_logql::selector_lint::{Finding, KnownLabels};
use grapevine_pipeline::stages::lint::{findings, known_labels};
use grapevine_pipeline::stages::{SharedPipeline, TenantFormats};
use grapevine_pipeline::yaml::{self, Content, Remarks, Section, Unknown};

use self::search_settings::SearchSettings;
use crate::tenant::check_name;

/// Maximum length of `allowed_tenants`. One push can become a write to each of them.
const TENANTS_MAX: usize = 1000;
/// The kind of problem of a node whose pipeline file could not be reloaded.
pub const INVALID_FILE: &str = "invalid_pipeline_file";

/// The contents of a pipeline file.
#[derive(Debug)]
pub struct Pipeline {
    stages: SharedPipeline,
    /// The tenants to which stages may move lines.
    allowed_tenants: BTreeSet<String>,
    formats: OnceLock<Arc<dyn TenantFormats>>,
    /// The labels that the stages set.
    labels: KnownLabels,
    findings: Vec<(usize, Finding)>,
}

impl Pipeline {
    /// Reads a pipeline file.
    pub fn load(path: &Path, tenancy: Tenancy) -> Result<Pipeline> {
        let load = || -> Result<Pipeline> {
            let mut bytes: Vec<u8> = Vec::new();
            File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
            ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "it is larger than {FILE_BYTES_MAX} bytes");
            Ok(Pipeline::parse(&grapevine_base::tls::text::decode(&bytes)?, tenancy)?)
        };
        load().with_context(|| format!("cannot use the pipeline file `{}`", path.display()))
    }

    pub fn parse(text: &str, tenancy: Tenancy) -> Result<Pipeline, yaml::Problem> {
        let (root, remarks) = (yaml::read(text)?, Remarks::default());
        // An empty or half-written file must not turn masking off.
        let no_stages = || {
            yaml::Problem::new(
                root.line,
                "the file needs a list `pipeline_stages`; for no stages, use `pipeline_stages: []`",
            )
        };
        if !matches!(root.content, Content::Map(_)) {
            return Err(no_stages());
        }
        let section = Section::new("the pipeline file", &root, &remarks)?;
        let (list, tenants) = (section.get("pipeline_stages").cloned(), section.texts("allowed_tenants")?);
        let line = section.get("allowed_tenants").map_or(root.line, |node| node.line);
        check_tenants(&tenants, tenancy).map_err(|message| yaml::Problem::new(line, message))?;
        section.end(Unknown::Matters)?;
        let list = list.ok_or_else(no_stages)?;
        if let Some(remark) = remarks.into_vec().into_iter().next() {
            return Err(yaml::Problem::new(remark.line, remark.message.trim_start_matches("ignoring ")));
        }
        let allowed_tenants: BTreeSet<String> = tenants.into_iter().collect();
        let check_stage = |tenant: Option<&str>| match tenant {
            Some(name) if !allowed_tenants.contains(name) => {
                Err(format!("tenant `{name}` is not in `allowed_tenants`"))
            }
            None if allowed_tenants.is_empty() => {
                Err("a `tenant` stage needs `allowed_tenants`, the list of tenants that it may choose"
                    .to_owned())
            }
            _ => Ok(()),
        };
        let stages = SharedPipeline::read(&list, &check_stage)?;
        let labels = KnownLabels { is_complete: false, ..known_labels(&list) };
        let findings = findings(&list, &labels);
        Ok(Pipeline { stages, allowed_tenants, formats: OnceLock::new(), labels, findings })
    }

    /// The mistakes in the selectors of the stages, with their line numbers.
    pub fn findings(&self) -> &[(usize, Finding)] {
        &self.findings
    }

    /// Gives stages the tenants' custom formats, also after a reload. Only the first call has an effect.
    pub fn set_formats(&self, formats: Arc<dyn TenantFormats>) {
        self.formats.get_or_init(|| formats);
    }

    /// Like [`Self::set_formats`], and makes searches read levels and metadata as the queries of a node with these limits do.
    pub fn set_search_settings(&self, formats: Arc<dyn TenantFormats>, limits: Arc<TenantLimits>) {
        self.set_formats(Arc::new(SearchSettings { formats, limits }));
    }
}

fn check_tenants(tenants: &[String], tenancy: Tenancy) -> Result<(), String> {
    if !tenants.is_empty() && tenancy == Tenancy::Single {
        return Err("`allowed_tenants` needs `tenancy = \"header\"`; queries could not reach these tenants"
            .to_owned());
    }
    if tenants.len() > TENANTS_MAX || tenants.iter().any(String::is_empty) {
        return Err(format!("`allowed_tenants` must have at most {TENANTS_MAX} names, none of them empty"));
    }
    tenants.iter().try_for_each(|name| check_name(name)).map_err(|error| error.message)
}

/// The pipeline of a node, which is replaced when its file is reloaded.
#[derive(Debug)]
pub struct PipelineFile {
    path: PathBuf,
    tenancy: Tenancy,
    current: Mutex<Arc<Pipeline>>,
}

impl PipelineFile {
    /// Loads `ingest.pipeline_file`, if it is set.
    pub fn configured(config: &Config) -> Result<Option<PipelineFile>> {
        let (path, tenancy) = (config.ingest.pipeline_file.clone(), config.server.tenancy);
        if path.as_os_str().is_empty() {
            return Ok(None);
        }
        let current = Mutex::new(Arc::new(Pipeline::load(&path, tenancy)?));
        Ok(Some(PipelineFile { path, tenancy, current }))
    }

    pub fn current(&self) -> Arc<Pipeline> {
        lock(&self.current).clone()
    }

    /// Rereads the file. After an error, the previous pipeline stays in effect, and a problem is open until a reload
    /// succeeds.
    pub fn reload(&self, metrics: &Metrics) -> Result<()> {
        let pipeline = Pipeline::load(&self.path, self.tenancy).inspect_err(|error| {
            let description =
                format!("{error:#}; the node runs the previous pipeline, and would not start again");
            let fix = format!("grapevine pipeline test {} /dev/null", self.path.display());
            metrics.problems.report(INVALID_FILE, "", Problem { description, fix });
        })?;

        let formats = self.current().formats.clone();
        *lock(&self.current) = Arc::new(Pipeline { formats, ..pipeline });
        metrics.problems.clear(INVALID_FILE, "");
        Ok(())
    }
}
