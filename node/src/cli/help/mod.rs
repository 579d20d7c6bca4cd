//! `grapevine help`: the lists of commands, and the pages of the manual.

pub(super) mod groups;
#[cfg(test)]
mod reference;
pub(super) mod summary;
pub(super) mod topics;

use std::io::{Write, stdout};

use clap::Command;

use crate::cli::exit::Exit;
use crate::cli::output::terminal::Destination;
use crate::cli::program::parser::{definition, definition_for};
use crate::manual::text;

/// Handles `grapevine help TOPIC`: prints the manual page, and then the help of the command with that name, if
/// any. `grapevine help --all` lists all commands. Returns `None` for any other arguments.
pub(crate) fn page(arguments: &[String]) -> Option<Exit> {
    let [_, help, topic] = arguments else { return None };
    if topic == "--all" && ["help", "--help", "-h"].contains(&help.as_str()) {
        let _ = definition_for(Destination::Other).print_help();
        return Some(Exit::Done);
    }

    let page = text(topic).filter(|_| help == "help")?;
    let mut command = definition();
    command.build();
    let own = command.find_subcommand_mut(topic).map(Command::render_long_help);
    let own = own.map(|help| format!("\n{help}")).unwrap_or_default();
    // A reader that closes the pipe early, such as `head`, is not an error.
    let _ = stdout().write_all(format!("{page}{own}").as_bytes());
    Some(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::page;

    #[test]
    fn all_other_help_is_claps() {
        for arguments in
            [&["grapevine", "help"][..], &["grapevine", "help", "serve"], &["grapevine", "query", "install"]]
        {
            let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
            assert!(page(&arguments).is_none(), "{arguments:?}");
        }
    }
}
