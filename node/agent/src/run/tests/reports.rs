//! Tests health reports, and how the agent follows the budget and the responses of a node.

use std::fs;

use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::host_protocol::Report;

use super::{HOUR, Host, OWN_TIME, START, journal};

impl Host {
    pub(super) fn last_report(&self) -> Report {
        self.state().reports.last().unwrap().clone()
    }

    /// Writes 2 MB of lines whose text is three hours old.
    fn write_backlog(&self) {
        let time = jiff::Timestamp::from_second((START - 3 * HOUR) / SECOND).unwrap();

        self.append(
            "a.log",
            &(0..10_000).map(|number| format!("{time} {number:<178}\n")).collect::<String>(),
        );
    }

    fn add_journal(&self, settings: &str) {
        let source = format!("{{path: {}, labels: {{job: a}}, {settings}}}", self.path(""));

        fs::create_dir_all(self.path("agent.yml.d")).unwrap();
        fs::write(
            self.path("agent.yml.d/a.yml"),
            format!("scrape_configs: [{{job_name: a, journal: {source}}}]"),
        )
        .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_agent_reports_from_its_start_to_its_shutdown_whatever_its_clock_does() {
    let mut host = Host::new("external_labels: {host: web-1}", "");
    host.run(10).await;
    host.state().ahead = -HOUR;
    host.run(60).await;
    host.stop().await;

    let Report { version, process, config, .. } = host.last_report();
    let idle = Report { name: "web-1".into(), version, process, config, ..Report::default() };
    let report = |(time, is_stopping): (i64, bool)| Report {
        time: Some(START / SECOND + time),
        is_stopping,
        ..idle.clone()
    };
    assert_eq!(host.state().reports, [(0, false), (-3570, false), (-3540, false), (-3530, true)].map(report));
}

#[tokio::test(start_paused = true)]
async fn old_lines_without_a_timestamp_stage_are_a_lag_unless_the_agent_is_catching_up() {
    for (budget, lag) in [(1000, 10_800..10_900), (20_000, 1..200)] {
        let mut host = Host::new("", "");
        host.state().response.budget = budget;
        host.write_backlog();
        host.run(31).await;

        let report = host.last_report();
        let unsent = 2_000_000 - 200 * host.state().stored.len() as u64;
        assert!(lag.contains(&report.lag_seconds), "{report:?}");
        assert!(report.unread_bytes.abs_diff(unsent) < 300_000, "{unsent} {report:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_agent_is_healthy_before_and_after_an_outage_of_the_server() {
    let mut host = Host::new("", "");
    let text =
        fs::read_to_string(host.path("agent.yml")).unwrap().replace("max_period: 2s", "min_period: 1h");
    fs::write(host.path("agent.yml"), text).unwrap();

    for second in 0..600 {
        host.state().is_down = (100..500).contains(&second);
        host.write("a.log", second..second + 1);
        host.run(1).await;
    }
    host.run(5).await;

    host.has_stored("a.log", 0..600);
    for report in &host.state().reports {
        assert!(report.lag_seconds < 5 && report.problems.is_empty(), "{report:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn problems_are_reported_while_they_last_and_are_no_losses() {
    let mut host = Host::new("", "");
    host.state().rule = Some(|_, _| Some((507, "the disk is full")));
    host.write("a.log", 0..5);
    host.add_journal("");
    std::os::unix::fs::symlink("loop.log", host.path("loop.log")).unwrap();
    host.run(1).await;
    host.configure("", "app", "encoding: none");
    host.reload().await.unwrap_err();
    host.run(400).await;

    let report = host.last_report();
    assert!(report.lag_seconds > 300 && report.losses.is_empty(), "{report:?}");
    for part in ["the disk is full", "unknown encoding", "loop.log", "no journal files"] {
        assert_eq!(
            report.problems.iter().filter(|problem| problem.contains(part)).count(),
            1,
            "{part}: {report:?}"
        );
    }

    host.state().rule = Some(|_, _| Some((400, "max entry size")));
    fs::remove_file(host.path("loop.log")).unwrap();
    journal::write(host.dir.path(), "a.journal", &journal::sequence(1, [1]));
    host.configure("", "app", "");
    host.reload().await.unwrap();
    host.run(60).await;

    let Report { problems, lag_seconds, losses, .. } = host.last_report();
    assert_eq!((problems, lag_seconds, losses), (vec![], 0, [("rejected_by_store".into(), 5)].into()));
}

#[tokio::test(start_paused = true)]
async fn floods_share_the_whole_budget_and_neither_lose_lines_nor_delay_a_quiet_file() {
    for floods in [&["a.log"][..], &["a.log", "b.log", "c.log"]] {
        let mut host = Host::new("drop_rate_limited_batches: true", "");
        host.state().response.budget = 5000;
        floods.iter().for_each(|file| host.write(file, 0..5000));

        for number in 0..60 {
            host.write("quiet.log", number..number + 1);
            host.run(2).await;
            host.has_stored("quiet.log", 0..number + 1);
        }

        let bytes = |file: &str| -> usize {
            host.state()
                .stored
                .iter()
                .filter(|line| line.stream.contains(file))
                .map(|line| line.text.len())
                .sum()
        };
        assert!((540_000..660_000).contains(&bytes("")), "{}", bytes(""));
        assert!(floods.iter().all(|file| bytes(file) > 30_000));
        assert!(host.state().reports.iter().all(|report| report.problems.is_empty()));

        host.state().response.budget = 0;
        host.run(20).await;
        floods.iter().for_each(|file| host.has_stored(file, 0..5000));
    }
}

#[tokio::test(start_paused = true)]
async fn equal_lines_of_two_clones_are_both_stored() {
    let job = OWN_TIME.replacen('[', "[{labeldrop: [filename]}, ", 1);
    let mut original = Host::new("", &job);
    let mut clone = Host { world: original.world.clone(), ..Host::new("", &job) };
    original.state().response.is_cloned = true;

    for host in [&mut original, &mut clone] {
        host.run(1).await;
        host.append("a.log", "1700000000 the same line\n");
        host.run(5).await;
    }
    assert_eq!(original.state().stored.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_journal_with_always_resume_delivers_entries_beyond_its_max_age() {
    for (settings, expected) in [("", 1), ("always_resume: true", 2)] {
        let mut host = Host::new("", "");
        for (settings, last) in [("max_age: 999999h", 1), (settings, 2)] {
            journal::write(host.dir.path(), "a.journal", &journal::sequence(1, 1..=last));
            host.add_journal(settings);
            host.run(5).await;
            host.stop().await;
        }

        assert_eq!(host.state().stored.len(), expected);
    }
}
