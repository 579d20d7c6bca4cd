//! Compares cluster queries with the reference implementation. For any ring, querying node and failure, the
//! result equals that of a single node with all the data, or has a warning. The nodes are real and use QUIC
//! within one process.

mod any_value;
mod memory;
mod sharing;
mod slices;
mod tails;
mod upgrades;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::env::CertificateTime;
use grapevine_base::runtime::scan_queue::Client;
use grapevine_cluster::rpc::methods::Dispatch;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::endpoint::{Peers, bind_udp};
use grapevine_gossip::identity::{ClusterKey, Identity};
use grapevine_gossip::membership::{Peer, Profile, State, View};
use grapevine_gossip::ring::{NodeId, Token};
use grapevine_logql::ast::Expr;
use grapevine_logql::eval_limits::EvalLimits;
use grapevine_logql::parse::parse_selector;
use grapevine_logql::range::Steps;
use grapevine_querier::frontend::cluster_view::ClusterView;
use grapevine_querier::handler::SubqueryHandler;
use grapevine_querier::label_queries::volume::{Grouping, Totals, Volumes};
use grapevine_querier::read_repair::{NoReadRepair, ReadRepair, Readers, Unconfirmed, UnconfirmedItem};
use grapevine_querier::response::diagnostics::unreached;
use grapevine_querier::response::result::{QueryResult, Value};
use grapevine_querier::response::warnings::{Warnings, texts_of};
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_storage::index::TimeRange;
use grapevine_storage::push_id::PushId;
use grapevine_storage::stream::{Labels, StreamId};
use proptest::prelude::{ProptestConfig, Strategy, any, prop, proptest};
use rustls::time_provider::TimeProvider;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::reference::{
    Event, LABELS, LOG_QUERIES, METRIC_QUERIES, NOW, START, Stored, check_lines, check_numbers, event, push,
    query_context, reference, steps, stored, window,
};
use crate::testbed::{SECOND, Testbed};

/// A cluster view that the test sets directly, without gossip.
#[derive(Debug)]
struct TestView {
    me: NodeId,
    view: Arc<watch::Sender<Arc<View>>>,
    replicas: usize,
    peers: Peers,
}

impl ClusterView for TestView {
    fn me(&self) -> NodeId {
        self.me.clone()
    }

    fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    fn changes(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    fn replication_factor(&self) -> usize {
        self.replicas
    }

    fn peers(&self) -> Peers {
        self.peers.clone()
    }

    fn is_cut_off(&self) -> bool {
        false
    }

    fn unheard(&self) -> Vec<NodeId> {
        Vec::new()
    }
}

fn id(n: usize) -> NodeId {
    format!("n{}", n + 1).parse().unwrap()
}

/// Several nodes, and a separate single node that holds all the data.
struct TestCluster {
    beds: Vec<Testbed>,
    alone: Testbed,
    peers: Vec<Peers>,
    view: Arc<watch::Sender<Arc<View>>>,
    replicas: usize,
    all: Vec<Stored>,
}

impl TestCluster {
    /// Creates nodes with these tokens.
    async fn new(tokens: &[Vec<u64>], replicas: usize) -> Self {
        Self::with(tokens, replicas, |_| Arc::new(NoReadRepair)).await
    }

    async fn with(
        tokens: &[Vec<u64>],
        replicas: usize,
        freshness: impl Fn(usize) -> Arc<dyn ReadRepair>,
    ) -> Self {
        Self::configured(tokens, replicas, freshness, &[]).await
    }

    async fn configured(
        tokens: &[Vec<u64>],
        replicas: usize,
        freshness: impl Fn(usize) -> Arc<dyn ReadRepair>,
        settings: &[(&str, &str)],
    ) -> Self {
        let key = ClusterKey::generate().unwrap();
        let view = Arc::new(watch::Sender::new(Arc::default()));
        let (mut beds, mut all_peers, mut members) = (Vec::new(), Vec::new(), Vec::new());
        for (n, tokens) in tokens.iter().enumerate() {
            let bed = Testbed::new(NOW, settings).await;
            let time = Arc::new(CertificateTime(bed.node.env.clock.clone()));
            let identity = Identity::mint(&key, &id(n), time.current_time().unwrap()).unwrap();
            let methods = Arc::new(Dispatch::default());
            let handler = Arc::new(SubqueryHandler::new(&bed.node.querier));
            methods.register(SubqueryHandler::METHODS, handler);
            let socket = bind_udp(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
            let peers = Peers::open(socket, &identity, time, methods).unwrap();
            let told = TestView { me: id(n), view: view.clone(), replicas, peers: peers.clone() };
            bed.node.querier.join(Arc::new(told), freshness(n));
            let tokens = tokens.iter().map(|token| Token(*token)).collect();
            let profile = Profile { state: State::Active, tokens, ..Profile::default() };
            let address = peers.local_addr().unwrap();
            members.push(Peer { id: id(n), incarnation: 1, address, profile, live: true });
            beds.push(bed);
            all_peers.push(peers);
        }
        view.send_replace(Arc::new(View::new(members)));
        let alone = Testbed::new(NOW, &[]).await;
        TestCluster { beds, alone, peers: all_peers, view, replicas, all: Vec::new() }
    }

    /// Creates three nodes that own about a third of the ring each.
    async fn of_three(replicas: usize) -> Self {
        let spaced = |n: u64| (0..8).map(|at| (at * 3 + n) * (u64::MAX / 24)).collect();
        Self::new(&[spaced(0), spaced(1), spaced(2)], replicas).await
    }

    fn owners(&self, stream: usize) -> Vec<usize> {
        let token = StreamId::of("fake", &Labels::new(LABELS[stream])).token();
        let view = self.view.borrow().clone();
        let owners = view.ring().owners(Token(token), self.replicas);
        let number = |owner: &NodeId| (0..self.beds.len()).find(|n| id(*n) == *owner).unwrap();
        owners.iter().map(|member| number(&member.id)).collect()
    }

    /// Pushes lines to their replicas, and optionally to a node that is not a replica.
    async fn push(&mut self, lines: Vec<Stored>, stray: Option<usize>) {
        for (n, bed) in self.beds.iter().enumerate() {
            let has = |line: &&Stored| stray == Some(n) || self.owners(line.0).contains(&n);
            let own: Vec<Stored> = lines.iter().filter(has).cloned().collect();
            if !own.is_empty() {
                push(bed, &own).await;
            }
        }
        push(&self.alone, &lines).await;
        self.all.extend(lines);
    }

    fn see(&self, change: impl Fn(&mut Peer)) {
        let mut members: Vec<Peer> = self.view.borrow().peers().values().cloned().collect();
        members.iter_mut().for_each(change);
        self.view.send_replace(Arc::new(View::new(members)));
    }

    fn querier(&self, n: usize) -> &Querier {
        &self.beds[n].node.querier
    }
}

/// A line of each kind for each stream, second by second.
fn some_lines(count: i64) -> Vec<Stored> {
    (0..count).map(|n| stored((n as usize % LABELS.len(), n, (n / 4 % 6) as u8, n % 3 == 0))).collect()
}

fn everything(query: &str, limit: usize) -> LogQuery {
    let Expr::Log(log) = Querier::parse(query).unwrap() else { panic!("{query} asks for lines") };
    LogQuery { log, start: START, end: NOW, limit, forward: false, interval: 0 }
}

fn texts(answer: &QueryResult) -> Vec<(i64, Vec<u8>)> {
    let Value::Lines(lines) = &answer.value else { panic!("lines were asked for") };
    lines.iter().map(|line| (line.timestamp, line.line.clone())).collect()
}

const ALL: TimeRange = TimeRange { first: START, last: NOW };

fn ring() -> impl Strategy<Value = (Vec<Vec<u64>>, usize)> {
    let members = prop::collection::vec(prop::collection::vec(any::<u64>(), 1..6), 1..4);
    (members, 1..4usize)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10, max_shrink_iters: 60, ..ProptestConfig::default() })]

    #[test]
    fn a_sharded_query_returns_the_same_result_as_an_unsharded_one(
        (tokens, replicas) in ring(),
        events in prop::collection::vec((event(), prop::option::of(0..3usize)), 1..8),
        windows in prop::collection::vec(window(), LOG_QUERIES.len()),
        steps in prop::collection::vec(steps(), METRIC_QUERIES.len()),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut cluster = TestCluster::new(&tokens, replicas).await;
            for (n, (event, stray)) in events.into_iter().enumerate() {
                let bed = &cluster.beds[n % cluster.beds.len()];
                match event {
                    Event::Push(lines) => cluster.push(lines.into_iter().map(stored).collect(), stray).await,
                    Event::Resend(from, count) if !cluster.all.is_empty() => {
                        let from = from % cluster.all.len();
                        let again = cluster.all[from..cluster.all.len().min(from + count)].to_vec();
                        cluster.push(again, stray).await;
                    }
                    Event::Resend(..) => {}
                    Event::Seal => bed.seal(),
                    Event::Flush | Event::Restart => bed.flush().await,
                }
            }
            let reference = reference(&cluster.all);
            for (n, (query, window)) in LOG_QUERIES.iter().zip(windows).enumerate() {
                check_lines(&cluster.beds[n % cluster.beds.len()], &reference, query, window).await;
            }
            for (n, (query, steps)) in METRIC_QUERIES.iter().zip(&steps).enumerate() {
                check_numbers(&cluster.beds[n % cluster.beds.len()], &reference, query, steps).await;
            }
        });
    }
}

#[tokio::test]
async fn label_queries_return_the_same_result_on_every_node() {
    let mut cluster = TestCluster::of_three(2).await;
    cluster.push(some_lines(400), Some(1)).await;
    cluster.beds[0].flush().await;
    cluster.beds[1].seal();
    let alone = &cluster.alone.node.querier;
    let selector = parse_selector(r#"{env=~".+"}"#).unwrap();
    let grouping = Grouping { labels: Some(BTreeSet::from(["app".to_owned()])), by_name: false };
    let parts = vec![
        TimeRange { first: START, last: START + 199 * SECOND },
        TimeRange { first: START + 200 * SECOND, last: NOW },
    ];
    let volumes = || Volumes::new(grouping.clone(), parts.clone());
    for n in 0..3 {
        let (querier, context) = (cluster.querier(n), query_context());
        let found = querier.label_names(&context, &[], ALL).await.unwrap();
        assert_eq!(found, alone.label_names(&context, &[], ALL).await.unwrap());
        let found = querier.label_values(&context, "app", &selector, ALL).await.unwrap();
        assert_eq!(found.found, ["api", "db", "web"].map(str::to_owned).into());
        let groups = [selector.clone(), Vec::new()];
        let found = querier.series(&context, &groups, ALL).await.unwrap();
        assert_eq!(found, alone.series(&context, &groups, ALL).await.unwrap());
        assert_eq!(found.found.len(), LABELS.len());
        let found = querier.count(&context, &selector, ALL, Totals::new(ALL)).await.unwrap().found;
        let expected = alone.count(&context, &selector, ALL, Totals::new(ALL)).await.unwrap().found;
        assert_eq!(found.streams(), LABELS.len() as u64);
        assert_eq!((found.entries, found.bytes), (expected.entries, expected.bytes));
        let found = querier.count(&context, &selector, ALL, volumes()).await.unwrap().found.largest(9);
        let expected = alone.count(&context, &selector, ALL, volumes()).await.unwrap().found.largest(9);
        let total = |volumes: &[grapevine_querier::label_queries::volume::Volume]| -> BTreeMap<_, u64> {
            volumes.iter().map(|(labels, parts)| (labels.clone(), parts.values().sum())).collect()
        };
        assert_eq!(total(&found), total(&expected));
    }
}

#[tokio::test]
async fn patterns_of_all_shards_are_merged() {
    let mut cluster = TestCluster::of_three(2).await;
    let line =
        |n: i64| (n as usize % LABELS.len(), START + n * SECOND, format!("user {n} logged in"), Vec::new());
    cluster.push((0..200).map(line).collect(), None).await;
    let query = || grapevine_querier::patterns::PatternQuery {
        log: everything(r#"{env=~".+"}"#, 1).log,
        start: START,
        end: NOW,
        step: 60 * SECOND,
    };
    let expected = cluster.alone.node.querier.patterns(&query_context(), query()).await.unwrap();
    let found = cluster.querier(2).patterns(&query_context(), query()).await.unwrap();
    assert_eq!(found.patterns, expected.patterns);
    assert_eq!(found.patterns[0].counts.values().sum::<u64>(), 200);
    assert_eq!(found.stats.lines_passed, 200);
}

#[tokio::test]
async fn a_failed_node_is_replaced_by_the_next_replica_and_reported() {
    let mut cluster = TestCluster::of_three(2).await;
    cluster.push(some_lines(100), None).await;
    let expected = texts(
        &cluster.alone.node.querier.lines(&query_context(), everything(r#"{app=~".+"}"#, 500)).await.unwrap(),
    );
    assert_eq!(expected.len(), 100);
    let retried = || cluster.beds[0].node.metrics.pieces_retried.get();
    // The cluster still considers the node alive.
    cluster.peers[2].close().await;
    let answer = cluster.querier(0).lines(&query_context(), everything(r#"{app=~".+"}"#, 500)).await.unwrap();
    assert_eq!(texts(&answer), expected);
    let lost = unreached(&id(2));
    assert_eq!(texts_of(&answer.warnings), std::slice::from_ref(&lost));
    assert_eq!(retried(), 1);
    let sum = Querier::parse(r#"sum(count_over_time({app=~".+"}[1h]))"#).unwrap();
    let answer = cluster.querier(0).numbers(&query_context(), &sum, &Steps::instant(NOW)).await.unwrap();
    let Value::Numbers(grapevine_logql::series::QueryValue::Vector(samples)) = &answer.value else {
        panic!()
    };
    assert_eq!((samples[0].value, &texts_of(&answer.warnings)[..]), (100.0, std::slice::from_ref(&lost)));
    // Once the node is known to be dead, queries do not wait for it, but they still warn.
    cluster.see(|peer| peer.live &= peer.id != id(2));
    let before = retried();
    let found = cluster.querier(0).label_names(&query_context(), &[], ALL).await.unwrap();
    assert_eq!((texts_of(&found.warnings), retried()), (vec![lost], before));
}

#[tokio::test]
async fn data_held_only_by_dead_nodes_is_missing_and_they_are_reported() {
    let mut cluster = TestCluster::of_three(1).await;
    cluster.push(some_lines(100), None).await;
    let dead = cluster.owners(0)[0];
    cluster.see(|peer| peer.live &= peer.id != id(dead));
    let asked = (dead + 1) % 3;
    let answer =
        cluster.querier(asked).lines(&query_context(), everything(r#"{app=~".+"}"#, 500)).await.unwrap();
    assert!(texts(&answer).len() < 100);
    assert_eq!(texts_of(&answer.warnings), [unreached(&id(dead))]);
}

#[tokio::test]
async fn results_with_many_items_arrive_complete_and_in_order() {
    let mut cluster = TestCluster::of_three(1).await;
    let long = |n: i64| {
        (n as usize % LABELS.len(), START + n * SECOND / 4, format!("{n} {}", "x".repeat(20_000)), Vec::new())
    };
    cluster.push((0..800).map(long).collect(), None).await;
    for limit in [800, 70] {
        let query = || everything(r#"{app=~".+"}"#, limit);
        let expected = texts(&cluster.alone.node.querier.lines(&query_context(), query()).await.unwrap());
        assert_eq!(expected.len(), limit);
        assert!(
            texts(&cluster.querier(1).lines(&query_context(), query()).await.unwrap()) == expected,
            "{limit}"
        );
    }
}

#[tokio::test]
async fn an_invalid_query_is_rejected_as_on_a_single_node() {
    let mut cluster = TestCluster::of_three(1).await;
    cluster.push(some_lines(100), None).await;
    let limits = EvalLimits { leaf_series_max: 2, ..EvalLimits::DEFAULT };
    let context = QueryContext { limits, ..query_context() };
    let expr = Querier::parse(r#"count_over_time({app=~".+"}[1h])"#).unwrap();
    let steps = Steps::instant(NOW);
    let expected = cluster.alone.node.querier.numbers(&context, &expr, &steps).await.unwrap_err();
    for n in 0..3 {
        let found = cluster.querier(n).numbers(&context, &expr, &steps).await.unwrap_err();
        assert_eq!((found.status(), found.to_string()), (expected.status(), expected.to_string()));
    }
}

#[tokio::test]
async fn explain_reports_what_each_node_read() {
    let mut cluster = TestCluster::of_three(3).await;
    cluster.push(some_lines(100), None).await;
    let context = QueryContext { explain: true, ..query_context() };
    let answer = cluster.querier(0).lines(&context, everything(r#"{app=~".+"}"#, 500)).await.unwrap();
    for n in 0..3 {
        let head = format!("node `{}` reads 33.3% of the ring, in ", id(n));
        assert!(answer.explain.iter().any(|line| line.starts_with(&head)), "{:#?}", answer.explain);
    }
    let streams = answer.explain.iter().filter(|line| line.starts_with("  streams selected:")).count();
    assert_eq!(streams, 3, "{:#?}", answer.explain);
    assert!(answer.explain.contains(&"streams selected: 4".to_owned()), "{:#?}", answer.explain);
}

/// Records the unconfirmed items that replicas receive, and optionally hangs.
#[derive(Debug)]
struct Hooked {
    node: usize,
    told: mpsc::UnboundedSender<(usize, Vec<Unconfirmed>)>,
    hangs: bool,
    dropped: mpsc::UnboundedSender<usize>,
}

struct OnDrop(mpsc::UnboundedSender<usize>, usize);

impl Drop for OnDrop {
    fn drop(&mut self) {
        let _ = self.0.send(self.1);
    }
}

fn unconfirmed() -> Vec<Unconfirmed> {
    let item = UnconfirmedItem::Push(PushId { origin: 7, sequence: 9 });
    vec![Unconfirmed { item, holder: id(1) }]
}

#[async_trait::async_trait]
impl ReadRepair for Hooked {
    async fn collect_unconfirmed(
        &self,
        tenants: &[Arc<str>],
        range: TimeRange,
        readers: Readers<'_>,
        _: Instant,
    ) -> Option<(Vec<Unconfirmed>, Warnings)> {
        let Readers::All(assigner) = readers else { return None };
        assert_eq!((tenants.len(), range.first, assigner.replicas()), (1, START, 3));

        let mut warnings = Warnings::default();
        warnings.add("who knows".into());
        Some((unconfirmed(), warnings))
    }

    async fn catch_up_within(
        &self,
        _: &TokenRangeSet,
        _: TimeRange,
        unconfirmed: &[Unconfirmed],
        _: Instant,
    ) -> Vec<String> {
        let _ = self.told.send((self.node, unconfirmed.to_vec()));
        let _guard = OnDrop(self.dropped.clone(), self.node);
        if self.hangs {
            std::future::pending::<()>().await;
        }
        vec!["a holder is gone".into()]
    }
}

async fn hooked(
    hangs: bool,
) -> (TestCluster, mpsc::UnboundedReceiver<(usize, Vec<Unconfirmed>)>, mpsc::UnboundedReceiver<usize>) {
    let (told, heard) = mpsc::unbounded_channel();
    let (dropped, drops) = mpsc::unbounded_channel();
    let tokens: Vec<Vec<u64>> = (0..3).map(|n| vec![n * (u64::MAX / 3)]).collect();
    let freshness = |node| -> Arc<dyn ReadRepair> {
        Arc::new(Hooked { node, told: told.clone(), hangs: hangs && node != 0, dropped: dropped.clone() })
    };
    let cluster = TestCluster::with(&tokens, 3, freshness).await;
    (cluster, heard, drops)
}

#[tokio::test]
async fn every_replica_gets_the_unconfirmed_pushes_before_it_reads() {
    let (cluster, mut heard, _drops) = hooked(false).await;
    let answer = cluster.querier(0).lines(&query_context(), everything(r#"{app=~".+"}"#, 5)).await.unwrap();
    assert_eq!(texts_of(&answer.warnings), ["who knows", "a holder is gone"]);
    let mut told = Vec::new();
    for _ in 0..3 {
        told.push(heard.recv().await.unwrap());
    }
    told.sort_by_key(|(node, _)| *node);
    assert_eq!(told, [(0, unconfirmed()), (1, unconfirmed()), (2, unconfirmed())]);
}

#[tokio::test]
async fn cancelling_a_query_cancels_its_subqueries() {
    let (cluster, mut heard, mut drops) = hooked(true).await;
    let context = query_context();
    let query = cluster.querier(0).lines(&context, everything(r#"{app=~".+"}"#, 5));
    let mut reading = BTreeSet::new();
    {
        tokio::pin!(query);
        while reading.len() < 3 {
            tokio::select! {
                _ = &mut query => panic!("two readers hang"),
                told = heard.recv() => reading.extend(told.map(|(node, _)| node)),
            }
        }
    }
    let mut given_up = BTreeSet::new();
    while given_up.len() < 3 {
        given_up.insert(drops.recv().await.unwrap());
    }
    assert_eq!(given_up, reading);
}

#[tokio::test]
async fn a_hanging_node_delays_a_query_only_until_its_timeout() {
    let (cluster, ..) = hooked(true).await;
    let context = QueryContext { timeout: Duration::from_millis(300), ..query_context() };
    let error = cluster.querier(0).lines(&context, everything(r#"{app=~".+"}"#, 5)).await.unwrap_err();
    assert_eq!(error.status(), 504);
}

#[tokio::test]
async fn a_node_that_does_not_serve_reads_yet_queries_the_others() {
    let mut cluster = TestCluster::of_three(3).await;
    cluster.push(some_lines(60), None).await;
    cluster.see(|peer| {
        if peer.id == id(0) {
            peer.profile.state = State::Joining;
        }
    });
    let context = QueryContext { explain: true, ..query_context() };
    let answer = cluster.querier(0).lines(&context, everything(r#"{app=~".+"}"#, 500)).await.unwrap();
    assert_eq!((texts(&answer).len(), &texts_of(&answer.warnings)[..]), (60, &[][..]));
    assert!(!answer.explain.iter().any(|line| line.starts_with("`n1`")), "{:#?}", answer.explain);
}

/// Reports the client of each subquery as a warning.
#[derive(Debug)]
struct ClientReporter(usize);

#[async_trait::async_trait]
impl ReadRepair for ClientReporter {
    async fn collect_unconfirmed(
        &self,
        _: &[Arc<str>],
        _: TimeRange,
        _: Readers<'_>,
        _: Instant,
    ) -> Option<(Vec<Unconfirmed>, Warnings)> {
        Some((unconfirmed(), Warnings::default()))
    }

    async fn catch_up_within(
        &self,
        _: &TokenRangeSet,
        _: TimeRange,
        _: &[Unconfirmed],
        _: Instant,
    ) -> Vec<String> {
        vec![format!("{} {:?}", self.0, Client::current())]
    }
}

#[tokio::test]
async fn subqueries_keep_their_client() {
    let tokens: Vec<Vec<u64>> = (0..3).map(|n| vec![n * (u64::MAX / 3)]).collect();
    let cluster =
        TestCluster::with(&tokens, 3, |n| -> Arc<dyn ReadRepair> { Arc::new(ClientReporter(n)) }).await;
    for client in [Client::Ruler, Client::user("reader")] {
        let result = client
            .scope(cluster.querier(0).lines(&query_context(), everything(r#"{app=~".+"}"#, 5)))
            .await
            .unwrap();
        let mut warnings = texts_of(&result.warnings);
        warnings.sort();
        assert_eq!(warnings, [0, 1, 2].map(|node| format!("{node} {client:?}")));
    }
}
