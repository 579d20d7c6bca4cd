//! Finds the days on which two nodes have the same packs, so that pack sync exchanges lists only for the others.
//!
//! Each node hashes the IDs of its packs that have streams of the other node. Equal digests mean that neither
//! has a pack which the other needs. Unequal ones only cost the exchange of a list.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods::DAY_DIGESTS;
use grapevine_cluster::rpc::typed::{Rpc, failed};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, TokenRanges};
use tokio::time::Instant;

use crate::packs::storage::{Memo, fingerprint};
use crate::replication::pack_owners::first_stream;
use crate::replication::replicas::ReplicaState;

/// The request has the caller's token ranges, and the first and the last day. The response has the ranges of the other node.
const DIGESTS: Rpc<(TokenRanges, i32, i32), (TokenRanges, Digests)> = Rpc::new(DAY_DIGESTS);
type Digests = Vec<(i32, u128)>;

/// The first call after a change of the ring reads the index of every day.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// For how many nodes digests are computed ahead. A day must have room for all their memos.
const PRECOMPUTED_MAX: usize = 48;
/// How many of the most recent days the periodic sync covers. Their lists are always exchanged.
pub(super) const RECENT_DAYS: usize = 2;

/// Computes and compares the digests of days.
#[derive(Clone, Debug)]
pub(crate) struct DayDigests {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) index: Arc<Index>,
}

impl DayDigests {
    /// Those of the days for which another node has no pack that this one lacks.
    pub(crate) async fn equal_days(&self, peer: &Peer, days: RangeInclusive<Day>) -> Result<BTreeSet<Day>> {
        let request = (self.owners.placement().kept().arcs(), days.start().0, days.end().0);
        let deadline = Instant::now() + CALL_TIMEOUT;
        let (ranges, theirs) =
            DIGESTS.call(self.owners.cluster.peers(), peer.address, &request, deadline).await?;

        let own = self.of_days(ranges, days).await?;
        let equal = own
            .into_iter()
            .filter(|digest| theirs.binary_search(digest).is_ok() || injected::is("trusts-any-digest"));
        Ok(equal.map(|(day, _)| Day(day)).collect())
    }

    /// The digests for a node with these token ranges, sorted. A day with missing packs has none.
    async fn of_days(&self, ranges: TokenRanges, wanted: RangeInclusive<Day>) -> Result<Digests, IndexError> {
        let this = self.clone();
        let has_primaries = !self.owners.placements.divides_packs(&self.owners.placement());
        let compute = move || {
            let days = this.index.days()?;
            let key = fingerprint((&ranges, has_primaries));
            let ranges = TokenRangeSet::of_arcs(&ranges);
            let mut digests = Digests::new();
            for day in days.into_iter().filter(|day| wanted.contains(day)) {
                let Some(index) = this.index.day(day)? else { continue };
                if !index.is_incomplete()? && index.lost()?.is_empty() {
                    digests.push((
                        day.0,
                        Memo::Digest
                            .get_or_compute(&index, key, || digest(&index, &ranges, has_primaries))?,
                    ));
                }
            }
            Ok(digests)
        };
        self.env.exec.run(Lane::Disk, compute).await
    }

    /// Computes the digests of the old days that have changed, so that no restart has to open the days since the last one.
    pub(crate) async fn precompute(&self) -> Result<(), IndexError> {
        let index = self.index.clone();
        let placement = self.owners.placement();
        let has_primaries = !self.owners.placements.divides_packs(&placement);
        let compute = move || {
            let peers = placement.live_peers().take(PRECOMPUTED_MAX).map(|peer| placement.kept_by(&peer.id));
            let peers: Vec<_> =
                peers.map(|ranges| (fingerprint((ranges.arcs(), has_primaries)), ranges)).collect();

            for day in index.days()?.into_iter().rev().skip(RECENT_DAYS) {
                let Some(day) = index.day(day)? else { continue };
                for (key, ranges) in &peers {
                    Memo::Digest.get_or_compute(&day, key, || digest(&day, ranges, has_primaries))?;
                }
            }
            Ok(())
        };
        self.env.exec.run(Lane::Disk, compute).await
    }
}

/// With `has_primaries`, a node also needs the packs whose names can make it their primary.
fn digest(index: &DayIndex, ranges: &TokenRangeSet, has_primaries: bool) -> Result<u128, IndexError> {
    index.read(|snapshot| {
        let mut digest = 0;
        for (id, record) in snapshot.packs()? {
            let may_be_primary =
                has_primaries && first_stream(&record.object_key).is_some_and(|stream| ranges.holds(stream));
            if may_be_primary || snapshot.places(id)?.iter().any(|(stream, _)| ranges.holds(*stream)) {
                digest ^= id.0;
            }
        }
        Ok(digest)
    })
}

impl Handler for DayDigests {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        DIGESTS.serve(request, reply, move |(ranges, first, last)| async move {
            let digests = self.of_days(ranges, Day(first)..=Day(last)).await.map_err(failed)?;
            Ok((self.owners.placement().kept().arcs(), digests))
        })
    }
}
