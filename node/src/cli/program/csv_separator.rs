//! Adds `--separator` to every command that can print CSV.

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, value_parser};

use crate::cli::output::csv::Separator;

const FLAG: &str = "separator";
const OUTPUT_FLAG: &str = "output";
const CSV: &str = "csv";

/// Adds the flag to a command and its subcommands.
pub(super) fn attach(command: Command) -> Command {
    let command = command.mut_subcommands(attach);
    let offers_csv = |flag: &Arg| {
        flag.get_id() == OUTPUT_FLAG && flag.get_possible_values().iter().any(|value| value.get_name() == CSV)
    };
    if !command.get_arguments().any(offers_csv) {
        return command;
    }

    let flag = Arg::new(FLAG)
        .long(FLAG)
        .value_name("SEPARATOR")
        .value_parser(value_parser!(Separator))
        .help("Separator of the cells in CSV [default: comma]")
        .help_heading(None);
    command.arg(flag)
}

/// The value of the flag, if it is given.
pub(super) fn read(matches: &ArgMatches) -> Result<Option<Separator>, clap::Error> {
    let Ok(Some(separator)) = matches.try_get_one::<Separator>(FLAG) else {
        return matches.subcommand().map_or(Ok(None), |(_, matches)| read(matches));
    };

    match matches.get_raw(OUTPUT_FLAG).into_iter().flatten().any(|format| format == CSV) {
        true => Ok(Some(*separator)),
        false => Err(clap::Error::raw(ErrorKind::ArgumentConflict, "--separator needs --output csv\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::Separator;
    use crate::cli::program::parser::definition;

    #[test]
    fn commands_with_csv_take_a_separator() {
        let read =
            |line: &str| super::read(&definition().try_get_matches_from(line.split(' ')).unwrap()).ok();

        for command in ["query x", "labels", "ring", "backup list x", "silence list"] {
            assert_eq!(
                read(&format!("grapevine {command} -ocsv --separator ;")),
                Some(Some(Separator::Semicolon))
            );
            assert_eq!(read(&format!("grapevine {command} -ocsv")), Some(None));
            assert_eq!(read(&format!("grapevine {command} --separator tab")), None);
        }
    }
}
