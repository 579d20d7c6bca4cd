//! Tests that the agent saves or reports what it would miss, and that it skips only history and copies.

use std::fs;
use std::os::unix::fs::MetadataExt;

use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::host_protocol::UNCOLLECTED_PREFIX;
use tempfile::TempDir;

use super::{HOUR, Host, OWN_TIME, START, journal};
use crate::discovery::host_name;
use crate::host::losses::Counts;
use crate::journal::file::Place;

impl Host {
    fn add_job(&self, name: &str, settings: &str) {
        fs::create_dir_all(self.path("agent.yml.d")).unwrap();
        self.append(
            &format!("agent.yml.d/{name}.yml"),
            &format!("scrape_configs: [{{job_name: {name}, {settings}}}]"),
        );
    }

    fn add_journal_in(&self, directory: &str) {
        fs::create_dir_all(self.path(directory)).unwrap();
        let path = self.path(directory);

        self.add_job(
            "journal",
            &format!("journal: {{path: {path}, max_age: 999999h, labels: {{job: journal}}}}"),
        );
    }

    fn losses(&self) -> Counts {
        self.last_report().losses
    }

    fn skipped(&self, reason: &str) -> f64 {
        self.metric("grapevine_input_losses_total", &[("effect", "dropped"), ("reason", reason)])
    }

    fn texts(&self) -> Vec<String> {
        self.state().stored.iter().map(|line| line.text.clone()).collect()
    }

    async fn restart(&mut self) {
        self.stop().await;
        self.run(5).await;
    }
}

/// Entries of the sequence `numbered_by` that were written just before the start.
pub(super) fn recent(numbered_by: u8, times: impl IntoIterator<Item = u64>) -> Vec<Place> {
    let date = |place: Place| Place { realtime: (START / 1000) as u64 - 1000 + place.monotonic, ..place };

    journal::sequence(numbered_by, times).into_iter().map(date).collect()
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_counted_once_and_reported_until_the_server_has_confirmed_it() {
    let mut host = Host::new("", "");
    let places = recent(1, 1..=12);
    host.add_journal_in("journal");
    journal::write(host.dir.path(), "journal/system@1.journal", &places[..2]);
    host.run(5).await;
    host.stop().await;

    fs::remove_file(host.path("journal/system@1.journal")).unwrap();
    journal::write(host.dir.path(), "journal/system.journal", &places[9..]);
    host.state().is_down = true;
    host.run(5).await;
    host.restart().await;
    host.configure("name: renamed", "app", "");
    host.restart().await;

    host.state().is_down = false;
    host.run(30).await;
    assert_eq!(host.losses(), [("journal_gap".into(), 7)].into());

    host.restart().await;
    assert_eq!(host.losses(), Counts::new());
}

/// The fields of journald's notices, as systemd 252 writes them.
const SUPPRESSED: &str = "_TRANSPORT=driver|MESSAGE_ID=a596d6fe7bfa4994828e72309e95d61e|OBJECT_COMM=till|N_DROPPED=463|\
    _SYSTEMD_UNIT=systemd-journald.service|MESSAGE=Suppressed 463 messages from shop.service";
const MISSED: &str =
    "_TRANSPORT=driver|MESSAGE_ID=e9bf28e6e834481bb6f48f548ad13606|MESSAGE=Missed 12 kernel messages";

#[tokio::test(start_paused = true)]
async fn messages_that_journald_has_discarded_are_a_loss_of_the_jobs_that_would_collect_them() {
    let forged = SUPPRESSED.replace("=driver", "=journal");
    let without =
        |unit: &str| format!("{{source_labels: [__journal__systemd_unit], regex: {unit}, action: drop}}");

    for (notice, seconds, matches, rule, expected) in [
        (SUPPRESSED, 5, "", "", Some(("journal_rate_limit", 463))),
        (SUPPRESSED, 5, "_SYSTEMD_UNIT=shop.service PRIORITY=3", "", Some(("journal_rate_limit", 463))),
        (SUPPRESSED, 5, "", &without("systemd.*"), Some(("journal_rate_limit", 463))),
        (MISSED, 5, "", "", Some(("journal_kernel_overflow", 12))),
        (SUPPRESSED, -5, "", "", None),
        (SUPPRESSED, 5, "_SYSTEMD_UNIT=ssh.service", "", None),
        (SUPPRESSED, 5, "_COMM=sshd", "", None),
        (SUPPRESSED, 5, "", &without("shop.service"), None),
        (MISSED, 5, "_SYSTEMD_UNIT=shop.service", "", None),
        (&forged, 5, "", "", None),
    ] {
        let mut host = Host::new("", "");
        let path = host.path("journal");
        fs::create_dir(&path).unwrap();
        host.add_job(
            "journal",
            &format!("journal: {{path: {path}, matches: '{matches}', labels: {{job: a}}}}, relabel_configs: [{rule}]"),
        );
        let place = Place { realtime: ((START + seconds * SECOND) / 1000) as u64, ..recent(1, [1])[0] };
        let file = journal::journal_of(&[place], |_| notice.split('|').map(str::to_owned).collect()).0;
        fs::write(host.path("journal/system.journal"), file).unwrap();

        host.state().is_down = true;
        host.run(10).await;
        host.restart().await;
        host.state().is_down = false;
        host.run(35).await;

        let expected = Counts::from_iter(expected.map(|(reason, count)| (reason.to_owned(), count)));
        assert_eq!(host.losses(), expected, "{notice} {seconds} {matches} {rule}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_names_the_files_whose_text_was_altered_and_no_others() {
    let mut host = Host::new("", "");
    fs::write(host.path("a.log"), b"0 0 Zahlung ung\xfcltig\n").unwrap();
    fs::write(host.path("b.log"), "0 0 Zahlung ung\u{fc}ltig \u{fffd}\n").unwrap();
    host.run(40).await;

    let report = host.last_report();
    assert!(report.alterations.len() == 1 && report.alterations[0].contains("a.log: "), "{report:?}");
    assert!(report.losses.is_empty() && report.problems.is_empty(), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_state_that_cannot_be_saved_is_a_problem_while_that_lasts() {
    let mut host = Host::new("", "");
    host.run(5).await;
    fs::create_dir(host.path("positions.yaml.agent.new")).unwrap();
    host.write("a.log", 0..5);
    host.run(120).await;
    assert!(host.last_report().problems[0].contains("cannot save its state"));

    fs::remove_dir(host.path("positions.yaml.agent.new")).unwrap();
    host.run(90).await;
    assert_eq!(host.last_report().problems, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_agent_does_not_write_its_positions_unless_they_are_deleted() {
    let mut host = Host::new("", "");
    host.add_journal_in("run/journal");
    journal::write(host.dir.path(), "run/journal/system.journal", &recent(1, 1..=3));
    host.write("a.log", 0..5);
    host.run(30).await;

    // A second name keeps the inode from being reused.
    fs::hard_link(host.path("positions.yaml.agent"), host.path("earlier")).unwrap();
    host.run(400).await;
    assert_eq!(fs::metadata(host.path("earlier")).unwrap().nlink(), 2);

    fs::remove_file(host.path("positions.yaml.agent")).unwrap();
    host.run(15).await;
    assert_eq!(fs::read(host.path("positions.yaml.agent")).unwrap(), fs::read(host.path("earlier")).unwrap());
}

#[tokio::test(start_paused = true)]
async fn unsent_entries_that_a_reboot_erases_are_saved_or_counted() {
    for (directory, is_erased, expected_lost) in
        [("run/journal", true, false), ("tmpfs", true, true), ("disk", false, false)]
    {
        let mut host = Host::new("batchsize: 4", "");
        host.add_journal_in(directory);
        for (number, places) in recent(1, 1..=150).chunks(10).enumerate() {
            journal::write(host.dir.path(), &format!("{directory}/{number}.journal"), places);
            host.run(2).await;
            host.state().is_down = true;
        }
        host.stop().await;

        if is_erased {
            fs::remove_dir_all(host.path(directory)).unwrap();
            fs::create_dir(host.path(directory)).unwrap();
        }
        journal::write(host.dir.path(), &format!("{directory}/system.journal"), &recent(2, [200]));
        host.state().is_down = false;
        host.run(35).await;

        let (stored, lost) = (host.texts().len(), host.losses().values().sum::<u64>() as usize);
        assert_eq!(lost > 0, expected_lost, "{directory}");
        assert_eq!(stored + lost, 151, "{directory}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_checkpoint_knows_a_finished_file_for_as_long_as_it_tracks_it() {
    let mut host = Host::new("", "");
    host.write("a.log", 0..5);
    host.run(10).await;
    fs::write(host.path("a.log"), "").unwrap();
    host.write("a.log", 5..7);
    host.run(10).await;

    host.restart().await;
    host.run(100).await;
    host.has_stored("a.log", 0..7);
    assert_eq!(host.losses(), Counts::new());
    assert!(!fs::read_to_string(host.path("positions.yaml.agent")).unwrap().contains("finished"));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_sends_the_lines_that_were_written_just_before_it() {
    for job in ["", "pipeline_stages: [{multiline: {firstline: '^1', max_wait_time: 1s}}]"] {
        let mut host = Host::new("", job);
        host.write("a.log", 0..2);
        host.run(5).await;

        host.write("a.log", 2..4);
        host.write("new.log", 0..1);
        host.append("a.log", "unfinished");
        host.stop().await;
        host.has_stored("a.log", 0..4);
        host.has_stored("new.log", 0..1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_in_an_outage_saves_the_files_that_are_in_memory_and_no_others() {
    let on_disk = || TempDir::new_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();

    for (logs, is_in_memory) in [(TempDir::new_in("/dev/shm").unwrap(), true), (on_disk(), false)] {
        let mut host = Host { dir: on_disk(), ..Host::new("", "") };
        let log = logs.path().join("b.log").display().to_string();
        host.configure("", "app", "");
        host.add_job("other", &format!("static_configs: [{{labels: {{job: other, __path__: '{log}'}}}}]"));
        host.state().is_down = true;
        for round in 0..20 {
            host.run(2).await;
            host.write(&log, round..round + 1);
        }
        host.append(&log, "0 20 unfinished");
        host.stop().await;

        fs::remove_file(&log).unwrap();
        host.state().is_down = false;
        host.run(40).await;
        assert_eq!((host.texts().len() == 21, host.losses().is_empty()), (is_in_memory, is_in_memory));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_problem_is_reported_although_older_ones_would_fill_the_report() {
    let mut host = Host::new("", "");
    let break_log = |host: &Host, name: &str| std::os::unix::fs::symlink(name, host.path(name)).unwrap();
    (0..10).for_each(|number| break_log(&host, &format!("{number}.log")));
    host.run(40).await;

    break_log(&host, "z.log");
    host.run(40).await;
    assert!(host.last_report().problems[0].contains("z.log"), "{:?}", host.last_report());
}

#[tokio::test(start_paused = true)]
async fn history_beyond_the_retention_is_skipped_but_a_wrong_clock_loses_nothing() {
    let old = (START - 90 * 24 * HOUR) / SECOND;
    for ahead in [0, -9600 * HOUR] {
        let mut host = Host::new("batchsize: 60000", OWN_TIME);
        let history = format!("{} 0 {:200}\n", old + ahead / SECOND, "history");
        host.state().ahead = ahead;
        host.state().is_down = true;
        host.append("a.log", &history.repeat(5000));
        host.append("a.log", &format!("{} 0 recent\n", (START + ahead - 48 * HOUR) / SECOND));
        ["b.log", "c.log", "d.log", "e.log"].into_iter().for_each(|file| host.append(file, &history));
        host.run(5).await;
        host.append("a.log", &format!("{old} 1 from a device with a wrong clock\n"));
        host.stop().await;

        host.state().is_down = false;
        host.run(20).await;
        host.append("new.log", &format!("{old} 2 from another device\n"));
        host.run(20).await;

        host.has_stored(".log", 0..3);
        assert_eq!((host.skipped("before_retention"), host.losses()), (5004.0, Counts::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_read_of_a_journal_skips_entries_beyond_the_retention() {
    let mut host = Host::new("", "");
    let mut places = recent(1, 1..=3);
    for place in [0, 2] {
        places[place].realtime -= (90 * 24 * HOUR / 1000) as u64;
    }

    host.add_journal_in("journal");
    for count in [2, 3] {
        journal::write(host.dir.path(), "journal/system.journal", &places[..count]);
        host.run(5).await;
    }
    assert_eq!(host.texts(), ["2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn only_growing_text_files_that_no_job_reads_are_a_problem() {
    let mut host = Host::new("", "");
    let logs = host.path("logs");
    let job = |labels: String| format!("static_configs: [{{labels: {{job: a, {labels}}}}}]");
    fs::create_dir_all(host.path("logs/shop")).unwrap();
    host.add_job(
        "varlogs",
        &job(format!("__path__: '{logs}/{{**/*.log,secure}}', __path_exclude__: '{logs}/debug'")),
    );
    host.add_job("other", &job(format!("__path__: '{logs}/other'")));

    host.append("logs/still", "text\n");
    for _ in 0..3 {
        for file in ["shop/orders", "shop/a.log", "shop/a.log.1", "debug", "debug.1", "other"] {
            host.append(&format!("logs/{file}"), "text\n");
        }
        host.append("logs/wtmp", "\x07\0\0\0\n\0\0pts/0\0\0\0root\0\0\0");
        host.run(12).await;
    }
    let problems = host.last_report().problems;
    assert!(
        problems.len() == 1 && problems[0].ends_with(&format!("drop-in: {logs}/shop/orders")),
        "{problems:?}"
    );
    assert!(problems[0].starts_with(UNCOLLECTED_PREFIX));

    host.add_job("orders", &job(format!("__path__: '{logs}/shop/orders'")));
    host.reload().await.unwrap();
    host.run(60).await;
    assert_eq!(host.last_report().problems, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_syslog_line_is_skipped_only_if_the_journal_sends_it() {
    let name = host_name();
    let local =
        jiff::tz::TimeZone::system().to_datetime(jiff::Timestamp::from_second(START / SECOND).unwrap());
    let copies = format!(
        "2023-11-14T23:13:20.1+01:00 {name} app[7]: 1\n{} {name} kernel: [ 1.5] 2#012\n",
        local.strftime("%b %e %T")
    );
    let others = format!(
        "2023-11-14T22:13:20Z switch app: 1\n2023-11-14T22:13:20Z {name} app: 3\n2023-11-14T22:03:20Z {name} app: 1\n"
    );

    for (has_journal, expected) in [(true, others.clone()), (false, format!("{copies}{others}"))] {
        let mut host = Host::new("", "");
        let labels =
            format!("job: syslog, __path__: {}, __skip_journal_copies__: 'true'", host.path("syslog"));
        host.add_job("syslog", &format!("static_configs: [{{labels: {{{labels}}}}}]"));
        if has_journal {
            host.add_journal_in("journal");
            journal::write(host.dir.path(), "journal/system.journal", &recent(1, 1..=2));
        }
        host.append("syslog", &format!("{copies}{others}"));
        host.run(5).await;

        let sent: Vec<String> = host.texts().into_iter().filter(|text| text.len() > 1).collect();
        assert_eq!(sent, expected.lines().collect::<Vec<_>>());
    }
}
