//! Lines that were removed on purpose are no finding, and the advice for each finding ends it.

use std::time::Duration;

use grapevine_base::config::units::Period;
use grapevine_base::runtime::env::WallClock;

use super::reverts::reverted;
use super::{
    At, BackupOptions, BackupReport, BackupTarget, DAY, KEEP, NOW, SECOND, Status, Testbed, back_up, fill,
    flip, lines, list, node, own_packs, problems, process_delete_request,
};
use crate::backup::destinations::Destination;

fn advice(bed: &Testbed, kind: &'static str) -> String {
    bed.node.metrics.problems.find(kind, "").unwrap().fix
}

/// Does what a `backup` or `restore` command does, and checks that no finding remains, also after the next backup.
async fn assert_ends_finding(mut bed: Testbed, place: &BackupTarget, command: &str) -> Testbed {
    let words: Vec<&str> = command.split(" # ").next().unwrap().split(' ').collect();
    let value = |flag: &str| words.iter().position(|word| *word == flag).map(|at| words[at + 1]);

    match words[..2] {
        ["grapevine", "restore"] => {
            let (node, number) = value("--at").unwrap().split_once('/').unwrap();
            let at = At::Snapshot { node: Some(node.to_owned()), number: number.parse().unwrap() };
            bed = Box::pin(place.restore_into(bed, at)).await.0;
        }
        ["grapevine", "backup"] => {
            let keep: Duration = value("--keep").unwrap_or("30d").parse::<Period>().unwrap().0;
            let allow_smaller = words.contains(&"--allow-smaller");
            let options = BackupOptions { allow_smaller, ..BackupOptions::new("n1", keep) };
            Box::pin(bed.node.back_up(&place.store, &options)).await.unwrap();
        }
        _ => panic!("unknown advice: {command}"),
    }

    for _ in 0..2 {
        let found = problems(&bed);
        assert!(!found.iter().any(|kind| kind.ends_with("_backup")), "{found:?} after {command}");
        place.take(&bed).await;
    }
    bed
}

#[tokio::test]
async fn lines_that_were_removed_on_purpose_are_no_finding() {
    let debug = r#"[{selector = '{level="debug"}', period = "2d"}]"#;
    let settings =
        [("limits.retention_period", "2d"), ("limits.retention_stream", debug), ("disk.size_max", "1B")];

    for setting in settings.map(Some).into_iter().chain([None]) {
        let bed = node().await;
        let place = BackupTarget::new();
        let entry = |level: &'static [(&'static str, &'static str)], line: &str| {
            (level, NOW - SECOND, line.to_owned(), Vec::new())
        };
        let mut entries = vec![entry(&[("app", "a")], "fine")];
        entries.extend((0..8).map(|n| entry(&[("app", "a"), ("level", "debug")], &format!("card {n}"))));
        bed.push(&entries).await;
        place.take(&bed).await;

        let (dir, mut flags) = bed.stop().await;
        flags.extend(setting.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let bed = Box::pin(Testbed::open(dir, NOW, flags)).await;
        if setting.is_none() {
            bed.node.deletes.create("fake", r#"{app="a"} |= "card""#, NOW - DAY, NOW).await.unwrap();
        }
        for day in 1..=5 {
            bed.set_clock(NOW + day * DAY);
            Box::pin(bed.node.compactor.expire()).await.unwrap();
        }
        fill(&bed, &["new"]).await;

        match setting {
            None => process_delete_request(&bed).await,
            Some(_) => {
                Box::pin(bed.node.compactor.evict_if_full()).await.unwrap();
                bed.node.compactor.compact().await.unwrap();
            }
        }

        let report = place.take(&bed).await;
        assert!(report.lines <= 2, "{setting:?}: {report:?}");
        assert_eq!(report.loss, None, "{setting:?}");
        assert!(!list(&place.store).await.unwrap()[0].held);
    }
}

#[tokio::test]
async fn either_advice_ends_the_finding_of_a_reverted_or_emptied_node() {
    for (is_emptied, gives_up) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut bed, place) = Box::pin(reverted(1)).await;
        if is_emptied {
            bed = node().await;
        }
        assert_eq!(place.take(&bed).await.shrinkage.is_some(), is_emptied);

        let advice = advice(&bed, "failed_backup");
        let command = if gives_up { advice.split_once("instead: ").unwrap().1 } else { &advice };
        let bed = Box::pin(assert_ends_finding(bed, &place, command)).await;

        assert_eq!(lines(&bed).await.contains(&"lost".to_owned()), !gives_up);
    }
}

#[tokio::test]
async fn the_advice_for_a_stale_backup_keeps_the_snapshots_as_long_as_before() {
    let bed = node().await;
    let place = BackupTarget::new();
    place.take(&bed).await;
    bed.set_clock(NOW + 3 * DAY);
    bed.node.check_backups().await;

    let advice = advice(&bed, "stale_backup");
    assert!(advice.ends_with(&format!(" --keep {}", Period(KEEP))), "{advice}");
    Box::pin(assert_ends_finding(bed, &place, &advice)).await;
}

#[tokio::test]
async fn the_advice_for_a_pack_that_only_the_backup_has_found_damaged_ends_the_finding() {
    for harm in [flip, |path: &std::path::Path| std::fs::remove_file(path).unwrap()] {
        let bed = node().await;
        let place = BackupTarget::new();
        fill(&bed, &["1", "2"]).await;
        harm(&own_packs(&bed)[0]);
        place.take(&bed).await;

        let advice = advice(&bed, "failed_backup");
        assert!(advice.contains("workers run scrub") && advice.contains("acknowledge"), "{advice}");
        Box::pin(bed.node.compactor.scrub(true)).await.unwrap_err();
        bed.call("POST", "/damage/acknowledge", None).await;

        Box::pin(assert_ends_finding(bed, &place, &advice)).await;
    }
}

#[tokio::test]
async fn the_advice_for_a_failed_run_names_what_a_repetition_needs() {
    let mut bed = node().await;
    let place = BackupTarget::new();
    let options = BackupOptions::new("n1", KEEP);
    let first = place.take(&bed).await;

    let load = || Destination::load(bed.dir.path(), "s3://logs").unwrap();
    load().record(&first).unwrap();
    let remembering = BackupOptions { last_snapshot: load().last_snapshot().cloned(), ..options.clone() };
    let gone = Box::pin(bed.node.back_up(&BackupTarget::new().store, &remembering)).await;

    bed.push(&[(&[("app", "a")], bed.clock.now(), "unflushed".to_owned(), Vec::new())]).await;
    let unreached = Box::pin(back_up(&bed.node.env, &bed.node.store, &place.store, &options, None)).await;
    let error = Some("denied".to_owned());

    for (outcome, needed) in [
        (gone, "--start-over"),
        (unreached, "while the node runs"),
        (Ok(BackupReport { prune_error: error.clone(), ..first.clone() }), "--keep 36500d"),
        (Ok(BackupReport { encryption_error: error, ..first }), "s3.sse"),
        (Err(anyhow::anyhow!("denied")), "once the cause is removed"),
    ] {
        bed.node.record_backup(Status::of_run(&outcome, "s3://logs")).await;

        let advice = advice(&bed, "failed_backup");
        assert!(advice.contains(needed), "{advice}");
        bed = Box::pin(assert_ends_finding(bed, &place, &advice)).await;
    }
}
