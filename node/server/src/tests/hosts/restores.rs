//! Tests of what the list shows after a crash or a restore.

use std::time::Duration;

use grapevine_base::runtime::env::WallClock;
use grapevine_pipeline::host_protocol::RECEIPT_HEADER;
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation, StoreOptions};
use serde_json::{Value, json};

use super::{NOW, Server};
use crate::backup::{BackupOptions, RestoreOptions, plan_restore, restore};
use crate::metadata::hosts::sighting::{Event, FILE, Now, Sighting};
use crate::node::open_store;
use crate::testbed::{SECOND, Testbed};

impl Server {
    async fn crash(self) -> Self {
        drop(self.monitor);
        Self::of(Box::pin(self.bed.restart()).await, self.files)
    }

    async fn restore_from(self, backup: &ChunkStore, now: i64) -> Self {
        self.bed.set_clock(now);
        let (env, config) = (self.bed.node.env.clone(), self.bed.node.config.clone());
        drop(self.monitor);
        let (dir, flags) = self.bed.stop().await;

        let plan = plan_restore(&env, backup, &RestoreOptions::default()).await.unwrap();
        Box::pin(restore(&env, &config, &open_store(&config, 1, |_| None).unwrap(), backup, plan))
            .await
            .unwrap();
        Self::of(Box::pin(Testbed::open(dir, now, flags)).await, self.files)
    }

    async fn report_with_receipt(&self, credential: &str, receipt: impl ToString) {
        let headers =
            [("Authorization", &*format!("Bearer {credential}")), (RECEIPT_HEADER, &*receipt.to_string())];

        let (status, body) = self.bed.call_with("POST", "/host/report", &headers, Some(json!({}))).await;
        assert!(status == 204 || status == 200 && body.contains("new_name"), "{status} {body}");
    }
}

#[tokio::test]
async fn a_restore_names_the_rejected_hosts_and_the_periods_that_others_have_lost() {
    let mut server = Server::new().await;
    let invitation = server.invite(json!({"labels": {"role": "web"}})).await;
    let busy = server.join_with(&invitation, "busy", 0).await.unwrap();
    let [quiet, restarted] = [server.join("quiet").await, server.join("restarted").await];
    server.push(&quiet, json!({"app": "a"}), "before").await;

    server.pass(10).await;
    let place = tempfile::tempdir().unwrap();
    let backup =
        ChunkStore::open(&StoreLocation::Directory(place.path().to_owned()), StoreOptions::default())
            .unwrap();
    Box::pin(server.bed.node.back_up(&backup, &BackupOptions::new("n1", Duration::from_secs(3600))))
        .await
        .unwrap();
    server.pass(10).await;
    let late = server.join("late").await;
    let report_all = async |server: &Server| {
        server.report_with_receipt(&busy, NOW + 20 * SECOND).await;
        server.report_with_receipt(&quiet, NOW).await;
        server.report_with_receipt(&restarted, NOW + 99 * SECOND).await;
    };

    let intact = server.restore_from(&backup, NOW + 60 * SECOND).await;
    report_all(&intact).await;
    assert_eq!(
        intact.list("admin").await,
        ["busy healthy", "late healthy", "quiet healthy", "restarted healthy"]
    );

    let mut server = Server::new().await.restore_from(&backup, NOW + 60 * SECOND).await;
    report_all(&server).await;
    assert_eq!(server.report(&late, json!({})).await, 401);
    server.pass(35).await;
    assert_eq!(
        server.list("admin").await,
        [
            "late silent unknown_credential",
            "busy degraded missing_lines",
            "quiet healthy",
            "restarted healthy restored"
        ]
    );
    let busy = server.admin("GET /hosts", Value::Null).await["hosts"][1].take();
    assert_eq!(busy["labels"], json!({"role": "web"}));
    assert!(busy.to_string().contains("from 2023-11-14T22:13:30Z to 2023-11-14T22:13:40Z"), "{busy}");
    assert_eq!(busy["problems"][0]["fix"], "grapevine host acknowledge busy --org-id=a");
    assert!(
        server.admin("POST /doctor", Value::Null).await.to_string().contains("grapevine host invite late")
    );

    server.join_with(&server.invite(json!({"name": "late"})).await, "late", 1).await.unwrap();
    server.admin("POST /host/acknowledgements", json!({})).await;
    let server = server.crash().await;
    report_all(&server).await;
    assert_eq!(
        server.list("admin").await,
        ["busy healthy", "late healthy", "quiet healthy", "restarted healthy"]
    );
}

#[tokio::test]
async fn a_saved_receipt_can_raise_an_alert_but_cannot_rule_out_a_loss() {
    let mut server = Server::new().await;
    let [busy, stale] = [server.join("busy").await, server.join("stale").await];
    server.pass(10).await;
    let place = tempfile::tempdir().unwrap();
    let backup =
        ChunkStore::open(&StoreLocation::Directory(place.path().to_owned()), StoreOptions::default())
            .unwrap();
    Box::pin(server.bed.node.back_up(&backup, &BackupOptions::new("n1", Duration::from_secs(3600))))
        .await
        .unwrap();

    let mut server = Server::new().await.restore_from(&backup, NOW + 60 * SECOND).await;
    server.report_with_receipt(&busy, format!("{}+", NOW + 20 * SECOND)).await;
    server.report_with_receipt(&stale, format!("{NOW}+")).await;
    server.pass(35).await;

    assert_eq!(server.list("admin").await, ["busy degraded missing_lines", "stale healthy restored"]);
    let alerts = server.alerts("admin").await;
    assert!(alerts.len() == 1 && alerts[0].contains("HostMissingLines"), "{alerts:?}");
}

#[tokio::test]
async fn a_restore_keeps_a_rename_if_the_disk_has_it_and_otherwise_returns_to_the_old_name() {
    let mut server = Server::new().await;
    let web = server.join("old").await;
    server.pass(10).await;
    let place = tempfile::tempdir().unwrap();
    let backup =
        ChunkStore::open(&StoreLocation::Directory(place.path().to_owned()), StoreOptions::default())
            .unwrap();
    Box::pin(server.bed.node.back_up(&backup, &BackupOptions::new("n1", Duration::from_secs(3600))))
        .await
        .unwrap();

    server.pass(10).await;
    server.admin("POST /hosts/old/rename", json!({"name": "new"})).await;
    server.report(&web, json!({})).await;
    server.bed.node.hosts.save().await;

    for (server, expected) in [(server, "new healthy"), (Server::new().await, "old healthy")] {
        let server = server.restore_from(&backup, NOW + 60 * SECOND).await;
        server.report_with_receipt(&web, NOW).await;
        assert_eq!(server.list("admin").await, [expected]);
    }
}

#[test]
fn only_a_node_that_was_not_restored_shows_that_a_restore_has_lost_nothing() {
    let reported_at = |mut seen: Sighting, seconds: i64| {
        seen.record(Event::Report, Now { wall: seconds * SECOND, listening: 0 }, 0);
        seen
    };
    let restored = |backed_up_at: i64| {
        let mut seen = reported_at(Sighting::default(), 10);
        seen.mark_restored(backed_up_at, 100);
        reported_at(seen, 110)
    };

    assert!(reported_at(Sighting::default(), 50).has_outlived(&restored(20)));
    assert!(!reported_at(Sighting::default(), 15).has_outlived(&restored(20)));
    assert!(!restored(30).has_outlived(&restored(20)) && !restored(20).has_outlived(&restored(30)));
}

#[tokio::test]
async fn strangers_add_few_names_which_only_administrators_see() {
    let mut server = Server::new().await;

    for number in 0..1_010 {
        assert_eq!(server.report(&format!("gvhost~n{number}~b~guess"), json!({})).await, 401);
    }
    server.pass(5).await;

    assert_eq!(
        [server.list("other").await, server.alerts("other").await, server.list("admin").await].concat().len(),
        0
    );
    let mut list = server.bed.node.hosts.list(None).unwrap();
    server.bed.node.hosts.add_unknown(&mut list, None);
    assert_eq!(list.hosts.len(), 1_000);
}

#[tokio::test]
async fn a_loss_is_confirmed_only_when_it_survives_a_crash() {
    let server = Server::new().await;
    let web = server.join("web").await;
    let report = json!({"losses": {"rotated": 1}});

    let obstacle = server.bed.dir.path().join(FILE.name);
    std::fs::create_dir(&obstacle).unwrap();
    for _ in 0..2 {
        assert_eq!(server.report(&web, report.clone()).await, 503);
    }
    std::fs::remove_dir(obstacle).unwrap();
    assert_eq!(server.report(&web, report).await, 204);

    let server = server.crash().await;
    server.report_with_receipt(&web, server.bed.clock.now()).await;
    assert_eq!(server.list("admin").await, ["web degraded losing_lines"]);
}
