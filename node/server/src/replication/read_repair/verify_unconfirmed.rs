//! Asks a replica which unconfirmed pushes it has, when a query cannot wait for anti-entropy to find out.
//!
//! After a restart or a change of the ring, all pushes are unconfirmed for two anti-entropy rounds, although
//! the replicas have almost all of them. A replica that received a list of thousands of pushes would fetch
//! them all or reject the subquery.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_ingest::ingester::heads::HeadKey;
use grapevine_storage::push_id::PushSet;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::replication::anti_entropy::{AntiEntropy, FRAGMENTS_MAX, FRAGMENTS_PER_ROUND_MAX, Fragment};
use crate::replication::message::ReplicaStatus;
use crate::replication::placement::Placement;

/// How long queries wait for a check, measured from its start.
const WAIT_MAX: Duration = Duration::from_millis(700);
/// How long the result is kept, during which no new check starts. By then anti-entropy has the same
/// information.
const RESULT_TTL: Duration = Duration::from_secs(10);

/// The pushes that a node has reported in its heads or packs.
pub(crate) type Held = Arc<BTreeMap<HeadKey, PushSet>>;

/// A node, its incarnation and the ring. While these are unchanged, the node releases nothing of its own
/// streams.
type CheckKey = (NodeId, u64, RingHash);

#[derive(Clone, Debug)]
struct Check {
    began: Instant,
    held: watch::Receiver<Option<Held>>,
}

/// The recent checks.
#[derive(Debug)]
pub(crate) struct RecentChecks {
    anti_entropy: Arc<AntiEntropy>,
    checks: Arc<Mutex<BTreeMap<CheckKey, Check>>>,
}

impl RecentChecks {
    pub(crate) fn new(anti_entropy: Arc<AntiEntropy>) -> Self {
        RecentChecks { anti_entropy, checks: Arc::default() }
    }

    /// The unconfirmed pushes that a node turns out to have; none if it does not respond in time.
    pub(crate) async fn held_by(&self, placement: &Arc<Placement>, peer: &Peer) -> Held {
        let checked = (peer.id.clone(), peer.incarnation, placement.ring().hash());
        let begin = || {
            let (found, held) = watch::channel(None);
            let asking = ask(self.anti_entropy.clone(), placement.clone(), peer.clone());
            let (checks, checked) = (self.checks.clone(), checked.clone());
            tokio::spawn(async move {
                found.send_replace(Some(asking.await));
                sleep(RESULT_TTL).await;
                lock(&checks).remove(&checked);
            });
            Check { began: Instant::now(), held }
        };
        let Check { began, mut held } =
            lock(&self.checks).entry(checked.clone()).or_insert_with(begin).clone();
        let found = timeout_at(began + WAIT_MAX, held.wait_for(Option::is_some)).await;
        found.ok().and_then(|found| found.ok()?.clone()).unwrap_or_default()
    }
}

async fn ask(anti_entropy: Arc<AntiEntropy>, placement: Arc<Placement>, peer: Peer) -> Held {
    let (ingester, owners, member) =
        (anti_entropy.ingester.clone(), anti_entropy.owners.clone(), peer.id.clone());
    let local_unconfirmed = move || {
        let owned = ingester.heads().all().into_iter().filter(|(key, _)| placement.owns(&member, key.id));
        let atoms = owned.flat_map(|(key, head)| {
            let mut pushes = head.pushes();
            let confirmed = lock(&owners.confirmed);
            pushes.retain(|push| !confirmed.has(&member, *push));
            pushes.into_iter().map(move |push| (push, key.clone()))
        });
        atoms.take(FRAGMENTS_PER_ROUND_MAX).collect()
    };
    let atoms: Vec<Fragment> = anti_entropy.env.exec.run(Lane::Disk, local_unconfirmed).await;
    let mut held: BTreeMap<HeadKey, PushSet> = BTreeMap::new();
    for page in atoms.chunks(FRAGMENTS_MAX) {
        // Pushes without a response stay unconfirmed.
        let Ok(fates) = anti_entropy.ask(&peer, page).await else { break };
        for ((push, key), _) in
            page.iter().zip(fates).filter(|(_, fragment_status)| *fragment_status != ReplicaStatus::Missing)
        {
            held.entry(key.clone()).or_default().insert(*push);
        }
    }
    Arc::new(held)
}
