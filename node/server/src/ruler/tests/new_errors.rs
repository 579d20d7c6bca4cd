//! The checks for new and surging errors, on a whole node.

use serde_json::json;

use super::{MINUTE, NOW, Site};
use crate::ruler::new_errors::ErrorChecks;
use crate::testbed::SECOND;

/// How long after the lines of its minute a check runs. A batch waits while its errors are younger.
const CHECK_DELAY: i64 = 20 * SECOND;

impl Site {
    /// A site with services that have logged one error for more than a week.
    pub(super) async fn with_history(services: &[&str]) -> Self {
        let site = Site::over(
            tempfile::tempdir().unwrap(),
            &[("limits.reject_old_samples", "false"), ("rules.summary_time", "off")],
            None,
        )
        .await;
        for service in services {
            site.error(service, -9 * 24 * 60, "the usual one").await;
        }
        site
    }

    pub(super) async fn error(&self, service: &str, minute: i64, text: &str) {
        let labels = [("service_name", service), ("host", "h")];
        self.bed.push(&[(&labels, NOW + minute * MINUTE, format!("ERROR {text}"), Vec::new())]).await;
    }

    /// Checks for new errors in each of these minutes, starting with a sweep. Returns the titles of the notifications.
    pub(super) async fn check_errors(
        &self,
        minutes: impl IntoIterator<Item = i64>,
        is_enabled: bool,
    ) -> Vec<String> {
        let mut checks = ErrorChecks::default();
        for minute in minutes {
            self.bed.set_clock(NOW + minute * MINUTE + CHECK_DELAY);
            self.bed
                .node
                .ruler
                .check_new_errors(&mut checks, &self.bed.node.ingester, &|_, _| None, is_enabled)
                .await;
            self.send_notifications().await;
        }

        let bodies = std::mem::take(&mut *self.posts.bodies.lock().unwrap());
        bodies.iter().map(|body| body["title"].as_str().unwrap().to_owned()).collect()
    }
}

#[tokio::test]
async fn a_new_error_is_announced_once_across_restarts_and_late_lines_and_is_never_resolved() {
    let site = Site::with_history(&["shop", "db"]).await;
    site.error("shop", 0, "the usual one").await;
    site.error("shop", 0, "the disk is full").await;
    site.bed
        .push(&[(&[("service_name", "young")], NOW, "ERROR still being learned".into(), Vec::new())])
        .await;
    assert_eq!(site.check_errors([0], false).await, [""; 0]);

    let titles = site.check_errors([1, 2], true).await;
    assert_eq!(titles, ["h shop: the disk is full"]);

    let site = site.restart().await;
    site.error("db", -180, "from a backlog").await;
    let titles = site.check_errors((3..100).step_by(4).chain([300, 1500]), true).await;
    assert_eq!(titles, ["h db: from a backlog"]);

    let history = site.bed.get("/alerts/history", &[("since", "48h")]).await;
    let ended = history["data"]["alerts"].as_array().unwrap().iter();
    let ended =
        ended.map(|alert| (alert["state"].as_str().unwrap(), alert["lines"][0]["line"].as_str().unwrap()));
    assert_eq!(
        Vec::from_iter(ended),
        [("resolved", "ERROR from a backlog"), ("resolved", "ERROR the disk is full")]
    );
}

#[tokio::test]
async fn a_check_finds_a_new_error_beside_known_ones_and_one_that_is_minutes_late() {
    let site = Site::with_history(&["shop (eu)", "db"]).await;
    let mut checks = ErrorChecks::default();

    for minute in 0..12 {
        site.bed.set_clock(NOW + minute * MINUTE + CHECK_DELAY);
        site.error("shop (eu)", minute, "the usual one").await;
        match minute {
            3 => site.error("shop (eu)", 3, "the disk is full").await,
            7 => site.error("db", 2, "from a backlog").await,
            _ => {}
        }

        site.bed.node.ruler.check_new_errors(&mut checks, &site.bed.node.ingester, &|_, _| None, true).await;
        site.send_notifications().await;
        assert_eq!(
            site.posts.notified().len(),
            usize::from(minute >= 3) + usize::from(minute >= 8),
            "{minute}"
        );
    }
}

#[tokio::test]
async fn a_noisy_service_interrupts_once_and_a_muted_one_never() {
    let site = Site::with_history(&["form", "muted", "db"]).await;
    let matchers = [("alertname", "NewError"), ("service", "muted")]
        .map(|(name, value)| json!({"name": name, "value": value, "isRegex": false}));
    let [start, end] = [NOW, NOW + 9000 * MINUTE].map(grapevine_ruler::rfc3339);
    let silence = json!({"matchers": matchers, "startsAt": start, "endsAt": end});
    site.bed.call("POST", "/alertmanager/api/v2/silences", Some(silence)).await;

    let mut titles: Vec<String> = Vec::new();
    for (nth, word) in "ant bee cat dog eel fox gnu hen ibis jay koi lynx".split(' ').enumerate() {
        let minute = 3 * nth as i64;
        site.bed.set_clock(NOW + minute * MINUTE);
        for service in ["form", "muted"] {
            site.error(service, minute, &format!("{word} ").repeat(nth + 1)).await;
        }
        titles.extend(site.check_errors([minute], true).await);
    }
    site.error("db", 34, "the disk is full").await;
    for minute in [35, 600, 1439, 1440, 1450, 3000] {
        titles.extend(site.check_errors([minute], true).await);
    }

    assert_eq!(titles, ["h form: ant", "h db: the disk is full"]);
}

#[tokio::test]
async fn a_crash_does_not_wait_behind_lesser_errors_and_a_failed_unit_comes_with_its_last_lines() {
    let site = Site::with_history(&["other"]).await;
    let journal = async |unit: &str, second: i64, line: &str| {
        let labels = [("host", "h"), ("job", "journal"), ("unit", unit)];
        site.bed.push(&[(&labels, NOW + second * SECOND, line.to_owned(), Vec::new())]).await;
    };
    let mut checks = ErrorChecks::default();

    for (minute, text) in (0..).zip(["a", "b b", "c c c", "d d d d", "e e e e e", ""]) {
        site.bed.set_clock(NOW + minute * MINUTE + CHECK_DELAY);
        if text.is_empty() {
            journal("backup.service", 60 * minute, "cp: cannot stat '/srv/7'").await;
            journal("cron.service", 60 * minute + 1, "unrelated").await;
            journal("systemd", 60 * minute + 2, "backup.service: Failed with result 'exit-code'.").await;
        } else {
            journal("backup.service", 60 * minute, &format!("ERROR {text}")).await;
        }

        site.bed.node.ruler.check_new_errors(&mut checks, &site.bed.node.ingester, &|_, _| None, true).await;
        site.send_notifications().await;
    }

    let bodies = site.posts.bodies.lock().unwrap();
    let [title, text] = ["title", "text"].map(|name| bodies[1][name].as_str().unwrap());
    assert_eq!(
        (bodies.len(), title),
        (
            2,
            "h backup: backup.service: Failed with result 'exit-code'. Its last line: cp: cannot stat '/srv/7'"
        )
    );
    assert!(text.contains("ERROR d d d d") && !text.contains("unrelated"), "{text}");
}

#[tokio::test]
async fn a_known_error_that_surges_is_announced_once_and_the_errors_of_strangers_never() {
    let site = Site::with_history(&["shop", "gate"]).await;
    let mut checks = ErrorChecks::default();

    for minute in 0..30 {
        site.bed.set_clock(NOW + minute * MINUTE + CHECK_DELAY);
        for (service, text) in
            [("shop", "ERROR the usual one"), ("gate", "error: kex_exchange_identification: read")]
        {
            let labels = [("service_name", service), ("host", "h")];
            let line = |second: i64| {
                (&labels[..], NOW + minute * MINUTE + second * SECOND, text.to_owned(), Vec::new())
            };
            site.bed.push(&[0, 1, 2, 3, 4].map(line)).await;
        }

        site.bed.node.ruler.check_new_errors(&mut checks, &site.bed.node.ingester, &|_, _| None, true).await;
        site.send_notifications().await;
        assert_eq!(site.posts.notified().len(), usize::from(minute >= 4), "{minute}");
    }

    let bodies = site.posts.bodies.lock().unwrap();
    assert_eq!(
        bodies[0]["alerts"][0]["annotations"]["description"],
        "Errors surge: 25 in an hour, usually at most 0."
    );
}

#[tokio::test]
async fn an_error_with_an_incomplete_history_waits_and_is_then_called_possibly_new() {
    let site = Site::with_history(&["shop"]).await;
    site.error("shop", -3 * 24 * 60, "the disk is full").await;
    site.bed.flush().await;
    site.bed.lose_packs();
    site.error("shop", 0, "the disk is full").await;

    assert_eq!(site.check_errors(0..5, true).await, [""; 0]);
    let titles = site.check_errors(5..30, true).await;
    assert_eq!(titles, ["h shop: the disk is full"]);
    let history = site.bed.get("/alerts/history", &[("since", "48h")]).await;
    assert!(history.to_string().contains("It may not be new"), "{history}");
}

#[tokio::test]
async fn a_severe_error_does_not_wait_for_a_complete_history() {
    let site = Site::with_history(&["shop"]).await;
    site.error("shop", -3 * 24 * 60, "the usual one").await;
    site.bed.flush().await;
    site.bed.lose_packs();
    site.bed
        .push(&[(&[("service_name", "shop"), ("host", "h")], NOW, "FATAL no disk".into(), Vec::new())])
        .await;

    assert_eq!(site.check_errors(0..1, true).await, ["h shop: no disk"]);
}

#[tokio::test]
async fn too_many_attempts_to_log_in_are_announced_only_from_the_own_network() {
    for (address, expected) in [("203.0.113.7", 0), ("10.0.0.7", 1)] {
        let site = Site::with_history(&["ssh"]).await;
        let line = format!(
            "sshd[7]: error: maximum authentication attempts exceeded for root from {address} port 41 ssh2"
        );
        site.bed.push(&[(&[("service_name", "ssh"), ("host", "h")], NOW, line, Vec::new())]).await;

        assert_eq!(site.check_errors(0..2, true).await.len(), expected, "{address}");
    }
}

#[tokio::test]
async fn a_user_of_one_service_sees_only_its_alerts() {
    let site = Site::with_history(&["shop", "db"]).await;
    site.error("shop", 0, "the disk is full").await;
    site.error("db", 0, "the table is locked").await;
    let policy = [("X-Prom-Label-Policy", "fake:%7Bservice_name%3D%22shop%22%7D")];

    for (minutes, uri) in [(1..2, "/alertmanager/api/v2/alerts"), (100..102, "/alerts/history?since=48h")] {
        site.check_errors(minutes, true).await;

        let (_, text) = site.bed.call_with("GET", uri, &policy, None).await;
        assert!(text.contains("disk is full") && !text.contains("table"), "{text}");
    }
}
