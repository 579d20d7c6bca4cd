//! Applies a pack announcement: indexes another node's pack and releases the entries that it covers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use grapevine_base::planted::{self, Bug, Mutation};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::message::decode;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::heads::HeadKey;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::records::marks;
use grapevine_macros::compile_once;
use grapevine_storage::index::{Cover, Day, DayIndex, Index, IndexError, NewPack, PackId, PackStatus};
use grapevine_storage::push_id::{InvalidPushSet, PushSet};
use grapevine_storage::stream::StreamId;

use super::admission::Admission;
use super::locate::PackLocator;
use crate::packs::catalog::decision::{Action, Observation, decide};
use crate::packs::catalog::rebuild::is_archived;
use crate::packs::catalog::replacements::break_cycle;
use crate::replication::message::Announce;
use crate::replication::placement::Placement;
use crate::replication::replicas::ReplicaState;

/// The result of applying an announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyOutcome {
    /// The announcement was applied, or the pack was left out for lack of room.
    Noted,
    /// The pack is neither in the chunk store nor on any live node.
    Nowhere,
}

/// A decoded announcement that is ready to be applied.
struct AnnouncedPack {
    tenant: String,
    day: Day,
    id: PackId,
    covers: Vec<Cover>,
    replaces: Vec<PackId>,
    /// The data to index, or `None` if the pack is already known.
    new: Option<NewPack>,
    placement: Arc<Placement>,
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
    /// Indexes an announced pack, fetching it if necessary, and releases the entries that it covers.
    ///
    /// # Errors
    /// The pack cannot be fetched or read, or the index fails. No entries were released then.
    pub(crate) async fn apply(&self, announce: Announce, from: SocketAddr) -> Result<ApplyOutcome> {
        self.apply_listed(announce, from, false).await
    }

    /// Like [`Self::apply`], for an item of a pack list. A pack that `was_known` when the list was requested is not
    /// indexed again, because this node has split or released it since.
    #[compile_once]
    pub(crate) async fn apply_listed(
        &self,
        announce: Announce,
        from: SocketAddr,
        was_known: bool,
    ) -> Result<ApplyOutcome> {
        let name = PackName::parse(&announce.object_key).context("invalid pack name")?;
        let (tenant, day, id) = (name.tenant.to_owned(), name.day, PackId(name.content_hash));
        let covers = announce
            .covers
            .iter()
            .map(|(stream, set)| Ok(Cover { stream: StreamId(*stream), pushes: PushSet::from_bytes(set)? }));
        let covers = covers.collect::<Result<Vec<Cover>, InvalidPushSet>>()?;
        let replaces = announce.replaces.iter().map(|id| PackId(*id)).collect();
        let (action, replaces) = self.action_for(day, id, replaces).await?;
        let new = match action {
            Action::Index if was_known => return Ok(ApplyOutcome::Noted),
            Action::Index
                if self.is_copy(&announce.object_key, &covers, &replaces).await?
                    && !self.admission.admits(day, id, from).await? =>
            {
                return Ok(ApplyOutcome::Noted);
            }
            Action::Index => match self.locator.find_pack(&announce.object_key, Some(from)).await {
                Ok(Some((summary, state))) => {
                    Some(NewPack::of_summary(name.tenant, &announce.object_key, state, &summary, Vec::new()))
                }
                Ok(None) => return Ok(ApplyOutcome::Nowhere),
                // The sync continues. Queries warn about the day until its rebuild can read the pack.
                Err(error) if is_archived(&error) => {
                    let index = self.index.clone();
                    self.env
                        .exec
                        .run(Lane::Disk, move || index.day_or_create(day)?.set_incomplete(true))
                        .await?;
                    return Ok(ApplyOutcome::Noted);
                }
                Err(error) => return Err(error),
            },
            _ => None,
        };
        let placement = self.owners.placement();
        self.index_and_release(AnnouncedPack { tenant, day, id, covers, replaces, new, placement }).await?;
        // A fetched pack must be uploaded to this node's chunk store.
        self.ingester.wake_shipper();
        Ok(ApplyOutcome::Noted)
    }

    /// Whether a pack needs more room without bringing new logs. That is not so if the node has its lines in heads or in the
    /// packs that it replaces, or finds it in the cold store.
    async fn is_copy(&self, key: &str, covers: &[Cover], replaces: &[PackId]) -> Result<bool> {
        let PackName { tenant, day, .. } = PackName::parse(key).context("invalid pack name")?;
        let is_in_head = |cover: &Cover| {
            let head = self.ingester.heads().get(&HeadKey { tenant: tenant.into(), day, id: cover.stream });
            head.is_some_and(|head| head.pushes().into_iter().any(|push| cover.pushes.contains(push)))
        };
        let is_cold = self.locator.store.cold().is_some_and(|cold| cold.last_day() >= Some(day));
        if !self.owners.cluster.has_own_store() || is_cold || covers.iter().any(is_in_head) {
            return Ok(false);
        }
        if replaces.is_empty() {
            return Ok(true);
        }

        let index = self.index.clone();
        let replaces = replaces.to_vec();
        let has_no_source = move || {
            let Some(day) = index.day(day)? else { return Ok(true) };
            day.read(|snapshot| {
                replaces.iter().try_fold(true, |has_none, id| Ok(has_none && snapshot.pack(*id)?.is_none()))
            })
        };
        Ok(self.env.exec.run(Lane::Disk, has_no_source).await?)
    }

    /// Returns the action for an announced pack, and the packs among `replaces` that it may replace.
    async fn action_for(
        &self,
        day: Day,
        pack: PackId,
        replaces: Vec<PackId>,
    ) -> Result<(Action, Vec<PackId>), IndexError> {
        let index = self.index.clone();
        let look = move || {
            let day = index.day(day)?;
            let status = day.as_ref().map_or(Ok(PackStatus::Unknown), |day| day.pack_status(pack))?;
            // Only a replaced pack can be part of a cycle, so the others need no scan of the tombstones.
            let (replaces, wins_cycle) = match day {
                Some(day)
                    if status == PackStatus::Replaced && !planted::is(Mutation::AllowsReplacementCycles) =>
                {
                    break_cycle(&day.gone()?, pack, replaces)
                }
                _ => (replaces, false),
            };
            Ok((decide(status, Observation::Announced { wins_cycle }), replaces))
        };
        self.env.exec.run(Lane::Disk, look).await
    }

    /// Indexes a pack and releases the entries that it covers, as one atomic step.
    async fn index_and_release(&self, noted: AnnouncedPack) -> Result<()> {
        let (ingester, owners) = (self.ingester.clone(), self.owners.clone());
        let (index, now) = (self.index.clone(), self.env.clock.now());
        let work = move || {
            let AnnouncedPack { tenant, day, id, mut covers, replaces, new, placement } = noted;
            covers.retain(|cover| placement.keeps(placement.me(), cover.stream));
            let mut leaving = Vec::new();
            let mut coverage = Vec::new();
            for cover in &covers {
                let key = HeadKey { tenant: tenant.as_str().into(), day, id: cover.stream };
                let Some(head) = ingester.heads().get(&key) else { continue };
                owners.handoffs.on_pushes();
                if let Some(covered) = head.begin_leaving(&cover.pushes) {
                    coverage.push((cover.stream, covered));
                    leaving.push(head);
                }
            }
            let marks = marks(&coverage);
            let noted = index.day_or_create(day).and_then(|open| match new {
                Some(_) if planted::is(Bug::LetsGoUnindexed) => open.raise_marks(&tenant, &marks),
                Some(mut pack) => {
                    pack.marks = marks;
                    pack.covers = (now, covers.clone());
                    pack.keep_within(placement.kept().arcs());
                    open.replace_packs(&replaces, &pack, now)
                }
                // Other nodes repeat announcements, and a pack that is already recorded needs no write.
                None if marks.is_empty() && is_recorded(&open, id, &replaces, &covers)? => Ok(()),
                None => {
                    open.raise_marks(&tenant, &marks)?;
                    open.set_gone(&replaces, Some(id), now)?;
                    open.add_covers(&tenant, id, now, &covers)
                }
            });
            if noted.is_ok() {
                // Record the coverage before the heads release the pushes, so that a concurrent request finds each push
                // in at least one of the two.
                for Cover { stream, pushes } in &covers {
                    let key = HeadKey { tenant: tenant.as_str().into(), day, id: *stream };
                    ingester.on_covered(&key, pushes, now);
                }
            }
            leaving.iter().for_each(|head| head.end_leaving(noted.is_ok()));
            noted?;
            ingester.heads().retire_empty();
            Ok(())
        };
        self.env.exec.run(Lane::Disk, work).await
    }
}

/// Whether a day's index already records these replacements and covers for a pack.
fn is_recorded(
    day: &DayIndex,
    pack: PackId,
    replaces: &[PackId],
    covers: &[Cover],
) -> Result<bool, IndexError> {
    let gone: BTreeSet<PackId> = day.gone()?.into_iter().map(|(id, _)| id).collect();
    if !replaces.iter().all(|id| gone.contains(id)) {
        return Ok(false);
    }
    let known = day.read(|snapshot| snapshot.covers(Some(pack)))?;
    let known: BTreeMap<StreamId, PushSet> =
        known.into_iter().map(|known| (known.cover.stream, known.cover.pushes)).collect();
    Ok(covers.iter().all(|cover| known.get(&cover.stream).is_some_and(|known| *known == cover.pushes)))
}

/// Receives pack announcements.
pub(crate) struct AnnounceHandler(pub(crate) Arc<AnnouncementApplier>);

impl Handler for AnnounceHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let announce: Announce = decode(&request.body)?;
            let key = announce.object_key.clone();
            let refused = match self.0.apply(announce, request.peer).await {
                Ok(ApplyOutcome::Noted) => return Ok(reply.send(Bytes::new()).await?),
                // The pack was just written, and the announcing node will retry.
                Ok(ApplyOutcome::Nowhere) => {
                    "the pack is neither in the chunk store nor on any node".to_owned()
                }
                Err(error) => format!("{error:#}"),
            };
            tracing::info!(key, error = refused, "failed to index a pack that another node announced");
            Err(Refusal::new(RefusalCode::Failed, refused))
        })
    }
}
