//! The entry point: parses the command line, runs the command and returns its exit code.
//!
//! It is in the library because a task is compiled in the crate that polls it. In the binary, the commands
//! would be compiled a second time.

mod command;
mod common_flags;
mod global_flags;
mod habits;
pub(super) mod parser;

use std::process::ExitCode;
use std::time::Duration;

use grapevine_base::runtime::budget::detect;
use rustix::fs::Mode;
use rustix::process::umask;

use self::command::Command;
use crate::cli::exit::{self, Exit};
use crate::cli::ingest::agent;
use crate::cli::output::terminal::Destination;
use crate::cli::privileges::links;
use crate::cli::{help, output, secret_arguments};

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
    let command = parser::parse(&words).unwrap_or_else(|error| habits::with_advice(error, &arguments).exit());
    if let Some(warning) = habits::split_time(&arguments) {
        eprintln!("{warning}");
    }

    // The allocator must know a node's budget before the first thread starts.
    let config = match &command {
        Command::Serve(args) => Some(args.load_config()),
        _ => None,
    };
    // Capabilities and mount namespaces belong to a thread, and only later threads inherit them.
    let prepared = match &command {
        Command::Agent(args) if args.command.is_none() => Some(Box::new(agent::prepare(args))),
        _ => None,
    };
    if command.is_maintenance() {
        links::isolate();
    }
    if command.writes_private_files() {
        umask(Mode::RWXG | Mode::RWXO);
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
    let exit = runtime.block_on(command.run(config, prepared)).unwrap_or_else(|error| {
        if output::reader_is_gone(&error) {
            return Exit::Done;
        }
        eprintln!("grapevine: {}", Destination::stderr().message(&format!("{error:#}")));
        exit::of(&error)
    });

    runtime.shutdown_timeout(THREADS_WAIT_MAX);
    exit.into()
}
