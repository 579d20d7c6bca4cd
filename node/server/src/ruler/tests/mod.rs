//! Tests of rule evaluation and notifications on a whole node with a manual clock.

mod deleted_text;
mod masking;
mod new_errors;
mod problems;

use std::fmt;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use grapevine_querier::sites::links::SiteError;
use grapevine_ruler::facts::{Key, What};
use grapevine_storage::chunk_store::{ChunkStore, StoreOptions};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use serde_json::{Value as Json, json};
use tempfile::TempDir;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::notifications::outbox::{Mail, Outbox, Post, SendError};
use crate::hosts::findings::Finding;
use crate::testbed::sites::{Behavior, TestLinks};
use crate::testbed::tls::expired_certificate;
use crate::testbed::{SECOND, Testbed};

const NOW: i64 = 1_700_000_000 * SECOND;
const MINUTE: i64 = 60 * SECOND;
const HOOK: &str = "[receivers.hook]\nwebhook = 'http://nowhere.invalid/'\n";
const APP: [(&str, &str); 2] = [("app", "a"), ("job", "j")];

/// Records the requests, or rejects them while it is closed.
#[derive(Debug, Default)]
struct Posts {
    bodies: Mutex<Vec<Json>>,
    is_closed: Mutex<bool>,
}

#[async_trait]
impl Outbox for Posts {
    async fn post(&self, post: Post) -> std::result::Result<(), SendError> {
        if *self.is_closed.lock().unwrap() {
            return Err(SendError { is_final: false, reason: "closed".into() });
        }
        self.bodies.lock().unwrap().push(serde_json::from_slice(&post.body).unwrap_or_default());
        Ok(())
    }

    async fn mail(&self, _: Mail) -> std::result::Result<(), SendError> {
        Err(SendError { is_final: true, reason: "no mail here".into() })
    }
}

impl Posts {
    /// The status and the `alertname` label of each notification so far.
    fn notified(&self) -> Vec<(String, String)> {
        let bodies = self.bodies.lock().unwrap();
        let text = |json: &Json| json.as_str().unwrap_or_default().to_owned();
        bodies.iter().map(|body| (text(&body["status"]), text(&body["groupLabels"]["alertname"]))).collect()
    }
}

impl super::Ruler {
    /// Sends the notifications that are due to a receiver that accepts them all.
    pub(crate) async fn notify_test_receiver(self: &Arc<Self>) {
        self.send_by(Arc::new(Posts::default()));
        self.tell_these(super::Receivers::parse(HOOK, "".as_ref()).unwrap());
        self.notify().await;
    }

    async fn notify(self: &Arc<Self>) {
        let mut deliveries = JoinSet::new();
        self.notify_receivers(&mut deliveries, false).await;
        deliveries.join_all().await;
    }

    /// Evaluates all groups at a time.
    pub(crate) async fn evaluate_all(&self, at: i64) {
        for name in self.parts.rules.known().keys() {
            self.evaluate_group(name, at).await;
        }
    }
}

struct Site {
    bed: Testbed,
    posts: Arc<Posts>,
    _dir: TempDir,
}

impl Site {
    async fn new() -> Self {
        Site::over(tempfile::tempdir().unwrap(), &[], None).await
    }

    /// A site whose receivers file is in `dir`.
    async fn over(dir: TempDir, flags: &[(&str, &str)], store: Option<ChunkStore>) -> Self {
        let path = dir.path().join("receivers.toml");
        std::fs::write(&path, HOOK).unwrap();
        let receivers = [("rules.receivers", path.to_str().unwrap())];
        let flags =
            receivers.iter().chain(flags).map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let bed = Testbed::open_over(tempfile::tempdir().unwrap(), NOW, flags.collect(), store).await;
        let posts = Arc::new(Posts::default());
        bed.node.ruler.send_by(posts.clone());
        Site { bed, posts, _dir: dir }
    }

    async fn restart(self) -> Self {
        let Site { bed, posts, _dir } = self;
        bed.node.ruler.alerts().save().await.unwrap();
        let bed = bed.restart().await;
        bed.node.ruler.send_by(posts.clone());
        Site { bed, posts, _dir }
    }

    async fn rules(&self, rules: &str) {
        let text = format!("name: g\nrules:\n{rules}");
        let (status, text) = self.bed.call_text("POST", "/loki/api/v1/rules/n", &[], &text).await;
        assert_eq!(status.as_u16(), 202, "{text}");
    }

    async fn line(&self, at: i64, text: &str) {
        self.bed.push(&[(&APP, at, text.into(), Vec::new())]).await;
    }

    /// Sets the clock, evaluates the groups that are due and sends the notifications.
    async fn go_to(&self, now: i64) {
        self.bed.set_clock(now);
        let ruler = &self.bed.node.ruler;
        ruler.end_rules().await;
        ruler.publish_late_lines().await;
        for due in ruler.due() {
            // Use `now` instead of the group's own evaluation time, which is somewhere within the minute.
            ruler.evaluate_group(&due.name, now).await;
        }
        self.send_notifications().await;
    }

    async fn send_notifications(&self) {
        self.bed.node.ruler.notify().await;
    }

    async fn rule(&self, name: &str) -> Json {
        let answer = self.bed.get("/prometheus/api/v1/rules", &[("rule_name[]", name)]).await;
        answer["data"]["groups"][0]["rules"][0].clone()
    }
}

#[tokio::test]
async fn a_second_built_in_alert_is_sent_at_once_and_that_of_a_rule_after_the_interval() {
    let site = Site::new().await;
    let ruler = &site.bed.node.ruler;
    site.rules("- alert: Rule\n  expr: 'sum by (line) (count_over_time({app=\"a\"} | logfmt [1h])) > 0'\n")
        .await;
    let mut findings = Vec::new();

    for (now, name) in [(NOW, "a"), (NOW + MINUTE, "b")] {
        site.bed.set_clock(now);
        site.line(now - SECOND, &format!("line={name}")).await;
        ruler.check_certificates(&[expired_certificate()], &[]);
        findings.push(Finding { name: name.to_owned(), ..ruler.certificate_findings().remove(0) });
        ruler.update_built_in_alerts(&findings).await;
        site.go_to(now).await;
    }

    let count = |name: &str| site.posts.notified().iter().filter(|(_, alert)| alert == name).count();
    assert_eq!([count("CertificateExpiring"), count("Rule")], [2, 1]);
    site.go_to(NOW + 5 * MINUTE).await;
    assert_eq!([count("CertificateExpiring"), count("Rule")], [2, 2]);
}

const FAILED: &str = "- alert: Failed\n  expr: 'sum by (app) (count_over_time({app=\"a\"} |= \"failed\" [5m])) > 0'\n  \
                      for: 1m\n  annotations: {summary: '{{ $labels.app }}: {{ $value }}'}\n";

#[tokio::test]
async fn an_ended_alert_is_found_with_its_lines_after_a_restart_and_its_record_is_not_among_the_logs() {
    let site = Site::new().await;
    site.rules(FAILED).await;
    site.line(NOW - SECOND, "failed once").await;
    let history = async |site: &Site, from: i64, to: i64| {
        let [start, end] = [from, to].map(|minute| (NOW + minute * MINUTE).to_string());
        site.bed.get("/alerts/history", &[("start", &start), ("end", &end)]).await["data"]["alerts"].take()
    };

    for minute in [0, 1, 2] {
        site.go_to(NOW + minute * MINUTE).await;
    }
    assert_eq!(history(&site, 0, 2).await[0]["state"], "firing");
    for minute in [6, 7, 60] {
        site.go_to(NOW + minute * MINUTE).await;
    }
    let queued = history(&site, 0, 60).await;

    site.bed.node.ruler.finish_ended_alerts().await;
    let site = site.restart().await;
    let stored = history(&site, 2, 3).await;
    assert_eq!((stored.as_array().unwrap().len(), &stored), (1, &queued));
    assert_eq!(stored[0]["labels"], json!({"alertname": "Failed", "app": "a"}));
    assert_eq!(stored[0]["ended"], grapevine_ruler::rfc3339(NOW + 6 * MINUTE));
    assert_eq!(stored[0]["lines"][0]["line"], "failed once");
    assert_eq!([history(&site, -9, 0).await, history(&site, 7, 60).await], [json!([]), json!([])]);
    assert_eq!(site.bed.lines(r#"{service_name=~".+"}"#, NOW - MINUTE, NOW + 60 * MINUTE).await.len(), 1);

    let (status, _) =
        site.bed.call("POST", "/loki/api/v1/delete?query=%7Bapp%3D%22a%22%7D&start=1600000000", None).await;
    assert_eq!((status.as_u16(), &history(&site, 2, 3).await[0]["lines"]), (204, &json!([])));
}

#[tokio::test]
async fn the_history_of_alerts_belongs_to_one_tenant_and_outlasts_the_rule() {
    let bed = Testbed::new(NOW, &[("tenancy", "header")]).await;
    let [own, other] = ["a", "b"].map(|tenant| [("X-Scope-OrgID", tenant)]);
    bed.call_text("POST", "/loki/api/v1/rules/n", &own, "name: g\nrules: [{alert: Gone, expr: vector(1)}]")
        .await;
    bed.node.ruler.evaluate_all(NOW).await;

    bed.set_clock(NOW + MINUTE);
    bed.call_with("DELETE", "/loki/api/v1/rules/n", &own, None).await;
    bed.node.ruler.end_rules().await;
    bed.node.ruler.finish_ended_alerts().await;

    for (headers, count) in [(own, 1), (other, 0)] {
        let (_, history) = bed.call_with("GET", "/alerts/history", &headers, None).await;
        assert_eq!(history.matches("resolved").count(), count, "{history}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_about_to_leave_evaluates_no_more_rules() {
    let site = Site::new().await;
    site.rules(FAILED).await;
    let _running = JoinSet::from_iter([site.bed.node.ruler.clone().run()]);
    let evaluated_by = async |minute: i64| {
        site.bed.set_clock(NOW + minute * MINUTE);
        tokio::time::sleep(3 * super::TICK).await;
        site.rule("Failed").await["lastEvaluation"].take()
    };

    let [first, last] = [evaluated_by(1).await, evaluated_by(2).await];
    assert_ne!(first, last);

    site.bed.node.ruler.finish().await;
    assert_eq!(evaluated_by(3).await, last);
}

#[tokio::test]
async fn an_alert_fires_with_its_lines_is_notified_once_and_is_resolved() {
    let site = Site::new().await;
    site.rules(FAILED).await;
    for (at, text) in [(3, "failed once"), (2, "fine"), (1, "failed twice")] {
        site.line(NOW - at * SECOND, text).await;
    }
    site.go_to(NOW).await;
    assert_eq!((&site.rule("Failed").await["state"], site.posts.notified().len()), (&json!("pending"), 0));
    site.go_to(NOW + MINUTE).await;
    let rule = site.rule("Failed").await;
    assert_eq!((&rule["state"], &rule["health"]), (&json!("firing"), &json!("ok")), "{rule}");
    let alert = &rule["alerts"][0];
    assert_eq!((&alert["value"], &alert["annotations"]["summary"]), (&json!("2e+00"), &json!("a: 2")));
    let lines: Vec<&str> =
        alert["lines"].as_array().unwrap().iter().map(|line| line["line"].as_str().unwrap()).collect();
    assert_eq!(lines, ["failed once", "failed twice"]);
    site.go_to(NOW + 2 * MINUTE).await;
    let mut story = vec![("firing".to_owned(), "Failed".to_owned())];
    assert_eq!(site.posts.notified(), story, "and not again");
    site.go_to(NOW + 7 * MINUTE).await;
    story.push(("resolved".into(), "Failed".into()));
    assert_eq!(site.posts.notified(), story);
    assert_eq!(site.bed.get("/prometheus/api/v1/alerts", &[]).await["data"], json!({"alerts": []}));
}

#[tokio::test]
async fn a_rule_with_a_former_service_name_still_fires_with_its_lines() {
    let site = Site::new().await;
    site.rules(
        r#"- {alert: Journal, expr: 'sum(count_over_time({service_name="journal"} [5m])) > 0'}
- {alert: Others, expr: 'sum(count_over_time({service_name!="journal", host="h"} [5m])) > 0'}
"#,
    )
    .await;
    let labels = [("host", "h"), ("job", "journal"), ("unit", "ssh.service")];
    site.bed.push(&[(&labels, NOW - SECOND, "no key".to_owned(), Vec::new())]).await;

    site.go_to(NOW).await;
    assert_eq!(site.posts.notified(), [("firing".to_owned(), "Journal".to_owned())]);
    assert!(site.posts.bodies.lock().unwrap()[0].to_string().contains("no key"));
    assert!(site.bed.call("POST", "/doctor", None).await.1.contains("the rule `Journal`"));
}

#[tokio::test]
async fn alert_state_survives_a_restart() {
    let site = Site::new().await;
    site.rules(FAILED).await;
    site.line(NOW - SECOND, "failed").await;
    site.go_to(NOW).await;
    let site = site.restart().await;
    site.go_to(NOW + MINUTE).await;
    assert_eq!(site.posts.notified().len(), 1, "the wait began before the restart");
    let site = site.restart().await;
    site.go_to(NOW + 2 * MINUTE).await;
    assert_eq!(
        (site.rule("Failed").await["state"].clone(), site.posts.notified().len()),
        (json!("firing"), 1)
    );
}

#[tokio::test]
async fn a_partial_result_changes_no_alert_and_raises_its_own() {
    let site = Site::new().await;
    site.rules(FAILED).await;
    site.line(NOW - SECOND, "failed").await;
    site.go_to(NOW).await;
    site.go_to(NOW + MINUTE).await;
    site.bed.flush().await;
    site.bed.lose_packs();
    site.go_to(NOW + 3 * MINUTE).await;
    let rule = site.rule("Failed").await;
    assert_eq!((&rule["state"], &rule["health"]), (&json!("firing"), &json!("unknown")), "{rule}");
    assert!(rule["lastError"].as_str().unwrap().starts_with("partial result: "), "{rule}");
    site.go_to(NOW + 4 * MINUTE).await;
    assert_eq!(site.posts.notified().len(), 1, "neither fires nor is resolved");
    // By now the line is out of the window, and nothing is missing any more.
    site.go_to(NOW + 9 * MINUTE).await;
    let expected = [("resolved".into(), "Failed".into()), ("firing".into(), "RuleCannotTell".into())];
    assert_eq!(site.posts.notified()[1..], expected);
}

#[tokio::test]
async fn the_list_of_alerts_includes_the_alert_about_partial_results() {
    let site = Site::new().await;
    site.rules(&FAILED.replace("[5m]", "[1h]")).await;
    site.line(NOW - SECOND, "failed").await;
    site.bed.flush().await;
    site.bed.lose_packs();

    site.go_to(NOW).await;
    site.go_to(NOW + 6 * MINUTE).await;
    let listed = site.bed.get("/prometheus/api/v1/alerts", &[]).await;
    assert_eq!(listed["data"]["alerts"][0]["labels"]["alertname"], "RuleCannotTell", "{listed}");
}

#[tokio::test]
async fn late_lines_fire_one_alert_with_their_original_time() {
    let site = Site::new().await;
    site.rules(&FAILED.replace("  for: 1m\n", "")).await;
    site.go_to(NOW).await;
    // One line arrives on time. Then an agent sends its backlog: one line of the same alert, and an older one.
    site.line(NOW + 59 * SECOND, "failed in time").await;
    site.go_to(NOW + MINUTE).await;
    assert_eq!(site.posts.notified().len(), 1);
    site.go_to(NOW + 30 * MINUTE).await;
    site.line(NOW + 62 * SECOND, "failed in time as well").await;
    site.line(NOW - 60 * MINUTE, "failed an hour before").await;
    site.go_to(NOW + 31 * MINUTE).await;
    let rule = site.rule("Failed").await;
    let alerts = rule["alerts"].as_array().unwrap();
    assert_eq!(alerts.len(), 1, "{rule}");
    assert_eq!(alerts[0]["labels"]["late"], "2023-11-14T21:13:20.000Z", "{rule}");
    assert_eq!(
        alerts[0]["lines"],
        json!([{"at": "2023-11-14T21:13:20.000Z", "line": "failed an hour before"}])
    );
    let story = ["firing", "resolved", "firing"].map(|status| (status.to_owned(), "Failed".to_owned()));
    assert_eq!(site.posts.notified(), story);
    let site = site.restart().await;
    site.go_to(NOW + 32 * MINUTE).await;
    assert_eq!(site.posts.notified(), story, "and not again");
    site.go_to(NOW + 61 * MINUTE).await;
    assert_eq!(site.posts.notified().last().unwrap().0, "resolved");
}

#[tokio::test]
async fn an_alert_missed_while_no_node_evaluated_fires_late() {
    let site = Site::new().await;
    site.rules(&FAILED.replace("  for: 1m\n", "")).await;
    site.go_to(NOW).await;
    site.line(NOW + SECOND, "failed, and then the power went").await;
    let site = site.restart().await;
    site.go_to(NOW + 60 * MINUTE).await;
    assert_eq!(site.posts.notified(), [("firing".to_owned(), "Failed".to_owned())]);
    assert_eq!(site.rule("Failed").await["alerts"][0]["labels"]["late"], "2023-11-14T22:14:20.000Z");
}

#[tokio::test]
async fn an_alert_missed_during_incomplete_evaluations_fires_late() {
    let store = Arc::new(InMemory::new());
    let packs = ChunkStore::from_object_store(store.clone(), StoreOptions::default());
    let site = Site::over(tempfile::tempdir().unwrap(), &[], Some(packs)).await;
    site.rules(FAILED).await;
    site.go_to(NOW).await;
    site.line(NOW + SECOND, "failed, and then its pack was out of reach").await;
    site.bed.flush().await;
    let (all, away): (Vec<ObjectMeta>, _) =
        (store.list(None).try_collect().await.unwrap(), Path::from("away"));
    let pack = &all.iter().find(|object| object.location.extension() == Some("gz")).unwrap().location;
    store.rename(pack, &away).await.unwrap();
    for minute in 1..9 {
        site.go_to(NOW + minute * MINUTE).await;
    }
    let failed = ("firing".to_owned(), "Failed".to_owned());
    assert!(!site.posts.notified().contains(&failed));
    store.rename(&away, pack).await.unwrap();
    site.go_to(NOW + 9 * MINUTE).await;
    assert!(site.posts.notified().contains(&failed), "{}", site.rule("Failed").await);
}

#[tokio::test]
async fn saving_a_group_returns_its_backtest() {
    let site = Site::new().await;
    for hours in [1, 2, 30] {
        site.line(NOW - hours * 60 * MINUTE, "failed").await;
    }
    let group = format!("name: g\nrules:\n{FAILED}");
    let (status, text) = site.bed.call_text("POST", "/loki/api/v1/rules/n?since=1d", &[], &group).await;
    let tried = &serde_json::from_str::<Json>(&text).unwrap()["data"]["rules"][0];
    assert_eq!((status.as_u16(), &tried["times"]), (202, &json!(2)), "{text}");
    assert_eq!(tried["fired"][0]["lines"][0]["line"], "failed");
}

#[tokio::test]
async fn late_lines_of_tenants_with_rules_are_recorded_by_stream() {
    let site = Site::new().await;
    let late = &site.bed.node.ruler.late;
    site.line(NOW - MINUTE, "nobody asks").await;
    site.rules(FAILED).await;
    site.bed.node.ruler.publish_late_lines().await;
    assert!(late.take(NOW).is_empty());
    for ago in [2 * 86_400, 600, 60, 1] {
        site.line(NOW - ago * SECOND, "x").await;
    }
    let found = late.take(NOW).remove("fake").unwrap();
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(
        (found[0].from, found[0].to),
        (NOW - 600 * SECOND, NOW - 60 * SECOND),
        "neither too old nor new"
    );
    assert_eq!(found[0].labels.as_ref().unwrap()["app"], "a");
    assert!(late.take(NOW).is_empty());
}

#[tokio::test]
async fn a_notification_to_an_unavailable_receiver_is_retried() {
    let site = Site::new().await;
    site.rules(&FAILED.replace("  for: 1m\n", "")).await;
    site.line(NOW - SECOND, "failed").await;
    *site.posts.is_closed.lock().unwrap() = true;
    site.go_to(NOW).await;
    assert!(site.posts.notified().is_empty());
    *site.posts.is_closed.lock().unwrap() = false;
    // A restart resets the retry delay and keeps everything else.
    let site = site.restart().await;
    site.go_to(NOW + MINUTE).await;
    assert_eq!(site.posts.notified().len(), 1);
}

fn at_once() -> String {
    FAILED.replace("  for: 1m\n", "")
}

fn statuses(site: &Site) -> Vec<String> {
    site.posts.notified().into_iter().map(|(status, _)| status).collect()
}

#[tokio::test]
async fn an_alert_that_ends_during_an_outage_is_delivered_in_order_after_a_restart() {
    let site = Site::new().await;
    site.rules(&at_once()).await;
    site.line(NOW - SECOND, "failed").await;
    *site.posts.is_closed.lock().unwrap() = true;
    for minute in [0, 6, 60] {
        site.go_to(NOW + minute * MINUTE).await;
    }
    assert!(
        site.rule("Failed").await["doubts"].to_string().contains("cannot be delivered to the receiver hook")
    );
    *site.posts.is_closed.lock().unwrap() = false;
    let site = site.restart().await;
    site.go_to(NOW + 61 * MINUTE).await;
    assert_eq!(statuses(&site), ["firing", "resolved"]);
    assert!(!site.rule("Failed").await["doubts"].to_string().contains("cannot be delivered"));
}

#[tokio::test]
async fn one_failed_delivery_is_a_finding_only_if_its_notification_waits_for_minutes() {
    let site = Site::new().await;
    site.rules(&at_once()).await;
    site.line(NOW - SECOND, "failed").await;
    *site.posts.is_closed.lock().unwrap() = true;
    site.go_to(NOW).await;

    for (minutes, is_reported) in [(1, false), (4, true)] {
        site.bed.set_clock(NOW + minutes * MINUTE);
        site.bed.node.ruler.report_delivery_problems();

        let finding = site.bed.node.metrics.problems.find("undelivered_notifications", "hook");
        assert_eq!(finding.is_some(), is_reported, "after {minutes} minutes");
    }
}

#[tokio::test]
async fn a_notified_alert_that_disappears_from_its_rule_is_resolved_after_a_restart() {
    let site = Site::new().await;
    site.rules(&at_once()).await;
    site.line(NOW - SECOND, "failed").await;
    site.go_to(NOW).await;
    // Another node's state replaces this one, as in a failover.
    let key = Key::Group { tenant: "fake".into(), namespace: "n".into(), group: "g".into() };
    let mut state = site.bed.node.ruler.alerts().look(|facts| facts.group(&key).cloned()).unwrap();
    state.rules[0].alerts.clear();
    site.bed.node.ruler.note(vec![(key, What::Group(state))]).await;
    let site = site.restart().await;
    for minute in 6..9 {
        site.go_to(NOW + minute * MINUTE).await;
    }
    assert_eq!(statuses(&site), ["firing", "resolved"]);
}

#[tokio::test]
async fn a_partial_result_fires_a_threshold_but_not_a_ratio() {
    let site = Site::new().await;
    let ratio = "- alert: Ratio\n  expr: 'sum(count_over_time({app=\"a\"} |= \"failed\" [5m])) / \
                 sum(count_over_time({app=\"a\"} |= \"e\" [5m])) > 0.9'\n";
    site.rules(&(at_once() + ratio)).await;
    site.line(NOW - 2 * SECOND, "fine").await;
    site.bed.flush().await;
    site.bed.lose_packs();
    site.line(NOW - SECOND, "failed").await;
    site.go_to(NOW).await;
    assert_eq!(site.posts.notified(), [("firing".to_owned(), "Failed".to_owned())]);
    assert_eq!(site.rule("Ratio").await["health"], "unknown");
}

#[tokio::test]
async fn a_line_that_just_misses_its_only_evaluation_fires_once() {
    let site = Site::new().await;
    site.rules(&at_once().replace("[5m]", "[1m]")).await;
    site.go_to(NOW).await;
    site.go_to(NOW + MINUTE).await;
    site.line(NOW + MINUTE - SECOND, "failed").await;
    for minute in 2..5 {
        site.go_to(NOW + minute * MINUTE).await;
        assert_eq!(statuses(&site), ["firing"]);
    }
}

#[tokio::test]
async fn after_the_clock_was_set_back_new_lines_fire_and_old_ones_do_not_fire_again() {
    let site = Site::new().await;
    site.rules(&at_once()).await;
    site.line(NOW - SECOND, "failed").await;
    for minute in [0, 6, -60, 0, 6] {
        site.go_to(NOW + minute * MINUTE).await;
    }
    assert_eq!(statuses(&site), ["firing", "resolved"]);
    site.go_to(NOW - 30 * MINUTE).await;
    site.line(NOW - 30 * MINUTE, "failed again").await;
    site.go_to(NOW - 29 * MINUTE).await;
    assert_eq!(statuses(&site), ["firing", "resolved", "firing"]);
}

#[tokio::test]
async fn old_lines_do_not_fire_again_although_the_node_restarts_while_its_clock_is_behind() {
    let mut site = Site::new().await;
    site.rules(&at_once()).await;
    site.line(NOW - SECOND, "failed").await;
    for minute in [0, 6, -60, 0, 6] {
        site.go_to(NOW + minute * MINUTE).await;
        site = site.restart().await;
    }
    assert_eq!(statuses(&site), ["firing", "resolved"]);
}

#[tokio::test]
async fn repeated_evaluations_do_not_fire_old_lines_after_the_clock_was_set_back() {
    let site = Site::new().await;
    site.rules(FAILED).await;
    site.line(NOW - SECOND, "failed").await;
    for minute in [0, 1, 7, 20, 3, 4, 5, 10, 20] {
        site.go_to(NOW + minute * MINUTE).await;
    }
    assert_eq!(statuses(&site), ["firing", "resolved"]);
}

#[tokio::test]
async fn a_clock_that_jumps_ahead_does_not_repeat_a_notification() {
    let site = Site::new().await;
    site.rules("- alert: Always\n  expr: vector(1)\n").await;
    for hour in [0, 5, 0, 50] {
        site.go_to(NOW + hour * 60 * MINUTE).await;
    }
    assert_eq!(statuses(&site), ["firing"]);
}

#[tokio::test]
async fn notifications_have_the_tenant_the_external_labels_and_local_times() {
    let flags = [
        ("tenancy", "header"),
        ("rules.external_labels", "{site='north'}"),
        ("rules.time_zone", "Asia/Tokyo"),
    ];
    let site = Site::over(tempfile::tempdir().unwrap(), &flags, None).await;
    let group =
        "name: g\nrules: [{alert: A, expr: vector(1), annotations: {at: '{{ $externalLabels.site }}'}}]";
    site.bed.call_text("POST", "/loki/api/v1/rules/n", &[("X-Scope-OrgID", "bakery")], group).await;
    site.go_to(NOW).await;
    let body = site.posts.bodies.lock().unwrap().remove(0);
    assert_eq!(body["commonLabels"], json!({"alertname": "A", "site": "north", "tenant": "bakery"}));
    assert_eq!(
        (&body["groupLabels"]["tenant"], &body["commonAnnotations"]["at"]),
        (&json!("bakery"), &json!("north"))
    );
    assert!(body["text"].as_str().unwrap().contains("2023-11-15T07:13:20.000+09:00"), "{body}");
}

#[tokio::test]
async fn alertmanager_receives_an_alert_that_ended_while_it_was_down_as_firing() {
    alertmanager_outage(false).await;
}

#[tokio::test]
async fn an_alert_that_alertmanager_missed_is_sent_once_across_restarts() {
    alertmanager_outage(true).await;
}

async fn alertmanager_outage(restarts: bool) {
    let flags = [("rules.alertmanager_url", "http://nowhere.invalid/api/v2/alerts")];
    let mut site = Site::over(tempfile::tempdir().unwrap(), &flags, None).await;
    site.rules(&at_once()).await;
    site.line(NOW - SECOND, "failed").await;
    for (minute, is_closed) in [(0, true), (6, true), (30, false), (31, false)] {
        let ruler = &site.bed.node.ruler;
        ruler.tell_these(Default::default());
        *site.posts.is_closed.lock().unwrap() = is_closed;
        site.go_to(NOW + minute * MINUTE).await;
        grapevine_base::runtime::exec::lock(&ruler.sending).outages.clear();
        // The second pass stores the result of the first one's request.
        for _ in 0..2 {
            let mut tasks = JoinSet::new();
            ruler.notify_alertmanagers(&mut tasks);
            tasks.join_all().await;
        }
        if restarts {
            site = site.restart().await;
        }
    }
    let bodies = site.posts.bodies.lock().unwrap();
    let ends: Vec<&Json> = bodies.iter().map(|body| &body[0]["endsAt"]).collect();
    assert_eq!(ends, [&json!("2023-11-14T22:44:20.000Z")]);
}

#[tokio::test]
async fn recorded_series_are_queried_by_name_and_excluded_from_other_queries() {
    let site = Site::new().await;
    site.rules(
        "- record: app:lines:count\n  expr: 'sum by (app) (count_over_time({job=~\".+\"}[5m]))'\n\
         - alert: Many\n  expr: app:lines:count > 1\n",
    )
    .await;
    site.line(NOW - 2 * SECOND, "one").await;
    site.line(NOW - SECOND, "two").await;
    site.go_to(NOW).await;
    site.go_to(NOW + MINUTE).await;
    let many = site.rule("Many").await;
    assert_eq!(many["state"], "firing", "{many}");
    assert_eq!(
        many["alerts"][0]["labels"],
        json!({"alertname": "Many", "app": "a"}),
        "as Prometheus has them"
    );
    let end = NOW + 2 * MINUTE;
    assert_eq!(site.bed.lines(r#"{app="a"}"#, NOW - MINUTE, end).await, ["one", "two"]);
    let recorded = r#"{__recorded__="app:lines:count", app="a"}"#;
    assert_eq!(site.bed.lines(recorded, NOW - MINUTE, end).await, ["value=2", "value=2"]);
}

#[tokio::test]
async fn an_alert_keeps_firing_while_the_source_of_its_recorded_series_is_partial() {
    let site = Site::new().await;
    site.line(NOW - SECOND, "failed").await;
    site.rules(
        "- record: a:lines\n  expr: 'sum(count_over_time({job=\"j\"} |= \"failed\" [1h]))'\n\
         - record: a:twice\n  expr: a:lines * 2\n\
         - alert: Any\n  expr: a:twice > 1\n",
    )
    .await;
    site.go_to(NOW).await;
    assert_eq!(site.rule("Any").await["state"], "firing");

    site.bed.flush().await;
    site.bed.lose_packs();
    for minutes in [1, 7, 13] {
        site.go_to(NOW + minutes * MINUTE).await;
    }
    let rule = site.rule("Any").await;
    assert_eq!((&rule["state"], &rule["health"]), (&json!("firing"), &json!("unknown")), "{rule}");

    for minutes in [70, 71] {
        site.go_to(NOW + minutes * MINUTE).await;
    }
    assert_eq!(site.rule("Any").await["health"], "ok");
}

#[tokio::test]
async fn silences_are_managed_through_the_alertmanager_api_and_suppress_notifications() {
    let site = Site::new().await;
    site.rules(&FAILED.replace("  for: 1m\n", "")).await;
    let silence = json!({
        "matchers": [{"name": "alertname", "value": "Failed", "isRegex": false, "isEqual": true}],
        "startsAt": "2023-11-14T22:00:00Z", "endsAt": "2023-11-14T23:00:00Z", "createdBy": "ada", "comment": "known",
    });
    let root = "/alertmanager/api/v2";
    let (status, body) = site.bed.call("POST", &format!("{root}/silences"), Some(silence)).await;
    assert_eq!(status.as_u16(), 200, "{body}");
    let id = serde_json::from_str::<Json>(&body).unwrap()["silenceID"].as_str().unwrap().to_owned();
    site.line(NOW - SECOND, "failed").await;
    site.go_to(NOW).await;
    let site = site.restart().await;
    site.go_to(NOW + MINUTE).await;
    assert!(site.posts.notified().is_empty());
    assert_eq!(site.bed.get(&format!("{root}/silences"), &[]).await[0]["status"]["state"], "active");
    let (status, _) = site.bed.call("DELETE", &format!("{root}/silence/{id}"), None).await;
    assert_eq!(status.as_u16(), 200);
    site.go_to(NOW + 2 * MINUTE).await;
    assert_eq!(site.posts.notified().len(), 1);
}

#[tokio::test]
async fn an_invalid_receivers_file_is_a_problem_until_it_is_corrected() {
    let site = Site::new().await;
    let ruler = &site.bed.node.ruler;
    for (text, is_valid) in [("[receivers.hook", false), ("", true)] {
        std::fs::write(&ruler.parts.config.receivers, text).unwrap();
        assert_eq!(ruler.reload().is_ok(), is_valid);
        let problems = ruler.parts.metrics.problems.by_kind();
        assert_eq!(problems.iter().all(|(kind, _)| *kind != super::RECEIVERS), is_valid);
    }
}

#[tokio::test]
async fn firing_alerts_are_resolved_when_their_rule_or_group_is_removed() {
    let site = Site::new().await;
    let rule = FAILED.replace("  for: 1m\n", "");
    site.rules(&(rule.clone() + &rule.replace("Failed", "Other"))).await;
    site.line(NOW - SECOND, "failed").await;
    site.go_to(NOW).await;
    let story = |site: &Site| {
        let mut story = site.posts.notified();
        story.sort();
        story.iter().map(|(status, name)| format!("{status} {name}")).collect::<Vec<_>>()
    };
    assert_eq!(story(&site), ["firing Failed", "firing Other"]);
    site.rules(&rule).await;
    site.go_to(NOW + 6 * SECOND).await;
    assert_eq!(story(&site).len(), 2, "the least time between two messages has not passed");
    site.line(NOW + 5 * MINUTE, "failed").await;
    site.go_to(NOW + 6 * MINUTE).await;
    assert_eq!(story(&site), ["firing Failed", "firing Other", "resolved Other"]);
    assert_eq!(site.bed.call("DELETE", "/loki/api/v1/rules/n/g", None).await.0.as_u16(), 202);
    let site = site.restart().await;
    site.go_to(NOW + 7 * MINUTE).await;
    assert_eq!(story(&site), ["firing Failed", "firing Other", "resolved Failed", "resolved Other"]);
    site.go_to(NOW + 60 * MINUTE).await;
    assert_eq!(story(&site).len(), 4);
}

#[tokio::test]
async fn a_rule_above_the_series_limit_reports_an_error_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let site = Site::over(dir, &[("limits.max_query_series", "2")], None).await;
    site.rules(
        &FAILED
            .replace("  for: 1m\n", "")
            .replace("sum by (app)", "sum by (n)")
            .replace("|= ", "| logfmt |= "),
    )
    .await;
    site.line(NOW - SECOND, "failed n=1").await;
    site.go_to(NOW).await;
    for n in 2..5 {
        site.line(NOW, &format!("failed n={n}")).await;
    }
    site.go_to(NOW + MINUTE).await;
    let rule = site.rule("Failed").await;
    assert_eq!((&rule["state"], &rule["health"]), (&json!("firing"), &json!("err")), "{rule}");
    assert!(rule["lastError"].as_str().unwrap().contains("maximum number of series (2)"), "{rule}");
}

/// A chunk store whose reads block until they get a permit.
#[derive(Debug)]
struct Waiting {
    memory: InMemory,
    may_respond: Semaphore,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a store that waits")
    }
}

#[async_trait]
impl ObjectStore for Waiting {
    async fn put_opts(&self, to: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.memory.put_opts(to, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        to: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.memory.put_multipart_opts(to, options).await
    }

    async fn get_opts(&self, from: &Path, options: GetOptions) -> Result<GetResult> {
        let _turn = self.may_respond.acquire().await;
        self.memory.get_opts(from, options).await
    }

    fn delete_stream(&self, all: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.memory.delete_stream(all)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.memory.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.memory.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.memory.copy_opts(from, to, options).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_rule_does_not_delay_the_notifications_of_other_rules() {
    let waiting = Arc::new(Waiting { memory: InMemory::new(), may_respond: Semaphore::new(1000) });
    let store = ChunkStore::from_object_store(waiting.clone(), StoreOptions::default());
    let site = Site::over(tempfile::tempdir().unwrap(), &[], Some(store)).await;
    let quick = FAILED.replace("  for: 1m\n", "");
    let slow = quick.replace("Failed", "Slow").replace("app=\"a\"", "app=\"old\"");
    // The slow rule is the first of its group. The others must not wait for it.
    site.rules(&(slow + &quick)).await;
    site.bed.push(&[(&[("app", "old")], NOW - SECOND, "failed".into(), Vec::new())]).await;
    site.bed.flush().await;
    waiting.may_respond.forget_permits(1000);
    site.line(NOW - SECOND, "failed").await;
    let ruler = site.bed.node.ruler.clone();
    let name = ruler.due().pop().unwrap().name;
    let evaluation = tokio::spawn(async move { ruler.evaluate_group(&name, NOW).await });
    let names = || site.posts.notified().into_iter().map(|(_, name)| name).collect::<Vec<_>>();
    while names().is_empty() {
        site.send_notifications().await;
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert!(names() == ["Failed"] && !evaluation.is_finished());
    waiting.may_respond.add_permits(1000);
    evaluation.await.unwrap();
    site.send_notifications().await;
    assert_eq!(names(), ["Failed", "Slow"]);
}

#[tokio::test]
async fn the_alerts_of_each_site_change_on_their_own_and_fire_late_when_it_returns() {
    let (hub, logs) = (Site::new().await, Site::new().await);
    let links = TestLinks::of(&hub.bed);
    links.connect("shop", &logs.bed);
    links.connect("ferry", &logs.bed);
    links.set("ship", Behavior::Fails(SiteError::Offline));
    hub.rules("- alert: Once\n  expr: 'sum by (site) (count_over_time({app=\"a\"}[2m])) == 1'\n").await;
    let firing = async |minute: i64| -> Vec<Json> {
        hub.go_to(NOW + minute * MINUTE).await;
        hub.rule("Once").await["alerts"]
            .as_array()
            .unwrap()
            .iter()
            .map(|alert| alert["labels"]["site"].clone())
            .collect()
    };
    assert!(firing(0).await.is_empty());
    logs.line(NOW + 30 * SECOND, "failed").await;
    assert_eq!(firing(1).await, ["ferry", "shop"]);
    links.set("ferry", Behavior::Fails(SiteError::Offline));
    firing(2).await;
    assert_eq!(firing(3).await, ["ferry"]);
    links.connect("ship", &logs.bed);
    firing(4).await;
    assert_eq!(firing(5).await, ["ship", "ferry"], "late alerts are listed first");
}
