//! Tests that the packs of a flush or a join are split, indexed, announced and fetched together.

use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::{ANNOUNCE_BATCH, SMALL_PACKS};
use grapevine_storage::index::Day;

use super::{NOW, Trio, in_heads};
use crate::node::Node;
use crate::replication::message::Announce;

const TENANTS: u64 = 30;

/// Three nodes that have flushed this many streams of each tenant.
async fn flushed(streams: usize) -> Trio {
    let trio = Trio::with(false, &[("tenancy", "header")]).await;
    for tenant in 0..TENANTS {
        let values = serde_json::json!([[NOW.to_string(), "line"]]);
        let stream = |app: usize| serde_json::json!({"stream": {"app": app.to_string()}, "values": values});
        let body = serde_json::json!({"streams": Vec::from_iter((0..streams).map(stream))});
        let tenant = format!("t{tenant}");
        let (status, text) = trio
            .bed(0)
            .call_with("POST", "/loki/api/v1/push", &[("X-Scope-OrgID", &tenant)], Some(body))
            .await;
        assert_eq!(status.as_u16(), 204, "{text}");
    }

    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("all packs", |node| {
        node.index
            .day(Day::of(NOW))
            .unwrap()
            .is_some_and(|day| day.overview().unwrap().entries == TENANTS * streams as u64)
            && in_heads(node) == 0
    })
    .await;
    trio
}

/// The ID of the last transaction, from the two meta pages of LMDB.
fn transactions(node: &Node) -> u64 {
    let file = std::fs::read(node.env.data_dir.join(format!("index/{}/data.mdb", Day::of(NOW)))).unwrap();
    let page = u32::from_le_bytes(file[40..44].try_into().unwrap()) as usize;

    [144, page + 144]
        .map(|at| u64::from_le_bytes(file[at..at + 8].try_into().unwrap()))
        .into_iter()
        .max()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_takes_fewer_transactions_than_it_has_packs() {
    let trio = flushed(1).await;

    for bed in trio.nodes.iter().flatten() {
        let count = transactions(&bed.node);
        assert!((3..TENANTS).contains(&count), "{count}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_takes_fewer_transactions_than_it_splits_packs() {
    let mut trio = flushed(30).await;
    let node = trio.bed(0).node.clone();
    let day = node.index.day(Day::of(NOW)).unwrap().unwrap();
    let before = transactions(&node);

    trio.join().await;
    trio.until("the splits", |_| day.moved_packs().unwrap().len() as u64 >= 2 * TENANTS).await;

    let count = transactions(&node) - before;
    assert!(count < 2 * TENANTS, "{count}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_pack_does_not_affect_the_others_of_its_batch() {
    let trio = flushed(1).await;
    let node = &trio.bed(1).node;
    let address = node.cluster.as_ref().unwrap().address();
    let packs = node.index.day(Day::of(NOW)).unwrap().unwrap().read(|snapshot| snapshot.packs()).unwrap();
    let intact = packs[0].1.object_key.clone();
    let missing = intact.replace(&packs[0].0.to_string(), &"0".repeat(32));

    let sync = &trio.bed(0).node.replication.as_ref().unwrap().pack_sync;
    let fetched = sync.locator.fetch_small(vec![missing.clone(), intact.clone()], address).await;
    assert_eq!(Vec::from_iter(fetched.keys()), [&intact]);

    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(60);
    let call = |method, body| sync.owners.cluster.peers().call(address, method, body, deadline);
    let batch = ["invalid", &missing, &intact].map(|key| Announce {
        object_key: key.into(),
        covers: vec![],
        replaces: vec![],
    });
    let response = call(ANNOUNCE_BATCH, encode(&batch.to_vec()).unwrap()).await.unwrap();
    let failures: std::collections::BTreeMap<String, String> = decode(&response).unwrap();
    assert_eq!(Vec::from_iter(failures.keys()), ["invalid", &missing]);

    let rejected = call(SMALL_PACKS, encode(&vec!["../cluster/key"]).unwrap()).await.unwrap_err();
    assert!(rejected.to_string().contains("invalid pack name"), "{rejected}");
}
