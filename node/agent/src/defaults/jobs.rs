//! The jobs that a joined host runs by default: those for its journal, `/var/log` and Docker, as far as it has them.

use std::path::{Path, PathBuf};

use super::syslog_files::redundant_files;

/// The usual names of current text logs. They match no login records, and only Samba's match rotated files, which the agent
/// follows by itself. The agent names other text files that grow.
const FILES: &str = "/var/log/{**/{*.log,*_log,*.out,*.err,syslog,messages},cron,maillog,secure,\
    exim*/{main,panic,reject}log,samba/log.*}";

/// The rules that give journal entries `unit`, and the labels that become structured metadata. `container_id_full` tells queries
/// that the level is that of a container's output.
pub const JOURNAL_RULES: &str = r"  - {source_labels: [__meta_journal_unit], target_label: unit}
  - {source_labels: [__meta_journal_unit_instance], target_label: unit_instance}
  - {source_labels: [__meta_journal_program], target_label: program}
  - {source_labels: [__meta_journal_described_unit], target_label: described_unit}
  - {source_labels: [__journal_priority_keyword], target_label: level}
  - {source_labels: [__journal_container_id_full], target_label: container_id_full}
";

/// Lines are joined before `level` is dropped, so that an event has one priority.
const JOURNAL_END: &str =
    "  - {source_labels: [__journal_container_name], regex: (.+), target_label: container}
  pipeline_stages:
  - structured_metadata: {described_unit: , program: , unit_instance: }
  - labeldrop: [described_unit, program, unit_instance]
  - log_format: {timestamp: false}
  - structured_metadata: {level: , container_id_full: }
  - labeldrop: [level, container_id_full]
";

const DOCKER: &str = "- job_name: docker
  docker_sd_configs: [{host: 'unix:///var/run/docker.sock'}]
  pipeline_stages:
  - log_format: {timestamp: false}
  relabel_configs:
  - {target_label: job, replacement: docker}
  - {source_labels: [__meta_docker_container_name], regex: '/(.*)', target_label: container}
  - {source_labels: [__meta_docker_container_log_stream], target_label: stream}
";

/// A list with the rule that skips the containers which have this log driver.
pub(crate) fn without_log_driver(driver: &str) -> String {
    format!("  - {{source_labels: [__meta_docker_container_log_driver], regex: {driver}, action: drop}}\n")
}

/// The directory of a host's journal, if it has one.
pub fn journal_directory(root: &Path) -> Option<PathBuf> {
    let directories = ["var/log/journal", "run/log/journal"].map(|path| root.join(path));

    directories.into_iter().find(|path| std::fs::read_dir(path).is_ok_and(|mut all| all.next().is_some()))
}

/// The sources that a host has besides its files.
#[derive(Clone, Copy, Debug)]
pub struct Sources {
    pub has_journal: bool,
    pub has_docker: bool,
}

impl Sources {
    /// Examines the host whose file system is at `root`.
    pub fn find(root: &Path) -> Sources {
        Sources {
            has_journal: journal_directory(root).is_some(),
            // The socket is missing while the daemon is stopped.
            has_docker: ["var/run/docker.sock", "usr/bin/dockerd"]
                .iter()
                .any(|path| root.join(path).exists()),
        }
    }
}

/// The section `scrape_configs`, and what it collects.
#[derive(Debug)]
pub struct DefaultJobs {
    pub text: String,
    pub sources: Vec<&'static str>,
}

impl DefaultJobs {
    /// Examines the host whose file system is at `root`.
    pub fn find(root: &Path) -> DefaultJobs {
        DefaultJobs::of(Sources::find(root), root)
    }

    /// The jobs for these sources, and for the files of the host at `root`.
    pub fn of(Sources { has_journal, has_docker }: Sources, root: &Path) -> DefaultJobs {
        let mut jobs = DefaultJobs { text: "scrape_configs:\n".into(), sources: Vec::new() };
        if has_journal {
            jobs.sources.push("the journal");
            jobs.text += &format!(
                "- job_name: journal\n  journal: {{max_age: 72h, always_resume: true, labels: {{job: journal}}}}\n  \
                 relabel_configs:\n{JOURNAL_RULES}{JOURNAL_END}"
            );
        }

        jobs.add_files(root, has_journal);

        if has_docker {
            jobs.sources.push("Docker's containers");
            jobs.text += DOCKER;
            jobs.text.extend(has_journal.then(|| without_log_driver("journald")));
        }
        jobs
    }

    fn add_files(&mut self, root: &Path, has_journal: bool) {
        self.sources.push("the logs in /var/log");
        self.text += &format!(
            "- job_name: varlogs\n  static_configs:\n  - labels:\n      job: varlogs\n      __path__: {FILES}\n"
        );

        if has_journal {
            self.text += "      __skip_journal_copies__: 'true'\n";
        }
        let copies = redundant_files(root, has_journal);
        if !copies.is_empty() {
            self.text += "      # These files repeat the journal, or another file.\n";
            self.text += &format!("      __path_exclude__: /var/log/{{{}}}\n", copies.join(","));
        }
        self.text += "  pipeline_stages:\n  - log_format: {service_from_path: true}\n";
    }
}
