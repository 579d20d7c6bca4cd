//! Groups all commands by task for `grapevine help --all`, and for a `--help` that a script reads.
//! Clap has only one heading for all of them.

use clap::Command;

const GROUPS: [(&str, &[&str]); 10] = [
    ("Run a server", &["demo", "setup", "serve", "config"]),
    ("Search logs", &["query", "tail", "errors", "patterns", "changes", "labels", "formats"]),
    ("Send logs", &["agent", "host", "push", "import", "pipeline"]),
    ("Manage alerts", &["problems", "summary", "alert", "rules", "silence"]),
    ("Manage users", &["user"]),
    ("Check the nodes", &["doctor", "capacity", "workers"]),
    ("Manage clusters and sites", &["cluster", "ring", "upgrade", "leave", "replace", "site"]),
    ("Back up, repair and delete data", &["backup", "restore", "damage", "fsck", "pack", "delete"]),
    ("Advanced", &["clock", "data-dir", "hash", "index", "series", "store"]),
    // Clap appends `help` to the last group.
    ("Get help", &["completions", "man"]),
];

/// Makes the program's help list all commands.
pub(crate) fn attach(program: Command) -> Command {
    let names = GROUPS.iter().flat_map(|(_, names)| names.iter());
    let rows = names.filter_map(|name| {
        Some(Command::new(*name).about(program.find_subcommand(name)?.get_about()?.clone()))
    });
    // Clap aligns the descriptions, and wraps them to the terminal.
    let list = Command::new("")
        .subcommands(rows)
        .max_term_width(100)
        .help_template("{subcommands}")
        .render_help()
        .to_string();

    let style = *program.get_styles().get_header();
    let heading = |title: &str| format!("{style}{title}:{style:#}\n");

    // Scripts read the commands from one indented block, so even its blank lines are indented.
    let mut template =
        String::from("{about-with-newline}\n{usage-heading} {usage}\n\n") + &heading("Commands");
    for line in list.lines() {
        let group = GROUPS.iter().find(|(_, names)| line.starts_with(&format!("  {} ", names[0])));
        template.extend(group.map(|(title, _)| format!("  \n  {}", heading(title))));
        template.extend([line, "\n"]);
    }
    program.help_template(template + "\n" + &heading("Options") + "{options}{after-help}")
}

#[cfg(test)]
mod tests {
    use super::{GROUPS, attach};
    use crate::cli::program::parser::definition;

    #[test]
    fn each_command_is_listed_once_under_its_task() {
        let mut program = attach(definition());
        let help = program.render_help().to_string();

        for name in
            program.get_subcommands().filter(|command| !command.is_hide_set()).map(clap::Command::get_name)
        {
            assert_eq!(
                help.matches(&format!("\n  {name} ")).count(),
                1,
                "`{name}` must be in one group:\n{help}"
            );
        }

        let block = help.split("\n\n").find(|block| block.starts_with("Commands:\n")).unwrap();
        for (title, names) in GROUPS {
            assert!(block.contains(&format!("  \n  {title}:\n  {} ", names[0])), "{title}:\n{help}");
        }
        assert!(help.contains("--version") && help.contains("Exit codes"), "{help}");
    }
}
