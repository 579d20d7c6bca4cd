//! Reindexes known packs when this node's token ranges grow, because a node indexes only the streams of which
//! it is a replica.
//!
//! Each day's index records the token ranges for which it is complete. If the node now has more ranges, it
//! rereads the directory of each pack that may contain streams in them. Unknown packs are found by pack sync.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, Index, NewPack, PackId, PackRecord, PackState, TokenRanges};

use super::locate::PackLocator;
use crate::packs::catalog::decision::{Action, Observation, decide};
use crate::packs::catalog::rebuild::is_archived;
use crate::replication::placement::Placement;

/// Indexes the streams of newly assigned token ranges in packs that are already indexed.
#[derive(Debug)]
pub(crate) struct RangeReindexer {
    pub(crate) env: Env,
    pub(crate) index: Arc<Index>,
    /// Reads packs from the chunk store, the spool or another node.
    pub(crate) locator: Arc<PackLocator>,
}

impl RangeReindexer {
    /// Completes the index of every day for the token ranges that a placement assigns to this node.
    ///
    /// # Errors
    /// A pack cannot be read, or the index fails. Progress so far is kept.
    pub(crate) async fn reindex_all(&self, placement: &Placement) -> Result<()> {
        let index = self.index.clone();
        let kept = placement.kept().clone();
        let list = move || {
            let is_complete = |day| {
                let reach = index.day(day).ok()??.reach().ok()?;
                Some(reach.is_none_or(|arcs| TokenRangeSet::of_arcs(&arcs).covers(&kept)))
            };
            index
                .days()
                .map(|days| Vec::from_iter(days.into_iter().filter(|day| is_complete(*day) != Some(true))))
        };

        let days = self.env.exec.run(Lane::Disk, list).await?;
        for day in days {
            let widened = self.widen(day, placement.kept()).await;
            widened.with_context(|| {
                format!("failed to reindex the packs of {day} for newly assigned streams")
            })?;
        }
        Ok(())
    }

    async fn widen(&self, day: Day, kept: &TokenRangeSet) -> Result<()> {
        let index = self.index.clone();
        let needed = kept.clone();
        let look = move || {
            let Some(day) = index.day(day)? else { return Ok(None) };
            let reach = day.reach()?.map(|arcs| TokenRangeSet::of_arcs(&arcs));
            let Some(reach) = reach.filter(|reach| !reach.covers(&needed)) else { return Ok(None) };
            Ok::<_, grapevine_storage::index::IndexError>(Some((
                reach,
                day.read(|snapshot| snapshot.packs())?,
            )))
        };
        let Some((reach, mut packs)) = self.env.exec.run(Lane::Disk, look).await? else {
            return Ok(());
        };

        // Only the new ranges are reindexed, because retention may have removed streams from the old ones.
        let (mut new, mut seen) = (kept.without(&reach), BTreeSet::new());
        // Each iteration handles the packs that were indexed during the previous one.
        loop {
            for (id, record) in &packs {
                if !new.and(&span(&record.object_key)).is_empty() {
                    self.reindex_pack(day, record, new.arcs()).await?;
                }
                seen.insert(*id);
            }
            packs = self.note(day, kept.arcs(), &seen).await?;
            if packs.is_empty() {
                return Ok(());
            }
            // These packs were indexed for the ranges that the node had at that moment, which may have been any.
            new = kept.clone();
        }
    }

    /// Reads the directory of an indexed pack, and indexes its streams within the given token ranges.
    async fn reindex_pack(&self, day: Day, record: &PackRecord, within: TokenRanges) -> Result<()> {
        let RangeReindexer { env, index, .. } = self;
        let key = &record.object_key;
        let found = match self.locator.find_pack(key, None).await {
            // The scan of missing packs indexes the other streams once the object is restored.
            Err(error) if is_archived(&error) => {
                let index = index.clone();
                let key = key.clone();
                let id = PackId(PackName::parse(&key).context("invalid pack name")?.content_hash);
                return Ok(env
                    .exec
                    .run(Lane::Disk, move || index.day_or_create(day)?.note_lost(id, &key).map(drop))
                    .await?);
            }
            found => found.with_context(|| format!("failed to read the pack `{key}`"))?,
        };
        let location = found.as_ref().map(|(_, state)| *state);
        if location != Some(PackState::Shipped) {
            let observation = Observation::NotInStore { has_spooled_copy: location.is_some() };
            match decide(record.state.into(), observation) {
                Action::UploadAgain => self.locator.on_found(key).await?,
                Action::ReportMissing => self.locator.note_lost(key).await?,
                _ => {}
            }
        }
        let Some((summary, _)) = found else { return Ok(()) };
        self.locator.throttle(&summary).await;

        let mut pack = NewPack::of_summary(&record.tenant, key, record.state, &summary, Vec::new());
        pack.keep_within(within);
        // The day's token ranges are recorded after the last pack.
        pack.within = None;
        let index = index.clone();
        let add = move || index.day(day)?.map_or(Ok(()), |day| day.add_streams(&pack));
        Ok(env.exec.run(Lane::Disk, add).await?)
    }

    /// Records that a day is complete for these token ranges, unless it has packs that are not in `seen`. Returns those
    /// packs.
    async fn note(
        &self,
        day: Day,
        arcs: TokenRanges,
        seen: &BTreeSet<PackId>,
    ) -> Result<Vec<(PackId, PackRecord)>> {
        let (index, seen) = (self.index.clone(), seen.clone());
        let note = move || {
            let Some(day) = index.day(day)? else { return Ok(Vec::new()) };
            let unseen = day.widen(&arcs, &seen)?;
            day.read(|snapshot| {
                let record = |id: PackId| Ok(snapshot.pack(id)?.map(|record| (id, record)));
                unseen.into_iter().filter_map(|id| record(id).transpose()).collect()
            })
        };
        let unseen: Result<_, grapevine_storage::index::IndexError> =
            self.env.exec.run(Lane::Disk, note).await;
        Ok(unseen?)
    }
}

/// The token range of a pack's streams according to its name, or all tokens if the name is invalid.
fn span(object_key: &str) -> TokenRangeSet {
    PackName::parse(object_key).map_or_else(TokenRangeSet::all, |name| name.span())
}
