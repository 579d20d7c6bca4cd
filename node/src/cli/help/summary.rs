//! The text of `grapevine --help` on a terminal, which fits on one screen.

use std::fmt::Write;

use clap::Command;

/// The commands that a user of one server needs, by task. Each description fits in a row of 80 columns.
const GROUPS: [(&str, &[(&str, &str)]); 4] = [
    (
        "Run a server",
        &[
            ("demo", "Try Grapevine on this host's logs and an example incident"),
            ("setup", "Set up this host as a server, with a certificate and a login"),
            ("serve", "Run a node"),
        ],
    ),
    (
        "Search logs",
        &[
            ("query", "Search the logs, or run a LogQL query"),
            ("tail", "Print matching lines as they arrive"),
            ("errors", "List the errors of each service, and show which are new"),
            ("changes", "Show what changed, compared with an earlier time range"),
        ],
    ),
    (
        "Send logs",
        &[
            ("host", "Invite, list or revoke the hosts that send logs"),
            ("agent", "Collect the logs of this host; start with `agent join`"),
            ("push", "Send lines from files or standard input"),
        ],
    ),
    (
        "Operate",
        &[
            ("alert", "List the firing alerts, or test notifications"),
            ("user", "Add, list or remove users"),
            ("doctor", "Diagnose problems, and suggest fixes"),
            ("backup", "Make, list or verify backups"),
            ("cluster", "Create or join a cluster, and show or change its nodes"),
        ],
    ),
];

const FURTHER_HELP: &str = "\
grapevine COMMAND --help   Show the options of a command
grapevine help --all       List all commands, manual pages and exit codes
grapevine help quickstart  Read the tutorial";

/// Replaces the program's help.
pub(crate) fn attach(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let heading = |title: &str| format!("{style}{title}:{style:#}\n");

    let mut template =
        format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}", heading("Commands"));
    for (title, commands) in GROUPS {
        template.extend(["\n  ", &heading(title)]);

        for (name, description) in commands {
            // Writing to a string cannot fail.
            let _ = writeln!(template, "  {name:<8} {description}");
        }
    }

    program.help_template(format!("{template}\n{}{{options}}\n\n{FURTHER_HELP}\n", heading("Options")))
}

#[cfg(test)]
mod tests {
    use super::GROUPS;
    use crate::cli::output::terminal::Destination;
    use crate::cli::program::parser::{definition, definition_for};

    #[test]
    fn the_help_fits_on_one_screen_and_names_only_existing_commands() {
        let help = definition_for(Destination::Terminal).render_long_help().to_string();
        assert!(help.lines().count() <= 40 && help.lines().all(|line| line.len() <= 80), "{help}");
        assert!(help.contains("--version") && help.contains("help --all"), "{help}");

        for (name, _) in GROUPS.iter().flat_map(|(_, commands)| *commands) {
            assert!(definition().find_subcommand(name).is_some(), "{name}");
            assert!(help.contains(&format!("\n  {name} ")), "{name}");
        }
    }
}
