//! The `grapevine agent` command: parses its arguments, loads the configuration and runs the agent.

use std::io::Read;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::Pin;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use grapevine_macros::compile_once;
use grapevine_pipeline::clock::SystemClock;

use crate::check;
use crate::config::Config;
use crate::exec::Exec;
use crate::files::disk::SystemDisk;
use crate::flags::{self, Flags};
use crate::run::reload::Reloads;
use crate::run::{self, Env};
use crate::send::push::Network;
use crate::{stderr, stdin};

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The command succeeded.
    Done,
    /// The command line or the configuration is invalid. The reason was written to standard error.
    Usage,
}

fn wrong<T>(message: impl std::fmt::Display) -> ControlFlow<End, T> {
    stderr::print_line(format_args!("grapevine agent: {message}"));
    Break(End::Usage)
}

/// Parses the arguments after `grapevine agent` and loads the configuration that they name.
///
/// # Errors
/// Lines to be checked cannot be read.
pub fn prepare(words: Vec<String>) -> Result<ControlFlow<End, (Config, Flags)>> {
    let is_check = words.first().is_some_and(|word| word == "check");
    let mut flags = match flags::read(words.into_iter().skip(usize::from(is_check))) {
        Ok(flags) => flags,
        Err(error) => return Ok(wrong(error)),
    };
    if flags.help {
        print!("{}", flags::HELP);
        return Ok(Break(End::Done));
    }
    if flags.version {
        println!("grapevine agent {}", env!("CARGO_PKG_VERSION"));
        return Ok(Break(End::Done));
    }
    if is_check {
        // The destination does not affect the result of a check.
        flags.client_url.get_or_insert_with(|| "http://127.0.0.1:3100/loki/api/v1/push".into());
    }
    let mut rest = flags.rest.clone().into_iter();
    let path = if is_check {
        rest.next().map(Into::into).or(flags.config_file.clone())
    } else {
        flags.config_file.clone()
    };
    let Some(path) = path else {
        return Ok(wrong("no configuration file given; use -config.file=FILE, or see -help"));
    };
    for name in flags.ignored() {
        stderr::print_line(format_args!("grapevine agent: the flag `-{name}` has no effect"));
    }
    let config = match Config::load(&path, &flags) {
        Ok(config) => config,
        Err(error) => return Ok(wrong(format!("`{}`: {error:#}", path.display()))),
    };
    if is_check {
        let mut lines = Vec::new();
        std::io::stdin()
            .take(check::INPUT_BYTES_MAX + 1)
            .read_to_end(&mut lines)
            .context("failed to read standard input")?;
        print!("{}", check::explain_file(&config, rest.next().as_deref(), lines, &SystemClock)?);
        return Ok(Break(End::Done));
    }
    if flags.check_syntax {
        let counted =
            |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        println!(
            "the configuration is valid: {}, {}",
            counted(config.jobs.len(), "job"),
            counted(config.clients.len(), "destination")
        );
        return Ok(Break(End::Done));
    }
    if let Some(extra) = rest.next() {
        return Ok(wrong(format!("unexpected argument `{extra}`; flags have the form -name=value")));
    }
    Ok(Continue((config, flags)))
}

/// Runs the agent until SIGTERM or SIGINT. SIGHUP reloads the configuration file that the flags name. It calls
/// `on_start` when all jobs run.
///
/// # Errors
/// It cannot start.
#[compile_once]
pub async fn run(config: Config, flags: &Flags, on_start: fn()) -> Result<()> {
    let env = system_env();
    if flags.stdin {
        return stdin::run(&config, env.clock, flags.dry_run).await;
    }
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
        .context("failed to install the SIGTERM handler")?;
    let end = async move {
        on_start();
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };

    let own_flags = flags.clone();
    let reloads = Reloads::new(move || {
        let path = own_flags.config_file.as_deref().context("the agent has no configuration file")?;
        Config::load(path, &own_flags).with_context(|| format!("`{}`", path.display()))
    });
    run::run_with_reloads(config, env, flags.dry_run, reloads.on_hangup()?, end).await
}

/// Runs the agent until `end` completes, which is first polled when all jobs run.
///
/// # Errors
/// As [`run()`].
#[compile_once]
pub async fn run_until(config: Config, end: Pin<Box<dyn Future<Output = ()> + Send>>) -> Result<()> {
    let reloads = Reloads::new(|| bail!("this agent cannot reload its configuration"));

    run::run_with_reloads(config, system_env(), false, reloads, end).await
}

fn system_env() -> Env {
    Env {
        clock: Arc::new(SystemClock),
        disk: Arc::new(SystemDisk),
        stores: Arc::new(Network),
        exec: Exec::Threads,
    }
}
