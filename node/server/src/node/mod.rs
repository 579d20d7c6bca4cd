//! Assembles all components into a node that is ready to serve requests.

pub(crate) mod absent_copies;
mod backup;
mod crashes;
mod disk_forecast;
mod doctor_alerts;
mod load;
pub mod memory;
mod policy;
mod reload;
mod running;
mod selectors;
mod sources;
pub(crate) mod storage_report;

use std::collections::BTreeSet;
use std::sync::{Arc, RwLock};

use grapevine_access::Access;
use grapevine_access::oidc::Oidc;
use grapevine_base::clock::GuardedClock;
use grapevine_base::config::Config;
use grapevine_base::config::limits::TenantLimits;
use grapevine_base::config::limits::retention::{Retention, RetentionSettings};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::disk::DiskGate;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::Workers;
use grapevine_cluster::Cluster;
use grapevine_cluster::capacity::{Grows, Teller};
use grapevine_cluster::doctor::Doctor;
use grapevine_cluster::doctor::checkup::Checkup;
use grapevine_cluster::failures::liveness::LivenessHandler;
use grapevine_cluster::invitation::InvitationHandler;
use grapevine_cluster::reporting::status::StatusHandler;
use grapevine_cluster::rotation::StepHandler;
use grapevine_cluster::rpc::methods;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::damage::Damage;
use grapevine_ingest::ingester::damage::replicas::Replicas;
use grapevine_ingest::ingester::duty::{Alone, Duty};
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_ingest::ingester::packs::upload::{Places, Uploader};
use grapevine_ingest::ingester::{Ingester, Loops, guard_uploads};
use grapevine_ingest::pipeline::PipelineFile;
use grapevine_macros::compile_once;
use grapevine_querier::Querier;
use grapevine_querier::handler::SubqueryHandler;
use grapevine_querier::scan::packs::Packs;
use grapevine_querier::scan::read_cache::ReadCache;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Day, Index, IndexOptions};

pub use self::running::{Rounds, begin, run};
use self::storage_report::StorageReporter;
use crate::audit::Trail;
use crate::backup::source::AnnouncedHandler;
use crate::backup::status::BackupMonitor;
use crate::compactor::Compactor;
use crate::compactor::clock_check::ClockHandler;
use crate::distributor::{Distributor, secrets};
use crate::hosts::list::Hosts;
use crate::listeners::syslog::intake::{Intake, NodeParts};
use crate::metadata::dashboards::Dashboards;
use crate::metadata::formats::CustomFormats;
use crate::metadata::nodes::StoredRecord;
use crate::metadata::rules::Rules;
use crate::metadata::rules::alerts::KnownAlerts;
use crate::metadata::saved::Entry;
use crate::metadata::searches::Searches;
use crate::packs::catalog::rebuild;
use crate::packs::listing;
use crate::packs::ownership::{Everything, Ownership};
use crate::packs::storage::Storage;
use crate::replication::background::Background;
use crate::replication::duty::OwnersDuty;
use crate::replication::pack_owners::PackOwners;
use crate::replication::pack_sync::pending::Pending;
use crate::replication::read_repair::ClusterReadRepair;
use crate::replication::rebalance::Rebalancer;
use crate::replication::records::NodeRecords;
use crate::replication::recovery::Recovery;
use crate::replication::{self, Placements, Replication};
use crate::ruler::deleted_text::AlertEraser;
use crate::ruler::notifications::outbox::SystemOutbox;
use crate::ruler::status::RulerStatusHandler;
use crate::ruler::{self, Ruler};
use crate::sites::forward::Receiver;
use crate::sites::hub::{self, Hub};
use crate::sites::queries::HubQueries;
use crate::sites::settings::Settings as SiteSettings;
use crate::sites::uplink::Uplink;
use crate::stores::mover::Mover;
pub use crate::stores::open::open_store;
use crate::stores::open::shared_store_name;

/// A node. All its requests share it.
#[derive(Debug)]
pub struct Node {
    /// The environment.
    pub env: Env,
    /// The configuration at startup. [`Node::in_effect`] returns the current one.
    pub config: Config,
    in_effect: RwLock<Arc<Config>>,
    backups: BackupMonitor,
    /// The clock of `env`.
    clock: Arc<GuardedClock>,
    /// The limits of its tenants.
    pub limits: Arc<TenantLimits>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The cluster membership, or `None` on a standalone node.
    pub cluster: Option<Arc<Cluster>>,
    /// Replication, or `None` on a standalone node.
    pub replication: Option<Arc<Replication>>,
    /// Its index.
    pub index: Arc<Index>,
    /// The chunk store.
    pub store: ChunkStore,
    /// Ingests entries.
    pub ingester: Arc<Ingester>,
    /// Accepts pushes.
    pub distributor: Arc<Distributor>,
    /// The delete requests.
    pub deletes: Arc<Deletes>,
    /// The rule groups.
    pub rules: Arc<Rules>,
    /// The saved searches.
    pub searches: Arc<Searches>,
    /// The dashboards.
    pub(crate) dashboards: Arc<Dashboards>,
    /// The custom log formats.
    pub(crate) formats: Arc<CustomFormats>,
    /// Evaluates the rules and sends notifications. The caller runs it beside the other loops.
    pub ruler: Arc<Ruler>,
    /// Executes queries.
    pub querier: Arc<Querier>,
    /// The sites that connect to this node.
    pub hub: Arc<Hub>,
    /// The hosts that send logs.
    pub(crate) hosts: Arc<Hosts>,
    /// HTTP access control. With `None`, everyone has access.
    pub access: Option<Arc<Access>>,
    /// The audit trail, if there is access control.
    pub(crate) audit: Option<Arc<Trail>>,
    /// The link to the hub, if this node is part of a site.
    pub(crate) uplink: Arc<Uplink>,
    /// How full its disk is.
    pub disk: Arc<DiskGate>,
    /// The compactor. The caller runs it beside the loops.
    pub compactor: Arc<Compactor>,
    /// Moves packs after the ring has changed, or `None` on a standalone node.
    pub(crate) rebalancer: Option<Rebalancer>,
    /// Moves packs between stores.
    pub(crate) mover: Mover,
    /// The records of all nodes, or `None` on a standalone node.
    pub(crate) records: Option<Arc<NodeRecords>>,
    /// The background workers.
    pub workers: Arc<Workers>,
    /// The damaged data that it has found.
    pub(crate) damage: Arc<Damage>,
}

grapevine_base::thread_safe! {
    Node: env config in_effect backups clock limits metrics cluster replication index store ingester
    distributor deletes rules searches dashboards formats ruler querier hub access audit uplink disk compactor
    rebalancer mover records workers damage hosts
}

impl Node {
    /// The parts that adapt the lines of syslog and similar senders to the limits.
    pub fn intake_parts(&self) -> NodeParts {
        NodeParts {
            limits: self.limits.clone(),
            metrics: self.metrics.clone(),
            ingester: self.ingester.clone(),
        }
    }

    /// Stores the lines of such senders for one tenant.
    pub fn intake(&self, tenant: String) -> Intake {
        Intake::new(self.distributor.clone(), self.env.clock.clone(), Some(self.intake_parts()), tenant)
    }

    /// Opens the node's components and replays its WAL. The caller must run the [`Loops`].
    ///
    /// # Errors
    /// A directory cannot be used. Damage is not an error.
    #[compile_once(Self)]
    pub async fn open(mut env: Env, config: Config, store: ChunkStore) -> anyhow::Result<(Arc<Self>, Loops)> {
        let clock = GuardedClock::install(&mut env).await;
        let metrics = Metrics::new();
        let env = memory::with_budget(env, &config, &metrics);
        let (workers, disk) = (Workers::new(metrics.clone()), Arc::new(DiskGate::default()));
        let limits = Arc::new(config.tenant_limits());
        metrics.show_limits(&limits);
        let site = SiteSettings::new(&config)?;
        let pipeline = open_pipeline(&env, &config).await?;
        // Open the cluster first, so that its errors are reported before a long WAL replay.
        let cluster = Cluster::open(&env, &config).await?;
        let mut unfinished = UnfinishedStart(cluster.clone());
        let head = memory::head_sizes(&config.head, env.exec.budget(), cluster.is_some());
        let has_run_alone = has_run_alone(&env, cluster.as_deref()).await;
        let (index, spool) = open_index_and_spool(&env).await?;
        let announcing = Arc::new(Pending::default());
        let placements = cluster.clone().map(|cluster| Arc::new(Placements::new(cluster)));
        let duty = duty(placements.as_ref(), &announcing);
        let damage = Damage::open(env.clone(), metrics.clone()).await;
        let shipper = Uploader::new(
            env.exec.clone(),
            Places { index: index.clone(), spool: spool.clone(), store: store.clone() },
            disk.clone(),
            workers.add("ship", "uploads packs from the spool to the chunk store"),
            metrics.clone(),
            duty.clone(),
        );
        let (ingester, loops) = Ingester::open(
            env.clone(),
            memory::ingester_options(&config, &head, env.exec.budget(), cluster.as_deref()),
            index.clone(),
            spool.clone(),
            shipper.with_damage(damage.clone()),
            metrics.clone(),
            duty,
        )
        .await?;
        ingester.covered().set_window(config.cluster.push_id_window.0);
        damage.add_wal_losses(&ingester.wal_losses().await).await;
        let me = cluster.as_ref().map(|cluster| cluster.me().as_str());
        let retention = Arc::new(Retention::new(&limits)?.confirmed_by(env.clock.clone()));
        let deletes = Deletes::open(env.clone(), limits.clone(), retention.clone(), me).await?;
        let deletes = Arc::new(deletes);
        let days = local_days(&env, &config, &index, &ingester, &store).await?;
        let started_empty = days.is_empty();
        deletes.begin_with(days);
        Box::pin(deletes.review()).await;
        if let Some(cluster) = &cluster {
            if has_run_alone {
                Box::pin(deletes.enter_cluster(cluster.is_founder())).await?;
            }
            if started_empty {
                deletes.begin_empty();
            }
        }
        let rules = Arc::new(Rules::open(env.clone(), limits.clone()).await?);
        let searches = Arc::new(Searches::open(env.clone()).await?);
        let dashboards = Arc::new(Dashboards::open(env.clone()).await?);
        let formats = Arc::new(CustomFormats::open(env.clone()).await?);
        pipeline.iter().for_each(|file| file.current().set_search_settings(formats.clone(), limits.clone()));
        let alerts = Arc::new(KnownAlerts::open(env.clone()).await);
        let replication = cluster.clone().zip(placements.clone()).map(|(cluster, placements)| {
            let parts = replication::Parts {
                env: env.clone(),
                cluster,
                ingester: ingester.clone(),
                index: index.clone(),
                spool: spool.clone(),
                store: store.clone(),
                disk: disk.clone(),
                deletes: deletes.clone(),
                rules: rules.clone(),
                searches: searches.clone(),
                alerts: alerts.clone(),
                metrics: metrics.clone(),
                background: Background::among(&workers, config.cluster.transfer_rate_max.0),
            };
            Replication::open(parts, placements, announcing.clone())
        });
        let mut records = None;
        if let Some(replication) = &replication {
            replication.set_disk_limits(&config.disk);
            // Nothing expires until the retention of the other nodes is known.
            retention.set_others(&[RetentionSettings::default()]);
            records = Some(NodeRecords::open(env.clone(), replication.clone(), started_empty).await?);
        }
        let hosts = Box::pin(Hosts::open(env.clone(), &config, replication.clone())).await?;
        let redactor = secrets::redactor(&env, &config.cluster).await?;
        let distributor = Distributor::new(
            env.clone(),
            limits.clone(),
            ingester.clone(),
            replication.clone(),
            metrics.clone(),
            retention.clone(),
            disk.clone(),
            head.inflight_size_max.0,
        );
        let distributor = Arc::new(
            distributor
                .with_redactor(redactor)
                .with_pipeline(pipeline)
                .with_deletes(deletes.clone())
                .with_hosts(hosts.clone()),
        );
        distributor.apply_strict_quorum(&config.cluster);
        distributor.open_ledger(started_empty);
        let replicas = cluster.clone().zip(placements.clone()).map(|(cluster, placements)| {
            let (exec, spool, metrics) = (env.exec.clone(), spool.clone(), metrics.clone());
            let (shared_store, failed) = (!config.server.chunk_store.is_empty(), Default::default());
            Arc::new(Recovery { exec, cluster, placements, spool, metrics, shared_store, failed })
                as Arc<dyn Replicas>
        });
        let packs = Arc::new(
            Packs::new(store.clone(), spool.clone())
                .with_filter_cache(env.exec.budget().cache_bytes())
                .with_read_cache(ReadCache::new(index.clone(), env.exec.clone()))
                .with_damage(damage.clone(), replicas.clone(), env.exec.clone()),
        );
        let querier = Querier::new(
            env.clone(),
            ingester.clone(),
            index.clone(),
            packs.clone(),
            deletes.clone(),
            metrics.clone(),
        );
        let querier = querier.with_formats(formats.clone());
        let querier = Arc::new(querier.with_result_cache(config.memory.result_cache_size.0 as usize));
        let hub = hub::Parts {
            env: env.clone(),
            cluster: cluster.clone(),
            replication: replication.clone(),
            metrics: metrics.clone(),
            receiver: Receiver::new(env.clone(), distributor.clone(), querier.clone(), limits.clone()),
        };
        let hub = Box::pin(Hub::open(hub, &config)).await?;
        querier.federate(hub.links());
        let ruler = ruler::Parts {
            env: env.clone(),
            config: config.rules.clone().into(),
            has_tenants: config.server.tenancy == Tenancy::Header,
            limits: limits.clone(),
            querier: querier.clone(),
            distributor: distributor.clone(),
            rules: rules.clone(),
            alerts,
            placements: placements.clone(),
            replication: replication.clone(),
            metrics: metrics.clone(),
        };
        let network = SystemOutbox::open(&env.exec, &config.rules.ca_cert).await?;
        let ruler = Ruler::open_with(ruler, network).await?;
        ruler.note_replayed(&ingester);
        let ownership = ownership(placements.as_ref(), &announcing, &config);

        let storage = Storage::new(env.clone(), index.clone(), store.clone(), spool, ownership)
            .with_damage(damage.clone(), replicas);
        let storage = storage.with_claims(cluster.as_deref().map(Cluster::name), shared_store_name(&config));
        let compactor = Compactor::over(
            Box::pin(storage).await?,
            &config,
            retention,
            deletes.clone(),
            disk.clone(),
            &workers,
            metrics.clone(),
        );
        let compactor = compactor
            .with_columns(querier.column_prebuilder(limits.clone()), &config)
            .with_alerts(Arc::new(AlertEraser::new(ruler.clone(), deletes.clone())))
            .with_cluster_deletes(replication.clone().map(|replication| replication as _))
            .with_cluster_eviction(records.clone().map(|records| records as _));
        let compactor = Arc::new(compactor.with_clock_check(clock.clone(), cluster.clone(), &config));
        guard_uploads(&ingester, compactor.expiry().storage.clone());
        let access = open_access(&env, &config, &metrics).await?;
        access.iter().for_each(|access| distributor.pin_labels_of_users(access));
        distributor.pin_labels_of_site(&config.site);
        let audit = access.is_some().then(|| {
            let name = cluster.as_ref().map(|cluster| cluster.me().as_str().to_owned());
            Arc::new(Trail::new(env.clock.clone(), distributor.clone(), metrics.clone(), name))
        });
        let queries = HubQueries {
            querier: querier.clone(),
            limits: limits.clone(),
            audit: audit.clone(),
            hosts: hosts.clone(),
        };
        let uplink =
            Box::pin(Uplink::open(&env, site, queries, &metrics, cluster.clone(), replication.clone()))
                .await?;
        let mover = Box::pin(Mover::open(compactor.expiry().clone(), packs, placements, &workers)).await?;
        let node = Arc::new(Node {
            mover,
            uplink,
            records,
            access,
            audit,
            rebalancer: replication
                .as_ref()
                .map(|replication| Rebalancer::new(replication, compactor.expiry().clone(), &workers)),
            backups: BackupMonitor::new(env.clone(), metrics.clone()),
            compactor,
            env,
            clock,
            in_effect: RwLock::new(Arc::new(config.clone())),
            config,
            limits,
            metrics,
            cluster,
            replication,
            index,
            store,
            ingester,
            distributor,
            deletes,
            rules,
            searches,
            dashboards,
            formats,
            ruler,
            querier,
            hub,
            hosts,
            disk,
            workers,
            damage,
        });
        reload::set_rebalance_rate(&node.workers, &node.config);
        node.report_selectors();
        node.check_backups().await;
        if let Some(cluster) = &node.cluster {
            cluster.methods().register(&[methods::ANNOUNCED], Arc::new(AnnouncedHandler(announcing)));
        }
        node.join_cluster();
        unfinished.0.take();
        Ok((node, loops))
    }

    /// Returns the host diagnostics.
    pub fn doctor(&self) -> Doctor {
        Doctor { env: self.env.clone(), config: self.in_effect(), store: self.store.clone() }
    }

    /// Collects the problems of this node.
    pub(crate) fn checkup(&self) -> Checkup {
        let damage = self.damage.clone();
        let accepted_missing_packs = Arc::new(move || damage.accepted_missing_packs());
        let cluster = self.cluster.as_ref().map(Arc::downgrade).unwrap_or_default();

        Checkup {
            cluster,
            metrics: self.metrics.clone(),
            workers: self.workers.clone(),
            accepted_missing_packs,
        }
    }

    /// Describes the packs on the nodes' disks. Returns `None` on a standalone node.
    pub(crate) fn storage_reporter(&self) -> Option<StorageReporter> {
        Some(StorageReporter {
            env: self.env.clone(),
            index: self.index.clone(),
            workers: self.workers.clone(),
            replication: self.replication.clone()?,
            rebalance: self.rebalancer.as_ref()?.reporter.clone(),
        })
    }

    /// Registers the RPC handlers and starts taking part in the cluster.
    fn join_cluster(self: &Arc<Self>) {
        let Some(cluster) = &self.cluster else { return };
        cluster.methods().register(&[methods::STATUS], Arc::new(StatusHandler(Arc::downgrade(self))));
        if let Some(reporter) = self.storage_reporter() {
            cluster.methods().register(&[methods::STORAGE_REPORT], Arc::new(reporter));
        }
        let subqueries = Arc::new(SubqueryHandler::new(&self.querier));
        cluster.methods().register(SubqueryHandler::METHODS, subqueries);
        cluster.methods().register(&[methods::KEY], Arc::new(InvitationHandler(Arc::downgrade(cluster))));
        cluster.methods().register(&[methods::ROTATE_KEY], Arc::new(StepHandler(Arc::downgrade(cluster))));
        let grows: Arc<dyn Grows> = self.clone();
        cluster.methods().register(&[methods::GROWTH], Arc::new(Teller(Arc::downgrade(&grows))));
        cluster.methods().register(&[methods::FACTS], Arc::new(self.doctor()));
        cluster.methods().register(&[methods::TYPED_PROBLEMS], Arc::new(self.checkup()));
        cluster.methods().register(&[methods::OPEN_PROBLEMS], Arc::new(self.surveyor()));
        cluster
            .methods()
            .register(&[methods::RULER_STATUS], Arc::new(RulerStatusHandler(self.ruler.clone())));
        cluster.methods().register(&[methods::CLOCK], Arc::new(ClockHandler(self.clock.clone())));
        cluster.methods().register(&[methods::ALIVE], Arc::new(LivenessHandler(cluster.liveness().clone())));
        if let Some(replication) = &self.replication {
            let oidc = self.access.as_deref().and_then(Access::oidc);
            replication.share_sessions(oidc.map(|oidc| oidc.sessions.clone()));
            replication.share(self.dashboards.clone());
            replication.share(self.formats.store.clone());
            replication.share(Arc::new(Arc::downgrade(&self.hosts)));
            self.querier.join(cluster.clone(), Arc::new(ClusterReadRepair(replication.clone())));
            cluster.start();
            cluster.run_beside(self.checkup().watch_forgotten());
            cluster.run_beside(replication.clone().run());
        }
    }
}

/// Removes the RPC handlers if a start fails or is cancelled. They and the cluster refer to each other, so the index would
/// stay open, and the next start in the same process would fail.
struct UnfinishedStart(Option<Arc<Cluster>>);

impl Drop for UnfinishedStart {
    fn drop(&mut self) {
        if let Some(cluster) = &self.0 {
            cluster.methods().clear();
        }
    }
}

/// Opens the index and the spool, and reconciles the two.
async fn open_index_and_spool(env: &Env) -> anyhow::Result<(Arc<Index>, Spool)> {
    let [index_dir, spool_dir] = ["index", "spool"].map(|name| env.data_dir.join(name));
    // The simulator treats every file that a node writes as part of its disk.
    let has_memory_files = !env.exec.is_inline();
    let open = move || {
        let index = Index::open(&index_dir, IndexOptions::default())?.with_locks_in_memory(has_memory_files);
        let index = Arc::new(index.with_checksums_skipped(injected::is("skips-index-checksum")));
        let spool = Spool::open(&spool_dir)?;
        rebuild::settle_spool(&index, &spool)?;
        Ok((index, spool))
    };
    env.exec.run(Lane::Disk, open).await
}

/// Loads the ingest pipeline. Returns `None` if none is configured.
async fn open_pipeline(env: &Env, config: &Config) -> anyhow::Result<Option<PipelineFile>> {
    if config.ingest.pipeline_file.as_os_str().is_empty() {
        return Ok(None);
    }
    let config = config.clone();
    env.exec.run(Lane::Disk, move || PipelineFile::configured(&config)).await
}

/// Loads the HTTP access control. Returns `None` if no users file is configured.
async fn open_access(
    env: &Env,
    config: &Config,
    metrics: &Arc<Metrics>,
) -> anyhow::Result<Option<Arc<Access>>> {
    if config.http.users.as_os_str().is_empty() {
        // No file is read, but a login method without a users file is an error.
        return Ok(Access::configured(config, metrics)?.map(Arc::new));
    }
    let (settings, metrics) = (config.clone(), metrics.clone());
    let access = env.exec.run(Lane::Disk, move || Access::configured(&settings, &metrics)).await?;
    let oidc = Box::pin(Oidc::open(env, config)).await?;
    Ok(access.map(|access| Arc::new(access.with_oidc(oidc))))
}

/// Decides which streams the node flushes: all on a standalone node, and otherwise those of which it is the primary.
fn duty(placements: Option<&Arc<Placements>>, announcing: &Arc<Pending>) -> Arc<dyn Duty> {
    match placements.cloned() {
        None => Arc::new(Alone),
        Some(placement) => Arc::new(OwnersDuty { placement, announcing: announcing.clone() }),
    }
}

/// The days of which the node had data in heads or packs before this start. A shared chunk store does not count, because other
/// nodes maintain it.
async fn local_days(
    env: &Env,
    config: &Config,
    index: &Arc<Index>,
    ingester: &Ingester,
    store: &ChunkStore,
) -> anyhow::Result<Vec<Day>> {
    let index = index.clone();
    let mut days: BTreeSet<Day> = env.exec.run(Lane::Disk, move || index.days()).await?.into_iter().collect();
    days.extend(ingester.heads().all().iter().map(|(key, _)| key.day));

    if days.is_empty() && config.server.chunk_store.is_empty() {
        days = listing::days(&store.primary()).await?;
    }
    Ok(days.into_iter().collect())
}

/// Whether this is the first start in a cluster of a node that has run before. It must be called before the WAL is opened.
async fn has_run_alone(env: &Env, cluster: Option<&Cluster>) -> bool {
    if cluster.is_none_or(Cluster::had_tokens) {
        return false;
    }

    // A node that has left its cluster has no tokens either, but it has the records of the other nodes.
    let dir = env.data_dir.clone();
    env.exec
        .run(Lane::Disk, move || dir.join("wal").exists() && !dir.join(StoredRecord::FILE_NAME).exists())
        .await
}

/// Decides which packs the node compacts, rewrites and deletes. A configured chunk store is assumed to be shared.
fn ownership(
    placements: Option<&Arc<Placements>>,
    announcing: &Arc<Pending>,
    config: &Config,
) -> Arc<dyn Ownership> {
    let (announcing, shared_store) = (announcing.clone(), !config.server.chunk_store.is_empty());
    match placements.cloned() {
        None => Arc::new(Everything),
        Some(placement) => Arc::new(PackOwners { placement, announcing, shared_store }),
    }
}
