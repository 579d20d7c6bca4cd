//! Lets a query read the packs in a shared or cold store while all their replicas are down.
//!
//! Only replicas index a stream. The node that a query uses in their place indexes it on demand, for the days of that query.
//! It copies and rewrites nothing, and the result still warns, because the replicas may have more.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::{ChunkStore, StoredObject};
use grapevine_storage::index::{Day, NewPack, PackState, PackStatus, TimeRange, TokenRanges};
use tokio::time::{Instant, timeout_at};

use crate::packs::listing;
use crate::replication::pack_sync::locate::PackLocator;

/// How long one query spends on indexing. The next one continues.
const INDEXING_MAX: Duration = Duration::from_secs(3);
/// How long the listing of a day is used. Behind a partition, the replicas go on writing.
const LISTING_AGE_MAX: Duration = Duration::from_secs(600);

/// Indexes the streams of token ranges without a live replica.
#[derive(Debug)]
pub(crate) struct UnservedRanges {
    locator: Arc<PackLocator>,
    progress: tokio::sync::Mutex<Progress>,
}

/// What has been indexed during the current outage.
#[derive(Debug, Default)]
struct Progress {
    ranges: TokenRanges,
    /// The nodes that are down, with their last incarnations.
    absent: Vec<(NodeId, u64)>,
    began: Option<Instant>,
    /// The finished days, each with whether it was read from the cold store.
    days: BTreeSet<(Day, bool)>,
    packs: BTreeSet<u128>,
}

impl UnservedRanges {
    pub(crate) fn new(locator: Arc<PackLocator>) -> Self {
        UnservedRanges { locator, progress: tokio::sync::Mutex::default() }
    }

    /// Indexes what it can of a subquery's share before the subquery runs.
    pub(super) async fn index(&self, share: &TokenRangeSet, range: TimeRange, deadline: Instant) {
        let owners = &self.locator.owners;
        let placement = owners.placement();
        // A query may ask this node for the other unserved ranges next, so each pack is read once for all of them.
        let wanted = placement.unserved().without(placement.kept());
        if wanted.and(share).is_empty()
            || !owners.placements.is_up_to_date()
            || injected::is("ignores-unserved-ranges")
        {
            return;
        }

        let days = Day::of(range.first)..=Day::of(range.last);
        let patience = INDEXING_MAX.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let indexed = timeout_at(Instant::now() + patience, Box::pin(self.index_stores(&wanted, days))).await;

        if let Err(error) = indexed.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            let error = format!("{error:#}");
            tracing::debug!(
                error,
                "failed to index all packs of absent replicas; continuing at the next query"
            );
        }
    }

    async fn index_stores(&self, wanted: &TokenRangeSet, days: RangeInclusive<Day>) -> Result<()> {
        let PackLocator { owners, store, .. } = &*self.locator;
        let view = owners.cluster.view();
        let absent = view.peers().values().filter(|peer| !peer.live);
        let absent: Vec<(NodeId, u64)> = absent.map(|peer| (peer.id.clone(), peer.incarnation)).collect();

        let mut progress = self.progress.lock().await;
        if progress.absent != absent || !TokenRangeSet::of_arcs(&progress.ranges).covers(wanted) {
            *progress = Progress { ranges: wanted.arcs(), absent, ..Progress::default() };
        }
        if progress.began.is_none_or(|began| began.elapsed() >= LISTING_AGE_MAX) {
            progress.began = Some(Instant::now());
            progress.days.clear();
        }

        let mut outcome = Ok(());
        if !owners.cluster.has_own_store() {
            outcome = self.index_store(&store.primary(), false, &days, &mut progress).await;
        }
        if let Some(cold) = store.cold().filter(|_| store.is_cold(*days.start())) {
            self.index_store(&cold.available().await?, true, &days, &mut progress).await?;
        }
        outcome
    }

    async fn index_store(
        &self,
        store: &ChunkStore,
        is_cold: bool,
        wanted: &RangeInclusive<Day>,
        progress: &mut Progress,
    ) -> Result<()> {
        let mut days = listing::days(store).await?;
        days.retain(|day| wanted.contains(day) && !progress.days.contains(&(*day, is_cold)));

        for day in days.into_iter().rev() {
            for object in listing::objects_of(store, day).await? {
                self.index_pack(&object, progress).await?;
            }
            progress.days.insert((day, is_cold));
        }
        Ok(())
    }

    async fn index_pack(&self, object: &StoredObject, progress: &mut Progress) -> Result<()> {
        let ranges = TokenRangeSet::of_arcs(&progress.ranges);
        let is_due = |name: &PackName<'_>| {
            !progress.packs.contains(&name.content_hash) && !ranges.and(&name.span()).is_empty()
        };
        let Some(name) = PackName::parse(&object.key).filter(is_due) else { return Ok(()) };

        // Damage is left to the replicas.
        if let Ok(summary) = self.locator.footer_reader().summary(&object.key, Some(object.bytes)).await? {
            let pack =
                NewPack::of_summary(name.tenant, &object.key, PackState::Shipped, &summary, Vec::new());
            if pack.streams.iter().any(|stream| ranges.holds(stream.id)) {
                self.add(name.day, pack, ranges.arcs()).await?;
            }
        }

        progress.packs.insert(name.content_hash);
        Ok(())
    }

    async fn add(&self, day: Day, mut pack: NewPack, ranges: TokenRanges) -> Result<()> {
        let index = self.locator.index.clone();
        let kept = self.locator.owners.placement().kept().arcs();
        let add = move || {
            let day = index.day_or_create(day)?;
            match day.pack_status(pack.id)? {
                PackStatus::Unknown => {
                    pack.keep_within(TokenRangeSet::of_arcs(&[kept, ranges].concat()).arcs());
                    day.add_pack(&pack)
                }
                PackStatus::Uploaded => {
                    pack.keep_within(ranges);
                    pack.within = None;
                    day.add_streams(&pack)
                }
                _ => Ok(()),
            }
        };

        Ok(self.locator.env.exec.run(Lane::Disk, add).await?)
    }
}
