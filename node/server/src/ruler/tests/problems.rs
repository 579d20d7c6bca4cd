//! Failed units, expected errors, the list of problems and the summary, on a whole node.

use serde_json::{Value, json};

use super::{MINUTE, NOW, Site};
use crate::ruler::new_errors::ErrorChecks;
use crate::testbed::SECOND;

const DAY: i64 = 1440;
const FAILED: (&str, &str) = ("systemd", "backup.service: Failed with result 'exit-code'.");
const SUCCEEDED: (&str, &str) = ("systemd", "backup.service: Deactivated successfully.");

impl Site {
    /// Entries of a host's journal, a second apart.
    async fn journal(&self, host: &str, minute: i64, entries: &[(&str, &str)]) {
        for (second, (unit, line)) in (0..).zip(entries) {
            let labels = [("host", host), ("job", "journal"), ("unit", *unit)];
            self.bed
                .push(&[(&labels, NOW + minute * MINUTE + second * SECOND, (*line).to_owned(), Vec::new())])
                .await;
        }
    }

    async fn problems(&self, headers: &[(&str, &str)]) -> Vec<String> {
        let (_, text) = self.bed.call_with("GET", "/problems", headers, None).await;
        let body: Value = serde_json::from_str(&text).expect(&text);

        let row = |problem: &Value| {
            format!("{} {} {}", problem["kind"], problem["service"], problem["hosts"]).replace('"', "")
        };
        body["data"]["problems"].as_array().unwrap().iter().map(row).collect()
    }
}

#[tokio::test]
async fn a_failed_unit_is_open_on_each_host_until_it_succeeds_and_its_next_failure_is_sent_again() {
    let site = Site::with_history(&[]).await;
    for host in ["a", "b"] {
        site.journal(host, 0, &[("backup.service", "the repository is locked"), FAILED]).await;
    }
    let cause =
        "backup: backup.service: Failed with result 'exit-code'. Its last line: the repository is locked";
    assert_eq!(site.check_errors(0..2, true).await, [format!("a +1 {cause}")]);

    let site = site.restart().await;
    site.bed.set_clock(NOW + 5 * DAY * MINUTE);
    site.journal("a", 5 * DAY, &[SUCCEEDED]).await;
    site.journal("b", 5 * DAY, &[FAILED]).await;
    assert_eq!(site.check_errors([5 * DAY], true).await, [""; 0]);
    assert_eq!(site.problems(&[]).await, ["failed unit backup [a,b]"]);

    site.journal("b", 5 * DAY + 1, &[SUCCEEDED]).await;
    assert_eq!(site.check_errors([5 * DAY + 1], true).await, ["b backup: backup.service works again"]);
    assert_eq!(site.problems(&[]).await, [""; 0]);

    site.journal("a", 5 * DAY + 2, &[("backup.service", "the repository is locked"), FAILED]).await;
    assert_eq!(site.check_errors(5 * DAY + 2..5 * DAY + 9, true).await, [format!("a {cause}")]);
}

#[tokio::test]
async fn the_list_keeps_the_old_cause_of_a_unit_that_is_still_failed_and_drops_other_old_problems() {
    let site = Site::with_history(&[]).await;
    site.journal(
        "h",
        0,
        &[("backup.service", "FATAL no repository"), FAILED, ("db.service", "FATAL no disk")],
    )
    .await;
    site.bed.set_clock(NOW + 89 * MINUTE);
    site.journal("h", 30, &[("web.service", "FATAL no port")]).await;

    assert_eq!(site.problems(&[]).await, ["severe error web [h]", "failed unit backup [h]"]);
    let list = site.bed.get("/problems", &[]).await;
    assert_eq!(list["data"]["problems"][1]["errors"][0]["message"], "no repository", "{list:#}");

    site.bed.set_clock(NOW + 91 * MINUTE);
    assert_eq!(site.problems(&[]).await, ["failed unit backup [h]"]);
}

#[tokio::test]
async fn a_requested_restart_is_quiet_and_a_start_that_fails_is_not() {
    let site = Site::with_history(&["other"]).await;
    let [stopping, stopped] = ["Stopping backup.service - Backup...", "Stopped backup.service - Backup."]
        .map(|line| ("systemd", line));

    site.journal("h", 0, &[stopping, ("backup.service", "FATAL terminated"), FAILED, stopped]).await;
    assert_eq!(site.check_errors(0..3, true).await, [""; 0]);
    assert_eq!(site.problems(&[]).await, [""; 0]);

    site.journal("h", 3, &[stopping, SUCCEEDED, stopped, ("backup.service", "FATAL no such option"), FAILED])
        .await;
    assert_eq!(site.check_errors(3..6, true).await, ["h backup: no such option"]);
}

#[tokio::test]
async fn a_success_during_a_silence_is_sent_when_that_ends() {
    let site = Site::with_history(&[]).await;
    site.journal("h", 0, &[FAILED]).await;
    assert_eq!(site.check_errors([0], true).await.len(), 1);

    let [start, end] = [NOW, NOW + 120 * MINUTE].map(grapevine_ruler::rfc3339);
    let silence = json!({"matchers": [{"name": "host", "value": "h", "isRegex": false}], "startsAt": start, "endsAt": end});
    site.bed.call("POST", "/alertmanager/api/v2/silences", Some(silence)).await;
    site.journal("h", 1, &[SUCCEEDED]).await;

    assert_eq!(site.check_errors([2], true).await, [""; 0]);
    assert_eq!(site.check_errors([121], true).await, ["h backup: backup.service works again"]);
}

#[tokio::test]
async fn a_reboot_is_quiet_and_a_transient_unit_is_failed_until_another_one_succeeds() {
    let site = Site::with_history(&[]).await;
    let rebooting = ("systemd-logind.service", "System is rebooting.");
    site.journal("h", 0, &[rebooting, ("kernel", "CRITICAL watchdog0: watchdog did not stop!")]).await;
    assert_eq!(site.check_errors([1], true).await, [""; 0]);

    site.journal(
        "h",
        5,
        &[("systemd", "run-r0b8a16d6cda843a490480bf722d1dbce.service: Failed with result 'exit-code'.")],
    )
    .await;
    assert_eq!(site.problems(&[]).await, ["failed unit run [h]"]);
    site.journal(
        "h",
        6,
        &[("systemd", "run-r1c9b27e7deb954b501591c0833e2ecdf.service: Deactivated successfully.")],
    )
    .await;
    site.bed.set_clock(NOW + 7 * MINUTE);
    assert_eq!(site.problems(&[]).await, [""; 0]);
}

#[tokio::test]
async fn several_errors_that_begin_together_are_a_surge_in_the_first_week_and_standing_ones_are_not() {
    let site = Site::with_history(&[]).await;
    let errors = |unit: &'static str| {
        ["ERROR no cluster leader", "ERROR the sync has stopped"].map(|line| [(unit, line); 2]).concat()
    };
    site.journal("h", -DAY - 60, &errors("usual.service")).await;
    for minute in -6..0 {
        site.journal("h", minute, &[errors("usual.service"), errors("consul.service")].concat()).await;
    }

    assert_eq!(site.check_errors(0..2, true).await, ["h consul: the sync has stopped"]);
}

#[tokio::test]
async fn a_severe_error_returns_after_three_days_and_a_daily_one_does_not() {
    let site = Site::with_history(&["other"]).await;
    for day in 0..9 {
        site.journal("h", -day * DAY, &[("daily.service", "FATAL no licence")]).await;
    }
    for day in [4, 0] {
        site.journal("h", -day * DAY, &[("rare.service", "FATAL no disk")]).await;
    }

    assert_eq!(site.check_errors(1..3, true).await, ["h rare: no disk"]);
}

#[tokio::test]
async fn the_backlog_from_before_a_join_is_listed_but_not_sent() {
    let site = Site::with_history(&[]).await;
    site.journal("h", -2, &[FAILED]).await;
    site.journal("h", 0, &[("db.service", "FATAL no disk")]).await;
    site.bed.set_clock(NOW + 60 * MINUTE - SECOND);

    let joined = |_: &str, _: &str| Some(NOW - MINUTE);
    site.bed
        .node
        .ruler
        .check_new_errors(&mut ErrorChecks::default(), &site.bed.node.ingester, &joined, true)
        .await;
    site.send_notifications().await;

    assert_eq!(site.check_errors([], true).await, ["h db: no disk"]);
    assert_eq!(site.problems(&[]).await, ["severe error db [h]", "failed unit backup [h]"]);
    assert_eq!(
        site.problems(&[("X-Prom-Label-Policy", "fake:%7Bservice_name%3D%22db%22%7D")]).await,
        ["severe error db [h]"]
    );
}

#[tokio::test]
async fn a_new_message_about_a_failure_is_sent_if_it_lasts_whatever_its_level() {
    let site = Site::with_history(&["other"]).await;
    site.journal("h", -2 * DAY, &[("usual.service", "lookup failed, using the default")]).await;
    site.journal("h", -1, &[("once.service", "the upload failed")]).await;

    for minute in -6..0 {
        for line in [
            ("dhcp.service", "DHCPDISCOVER(eth0) no address available"),
            ("usual.service", "lookup failed, using the default"),
            ("tests.service", "9 passed, 0 failed"),
            ("gate.service", "handshake failed for client 203.0.113.9"),
        ] {
            site.journal("h", minute, &[line; 4]).await;
        }
    }

    assert_eq!(site.check_errors(0..3, true).await, ["h dhcp: DHCPDISCOVER(eth0) no address available"]);
    assert_eq!(site.problems(&[]).await, ["new error dhcp [h]"]);
}

#[tokio::test]
async fn a_fatal_error_does_not_wait_behind_six_hundred_known_ones() {
    let site = Site::with_history(&[]).await;
    let mut checks = ErrorChecks::default();
    let unique =
        |number: u32| format!("ERROR rejected {}", format!("{number:b}").replace('0', "!").replace('1', "?"));
    let labels = [("service_name", "shop"), ("host", "h")];

    for minute in [-9 * DAY, 0, 1] {
        site.bed
            .push(&Vec::from_iter(
                (0..1200).map(|n| (&labels[..], NOW + minute * MINUTE, unique(n / 2), Vec::new())),
            ))
            .await;
    }
    site.journal("h", 0, &[("other.service", "ready")]).await;
    for minute in 0..2 {
        site.bed.set_clock(NOW + minute * MINUTE + 20 * SECOND);
        site.bed.node.ruler.check_new_errors(&mut checks, &site.bed.node.ingester, &|_, _| None, true).await;
        site.bed
            .push(
                &[(&labels[..], NOW + MINUTE, "FATAL no disk".to_owned(), Vec::new())]
                    [..usize::from(minute == 0)],
            )
            .await;
    }

    site.send_notifications().await;
    assert_eq!(site.check_errors([], true).await, ["h shop: no disk"]);
}

#[tokio::test]
async fn the_summary_comes_in_the_morning_if_there_is_news_and_after_a_week_in_any_case() {
    let site =
        Site::over(tempfile::tempdir().unwrap(), &[("limits.reject_old_samples", "false")], None).await;
    for (minute, text) in [
        (-20 * DAY, "the usual one"),
        (-2 * DAY, "the first new one"),
        (0, "the usual one"),
        (1, "the cart is empty"),
    ] {
        site.error("shop", minute, text).await;
    }
    site.journal("h", 2, &[("systemd", "Startup finished in 2.1s (kernel) + 9.3s (userspace) = 11.4s.")])
        .await;
    site.error("shop", 3, "the usual one").await;

    // It is 22:13.
    assert_eq!(site.check_errors([0, 525], true).await, [""; 0]);
    assert_eq!(site.check_errors([527, 528], true).await, ["Summary: 1 new error, 1 reboot"]);
    let text: Value = site.bed.get("/summary", &[("since", "24h"), ("timezone", "Asia/Tokyo")]).await["data"]
        ["text"]
        .take();
    let end =
        "- h shop: the cart is empty\nMost frequent other errors:\n- 2× shop: the usual one\nReboots:\n- h\n";
    assert!(text.as_str().unwrap().ends_with(end), "{text}");

    let site = site.restart().await;
    assert_eq!(site.check_errors((1..7).map(|day| 527 + day * DAY), true).await, [""; 0]);
    assert_eq!(site.check_errors([527 + 7 * DAY], true).await, ["Summary: no problems"]);
}

#[tokio::test]
async fn the_summary_quotes_no_line_if_notifications_have_none() {
    for (lines, cause) in [("3", "db: disk 17 is full"), ("0", "db: disk <_> is full")] {
        let site = Site::over(tempfile::tempdir().unwrap(), &[("rules.lines", lines)], None).await;
        site.journal("h", -1, &[("db.service", "FATAL disk 17 is full")]).await;

        let summary: String = site.bed.get("/summary", &[("since", "1h")]).await.to_string();
        assert!(summary.contains(cause), "{summary}");
    }
}
