//! Treats the flags that several commands have alike: their short names, their place in the help, and their checks.

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, Command};

use crate::cli::arguments::ClientArgs;
use crate::cli::output::csv::Separator;
use crate::cli::output::terminal::Destination;

/// Changes the flags of a command and its subcommands.
pub(super) fn attach(command: Command, destination: Destination) -> Command {
    let command = command.mut_subcommands(|command| attach(command, destination));
    let has_json_format = command.get_arguments().any(|flag| {
        flag.get_id() == "output" && flag.get_possible_values().iter().any(|value| value.get_name() == "json")
    });

    let command = command.mut_args(|flag| match flag.get_id().as_str() {
        "limit" => flag.short('n'),
        _ if destination == Destination::Other => flag,
        "json" if has_json_format => omit_from_help(flag),
        "batch" | "direction" => omit_from_help(flag),
        _ => flag,
    });
    with_connection_last(command)
}

/// Unlike a hidden flag, it stays in the reference and the completions.
fn omit_from_help(flag: Arg) -> Arg {
    flag.hide_short_help(true).hide_long_help(true)
}

/// Clap prints a heading of ours after its own.
fn with_connection_last(command: Command) -> Command {
    if !command.get_arguments().any(|flag| flag.get_id() == "bearer_token_file") {
        return command;
    }

    let connection = ClientArgs::augment_args(Command::new("connection"));
    command.mut_args(|flag| match connection.get_arguments().any(|own| own.get_id() == flag.get_id()) {
        true => flag.help_heading("Connection options"),
        false => flag,
    })
}

/// Rejects `--separator` where it would be ignored. Clap cannot require a value of another flag.
pub(super) fn check_separator(matches: &ArgMatches) -> Result<(), clap::Error> {
    let Ok(Some(_)) = matches.try_get_one::<Separator>("separator") else {
        return matches.subcommand().map_or(Ok(()), |(_, matches)| check_separator(matches));
    };

    match matches.get_raw("output").into_iter().flatten().any(|format| format == "csv") {
        true => Ok(()),
        false => Err(clap::Error::raw(ErrorKind::ArgumentConflict, "--separator needs --output csv\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::Destination;
    use crate::cli::program::parser::definition_for;

    fn help(command: &str) -> String {
        let line = format!("grapevine {command} --help");
        definition_for(Destination::Terminal).try_get_matches_from(line.split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn the_connection_options_come_last() {
        let help = help("query");
        let (own, connection) = help.split_once("Connection options:").unwrap();

        assert!(own.contains("-n, --limit") && own.contains("--until") && !own.contains("--addr"), "{help}");
        assert!(connection.contains("--addr") && !connection.contains("--since"), "{help}");
    }

    #[test]
    fn the_help_omits_json_only_if_another_flag_gives_it() {
        assert!(!help("query").contains("--batch") && !help("query").contains("--direction"));
        assert!(!help("alert history").contains("  --json"));
        assert!(help("doctor").contains("  --json"));
    }
}
