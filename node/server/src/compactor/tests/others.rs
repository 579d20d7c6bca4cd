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
use crate::packs::ownership::Ownership;
use crate::packs::storage::Storage;

/// An ownership that covers only the streams with these tokens.
#[derive(Debug)]
struct PartialOwnership {
    reach: TokenRanges,
    /// A pack whose replacement this node has not learned of yet.
    replaced: Arc<Mutex<Option<Replaced>>>,
    never_learns: bool,
    never_settles: bool,
}

type Replaced = (Arc<Index>, PackId);

impl PartialOwnership {
    fn streams(reach: TokenRanges) -> Self {
        PartialOwnership { reach, replaced: Arc::default(), never_learns: false, never_settles: false }
    }
}

impl Ownership for PartialOwnership {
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
    fn compactor_with(&self, ownership: impl Ownership + 'static) -> Compactor {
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
async fn a_node_counts_only_missing_packs_that_contain_its_own_streams() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    bed.push(&["b"], "text").await;
    let day = bed.node.index.day(DAY).unwrap().unwrap();
    let (pack, _) = day.read(|snapshot| snapshot.packs()).unwrap().remove(0);
    let (stream, _) = day.read(|snapshot| snapshot.contents(pack)).unwrap().remove(0);
    bed.objects().into_iter().for_each(|object| std::fs::remove_file(object).unwrap());
    let missing = async |arcs| {
        bed.compactor_with(PartialOwnership::streams(arcs)).reconcile().await.unwrap();
        bed.node.metrics.missing_packs.get()
    };
    assert_eq!(missing(vec![(0, u64::MAX)]).await, 2);
    assert_eq!(missing(vec![(stream.token(), stream.token())]).await, 1);
    assert_eq!(missing(vec![]).await, 0);
}

#[tokio::test]
async fn a_pack_that_was_replaced_while_a_node_was_down_is_not_missing() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let day = bed.node.index.day(DAY).unwrap().unwrap();
    let (pack, _) = day.read(|snapshot| snapshot.packs()).unwrap().remove(0);
    bed.objects().into_iter().for_each(|object| std::fs::remove_file(object).unwrap());
    let learns = Arc::new(Mutex::new(Some((bed.node.index.clone(), pack))));
    bed.compactor_with(PartialOwnership {
        replaced: learns,
        ..PartialOwnership::streams(vec![(0, u64::MAX)])
    })
    .reconcile()
    .await
    .unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
}

#[tokio::test]
async fn a_rescan_waits_for_pack_sync_and_then_finds_restored_packs() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let object = bed.objects().remove(0);
    let saved = std::fs::read(&object).unwrap();
    std::fs::remove_file(&object).unwrap();
    let keeps = PartialOwnership::streams(vec![(0, u64::MAX)]);
    let learns = keeps.replaced.clone();
    let compactor = bed.compactor_with(keeps);
    compactor.reconcile().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 1);
    std::fs::write(&object, saved).unwrap();
    *learns.lock().unwrap() = Some((bed.node.index.clone(), PackId(2)));
    compactor.rescan_missing().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
}

#[tokio::test]
async fn a_rescan_reports_that_pack_sync_never_finishes() {
    let bed = Bed::new(&[]).await;
    let compactor =
        bed.compactor_with(PartialOwnership { never_learns: true, ..PartialOwnership::streams(vec![]) });
    tokio::time::pause();
    let looked = compactor.rescan_missing().await;
    assert!(looked.unwrap_err().to_string().contains("has not finished pack sync"));
}

#[tokio::test]
async fn a_round_that_times_out_reports_why_and_marks_no_pack_as_missing() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    bed.objects().into_iter().for_each(|object| std::fs::remove_file(object).unwrap());
    tokio::time::pause();
    for (never_settles, said) in [(true, "has not joined the ring"), (false, "has not finished pack sync")] {
        let keeps = PartialOwnership {
            never_settles,
            never_learns: true,
            ..PartialOwnership::streams(vec![(0, u64::MAX)])
        };
        let error = bed.compactor_with(keeps).reconcile().await.unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
        assert_eq!(bed.node.metrics.missing_packs.get(), 0);
    }
}

fn pack_bytes(bed: &Bed) -> u64 {
    bed.node.index.day(DAY).unwrap().unwrap().overview().unwrap().pack_bytes
}

#[tokio::test]
async fn a_pack_of_foreign_streams_is_read_once_and_not_indexed() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let stored = pack_bytes(&bed);
    bed.node.index.drop_day(DAY).unwrap();
    let compactor = bed.compactor_with(PartialOwnership::streams(vec![]));
    for _ in 0..2 {
        assert_eq!(compactor.reconcile_day(DAY).await.unwrap().added, [""; 0]);
        assert_eq!(compactor.background.reconcile.report().bytes, stored);
    }
}

#[tokio::test]
async fn a_store_scan_respects_the_transfer_rate_limit() {
    let bed = Bed::new(&[("cluster.transfer_rate_max", "100MB")]).await;
    bed.push(&["a"], "text").await;
    bed.push(&["b"], "text").await;
    let compactor = bed.compactor_with(PartialOwnership::streams(vec![(0, u64::MAX)]));
    compactor.reconcile().await.unwrap();
    assert_eq!(compactor.background.reconcile.report().bytes, 0, "what is known is not read");
    bed.node.index.drop_day(DAY).unwrap();
    compactor.reconcile().await.unwrap();
    let report = compactor.background.reconcile.report();
    assert_eq!((report.bytes, report.bytes_per_s), (pack_bytes(&bed), Some(100 << 20)));
    assert_eq!(
        bed.node.compactor.background.reconcile.report().bytes_per_s,
        None,
        "a node alone has nobody to spare"
    );
}
