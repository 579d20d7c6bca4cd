//! Tests that a delete request removes its text from alerts, and changes nothing else.

use grapevine_ingest::deletes::Status;
use grapevine_ruler::facts::{Fact, Key};
use serde_json::{Value as Json, json};

use super::{MINUTE, NOW, SECOND, Site};
use crate::ruler::notifications::receivers::Receivers;

const SECRET: &str = "quietharbour";
const FLAGS: [(&str, &str); 3] = [
    ("limits.reject_old_samples", "false"),
    ("limits.delete_request_cancel_period", "1s"),
    ("housekeeping.delete_after", "1s"),
];
const LOGINS: &str = "- alert: Login\n  expr: 'sum by (user) (count_over_time({app=\"a\"} | logfmt [1h])) > 0'\n  \
                      labels: {who: '{{ $labels.user | toUpper }}', team: ops}\n\
                      - alert: Any\n  expr: 'sum(count_over_time({app=\"a\"} [1h])) > 0'\n\
                      - alert: Quiet\n  expr: 'absent_over_time({app=\"b\"} [5m])'\n";

impl Site {
    async fn quick(flags: &[(&str, &str)]) -> Self {
        Site::over(tempfile::tempdir().unwrap(), &[&FLAGS, flags].concat(), None).await
    }

    /// Creates a request for the lines with the secret at a time, and processes it within a minute.
    async fn delete_secret(&self, now: i64) {
        let node = &self.bed.node;
        self.bed.set_clock(now);
        let query = format!(r#"{{service_name=~".+"}} |= "{SECRET}""#);
        let id: String = node.deletes.create("fake", &query, 0, now).await.unwrap();

        for round in 1..10 {
            self.bed.set_clock(now + round * 5 * SECOND);
            node.compactor.erase(&node.ingester).await.unwrap();
            self.bed.flush().await;
            node.compactor.expire().await.unwrap();
        }
        assert_eq!(node.deletes.status(&node.deletes.find("fake", &id).unwrap()), Status::Processed);
    }

    fn facts(&self) -> Vec<(Key, Fact)> {
        self.bed
            .node
            .ruler
            .alerts()
            .look(|facts| facts.iter().map(|(key, fact)| (key.clone(), fact.clone())).collect())
    }

    async fn history(&self) -> Vec<Json> {
        self.bed.get("/alerts/history", &[("since", "48h")]).await["data"]["alerts"]
            .as_array()
            .unwrap()
            .clone()
    }

    async fn has_secret(&self) -> bool {
        format!("{:?}{:?}", self.facts(), self.history().await).to_lowercase().contains(SECRET)
    }

    /// The status and a label of each alert of a rule in the notifications so far.
    fn sent(&self, rule: &str, label: &str) -> Vec<String> {
        let bodies = self.posts.bodies.lock().unwrap();
        let alerts = bodies.iter().flat_map(|body| body["alerts"].as_array().unwrap());
        let own = alerts.filter(|alert| alert["labels"]["alertname"] == rule);

        own.map(|alert| format!("{} {}", alert["status"], alert["labels"][label]).replace('"', "")).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn queued_notifications_are_sent_without_the_secret_and_other_alerts_are_unchanged() {
    let site = Site::quick(&[]).await;
    let receivers = "[receivers.hook]\nwebhook = 'http://nowhere.invalid/'\ngroup_by = ['...']\n";
    site.bed.node.ruler.tell_these(Receivers::parse(receivers, "".as_ref()).unwrap());
    *site.posts.is_closed.lock().unwrap() = true;
    site.rules(LOGINS).await;
    site.line(NOW - 2 * SECOND, &format!("user={SECRET}")).await;
    site.line(NOW - SECOND, "user=ada").await;
    site.go_to(NOW).await;
    let (stale, before) = (site.facts(), site.rule("Any").await["alerts"][0]["activeAt"].clone());
    assert!(site.has_secret().await);

    site.delete_secret(NOW + SECOND).await;
    assert!(!site.has_secret().await);
    site.bed.node.ruler.alerts().learn(stale).unwrap();
    assert!(!site.has_secret().await, "another node has sent the text again");

    *site.posts.is_closed.lock().unwrap() = false;
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    for minute in 1..10 {
        site.go_to(NOW + minute * MINUTE).await;
    }

    let mut logins: Vec<String> = site.sent("Login", "who");
    logins.sort();
    assert_eq!(logins, ["firing ADA", "firing [deleted]", "resolved [deleted]"]);
    assert_eq!(site.sent("Login", "team").iter().filter(|text| text.ends_with(" ops")).count(), 3);
    assert_eq!([site.sent("Any", "app"), site.sent("Quiet", "app")], [["firing null"], ["firing b"]]);
    assert_eq!(site.rule("Any").await["alerts"][0]["activeAt"], before);

    let bodies: String = json!(*site.posts.bodies.lock().unwrap()).to_string().to_lowercase();
    assert!(bodies.contains("user=ada") && !bodies.contains(SECRET), "{bodies}");
}

#[tokio::test]
async fn the_history_keeps_each_record_once_and_loses_only_the_secret() {
    for lines in ["3", "0"] {
        let site = Site::quick(&[("rules.lines", lines)]).await;
        site.rules(LOGINS).await;
        site.line(NOW - 2 * SECOND, &format!("user={SECRET}")).await;
        site.line(NOW - SECOND, "user=ada").await;
        for minute in [0, 61, 90] {
            site.go_to(NOW + minute * MINUTE).await;
        }
        assert!(site.has_secret().await);

        site.delete_secret(NOW + 91 * MINUTE).await;

        assert!(!site.has_secret().await);
        let mut labels = Vec::from_iter(site.history().await.iter().map(|alert| alert["labels"].clone()));
        labels.sort_by_key(Json::to_string);
        let expected = json!([
            {"alertname": "Any"},
            {"alertname": "Login", "team": "ops", "user": "[deleted]", "who": "[deleted]"},
            {"alertname": "Login", "team": "ops", "user": "ada", "who": "ADA"},
            {"alertname": "Quiet", "app": "b"},
        ]);
        assert_eq!(json!(labels), expected);
    }
}

#[tokio::test]
async fn new_errors_lose_the_secret_in_their_message_their_headline_and_their_summary() {
    // The alerts still fire, or have ended.
    for minute in [2, 100] {
        let site = Site::quick(&[]).await;
        for service in ["shop", "db", "form"] {
            site.error(service, -9 * 24 * 60, "the usual one").await;
        }
        site.error("shop", 0, &format!("the password {SECRET} is wrong")).await;
        site.error("shop", 0, "the disk is full").await;
        site.error("db", -1, &format!("the token 17{SECRET}42 has expired")).await;
        site.error("db", 0, "the token 18other43 has expired").await;
        for (position, word) in ["ant", "bee", "cat", "dog", "eel", "fox", SECRET].into_iter().enumerate() {
            site.error("form", 0, &format!("{word} ").repeat(position + 1)).await;
        }
        site.check_errors([1, minute], true).await;
        assert_eq!(site.history().await.iter().filter(|alert| alert.to_string().contains(SECRET)).count(), 3);

        site.delete_secret(NOW + (minute + 1) * MINUTE).await;

        assert!(!site.has_secret().await, "{:?}", site.history().await);
        let history: String = json!(site.history().await).to_string();
        for text in ["h shop: the disk is full", "has expired", "bee bee"] {
            assert!(history.contains(text), "{text}: {history}");
        }
        assert_eq!(site.check_errors([minute + 2], true).await, [""; 0]);
    }
}

#[tokio::test]
async fn an_alert_whose_lines_have_expired_or_were_evicted_keeps_its_text() {
    const DAY: i64 = 24 * 60 * MINUTE;

    for limit in [("limits.retention_period", "2d"), ("disk.size_max", "1B")] {
        let site = Site::quick(&[limit]).await;
        site.rules(LOGINS).await;
        site.bed.set_clock(NOW + 77 * MINUTE);
        site.line(NOW + 77 * MINUTE, "user=ada").await;
        // The alert resolves after midnight, so its record is on the next day.
        for minute in [78, 139, 200] {
            site.go_to(NOW + minute * MINUTE).await;
        }
        site.bed.flush().await;

        let node = &site.bed.node;
        site.bed.set_clock(NOW + 5 * DAY);
        node.compactor.expire().await.unwrap();
        node.compactor.evict_if_full().await.unwrap();
        assert_eq!(site.bed.lines(r#"{app="a"}"#, NOW - DAY, NOW + DAY).await, [""; 0]);
        site.delete_secret(NOW + 5 * DAY).await;

        let history: String = site.bed.get("/alerts/history", &[("since", "7d")]).await.to_string();
        assert!(
            history.contains(r#""user":"ada""#) && !history.contains("[deleted]"),
            "{limit:?}: {history}"
        );
    }
}
