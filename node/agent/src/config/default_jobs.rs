//! Gives a configuration that is still as `agent join` wrote it the default jobs of this release.

use std::mem::discriminant;
use std::path::Path;

use grapevine_pipeline::relabel::read_rules;
use grapevine_pipeline::yaml::{self, Node, Problem, Remarks, Section};

use super::container_copies::{adds_nothing_to_journal, reads_json_files};
use super::{Config, Job, Source};
use crate::defaults::jobs::{DefaultJobs, Sources, without_log_driver};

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

    skip_container_copies(config, drop_ins, !was_written("docker"), root)?;
    config.add_to_digest(&text);
    config.jobs.rotate_left(drop_ins);
    Ok(config.jobs.len() - drop_ins)
}

/// Makes a job for containers skip those that another job reads. The first `drop_ins` jobs are those of the drop-ins.
fn skip_container_copies(
    config: &mut Config,
    drop_ins: usize,
    is_docker_new: bool,
    root: &Path,
) -> Result<(), Problem> {
    let (own, defaults) = config.jobs.split_at(drop_ins);
    let mut skipped: Vec<(usize, &str)> = Vec::new();

    for (at, job) in (drop_ins..).zip(defaults) {
        match job.source {
            Source::Journal(_) => {
                let copies = (0..drop_ins).filter(|at| adds_nothing_to_journal(&own[*at]));
                skipped.extend(copies.map(|at| (at, "journald")));
            }
            Source::Docker(_) if is_docker_new && own.iter().any(|job| reads_json_files(job, root)) => {
                skipped.push((at, "json-file"));
            }
            _ => {}
        }
    }

    for (at, driver) in skipped {
        let text = without_log_driver(driver);
        config.add_rules(at, read_rules(Some(&yaml::read(&text)?), &Remarks::default())?, &text);
        config.add_to_digest(&text);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::labels::Labels;
    use grapevine_pipeline::relabel::relabel;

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

    /// The log drivers whose containers each job reads, on a host with Docker and this drop-in job.
    fn drivers(written: &str, drop_in: &str, daemon_settings: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("agent.yml", &*with_checksum(&format!("{OLD_JOBS}{written}"))),
            ("agent.yml.d/a.yml", &format!("scrape_configs: [{{job_name: own, {drop_in}}}]")),
            ("usr/bin/dockerd", ""),
            ("etc/docker/daemon.json", daemon_settings),
        ] {
            std::fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            std::fs::write(root.path().join(path), text).unwrap();
        }

        let describe = |job: &Job| {
            let mut drivers = vec!["journald", "json-file", "local"];
            drivers.retain(|driver| {
                let labels = Labels::from([("__meta_docker_container_log_driver".into(), (*driver).into())]);
                relabel(labels, &job.rules).is_some()
            });
            format!("{}({})", job.name, drivers.join(" "))
        };
        let config =
            Loader::new(&Flags::default(), root.path()).load(&root.path().join("agent.yml")).unwrap();
        let jobs = config.jobs.iter().filter(|job| matches!(job.source, Source::Docker(_)));
        jobs.map(describe).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_drop_in_skips_the_containers_in_the_journal_only_if_it_adds_nothing_to_them() {
        let journal = "- job_name: journal\n  journal:\n";
        let podman = "docker_sd_configs: [{host: 'unix:///run/podman/podman.sock', refresh_interval: 1s}], relabel_configs: \
            [{target_label: container, source_labels: [__meta_docker_container_name], regex: '/(.*)'}]";

        assert_eq!(drivers(journal, podman, ""), "own(json-file local)");
        for (written, drop_in) in [
            ("", podman),
            (journal, &podman.replace("unix:///run/podman/podman.sock", "tcp://other:2375")),
            (journal, &podman.replace("target_label: container", "target_label: app")),
            (journal, &podman.replace("[{target", "[{target_label: team, replacement: a}, {target")),
            (journal, &format!("{podman}, pipeline_stages: [{{tenant: {{value: a}}}}]")),
        ] {
            assert_eq!(drivers(written, drop_in, ""), "own(journald json-file local)", "{drop_in}");
        }
    }

    #[test]
    fn docker_that_came_after_the_join_skips_the_containers_whose_files_a_drop_in_reads() {
        let (all, others) = ("docker(journald json-file local)", "docker(journald local)");
        let moved = r#"{"data-root": "/srv/docker/"}"#;

        for (written, path, settings, expected) in [
            ("", "/var/lib/docker/containers/*/*-json.log", "", others),
            ("", "/var/lib/docker/**/*.log", "{}", others),
            ("", "/srv/docker/containers/*/*-json.log", moved, others),
            ("", "/var/lib/docker/containers/*/*-json.log", moved, all),
            ("", "/var/lib/docker/containers/5f1c*/*-json.log", "", all),
            ("", "/srv/shop/*-json.log", "", all),
            ("- job_name: docker\n", "/var/lib/docker/containers/*/*-json.log", "", all),
        ] {
            let drop_in = format!("static_configs: [{{labels: {{__path__: '{path}'}}}}]");

            assert_eq!(drivers(written, &drop_in, settings), expected, "{path}");
        }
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
