//! Serves this node's pack list to other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::{MEMBERSHIP_DIFFERS, UNKNOWN_ADDRESS};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::PACK_LIST;
use grapevine_gossip::limits::REPLICAS_MAX;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, DayIndex, IndexError, PackId};
use grapevine_storage::stream::StreamId;

use super::PackSync;
use super::announce::{covers_of, digest_of};
use super::withholding::{Caller, Listed, Missing};
use crate::packs::catalog::replacements::Sources;
use crate::packs::storage::streams_of;
use crate::replication::message::{Announce, PackListItem, PackListRequest};
use crate::replication::pack_owners::pack_primary;
use crate::replication::placement::Placement;

impl PackSync {
    async fn days(&self) -> Result<Vec<Day>, Refusal> {
        let index = self.index.clone();
        let days = self.env.exec.run(Lane::Disk, move || index.days()).await;
        days.map_err(|error| Refusal::new(RefusalCode::Failed, error.to_string()))
    }

    /// Builds the pack list of a day for another node. It contains the packs that have streams of that node or whose
    /// primary it is, except those for which it is up to date. It also names the packs in `known` that were deleted
    /// without a replacement.
    pub(crate) fn packs_for(
        &self,
        day: Day,
        known: &BTreeMap<PackId, u64>,
        keeps: impl Fn(StreamId) -> bool,
        is_primary_of: impl Fn(&str) -> bool,
    ) -> Result<Vec<PackListItem>, IndexError> {
        let Some(day) = self.index.day(day)? else { return Ok(Vec::new()) };
        let is_shared = !self.owners.cluster.has_own_store() || self.layout.is_fixed(day.day());
        let gone = day.gone()?;
        let sources = Sources::new(&gone);
        let mut news = day.read(|snapshot| {
            let mut news = Vec::new();
            for (id, record) in snapshot.packs()? {
                let replaces = sources.of(id);
                let covers = covers_of(snapshot, id, &replaces, &keeps)?;
                let has_heard = |heard: &u64| covers.is_empty() || *heard == digest_of(&covers, &replaces);
                let replaces_known = replaces.iter().any(|id| known.contains_key(id));
                if known.get(&id).is_some_and(has_heard) && !replaces_known {
                    continue;
                }

                // A rewrite may have removed all streams of the other node, which still refers to the former object.
                let is_needed = is_primary_of(&record.object_key) || (replaces_known && is_shared);
                if !is_needed && !snapshot.places(id)?.iter().any(|(stream, _)| keeps(*stream)) {
                    continue;
                }
                let replaces = replaces.iter().map(|id| id.0).collect();
                news.push(PackListItem::Pack(Announce { object_key: record.object_key, covers, replaces }));
            }
            Ok(news)
        })?;
        let without_successor = gone.iter().filter(|(id, by)| by.is_none() && known.contains_key(id));
        let gone: Vec<u128> = without_successor.map(|(id, _)| id.0).collect();
        if !gone.is_empty() {
            news.push(PackListItem::Gone(gone));
        }
        Ok(news)
    }

    /// The known parts of each pack that this node or another one has split.
    fn parts_by_source(&self, index: &DayIndex) -> Result<BTreeMap<PackId, Vec<PackId>>, IndexError> {
        let mut parts = index.moved_packs()?;
        for (source, part) in lock(&self.layout.origins).of(index.day()) {
            parts.entry(source).or_default().push(part);
        }
        Ok(parts)
    }

    /// Builds the pack list of a day in a cluster that divides packs by replica set.
    fn divided_list(
        &self,
        day: Day,
        known: &BTreeMap<PackId, u64>,
        placement: &Placement,
        (name, caller): (&NodeId, &Caller),
    ) -> Result<Vec<Listed>, IndexError> {
        // The nodes differ in this setting while it is being changed.
        let replicas = usize::from(caller.replication_factor).clamp(1, REPLICAS_MAX);
        let other = (replicas != placement.replication_factor())
            .then(|| Placement::new(name.clone(), replicas, placement.view().clone()));
        let keeps = |stream: StreamId| other.as_ref().unwrap_or(placement).keeps(name, stream);
        let items = self.packs_for(day, known, keeps, |_| false)?;
        let Some(index) = self.index.day(day)?.filter(|_| !items.is_empty()) else { return Ok(Vec::new()) };
        let parts = self.parts_by_source(&index)?;
        let sources: BTreeMap<PackId, PackId> =
            parts.iter().flat_map(|(source, parts)| parts.iter().map(|part| (*part, *source))).collect();
        let (own_parts, mut listed, mut missing) = (caller.own_parts(&parts), Vec::new(), None);
        let is_cold = self.locator.store.is_cold(day) && !injected::is("withholds-cold-packs");

        for item in items {
            let name =
                if let PackListItem::Pack(pack) = &item { PackName::parse(&pack.object_key) } else { None };
            let unknown = name.map(|name| PackId(name.content_hash)).filter(|id| !known.contains_key(id));
            let withheld = match unknown {
                None => None,
                // The cold store gets both a pack and its parts, unless their primary knows them all.
                Some(_) if is_cold && caller.splitting.is_empty() => None,
                Some(id) if own_parts.contains(&id) => Some(Missing::Nothing),
                Some(id) => match index.read(|snapshot| streams_of(snapshot, id))? {
                    streams if !placement.is_mixed(&streams) => None,
                    _ if caller.moved.is_none() => return Ok(vec![Listed::NeedsMoved]),
                    mut streams => {
                        streams.retain(|stream| keeps(*stream));
                        caller.withholds_mixed(
                            id,
                            &streams,
                            other.is_none() && self.layout.will_split(index.day(), id),
                        )
                    }
                },
            };
            missing = missing.max(withheld);
            if withheld.is_none() {
                listed.extend(
                    unknown.and_then(|id| Some(Listed::Origin { source: sources.get(&id)?.0, part: id.0 })),
                );
                listed.push(Listed::Item(item));
            }
        }
        if missing > Some(Missing::Nothing) {
            self.layout.awaited.notify_one();
        }
        Ok(missing.map(Listed::Withheld).into_iter().chain(listed).collect())
    }
}

/// Serves this node's pack list.
pub(crate) struct PackListHandler(pub(crate) Arc<PackSync>);

impl Handler for PackListHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let (PackListRequest { day, known, placement: theirs }, caller): (_, Option<Caller>) =
                match request.method {
                    PACK_LIST => decode(&request.body).map(|(list, caller)| (list, Some(caller)))?,
                    _ => (decode(&request.body)?, None),
                };
            let Some(day) = day.map(Day) else {
                let days = self.0.days().await?.into_iter().map(|day| day.0).collect();
                return Ok(reply.send(encode(&PackListItem::Days(days))?).await?);
            };
            let known = known.into_iter().map(|(id, digest)| (PackId(id), digest)).collect();
            let placement = self.0.owners.placement();
            let Some(name) = placement.peer_at(request.peer).map(|peer| peer.id.clone()) else {
                let address = request.peer;
                let text =
                    format!("{UNKNOWN_ADDRESS} {address}; if this lasts, correct `--advertise` on that host");
                return Err(Refusal::new(RefusalCode::Unavailable, text));
            };

            // The placements must agree, so that the caller also receives the announcements of all later packs.
            if placement.hash().0 != theirs {
                let text = format!("the two nodes {MEMBERSHIP_DIFFERS} yet; retry");
                return Err(Refusal::new(RefusalCode::Unavailable, text));
            }

            let this = self.0.clone();
            let list = move || -> Result<Vec<_>, IndexError> {
                if let Some(caller) = caller {
                    return Ok(this
                        .divided_list(day, &known, &placement, (&name, &caller))?
                        .iter()
                        .map(encode)
                        .collect());
                }
                let is_primary_of = |key: &str| pack_primary(&placement, key) == Some(&name);
                Ok(this
                    .packs_for(day, &known, |stream| placement.keeps(&name, stream), is_primary_of)?
                    .iter()
                    .map(encode)
                    .collect())
            };
            let items = self.0.env.exec.run(Lane::Disk, list).await;
            for item in items.map_err(|error| Refusal::new(RefusalCode::Failed, error.to_string()))? {
                reply.send(item?).await?;
            }
            Ok(())
        })
    }
}
