//! Tests of cluster membership, with several nodes in one process over real sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::config::Config;
use grapevine_base::runtime::env::{Env, Net, SystemClock, SystemNet, WallClock};
use grapevine_gossip::endpoint::AsyncUdpSocket;
use grapevine_gossip::identity::{ClusterKey, Invitation};
use grapevine_gossip::membership::{Peer, Profile, State, View};
use grapevine_gossip::ring::Token;
use tempfile::TempDir;
use tokio::time::timeout;

use super::invitation::{self, InvitationHandler};
use super::rpc::methods;
use super::{Cluster, advertised, lock, node_state};

/// A node's data directory and settings.
pub(super) struct NodeSetup {
    pub(super) dir: TempDir,
    pub(super) flags: Vec<(String, String)>,
}

impl NodeSetup {
    fn new(flags: &[(&str, &str)]) -> Self {
        let flags = flags.iter().map(|(key, value)| (format!("cluster.{key}"), (*value).to_owned()));
        NodeSetup { dir: tempfile::tempdir().unwrap(), flags: flags.collect() }
    }

    /// The first node of a cluster, on a port that is reused after restarts.
    pub(super) fn founder() -> Self {
        let place = NodeSetup::new(&[("peer_listen", "127.0.0.1:0")]);
        node_state::found(place.dir.path()).unwrap();
        place
    }

    pub(super) fn joining(token: &str) -> Self {
        NodeSetup::new(&[("peer_listen", "127.0.0.1:0"), ("join", token)])
    }

    async fn open(&self) -> anyhow::Result<Option<Arc<Cluster>>> {
        self.open_in(&Env::system(self.dir.path().to_owned())).await
    }

    pub(super) async fn open_in(&self, env: &Env) -> anyhow::Result<Option<Arc<Cluster>>> {
        let config = Config::load("", [], self.flags.clone()).unwrap();
        Cluster::open(env, &config).await
    }

    pub(super) async fn start(&self) -> Arc<Cluster> {
        let cluster = self.open().await.unwrap().unwrap();
        cluster.start();
        cluster
    }

    pub(super) fn token(&self, at: SocketAddr) -> String {
        format!("{}@{at}", node_state::key(self.dir.path()).unwrap().unwrap().expose())
    }
}

pub(super) async fn sees(cluster: &Cluster, what: &str, condition: impl Fn(&View) -> bool) -> Arc<View> {
    let mut views = cluster.watch();
    let seen = timeout(Duration::from_secs(60), views.wait_for(|view| condition(view))).await;
    let view = seen.unwrap_or_else(|_| panic!("{} did not see {what}: {:?}", cluster.me(), cluster.view()));
    Arc::clone(&view.unwrap())
}

/// Waits until a node reports that it is waiting for the given reason.
async fn waits(cluster: &Cluster, why: &str) {
    let told = async {
        while !cluster.waiting().is_some_and(|text| text.contains(why)) {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(60), told).await.expect("it says why");
}

/// Waits for the port of a stopped node. QUIC's tasks release it a moment later, and another test may briefly hold
/// it.
pub(super) async fn until_free(address: SocketAddr) {
    let free = async {
        while std::net::UdpSocket::bind(address).is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(180), free).await.expect("the port is given back");
}

pub(super) fn placed(view: &View, count: usize) -> bool {
    view.peers().values().filter(|peer| peer.live && !peer.profile.tokens.is_empty()).count() == count
        && view.ring().members().len() == count
}

#[tokio::test]
async fn a_node_without_a_key_runs_standalone() {
    assert!(NodeSetup::new(&[]).open().await.unwrap().is_none());
}

#[tokio::test]
async fn nodes_discover_each_other_and_keep_their_tokens_across_restarts() {
    let (a, port) = (NodeSetup::founder(), "peer_listen");
    let first = a.start().await;
    sees(&first, "itself placed", |view| placed(view, 1)).await;
    assert_eq!(first.waiting(), None);
    let b = NodeSetup::joining(&a.token(first.address()));
    let second = b.start().await;
    for node in [&first, &second] {
        sees(node, "both placed", |view| placed(view, 2)).await;
    }
    let (ring, names) = (first.view().ring().hash(), [first.me().clone(), second.me().clone()]);
    let noted = async {
        while lock(&second.home).others().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(60), noted).await.expect("it keeps who is there");
    // Both nodes stop, and restart on the same addresses in reverse order, without a token.
    let addresses = [first.address(), second.address()];
    for node in [first, second] {
        node.stop().await;
    }
    let again = |place: &NodeSetup, address: SocketAddr| NodeSetup {
        flags: vec![(format!("cluster.{port}"), address.to_string())],
        dir: TempDir::with_prefix_in("x", place.dir.path()).unwrap(),
    };
    let mut places = [again(&a, addresses[0]), again(&b, addresses[1])];
    for (place, kept) in places.iter_mut().zip([a, b]) {
        place.dir = kept.dir;
    }
    let [a, b] = places;
    until_free(addresses[1]).await;
    let second = b.start().await;
    assert_eq!(second.unheard(), [names[0].clone()], "it knows whom it does not see");
    until_free(addresses[0]).await;
    let first = a.start().await;
    assert_eq!([first.me(), second.me()], [&names[0], &names[1]]);
    for node in [&first, &second] {
        let view = sees(node, "both placed again", |view| placed(view, 2)).await;
        assert_eq!(view.ring().hash(), ring);
        let seen = async {
            while !node.unheard().is_empty() {
                tokio::task::yield_now().await;
            }
        };
        timeout(Duration::from_secs(60), seen).await.expect("who is seen has been heard of");
    }
}

#[tokio::test]
async fn a_node_that_has_left_releases_its_tokens() {
    let a = NodeSetup::founder();
    let first = a.start().await;
    let second = NodeSetup::joining(&a.token(first.address())).start().await;
    sees(&second, "both placed", |view| placed(view, 2)).await;
    second.set_state(State::Left).await;
    let given_up = async {
        while !lock(&second.home).tokens().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(60), given_up).await.expect("it keeps no tokens");
    sees(&first, "itself alone in the ring", |view| view.ring().members().len() == 1).await;
}

#[tokio::test]
async fn a_joining_node_that_reaches_no_peer_claims_no_tokens_and_reports_why() {
    let stranger = NodeSetup::founder();
    let other = stranger.start().await;
    let key = ClusterKey::from_bytes([9; 32]).expose();
    let joiner = NodeSetup::joining(&format!("{key}@{}", other.address())).start().await;
    waits(&joiner, "it belongs to another cluster").await;
    assert!(joiner.view().peers().is_empty());
}

/// A clock that is set by hand.
#[derive(Debug)]
struct SetClock(AtomicI64);

impl WallClock for SetClock {
    fn now(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test]
async fn a_node_with_a_wrong_clock_joins_once_it_is_corrected() {
    const IN_1971: i64 = 365 * 86_400_000_000_000;
    let founder = NodeSetup::founder();
    let first = founder.start().await;
    let place = NodeSetup::joining(&founder.token(first.address()));
    let clock = Arc::new(SetClock(AtomicI64::new(IN_1971)));
    let env = Env { clock: clock.clone(), ..Env::system(place.dir.path().to_owned()) };
    let late = place.open_in(&env).await.unwrap().unwrap();
    late.start();
    waits(&late, "a certificate is expired or not yet valid").await;
    clock.0.store(SystemClock.now(), Ordering::SeqCst);
    late.renew().unwrap();
    sees(&late, "itself placed", |view| placed(view, 2)).await;
}

#[tokio::test]
async fn a_cluster_restarts_after_all_certificates_expire_and_rejects_old_invitations() {
    const TWO_YEARS: i64 = 2 * 366 * 86_400_000_000_000;
    let clock = Arc::new(SetClock(AtomicI64::new(SystemClock.now())));
    let env = |place: &NodeSetup| Env { clock: clock.clone(), ..Env::system(place.dir.path().to_owned()) };
    let start = async |place: &NodeSetup| {
        let cluster = place.open_in(&env(place)).await.unwrap().unwrap();
        cluster.methods().register(&[methods::KEY], Arc::new(InvitationHandler(Arc::downgrade(&cluster))));
        cluster.start();
        cluster
    };
    let mut a = NodeSetup::founder();
    let first = start(&a).await;
    let mut b = NodeSetup::joining(&a.token(first.address()));
    let second = start(&b).await;
    for node in [&first, &second] {
        sees(node, "both placed", |view| placed(view, 2)).await;
    }
    let key = node_state::key(a.dir.path()).unwrap().unwrap();
    let tomorrow = Duration::from_nanos(clock.now() as u64 + 86_400_000_000_000);
    let guest = Invitation::new(&key, tomorrow, vec![first.address().to_string()]).unwrap();
    let told = invitation::ask(&env(&a), &guest, Duration::ZERO).await.unwrap();
    assert!(told.token.key == key && told.token.seeds.contains(&second.address().to_string()), "{told:?}");
    assert!(told.living.contains(&second.me().to_string()), "{told:?}");

    // The state is saved after the view changes.
    let noted = async {
        while [&first, &second].iter().any(|node| lock(&node.home).others().is_empty()) {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(60), noted).await.expect("they keep who is there");
    for (node, place) in [(first, &mut a), (second, &mut b)] {
        let address = node.address();
        place.flags = vec![("cluster.peer_listen".to_owned(), address.to_string())];
        node.stop().await;
        drop(node);
        until_free(address).await;
    }
    clock.0.fetch_add(TWO_YEARS, Ordering::SeqCst);
    let (first, second) = (start(&a).await, start(&b).await);
    for node in [&first, &second] {
        sees(node, "both placed again", |view| placed(view, 2)).await;
    }
    assert!(invitation::ask(&env(&a), &guest, Duration::ZERO).await.is_err());
}

#[tokio::test]
async fn a_restarted_node_expects_only_the_nodes_that_have_had_tokens() {
    let place = NodeSetup::founder();
    let cluster = place.open().await.unwrap().unwrap();
    let view = |nodes: [(&str, bool); 3]| {
        Arc::new(View::new(nodes.into_iter().zip(1..).map(|((name, has_tokens), number): (_, u16)| Peer {
            id: name.parse().unwrap(),
            incarnation: 1,
            address: ([127, 0, 0, 1], number).into(),
            profile: Profile {
                tokens: Vec::from_iter(has_tokens.then_some(Token(number.into()))),
                ..cluster.settings.profile.clone()
            },
            live: true,
        })))
    };

    assert!(cluster.on_view(view([("emptied", true), ("joined", false), ("joining", false)])).await);
    assert!(cluster.on_view(view([("emptied", false), ("joined", true), ("joining", false)])).await);

    let expected = Vec::from_iter(lock(&cluster.home).others().iter().map(ToString::to_string));
    assert_eq!(expected, ["emptied", "joined"]);
}

#[tokio::test]
async fn a_dropped_cluster_releases_its_port() {
    let mut place = NodeSetup::founder();
    let address = place.start().await.address();
    place.flags = vec![("cluster.peer_listen".to_owned(), address.to_string())];
    let freed = async {
        while place.open().await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(60), freed).await.expect("the port is free again");
}

#[test]
fn the_advertised_address_comes_from_the_setting_the_socket_or_the_route() {
    let check = |listen: &str, advertise: &str, seed: &str, expected: &str| {
        let flags = [("peer_listen", listen), ("advertise", advertise)];
        let flags = flags.map(|(key, value)| (format!("cluster.{key}"), value.to_owned()));
        let meant = Config::load("", [], flags).unwrap().cluster.meant().unwrap();
        let found = advertised(&SystemNet, &meant, &[seed.parse().unwrap()]).unwrap();
        assert_eq!(found.to_string(), expected);
    };
    check("0.0.0.0:1", "10.1.2.3", "127.0.0.1:9", "10.1.2.3");
    check("127.0.0.2:1", "", "127.0.0.1:9", "127.0.0.2");
    check("0.0.0.0:1", "", "127.0.0.1:9", "127.0.0.1");
}

#[tokio::test]
async fn a_pack_sync_that_ends_after_a_decommission_began_does_not_make_the_node_active() {
    let setup = NodeSetup::founder();
    let cluster = setup.start().await;
    let state = |view: &View| view.peer(cluster.me()).map(|me| me.profile.state);
    sees(&cluster, "itself", |view| state(view) == Some(State::Joining)).await;
    cluster.set_state(State::Leaving).await;
    cluster.set_active().await;
    let view = sees(&cluster, "its new state", |view| state(view) != Some(State::Joining)).await;
    assert_eq!(state(&view), Some(State::Leaving));
}

/// The loopback network with one DNS record for all names.
#[derive(Debug, Default)]
struct ChangingNet {
    record: Mutex<Vec<SocketAddr>>,
    has_lost_address: AtomicBool,
}

#[async_trait::async_trait]
impl Net for ChangingNet {
    async fn http(&self, address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
        SystemNet.http(address).await
    }

    fn udp(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        SystemNet.udp(address)
    }

    fn route(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Ok([127, 0, 0, 1 + u8::from(self.has_lost_address.load(Ordering::Relaxed))].into())
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(host.parse().map_or_else(|_| lock(&self.record).clone(), |address| vec![address]))
    }
}

#[tokio::test]
async fn nodes_with_new_addresses_report_that_until_the_name_in_the_token_is_updated() {
    let net = Arc::new(ChangingNet::default());
    let start = async |setup: &NodeSetup| {
        let env = Env { net: net.clone(), ..Env::system(setup.dir.path().to_owned()) };
        let node = setup.open_in(&env).await.unwrap().unwrap();
        node.start();
        node
    };
    let until = async |condition: &dyn Fn() -> bool| {
        let waiting = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), waiting).await
    };

    let founder = NodeSetup::founder();
    let old_first = start(&founder).await;
    *lock(&net.record) = vec![old_first.address()];
    let joiner = NodeSetup::joining(&founder.token(old_first.address()).replace("127.0.0.1", "first.test"));
    let old_second = start(&joiner).await;
    until(&|| !lock(&old_second.home).tokens().is_empty()).await.expect("it joins");

    // The stopped nodes keep their ports, so the new ones get others.
    old_first.stop().await;
    old_second.stop().await;
    let first = start(&founder).await;
    let second = start(&joiner).await;
    until(&|| second.address_problem().is_some()).await.expect("it reports the change");
    assert!(
        second.address_problem().unwrap().description.contains(&format!("from {}", old_second.address()))
    );

    net.has_lost_address.store(true, Ordering::Relaxed);
    assert!(second.address_problem().unwrap().description.contains("no longer has that address"));
    net.has_lost_address.store(false, Ordering::Relaxed);

    *lock(&net.record) = vec![first.address()];
    sees(&second, "both placed", |view| placed(view, 2)).await;
    assert!(second.address_problem().is_none());
    until(&|| lock(&second.home).addresses() == [second.address()])
        .await
        .expect("it drops the former address");
}

#[tokio::test]
async fn a_new_node_waits_for_a_seed_that_it_cannot_use() {
    let founder = NodeSetup::founder();
    let key = node_state::key(founder.dir.path()).unwrap().unwrap().expose();

    for (seed, reason) in [("[::1]:9", "has another IP version"), ("absent.invalid:9", "failed to resolve")] {
        let setup = NodeSetup::joining(&format!("{key}@{seed}"));
        let node = setup.start().await;

        waits(&node, reason).await;
        assert!(node.view().ring().members().is_empty() && node.is_stranger());
    }
}

#[tokio::test]
async fn a_node_that_has_joined_its_own_address_waits_for_another_one() {
    let address = std::net::UdpSocket::bind("127.77.0.1:0").unwrap().local_addr().unwrap();
    let token = NodeSetup::founder().token(address);
    let setup = NodeSetup::new(&[("peer_listen", &address.to_string())]);
    node_state::join(setup.dir.path(), &token.parse().unwrap(), None).unwrap();

    let node = setup.start().await;
    waits(&node, "only this host's own address").await;
    assert!(node.view().ring().members().is_empty());

    let other = NodeSetup::joining(&token);
    let _other = other.start().await;
    sees(&node, "a ring of two", |view| placed(view, 2)).await;
}
