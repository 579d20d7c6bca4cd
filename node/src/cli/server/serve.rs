//! `grapevine serve`: runs a node until it receives a stop signal.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use clap::Args;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use grapevine_access::Access;
use grapevine_access::oidc::Oidc;
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::{Log, listen_address};
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::logging;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_ingest::pipeline::PipelineFile;
use grapevine_macros::compile_once;
use grapevine_pipeline::stages::mask_credentials;
use grapevine_server::api::middleware::starting::Door;
use grapevine_server::api::server;
use grapevine_server::api::transport::connections::Connections;
use grapevine_server::api::transport::listen;
use grapevine_server::api::transport::tls::{Certificate, TlsListener};
use grapevine_server::node::memory;
use grapevine_server::node::{Node, open_store, run as run_node};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::config_sources::ConfigArgs;
use super::data_dir::DataDir;
use super::log_sources::Sources;
use super::reload::{self, Hangups, KeptFiles};
use super::shutdown::{self, Ending};
use super::{certificates, cluster_key, notify, readable_logs, service};
use crate::cli::client::saved::{self, SERVICE_DIR};
use crate::cli::exit::{Exit, ExitError};
use crate::cli::membership::cluster::MemberArgs;
use crate::cli::privileges::links;
use crate::cli::storage::lock::lock;
use crate::cli::storage::owner::Owner;

/// Arguments of `grapevine serve`. Any setting can also be given with --set.
#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    pub config: ConfigArgs,
    #[command(flatten)]
    pub member: MemberArgs,
    /// Also collect this host's logs: the systemd journal and the log files under /var/log.
    #[arg(long)]
    pub agent: bool,
}

impl ServeArgs {
    pub(crate) fn load_config(&self) -> Result<Config> {
        let mut flags = self.member.flags();
        flags.push(("agent.enabled", self.agent.then(|| "true".to_owned())));
        self.config.load_with(flags)
    }
}

/// Runs a node until SIGINT or SIGTERM. SIGHUP reloads `config` from `args`.
pub(crate) async fn run(args: ServeArgs, config: Config) -> Result<Exit> {
    start_log(&config.log)?;
    raise_open_files();
    let data_dir =
        DataDir::new(&config.server.data_dir, args.config.config.as_deref(), service::is_this_process());
    let hangups = Hangups::new(move || args.load_config())?;
    let stop = async {
        tokio::select! {
            () = wait_for_stop() => {}
            () = reload::terminal_gone() => {}
        }
    };
    let (ready, _) = oneshot::channel();
    serve_with(config, data_dir, stop.boxed(), ready, Some(hangups)).await?;
    Ok(Exit::Done)
}

/// Starts the program's own log. Its messages can quote input, so credentials are masked.
pub(crate) fn start_log(log: &Log) -> Result<()> {
    logging::start(log, |message| mask_credentials(None, message))
}

/// The limit of open files that a node requests. It needs one per index day, per pack being read and per
/// connection.
const OPEN_FILES_MAX: u64 = 65_536;

/// Raises the soft limit of open files, because the usual 1024 are too few.
fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(OPEN_FILES_MAX, |most| most.min(OPEN_FILES_MAX));
    if current.is_some_and(|current| current < wanted) {
        // On failure the limit is unchanged, and `grapevine doctor` reports it.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
}

/// Runs a node until `stop` completes. `ready` receives its address once it serves requests.
///
/// # Errors
/// The node cannot start.
pub(crate) async fn serve(
    config: Config,
    stop: impl Future<Output = ()> + Send + 'static,
    ready: oneshot::Sender<SocketAddr>,
) -> Result<()> {
    let data_dir = DataDir::new(&config.server.data_dir, None, false);
    serve_with(config, data_dir, stop.boxed(), ready, None).await
}

#[compile_once]
async fn serve_with(
    config: Config,
    data_dir: DataDir,
    stop: BoxFuture<'static, ()>,
    ready: oneshot::Sender<SocketAddr>,
    hangups: Option<Hangups>,
) -> Result<()> {
    grapevine_base::tls::install_crypto();
    let usage = |message| ExitError { exit: Exit::Usage, message };
    let listen = &config.server.http_listen;
    let wrong =
        || usage(format!("invalid address `{listen}` in `http_listen`; use a value such as 127.0.0.1:3100"));
    let address = listen_address(listen).ok_or_else(wrong)?;
    config.http.check_exposure(address).map_err(usage)?;
    let grpc_address = listen_address(&config.grpc.listen_address);
    if let Some(address) = grpc_address {
        config.http.check_exposure_of("grpc.listen_address", address).map_err(usage)?;
    }
    config.cluster.shared_key().map_err(|error| usage(format!("{error:#}")))?;
    if let Some(warning) = cluster_key::warning(&config) {
        tracing::warn!("{warning}");
    }
    Oidc::check(&config.oidc).map_err(unusable)?;
    let certificate = certificate(&config).map_err(unusable)?;
    // Report an invalid users file or login method before a long WAL replay, not after it.
    Access::configured(&config, &Metrics::new()).map_err(unusable)?;
    PipelineFile::configured(&config).map_err(unusable)?;
    links::protect_data(&config.server.data_dir)?;
    data_dir.check()?;
    std::fs::create_dir_all(&config.server.data_dir)
        .with_context(|| format!("create the data directory `{}`", config.server.data_dir.display()))?;
    let _owner = Owner::of(&config.server.data_dir);
    let _lock = lock(&config.server.data_dir)?;
    data_dir.record_at_start();
    let env = Env::system(config.server.data_dir.clone());
    if config.server.chunk_store.is_empty() {
        links::protect_store(&config.server.data_dir.join("packs"))?;
    }
    let store = open_store(&config, env.seed, |name| std::env::var(name).ok())?;
    let listener = env.net.http(address).await.with_context(|| format!("listen on `{address}`"))?;
    let address = listener.local_addr()?;
    let grpc_listener =
        OptionFuture::from(grpc_address.map(|address| listen_for_grpc(&env, address))).await.transpose()?;
    grapevine_server::stores::open::record_stores(&config, &|name| std::env::var(name).ok())?;
    grapevine_server::backup::source::Settings::record(&config, address, env.seed);
    notify::tell(notify::REPLAYING);
    let sources = Sources::open(&config).await.map_err(|error| usage(format!("{error:#}")))?;
    let (opened, node) = oneshot::channel::<Arc<Node>>();
    let (ending, ends) = oneshot::channel();
    let stopped = async {
        let how = shutdown::wait(stop, node).await;
        notify::tell(notify::STOPPING);
        let _ = ending.send(how); // The receiver lives until shutdown.
        if how == Ending::InOrder {
            tracing::info!("shutting down: finishing active requests, then flushing");
        }
    };
    let door = Door::default();
    // Listen before WAL replay, so that clients learn that the node is starting.
    let routes = door.clone().routes();
    let stopped = stopped.boxed().shared();
    let connections = Connections::within(memory::budget_bytes(&env, &config));
    let spawn = |routes: Router, listener: TcpListener| match certificate.clone() {
        None => tokio::spawn(listen::serve(routes, listener, connections.clone(), stopped.clone())),
        Some(certificate) => tokio::spawn(listen::serve(
            routes,
            TlsListener::new(listener, certificate),
            connections.clone(),
            stopped.clone(),
        )),
    };
    let serving_grpc = grpc_listener.map(|listener| spawn(server::only_pushes(routes.clone()), listener));
    let serving = spawn(routes, listener);
    let (node, loops) = Node::open(env, config, store).await?;
    node.hub.listens_on(address);
    let _ = opened.send(node.clone()); // The receiver is gone if shutdown has begun.
    let files = kept_files(&node, certificate.clone());
    let mut watching: Vec<_> = files.iter().map(|kept| kept.watch(&node.env.exec)).collect();
    watching.extend(certificate.map(|served| tokio::spawn(certificates::watch(node.clone(), served))));
    watching.push(tokio::spawn(readable_logs::watch(node.clone())));
    watching.extend(hangups.map(|hangups| tokio::spawn(hangups.heed(node.clone(), files))));
    let served = async {
        door.open(crate::assets::router(node.clone()));
        tracing::info!(%address, version = env!("CARGO_PKG_VERSION"), "grapevine is listening");
        if let Some(notice) = unoptimized_notice() {
            tracing::info!("{notice}");
        }
        notify::tell(notify::READY);
        // The receiver may have been dropped.
        let _ = ready.send(address);
        let collecting = sources.start(&node);
        let served = serving.await.context("serve HTTP");
        let served_grpc = OptionFuture::from(serving_grpc).await.transpose().context("serve gRPC");
        collecting.stop().await;
        served_grpc.and(served)
    };
    let must_stop = OptionFuture::from(node.cluster.as_ref().map(|cluster| cluster.must_stop()));
    let ended = tokio::select! {
        ended = run_node(&node, loops, served) => ended,
        () = hurried(ends) => Ok(()),
        Some(reason) = must_stop => Err(anyhow::Error::msg(reason)),
    };
    watching.into_iter().for_each(|task| task.abort());
    ended.and_then(|()| shutdown::outcome(&node))
}

/// What an unoptimized build says at its start, so that nobody takes its speed for that of a release.
pub(super) fn unoptimized_notice() -> Option<&'static str> {
    (env!("BUILD_OPT_LEVEL") == "0")
        .then_some("this build is not optimized; a release build is several times as fast")
}

async fn listen_for_grpc(env: &Env, address: SocketAddr) -> Result<TcpListener> {
    let listener = env.net.http(address).await.with_context(|| format!("listen for gRPC on `{address}`"))?;
    tracing::info!(address = %listener.local_addr()?, "listening for gRPC");
    Ok(listener)
}

/// Waits for a second stop signal during shutdown.
async fn hurried(ends: oneshot::Receiver<Ending>) {
    match ends.await {
        Ok(Ending::AtOnce) => {}
        Ok(Ending::InOrder) => {
            wait_for_stop().await;
            tracing::warn!(
                "received a second stop signal; exiting immediately, unflushed entries remain in the WAL"
            );
        }
        Err(_) => std::future::pending().await,
    }
}

/// The certificate of the HTTP API, if TLS is enabled.
fn certificate(config: &Config) -> Result<Option<Arc<Certificate>>> {
    let http = &config.http;
    let open = || Certificate::open(&http.tls_cert, &http.tls_key).map(Arc::new);
    http.has_tls().then(open).transpose()
}

/// Turns an unusable file into a configuration error, so that systemd does not restart the node.
fn unusable(error: anyhow::Error) -> ExitError {
    let text = format!("{error:#}");
    let hint = match text.contains("Permission denied") {
        true if Path::new(SERVICE_DIR).join(saved::FILE_NAME).exists() => {
            "; if the configuration was copied from another machine, run `sudo grapevine setup`, which keeps it and lets \
             the service read it; other files need the group `grapevine-config` and mode 640"
        }
        true => {
            "; use `LoadCredential=` to give the service a file that only root can read, as in \
             scripts/systemd/grapevine.service.d/https.conf"
        }
        false => "",
    };
    ExitError { exit: Exit::Usage, message: format!("{text}{hint}") }
}

/// The files that are reloaded when they change.
fn kept_files(node: &Arc<Node>, certificate: Option<Arc<Certificate>>) -> Vec<KeptFiles> {
    let mut kept = Vec::new();
    if let Some(certificate) = certificate {
        kept.push(KeptFiles::new("certificate", certificate.files(), move || certificate.reload()));
    }
    if let Some(access) = node.access.clone() {
        kept.push(KeptFiles::new("users", vec![access.path().to_owned()], move || access.reload()));
    }
    if node.distributor.pipeline().is_some() {
        let running = Arc::clone(node);
        let reload = move || running.reload_pipeline();
        kept.push(KeptFiles::new("pipeline", vec![node.config.ingest.pipeline_file.clone()], reload));
    }
    kept.push(KeptFiles::receivers(node.clone()));
    kept
}

/// Waits for SIGINT or SIGTERM.
pub(crate) async fn wait_for_stop() {
    use tokio::signal::unix::{SignalKind, signal};
    let mut signals = [SignalKind::interrupt(), SignalKind::terminate()]
        .map(|kind| signal(kind).expect("these signals can be caught"));
    let [interrupt, terminate] = &mut signals;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}
