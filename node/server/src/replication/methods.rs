//! Constructs the components of replication and registers their RPC handlers.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};

use grapevine_cluster::rpc::methods::{
    ANNOUNCE, ANNOUNCE_BATCH, CATCH_UP, COMPARE, DAY_DIGESTS, DELETED_PACKS, FLUSH, HOT_PACK, LEAVE_ACK,
    PACK, PACK_LIST, PACK_RANGES, PACK_SETS, PACK_SIZE, PACK_SYNC_STATUS, PACK_TOMBSTONE, REPLICATE, SETTLE,
    SMALL_PACKS, SPOOLED_PACK, STAND_BY, STOP_PROMISE, STREAM_DIGESTS, UNCONFIRMED_BY_DIGEST,
    UNCONFIRMED_TIMED,
};
use grapevine_ingest::push::body::pool::Pool;
use grapevine_ingest::push::labeling::stream_cache::StreamCache;
use grapevine_querier::frontend::standby::Standby;
use grapevine_storage::push_id::PushSet;
use tokio::sync::{Notify, watch};

use super::anti_entropy::{AntiEntropy, CompareHandler};
use super::clean_stop::CleanStop;
use super::clean_stop::promise::Promises;
use super::current_placement::Placements;
use super::decommission::{self, Decommission};
use super::flush::{self, Flusher};
use super::metadata::{MetadataSync, SyncMode};
use super::pack_sync::admission::Admission;
use super::pack_sync::announce::Announcer;
use super::pack_sync::apply_announcement::{self, AnnouncementApplier};
use super::pack_sync::deleted_packs::DeletedPacksHandler;
use super::pack_sync::digests::DayDigests;
use super::pack_sync::last_holders::LastHolders;
use super::pack_sync::locate::{self, PackLocator};
use super::pack_sync::pending::Pending;
use super::pack_sync::reindex_ranges::RangeReindexer;
use super::pack_sync::small_packs::SmallPacksHandler;
use super::pack_sync::stream_digests::StreamDigests;
use super::pack_sync::{self, PackSync, transfer};
use super::read_repair::catch_up::{CatchUp, CatchUpHandler};
use super::read_repair::known_readers::KnownReaders;
use super::read_repair::single_flight::SingleFlight;
use super::read_repair::unserved_ranges::UnservedRanges;
use super::read_repair::verify_unconfirmed::RecentChecks;
use super::read_repair::{UnconfirmedCollector, UnconfirmedHandler};
use super::recovery::ranges::RangesHandler;
use super::replicas::ReplicaState;
use super::write::coordinator::WriteCoordinator;
use super::write::keyed_lock::KeyedLock;
use super::write::replica::{ReplicaWriter, ReplicateHandler};
use super::{Parts, Replication};
use crate::replication::anti_entropy::recent_pushes::{RecentPushes, SeenPushes};
use crate::replication::pack_sync::layout::Layout;

impl Replication {
    /// Creates the components and registers the RPC handlers. The caller must also run [`Replication::run`].
    pub fn open(parts: Parts, placement: Arc<Placements>, announcing: Arc<Pending>) -> Arc<Self> {
        let Parts { env, cluster, ingester, index, spool, store, disk, metrics, background, .. } = parts;
        let (deletes, rules, searches, alerts) = (parts.deletes, parts.rules, parts.searches, parts.alerts);
        let (cache, background) = (Arc::<StreamCache>::default(), Arc::new(background));
        let held: PushSet = ingester.heads().all().into_iter().flat_map(|(_, head)| head.pushes()).collect();
        let owners = Arc::new(ReplicaState::new(cluster.clone(), placement));
        let exchange = Arc::new(MetadataSync {
            owners: owners.clone(),
            deletes,
            rules,
            searches,
            alerts,
            registry: Mutex::default(),
            sessions: OnceLock::new(),
        });
        let ranges = RangesHandler { exec: env.exec.clone(), spool: spool.clone(), store: store.clone() };
        let locator = Arc::new(PackLocator {
            env: env.clone(),
            owners: owners.clone(),
            ingester: ingester.clone(),
            index: index.clone(),
            spool,
            store,
            announcing: announcing.clone(),
            metrics: metrics.clone(),
            fetching: tokio::sync::Mutex::default(),
            prefers_spool: false.into(),
            damaged: Mutex::default(),
            worker: background.learn.clone(),
        });
        let layout = Arc::new(Layout { store: Some(locator.store.clone()), ..Layout::default() });
        let stream_digests = StreamDigests {
            env: env.clone(),
            owners: owners.clone(),
            index: index.clone(),
            layout: layout.clone(),
        };
        let admission = Arc::new(Admission::new(
            env.clone(),
            owners.clone(),
            index.clone(),
            locator.store.clone(),
            stream_digests.clone(),
        ));
        let applier = Arc::new(AnnouncementApplier {
            admission: admission.clone(),
            env: env.clone(),
            owners: owners.clone(),
            ingester: ingester.clone(),
            index: index.clone(),
            locator: locator.clone(),
        });
        let pack_sync = Arc::new(PackSync {
            digests: DayDigests { env: env.clone(), owners: owners.clone(), index: index.clone() },
            admission: admission.clone(),
            env: env.clone(),
            owners: owners.clone(),
            index: index.clone(),
            locator: locator.clone(),
            applier: applier.clone(),
            exchange: exchange.clone(),
            reindexer: RangeReindexer { env: env.clone(), index: index.clone(), locator: locator.clone() },
            last_holders: LastHolders {
                env: env.clone(),
                owners: owners.clone(),
                index: index.clone(),
                background: background.clone(),
            },
            announcing: announcing.clone(),
            layout,
            retrying: tokio::sync::Mutex::default(),
            recording: tokio::sync::Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            worker: background.learn.clone(),
        });
        let replica_writer = Arc::new(ReplicaWriter {
            env: env.clone(),
            owners: owners.clone(),
            ingester: ingester.clone(),
            disk,
            cache: cache.clone(),
            taken: Mutex::new(SeenPushes::new(held.clone())),
            delivered: Mutex::new(RecentPushes::new(held)),
            taking: KeyedLock::default(),
            decoded: Pool::new(env.exec.budget().buffer_bytes() as u64 / 2),
        });
        let anti_entropy = Arc::new(AntiEntropy {
            env: env.clone(),
            owners: owners.clone(),
            ingester: ingester.clone(),
            index: index.clone(),
            cache: cache.clone(),
            pack_sync: pack_sync.clone(),
            metrics: metrics.clone(),
            worker: background.repair.clone(),
        });
        let unconfirmed_collector = Arc::new(UnconfirmedCollector {
            env: env.clone(),
            owners: owners.clone(),
            ingester: ingester.clone(),
            announcing: announcing.clone(),
            spot_checks: RecentChecks::new(anti_entropy.clone()),
            known_readers: KnownReaders::default(),
        });
        let supplies =
            CatchUpHandler { env: env.clone(), owners: owners.clone(), ingester: ingester.clone(), cache };

        let promises = Arc::new(Promises::new(env.clone(), owners.clone(), metrics.clone()));

        let methods = cluster.methods();
        methods.register(&[STOP_PROMISE], promises.clone());
        methods.register(&[REPLICATE], Arc::new(ReplicateHandler(replica_writer.clone(), promises.clone())));
        methods.register(&[COMPARE], Arc::new(CompareHandler(anti_entropy.clone())));
        methods.register(&[ANNOUNCE, ANNOUNCE_BATCH], Arc::new(apply_announcement::AnnounceHandler(applier)));
        methods.register(
            &[DELETED_PACKS],
            Arc::new(DeletedPacksHandler { env: env.clone(), index: index.clone() }),
        );
        methods.register(&[DAY_DIGESTS], Arc::new(pack_sync.digests.clone()));
        methods.register(&[PACK_SYNC_STATUS], Arc::new(decommission::SyncStatusHandler(owners.clone())));
        methods.register(&[LEAVE_ACK], Arc::new(decommission::LeaveAckHandler(owners.clone())));
        methods.register(
            &[UNCONFIRMED_BY_DIGEST, UNCONFIRMED_TIMED],
            Arc::new(UnconfirmedHandler(unconfirmed_collector.clone())),
        );
        methods.register(&[CATCH_UP], Arc::new(supplies));
        methods
            .register(&[STAND_BY], Arc::new(Standby { exec: env.exec.clone(), ingester: ingester.clone() }));
        methods.register(&[FLUSH], Arc::new(flush::FlushHandler(ingester.clone())));
        methods.register(&[SETTLE], Arc::new(flush::RepairHandler(anti_entropy.clone())));
        methods.register(&[SMALL_PACKS], Arc::new(SmallPacksHandler(locator.clone())));
        methods
            .register(&[PACK, HOT_PACK, SPOOLED_PACK], Arc::new(transfer::FetchPackHandler(locator.clone())));
        methods.register(&[PACK_SIZE], admission);
        methods.register(&[STREAM_DIGESTS], Arc::new(stream_digests));
        methods.register(&[PACK_RANGES], Arc::new(ranges));
        methods.register(&[PACK_TOMBSTONE], Arc::new(locate::TombstoneHandler(locator)));
        methods.register(
            &[PACK_SETS, PACK_LIST],
            Arc::new(pack_sync::listing::PackListHandler(pack_sync.clone())),
        );
        exchange.share(exchange.deletes.clone(), SyncMode::Required);
        exchange.share(exchange.rules.clone(), SyncMode::Required);
        exchange.share(exchange.alerts.clone(), SyncMode::Required);
        exchange.share(exchange.searches.clone(), SyncMode::Required);
        Arc::new(Replication {
            clean_stop: CleanStop {
                owners: owners.clone(),
                anti_entropy: anti_entropy.clone(),
                announcing: announcing.clone(),
                promises: promises.clone(),
            },
            promises,
            write_coordinator: Arc::new(WriteCoordinator {
                env: env.clone(),
                owners: owners.clone(),
                replica_writer: replica_writer.clone(),
                metrics: metrics.clone(),
                origin: rand::random(),
                next: AtomicU64::new(1),
                lag: Mutex::default(),
                unattended: Pool::new(env.exec.budget().buffer_bytes() as u64),
            }),
            announcer: Announcer {
                env,
                owners: owners.clone(),
                index,
                announcing: announcing.clone(),
                metrics,
                worker: background.announce.clone(),
            },
            catch_up: CatchUp {
                owners: owners.clone(),
                pack_sync: pack_sync.clone(),
                replica_writer,
                fetching: SingleFlight::default(),
                write_failed_at: Mutex::default(),
                unserved: UnservedRanges::new(pack_sync.locator.clone()),
            },
            flusher: Flusher {
                owners: owners.clone(),
                ingester: ingester.clone(),
                anti_entropy: anti_entropy.clone(),
            },
            departure: Decommission {
                metadata: exchange.clone(),
                owners: owners.clone(),
                ingester,
                announcing,
                worker: background.leave.clone(),
                asked: Notify::new(),
                outcome: watch::Sender::new(None),
            },
            owners,
            anti_entropy,
            pack_sync,
            exchange,
            unconfirmed_collector,
        })
    }
}
