//! Reads a configuration from its files: the main file, and the drop-in directory beside it.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use grapevine_pipeline::expand::expand;
use grapevine_pipeline::stages::lint;
use grapevine_pipeline::yaml::{Problem, Remarks};

use super::drop_ins::DropIns;
use super::{Config, Source, default_jobs};
use crate::defaults::generated;
use crate::discovery::kubeconfig_files;
use crate::flags::Flags;
use crate::limits::CONFIG_BYTES_MAX;
use crate::stderr;

impl Config {
    /// Loads a file and the drop-in directory `FILE.d`, and prints their warnings to standard error.
    ///
    /// # Errors
    /// A file cannot be read or used.
    pub fn load(path: &Path, flags: &Flags) -> Result<Config> {
        let mut loader = Loader::new(flags, Path::new("/"));
        let config = loader.load(path);

        loader.warnings.iter().for_each(stderr::print_line);
        config
    }

    /// The files that [`Self::load`] reads, and the paths or globs of those that their settings name, such as certificates. Logs
    /// are not among them. For an invalid configuration, the list ends at the error, with the file that could not be read.
    pub fn files(path: &Path, flags: &Flags) -> Vec<PathBuf> {
        let mut loader = Loader::new(flags, Path::new("/"));
        let jobs = loader.load(path).map(|config| config.jobs).unwrap_or_default();

        for job in jobs {
            let Source::Files(files) = job.source else { continue };
            let kubeconfigs = files.kubernetes.iter().filter_map(|pods| pods.kubeconfig.as_deref());
            loader.files.extend(kubeconfigs.flat_map(kubeconfig_files));
        }
        loader.files
    }
}

/// Loads one configuration. After an error, it has the warnings and the files up to that point.
pub(super) struct Loader<'a> {
    flags: &'a Flags,
    /// The root of the file system that decides the default jobs.
    root: &'a Path,
    warnings: Vec<String>,
    /// The files of the configuration, and the paths or globs of those that its settings name. Logs are not among them.
    files: Vec<PathBuf>,
}

impl<'a> Loader<'a> {
    pub(super) fn new(flags: &'a Flags, root: &'a Path) -> Self {
        Loader { flags, root, warnings: Vec::new(), files: Vec::new() }
    }

    pub(super) fn load(&mut self, path: &Path) -> Result<Config> {
        let flags = self.flags;
        let text = self.read(path)?;
        let (settings, written_jobs) =
            generated::split(&text).map_or((&*text, None), |(rest, jobs)| (rest, Some(jobs)));
        let mut config =
            self.parse(path, settings, |text, remarks| Config::parse_with(text, flags, remarks))?;

        let mut main_jobs = config.jobs.len();
        let excluded = self.add_drop_ins(&mut config, path)?;
        if let Some(written) = written_jobs {
            main_jobs = default_jobs::add(&mut config, written, self.root).context("invalid default jobs")?;
        }

        config.exclude(main_jobs, &excluded)?;
        Ok(config)
    }

    /// Adds their jobs, and returns the paths that they exclude.
    fn add_drop_ins(&mut self, config: &mut Config, main: &Path) -> Result<Vec<String>> {
        self.files.push(main.with_added_extension("d"));
        let drop_ins = DropIns::of(main)?;
        self.warnings.extend(drop_ins.skipped.iter().map(|file| {
            format!(
                "{}: skipped, because a drop-in must be a file whose name ends in `.yml` or `.yaml`",
                file.display()
            )
        }));

        let mut excluded = Vec::new();
        for file in drop_ins.files {
            let added = self
                .read(&file)
                .and_then(|text| self.parse(&file, &text, |text, remarks| config.add_drop_in(text, remarks)));
            excluded.extend(added.with_context(|| format!("drop-in `{}`", file.display()))?);
        }
        Ok(excluded)
    }

    fn read(&mut self, path: &Path) -> Result<String> {
        self.files.push(path.to_owned());

        read_text(File::open(path).context("failed to open the file")?)
    }

    fn parse<T>(
        &mut self,
        path: &Path,
        text: &str,
        parse: impl FnOnce(&str, &Remarks) -> Result<T, Problem>,
    ) -> Result<T> {
        let mut text = text.to_owned();
        if self.flags.expand_env {
            text = expand(&text, &|name| std::env::var(name).ok())?;
            check_size(text.len()).context("failed to expand environment variables")?;
        }

        let remarks = Remarks::default();
        let parsed = parse(&text, &remarks);
        self.files.extend(remarks.take_files());
        if parsed.is_err() && !self.flags.expand_env && text.contains("${") {
            let hint =
                "grapevine agent: environment variables are only expanded with -config.expand-env=true";
            self.warnings.push(hint.to_owned());
        }

        let value = parsed?;
        for remark in remarks.into_vec() {
            ensure!(!(self.flags.check_syntax && lint::fails_check(&remark)), "{remark}");
            self.warnings.push(format!("{}: {remark}", path.display()));
        }
        Ok(value)
    }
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

    use super::{CONFIG_BYTES_MAX, Config, read_text};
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

        match Config::load(&main, &Flags::default()) {
            Ok(config) => config.jobs.iter().map(|job| format!("{} ", job.name)).collect(),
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
            ("clients: [{url: 'http://b'}]", "a drop-in can have only `scrape_configs` and `exclude_paths`"),
            ("scrape_configs: [{journal: {}}]", "the job needs a `job_name`"),
        ] {
            let error = load(&[("a.yml", text)]);

            assert!(error.contains(&format!("a.yml`: line 1: {expected}")), "{error}");
        }
    }

    #[test]
    fn every_file_that_a_setting_names_is_listed_even_if_it_cannot_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let main = dir.path().join("agent.yml");
        let kubeconfig = "{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}], users: [{name: a, user: \
            {tokenFile: k-token}}], clusters: [{name: a, cluster: {server: 'https://a', certificate-authority: k-ca}}]}";
        let text = format!(
            "clients:\n- {{url: 'http://a', basic_auth: {{username: a, password_file: /my password}}}}\n\
             - {{url: 'http://b', bearer_token_file: /token, tls_config: {{ca_file: /ca, cert_file: /cert, key_file: /key}}}}\n\
             scrape_configs:\n- {{job_name: a, file_sd_configs: [{{files: ['/targets/*']}}]}}\n\
             - {{job_name: b, kubernetes_sd_configs: [{{role: pod, kubeconfig_file: {0}/kube}}]}}\n\
             - {{job_name: c, static_configs: [{{labels: {{__path__: /log.json, log_file: /label}}}}]}}\n",
            dir.path().display()
        );
        let drop_in = "scrape_configs: [{job_name: d, journal: {}, pipeline_stages: \
            [{match: {selector: '{a=\"b\"}', stages: [{log_format: {format_files: [/missing.toml, /second.toml]}}]}}]}]";
        std::fs::create_dir(dir.path().join("agent.yml.d")).unwrap();
        for (name, text) in [("agent.yml", &*text), ("agent.yml.d/a.yml", drop_in), ("kube", kubeconfig)] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }

        let names = || {
            let files = Config::files(&main, &Flags::default());
            let names =
                files.iter().map(|path| path.strip_prefix(dir.path()).unwrap_or(path).to_str().unwrap());
            names.collect::<Vec<_>>().join("|")
        };
        let of_main = "agent.yml|/my password|/token|/ca|/cert|/key|/targets/*|kube|agent.yml.d";

        assert_eq!(names(), format!("{of_main}|agent.yml.d/a.yml|/missing.toml|/second.toml"));
        std::fs::remove_file(dir.path().join("agent.yml.d/a.yml")).unwrap();
        assert_eq!(names(), format!("{of_main}|k-token|k-ca"));
    }
}
