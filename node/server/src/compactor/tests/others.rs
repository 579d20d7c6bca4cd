//! Tests of maintenance on a node that is a replica of only some streams.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use grapevine_base::config::limits::retention::Retention;
use grapevine_base::workers::Workers;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::index::{Day, Index, PackId, TokenRanges};
use grapevine_storage::stream::StreamId;

use super::{Bed, DAY};
use crate::compactor::Compactor;
use crate::compactor::ownership::Ownership;
use crate::compactor::storage::Storage;

/// An ownership that covers only the streams with these tokens.
#[derive(Debug)]
struct Keeps {
    reach: TokenRanges,
    /// A pack whose replacement this node has not learned of yet.
    replaced: Arc<Mutex<Option<Replaced>>>,
    never_learns: bool,
    never_settles: bool,
}

type Replaced = (Arc<Index>, PackId);

impl Keeps {
    fn streams(reach: TokenRanges) -> Self {
        Keeps { reach, replaced: Arc::default(), never_learns: false, never_settles: false }
    }
}

impl Ownership for Keeps {
    fn tends(&self, _: &str) -> bool {
        false
    }

    fn packs(&self, _: StreamId) -> bool {
        false
    }

    fn deletes(&self, _: &str) -> bool {
        false
    }

    fn sees_all(&self) -> bool {
        false
    }

    fn is_settled(&self) -> bool {
        !self.never_settles
    }

    fn is_informed(&self) -> bool {
        let Some((index, pack)) = self.replaced.lock().unwrap().take() else { return !self.never_learns };
        index.day(DAY).unwrap().unwrap().set_gone(&[pack], Some(PackId(1)), 0).unwrap();
        false
    }

    fn reach(&self) -> Option<TokenRanges> {
        Some(self.reach.clone())
    }

    fn on_replaced(&self, _: Day, _: PackId) {}

    fn on_awaited(&self, _: Day) {}

    fn on_missing(&self, _: BTreeSet<String>) {}
}

impl Bed {
    /// Creates another compactor for the same node.
    fn keeper_with(&self, ownership: impl Ownership + 'static) -> Compactor {
        let node = &self.node;
        let spool = Spool::open(&node.env.data_dir.join("spool")).unwrap();
        Compactor::over(
            Storage::new(
                node.env.clone(),
                node.index.clone(),
                node.store.clone(),
                spool,
                Arc::new(ownership),
            ),
            &node.config,
            Arc::new(Retention::new(&node.limits).unwrap()),
            node.deletes.clone(),
            node.disk.clone(),
            &Workers::new(node.metrics.clone()),
            node.metrics.clone(),
        )
    }
}

#[tokio::test]
async fn a_pack_of_others_streams_that_is_gone_is_theirs_to_miss() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    bed.push(&["b"], "text").await;
    let day = bed.node.index.day(DAY).unwrap().unwrap();
    let (pack, _) = day.read(|snapshot| snapshot.packs()).unwrap().remove(0);
    let (stream, _) = day.read(|snapshot| snapshot.contents(pack)).unwrap().remove(0);
    bed.objects().into_iter().for_each(|object| std::fs::remove_file(object).unwrap());
    let missing = async |arcs| {
        bed.keeper_with(Keeps::streams(arcs)).reconcile().await.unwrap();
        bed.node.metrics.missing_packs.get()
    };
    assert_eq!(missing(vec![(0, u64::MAX)]).await, 2);
    assert_eq!(missing(vec![(stream.token(), stream.token())]).await, 1);
    assert_eq!(missing(vec![]).await, 0);
}

#[tokio::test]
async fn a_pack_that_others_replaced_while_a_member_was_away_is_not_missing() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let day = bed.node.index.day(DAY).unwrap().unwrap();
    let (pack, _) = day.read(|snapshot| snapshot.packs()).unwrap().remove(0);
    bed.objects().into_iter().for_each(|object| std::fs::remove_file(object).unwrap());
    let learns = Arc::new(Mutex::new(Some((bed.node.index.clone(), pack))));
    bed.keeper_with(Keeps { replaced: learns, ..Keeps::streams(vec![(0, u64::MAX)]) })
        .reconcile()
        .await
        .unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
}

#[tokio::test]
async fn a_look_for_restored_packs_waits_for_what_is_to_be_learnt_and_then_finds_them() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let object = bed.objects().remove(0);
    let saved = std::fs::read(&object).unwrap();
    std::fs::remove_file(&object).unwrap();
    let keeps = Keeps::streams(vec![(0, u64::MAX)]);
    let learns = keeps.replaced.clone();
    let keeper = bed.keeper_with(keeps);
    keeper.reconcile().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 1);
    std::fs::write(&object, saved).unwrap();
    *learns.lock().unwrap() = Some((bed.node.index.clone(), PackId(2)));
    keeper.look_again().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
}

#[tokio::test]
async fn a_look_for_restored_packs_says_so_when_nothing_is_ever_learnt() {
    let bed = Bed::new(&[]).await;
    let keeper = bed.keeper_with(Keeps { never_learns: true, ..Keeps::streams(vec![]) });
    tokio::time::pause();
    let looked = keeper.look_again().await;
    assert!(looked.unwrap_err().to_string().contains("has not finished pack sync"));
}

#[tokio::test]
async fn a_round_says_what_it_waited_for_in_vain_and_takes_no_pack_for_missing() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    bed.objects().into_iter().for_each(|object| std::fs::remove_file(object).unwrap());
    tokio::time::pause();
    for (never_settles, said) in [(true, "has not joined the ring"), (false, "has not finished pack sync")] {
        let keeps = Keeps { never_settles, never_learns: true, ..Keeps::streams(vec![(0, u64::MAX)]) };
        let error = bed.keeper_with(keeps).reconcile().await.unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
        assert_eq!(bed.node.metrics.missing_packs.get(), 0);
    }
}

#[tokio::test]
async fn a_pack_of_others_streams_is_read_once_and_not_taken_in() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    bed.node.index.drop_day(DAY).unwrap();
    let keeper = bed.keeper_with(Keeps::streams(vec![]));
    for _ in 0..2 {
        assert_eq!(keeper.reconcile_day(DAY).await.unwrap().added, [""; 0]);
        assert_eq!(keeper.background.reconcile.report().bytes, 64 << 10);
    }
}

#[tokio::test]
async fn a_member_that_looks_through_the_store_keeps_within_the_rate_of_transfers() {
    let bed = Bed::new(&[("cluster.transfer_rate_max", "100MB")]).await;
    bed.push(&["a"], "text").await;
    bed.push(&["b"], "text").await;
    let keeper = bed.keeper_with(Keeps::streams(vec![(0, u64::MAX)]));
    keeper.reconcile().await.unwrap();
    assert_eq!(keeper.background.reconcile.report().bytes, 0, "what is known is not read");
    bed.node.index.drop_day(DAY).unwrap();
    keeper.reconcile().await.unwrap();
    let report = keeper.background.reconcile.report();
    assert_eq!((report.bytes, report.bytes_per_s), (2 * (64 << 10), Some(100 << 20)));
    assert_eq!(
        bed.node.housekeeper.background.reconcile.report().bytes_per_s,
        None,
        "a node alone has nobody to spare"
    );
}
