//! Tests what the default job makes of the journal's entries.

use std::fs;

use super::losses::recent;
use super::{Host, journal};
use crate::defaults::jobs::{DefaultJobs, Sources};

const SHOP: &str = "_PID=900|PRIORITY=6|CONTAINER_ID_FULL=5f1c|CONTAINER_NAME=shop|SYSLOG_IDENTIFIER=shop";
const PIECE: &str = "_PID=900|PRIORITY=6|CONTAINER_ID_FULL=5f1c|CONTAINER_NAME=shop|SYSLOG_IDENTIFIER=shop|\
    CONTAINER_PARTIAL_MESSAGE=true";

impl Host {
    fn with_default_journal_job() -> Host {
        let host = Host::new("", "");
        let jobs = DefaultJobs::of(Sources { has_journal: true, has_docker: false }, host.dir.path()).text;
        let job = jobs.split("- job_name: varlogs").next().unwrap();

        for directory in ["agent.yml.d", "journal"] {
            fs::create_dir(host.path(directory)).unwrap();
        }
        host.append(
            "agent.yml.d/a.yml",
            &job.replace("{max_age", &format!("{{path: {}, max_age", host.path("journal"))),
        );
        host
    }

    /// Adds a file with entries, each of which has its fields and its message. `first` is the number of the first.
    fn log(&self, first: u64, entries: &[(&str, &[u8])]) {
        let places = recent(1, 1..first + entries.len() as u64);
        let (file, _) = journal::journal_of(&places[first as usize - 1..], |place| {
            let (fields, message) = entries[(place.number - first) as usize];
            fields.split('|').map(Vec::from).chain([[b"MESSAGE=", message].concat()]).collect()
        });

        fs::write(self.path(&format!("journal/{first}.journal")), file).unwrap();
    }

    fn texts_by_time(&self) -> Vec<String> {
        self.state().seen.iter().map(|line| line.text.clone()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn the_pieces_of_a_line_are_joined_across_reads_and_inside_a_character() {
    let mut host = Host::with_default_journal_job();
    host.log(1, &[(PIECE, b"K\xC3"), ("_PID=7|_COMM=cron", b"other")]);
    host.run(2).await;
    host.log(3, &[(SHOP, b"\xBChlung\n"), (PIECE, b"no line break")]);
    host.run(40).await;

    assert_eq!(host.texts_by_time(), ["K\u{fc}hlung", "other", "no line break"]);
    assert_eq!(host.last_report().alterations, [""; 0]);

    host.log(5, &[(SHOP, b"K\xFChlung\n")]);
    host.run(40).await;
    assert_eq!(host.texts_by_time()[3], "K\u{fffd}hlung");
    assert_eq!(
        host.metric(
            "grapevine_input_losses_total",
            &[("effect", "altered"), ("reason", "journal_invalid_utf8")]
        ),
        1.0
    );
}

#[tokio::test(start_paused = true)]
async fn a_restart_or_a_reload_between_two_pieces_loses_and_repeats_nothing() {
    for (is_reload, is_down) in [(false, false), (false, true), (true, false)] {
        let mut host = Host::with_default_journal_job();
        host.state().is_down = is_down;
        host.log(1, &[(PIECE, b"begin")]);
        host.run(2).await;

        if is_reload {
            host.append("agent.yml.d/a.yml", "  - labeldrop: [other]\n");
            host.reload().await.unwrap();
        } else {
            host.stop().await;
        }
        host.state().is_down = false;
        host.log(2, &[(SHOP, b" and end\n")]);
        host.run(30).await;

        assert_eq!(host.texts_by_time().concat(), "begin and end", "{is_reload} {is_down}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_lines_of_a_unit_keep_their_tags_and_are_joined_by_process() {
    let mut host = Host::with_default_journal_job();
    let dump = "_SYSTEMD_UNIT=cron.service|SYSLOG_IDENTIFIER=dbdump|_PID=700";
    host.log(
        1,
        &[
            (dump, b"ERROR dump failed"),
            ("_SYSTEMD_UNIT=cron.service|SYSLOG_IDENTIFIER=CRON|_PID=800", b"renewed 3 certificates"),
            (dump, b"  no space left"),
            ("_SYSTEMD_UNIT=sshd@3-4711-0.service|SYSLOG_IDENTIFIER=sshd|_PID=900", b"closed"),
        ],
    );
    host.run(10).await;

    let lines: Vec<String> = host
        .state()
        .seen
        .iter()
        .map(|line| format!("{} {:?} {}", line.stream, line.metadata, line.text))
        .collect();
    assert_eq!(
        lines,
        [
            "{job=\"journal\", unit=\"cron.service\"} [\"dbdump\"] ERROR dump failed\n  no space left",
            r#"{job="journal", unit="cron.service"} [] renewed 3 certificates"#,
            r#"{job="journal", unit="sshd@.service"} ["sshd@3-4711-0.service"] closed"#,
        ]
    );
}
