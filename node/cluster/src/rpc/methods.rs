//! The list of RPC methods between nodes, and the registry of their handlers.
//!
//! A method number is never reused, so a new method gets a higher one than all others. Each component registers its handlers
//! before gossip starts; a call that arrives earlier is rejected with a retryable error.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use grapevine_base::runtime::health::Health;
use grapevine_gossip::rpc::{Handler, Method, Refusal, RefusalCode, Reply, Request, Served};

const fn first(id: u16) -> Method {
    Method { id, version: 1 }
}

/// Stores a replica's part of a push.
pub const REPLICATE: Method = first(1);
/// Runs anti-entropy: compares which pushes the replicas hold.
pub const COMPARE: Method = first(2);
/// Returns the pushes that a replica must fetch from their holder before it serves a query.
pub const CATCH_UP: Method = first(3);
/// Announces newly flushed packs.
pub const ANNOUNCE: Method = first(4);
/// Returns a pack.
pub const PACK: Method = first(5);
/// Lists the node's pushes that may not be on all their replicas, and says when it last handed data off to another node's pack.
pub const UNCONFIRMED_TIMED: Method = first(45);
/// Lists the packs that the node knows.
pub const PACK_SETS: Method = first(7);
/// Runs the subquery of a log query.
pub const READ_LINES: Method = first(10);
/// Runs the subquery for one leaf of a metric query.
pub const READ_LEAF: Method = first(11);
/// Runs a subquery for labels, series, statistics, volumes, patterns or fields.
pub const CATALOGUE: Method = first(12);
/// Subscribes to new entries for a live tail.
pub const TAIL: Method = first(13);
/// Like [`TAIL`], but with cursors, and from a cursor on.
pub const TAIL_FROM: Method = first(125);
/// Runs a subquery or a live tail that may read only some streams.
pub const RESTRICTED: Method = first(14);
/// Runs a subquery or a live tail that presents streams differently, as part of a query across sites.
pub const VIEWED: Method = first(79);
/// Counts forwarded lines by time bucket.
pub const BUCKET_COUNTS: Method = first(80);
/// Lists the time ranges in which streams have lines.
pub const STREAM_RANGES: Method = first(81);
/// Returns the node's load and ring hash.
pub const STATUS: Method = first(20);
/// Flushes and uploads all streams of which the node is the primary.
pub const FLUSH: Method = first(21);
/// Syncs delete requests.
pub const DELETES: Method = first(22);
/// Asks for which ring a node has completed pack sync, and whether it has synced with the caller.
pub const PACK_SYNC_STATUS: Method = first(23);
/// Syncs rule groups.
pub const RULES: Method = first(24);
/// Makes the node send other replicas the pushes that they are missing.
pub const SETTLE: Method = first(25);
/// Checks whether the node has seen the caller leave the cluster.
pub const LEAVE_ACK: Method = first(26);
/// Checks whether a pack was marked for deletion or replaced.
pub const PACK_TOMBSTONE: Method = first(27);
/// The liveness probe.
pub const ALIVE: Method = first(28);
/// Syncs alert state.
pub const ALERTS: Method = first(29);
/// Syncs saved searches.
pub const SEARCHES: Method = first(30);
/// Syncs dashboards.
pub const DASHBOARDS: Method = first(75);
/// Syncs the token of a site.
pub const SITE_TOKEN: Method = first(86);
/// Syncs login sessions.
pub const SESSIONS: Method = first(70);
/// Returns the cluster key to an invited node.
pub const KEY: Method = first(31);
/// Returns diagnostics of the node's host, and whether the node finds a given object in the chunk store.
pub const FACTS: Method = first(32);
/// Returns the growth of the node's disk usage.
pub const GROWTH: Method = first(33);
/// Prepares the node to take over reading streams from another replica.
pub const STAND_BY: Method = first(34);
/// Returns the node's wall time and its confirmed time.
pub const CLOCK: Method = first(35);
/// Returns the node's name.
pub(crate) const IDENTIFY: Method = first(36);
/// Stops reporting a permanently lost node.
pub(crate) const FORGET: Method = first(38);
/// Returns byte ranges of a pack.
pub const PACK_RANGES: Method = first(40);
/// Waits until all packs that this node flushed have been announced to the caller.
pub const ANNOUNCED: Method = first(50);
/// Makes, withdraws or lists the promises of nodes that stop cleanly.
pub const STOP_PROMISE: Method = first(51);
/// Applies one step of a key rotation.
pub const ROTATE_KEY: Method = first(60);
/// Returns the state of a tenant's receivers on a node, or the rule groups that the node loads from files.
pub const RULER_STATUS: Method = first(65);
/// Syncs a hub's registry of sites.
pub const SITES: Method = first(82);
/// Subscribes to a node's reports about its links to sites.
pub const SITE_REPORTS: Method = first(83);
/// Opens a session that relays requests to the node's sites, and streams their responses.
pub const SITE_RELAY: Method = first(84);
/// Starts, continues and cancels the requests of such a session.
pub const SITE_RELAY_COMMANDS: Method = first(85);
/// Runs a subquery that reads or summarizes lines for forwarding.
pub const EXPORT: Method = first(88);
/// Returns whether a site's node forwards lines to the hub, or could do so.
pub const FORWARD_CLAIM: Method = first(89);
/// Like [`PACK_SETS`], but withholds the packs that the caller should receive only in parts.
pub const PACK_LIST: Method = first(90);
/// Confirms that the node has durable copies of packs that the caller wants to release.
pub const CONFIRM_COPIES: Method = first(91);
/// Returns the progress of the node's rebalancing, and the settings on which it depends.
pub const REBALANCE_STATUS: Method = first(92);
/// Returns which of some packs the node has split or released.
pub const MOVED_PACKS: Method = first(93);
/// Scans chunks of packs for the replica that runs a subquery.
pub const SCAN_CHUNKS: Method = first(94);
/// Returns the bytes that the node stores, and its largest streams.
pub const STORAGE_REPORT: Method = first(95);
/// Syncs the records that nodes publish about their settings and their data.
pub const NODE_RECORDS: Method = first(96);
/// Repeats the checks of the node's failed workers, and returns its open problems.
pub const TYPED_PROBLEMS: Method = first(97);
/// Claims the nanoseconds after coarse timestamps, so that equal lines of different requests stay apart.
pub const CLAIM_TIMES: Method = first(98);
/// Wraps a subquery with the user or the ruler for which it runs.
pub const WITH_CLIENT: Method = first(99);
/// Returns the size of a pack, and whether it has streams in some token ranges.
pub const PACK_SIZE: Method = first(100);
/// Returns, for each day, a digest of the packs that the caller needs.
pub const DAY_DIGESTS: Method = first(101);
/// Returns the contents of several small packs.
pub const SMALL_PACKS: Method = first(102);
/// Like [`ANNOUNCE`] for several packs. The response names those that must be retried.
pub const ANNOUNCE_BATCH: Method = first(103);
/// Returns a digest of each node that has token ranges, including the absent ones.
pub(crate) const RING_MEMBERS: Method = first(104);
/// Like [`PACK`], but does not read the cold store.
pub const HOT_PACK: Method = first(105);
/// Syncs custom log formats.
pub const FORMATS: Method = first(106);
/// Announces packs that were deleted without a replacement.
pub const DELETED_PACKS: Method = first(108);
/// Returns a digest of the entries of each stream in a pack.
pub const STREAM_DIGESTS: Method = first(110);
/// Like [`PACK`], but reads only the spool.
pub const SPOOLED_PACK: Method = first(111);
/// Records the timestamps of the lines of a request with an idempotency key, and returns those of its first attempt.
pub const FIRST_TIMES: Method = first(112);
/// Syncs the registry of hosts.
pub const HOSTS: Method = first(113);
/// Syncs what the nodes have seen of hosts.
pub const HOST_SIGHTINGS: Method = first(114);
/// Counts the messages, labels and fields of each source in one period.
pub const COUNT_MESSAGES: Method = first(115);
/// Syncs the labels and the lifetimes of hosts.
pub const HOST_PROFILES: Method = first(116);
/// Syncs the names in unknown host credentials.
pub const UNKNOWN_HOSTS: Method = first(117);
/// Counts the errors of each service by message in one period.
pub const COUNT_ERRORS: Method = first(118);
/// Returns the open problems of a node, without running any check.
pub const OPEN_PROBLEMS: Method = first(119);
/// Like [`UNCONFIRMED_TIMED`], with a digest in place of the readers and their token ranges.
pub const UNCONFIRMED_BY_DIGEST: Method = first(120);
/// Returns the first line of each of several log queries.
pub const READ_SAMPLES: Method = first(121);
/// Returns whether the node still counts the caller as a member, whether present or forgotten.
pub(crate) const IS_MEMBER: Method = first(122);

/// Every method. A new one gets its types from `Rpc::control`, or from `Rpc::bulk` if it carries bulk data.
const ALL: &[Method] = &[
    REPLICATE,
    COMPARE,
    CATCH_UP,
    ANNOUNCE,
    PACK,
    PACK_SETS,
    READ_LINES,
    READ_LEAF,
    CATALOGUE,
    TAIL,
    TAIL_FROM,
    RESTRICTED,
    STATUS,
    FLUSH,
    DELETES,
    PACK_SYNC_STATUS,
    RULES,
    SETTLE,
    LEAVE_ACK,
    PACK_TOMBSTONE,
    ALIVE,
    ALERTS,
    SEARCHES,
    KEY,
    FACTS,
    GROWTH,
    STAND_BY,
    CLOCK,
    IDENTIFY,
    FORGET,
    PACK_RANGES,
    UNCONFIRMED_TIMED,
    ANNOUNCED,
    STOP_PROMISE,
    ROTATE_KEY,
    RULER_STATUS,
    SESSIONS,
    DASHBOARDS,
    VIEWED,
    BUCKET_COUNTS,
    STREAM_RANGES,
    SITES,
    SITE_REPORTS,
    SITE_RELAY,
    SITE_RELAY_COMMANDS,
    SITE_TOKEN,
    EXPORT,
    FORWARD_CLAIM,
    PACK_LIST,
    CONFIRM_COPIES,
    REBALANCE_STATUS,
    MOVED_PACKS,
    SCAN_CHUNKS,
    STORAGE_REPORT,
    NODE_RECORDS,
    TYPED_PROBLEMS,
    CLAIM_TIMES,
    WITH_CLIENT,
    PACK_SIZE,
    DAY_DIGESTS,
    SMALL_PACKS,
    ANNOUNCE_BATCH,
    RING_MEMBERS,
    HOT_PACK,
    FORMATS,
    DELETED_PACKS,
    STREAM_DIGESTS,
    SPOOLED_PACK,
    FIRST_TIMES,
    HOSTS,
    HOST_SIGHTINGS,
    COUNT_MESSAGES,
    HOST_PROFILES,
    UNKNOWN_HOSTS,
    COUNT_ERRORS,
    OPEN_PROBLEMS,
    UNCONFIRMED_BY_DIGEST,
    READ_SAMPLES,
    IS_MEMBER,
];

/// The methods that tell a second instance of a node that the first one still runs.
const SERVED_WHILE_STUCK: [Method; 2] = [IDENTIFY, IS_MEMBER];

/// Routes calls to their handlers.
#[derive(Default)]
pub struct Dispatch {
    handlers: RwLock<BTreeMap<u16, Arc<dyn Handler>>>,
    health: Arc<Health>,
}

impl fmt::Debug for Dispatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let handlers = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
        f.debug_set().entries(handlers.keys()).finish()
    }
}

impl Dispatch {
    pub(crate) fn new(health: Arc<Health>) -> Self {
        Dispatch { health, ..Dispatch::default() }
    }

    /// Registers the handler of these methods. Each must be listed in this module and have no handler yet.
    pub fn register(&self, methods: &[Method], handler: Arc<dyn Handler>) {
        let mut handlers = self.handlers.write().unwrap_or_else(PoisonError::into_inner);
        for method in methods {
            assert!(ALL.contains(method), "`{method}` is not in the list of methods");
            let former = handlers.insert(method.id, Arc::clone(&handler));
            assert!(former.is_none(), "`{method}` has two handlers");
        }
    }

    /// Drops all handlers, and with them the state that they hold.
    pub fn clear(&self) {
        self.handlers.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn handler(&self, method: Method) -> Result<Arc<dyn Handler>, Refusal> {
        let refusal = |code, text| Err(Refusal::new(code, text));
        let Some(known) = ALL.iter().find(|known| known.id == method.id) else {
            return refusal(RefusalCode::UnknownMethod, format!("no handler for method `{method}`"));
        };
        if method.version == 0 || method.version > known.version {
            return refusal(
                RefusalCode::UnknownVersion,
                format!("unsupported method version `{method}`; this node supports `{known}`"),
            );
        }
        let handlers = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
        match handlers.get(&method.id) {
            Some(handler) => Ok(Arc::clone(handler)),
            None => refusal(
                RefusalCode::Unavailable,
                format!("method `{method}` is currently unavailable on this node"),
            ),
        }
    }
}

impl Handler for Dispatch {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            // A node that is stuck rejects liveness probes too, so callers abandon the calls that it has begun.
            let handler: Arc<dyn Handler> = self.handler(request.method)?;
            match self.health.check() {
                Err(stuck) if !SERVED_WHILE_STUCK.contains(&request.method) => {
                    Err(Refusal::new(RefusalCode::Unavailable, stuck.to_string()))
                }
                _ => handler.serve(request, reply).await,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use grapevine_gossip::rpc::{Method, NoMethods, RefusalCode};

    use super::{ALL, COMPARE, Dispatch, STATUS};

    #[test]
    fn method_numbers_are_unique() {
        assert_eq!(ALL.iter().map(|method| method.id).collect::<BTreeSet<_>>().len(), ALL.len());
    }

    #[test]
    fn calls_reach_their_handler_or_are_rejected_with_the_reason() {
        let dispatch = Dispatch::default();
        let check = |id, version, expected: Result<(), RefusalCode>| {
            let found = dispatch.handler(Method { id, version });
            assert_eq!(found.map(|_| ()).map_err(|refusal| refusal.code), expected, "{id}.{version}");
        };
        check(STATUS.id, 1, Err(RefusalCode::Unavailable));
        dispatch.register(&[STATUS], Arc::new(NoMethods));
        check(STATUS.id, 1, Ok(()));
        check(STATUS.id, 0, Err(RefusalCode::UnknownVersion));
        check(STATUS.id, 2, Err(RefusalCode::UnknownVersion));
        check(COMPARE.id, 1, Err(RefusalCode::Unavailable));
        check(999, 1, Err(RefusalCode::UnknownMethod));
        dispatch.clear();
        check(STATUS.id, 1, Err(RefusalCode::Unavailable));
    }

    #[test]
    #[should_panic(expected = "has two handlers")]
    fn one_method_has_one_handler() {
        let dispatch = Dispatch::default();
        dispatch.register(&[STATUS], Arc::new(NoMethods));
        dispatch.register(&[COMPARE, STATUS], Arc::new(NoMethods));
    }
}
