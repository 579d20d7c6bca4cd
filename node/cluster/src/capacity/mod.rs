//! Collects the daily disk growth and the free space of every node.

pub mod forecast;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::future::BoxFuture;
use grapevine_base::config::limits::Limits;
use grapevine_gossip::membership::State;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_storage::index::Day;
use serde::{Deserialize, Serialize};

use crate::Cluster;
use crate::rpc::methods;
use crate::rpc::typed::{Rpc, failed, live_others, stopping};

const GROWTH: Rpc<(), Growth> = Rpc::new(methods::GROWTH);

/// The timeout for a node's response. The node scans the index of every day.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of days in a response: those that a forecast uses, and older ones that retention may
/// free.
const DAYS_MAX: usize = 3650;

/// The growth and the free space of a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Growth {
    /// The bytes that fit until pushes are rejected, or `None` if packs are stored in a bucket.
    pub room: Option<u64>,
    /// The allocated bytes of each complete day up to yesterday, without gaps.
    pub days: Vec<u64>,
    /// The days until retention or the cold tier removes a day from the disk, or `None` if neither does.
    pub kept: Option<u32>,
}

impl Growth {
    /// Combines a node's pack sizes per day with its retention limits.
    pub fn new(room: Option<u64>, sizes: &[(Day, u64)], today: Day, limits: &Limits) -> Self {
        let sizes: BTreeMap<i32, u64> = sizes.iter().map(|(Day(day), bytes)| (*day, *bytes)).collect();
        // Lines may bear any date: a day of long ago says nothing about today.
        let first = sizes.keys().copied().find(|day| today.0.saturating_sub(*day) <= DAYS_MAX as i32);
        let days =
            (first.unwrap_or(today.0)..today.0).map(|day| sizes.get(&day).copied().unwrap_or(0)).collect();
        let periods = limits.retention_stream.iter().map(|rule| rule.period).chain([limits.retention_period]);
        let longest = periods.max().filter(|_| !limits.retention_period.is_zero());
        // A day goes as a whole once its last moment is over.
        let kept = longest.map(|period| u32::try_from(period.0.as_secs() / 86_400 + 1).unwrap_or(u32::MAX));
        Growth { room, days, kept }
    }
}

/// A node with its disk growth, or the reason why that is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's name.
    pub name: String,
    /// Its disk growth.
    pub growth: Option<Growth>,
    /// Why the growth is unknown.
    pub error: Option<String>,
}

impl Member {
    fn new(name: String, growth: Result<Growth, String>) -> Self {
        let (growth, error) = match growth {
            Ok(growth) => (Some(growth), None),
            Err(error) => (None, Some(error)),
        };
        Member { name, growth, error }
    }
}

/// The cold store, which all nodes share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ColdStore {
    /// Its directory or bucket.
    pub name: String,
    /// The size of its objects, or `None` if it could not be listed in time.
    pub bytes: Option<u64>,
}

/// An element of the response of `GET /capacity`.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeCapacity {
    #[serde(flatten)]
    pub member: Member,
    /// It is the same for all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cold_store: Option<ColdStore>,
}

/// Reports the disk growth of the local node.
pub trait Grows: Send + Sync + std::fmt::Debug {
    /// Measures the growth.
    fn growth(&self) -> BoxFuture<'_, anyhow::Result<Growth>>;

    /// Measures the cold store, if there is one.
    fn cold_store(&self) -> BoxFuture<'_, Option<ColdStore>> {
        Box::pin(async { None })
    }
}

/// Handles the method `GROWTH`. The reference is weak because the node owns its handlers.
#[derive(Debug)]
pub struct Teller(pub Weak<dyn Grows>);

impl Handler for Teller {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        GROWTH.serve(request, reply, move |()| async move {
            self.0.upgrade().ok_or_else(stopping)?.growth().await.map_err(failed)
        })
    }
}

/// The disk growth of all nodes of a cluster, or of a standalone node.
pub async fn members(node: &dyn Grows, cluster: Option<&Cluster>) -> Vec<Member> {
    let own = node.growth().await.map_err(|error| format!("{error:#}"));
    let Some(cluster) = cluster else {
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        return vec![Member::new(name, own)];
    };
    let view = cluster.view();
    let responses =
        GROWTH.call_each(cluster.peers(), live_others(&view, cluster.me()), &(), CALL_TIMEOUT).await;
    let mut members: Vec<Member> = responses
        .into_iter()
        .map(|(peer, growth)| Member::new(peer.id.to_string(), growth.map_err(|error| error.to_string())))
        .collect();
    let down = view.peers().values().filter(|peer| !peer.live && peer.profile.state != State::Left);
    let down: BTreeSet<_> = down.map(|peer| peer.id.clone()).chain(cluster.unheard()).collect();
    for name in down.iter().filter(|name| *name != cluster.me()).map(ToString::to_string) {
        if members.iter().all(|member| member.name != name) {
            members.push(Member::new(name, Err("it is down or unreachable".to_owned())));
        }
    }
    members.push(Member::new(cluster.me().to_string(), own));
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::limits::{Limits, RetentionStream};
    use grapevine_base::config::units::Period;
    use grapevine_storage::index::Day;

    use super::Growth;

    #[test]
    fn growth_includes_empty_days_but_not_today_or_old_days() {
        let sizes = [(Day(3), 9), (Day(19_997), 5), (Day(19_999), 7), (Day(20_000), 2), (Day(20_001), 1)];
        let growth = Growth::new(Some(1), &sizes, Day(20_000), &Limits::default());
        assert_eq!(growth, Growth { room: Some(1), days: vec![5, 0, 7], kept: None });
        assert!(Growth::new(None, &[], Day(5), &Limits::default()).days.is_empty());
    }

    #[test]
    fn the_longest_period_decides_how_long_lines_are_kept() {
        let rule =
            |days| RetentionStream { selector: "{}".to_owned(), priority: 0, period: Period::days(days) };
        let kept = |days, streams: &[u64]| {
            let retention_stream = streams.iter().map(|days| rule(*days)).collect();
            let limits =
                Limits { retention_period: Period::days(days), retention_stream, ..Limits::default() };
            Growth::new(None, &[], Day(1), &limits).kept
        };
        assert_eq!([kept(7, &[]), kept(7, &[3, 30]), kept(0, &[3])], [Some(8), Some(31), None]);
    }
}
