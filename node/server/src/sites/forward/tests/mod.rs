//! Tests of forwarding between real nodes, over a link in memory. Rounds run on demand.

mod cluster;
mod delivery;
mod hub_limits;
mod slow_link;
mod traffic;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use grapevine_base::telemetry::metrics::Discard;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_logql::parse::parse_any_log;
use grapevine_querier::QueryContext;
use grapevine_querier::merge::log_query::LogSubquery;
use grapevine_querier::scan::Span;
use tokio::sync::{mpsc, watch};

use super::receiver::Receiver;
use super::session::{Parts, Session};
use super::status::Reporter;
use crate::replication::tests::NOW;
use crate::sites::access::HubAccess;
use crate::sites::link::{Link, LinkHandler, Service};
use crate::testbed::{SECOND, Testbed};

const DAY: i64 = 86_400 * SECOND;
const ALL: &str = r#"{app=~".+"}"#;

/// A hub that serves the site `shop`.
struct Hub {
    bed: Testbed,
    receiver: Receiver,
    /// The number of requests that it serves before it refuses all others.
    requests_left: AtomicI64,
}

impl Hub {
    async fn new(flags: &[(&str, &str)]) -> Arc<Hub> {
        let bed = Testbed::new(NOW, flags).await;
        let node = &bed.node;
        let receiver = Receiver::new(
            node.env.clone(),
            node.distributor.clone(),
            node.querier.clone(),
            node.limits.clone(),
        );
        Arc::new(Hub { bed, receiver, requests_left: AtomicI64::new(i64::MAX) })
    }

    async fn copies(&self) -> Vec<(String, Line)> {
        stored(&self.bed, r#"{site="shop", __forwarded__="true"}"#).await
    }
}

#[async_trait::async_trait]
impl LinkHandler for Hub {
    async fn serve(&self, _: Service, body: Bytes, reply: mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        if self.requests_left.fetch_sub(1, Ordering::SeqCst) <= 0 {
            return Err(Refusal::new(RefusalCode::Busy, "closed for the test"));
        }
        let _ = reply.send(self.receiver.serve("shop", &|tenant| tenant == "fake", body).await?).await;
        Ok(())
    }
}

/// A session with its link.
struct Forwarding {
    session: Session,
    reporter: Arc<Reporter>,
    link: watch::Sender<Option<Link>>,
    ends: (Link, Link),
}

/// What some rounds have sent.
#[derive(Debug, Default, PartialEq, Eq)]
struct Sent {
    lines: u64,
    bytes: u64,
}

impl Forwarding {
    async fn new(site: &Testbed, hub: &Arc<Hub>, rules: &[&str]) -> Forwarding {
        Forwarding::with_invitation(site, hub, rules, 1).await
    }

    async fn with_invitation(site: &Testbed, hub: &Arc<Hub>, rules: &[&str], hub_id: u64) -> Forwarding {
        let node = &site.node;
        let reporter = Arc::new(Reporter::new(node.env.clock.clone(), node.metrics.clone()));
        let parts = Parts {
            env: node.env.clone(),
            querier: node.querier.clone(),
            limits: node.limits.clone(),
            reporter: reporter.clone(),
        };
        let access = HubAccess::example(&format!("[site]\nforward = {rules:?}"), &["fake"]);
        let ends = Link::pair(hub.clone(), hub.clone());
        let link = watch::Sender::new(Some(ends.0.clone()));
        Forwarding {
            session: Session::open(parts, (Arc::new(access), hub_id), link.subscribe(), false).await,
            reporter,
            link,
            ends,
        }
    }

    async fn rounds(&mut self, count: usize) -> Sent {
        let metrics = &self.reporter.metrics;
        let before = Sent { lines: metrics.forward_lines.get(), bytes: metrics.forward_bytes.get() };
        for _ in 0..count {
            Box::pin(self.session.round()).await;
        }
        Sent {
            lines: metrics.forward_lines.get() - before.lines,
            bytes: metrics.forward_bytes.get() - before.bytes,
        }
    }

    /// Runs as many rounds as any line needs.
    async fn settle(&mut self) -> Sent {
        self.rounds(2).await
    }

    fn set_online(&self, is_online: bool) {
        self.link.send_replace(is_online.then(|| self.ends.0.clone()));
    }

    fn error(&self) -> String {
        self.reporter.status.borrow().error.clone().unwrap_or_default()
    }

    fn dropped(&self, reason: &'static str) -> u64 {
        self.reporter
            .metrics
            .forward_dropped_lines
            .get_or_create(&Discard { reason, tenant: "fake".to_owned() })
            .get()
    }
}

fn line(timestamp: i64, text: impl Into<Vec<u8>>) -> Line {
    Line { timestamp, text: text.into(), metadata: Vec::new() }
}

/// Lines that are one second apart.
fn numbered(start: i64, count: i64) -> impl Iterator<Item = Line> {
    (0..count).map(move |n| line(start + n * SECOND, format!("line {n}")))
}

fn stream(app: &str, lines: impl IntoIterator<Item = Line>) -> StreamLines {
    StreamLines { labels: vec![("app".to_owned(), app.to_owned())], lines: lines.into_iter().collect() }
}

async fn push(site: &Testbed, app: &str, lines: impl IntoIterator<Item = Line>) {
    site.node.distributor.take("fake".to_owned(), vec![stream(app, lines)]).await.unwrap();
}

/// The result of an ordinary log query over all time, with the `app` of each line, in a canonical order.
async fn stored(bed: &Testbed, query: &str) -> Vec<(String, Line)> {
    let mut lines = in_query_order(bed, query).await;
    lines.sort_by(|(a, x), (b, y)| {
        (a, x.timestamp, &x.text, &x.metadata).cmp(&(b, y.timestamp, &y.text, &y.metadata))
    });
    lines
}

async fn in_query_order(bed: &Testbed, query: &str) -> Vec<(String, Line)> {
    let subquery = LogSubquery::new(
        Arc::new(parse_any_log(query).unwrap()),
        Span { first: 0, last: 2 * NOW, forward: true },
        1 << 20,
    );
    let mut context = QueryContext::of(&bed.node.limits, &["fake".into()]);
    context.levels.insert("fake".into(), None);
    let (found, _) = bed.node.querier.export(&context, &subquery).await.unwrap();
    let lines = found.into_iter().map(|(_, found)| {
        let app = found.labels.stream.get("app").to_owned();
        (app, Line { metadata: found.labels.metadata.pairs().to_vec(), ..line(found.timestamp, found.line) })
    });
    lines.collect()
}

/// Asserts that the hub has exactly the lines that a query finds at the site.
async fn assert_copied(site: &Testbed, hub: &Hub, query: &str) {
    let (originals, copies) = (stored(site, query).await, hub.copies().await);
    assert!(!originals.is_empty());
    assert_eq!(copies.len(), originals.len());
    assert!(copies == originals, "the copies differ from the originals");
}
