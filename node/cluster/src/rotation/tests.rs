//! Tests of key rotation, with several nodes in one process over real sockets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::runtime::env::Env;
use grapevine_gossip::identity::{ClusterKey, Invitation};
use grapevine_gossip::membership::{Peer, Profile, State, View};
use tokio::time::{Instant, sleep, timeout};

use super::step::{Step, StepHandler};
use super::{Exclusions, RotationError, recipients};
use crate::invitation::{self, InvitationHandler};
use crate::rpc::methods;
use crate::tests::{NodeSetup, sees};
use crate::{Cluster, node_state};

struct Member {
    place: NodeSetup,
    cluster: Arc<Cluster>,
}

impl Member {
    async fn start(place: NodeSetup) -> Self {
        let cluster = place.start().await;
        cluster.methods().register(&[methods::KEY], Arc::new(InvitationHandler(Arc::downgrade(&cluster))));
        cluster.methods().register(&[methods::ROTATE_KEY], Arc::new(StepHandler(Arc::downgrade(&cluster))));
        Member { place, cluster }
    }

    fn key(&self) -> ClusterKey {
        node_state::key(self.place.dir.path()).unwrap().unwrap()
    }

    fn has_rotation_file(&self) -> bool {
        self.place.dir.path().join("cluster/keys.json").exists()
    }

    async fn stage(&self, key: &ClusterKey) {
        let step =
            Step::Stage { key: key.expose(), endorsement: self.key().endorse(key), in_use: Vec::new() };
        self.cluster.apply(step).await.unwrap();
    }

    /// Whether a call to another node succeeds.
    async fn reaches(&self, other: &Member) -> bool {
        let (address, deadline) = (other.cluster.address(), Instant::now() + Duration::from_secs(30));
        self.cluster.peers().call(address, methods::IDENTIFY, Bytes::new(), deadline).await.is_ok()
    }
}

/// Three nodes that see each other.
async fn three() -> [Member; 3] {
    let a = Member::start(NodeSetup::founder()).await;
    let token = a.place.token(a.cluster.address());
    let members =
        [a, Member::start(NodeSetup::joining(&token)).await, Member::start(NodeSetup::joining(&token)).await];
    for member in &members {
        sees(&member.cluster, "three nodes", |view| view.peers().len() == 3).await;
    }
    members
}

async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let holds = async {
        while !condition().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), holds).await.expect(what);
}

#[tokio::test]
async fn a_revoked_node_that_is_online_leaves_the_ring_and_does_not_get_the_key() {
    let [a, b, stolen] = three().await;
    let (old, name) = (a.key(), stolen.cluster.me().clone());
    let excluded = Exclusions { revoke: Some(name.clone()), ..Exclusions::default() };
    let rotation = a.cluster.rotate_key(&excluded).await.unwrap();
    assert_eq!((rotation.generation, rotation.nodes.len()), (1, 2));
    assert!(a.key() != old && b.key() == a.key());
    assert!(stolen.key() == old && !stolen.has_rotation_file());
    for member in [&a, &b] {
        assert_eq!(member.cluster.view().peer(&name).unwrap().profile.state, State::Left);
        assert!(!member.cluster.members().contains(&name) && !member.cluster.is_rotating_key());
        assert!(!stolen.reaches(member).await && !member.reaches(&stolen).await);
        assert_eq!(member.cluster.key_rejection(), None);
    }
    assert!(a.reaches(&b).await);
    until("the revoked node notices", async || stolen.cluster.key_rejection().is_some()).await;
}

#[tokio::test]
async fn an_interrupted_rotation_hands_out_no_key_and_the_next_one_replaces_it() {
    let [a, b, c] = three().await;
    let (old, abandoned) = (a.key(), a.key().successor(1).unwrap());
    let env = Env::system(a.place.dir.path().to_owned());
    let ask = async |key: &ClusterKey| {
        let until = Duration::from_nanos(env.clock.now() as u64) + Duration::from_secs(3600);
        let invitation = Invitation::new(key, until, vec![a.cluster.address().to_string()]).unwrap();
        invitation::ask(&env, &invitation, Duration::ZERO).await
    };
    for member in [&a, &b, &c] {
        member.stage(&abandoned).await;
    }
    let error = ask(&old).await.unwrap_err().to_string();
    assert!(error.contains("a key rotation is in progress"), "{error}");
    a.cluster.apply(Step::Activate { key: abandoned.expose() }).await.unwrap();

    // This node restarts in the middle, with the first token in its configuration.
    c.cluster.stop().await;
    let address = c.cluster.address();
    let Member { mut place, cluster } = c;
    drop(cluster);
    crate::tests::until_free(address).await;
    place.flags[0].1 = address.to_string();
    let c = Member::start(place).await;
    sees(&c.cluster, "three nodes", |view| view.peers().len() == 3).await;
    assert!(c.cluster.is_rotating_key());

    assert_eq!(c.cluster.rotate_key(&Exclusions::default()).await.unwrap().generation, 2);
    assert!([&a, &b].iter().all(|member| member.key() == c.key() && !member.cluster.is_rotating_key()));
    assert!(ask(&old).await.is_err() && ask(&abandoned).await.is_err());
    assert_eq!(ask(&a.key()).await.unwrap().token.key, a.key());
}

#[tokio::test]
async fn of_two_concurrent_rotations_one_completes() {
    let [a, b, c] = three().await;
    let none = Exclusions::default();
    let (first, second) = tokio::join!(a.cluster.rotate_key(&none), b.cluster.rotate_key(&none));
    assert!(first.is_ok() || second.is_ok(), "{first:?} {second:?}");
    for error in [first, second].into_iter().filter_map(Result::err) {
        assert!(error.to_string().contains("another key rotation has taken over"), "{error}");
    }
    assert!([&a, &b].iter().all(|member| member.key() == c.key() && !member.cluster.is_rotating_key()));
    assert!(c.key().generation() > 0);
}

#[tokio::test]
async fn nothing_changes_if_a_name_is_wrong() {
    let [a, b, c] = three().await;
    let check = async |excluded: Exclusions, expected: &str| {
        let error = a.cluster.rotate_key(&excluded).await.unwrap_err();
        assert!(matches!(&error, RotationError::Rejected(text) if text.contains(expected)), "{error}");
    };
    let revoke = |name: &str| Exclusions { revoke: Some(name.parse().unwrap()), ..Exclusions::default() };
    check(revoke("nobody"), "no member is named `nobody`").await;
    check(revoke(a.cluster.me().as_str()), "cannot lock itself out").await;
    assert!([a, b, c].iter().all(|member| !member.has_rotation_file()));
}

#[tokio::test]
async fn a_node_that_does_not_respond_is_named_and_nothing_changes() {
    let [a, b, c] = three().await;
    c.cluster.stop().await;
    let error = a.cluster.rotate_key(&Exclusions::default()).await.unwrap_err();
    assert!(error.to_string().contains(&format!("`--without {}`", c.cluster.me())), "{error}");
    assert!([a, b].iter().all(|member| !member.has_rotation_file()));
}

#[test]
fn no_key_goes_to_a_name_that_runs_twice_or_at_the_address_of_the_revoked_node() {
    let peer = |name: &str, incarnation: u64, port: u16| Peer {
        id: name.parse().unwrap(),
        incarnation,
        address: ([127, 0, 0, 1], port).into(),
        profile: Profile::default(),
        live: true,
    };
    let excluded = Exclusions { revoke: Some("c".parse().unwrap()), ..Exclusions::default() };
    let check = |more: Peer| {
        let view = View::with_clones(vec![peer("a", 1, 1), peer("b", 1, 2), peer("c", 1, 3), more]);
        let nodes = recipients(&view, &"a".parse().unwrap(), &excluded).map_err(|error| error.to_string());
        nodes.map(|nodes| nodes.into_keys().collect::<Vec<String>>())
    };
    assert_eq!(check(peer("c", 2, 4)).unwrap(), ["a", "b"]);
    assert!(check(peer("b", 2, 4)).unwrap_err().contains("two instances of node `b`"));
    assert!(check(peer("d", 1, 3)).unwrap_err().contains("the address of `c`"));
}
