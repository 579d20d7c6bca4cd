//! Applies pack announcements: decides which packs this node needs, and finds or fetches them for [`super::indexer`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::error_text::PACK_NOT_FOUND;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::ANNOUNCE_BATCH;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_macros::compile_once;
use grapevine_storage::index::{Cover, Day, Index, NewPack, PackId, PackState};
use grapevine_storage::push_id::{InvalidPushSet, PushSet};
use grapevine_storage::stream::StreamId;
use tokio::time::Instant;

use super::admission::Admission;
use super::indexer::{AnnouncedPack, Content, Indexer};
use super::locate::{OnlyInColdStore, PackLocator};
use super::small_packs::BATCH_PACKS_MAX;
use crate::packs::catalog::decision::Action;
use crate::packs::catalog::rebuild::is_archived;
use crate::replication::message::Announce;
use crate::replication::replicas::ReplicaState;

/// A batch of packs from a store ends with this many chunks. Their index records take about 1 KB of memory each.
const BATCH_CHUNKS: u32 = 4096;
/// It also ends after this time, so that the short sync of a query makes progress with a slow store.
const BATCH_TIME: Duration = Duration::from_millis(250);

/// Why this node failed to write a batch to its spool or its index.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct IndexingError(String);

/// The packs of a batch that were not applied, by their keys. One that was left out for lack of room counts as applied.
#[derive(Debug, Default)]
pub(super) struct Unapplied {
    /// They are neither in the chunk store nor on any live node.
    pub(super) nowhere: Vec<String>,
    pub(super) failed: BTreeMap<String, anyhow::Error>,
}

/// How this node has learned of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    /// The packs are new, and those that they replace are deleted soon. Their summaries do not wait for the rate limit.
    Announcement,
    /// A pack list, with the packs that were known when it was requested. They are not indexed again, because this node has
    /// split or released them since.
    List(&'a BTreeSet<u128>),
}

/// Applies pack announcements.
#[derive(Debug)]
pub(crate) struct AnnouncementApplier {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) index: Arc<Index>,
    /// Fetches packs that this node cannot read locally.
    pub(crate) locator: Arc<PackLocator>,
    pub(crate) admission: Arc<Admission>,
}

impl AnnouncementApplier {
    /// Indexes announced packs, fetching them if necessary, and releases the entries that they cover.
    #[compile_once]
    pub(super) async fn apply(
        &self,
        batch: Vec<Announce>,
        from: SocketAddr,
        source: Source<'_>,
    ) -> Unapplied {
        let mut unapplied = Unapplied::default();
        let mut needed: BTreeMap<Day, Vec<AnnouncedPack>> = BTreeMap::new();

        for announce in batch {
            match self.select(&announce, from, source).await {
                Ok(Some((pack, Action::Index))) => needed.entry(pack.day).or_default().push(pack),
                Ok(Some((pack, _))) => self.index_batch(vec![(pack, Content::Known)], &mut unapplied).await,
                Ok(None) => {}
                Err(error) => drop(unapplied.failed.insert(announce.object_key, error)),
            }
        }

        for packs in needed.into_values() {
            let remaining = self.apply_small(packs, from, &mut unapplied).await;
            self.apply_remaining(remaining, from, source, &mut unapplied).await;
        }
        unapplied
    }

    /// Decodes an announcement. Returns `None` if the pack is left out.
    async fn select(
        &self,
        announce: &Announce,
        from: SocketAddr,
        source: Source<'_>,
    ) -> Result<Option<(AnnouncedPack, Action)>> {
        let name = PackName::parse(&announce.object_key).context("invalid pack name")?;
        let covers = announce
            .covers
            .iter()
            .map(|(stream, set)| Ok(Cover { stream: StreamId(*stream), pushes: PushSet::from_bytes(set)? }));
        let mut pack = AnnouncedPack {
            key: announce.object_key.clone(),
            tenant: name.tenant.into(),
            day: name.day,
            id: PackId(name.content_hash),
            covers: covers.collect::<Result<_, InvalidPushSet>>()?,
            replaces: announce.replaces.iter().copied().map(PackId).collect(),
        };

        let index = self.index.clone();
        let (pack, action) =
            self.env.exec.run(Lane::Disk, move || pack.decide(&index).map(|action| (pack, action))).await?;

        let is_left_out = action == Action::Index
            && (matches!(source, Source::List(known) if known.contains(&pack.id.0))
                || !self.wants(&pack, from).await?);
        Ok((!is_left_out).then_some((pack, action)))
    }

    async fn wants(&self, pack: &AnnouncedPack, from: SocketAddr) -> Result<bool> {
        if !self.owners.cluster.has_own_store() || self.locator.store.is_cold(pack.day) {
            return Ok(true);
        }

        // A fallback replica stands in for new lines, which may be a small part of a rewritten pack. The absent node still has
        // the others.
        let is_rewritten = !pack.replaces.is_empty();
        if is_rewritten && self.admission.is_for_absent_node(pack.day, pack.id, from).await {
            return Ok(false);
        }

        // New logs are always stored, and a rewritten pack takes the room of its sources. A node that lacks a part of the day
        // may have only the smallest source.
        let may_replace = is_rewritten && !self.admission.holding().lacks(pack.day);
        if self.is_in_heads(pack) || (may_replace && self.has_source(pack).await?) {
            return Ok(true);
        }

        self.admission.admits(pack.day, pack.id, from).await
    }

    /// Fetches the small packs together and indexes them. Returns the others.
    async fn apply_small(
        &self,
        packs: Vec<AnnouncedPack>,
        from: SocketAddr,
        unapplied: &mut Unapplied,
    ) -> Vec<AnnouncedPack> {
        if !self.owners.cluster.has_own_store() {
            return packs;
        }

        // An announcement and a sync must not both download the same packs.
        let _turn = self.locator.fetching.lock().await;
        let mut keys = Vec::new();
        for pack in packs.iter().take(BATCH_PACKS_MAX) {
            if self.locator.needs_download(&pack.key).await {
                keys.push(pack.key.clone());
            }
        }

        let mut contents = self.locator.fetch_small(keys, from).await;
        let mut batch = Vec::new();
        let mut remaining = Vec::new();
        for pack in packs {
            match contents.remove(&pack.key) {
                Some(bytes) => batch.push((pack, Content::Downloaded(bytes))),
                None => remaining.push(pack),
            }
        }

        self.index_batch(batch, unapplied).await;
        remaining
    }

    /// Finds each pack in a store or on any node.
    async fn apply_remaining(
        &self,
        packs: Vec<AnnouncedPack>,
        from: SocketAddr,
        source: Source<'_>,
        unapplied: &mut Unapplied,
    ) {
        let mut batch = Vec::new();
        let mut chunks = 0;
        let mut began = Instant::now();

        for pack in packs {
            match self.locator.find_pack(&pack.key, Some(from)).await {
                Ok(Some((summary, state))) => {
                    if matches!(source, Source::List(_)) {
                        self.locator.throttle(&summary).await;
                    }

                    let records = NewPack::of_summary(&pack.tenant, &pack.key, state, &summary, Vec::new());
                    chunks += records.record.chunks;
                    batch.push((pack, Content::Stored(Box::new(records))));

                    // A cancelled call must not leave a download in the spool without its index record.
                    if state == PackState::Spooled || chunks >= BATCH_CHUNKS || began.elapsed() >= BATCH_TIME
                    {
                        self.index_batch(std::mem::take(&mut batch), unapplied).await;
                        chunks = 0;
                        began = Instant::now();
                    }
                }
                Ok(None) => unapplied.nowhere.push(pack.key),
                // The sync continues. Queries warn about the day until its rebuild can read the pack.
                Err(error) if is_archived(&error) || error.is::<OnlyInColdStore>() => {
                    let index = self.index.clone();
                    let marked = self
                        .env
                        .exec
                        .run(Lane::Disk, move || index.day_or_create(pack.day)?.set_incomplete(true))
                        .await;
                    unapplied.failed.extend(marked.err().map(|error| (pack.key, error.into())));
                }
                Err(error) => drop(unapplied.failed.insert(pack.key, error)),
            }
        }
        self.index_batch(batch, unapplied).await;
    }

    /// Whether the heads have any push of a pack.
    fn is_in_heads(&self, pack: &AnnouncedPack) -> bool {
        pack.covers.iter().any(|cover| {
            let head = self.ingester.heads().get(&pack.head_key(cover));
            head.is_some_and(|head| head.pushes().into_iter().any(|push| cover.pushes.contains(push)))
        })
    }

    /// Whether the node has any of the packs that this one replaces.
    async fn has_source(&self, pack: &AnnouncedPack) -> Result<bool> {
        let index = self.index.clone();
        let day = pack.day;
        let replaces = pack.replaces.clone();
        let look = move || {
            let Some(day) = index.day(day)? else { return Ok(false) };
            day.read(|snapshot| {
                replaces.iter().try_fold(false, |has_any, id| Ok(has_any || snapshot.pack(*id)?.is_some()))
            })
        };

        Ok(self.env.exec.run(Lane::Disk, look).await?)
    }

    async fn index_batch(&self, batch: Vec<(AnnouncedPack, Content)>, unapplied: &mut Unapplied) {
        if batch.is_empty() {
            return;
        }

        let keys: Vec<String> = batch.iter().map(|(pack, _)| pack.key.clone()).collect();
        let indexer = Indexer {
            locator: self.locator.clone(),
            spool: self.locator.spool.for_batch(),
            placement: self.owners.placement(),
            now: self.env.clock.now(),
        };
        if let Err(error) = self.env.exec.run(Lane::Disk, move || indexer.apply(batch)).await {
            unapplied
                .failed
                .extend(keys.into_iter().map(|key| (key, IndexingError(format!("{error:#}")).into())));
        }
    }

    /// Returns the reason for each pack that the announcing node must retry.
    async fn on_announced(&self, batch: Vec<Announce>, from: SocketAddr) -> BTreeMap<String, String> {
        let Unapplied { nowhere, failed } = self.apply(batch, from, Source::Announcement).await;
        let nowhere = nowhere.into_iter().map(|key| (key, anyhow!(PACK_NOT_FOUND)));

        let reasons: BTreeMap<_, _> =
            nowhere.chain(failed).map(|(key, error)| (key, format!("{error:#}"))).collect();
        if let Some((key, error)) = reasons.first_key_value() {
            tracing::info!(key, error, "failed to index a pack that another node announced");
        }
        reasons
    }
}

/// Receives pack announcements.
pub(crate) struct AnnounceHandler(pub(crate) Arc<AnnouncementApplier>);

impl Handler for AnnounceHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            if request.method == ANNOUNCE_BATCH {
                let reasons = self.0.on_announced(decode(&request.body)?, request.peer).await;
                return Ok(reply.send(encode(&reasons)?).await?);
            }

            match self.0.on_announced(vec![decode(&request.body)?], request.peer).await.pop_first() {
                Some((_, reason)) => Err(Refusal::new(RefusalCode::Failed, reason)),
                None => Ok(reply.send(Bytes::new()).await?),
            }
        })
    }
}
