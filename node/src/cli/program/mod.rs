//! The entry point: parses the command line, runs the command and returns its exit code.
//!
//! It is in the library because a task is compiled in the crate that polls it. In the binary, the commands
//! would be compiled a second time.

mod common_flags;
mod csv_separator;
mod global_flags;
mod habits;
pub(super) mod parser;

use std::process::ExitCode;
use std::time::Duration;

use grapevine_base::config::Config;
use grapevine_base::runtime::budget::detect;

use self::parser::Invocation;
use crate::cli::access::{hash, user};
use crate::cli::alerting::{alert, rules};
use crate::cli::exit::{self, Exit};
use crate::cli::ingest::{agent, import, pipeline, push};
use crate::cli::membership::{cluster, leave, replace, ring, site, upgrade};
use crate::cli::output::terminal::Destination;
use crate::cli::privileges::links;
use crate::cli::querying::{labels, query, tail};
use crate::cli::server::{config, demo, serve};
use crate::cli::status::{capacity, clock, doctor, workers};
use crate::cli::storage::{backup, damage, fsck, index, pack, restore};
use crate::cli::{Command, generate, help, output, secret_arguments};

/// The maximum number of blocking threads. The blocking pools use far fewer.
const BLOCKING_THREADS_MAX: usize = 64;
/// How long the exit waits for blocking work. A thread that uses a hung share may never return.
const THREADS_WAIT_MAX: Duration = Duration::from_secs(10);

/// Runs the `grapevine` binary. It must be called before any thread is started.
pub fn main() -> ExitCode {
    let arguments: Vec<String> =
        std::env::args_os().map(|text| text.to_string_lossy().into_owned()).collect();
    if let Some(exit) = help::page(&arguments) {
        return exit.into();
    }
    let words = Vec::from_iter(std::env::args_os());
    // SAFETY: No thread has been started.
    unsafe { secret_arguments::hide(&words) };
    let invocation =
        parser::parse(&words).unwrap_or_else(|error| habits::with_advice(error, &arguments).exit());
    if let Some(warning) = habits::split_time(&arguments) {
        eprintln!("{warning}");
    }

    // The allocator must know a node's budget before the first thread starts.
    let config = if let Invocation::Released(command) = &invocation
        && let Command::Serve(args) = &**command
    {
        Some(args.load_config())
    } else {
        None
    };
    // Capabilities and mount namespaces belong to a thread, and only later threads inherit them.
    let prepared = if let Invocation::Released(command) = &invocation
        && let Command::Agent(args) = &**command
    {
        Some(Box::new(agent::prepare(args)))
    } else {
        None
    };
    if invocation.is_maintenance() {
        links::isolate();
    }

    let budget = config.iter().flatten().map(|config| config.memory.budget.0).find(|bytes| *bytes > 0);
    let memory = detect::limit();
    grapevine_base::runtime::allocator::set_up(
        budget.map_or(memory, |bytes| bytes.min(memory as u64) as usize),
    );
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // Each stack takes 2 MB of `RLIMIT_DATA`.
    builder
        .enable_all()
        .max_blocking_threads((memory >> 23).clamp(BLOCKING_THREADS_MAX / 2, BLOCKING_THREADS_MAX));
    if std::thread::available_parallelism().is_ok_and(|cores| cores.get() > detect::cores_max()) {
        builder.worker_threads(detect::cores_max());
    }
    let runtime = builder.build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("grapevine: cannot start threads: {error}");
            return Exit::Failed.into();
        }
    };
    let exit = runtime.block_on(run(invocation, config, prepared)).unwrap_or_else(|error| {
        if output::reader_is_gone(&error) {
            return Exit::Done;
        }
        eprintln!("grapevine: {}", Destination::stderr().message(&format!("{error:#}")));
        exit::of(&error)
    });

    runtime.shutdown_timeout(THREADS_WAIT_MAX);
    exit.into()
}

/// Runs a command. `config` and `prepared` are the configurations of `serve` and `agent`, if they have been loaded.
async fn run(
    invocation: Invocation,
    config: Option<anyhow::Result<Config>>,
    prepared: Option<Box<anyhow::Result<agent::Prepared>>>,
) -> anyhow::Result<Exit> {
    let command = match invocation {
        Invocation::Released(command) => *command,
        Invocation::Added(command) => return command.run().await,
    };
    match command {
        Command::Demo(args) => demo::run(args).await,
        Command::Serve(args) => {
            let config = config.unwrap_or_else(|| args.load_config())?;
            Box::pin(serve::run_with(args, config)).await
        }
        Command::Cluster(args) => cluster::run(args).await,
        Command::Site(args) => Box::pin(site::run(args)).await,
        Command::Agent(args) => match prepared {
            Some(prepared) => Box::pin(agent::run_prepared((*prepared)?)).await,
            None => agent::run(args).await,
        },
        Command::Ring(args) => ring::run(args).await,
        Command::Doctor(args) => doctor::run(args).await,
        Command::Clock(args) => clock::run(args).await,
        Command::Capacity(args) => capacity::run(args).await,
        Command::Replace(args) => replace::run(args).await,
        Command::Backup(args) => backup::run(args).await,
        Command::Restore(args) => restore::run(args).await,
        Command::Upgrade(args) => upgrade::run(args).await,
        Command::Leave(args) => leave::run(args).await,
        Command::Query(args) => query::run(args).await,
        Command::Tail(args) => tail::run(args).await,
        Command::Push(args) => push::run(args).await,
        Command::Import(args) => Box::pin(import::run(args)).await,
        Command::Labels(args) => labels::labels(args).await,
        Command::Series(args) => labels::series(args).await,
        Command::Pack(args) => pack::run(args).await,
        Command::Index(args) => index::run(args).await,
        Command::Fsck(args) => fsck::run(args).await,
        Command::Damage(args) => damage::run(args).await,
        Command::Workers(args) => workers::run(args).await,
        Command::Alert(args) => alert::run(args).await,
        Command::Rules(args) => rules::run(args).await,
        Command::Pipeline(args) => pipeline::run(&args),
        Command::User(args) => user::run(&args),
        Command::Hash(args) => hash::run(&args),
        Command::Config(args) => config::run(&args),
        Command::Completions(args) => generate::completions(&args),
        Command::Man => generate::man(),
    }
}
