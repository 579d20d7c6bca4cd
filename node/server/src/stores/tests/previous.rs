//! Tests that a change of `chunk_store` loses nothing.

use super::{
    DAY, NOW, Share, assert_complete, damage, filled, own, packs, problems, query, restart_with, run_move,
};
use crate::testbed::Testbed;

#[tokio::test]
async fn packs_follow_the_setting_in_both_directions() {
    let (share, mut bed) = (Share::new(), filled(&[]).await);
    for (store, expected) in [(share.name(), (0, 3)), ("", (3, 0))] {
        bed = restart_with(bed, &[("chunk_store", store)]).await;
        assert_complete(&bed).await;
        run_move(&bed).await.unwrap();
        assert_eq!((packs(&own(&bed)).len(), packs(&share.path).len()), expected);
        bed = bed.restart().await;
        assert!(bed.node.store.tiers().is_empty());
        assert_complete(&bed).await;
    }
}

#[tokio::test]
async fn an_unmounted_previous_store_is_named_and_not_reported_as_lost() {
    let share = Share::new();
    let bed = filled(&[("chunk_store", share.name())]).await;
    share.unmount();
    let bed = restart_with(bed, &[]).await;
    run_move(&bed).await.unwrap_err();
    bed.node.compactor.reconcile().await.unwrap_err();
    let (_, warnings) = query(&bed, NOW - 20 * DAY).await;
    assert!(warnings.contains("2026-11-16") && warnings.contains(share.name()), "{warnings}");
    assert_eq!(problems(&bed), ["store_unavailable"]);
    share.mount();
    run_move(&bed).await.unwrap();
    assert!(problems(&bed).is_empty());
    assert_complete(&bed).await;
}

#[tokio::test]
async fn a_store_under_a_new_name_keeps_its_packs() {
    for is_link in [false, true] {
        let (old, new) = (Share::new(), Share::new());
        let bed = filled(&[("chunk_store", old.name())]).await;
        match is_link {
            true => std::os::unix::fs::symlink(&old.path, &new.path).unwrap(),
            false => std::fs::rename(&old.path, &new.path).unwrap(),
        }
        let bed = restart_with(bed, &[("chunk_store", new.name())]).await;
        run_move(&bed).await.unwrap();
        assert_eq!((packs(&new.path).len(), bed.node.store.tiers().len()), (3, 0));
        assert_complete(&bed).await;
    }
}

#[tokio::test]
async fn a_link_to_the_nodes_own_packs_is_not_emptied() {
    let (link, bed) = (Share::new(), filled(&[]).await);
    std::os::unix::fs::symlink(own(&bed), &link.path).unwrap();
    let bed = restart_with(bed, &[("chunk_store", link.name())]).await;
    run_move(&bed).await.unwrap();
    assert_eq!(packs(&own(&bed)).len(), 3);
}

#[tokio::test]
async fn an_unreachable_store_is_forgotten_without_an_index_only_if_it_was_never_used() {
    for was_used in [false, true] {
        let share = Share::new();
        let flags = [("chunk_store", share.name())];
        let bed = if was_used { filled(&flags).await } else { Testbed::new(NOW, &flags).await };
        let (dir, _) = bed.stop().await;
        std::fs::remove_dir_all(&share.path).unwrap();
        if was_used {
            std::fs::remove_dir_all(dir.path().join("index")).unwrap();
        }
        let bed = Testbed::open(dir, NOW, Vec::new()).await;
        bed.node.compactor.prepare().await;
        bed.push(&[(&[("app", "a")], NOW, "new".to_owned(), Vec::new())]).await;
        bed.flush().await;
        bed.node.compactor.reconcile().await.unwrap_err();
        assert_eq!(run_move(&bed).await.is_err(), was_used);
    }
}

#[tokio::test]
async fn a_damaged_pack_stays_and_the_others_move() {
    let (share, bed) = (Share::new(), filled(&[]).await);
    damage(&packs(&own(&bed))[1]);
    let bed = restart_with(bed, &[("chunk_store", share.name())]).await;
    run_move(&bed).await.unwrap_err();
    assert_eq!((packs(&own(&bed)).len(), packs(&share.path).len()), (1, 2));
    assert!(problems(&bed).contains(&"move_blocked"));
}

#[tokio::test]
async fn a_backup_replaces_a_lost_previous_store() {
    let (share, backup) = (Share::new(), Share::new());
    let bed = filled(&[("chunk_store", share.name())]).await;
    backup.back_up(&bed).await.unwrap();
    share.unmount();
    let (bed, report) = backup.restore(restart_with(bed, &[]).await).await;
    assert!(report.is_complete() && report.warnings.concat().contains(share.name()), "{report:?}");
    run_move(&bed).await.unwrap();
    assert_complete(&bed).await;
}

#[tokio::test]
async fn a_damaged_copy_in_the_new_store_is_replaced_from_the_previous_one() {
    let share = Share::new();
    let bed = filled(&[]).await;
    let original = packs(&own(&bed)).remove(1);
    let copy = share.path.join(original.strip_prefix(own(&bed)).unwrap());
    std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
    std::fs::copy(&original, &copy).unwrap();
    damage(&copy);

    let bed = restart_with(bed, &[("chunk_store", share.name())]).await;
    assert_eq!(query(&bed, NOW - 20 * DAY).await.0, 4);

    run_move(&bed).await.unwrap();
    assert_complete(&bed).await;
}

#[tokio::test]
async fn a_second_copy_of_an_uploaded_pack_leaves_the_spool() {
    let bed = filled(&[]).await;
    let pack = packs(&own(&bed)).remove(0);
    let name = pack.strip_prefix(own(&bed)).unwrap().to_str().unwrap().replace('/', "@");
    let copy = bed.dir.path().join("spool").join(name);
    std::fs::copy(&pack, &copy).unwrap();

    bed.flush().await;
    assert!(!copy.exists());
    assert_complete(&bed).await;
}

#[tokio::test]
async fn a_restore_warns_if_the_node_will_evict_days() {
    let backup = Share::new();
    backup.back_up(&filled(&[]).await).await.unwrap();

    for (limit, warns) in [("100", true), ("1MB", false)] {
        let (_bed, report) = backup.restore(Testbed::new(NOW, &[("disk.size_max", limit)]).await).await;
        assert_eq!(report.warnings.concat().contains("will evict"), warns, "{report:?}");
    }
}
