//! Assembles a configuration from the main file, and from the jobs and exclusions of its drop-ins.

use std::fs;
use std::hash::Hash;

use anyhow::{Result, ensure};
use grapevine_pipeline::glob;
use grapevine_pipeline::relabel::Rule;
use grapevine_pipeline::yaml::{self, Content, Node, Problem, Remarks, Section};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use super::job::read_absolute_patterns;
use super::{Config, Job, Source};
use crate::files::pattern::Pattern;
use crate::flags::Flags;

const DROP_IN_KEYS: [&str; 2] = ["scrape_configs", "exclude_paths"];
/// The number of patterns that drop-ins can exclude, with braces expanded. It leaves room for those of a job.
const EXCLUDED_MAX: usize = 500;

impl Config {
    /// Parses the text of a main file, and returns its warnings too. Flags take precedence over it.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn parse(text: &str, flags: &Flags) -> Result<(Config, Vec<Problem>), Problem> {
        let remarks = Remarks::default();
        let config = Config::parse_with(text, flags, &remarks)?;

        Ok((config, remarks.into_vec()))
    }

    pub(super) fn parse_with(text: &str, flags: &Flags, remarks: &Remarks) -> Result<Config, Problem> {
        let config = super::read_document(&yaml::read(text)?, flags, remarks)?;

        Ok(Config { digest: xxh3_64(text.as_bytes()), ..config })
    }

    /// Turns off health reports.
    #[must_use]
    pub fn without_reports(self) -> Config {
        Config { sends_reports: false, ..self }
    }

    pub(super) fn add_job(&mut self, job: Job, settings: &Node) {
        // Several jobs of the main file may have one name.
        let digest = self.job_digests.entry(job.name.clone()).or_default();
        let mut hasher = Xxh3::with_seed(*digest);
        hash(settings, false, &mut hasher);

        *digest = hasher.digest();
        self.jobs.push(job);
    }

    pub(super) fn add_to_digest(&mut self, text: &str) {
        self.digest = xxh3_64_with_seed(text.as_bytes(), self.digest);
    }

    /// Keeps the first `count` jobs from reading these paths, and anything below them.
    pub(super) fn exclude(&mut self, count: usize, paths: &[String]) -> Result<()> {
        if paths.is_empty() {
            return Ok(());
        }

        let globs = glob::any_of(paths.iter().map(|path| format!("{path}/**")));
        ensure!(
            Pattern::new(&globs, "/").is_ok_and(|pattern| pattern.alternatives() <= EXCLUDED_MAX),
            "`exclude_paths` has too many paths; use globs to stay within {EXCLUDED_MAX}"
        );

        for at in 0..count {
            if matches!(self.jobs[at].source, Source::Files(_)) {
                self.add_rules(at, vec![Rule::excluding(globs.clone())], &globs);
            }
        }
        Ok(())
    }

    /// Appends rules to the job at an index. `text` defines them, so that a reload notices their change.
    pub(super) fn add_rules(&mut self, at: usize, rules: Vec<Rule>, text: &str) {
        let job = &mut self.jobs[at];
        job.rules = job.rules.iter().cloned().chain(rules).collect();

        let digest = self.job_digests.entry(job.name.clone()).or_default();
        *digest = xxh3_64_with_seed(text.as_bytes(), *digest);
    }

    /// Adds the jobs of a drop-in, and returns the paths that it excludes.
    pub(super) fn add_drop_in(&mut self, text: &str, remarks: &Remarks) -> Result<Vec<String>, Problem> {
        let document = yaml::read(text)?;
        match &document.content {
            Content::Null => {}
            Content::Map(pairs) if pairs.iter().all(|(_, name, _)| DROP_IN_KEYS.contains(&name.as_str())) => {
            }
            _ => {
                let message = "a drop-in can have only `scrape_configs` and `exclude_paths`";
                return Err(Problem::new(document.line, message));
            }
        }

        let drop_in = Section::new("drop-in", &document, remarks)?;
        let jobs = drop_in.get("scrape_configs").map_or(&[][..], Node::items);
        for settings in jobs {
            // Positions are saved under the name, so it must not depend on the other files.
            let job = Job::read(settings, None, remarks)?;
            if self.job_digests.contains_key(&job.name) {
                let message =
                    format!("there is already a job named `{}`; choose another `job_name`", job.name);
                return Err(Problem::new(settings.line, message));
            }
            self.add_job(job, settings);
        }

        self.add_to_digest(text);
        read_absolute_patterns(&drop_in, "exclude_paths")?;
        drop_in.texts("exclude_paths")
    }
}

/// Hashes settings without their line numbers. Stages read files such as `format_files` when they start, so those count too.
fn hash(node: &Node, names_files: bool, hasher: &mut Xxh3) {
    std::mem::discriminant(&node.content).hash(hasher);
    match &node.content {
        Content::Null => {}
        Content::Text(path) if names_files => {
            let version = fs::metadata(path).ok().map(|file| (file.len(), file.modified().ok()));
            (path, version).hash(hasher);
        }
        Content::Text(text) => text.hash(hasher),
        Content::List(items) => {
            items.len().hash(hasher);
            items.iter().for_each(|item| hash(item, names_files, hasher));
        }
        Content::Map(pairs) => {
            pairs.len().hash(hasher);
            for (_, name, value) in pairs {
                name.hash(hasher);
                hash(value, name.ends_with("_file") || name.ends_with("_files"), hasher);
            }
        }
    }
}
