//! Gives a configuration that is still as `agent join` wrote it the default jobs of this release.

use std::mem::discriminant;
use std::path::Path;

use grapevine_pipeline::yaml::{self, Node, Problem, Remarks, Section};

use super::{Config, Job, Source};
use crate::defaults::jobs::{DefaultJobs, Sources};

/// Adds the default jobs before those of the drop-ins, and returns their number. `written` has the jobs in the file.
pub(super) fn add(config: &mut Config, written: &str, root: &Path) -> Result<usize, Problem> {
    let was_written = |name: &str| written.contains(&format!("- job_name: {name}\n"));
    // A daemon that the join has found may only be stopped.
    let found = Sources::find(root);
    let sources = Sources {
        has_journal: found.has_journal || was_written("journal"),
        has_docker: found.has_docker || was_written("docker"),
    };

    let text = DefaultJobs::of(sources, root).text;
    let (document, remarks) = (yaml::read(&text)?, Remarks::default());
    let drop_ins = config.jobs.len();

    for settings in
        Section::new("defaults", &document, &remarks)?.get("scrape_configs").map_or(&[][..], Node::items)
    {
        let job = Job::read(settings, None, &remarks)?;
        // A drop-in may have added a source that the host got after its join. Its lines must not be sent twice.
        let is_new = !was_written(&job.name) && !matches!(job.source, Source::Files(_));
        let replaces = |own: &Job| {
            own.name == job.name || is_new && discriminant(&own.source) == discriminant(&job.source)
        };

        if !config.jobs[..drop_ins].iter().any(replaces) {
            config.add_job(job, settings);
        }
    }

    config.add_to_digest(&text);
    config.jobs.rotate_left(drop_ins);
    Ok(config.jobs.len() - drop_ins)
}

#[cfg(test)]
mod tests {
    use crate::config::loader::Loader;
    use crate::config::{Config, Job, Source};
    use crate::defaults::generated::with_checksum;
    use crate::defaults::jobs::DefaultJobs;
    use crate::discovery::to_targets;
    use crate::files::pattern::Pattern;
    use crate::flags::Flags;

    /// The jobs of a host with these files. That for `/var/log` is shown as the sample names that it reads.
    fn collected(files: &[(&str, &str)]) -> String {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            std::fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            std::fs::write(root.path().join(path), text).unwrap();
        }

        let flags = Flags { client_url: Some("http://server".into()), ..Flags::default() };
        let (config, remarks) = Config::parse(&DefaultJobs::find(root.path()).text, &flags).unwrap();
        assert!(remarks.is_empty(), "{remarks:?}");

        let describe = |job: &Job| {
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

    const OLD_JOBS: &str = "clients: [{url: 'http://a'}]\nscrape_configs:\n- job_name: varlogs\n  \
        static_configs: [{labels: {__path__: /var/log/old.log, __path_exclude__: '/var/log/a,b.log'}}]\n";

    /// The jobs of a host with a configuration, a drop-in and one other file. Those for files are shown with the samples that
    /// they read.
    fn loaded(main: &str, drop_in: &str, file: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [("agent.yml", main), ("agent.yml.d/a.yml", drop_in), (file, "")] {
            std::fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            std::fs::write(root.path().join(path), text).unwrap();
        }

        let describe = |job: &Job| {
            let Source::Files(files) = &job.source else { return job.name.clone() };
            let target = &to_targets(&files.targets, &job.rules, "")[0];
            let matches = |glob: &str, name: &str| {
                Pattern::new(glob, "/").unwrap().matches(&format!("/var/log/{name}"))
            };
            let mut names = vec!["old.log", "a,b.log", "shop/x/y.log"];
            names.retain(|name| matches(&target.path, name) && !matches(&target.exclude, name));

            format!("{}({})", job.name, names.join(" "))
        };
        match Loader::new(&Flags::default(), root.path()).load(&root.path().join("agent.yml")) {
            Ok(config) => config.jobs.iter().map(describe).collect::<Vec<_>>().join(" "),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn only_an_unedited_configuration_follows_the_defaults() {
        let generated = with_checksum(OLD_JOBS);
        let all = "varlogs(old.log a,b.log shop/x/y.log)";

        assert_eq!(loaded(&generated, "", "other"), all);
        assert_eq!(loaded(&generated, "", "usr/bin/dockerd"), format!("{all} docker"));
        for edited in [OLD_JOBS, &generated.replace("//a", "//b"), &format!("{generated}# note\n")] {
            assert_eq!(loaded(edited, "", "usr/bin/dockerd"), "varlogs(old.log)");
        }
    }

    #[test]
    fn a_source_that_the_join_has_found_stays_while_its_daemon_is_stopped() {
        let generated =
            with_checksum(&format!("{OLD_JOBS}- job_name: journal\n  journal:\n- job_name: docker\n"));

        assert_eq!(loaded(&generated, "", "other"), "journal varlogs(old.log a,b.log shop/x/y.log) docker");
    }

    #[test]
    fn a_default_job_gives_way_to_a_drop_in_with_its_name_or_its_new_source() {
        let generated = with_checksum(OLD_JOBS);
        let own =
            "scrape_configs: [{job_name: varlogs, static_configs: [{labels: {__path__: /var/log/shop/**}}]}]";
        let containers = "scrape_configs: [{job_name: containers, docker_sd_configs: [{host: 'unix:///a'}]}]";

        assert_eq!(loaded(&generated, own, "other"), "varlogs(shop/x/y.log)");
        assert_eq!(
            loaded(&generated, containers, "usr/bin/dockerd"),
            "varlogs(old.log a,b.log shop/x/y.log) containers"
        );
    }

    #[test]
    fn a_drop_in_excludes_files_and_directories_from_the_other_jobs() {
        let generated = with_checksum(OLD_JOBS);
        let own =
            "scrape_configs: [{job_name: shop, static_configs: [{labels: {__path__: /var/log/shop/**}}]}]";
        let edited = OLD_JOBS.replace("old.log", "**");

        for (main, drop_in, expected) in [
            (
                &generated,
                "exclude_paths: ['/var/log/{old,new}.*', '/var/log/a,b.log']",
                "varlogs(shop/x/y.log)",
            ),
            (
                &generated,
                &format!("exclude_paths: [/var/log/shop/]\n{own}"),
                "varlogs(old.log a,b.log) shop(shop/x/y.log)",
            ),
            (&edited, "exclude_paths: /var/log/shop", "varlogs(old.log)"),
        ] {
            assert_eq!(loaded(main, drop_in, "other"), expected);
        }

        assert!(loaded(&generated, "exclude_paths: [shop]", "other").contains("expected absolute paths"));
        assert!(
            loaded(&generated, &format!("exclude_paths: ['/{}']", "{a,b}".repeat(9)), "other")
                .contains("too many")
        );
    }
}
