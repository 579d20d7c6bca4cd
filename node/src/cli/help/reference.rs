//! Generates the CLI reference, `manual/cli.md`, from the clap definitions, and checks that the page is current.

use clap::{Arg, Args, Command};

use crate::cli::arguments::ClientArgs;
use crate::cli::exit;
use crate::cli::program::parser::definition;
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::time::TimeArgs;

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from node/src/cli by `UPDATE_REFERENCE=1 cargo test -p grapevine --lib reference`. Do not edit. -->
This page lists the commands of `grapevine` and their options. `grapevine COMMAND --help` prints the same
information, and `grapevine help TOPIC` prints a page of this manual.
";

/// Options that many commands accept. They are described once, and the commands link to them.
struct SharedOptions {
    title: &'static str,
    options: Command,
}

impl SharedOptions {
    fn of<T: Args>(title: &'static str) -> Self {
        let mut options = T::augment_args(Command::new("shared"));
        options.build();
        SharedOptions { title, options }
    }

    fn contains(&self, argument: &Arg) -> bool {
        arguments(&self.options).any(|own| is_same(own, argument))
    }

    fn is_accepted_by(&self, command: &Command) -> bool {
        arguments(&self.options).all(|own| arguments(command).any(|other| is_same(own, other)))
    }
}

fn is_same(one: &Arg, other: &Arg) -> bool {
    one.get_id() == other.get_id() && description(one) == description(other)
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id().as_str() != "help")
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// Restores the final period, which clap removes.
fn sentence(text: Option<impl ToString>) -> String {
    text.map(|text| format!("{}.", text.to_string().trim().trim_end_matches('.'))).unwrap_or_default()
}

fn link(title: &str) -> String {
    format!("[{title}](#{})", title.to_lowercase().replace(' ', "-"))
}

fn row(name: &str, description: &str) -> String {
    let cell = |text: &str| text.split_whitespace().collect::<Vec<&str>>().join(" ").replace('|', "\\|");
    format!("| {} | {} |\n", cell(name), cell(description))
}

/// Returns an empty string if there are no rows.
fn table(heading: &str, rows: impl Iterator<Item = String>) -> String {
    let rows: String = rows.collect();
    if rows.is_empty() { rows } else { format!("\n| {heading} | Description |\n| --- | --- |\n{rows}") }
}

fn description(argument: &Arg) -> String {
    let mut parts = vec![sentence(argument.get_long_help().or(argument.get_help()))];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let names: Vec<String> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
        if values.iter().any(|value| value.get_help().is_some()) {
            for (name, value) in names.iter().zip(&values) {
                parts.push(format!("{name}: {}", sentence(value.get_help())));
            }
        } else if !names.is_empty() {
            parts.push(format!("One of {}.", names.join(", ")));
        }
        for default in argument.get_default_values().iter().filter(|default| !default.is_empty()) {
            parts.push(format!("Default: `{}`.", default.to_string_lossy()));
        }
    }
    if let Some(variable) = argument.get_env() {
        parts.push(format!("Environment variable: `{}`.", variable.to_string_lossy()));
    }
    parts.join(" ")
}

fn argument_row(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let aliases = argument.get_visible_aliases().unwrap_or_default();
    let aliases = aliases.iter().flat_map(|alias| ["`--", alias, "`, "]).collect::<String>();

    row(&format!("{short}{aliases}`{argument}`"), &description(argument))
}

fn command_table(parent: &str, command: &Command) -> String {
    let command_row = |command: &Command| {
        row(&link(&format!("{parent} {}", command.get_name())), &sentence(command.get_about()))
    };
    table("Command", subcommands(command).map(command_row))
}

/// The section of a command, followed by those of its subcommands.
fn section(parent: &str, command: &Command, shared: &[SharedOptions]) -> String {
    let name = format!("{parent} {}", command.get_name());
    let level = "#".repeat(name.split(' ').count());
    let about = sentence(command.get_long_about().or(command.get_about()));
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<String> =
        usage.trim_start_matches("Usage:").lines().map(|line| format!("`{}`", line.trim())).collect();
    let mut text = format!("\n{level} {name}\n\n{about}\n\nUsage: {}\n", usage.join(" or "));

    let accepted: Vec<&SharedOptions> = shared.iter().filter(|group| group.is_accepted_by(command)).collect();
    let own = arguments(command).filter(|argument| !accepted.iter().any(|group| group.contains(argument)));
    text += &table("Argument", own.map(argument_row));
    if !accepted.is_empty() {
        let links: Vec<String> = accepted.iter().map(|group| link(group.title)).collect();
        text += &format!("\nShared options: {}.\n", links.join(", "));
    }
    text += &command_table(&name, command);
    text.extend(subcommands(command).map(|subcommand| section(&name, subcommand, shared)));
    text
}

fn markdown() -> String {
    let mut root = definition();
    root.build();
    let shared = [
        SharedOptions::of::<ClientArgs>("Connection options"),
        SharedOptions::of::<TimeArgs>("Time range options"),
        SharedOptions::of::<ConfigArgs>("Configuration options"),
    ];
    let mut text = INTRODUCTION.to_owned() + &command_table("grapevine", &root);
    text += "\n## Exit codes\n";
    let codes = exit::HELP.lines().filter_map(|line| line.trim().split_once("  "));
    text += &table("Code", codes.map(|(code, meaning)| row(code, meaning)));
    for group in &shared {
        text += &format!("\n## {}\n", group.title);
        text += &table("Option", arguments(&group.options).map(argument_row));
    }
    text.extend(subcommands(&root).map(|command| section("grapevine", command, &shared)));
    text
}

#[test]
fn the_cli_reference_is_current() {
    grapevine_test_support::assert_current("cli.md", &markdown());
}

#[test]
fn the_cli_reference_has_nested_commands_and_describes_shared_options_once() {
    let text = markdown();
    for part in [
        "\n### grapevine cluster join\n",
        "| `--tenancy <single\\|header>` |",
        "| `-o`, `--output <OUTPUT>` |",
        "Default: `backward`.",
        "Shared options: [Connection options](#connection-options), [Time range options]",
    ] {
        assert!(text.contains(part), "`{part}` is missing:\n{text}");
    }
    assert_eq!(text.matches("`GRAPEVINE_ADDR`").count(), 1, "{text}");
}
