//! Indexes a batch of other nodes' packs and releases the entries that they cover. It blocks, so a cancelled sync cannot
//! interrupt it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use grapevine_ingest::ingester::heads::HeadKey;
use grapevine_ingest::ingester::packs::records::marks;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::head::Head;
use grapevine_storage::index::{
    Cover, Day, DayIndex, FlushMark, Index, IndexError, NewPack, PackId, PackState, PackStatus,
};
use grapevine_storage::push_id::PushSet;
use grapevine_storage::stream::StreamId;

use super::locate::PackLocator;
use crate::packs::catalog::decision::{Action, Observation, decide};
use crate::packs::catalog::pack_footer::summary;
use crate::packs::catalog::replacements::break_cycle;
use crate::replication::placement::Placement;

/// A decoded announcement.
pub(super) struct AnnouncedPack {
    pub(super) key: String,
    pub(super) tenant: Arc<str>,
    pub(super) day: Day,
    pub(super) id: PackId,
    pub(super) covers: Vec<Cover>,
    pub(super) replaces: Vec<PackId>,
}

/// Where the contents of an announced pack are.
pub(super) enum Content {
    /// They are not needed, because the index knows the pack.
    Known,
    /// In the spool or in a store.
    Stored(Box<NewPack>),
    Downloaded(Bytes),
}

impl AnnouncedPack {
    /// Returns the action for the pack, and keeps in `replaces` only the packs that it may replace.
    pub(super) fn decide(&mut self, index: &Index) -> Result<Action, IndexError> {
        let day = index.day(self.day)?;
        let status = day.as_ref().map_or(Ok(PackStatus::Unknown), |day| day.pack_status(self.id))?;

        // Only a replaced pack can be part of a cycle, so the others need no scan of the tombstones.
        let mut wins_cycle = false;
        if let Some(day) = day
            && status == PackStatus::Replaced
            && !injected::is("allows-replacement-cycles")
        {
            (self.replaces, wins_cycle) =
                break_cycle(&day.gone()?, self.id, std::mem::take(&mut self.replaces));
        }
        Ok(decide(status, Observation::Announced { wins_cycle }))
    }

    pub(super) fn head_key(&self, cover: &Cover) -> HeadKey {
        HeadKey { tenant: self.tenant.clone(), day: self.day, id: cover.stream }
    }
}

/// Writes announced packs to the index.
pub(super) struct Indexer {
    pub(super) locator: Arc<PackLocator>,
    /// The batch to which downloaded packs are written.
    pub(super) spool: Spool,
    pub(super) placement: Arc<Placement>,
    pub(super) now: i64,
}

impl Indexer {
    /// Applies packs of one day. The new ones share a transaction.
    ///
    /// # Errors
    /// The first error. The heads keep the entries of all packs that were not indexed.
    pub(super) fn apply(&self, batch: Vec<(AnnouncedPack, Content)>) -> Result<()> {
        let mut outcome = Ok(());
        let mut new = Vec::new();

        for (mut announced, content) in batch {
            announced.covers.retain(|cover| self.placement.keeps(self.placement.me(), cover.stream));
            match self.records(&mut announced, content) {
                Ok(Some(pack)) => new.push((announced, pack)),
                Ok(None) => outcome = outcome.and(self.update(&announced)),
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }

        let added = self.add(new);
        self.locator.ingester.heads().retire_empty();
        // A fetched pack must be uploaded to this node's chunk store.
        self.locator.ingester.wake_shipper();
        outcome.and(added)
    }

    /// Stores a downloaded pack, and returns the index records of a pack that is still new.
    fn records(&self, announced: &mut AnnouncedPack, content: Content) -> Result<Option<NewPack>> {
        let mut pack = match content {
            Content::Known => return Ok(None),
            Content::Stored(pack) if pack.record.state == PackState::Spooled => *pack,
            // It has been indexed, replaced or deleted while the batch was collected.
            _ if announced.decide(&self.locator.index)? != Action::Index => return Ok(None),
            Content::Stored(pack) => *pack,
            Content::Downloaded(bytes) => {
                let AnnouncedPack { key, tenant, id, .. } = &*announced;
                let summary = summary(&bytes, id.0)?;

                self.spool
                    .store(key, &bytes)
                    .with_context(|| format!("failed to write `{key}` to the spool"))?;
                NewPack::of_summary(tenant, key, PackState::Spooled, &summary, Vec::new())
            }
        };

        pack.covers = (self.now, announced.covers.clone());
        pack.keep_within(self.placement.kept().arcs());
        Ok(Some(pack))
    }

    fn add(&self, mut batch: Vec<(AnnouncedPack, NewPack)>) -> Result<()> {
        let Some((first, _)) = batch.first() else { return Ok(()) };
        assert!(batch.iter().all(|(announced, _)| announced.day == first.day), "a batch has one day");
        let day = self.locator.index.day_or_create(first.day)?;

        let is_spooled = batch.iter().any(|(_, pack)| pack.record.state == PackState::Spooled);
        if is_spooled {
            self.spool.sync().context("failed to sync the spool")?;
        }

        let mut release = Release::new(&self.locator, batch.iter().map(|(announced, _)| announced));
        for (announced, pack) in &mut batch {
            pack.marks = release.begin(announced);
        }

        let updates: Vec<_> =
            batch.iter().map(|(announced, pack)| (&announced.replaces[..], pack, &[][..])).collect();
        let written = match injected::is("lets-go-unindexed") {
            true => {
                batch.iter().try_for_each(|(announced, pack)| day.raise_marks(&announced.tenant, &pack.marks))
            }
            false => day.put_packs(&updates, self.now),
        };
        release.end(written, self.now)
    }

    /// Records what a known pack covers and replaces.
    fn update(&self, announced: &AnnouncedPack) -> Result<()> {
        let AnnouncedPack { tenant, day, id, covers, replaces, .. } = announced;
        let mut release = Release::new(&self.locator, [announced].into_iter());
        let marks = release.begin(announced);

        let written = self.locator.index.day_or_create(*day).and_then(|day| {
            // Other nodes repeat announcements, and a pack that is already recorded needs no write.
            if marks.is_empty() && is_recorded(&day, *id, replaces, covers)? {
                return Ok(());
            }

            day.raise_marks(tenant, &marks)?;
            day.set_replaced(replaces, *id, self.now)?;
            day.add_covers(tenant, *id, self.now, covers)
        });
        release.end(written, self.now)
    }
}

/// The entries that leave the heads with one transaction.
struct Release<'a> {
    locator: &'a PackLocator,
    /// The pushes that all packs of the transaction cover together. A head has only one release at a time.
    pushes: BTreeMap<HeadKey, PushSet>,
    heads: Vec<Arc<Head>>,
}

impl<'a> Release<'a> {
    fn new<'p>(locator: &'a PackLocator, packs: impl Iterator<Item = &'p AnnouncedPack>) -> Self {
        let mut pushes: BTreeMap<HeadKey, PushSet> = BTreeMap::new();
        for pack in packs {
            for cover in &pack.covers {
                pushes.entry(pack.head_key(cover)).or_default().merge(&cover.pushes);
            }
        }

        Release { locator, pushes, heads: Vec::new() }
    }

    /// Sets the entries of a pack's streams aside, and returns their flush marks.
    fn begin(&mut self, pack: &AnnouncedPack) -> Vec<FlushMark> {
        let mut coverage = Vec::new();
        for key in pack.covers.iter().map(|cover| pack.head_key(cover)) {
            let Some(head) = self.locator.ingester.heads().get(&key) else { continue };

            self.locator.owners.handoffs.on_pushes();
            if let Some(covered) = head.begin_leaving(&self.pushes[&key]) {
                coverage.push((key.id, covered));
                self.heads.push(head);
            }
        }
        marks(&coverage)
    }

    fn end(self, written: Result<(), IndexError>, now: i64) -> Result<()> {
        if written.is_ok() {
            // Record the coverage before the heads release the pushes, so that a concurrent request finds each push in at
            // least one of the two.
            self.pushes.iter().for_each(|(key, pushes)| self.locator.ingester.on_covered(key, pushes, now));
        }

        self.heads.iter().for_each(|head| head.end_leaving(written.is_ok()));
        Ok(written?)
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
