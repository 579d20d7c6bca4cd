//! The membership task: joins the cluster through seed nodes, watches the membership view, and saves the
//! state that the node needs after a restart.
//!
//! A new node must reach an existing node before it picks ring tokens, or it would found a second ring. A
//! node that already has tokens starts without waiting. With `cluster.peers`, the module `discovery` decides instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use grapevine_base::runtime::exec::Lane;
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::membership::{Membership, Peer, Settings, State, View};
use grapevine_gossip::ring::{NodeId, Token};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::discovery::{Discovery, is_displaced};
use super::failures::absent::AbsentNodes;
use super::failures::stuck;
use super::failures::uptime::CHECK_INTERVAL;
use super::seeds::{Contact, Seeds, note_own_address};
use super::{Cluster, lock};

/// The delay before saving the state again after a write error.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How often the certificate is renewed. It is valid for a year from the wall clock's time of its creation.
const RENEW_EVERY: Duration = Duration::from_secs(10 * 60);
/// How often the wall clock is read. A node that started with a wrong clock can rejoin this soon after it is corrected.
const CLOCK_POLL: Duration = Duration::from_secs(10);

/// Renews the certificate whenever the wall clock has moved by [`RENEW_EVERY`], whether steadily or in a jump.
pub(super) async fn renew(cluster: Weak<Cluster>) {
    let mut renewed_at = None;
    loop {
        sleep(CLOCK_POLL).await;
        let Some(cluster) = cluster.upgrade() else { return };
        let now = cluster.time.0.now();
        if renewed_at.is_some_and(|then| Duration::from_nanos(now.abs_diff(then)) < RENEW_EVERY) {
            continue;
        }
        renewed_at = Some(now);
        if let Err(error) = cluster.renew() {
            tracing::warn!(error = format!("{error:#}"), "failed to renew this node's certificate");
        }
    }
}

/// Detects pauses of this node.
pub(super) async fn look(cluster: Weak<Cluster>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(cluster) = cluster.upgrade() else { return };
        cluster.awake_for();
    }
}

/// Runs until the cluster is dropped.
pub(super) async fn run(
    cluster: Weak<Cluster>,
    peers: Peers,
    settings: Settings,
    discovery: Option<Arc<Discovery>>,
) {
    let (may_found, permission) = watch::channel(false);
    let mut seed: Option<NodeId> = None;
    let mut contact: Option<Contact> = None;
    let mut waits_for_contact: bool = false;
    if discovery.is_none() && settings.profile.tokens.is_empty() {
        let Some(seeds) = cluster.upgrade().map(|cluster| Seeds::of(&cluster)) else { return };
        contact = seeds.contact(&cluster, &peers).await;

        // If it replaces the node that had this address, the others will contact it.
        waits_for_contact =
            contact.is_none() && cluster.upgrade().is_some_and(|cluster| cluster.has_joined_itself);
        if waits_for_contact {
            note_own_address(&cluster, settings.advertise);
            contact = Some(Contact { node: None, addresses: Vec::new() });
        }
    }

    let started = if discovery.is_some() {
        // Gossip would contact the stored addresses forever, although other hosts may have them by now.
        Membership::start_discovering(&peers, Settings { seeds: Vec::new(), ..settings }, permission).await
    } else if let Some(Contact { node, addresses }) = contact {
        seed = node;
        Membership::start_discovering(&peers, Settings { seeds: addresses, ..settings }, permission).await
    } else {
        Membership::start(&peers, settings).await
    };
    let membership = match started {
        Ok(membership) => Arc::new(membership),
        Err(error) => return tracing::error!(%error, "failed to start cluster membership on this node"),
    };
    let mut views = membership.watch();
    match cluster.upgrade() {
        Some(cluster) => lock(&cluster.running).membership = Some(membership),
        None => return,
    }
    if let Some(discovery) = discovery {
        return discovery.run(&cluster, views, may_found).await;
    }
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        // A seed can fail before it has gossiped. Only once it is known does an empty ring mean that there is none yet.
        let is_alone: bool = waits_for_contact && view.peers().len() < 2;
        may_found.send_replace(!is_alone && seed.as_ref().is_none_or(|seed| view.peer(seed).is_some()));

        let is_saved = match cluster.upgrade() {
            Some(cluster) => cluster.on_view(view).await,
            None => return,
        };

        let changed = match is_saved || injected::is("saves-cluster-state-once") {
            true => views.changed().await,
            false => timeout(SAVE_RETRY_DELAY, views.changed()).await.unwrap_or(Ok(())),
        };
        if changed.is_err() {
            return;
        }
    }
}

impl Cluster {
    /// Publishes a view, and saves the state that follows from it. If that fails, it returns false and must be called again.
    pub(super) async fn on_view(&self, view: Arc<View>) -> bool {
        let view = stuck::exclude(self.exclude_old_nodes(view), self.me());
        let me = self.own_peer(&view).map(|me| me.profile.clone()).unwrap_or_default();
        let others = view.peers().values().filter(|peer| peer.id != *self.me());
        let (left, there): (Vec<_>, Vec<_>) = others.partition(|peer| peer.profile.state == State::Left);
        self.liveness.transitions.on_view(&view);
        self.update_view(|absent| absent.on_gossip(Arc::clone(&view)));
        // Set this after publishing the view, so that a reader of the flag also sees the nodes.
        if !there.is_empty() {
            self.heard.store(true, Ordering::Release);
        }
        self.unheard.on_view(&view);
        let others: BTreeMap<NodeId, bool> = there
            .iter()
            .map(|peer| (peer.id.clone(), !peer.profile.tokens.is_empty()))
            .chain(self.unheard.names().into_iter().map(|name| (name, true)))
            .collect();
        let [left, there] = [left, there].map(|peers| {
            peers
                .iter()
                .filter(|peer| !is_displaced(peer))
                .map(|peer| peer.address.to_string())
                .collect::<Vec<String>>()
        });
        // Save tokens immediately, or a restarted node would pick new ones. A node that has left discards its tokens,
        // or on its return it would accept pushes before the other nodes know of it.
        let tokens = match me.state {
            State::Left if !injected::is("keeps-tokens-after-leaving") => Some(Vec::new()),
            _ => Some(me.tokens).filter(|tokens| !tokens.is_empty()),
        };
        // The view must stay current while the disk hangs.
        let save = async { self.save_state(tokens, others, there, left).await.and(self.save_ring().await) };
        let saved = self.exec.health().unless_stuck(save).await.unwrap_or_else(|stuck| Err(stuck.into()));

        let had_failed = std::mem::replace(&mut lock(&self.running).has_unsaved_state, saved.is_err());
        if !had_failed && let Err(error) = &saved {
            tracing::warn!(
                %error,
                "failed to save the cluster state that this node needs to rejoin after a restart; retrying"
            );
        }
        saved.is_ok()
    }

    /// Changes the sources of the view, and publishes it if it differs.
    pub(super) fn update_view(&self, change: impl FnOnce(&mut AbsentNodes)) {
        let mut absent = lock(&self.absent);
        change(&mut absent);

        let view = absent.view();
        if view == self.view() {
            return;
        }

        lock(&self.running).changed = Some(Instant::now());
        self.views.send_replace(Arc::clone(&view));
        if !injected::is("identifies-by-source-address") {
            // The name of a node that runs twice does not say which of the two is calling.
            let is_unique = |peer: &&Peer| peer.live && view.clones().iter().all(|clone| clone.id != peer.id);
            let unique = view.peers().values().filter(is_unique);

            self.peers.set_addresses(unique.map(|peer| (peer.id.clone(), peer.address)).collect());
        }
        if self.discovery.is_some() && !injected::is("trusts-addresses") {
            self.peers
                .expect_names(view.peers().values().map(|peer| (peer.address, peer.id.clone())).collect());
        }
    }

    /// Saves the places of the other nodes, if a smaller ring would make nodes copy packs.
    pub(super) async fn save_ring(&self) -> anyhow::Result<()> {
        let mut others: Vec<Peer> =
            lock(&self.absent).members().filter(|peer| peer.id != *self.me()).cloned().collect();
        if others.len() < self.replication_factor {
            others.clear();
        }

        let file = Arc::clone(&self.last_ring);
        Ok(self.exec.run(Lane::Disk, move || lock(&file).save(&others)).await?)
    }

    /// Saves the changed state. `others` says of each node whether it has a place in the ring.
    async fn save_state(
        &self,
        tokens: Option<Vec<Token>>,
        mut others: BTreeMap<NodeId, bool>,
        there: Vec<String>,
        left: Vec<String>,
    ) -> anyhow::Result<()> {
        let home = Arc::clone(&self.home);
        let dropped = self.dropped(&self.view(), &[]);
        let keeps_former = self.discovery.is_none() || !self.has_heard_of_all() || !dropped.is_empty();
        let own = self.address();
        // If another instance has taken this node's place, the next start needs the address of that instance.
        let has_moved = self.own_address.former.is_some()
            && !there.is_empty()
            && self.own_peer(&self.view()).is_some_and(|me| me.address == own);

        let kept = self.exec.run(Lane::Disk, move || {
            let mut home = lock(&home);
            if let Some(tokens) = tokens {
                home.keep_tokens(&tokens)?;
            }
            if has_moved {
                home.save_addresses(vec![own])?;
            }

            // A node that never had tokens has no data, so it must not count as missing after a restart.
            others.retain(|name, has_tokens| *has_tokens || home.others().contains(name));
            let mut others: BTreeSet<NodeId> = others.into_keys().collect();

            // A node stays in this list until it is stored as forgotten, so that a crash in between does not lose its name.
            others.extend(&(&dropped & home.others()) - home.forgotten());
            home.keep_others(others)?;

            // Keep the seeds that are not in the view, after the others. They may be the only ones left after a long
            // partition. With `cluster.peers` they are needed only while nodes are missing.
            let former: Vec<String> =
                home.seeds().iter().filter(|seed| keeps_former && !left.contains(seed)).cloned().collect();
            home.keep_seeds(there.into_iter().chain(former))
        });
        Ok(kept.await?)
    }
}
