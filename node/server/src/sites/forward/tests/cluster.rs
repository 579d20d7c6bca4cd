//! Forwarding from a clustered site.

use super::{ALL, Forwarding, Hub, assert_copied, stored};
use crate::replication::tests::Trio;

#[tokio::test(flavor = "multi_thread")]
async fn one_node_forwards_the_whole_ring_and_another_continues_while_it_is_dead() {
    let (mut site, hub) = (Trio::new(false).await, Hub::new(&[]).await);
    site.push(1, 0).await;
    site.bed(1).flush().await;
    site.push(2, 1).await;
    let lines = stored(site.bed(0), ALL).await.len() as u64;
    assert_eq!(Forwarding::new(site.bed(0), &hub, &[ALL]).await.settle().await.lines, lines);

    let _stopped = site.stop(0).await;
    let mut forwarding = Forwarding::new(site.bed(1), &hub, &[ALL]).await;
    assert_eq!(forwarding.settle().await.lines, 0);
    site.push(1, 2).await;
    assert_eq!(forwarding.settle().await.lines, lines / 2);
    assert_copied(site.bed(1), &hub, ALL).await;
}
