//! Loads the whole configuration of a running agent: the main file, and the jobs of its drop-in directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::hash::Hash;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use super::client::ClientLimits;
use super::drop_ins::DropIns;
use super::job::read_allowed_links;
use super::{Config, Job, Journal};
use crate::expand::expand;
use crate::files::pattern::Pattern;
use crate::flags::Flags;
use crate::limits::CONFIG_BYTES_MAX;
use crate::stages::lint;
use crate::stderr;
use crate::yaml::{self, Content, Node, Problem, Remarks, Section};

/// A [`Config`] with the settings for which that released type has no fields.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The other settings.
    pub config: Config,
    /// The limits of each client, by name.
    pub(super) client_limits: BTreeMap<String, ClientLimits>,
    /// For each job name, a hash of the settings and of the files that they name.
    pub(crate) job_digests: BTreeMap<String, u64>,
    /// Whether the HTTP server accepts `/reload`.
    pub(crate) allows_reload: bool,
    /// The names of the journal jobs with `always_resume`.
    pub(crate) resuming_journals: BTreeSet<String>,
    /// The patterns in `allow_unsafe_links`, by job name.
    pub(crate) allowed_links: BTreeMap<String, Vec<Pattern>>,
    /// Whether the agent reports its health to the servers that accept that.
    pub(crate) sends_reports: bool,
    /// A hash of the texts of all files.
    pub(crate) digest: u64,
}

impl From<Config> for Setup {
    fn from(config: Config) -> Setup {
        Setup {
            config,
            client_limits: BTreeMap::new(),
            job_digests: BTreeMap::new(),
            allows_reload: false,
            resuming_journals: BTreeSet::new(),
            allowed_links: BTreeMap::new(),
            sends_reports: true,
            digest: 0,
        }
    }
}

impl Setup {
    /// Parses the text of a main file, and returns its warnings too.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn parse(text: &str, flags: &Flags) -> Result<(Setup, Vec<Problem>), Problem> {
        let remarks = Remarks::default();
        let setup = super::read_document(&yaml::read(text)?, flags, &remarks)?;

        Ok((Setup { digest: xxh3_64(text.as_bytes()), ..setup }, remarks.into_vec()))
    }

    /// Loads a file and the drop-in directory `FILE.d`, and prints their warnings to standard error.
    ///
    /// # Errors
    /// A file cannot be read or used.
    pub fn load(path: &Path, flags: &Flags) -> Result<Setup> {
        let mut setup = parse_file(path, flags, |text| Setup::parse(text, flags))?;

        let drop_ins = DropIns::of(path)?;
        for file in &drop_ins.skipped {
            stderr::print_line(format_args!(
                "{}: skipped, because a drop-in must be a file whose name ends in `.yml` or `.yaml`",
                file.display()
            ));
        }
        for file in drop_ins.files {
            let added = parse_file(&file, flags, |text| Ok(((), setup.add_drop_in(text)?)));
            added.with_context(|| format!("drop-in `{}`", file.display()))?;
        }
        Ok(setup)
    }

    /// Turns off health reports.
    #[must_use]
    pub fn without_reports(self) -> Setup {
        Setup { sends_reports: false, ..self }
    }

    pub(crate) fn limits_of(&self, client: &str) -> ClientLimits {
        self.client_limits.get(client).copied().unwrap_or_default()
    }

    pub(super) fn add_job(&mut self, job: Job, settings: &Node) {
        // Several jobs of the main file may have one name.
        let digest = self.job_digests.entry(job.name.clone()).or_default();
        let mut hasher = Xxh3::with_seed(*digest);
        hash(settings, false, &mut hasher);

        *digest = hasher.digest();
        if Journal::always_resumes(settings) {
            self.resuming_journals.insert(job.name.clone());
        }

        // `Job::read` has reported any error.
        let allowed = Section::new("scrape_configs", settings, &Remarks::default())
            .and_then(|job| read_allowed_links(&job));
        self.allowed_links.entry(job.name.clone()).or_default().extend(allowed.unwrap_or_default());
        self.config.jobs.push(job);
    }

    fn add_drop_in(&mut self, text: &str) -> Result<Vec<Problem>, Problem> {
        let document = yaml::read(text)?;
        let remarks = Remarks::default();
        let jobs = match &document.content {
            Content::Null => &[],
            Content::Map(pairs) if pairs.len() == 1 && pairs[0].1 == "scrape_configs" => pairs[0].2.items(),
            _ => {
                return Err(Problem::new(
                    document.line,
                    "a drop-in must have `scrape_configs` and nothing else",
                ));
            }
        };

        for settings in jobs {
            // Positions are saved under the name, so it must not depend on the other files.
            let job = Job::read(settings, None, &remarks)?;
            if self.job_digests.contains_key(&job.name) {
                let message =
                    format!("there is already a job named `{}`; choose another `job_name`", job.name);
                return Err(Problem::new(settings.line, message));
            }
            self.add_job(job, settings);
        }

        self.digest = xxh3_64_with_seed(text.as_bytes(), self.digest);
        Ok(remarks.into_vec())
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

fn parse_file<T>(
    path: &Path,
    flags: &Flags,
    parse: impl FnOnce(&str) -> Result<(T, Vec<Problem>), Problem>,
) -> Result<T> {
    let mut text = read_text(File::open(path).context("failed to open the file")?)?;
    if flags.expand_env {
        text = expand(&text, &|name| std::env::var(name).ok())?;
        check_size(text.len()).context("failed to expand environment variables")?;
    }

    let parsed = parse(&text);
    if parsed.is_err() && !flags.expand_env && text.contains("${") {
        stderr::print_line(
            "grapevine agent: environment variables are only expanded with -config.expand-env=true",
        );
    }
    let (value, remarks) = parsed?;
    for remark in remarks {
        ensure!(!(flags.check_syntax && lint::fails_check(&remark)), "{remark}");
        stderr::print_line(format_args!("{}: {remark}", path.display()));
    }
    Ok(value)
}

/// Reads a whole text. One that exceeds the size limit is an error, since a part of it could look valid.
fn read_text(source: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    source.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut bytes).context("failed to read the file")?;
    check_size(bytes.len())?;
    grapevine_tls::text::decode(&bytes).context("failed to read the file")
}

fn check_size(bytes: usize) -> Result<()> {
    ensure!(
        bytes as u64 <= CONFIG_BYTES_MAX,
        "the file is larger than the limit of {} MB",
        CONFIG_BYTES_MAX >> 20
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, repeat};

    use super::{CONFIG_BYTES_MAX, Setup, read_text};
    use crate::flags::Flags;

    #[test]
    fn a_text_beyond_the_limit_is_rejected_and_not_truncated() {
        assert_eq!(read_text(repeat(b'#').take(CONFIG_BYTES_MAX)).unwrap().len() as u64, CONFIG_BYTES_MAX);
        let error = read_text(repeat(b'#').take(CONFIG_BYTES_MAX + 1)).map(drop).unwrap_err();
        assert_eq!(error.to_string(), "the file is larger than the limit of 16 MB");
    }

    fn job(name: &str) -> String {
        format!("scrape_configs: [{{job_name: {name}, journal: {{}}}}]\n")
    }

    /// The names of the jobs, or the error.
    fn load(drop_ins: &[(&str, &str)]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let main = dir.path().join("agent.yml");
        std::fs::write(&main, job("main") + "clients: [{url: 'http://a'}]").unwrap();
        std::fs::create_dir(dir.path().join("agent.yml.d")).unwrap();
        for (name, text) in drop_ins {
            std::fs::write(dir.path().join("agent.yml.d").join(name), text).unwrap();
        }

        match Setup::load(&main, &Flags::default()) {
            Ok(setup) => setup.config.jobs.iter().map(|job| format!("{} ", job.name)).collect(),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn drop_ins_add_jobs_and_their_backups_do_not() {
        let old = job("old");
        let files = [
            ("b.yaml", &*job("b")),
            ("a.yml", &job("a")),
            ("a.yml.dpkg-old", &old),
            (".#a.yml", &old),
            ("c.yml", "# off"),
        ];

        assert_eq!(load(&files), "main a b ");
    }

    #[test]
    fn an_invalid_drop_in_is_named() {
        for (text, expected) in [
            (&*job("main"), "there is already a job named `main`"),
            ("clients: [{url: 'http://b'}]", "a drop-in must have `scrape_configs` and nothing else"),
            ("scrape_configs: [{journal: {}}]", "the job needs a `job_name`"),
        ] {
            let error = load(&[("a.yml", text)]);

            assert!(error.contains(&format!("a.yml`: line 1: {expected}")), "{error}");
        }
    }
}
