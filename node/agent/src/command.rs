//! The `grapevine agent` command: parses its arguments, loads the configuration and runs the agent.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use grapevine_macros::compile_once;

use crate::check;
use crate::clock::{Clock, SystemClock};
use crate::config::{self, Config};
use crate::exec::Exec;
use crate::expand::expand;
use crate::files::disk::SystemDisk;
use crate::flags::{self, Flags};
use crate::limits::CONFIG_BYTES_MAX;
use crate::run::{self, Env};
use crate::send::push::Network;
use crate::stdin;

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The command succeeded.
    Done,
    /// The command line or the configuration is invalid. The reason was written to standard error.
    Usage,
}

/// The action to take after the configuration is loaded.
#[derive(Debug)]
pub enum Command {
    /// The command has already finished.
    Ended(End),
    /// Run the agent.
    Run(Box<Config>, Box<Flags>),
}

fn wrong(message: impl std::fmt::Display) -> Command {
    eprintln!("grapevine agent: {message}");
    Command::Ended(End::Usage)
}

/// Parses the arguments after `grapevine agent` and loads the configuration that they name.
///
/// # Errors
/// Lines to be checked cannot be read.
pub fn read(words: Vec<String>) -> Result<Command> {
    let is_check = words.first().is_some_and(|word| word == "check");
    let mut flags = match flags::read(words.into_iter().skip(usize::from(is_check))) {
        Ok(flags) => flags,
        Err(error) => return Ok(wrong(error)),
    };
    if flags.help {
        print!("{}", flags::HELP);
        return Ok(Command::Ended(End::Done));
    }
    if flags.version {
        println!("grapevine agent {}", env!("CARGO_PKG_VERSION"));
        return Ok(Command::Ended(End::Done));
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
    let config = match load(&path, &flags) {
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
        return Ok(Command::Ended(End::Done));
    }
    if flags.check_syntax {
        let counted =
            |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        println!(
            "the configuration is valid: {}, {}",
            counted(config.jobs.len(), "job"),
            counted(config.clients.len(), "destination")
        );
        return Ok(Command::Ended(End::Done));
    }
    if let Some(extra) = rest.next() {
        return Ok(wrong(format!("unexpected argument `{extra}`; flags have the form -name=value")));
    }
    Ok(Command::Run(Box::new(config), Box::new(flags)))
}

/// Loads a configuration and prints its warnings to standard error.
///
/// # Errors
/// It cannot be read or used.
pub fn load(path: &Path, flags: &Flags) -> Result<Config> {
    let file = std::fs::File::open(path).context("failed to open the file")?;
    let mut text = read_text(file)?;
    if flags.expand_env {
        text = expand(&text, &|name| std::env::var(name).ok())?;
        check_size(text.len()).context("failed to expand environment variables")?;
    }
    let read = config::read(&text, flags);
    if read.is_err() && !flags.expand_env && text.contains("${") {
        eprintln!("grapevine agent: environment variables are only expanded with -config.expand-env=true");
    }
    let (config, remarks) = read?;
    for remark in remarks {
        eprintln!("{}: {remark}", path.display());
    }
    Ok(config)
}

/// Reads a whole text. One that exceeds the size limit is an error, since a part of it could look valid.
fn read_text(source: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    source.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut bytes).context("failed to read the file")?;
    check_size(bytes.len())?;
    String::from_utf8(bytes).context("the file is not valid UTF-8")
}

fn check_size(bytes: usize) -> Result<()> {
    ensure!(
        bytes as u64 <= CONFIG_BYTES_MAX,
        "the file is larger than the limit of {} MB",
        CONFIG_BYTES_MAX >> 20
    );
    Ok(())
}

/// Runs the agent until SIGTERM or SIGINT.
///
/// # Errors
/// It cannot start.
#[compile_once]
pub async fn run(config: Config, flags: &Flags) -> Result<()> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    if flags.stdin {
        return stdin::run(&config, clock, flags.dry_run).await;
    }
    let env = Env { clock, disk: Arc::new(SystemDisk), stores: Arc::new(Network), exec: Exec::Threads };
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
        .context("failed to install the SIGTERM handler")?;
    let end = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    run::run(config, env, flags.dry_run, end).await
}

#[cfg(test)]
mod tests {
    use std::io::{Read, repeat};

    use super::{CONFIG_BYTES_MAX, read_text};

    #[test]
    fn a_text_beyond_the_limit_is_rejected_and_not_truncated() {
        assert_eq!(read_text(repeat(b'#').take(CONFIG_BYTES_MAX)).unwrap().len() as u64, CONFIG_BYTES_MAX);
        let error = read_text(repeat(b'#').take(CONFIG_BYTES_MAX + 1)).map(drop).unwrap_err();
        assert_eq!(error.to_string(), "the file is larger than the limit of 16 MB");
    }
}
