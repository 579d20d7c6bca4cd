//! The complete command line, and the home of new commands and flags.
//!
//! [`Cli`], [`Command`] and the argument structs with only public fields are released and cannot grow. A new command is a
//! variant of [`AddedCommand`]. A new flag is a private field of the command's arguments if those already have one. Otherwise,
//! attach it in [`definition`] with `mut_subcommand`, and read it in [`try_parse`].

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches, Subcommand};

use super::{common_flags, csv_separator, global_flags};
use crate::cli::alerting::silence;
use crate::cli::client::saved;
use crate::cli::exit::Exit;
use crate::cli::help::{groups, summary};
use crate::cli::ingest::join;
use crate::cli::membership::host;
use crate::cli::output::terminal::Destination;
use crate::cli::querying::{changes, delete, errors, formats, patterns, search};
use crate::cli::server::{data_dir, setup};
use crate::cli::storage::store;
use crate::cli::{Cli, Command};

// A doc comment here would replace the description of the program in the help.
#[derive(Debug, Subcommand)]
pub(crate) enum AddedCommand {
    #[command(skip)]
    OfAgent(join::AgentCommand),
    /// Show the messages, sources and values that changed in a time range, compared with an earlier one.
    Changes(changes::ChangesArgs),
    /// Let a server start with a new or empty data directory.
    DataDir(data_dir::command::DataDirArgs),
    /// Delete the lines that match a search, after showing them; or list or cancel delete requests.
    Delete(delete::DeleteArgs),
    /// List the error messages of each service, and show which of them are new.
    Errors(errors::ErrorsArgs),
    /// List, add, delete or test the log formats that give lines their fields.
    Formats(formats::FormatsArgs),
    /// Invite, list, revoke or retire the hosts that send logs.
    Host(host::HostArgs),
    /// Group similar log lines into patterns, and count them.
    Patterns(patterns::PatternsArgs),
    /// Set up this host as a server: create a certificate and a login, and accept connections from other hosts.
    Setup(setup::SetupArgs),
    /// Add, list or expire the silences that mute alert notifications.
    Silence(silence::SilenceArgs),
    /// Take over the chunk store and the cold store after a restore or a reinstallation.
    Store(store::StoreArgs),
}

impl AddedCommand {
    pub(crate) async fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::OfAgent(command) => command.run().await,
            Self::Changes(args) => changes::run(args).await,
            Self::DataDir(args) => data_dir::command::run(&args),
            Self::Delete(args) => Box::pin(delete::run(args)).await,
            Self::Errors(args) => errors::run(args).await,
            Self::Formats(args) => formats::run(args).await,
            Self::Host(args) => Box::pin(host::run(args)).await,
            Self::Patterns(args) => patterns::run(args).await,
            Self::Setup(args) => Box::pin(setup::run(args)).await,
            Self::Silence(args) => silence::run(args).await,
            Self::Store(args) => store::run(args).await,
        }
    }
}

/// A parsed command line.
#[derive(Debug)]
pub(crate) enum Invocation {
    Released(Box<Command>),
    Added(Box<AddedCommand>),
}

impl Invocation {
    /// Whether the command works on a node's files and then exits.
    pub(crate) fn is_maintenance(&self) -> bool {
        match self {
            Self::Released(command) => matches!(
                **command,
                Command::Backup(_)
                    | Command::Cluster(_)
                    | Command::Fsck(_)
                    | Command::Index(_)
                    | Command::Replace(_)
                    | Command::Restore(_)
                    | Command::Site(_)
                    | Command::User(_)
            ),
            Self::Added(command) => matches!(**command, AddedCommand::DataDir(_) | AddedCommand::Setup(_)),
        }
    }
}

/// All commands and flags, for parsing, help, completions and the reference.
pub(crate) fn definition() -> clap::Command {
    definition_for(Destination::stdout())
}

/// The help is shortened only for a terminal, because scripts read the commands and flags from it.
pub(crate) fn definition_for(destination: Destination) -> clap::Command {
    let commands = join::attach(AddedCommand::augment_subcommands(Cli::command()));
    let commands = common_flags::attach(csv_separator::attach(commands), destination);

    match destination {
        Destination::Terminal => summary::attach(commands),
        Destination::Other => groups::attach(commands),
    }
}

/// Parses a command line. Arguments are rewritten only if they are invalid as given.
pub(crate) fn parse(arguments: &[OsString]) -> Result<Invocation, clap::Error> {
    // A search could exclude the field `n` before there was a flag of that name.
    let excludes_field =
        arguments.iter().any(|argument| argument.to_str().is_some_and(|text| text.starts_with("-n=")));
    if let Some(Ok(invocation)) =
        search::with_negated_terms(arguments).filter(|_| excludes_field).map(|all| try_parse(&all))
    {
        return Ok(invocation);
    }

    try_parse(arguments).or_else(|_| {
        let moved = global_flags::relocate(&definition(), arguments);
        let arguments = moved.as_deref().unwrap_or(arguments);
        try_parse(arguments).or_else(|error| try_parse(&search::with_negated_terms(arguments).ok_or(error)?))
    })
}

fn try_parse(arguments: &[OsString]) -> Result<Invocation, clap::Error> {
    let matches = saved::parse_with_defaults(definition, arguments)?;
    if let Some(separator) = csv_separator::read(&matches)? {
        separator.select();
    }

    Ok(if let Some(command) = join::read(&matches)? {
        Invocation::Added(Box::new(AddedCommand::OfAgent(command)))
    } else if matches.subcommand_name().is_some_and(AddedCommand::has_subcommand) {
        Invocation::Added(Box::new(AddedCommand::from_arg_matches(&matches)?))
    } else {
        Invocation::Released(Box::new(Command::from_arg_matches(&matches)?))
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    fn parse(line: &str) -> Option<String> {
        let arguments: Vec<OsString> = format!("grapevine {line}").split(' ').map(OsString::from).collect();
        super::parse(&arguments).ok().map(|invocation| format!("{invocation:?}"))
    }

    #[test]
    fn global_flags_work_before_and_after_a_subcommand() {
        for (line, same) in [
            ("--addr A workers run merge", "workers --addr A run merge"),
            ("workers run merge --addr=A", "workers --addr A run merge"),
            ("--org-id list alert --addr A test", "alert test --addr A --org-id list"),
            ("silence list --addr A", "silence --addr A list"),
            ("--addr A query -healthz x", "query -healthz x --addr A"),
            ("--addr A query -- --org-id x", "query --addr A -- --org-id x"),
            ("--set a=1 serve --set a=2", "serve --set a=1 --set a=2"),
        ] {
            assert_eq!(parse(line).expect(line), parse(same).expect(same));
        }
        for line in ["--addr A man", "workers list --addr", "--addr A query x --addr B"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }

    #[test]
    fn a_letter_with_a_number_is_a_flag_or_an_error() {
        for flags in ["-q -C3", "-qC3", "-qC 3", "-q -C=3", "-q -C1 -C3"] {
            let parsed = parse(&format!("query {flags} x -Cache")).expect(flags);
            assert_eq!(Some(parsed), parse("query --quiet --context 3 x -Cache"));
        }
        assert_eq!((parse("query -m3 x"), parse("tail -C3 x")), (None, None));
    }

    #[test]
    fn a_search_can_still_exclude_the_field_n() {
        assert!(parse("query x -n=3").unwrap().contains(" -n=3"));
    }

    #[test]
    fn the_flags_of_journalctl_are_accepted() {
        for (line, same) in [
            ("query -n3 x -nginx", "query --limit 3 x -nginx"),
            ("query -nginx -n 3", "query -nginx --limit 3"),
            ("tail -n 3", "tail --limit 3"),
            ("patterns -n 3 --until today", "patterns --limit 3 --to today"),
            ("errors --since -2h --until -1h", "errors --since=-2h --to=-1h"),
        ] {
            assert_eq!(parse(line).expect(line), parse(same).expect(same));
        }
        assert!(parse("query -nginx").unwrap().contains(" -nginx"));
    }

    #[test]
    fn the_commands_for_nodes_work_under_cluster() {
        for line in ["status -ocsv", "ring", "leave --no-wait", "replace n2", "upgrade status --addr A"] {
            assert!(parse(&format!("cluster {line}")).is_some(), "{line}");
        }
    }
}
