//! Forwarding over a slow link, with paused time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::runtime::exec::Exec;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_cluster::rpc::message::encode;
use grapevine_gossip::rpc::Refusal;
use grapevine_storage::index::Day;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy, duplex, split};
use tokio::sync::{mpsc, watch};
use xxhash_rust::xxh3::xxh3_64;

use super::{line, stream};
use crate::sites::forward::batch::Batch;
use crate::sites::forward::message::{Operation, Response};
use crate::sites::forward::sender::Sender;
use crate::sites::forward::status::Reporter;
use crate::sites::link::{Link, LinkHandler, Service};
use crate::testbed::TestClock;

struct AcceptAll;

#[async_trait::async_trait]
impl LinkHandler for AcceptAll {
    async fn serve(&self, _: Service, _: Bytes, reply: mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        reply.send(encode(&Response::Stored([].into()))?).await.unwrap();
        Ok(())
    }
}

/// A connection with a large buffer that carries 8 kbit/s from its first end to its second.
fn slow_connection() -> [DuplexStream; 2] {
    let (site, near) = duplex(4 << 20);
    let (hub, far) = duplex(4 << 20);
    let (mut from_site, mut to_site) = split(near);
    let (mut from_hub, mut to_hub) = split(far);

    tokio::spawn(async move { copy(&mut from_hub, &mut to_site).await });
    tokio::spawn(async move {
        let mut buffer = [0; 1000];
        while let Ok(bytes @ 1..) = from_site.read(&mut buffer).await {
            tokio::time::sleep(Duration::from_millis(bytes as u64)).await;
            to_hub.write_all(&buffer[..bytes]).await.unwrap();
        }
    });
    [site, hub]
}

#[tokio::test(start_paused = true)]
async fn a_large_line_crosses_a_slow_link_in_one_attempt() {
    let (site, _hub) = Link::pair_over(slow_connection(), Arc::new(AcceptAll), Arc::new(AcceptAll));
    let link = watch::Sender::new(Some(site));
    let reporter = Reporter::new(Arc::new(TestClock::default()), Metrics::new());
    let mut sender = Sender::new(Exec::inline(), link.subscribe(), Arc::new(reporter), 0);

    let noise: Vec<u8> = (0..125_000_u32).flat_map(|n| xxh3_64(&n.to_le_bytes()).to_le_bytes()).collect();
    let batch = Batch::new(Day(0), &[stream("a", [line(0, noise)])]);

    let response = sender.call("fake", 0, move || Operation::Store(Box::new(batch))).await;
    assert_eq!(response.unwrap(), Some(Response::Stored([].into())));
}
