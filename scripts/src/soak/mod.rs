//! `cargo xtask soak`: six real nodes under steady writes, queries, alerts, retention and random faults.
//!
//! Every response is checked against what was acknowledged, and at the end every line is read once more. Each node has its
//! own chunk store, so that it can repair a damaged pack from the others. The first node is not restarted (except by
//! `kill-all`), so a leak shows in its memory or file descriptors.

mod alerts;
mod faults;
mod final_check;
mod ledger;
mod load;
mod nodes;
mod options;
mod state;
mod usage;

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use tokio::signal::unix::{SignalKind, signal};

use self::alerts::Alerts;
use self::ledger::{Schedule, WRITERS};
use self::nodes::Nodes;
use self::options::Options;
use self::state::State;
use crate::bench::wall_now_ns;
use crate::run::{command, run};

/// Runs the soak test. On a failure the nodes' data and logs are kept.
pub(crate) fn soak(arguments: &[&str]) -> Result<()> {
    let options = Options::parse(arguments)?;
    // Fails only if a provider is installed already.
    #[expect(deprecated, reason = "ring is the one crypto library; see deny.toml")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    if options.builds_binary {
        run(&mut command("cargo", &["build", "--release", "--locked", "--package", "grapevine"]))?;
    }
    let folder = tempfile::Builder::new().prefix("grapevine-soak-").tempdir()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let (mut interrupt, mut terminate) =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        tokio::select! {
            outcome = Box::pin(run_in(folder.path(), &options)) => outcome,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("interrupted"),
        }
    });
    outcome.with_context(|| format!("the soak test failed; data and logs are in {}", folder.keep().display()))
}

async fn run_in(folder: &Path, options: &Options) -> Result<()> {
    let state = &State::new(Schedule::new(options.seed, options.rate, options.duration, wall_now_ns()));
    let alerts = Alerts::listen().await?;
    let mut nodes = Nodes::start(folder, options, state, &alerts.receivers()?).await?;
    alerts.add_rule(state).await?;
    println!("## soak test: {options}\n");
    let phases = async {
        let writers = try_join_all((0..WRITERS).map(|writer| load::write(state, writer)));
        let readers = async { Ok(tokio::join!(load::query(state), alerts.probe(state))) };
        tokio::try_join!(writers, readers, faults::inject(&mut nodes, options, state))?;
        final_check::check(&mut nodes, options, state, &alerts).await
    };
    let outcome = tokio::select! {
        outcome = phases => outcome,
        never = usage::report(folder, state) => match never {},
        never = alerts.receive(state) => match never {},
    };
    if let Err(error) = outcome {
        state.violation(format!("{error:#}"));
    }
    state.print_summary();
    let violations = state.counts().violations;
    ensure!(violations == 0, "{violations} violations");
    Ok(())
}
