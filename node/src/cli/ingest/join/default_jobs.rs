//! The jobs that a joined host runs by default: those for its journal, `/var/log` and Docker, as far as it has them.

use std::path::Path;

use super::syslog_files::redundant_files;
use crate::cli::server::log_sources::{JOURNAL_RULES, journal_directory};

/// The usual names of current text logs. They match no login records, and only Samba's match rotated files, which the agent
/// follows by itself. The agent names other text files that grow.
const FILES: &str = "/var/log/{**/{*.log,*_log,*.out,*.err,syslog,messages},cron,maillog,secure,\
    exim*/{main,panic,reject}log,samba/log.*}";

/// Lines are joined before `level` is dropped, so that an event has one priority.
const JOURNAL_END: &str =
    "  - {source_labels: [__journal_container_name], regex: (.+), target_label: container}
  pipeline_stages:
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
const WITHOUT_JOURNALD: &str =
    "  - {source_labels: [__meta_docker_container_log_driver], regex: journald, action: drop}\n";

/// The section `scrape_configs`, and what it collects.
#[derive(Debug)]
pub(super) struct DefaultJobs {
    pub(super) text: String,
    pub(super) sources: Vec<&'static str>,
}

impl DefaultJobs {
    /// Examines the host whose file system is at `root`.
    pub(super) fn find(root: &Path) -> DefaultJobs {
        let mut jobs = DefaultJobs { text: "scrape_configs:\n".into(), sources: Vec::new() };
        let has_journal = journal_directory(root).is_some();
        if has_journal {
            jobs.sources.push("the journal");
            jobs.text += &format!(
                "- job_name: journal\n  journal: {{max_age: 72h, always_resume: true, labels: {{job: journal}}}}\n  \
                 relabel_configs:\n{JOURNAL_RULES}{JOURNAL_END}"
            );
        }

        jobs.add_files(root, has_journal);

        // The socket is missing while the daemon is stopped.
        if ["var/run/docker.sock", "usr/bin/dockerd"].iter().any(|path| root.join(path).exists()) {
            jobs.sources.push("Docker's containers");
            jobs.text += DOCKER;
            jobs.text += if has_journal { WITHOUT_JOURNALD } else { "" };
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

#[cfg(test)]
mod tests {
    use grapevine_agent::config::{self, Source};
    use grapevine_agent::files::pattern::Pattern;
    use grapevine_agent::flags::Flags;

    use super::DefaultJobs;

    /// The jobs of a host with these files. That for `/var/log` is shown as the sample names that it reads.
    fn collected(files: &[(&str, &str)]) -> String {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            std::fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            std::fs::write(root.path().join(path), text).unwrap();
        }

        let flags = Flags { client_url: Some("http://server".into()), ..Flags::default() };
        let (config, remarks) = config::read(&DefaultJobs::find(root.path()).text, &flags).unwrap();
        assert!(remarks.is_empty(), "{remarks:?}");

        let describe = |job: &config::Job| {
            let Source::Files(files) = &job.source else { return job.name.clone() };
            let matches = |label: &str, name: &str| {
                files.targets[0]
                    .get(label)
                    .is_some_and(|glob| Pattern::new(glob, "/").unwrap().matches(&format!("/var/log/{name}")))
            };
            let mut names = vec!["a/auth.log", "a.log.1", "a.log.2.gz", "wtmp", "lastlog", "exim4/mainlog"];
            names.extend(["syslog", "auth.log", "mail.log", "mail.err", "messages"]);
            names.retain(|name| matches("__path__", name) && !matches("__path_exclude__", name));
            names.join(" ")
        };
        config.jobs.iter().map(describe).collect::<Vec<_>>().join(" ")
    }

    /// The inputs and the rules of Debian 12, with those that Debian 11 had for mail and `messages`.
    const RSYSLOG: &str = r#"module(load="imuxsock") # provides support for local system logging
#module(load="imudp")
$IncludeConfig /etc/rsyslog.d/*.conf

*.*;auth,authpriv.none    -/var/log/syslog

auth,authpriv.*      /var/log/auth.log
mail.*        -/var/log/mail.log
mail.err      /var/log/mail.err
*.=info;*.=notice;\
  auth,authpriv.none;\
  mail,news.none    -/var/log/messages
*.emerg        :omusrmsg:*
"#;

    #[test]
    fn a_file_is_omitted_only_if_the_journal_or_another_file_has_its_lines() {
        let journal = ("var/log/journal/0123/system.journal", "");
        let journald = ("run/systemd/journal/socket", "");
        let rsyslog = ("etc/rsyslog.conf", RSYSLOG);
        let everything = "a/auth.log exim4/mainlog syslog auth.log mail.log mail.err messages";
        let mixed = "journal a/auth.log exim4/mainlog syslog auth.log";

        assert_eq!(collected(&[]), everything);
        assert_eq!(collected(&[journal, rsyslog]), mixed);
        assert_eq!(collected(&[journal, journald]), "journal a/auth.log exim4/mainlog mail.log mail.err");
        for (file, expected) in [
            (("var/run/docker.sock", ""), "journal a/auth.log exim4/mainlog docker"),
            (
                ("etc/rsyslog.d/a.conf", "$AddUnixListenSocket /var/spool/postfix/dev/log"),
                "journal a/auth.log exim4/mainlog mail.log",
            ),
            (("etc/rsyslog.d/a.conf", "input(type=\"imuxsock\" Socket=\"/jail/dev/log\")"), mixed),
            (("etc/rsyslog.d/a.conf", "$ModLoad imudp"), mixed),
            (
                ("etc/rsyslog.d/a.conf", "$ModLoad imudp\nlocal0.* /var/log/messages\n& stop"),
                "journal a/auth.log exim4/mainlog syslog auth.log messages",
            ),
            (("etc/syslog-ng/syslog-ng.conf", "source net { udp (port(514)); };"), mixed),
            (("etc/systemd/journald.conf", "MaxLevelStore=warning"), mixed),
        ] {
            assert_eq!(collected(&[journal, journald, rsyslog, file]), expected, "{file:?}");
        }

        let diverted = "mail.* /var/log/mail.log\n& stop\n*.*;auth,authpriv.none /var/log/syslog\n*.info /var/log/messages";
        assert_eq!(collected(&[("etc/rsyslog.conf", diverted)]), everything);
    }
}
