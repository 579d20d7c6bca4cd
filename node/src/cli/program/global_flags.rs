//! Lets the connection and configuration options appear before or after any subcommand.
//!
//! Clap's own global flags would be accepted, and ignored, by commands that have no use for them.

use std::ffi::OsString;

use clap::{Args, Command};

use crate::cli::arguments::ClientArgs;
use crate::cli::server::config_sources::ConfigArgs;

/// Moves each global flag directly behind the innermost command that accepts it. Returns `None` if there is no such command,
/// or if a value is missing.
pub(crate) fn relocate(root: &Command, arguments: &[OsString]) -> Option<Vec<OsString>> {
    let global = ConfigArgs::augment_args(ClientArgs::augment_args(Command::new("global")));
    let (program, mut rest) = arguments.split_first()?;
    let mut levels: Vec<(&Command, Vec<OsString>)> = vec![(root, vec![program.clone()])];
    let mut flags: Vec<(String, &[OsString])> = Vec::new();
    while let Some(first) = rest.first() {
        let command = levels.last()?.0;
        let text = first.to_string_lossy();
        let name = text.strip_prefix("--").and_then(|flag| flag.split('=').next()).unwrap_or_default();
        let is_global = takes_value(&global, name);
        let has_value = (is_global || takes_value(command, name)) && !text.contains('=');
        let count = if text == "--" { rest.len() } else { 1 + usize::from(has_value) };
        let (words, remaining) = rest.split_at_checked(count)?;
        rest = remaining;
        if is_global {
            flags.push((name.to_owned(), words));
        } else if let Some(subcommand) = command.find_subcommand(first) {
            levels.push((subcommand, words.to_vec()));
        } else {
            levels.last_mut()?.1.extend_from_slice(words);
        }
    }
    for (name, flag) in flags.into_iter().rev() {
        let (_, words) = levels.iter_mut().rfind(|(command, _)| takes_value(command, &name))?;
        words.splice(1..1, flag.iter().cloned());
    }
    Some(levels.into_iter().flat_map(|(_, words)| words).collect())
}

fn takes_value(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|flag| flag.get_long() == Some(name) && flag.get_action().takes_values())
}
