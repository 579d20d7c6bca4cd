//! Tests of which problems of a host raise alerts, and of their acknowledgement.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{HOUR, NONE, Server};

/// The beginning of the note as an agent of release 0.6.0 writes it.
const UNCOLLECTED: &str =
    "no job reads these growing files; add a job for them, or list them in `__path_exclude__`";

impl Server {
    /// Repeats a report for half a minute, which is longer than an alert outlasts its problem.
    async fn keep_reporting(&mut self, credential: &str, report: Value) {
        for seconds in [5, 25] {
            assert!(matches!(self.report(credential, report.clone()).await, 200 | 204));
            self.pass(seconds).await;
        }
    }

    async fn fail_for(&mut self, credential: &str, files: &[&str]) {
        let problems = Vec::from_iter(
            files
                .iter()
                .map(|file| format!("failed to read {file}: error {}", self.bed.node.env.clock.now())),
        );

        self.keep_reporting(credential, json!({"problems": problems})).await;
    }

    /// The label `problem` of each alert, or `-`.
    async fn problem_labels(&self) -> Vec<String> {
        let alerts = self.admin("GET /alertmanager/api/v2/alerts", Value::Null).await;
        let label = |alert: &Value| alert["labels"]["problem"].as_str().unwrap_or("-").to_owned();

        let mut labels = Vec::from_iter(alerts.as_array().unwrap().iter().map(label));
        labels.sort();
        labels
    }
}

#[tokio::test]
async fn a_file_that_no_job_reads_is_a_note_until_it_is_acknowledged() {
    let mut server = Server::new().await;
    let web = server.join("web").await;
    let note = |files: &str| json!({"problems": [format!("{UNCOLLECTED}: {files}")]});
    server.push(&web, json!({"team": "x"}), "a").await;

    server.keep_reporting(&web, note("/var/log/access.2027-01-04.txt")).await;
    assert_eq!(server.list("admin").await, ["web healthy uncollected_files"]);
    assert_eq!(server.alerts("admin").await, NONE);
    assert_eq!(server.list("team").await, ["web healthy uncollected_files"]);
    assert!(!server.call("team", "GET /hosts", Value::Null).await.1.to_string().contains("/var/log"));

    server.admin("POST /host/acknowledgements", json!({"names": ["web"]})).await;
    let mut server = server.restart_after(0).await;
    server.keep_reporting(&web, json!({})).await;
    server.keep_reporting(&web, note("/var/log/access.2027-01-05.txt")).await;
    assert_eq!(server.list("admin").await, ["web healthy"]);

    let mut report = note("/var/log/access.2027-01-05.txt, /var/log/orders");
    report["problems"].as_array_mut().unwrap().push("failed to read /var/log/secure: denied".into());
    server.keep_reporting(&web, report).await;
    assert_eq!(server.list("admin").await, ["web degraded failing uncollected_files"]);
    assert_eq!(server.alerts("admin").await, ["HostFailing web"]);
}

#[tokio::test]
async fn an_acknowledgement_ends_only_the_past_losses_of_the_named_host() {
    let mut server = Server::new().await;
    let [web, db] = [server.join("web").await, server.join("db").await];
    let lost = |count: u64| json!({"losses": {"file_gone": count}, "problems": ["failed to read a: denied"]});
    server.report(&db, json!({"losses": {"file_gone": 1}})).await;
    server.keep_reporting(&web, lost(1)).await;

    server.admin("POST /host/acknowledgements", json!({"names": ["web"]})).await;
    server.keep_reporting(&web, lost(1)).await;
    assert_eq!(server.alerts("admin").await, ["HostFailing web", "HostLosingLines db"]);

    let mut server = server.restart_after(0).await;
    assert_eq!(server.list("admin").await, ["db degraded losing_lines", "web degraded failing"]);
    server.pass(35).await;
    server.report(&db, json!({})).await;
    server.keep_reporting(&web, lost(2)).await;
    assert_eq!(
        server.alerts("admin").await,
        ["HostFailing web", "HostLosingLines db", "HostLosingLines web"]
    );

    server.admin("POST /host/acknowledgements", json!({})).await;
    assert_eq!(server.list("admin").await, ["web degraded failing", "db healthy"]);
}

#[tokio::test]
async fn an_agent_learns_whether_all_its_losses_are_acknowledged() {
    let server = Server::new().await;
    let web = server.join("web").await;
    let is_acknowledged = async |count: u64| {
        let (_, response) =
            server.call(&web, "POST /host/report", json!({"losses": {"file_gone": count}})).await;
        response["is_loss_acknowledged"] == true
    };

    assert!(!is_acknowledged(1).await);
    server.admin("POST /host/acknowledgements", json!({})).await;
    assert_eq!([is_acknowledged(1).await, is_acknowledged(2).await], [true, false]);
}

#[tokio::test]
async fn a_problem_that_begins_while_the_alert_fires_gets_its_own_until_it_ends() {
    let mut server = Server::new().await;
    let web = server.join("web").await;

    for (files, expected) in [
        (&["a.log", "b.log"][..], &["-"][..]),
        (&["b.log", "a.log"], &["-"]),
        (&["a", "a.log", "b.log"], &["-", "failed to read a"]),
        (&["a"], &["-", "failed to read a"]),
        (&["c"], &["-", "failed to read c"]),
        (&[], &[]),
    ] {
        server.fail_for(&web, files).await;
        assert_eq!(server.problem_labels().await, expected, "{files:?}");
        assert!(server.alerts("admin").await.iter().all(|alert| alert == "HostFailing web"));
    }
}

#[tokio::test]
async fn changing_problems_raise_few_alerts_and_one_that_lasts_is_announced_in_the_end() {
    let mut server = Server::new().await;
    let web = server.join("web").await;
    let mut announced = BTreeSet::new();

    for number in 0..25 {
        server.fail_for(&web, &[&format!("{number}.log")]).await;
        announced.extend(server.problem_labels().await);
    }
    assert_eq!(announced.len(), 6, "{announced:?}");

    for _ in 0..15 {
        server.fail_for(&web, &["24.log"]).await;
    }
    assert_eq!(server.problem_labels().await, ["-", "failed to read 24.log"]);
}

#[tokio::test]
async fn a_repeated_loss_is_one_alert_and_another_reason_is_announced() {
    let mut server = Server::new().await;
    let web = server.join("web").await;
    server.admin("POST /hosts/web/settings", json!({"silent_after_seconds": 24 * HOUR})).await;
    let mut announced = BTreeSet::new();

    for (pause, process, losses, expected) in [
        (0, 1, json!({"file_gone": 1}), 1),
        (0, 1, json!({"file_gone": 2}), 1),
        (5 * HOUR, 1, json!({"file_gone": 3}), 1),
        (0, 2, json!({"file_gone": 1}), 1),
        (0, 3, json!({"journal_gap": 9}), 2),
        (5 * HOUR, 3, json!({"file_gone": 4, "journal_gap": 9}), 2),
    ] {
        server.pass(pause).await;
        server.keep_reporting(&web, json!({"process": process, "losses": losses})).await;
        announced.extend(server.problem_labels().await);
        assert_eq!(announced.len(), expected, "{losses}: {announced:?}");
    }
}

#[tokio::test]
async fn the_losses_of_restarted_agents_add_up_until_they_are_acknowledged() {
    let server = Server::new().await;
    let web = server.join("web").await;
    let description = async |process: u32, losses: Value| {
        server.report(&web, json!({"process": process, "losses": losses})).await;
        server.admin("GET /hosts", Value::Null).await.to_string()
    };

    assert!(description(1, json!({"file_gone": 2})).await.contains("(file_gone: 2)"));
    assert!(description(2, json!({})).await.contains("(file_gone: 2)"));
    for (process, count, earlier) in [(2, 1, 2), (2, 3, 2), (3, 1, 5)] {
        let expected = format!("(file_gone: {count}; before a restart of the agent, file_gone: {earlier})");
        let found = description(process, json!({"file_gone": count})).await;
        assert!(found.contains(&expected), "{found}");
    }

    server.admin("POST /host/acknowledgements", json!({})).await;
    assert!(!description(4, json!({})).await.contains("file_gone"));
    assert!(description(4, json!({"file_gone": 1})).await.contains("(file_gone: 1)"));
}

#[tokio::test]
async fn altered_lines_are_a_note_until_their_source_is_acknowledged() {
    let mut server = Server::new().await;
    let web = server.join("web").await;
    let altered = |files: &[&str]| {
        let texts = Vec::from_iter(files.iter().map(|file| format!("{file}: replaced invalid bytes")));
        json!({"alterations": texts})
    };
    server.push(&web, json!({"team": "x"}), "a").await;

    server.keep_reporting(&web, altered(&["/var/log/till.log"])).await;
    assert_eq!(server.list("admin").await, ["web healthy altered_lines"]);
    assert_eq!(server.alerts("admin").await, NONE);
    assert!(!server.call("team", "GET /hosts", Value::Null).await.1.to_string().contains("/var/log"));

    server.admin("POST /host/acknowledgements", json!({})).await;
    assert_eq!(server.list("admin").await, ["web healthy"]);

    server.keep_reporting(&web, altered(&["/var/log/till.log", "/var/log/scale.log"])).await;
    let listed = server.admin("GET /hosts", Value::Null).await.to_string();
    assert!(listed.contains("scale.log") && !listed.contains("till.log"), "{listed}");
}
