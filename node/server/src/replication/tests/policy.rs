//! Tests that no single node's settings or disk decide for the cluster.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::Config;
use grapevine_base::config::units::{ByteSize, Period};
use grapevine_base::disk::Watermark;
use grapevine_querier::gaps::Cause;
use grapevine_storage::chunk_store::{ChunkStore, StoreOptions};
use grapevine_storage::index::{Day, TimeRange};

use super::{NOW, STREAMS, Trio, in_packs, stored};
use crate::backup::{BackupOptions, RestoreOptions};
use crate::metadata::nodes::CLUSTER_RESTORE;
use crate::metadata::nodes::gaps::tests::found;
use crate::metadata::nodes::members::Members;
use crate::metadata::nodes::restored::{RESTORED_DAYS, RestoredDays};
use crate::node::Node;
use crate::ruler::notifications::receivers::Receivers;
use crate::testbed::tls::expired_certificate;
use crate::testbed::{SECOND, Testbed};

const LATER: i64 = NOW + 10 * 86_400 * SECOND;

impl Trio {
    async fn until_members(&self, what: &str, holds: impl Fn(&Members) -> bool) {
        self.until(what, |node| holds(&node.records.as_ref().unwrap().placements().members())).await;
    }

    async fn store_lines(&self) {
        self.push(0, 0).await;
        self.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    }

    fn reload(&self, n: usize, change: impl FnOnce(&mut Config)) {
        let mut config = Config::clone(&self.bed(n).node.in_effect());
        change(&mut config);
        self.bed(n).node.reload(&config).unwrap();
    }

    async fn evict(&self, n: usize) {
        self.bed(n).set_clock(LATER);
        self.reload(n, |config| config.disk.size_max = ByteSize(1));
        self.bed(n).node.compactor.evict_if_full().await.unwrap();
    }

    async fn missing_in_backup(&self, n: usize) -> String {
        let memory = Arc::new(object_store::memory::InMemory::new());
        let place = ChunkStore::from_object_store(memory, StoreOptions::default());
        let options = BackupOptions::new("host", Duration::from_secs(86_400));

        Box::pin(self.bed(n).node.back_up(&place, &options)).await.unwrap().missing.concat()
    }

    /// The number of streams that a query finds, and its warnings.
    async fn result(&self, n: usize) -> (usize, String) {
        let params =
            [("query", r#"{app=~".+"}"#), ("start", &NOW.to_string()), ("end", &(NOW + SECOND).to_string())];
        let body = self.bed(n).get("/loki/api/v1/query_range", &params).await;
        (
            body["data"]["result"].as_array().unwrap().len(),
            body.get("warnings").map(ToString::to_string).unwrap_or_default(),
        )
    }
}

/// Three nodes with two copies of each line on their own disks.
async fn with_two_copies() -> Trio {
    let trio =
        Trio::with(false, &[("cluster.replication_factor", "2"), ("cluster.forget_after", "30s")]).await;
    trio.store_lines().await;
    trio.until_members("the days", |members| storing(members) == 3).await;
    trio.until("all copies", |_| {
        (0..3).map(|n| in_packs(&trio.bed(n).node)).sum::<u64>() == 2 * STREAMS as u64
    })
    .await;
    trio
}

/// The warnings of an alert rule that runs days after the lines were stored.
async fn later_warnings(trio: &Trio, n: usize) -> String {
    let parameters = [("query", r#"count_over_time({app=~".+"}[5m])"#), ("time", &LATER.to_string())];

    trio.bed(n).get("/loki/api/v1/query", &parameters).await["warningDetails"].to_string()
}

fn storing(members: &Members) -> usize {
    members.records.values().filter(|record| !record.stored_days.is_empty()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_learn_of_missing_receivers_and_of_an_expiring_certificate() {
    let trio = Trio::new(true).await;
    let missing =
        |node: &Node| node.metrics.problems.find("missing_receivers", "").map(|problem| problem.description);
    let add_receiver = |n: usize| {
        let receivers = Receivers::parse("[receivers.a]\nwebhook = 'http://a.invalid/'", "".as_ref());
        trio.bed(n).node.ruler.tell_these(receivers.unwrap());
    };
    trio.until_members("the records", |members| members.records.len() == 3).await;
    assert_eq!(missing(&trio.bed(0).node), None);

    add_receiver(0);
    trio.until("the report", |node| missing(node).is_some_and(|text| text.contains("on `n1`, `n2`,"))).await;
    (1..3).for_each(add_receiver);
    trio.until("its end", |node| missing(node).is_none()).await;

    trio.bed(2).node.ruler.check_certificates(&[expired_certificate()], &[]);
    trio.until("the alert", |node| {
        node.ruler.certificate_findings().iter().any(|one| one.name == "https/n2")
    })
    .await;
    trio.bed(2).node.ruler.check_certificates(&[], &[]);
    trio.until("its end", |node| node.ruler.certificate_findings().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_retention_is_reported_and_applies_once_the_last_node_has_it() {
    let trio = Trio::new(true).await;
    trio.store_lines().await;
    let shorten =
        |n| trio.reload(n, |config| config.limits.retention_period = "2d".parse::<Period>().unwrap());
    (0..2).for_each(shorten);
    trio.until("the report", |node| {
        let problem = node.metrics.problems.find("differing_setting", "limits.retention_period");
        problem.is_some_and(|problem| problem.description.contains("on `n2` differs"))
    })
    .await;
    assert_eq!(
        trio.bed(1).get("/ring", &[]).await["differing_settings"].to_string(),
        r#"{"limits.retention_period":["n2"]}"#
    );
    (0..3).for_each(|n| trio.bed(n).set_clock(LATER));
    trio.bed(0).node.compactor.expire().await.unwrap();
    assert_eq!(trio.result(2).await, (STREAMS, String::new()));
    shorten(2);
    trio.until("the change", |node| {
        node.compactor.expiry().retention.is_day_expired("fake", Day::of(NOW), LATER)
    })
    .await;
    trio.bed(0).node.compactor.expire().await.unwrap();
    assert_eq!(stored(trio.store.path()), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_one_nodes_size_limit_nor_a_foreign_node_empties_a_shared_store() {
    let mut trio = Trio::new(true).await;
    trio.store_lines().await;
    trio.bed(0).node.compactor.expire().await.unwrap();
    trio.evict(1).await;
    // The foreign node starts before the store is claimed.
    let marker = trio.store.path().join("@cluster");
    let owner = std::fs::read(&marker).unwrap();
    std::fs::remove_file(&marker).unwrap();
    let flags = [("chunk_store", trio.store.path().to_str().unwrap()), ("limits.retention_period", "2d")];
    let foreign = Testbed::new(NOW, &flags).await;
    foreign.node.compactor.reconcile().await.unwrap();
    foreign.node.compactor.expire().await.unwrap();
    std::fs::write(&marker, owner).unwrap();
    foreign.set_clock(LATER);
    assert!(
        foreign.node.compactor.expire().await.unwrap_err().to_string().contains("belongs to the cluster")
    );
    assert_eq!(trio.result(0).await, (STREAMS, String::new()));
    for n in 0..3 {
        trio.stop(n).await;
    }
    std::fs::remove_file(marker).unwrap();
    foreign.node.compactor.expire().await.unwrap();
    assert_eq!(stored(trio.store.path()), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_day_is_complete_or_has_a_warning_or_is_gone() {
    let trio = with_two_copies().await;
    trio.evict(2).await;
    for n in 0..3 {
        assert_eq!(trio.result(n).await, (STREAMS, String::new()));
    }
    trio.evict(1).await;
    assert!(trio.result(0).await.1.contains("evicted 2026-11-26"));
    trio.until("the problem", |_| {
        trio.bed(1)
            .node
            .metrics
            .problems
            .find("evicted_days", "")
            .is_some_and(|problem| problem.description.contains("2026-11-26"))
    })
    .await;
    assert!(trio.bed(1).get("/damage", &[]).await["lost_days"].is_null(), "an eviction is no damage");
    let replication = trio.bed(1).node.replication.as_ref().unwrap();
    replication.pack_sync.sync_with_all(&replication.placement(), 2).await.unwrap();
    assert_eq!(in_packs(&trio.bed(1).node), 0, "the periodic sync skips an evicted day");
    assert!(trio.bed(1).call("POST", "/damage/acknowledge", None).await.1.contains("evicted 2026-11-26"));
    trio.bed(2).call("POST", "/damage/acknowledge", None).await;
    for n in 0..3 {
        assert_eq!(trio.result(n).await, (in_packs(&trio.bed(0).node) as usize, String::new()));
    }
    trio.evict(0).await;
    trio.until_members("the last eviction", |members| storing(members) == 0).await;
    assert_eq!(trio.result(0).await, (0, String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_an_evicted_day_as_unreadable_while_its_other_replica_is_down() {
    let mut trio = with_two_copies().await;
    trio.evict(2).await;
    assert!(!trio.bed(0).call("POST", "/doctor", None).await.1.contains("all_replicas_down"));

    let _stopped = trio.stop(1).await;
    trio.until_members("the absence", |members| !members.unconfirmed.is_empty()).await;
    let (_, found) = trio.bed(0).call("POST", "/doctor", None).await;
    assert!(found.contains("all_replicas_down") && found.contains("entries of 2026-11-26"), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_disks_are_reported_only_if_they_may_have_held_all_copies() {
    let mut trio = Trio::with(false, &[("cluster.replication_factor", "2")]).await;
    trio.store_lines().await;
    for (round, emptied) in [(1, &[2][..]), (2, &[1, 2])] {
        trio.until_members("all days", |members| {
            let is_whole = members.records.values().all(|record| record.lost_days.is_empty());
            is_whole && members.unconfirmed.is_empty() && storing(members) == 3
        })
        .await;
        assert!(!trio.result(0).await.1.contains("backup"));
        let mut stopped = Vec::new();
        for n in emptied {
            stopped.push((*n, trio.stop(*n).await.1));
        }
        let now = NOW + round * 10 * SECOND;
        for (n, flags) in stopped {
            trio.start_at(now, n, (tempfile::tempdir().unwrap(), flags)).await;
        }
        trio.until_active(3).await;
    }
    trio.until_members("the loss", |members| !members.is_replicated(Day::of(NOW).0)).await;
    assert!(trio.result(0).await.1.contains("entries of 2026-11-26 may be missing, because `n1`, `n2`"));
    trio.until("the problem", |_| {
        trio.bed(1).node.metrics.problems.find("lost_days", "lost_disks").is_some()
    })
    .await;
    trio.bed(1).call("POST", "/damage/acknowledge", None).await;
    trio.until_members("the end of the warning", |members| members.is_replicated(Day::of(NOW).0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_an_emptied_node_is_incomplete_while_its_other_replica_is_down() {
    let mut trio = Trio::with(false, &[("cluster.replication_factor", "2")]).await;
    trio.store_lines().await;
    trio.until_members("the days", |members| storing(members) == 3).await;

    trio.stop(1).await;
    let (_, flags) = trio.stop(2).await;
    trio.start_at(NOW + 10 * SECOND, 2, (tempfile::tempdir().unwrap(), flags)).await;
    trio.until_members("the gap", |members| !found(members, Cause::AbsentNodes, TimeRange::ALL).is_empty())
        .await;

    let missing = trio.missing_in_backup(2).await;
    assert!(missing.contains("the absent nodes may have all copies"), "{missing}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_replicas_flush_the_streams_of_a_full_node() {
    let trio = Trio::new(false).await;
    trio.bed(2).node.disk.set(Watermark::Refuse, "full".into());
    trio.store_lines().await;
    trio.until("all lines in packs", |_| in_packs(&trio.bed(0).node) == STREAMS as u64).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_node_with_receivers_notifies_for_all_tenants() {
    let trio = Trio::new(true).await;
    let file = trio.bed(1).dir.path().join("receivers.toml");
    std::fs::write(&file, "[receivers.pager]\nwebhook = 'http://127.0.0.1:1/'").unwrap();
    trio.bed(1).node.ruler.tell_these(Receivers::read(&file).unwrap());
    trio.until("the choice", |node| {
        (0..20).all(|tenant| node.ruler.is_notifier(&format!("t{tenant}")) == node.ruler.has_listeners())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_nodes_accept_pushes_after_all_were_stopped_in_turn() {
    let (mut trio, mut stopped) = (Trio::new(false).await, Vec::new());
    trio.push(0, 0).await;
    for n in 0..3 {
        trio.bed(n).node.replication.as_ref().unwrap().prepare_stop().await;
        stopped.push(trio.stop(n).await);
    }
    trio.start(0, stopped.remove(0)).await;
    // Both nodes get new ports, so the second must be told where the first is.
    let address = trio.bed(0).node.cluster.as_ref().unwrap().address();
    let (dir, mut flags) = stopped.remove(0);
    let (_, token) = flags.iter_mut().find(|(name, _)| name == "cluster.join").unwrap();
    *token = format!("{}@{address}", token.split_once('@').unwrap().0);
    trio.start(1, (dir, flags)).await;
    trio.until("the other node", |node| node.replication.as_ref().unwrap().living() == 2).await;
    trio.push(0, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undoing_a_retention_rule_needs_a_restore_of_every_node_and_says_so() {
    let mut trio = Trio::new(false).await;
    trio.store_lines().await;
    let place = ChunkStore::from_object_store(
        Arc::new(object_store::memory::InMemory::new()),
        StoreOptions::default(),
    );
    Box::pin(trio.bed(0).node.back_up(&place, &BackupOptions::new("host", Duration::from_secs(86_400))))
        .await
        .unwrap();
    trio.until_members("all records", |members| members.records.len() == 3).await;
    let day = trio.bed(0).node.index.day(Day::of(NOW)).unwrap().unwrap();
    let stream = day.read(|snapshot| snapshot.places(snapshot.packs()?[0].0)).unwrap()[0].0;
    day.hide_streams("fake", &[stream]).unwrap();
    drop(day);
    for (n, is_whole_cluster, unrestored) in [(0, false, 0), (0, true, 2), (1, true, 1), (2, true, 0)] {
        let node = &trio.bed(n).node;
        let (env, config, store) = (node.env.clone(), node.config.clone(), node.store.clone());
        let stopped = trio.stop(n).await;
        let mut plan = crate::backup::plan_restore(&env, &place, &RestoreOptions::default()).await.unwrap();
        if is_whole_cluster {
            plan.for_whole_cluster();
        }
        let report = Box::pin(crate::backup::restore(&env, &config, &store, &place, plan)).await.unwrap();
        assert_eq!(report.missing.concat().contains("--whole-cluster"), !is_whole_cluster, "{report:?}");
        trio.start(n, stopped).await;
        trio.until_members("the records", |members| {
            members.unconfirmed.is_empty() && members.unrestored().len() == unrestored
        })
        .await;
        assert_eq!(trio.result(1).await.1.contains("restored without"), unrestored > 0);
        assert!(!later_warnings(&trio, 1).await.contains("restored without"));

        if unrestored == 1 {
            let env = trio.bed(2).node.env.clone();
            let stopped = trio.stop(2).await;
            RESTORED_DAYS
                .write(&env, RestoredDays { is_partial: true, ..RestoredDays::default() })
                .await
                .unwrap();
            CLUSTER_RESTORE.write(&env, 77).await.unwrap();
            trio.start(2, stopped).await;
            trio.until_members("the incomplete restore", |members| {
                members.records.values().any(|record| record.partial_restore_id == 77)
                    && members.unrestored() == ["n2"]
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_eviction_from_a_shared_store_holds_for_all_nodes_and_is_no_damage() {
    let trio = Trio::with(true, &[("disk.size_max", "1B")]).await;
    trio.store_lines().await;
    trio.until("the packs", |node| in_packs(node) == STREAMS as u64).await;
    trio.until_members("all records", |members| members.is_complete).await;

    // The day is still today for the other nodes.
    trio.evict(0).await;
    let has_ended = |members: &Members| {
        members.records.values().any(|record| record.shared_evictions.values().eq([&true]))
    };
    trio.until_members("the end of the eviction", has_ended).await;

    for n in 0..3 {
        let node = &trio.bed(n).node;
        node.compactor.evict_if_full().await.unwrap();
        assert_eq!(in_packs(node), 0);
    }

    for n in 0..3 {
        let node = &trio.bed(n).node;
        node.compactor.reconcile().await.unwrap();
        assert_eq!((trio.result(n).await, node.metrics.missing_packs.get()), ((0, String::new()), 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_day_is_repaired_after_a_restart_with_enough_room() {
    let mut trio = with_two_copies().await;
    let lines = in_packs(&trio.bed(2).node);
    trio.evict(2).await;
    trio.until_members("the eviction", |members| found(members, Cause::Evicted, TimeRange::ALL).len() == 1)
        .await;
    let stopped = trio.stop(2).await;
    trio.start_at(LATER, 2, stopped).await;
    trio.until_members("the repair", |members| {
        found(members, Cause::Evicted, TimeRange::ALL).is_empty() && members.unconfirmed.is_empty()
    })
    .await;
    assert_eq!(in_packs(&trio.bed(2).node), lines);
    trio.evict(1).await;
    assert_eq!(trio.result(2).await.0, STREAMS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_is_still_reported_after_one_of_the_affected_nodes_has_left() {
    let mut trio = with_two_copies().await;
    trio.evict(1).await;
    trio.evict(2).await;
    trio.bed(2).node.replication.as_ref().unwrap().hand_over(super::SOON, |_| {}).await.unwrap();
    trio.stop(2).await;
    trio.until_members("the departure", |members| members.size == 2).await;
    assert!(trio.result(0).await.1.contains("evicted 2026-11-26"));
    trio.bed(0).call("POST", "/damage/acknowledge", None).await;
    trio.until_members("the end of the warning", |members| members.is_replicated(Day::of(NOW).0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_forgotten_nodes_one_by_one_does_not_hide_the_loss() {
    let mut trio = with_two_copies().await;
    let stopped = [(1, trio.stop(1).await.1), (2, trio.stop(2).await.1)];
    trio.until_members("the failures", |members| members.unconfirmed.len() + members.forgotten.len() == 2)
        .await;
    trio.until_members("the removal", |members| members.forgotten.len() == 2).await;
    let deletes = trio.bed(0).node.deletes.clone();
    deletes.create("fake", r#"{app="a"}"#, 0, NOW).await.unwrap();
    deletes.mark_processed("fake", &deletes.list("fake")[0].id).await.unwrap();
    trio.until_members("the takeover", |members| {
        members.records.values().any(|record| record.ranges == Some(vec![(0, u64::MAX)]))
    })
    .await;
    trio.until_members("the dates", |members| {
        members.records.values().any(|record| record.forgotten_on.len() == 2)
    })
    .await;
    assert!(trio.result(0).await.1.contains("entries of the days up to 2026-11-2"));
    assert!(!later_warnings(&trio, 0).await.contains("forgotten_nodes"));
    assert!(trio.bed(0).call("POST", "/doctor", None).await.1.contains("all_replicas_down"));
    trio.until("the confirmation", |_| deletes.cluster_progress(&deletes.list("fake")[0]) == 100).await;
    assert_eq!(trio.bed(0).get("/loki/api/v1/delete", &[]).await[0]["status"], "99% Complete");
    for (n, flags) in stopped {
        trio.start_at(NOW + 100 * SECOND, n, (tempfile::tempdir().unwrap(), flags)).await;
        trio.until_active(n + 1).await;
        trio.until_members("the repair", |members| {
            members.unconfirmed.is_empty() && !members.is_syncing() && storing(members) == 3
        })
        .await;
        let (_, warnings) = trio.result(n).await;
        assert!(warnings.contains("entries of 2026-11-26 may be missing"), "n{n}: {warnings}");
        trio.until("the same forgotten nodes", |node| {
            node.cluster.as_ref().unwrap().forgotten().len() == 2 - n
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_for_an_absent_node_wait_for_room_and_go_before_any_day() {
    const LINES: u64 = 100;
    let mut trio =
        Trio::with(false, &[("cluster.replication_factor", "2"), ("cluster.forget_after", "30s")]).await;
    for n in 0..LINES {
        trio.bed(0).push(&[(&[("app", &format!("s{n}"))], NOW, "line".to_owned(), Vec::new())]).await;
    }
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("all copies", |_| (0..3).map(|n| in_packs(&trio.bed(n).node)).sum::<u64>() == 2 * LINES).await;

    let node = trio.bed(0).node.clone();
    let own_lines = in_packs(&node);
    let own_bytes = crate::compactor::disk_eviction::sizes(&node.index).unwrap()[0].1;
    let is_reported = || node.metrics.problems.find("missing_copies", "").is_some();
    for n in 0..2 {
        trio.bed(n).set_clock(LATER);
    }

    // The third node may not leave, and its failure evicts nothing.
    trio.reload(0, |config| config.disk.size_max = ByteSize(own_bytes));
    assert!(trio.bed(2).call("POST", "/leave", None).await.1.contains("node `n0` would receive"));
    trio.stop(2).await;
    trio.until_members("the failure", |members| members.unconfirmed.len() + members.forgotten.len() == 1)
        .await;
    trio.until_members("the takeover", |members| found(members, Cause::NoRoom, TimeRange::ALL).len() == 1)
        .await;
    trio.until_members("the other copy", |members| {
        in_packs(&trio.bed(1).node) == LINES && !members.is_syncing() && is_reported()
    })
    .await;
    node.compactor.evict_if_full().await.unwrap();
    assert_eq!((in_packs(&node), trio.result(0).await.0), (own_lines, LINES as usize));

    trio.reload(0, |config| config.disk.size_max = ByteSize(0));
    node.workers.get("learn").unwrap().run_now().await.unwrap();
    trio.until("the copies", |_| in_packs(&node) == LINES && !is_reported()).await;

    trio.reload(0, |config| config.disk.size_max = ByteSize(own_bytes));
    node.compactor.evict_if_full().await.unwrap();
    trio.until("the release", |_| in_packs(&node) == own_lines && is_reported()).await;
    assert_eq!(node.metrics.days_dropped.get(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_the_only_disk_that_had_not_evicted_a_day_is_reported_after_restarts() {
    let mut trio = with_two_copies().await;
    trio.evict(0).await;
    trio.evict(1).await;
    let (_, flags) = trio.stop(2).await;
    trio.start_at(LATER, 2, (tempfile::tempdir().unwrap(), flags)).await;
    trio.until_members("the loss", |members| storing(members) == 0 && members.unconfirmed.is_empty()).await;

    let stopped = trio.stop(1).await;
    trio.start_at(LATER, 1, stopped).await;
    trio.until_members("the restart", |members| members.unconfirmed.is_empty() && members.size == 3).await;
    let records = trio.bed(1).node.records.as_ref().unwrap();
    let members = records.placements().members();
    let mut record = members.records[&"n1".parse().unwrap()].clone();
    let mut holding = records.placements().holding.lock().unwrap().clone();
    holding.on_synced(&members, &record.lost_days);
    holding.describe(&mut record);

    assert_eq!(record.evicted_days, [Day::of(NOW).0].into());
    assert!(!found(&members, Cause::LostDisks, TimeRange::ALL).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_incomplete_without_all_replicas_of_a_range_and_after_a_start_without_the_others() {
    let mut trio =
        Trio::with(true, &[("cluster.replication_factor", "1"), ("cluster.write_acks", "1")]).await;
    trio.store_lines().await;
    trio.stop(2).await;
    trio.until("the outage", |node| node.replication.as_ref().unwrap().living() == 2).await;
    assert!(trio.missing_in_backup(0).await.contains("all replicas of some streams are down"));

    let [first, _] = [trio.stop(0).await, trio.stop(1).await];
    trio.start(0, first).await;
    assert!(trio.missing_in_backup(0).await.contains("cut off from its cluster"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_half_of_a_cluster_is_incomplete_until_the_lost_nodes_are_dismissed() {
    let trio = Trio::new(true).await;
    trio.store_lines().await;
    let cluster = trio.bed(0).node.cluster.as_ref().unwrap();
    let lost = ["a", "b", "c"].map(|name| name.parse().unwrap());

    cluster.adopt_forgotten(lost.to_vec()).await.unwrap();
    assert!(trio.missing_in_backup(0).await.contains("grapevine cluster forget"));

    cluster.dismiss(&lost[0]).await.unwrap();
    assert!(trio.missing_in_backup(0).await.contains("grapevine cluster forget b"));

    cluster.dismiss(&lost[1]).await.unwrap();
    cluster.dismiss(&lost[2]).await.unwrap();
    assert_eq!(trio.missing_in_backup(0).await, "");
}
