//! Runs the agent from its start through reloads and checkpoints to its shutdown.

mod agent;
pub mod book;
mod clients;
mod files;
mod jobs;
mod pages;
pub mod reload;
mod status;
pub mod worker;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_pipeline::clock::Clock;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::agent::Agent;
use self::book::Book;
use self::pages::{Pages, Shown};
use self::reload::Reloads;
use self::worker::Shared;
use crate::config::Config;
use crate::exec::Exec;
use crate::files::disk::Disk;
use crate::metrics::{BUILD_INFO, Metrics, RELOAD_FAILURES, RELOADS};
use crate::send::Stores;

/// The agent's environment, which tests can replace.
#[derive(Clone, Debug)]
pub struct Env {
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Creates connections to log servers.
    pub stores: Arc<dyn Stores>,
    /// Where blocking work runs.
    pub exec: Exec,
}

/// Runs the agent until `end` completes, which is first polled when all jobs have started. With `prints`, lines are printed
/// and positions are not saved.
///
/// # Errors
/// Startup fails, for example because the positions file is invalid or an address is in use.
pub async fn run_with_reloads(
    config: Config,
    env: Env,
    prints: bool,
    mut reloads: Reloads,
    end: impl Future<Output = ()>,
) -> Result<()> {
    let mut tasks = JoinSet::new();
    let mut agent = start(&config, env, prints, &reloads, &mut tasks).await?;

    tokio::pin!(end);
    loop {
        let reply = tokio::select! {
            biased;
            () = &mut end => break,
            reply = reloads.next() => reply,
        };
        let outcome = reload(&mut agent, &reloads, &config).await?;
        if let Some(reply) = reply {
            // The client may have gone.
            let _ = reply.send(outcome);
        }
    }

    tracing::info!("shutting down; unsent lines will be read again after the next start");
    agent.shut_down().await;
    tasks.shutdown().await;
    if !prints {
        save(agent.env.exec, &agent.book, &agent.shown.subscribe(), Duration::ZERO).await;
    }
    Ok(())
}

async fn start(
    config: &Config,
    env: Env,
    prints: bool,
    reloads: &Reloads,
    tasks: &mut JoinSet<()>,
) -> Result<Agent> {
    let shared = Shared { clock: env.clock.clone(), stamps: Arc::default(), metrics: Metrics::default() };
    shared.metrics.set(&BUILD_INFO, &[("version", env!("CARGO_PKG_VERSION"))], 1.0);
    for counter in [&RELOADS, &RELOAD_FAILURES] {
        shared.metrics.add(counter, &[], 0.0);
    }

    let positions = &config.positions;
    let book = Book::open(positions.path.clone(), positions.ignores_damage)?.on(env.disk.clone());
    let book = Arc::new(book.with_health(shared.metrics.health.clone()));
    let (shown, showing) = watch::channel(Shown::default());
    let mut agent = Agent {
        env,
        shared,
        book: book.clone(),
        prints,
        config: None,
        clients: Vec::new(),
        jobs: Vec::new(),
        shown,
    };

    let change = agent.prepare(config.clone()).await?;
    if let Some(server) = config.server {
        let pages = Pages {
            shared: agent.shared.clone(),
            shown: showing.clone(),
            trigger: config.allows_reload.then(|| reloads.trigger()),
        };
        pages::start(server, pages, tasks).await?;
    }
    agent.apply(change).await?;
    // A simulated agent opens no sockets.
    if !prints && agent.env.exec == Exec::Threads {
        status::start(
            showing.clone(),
            agent.shared.metrics.clone(),
            &agent.book,
            agent.env.disk.clone(),
            tasks,
        );
    }

    let exec = agent.env.exec;
    let period = positions.period;
    if !prints {
        tasks.spawn(async move {
            loop {
                save(exec, &book, &showing, period).await;
                sleep(period).await;
            }
        });
    }
    Ok(agent)
}

/// Returns the message about the success or the failure of a reload. `first` is the configuration at the start.
async fn reload(agent: &mut Agent, reloads: &Reloads, first: &Config) -> Result<Result<String, String>> {
    let fixed = |config: &Config| {
        let Config { server, log_level, positions, .. } = config.clone();
        (server, log_level, positions, config.allows_reload)
    };
    let prepare = async {
        let config = reloads.load(agent.env.exec).await?;
        anyhow::Ok((fixed(&config) != fixed(first), agent.prepare(config).await?))
    };

    let (needs_restart, change) = match prepare.await {
        Ok(prepared) => prepared,
        Err(error) => {
            let message = format!("failed to reload the configuration; keeping the previous one: {error:#}");
            agent.shared.metrics.add(&RELOAD_FAILURES, &[], 1.0);
            agent.shared.metrics.health.set_reload_failure(Some(message.clone()));
            tracing::error!("{message}");
            count_reload(agent, Some(message.clone()));
            return Ok(Err(message));
        }
    };

    agent.apply(change).await?;
    agent.shared.metrics.add(&RELOADS, &[], 1.0);
    agent.shared.metrics.health.set_reload_failure(None);
    let mut message = String::from("reloaded the configuration");
    if needs_restart {
        message += "; restart the agent to apply the changes under `server` and `positions`";
        tracing::warn!("{message}");
    } else {
        tracing::info!("{message}");
    }

    count_reload(agent, needs_restart.then(|| message.clone()));
    Ok(Ok(message))
}

fn count_reload(agent: &Agent, error: Option<String>) {
    agent.shown.send_modify(|shown| shown.reloads = (shown.reloads.0 + 1, error));
}

/// Saves a checkpoint. The next one is due after `period`.
async fn save(exec: Exec, book: &Arc<Book>, shown: &watch::Receiver<Shown>, period: Duration) {
    let health = book.health();
    let book = book.clone();
    let lanes = shown.borrow().lanes.clone();
    let save = move || {
        let positions = book.save()?;
        lanes.iter().filter_map(|lane| lane.outbox()).try_for_each(|outbox| outbox.let_go(&positions))?;
        anyhow::Ok(())
    };

    if let Err(error) = exec.run(save).await {
        tracing::error!("failed to save positions: {error:#}; lines may be sent again after a restart");
        health.handle_unsaved(&error, period);
    }
}

#[cfg(test)]
mod tests;
