//! Defines and parses the complete command line.

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches};

use super::command::{Cli, Command};
use super::{common_flags, global_flags};
use crate::cli::client::saved;
use crate::cli::help::{groups, summary};
use crate::cli::output::terminal::Destination;
use crate::cli::querying::search;

/// All commands and flags, for parsing, help, completions and the reference.
pub(crate) fn definition() -> clap::Command {
    definition_for(Destination::stdout())
}

/// The help is shortened only for a terminal, because scripts read the commands and flags from it.
pub(crate) fn definition_for(destination: Destination) -> clap::Command {
    let commands = common_flags::attach(Cli::command(), destination);

    match destination {
        Destination::Terminal => summary::attach(commands),
        Destination::Other => groups::attach(commands),
    }
}

/// Parses a command line. Arguments are rewritten only if they are invalid as given.
pub(super) fn parse(arguments: &[OsString]) -> Result<Command, clap::Error> {
    try_parse(arguments).or_else(|_| {
        let moved = global_flags::relocate(&definition(), arguments);
        let arguments = moved.as_deref().unwrap_or(arguments);
        try_parse(arguments).or_else(|error| try_parse(&search::with_negated_terms(arguments).ok_or(error)?))
    })
}

fn try_parse(arguments: &[OsString]) -> Result<Command, clap::Error> {
    let matches = saved::parse_with_defaults(definition, arguments)?;
    common_flags::check_separator(&matches)?;

    Command::from_arg_matches(&matches)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    fn parse(line: &str) -> Option<String> {
        let arguments: Vec<OsString> = format!("grapevine {line}").split(' ').map(OsString::from).collect();
        super::parse(&arguments).ok().map(|command| format!("{command:?}"))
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
    fn the_flags_of_journalctl_are_accepted() {
        for (line, same) in [
            ("query -n3 x -nginx", "query --limit 3 x -nginx"),
            ("query -nginx -n 3", "query -nginx --limit 3"),
            ("query x -n=3", "query x --limit 3"),
            ("query -nginx -n=3", "query -nginx --limit 3"),
            ("tail -n 3", "tail --limit 3"),
            ("patterns -n 3 --until today", "patterns --limit 3 --to today"),
            ("errors --since -2h --until -1h", "errors --since=-2h --to=-1h"),
        ] {
            assert_eq!(parse(line).expect(line), parse(same).expect(same));
        }
        assert!(parse("query -nginx").unwrap().contains(" -nginx"));
    }

    #[test]
    fn commands_with_csv_take_a_separator() {
        let lists = ["labels", "ring", "backup list x", "silence list", "host list", "alert history"];
        for command in lists.into_iter().chain(["query x", "changes", "errors"]) {
            assert!(parse(&format!("{command} -ocsv --separator ;")).expect(command).contains("Semicolon"));
            assert!(parse(&format!("{command} -ocsv")).expect(command).contains("separator: None"));
            assert_eq!(parse(&format!("{command} --separator tab")), None);
        }
    }

    #[test]
    fn tail_has_every_format_but_csv() {
        assert!(parse("tail -o summary").unwrap().contains("Some(Summary)"));
        assert_eq!(parse("tail -o csv"), None);
    }

    #[test]
    fn the_agent_takes_a_subcommand_or_the_flags_of_promtail() {
        assert!(parse("agent status").unwrap().contains("command: Some(Status("));
        for words in ["-help", "check status", "-config.file status"] {
            assert!(parse(&format!("agent {words}")).unwrap().contains("command: None"), "{words}");
        }
    }

    #[test]
    fn the_commands_for_nodes_work_under_cluster() {
        for line in ["status -ocsv", "ring", "leave --no-wait", "replace n2", "upgrade status --addr A"] {
            assert!(parse(&format!("cluster {line}")).is_some(), "{line}");
        }
    }
}
