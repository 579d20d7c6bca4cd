//! `grapevine help TOPIC`: a page of the manual.

use std::io::{Write, stdout};

use clap::Command;

use super::exit::{self, Exit};
use super::extension::definition;
use crate::manual::text;

/// The number of topics in one row of the list. More would exceed the width of the help.
const TOPICS_PER_ROW: usize = 7;

/// The text below the list of commands.
pub(super) fn after_help() -> String {
    let contents = text("contents").expect("the table of contents is embedded");
    format!(
        "Read the manual with `grapevine help TOPIC`. Topics:\n  Overview    contents\n{}\n{}",
        topic_list(&contents),
        exit::HELP
    )
}

/// Lists the topics that each part of the table of contents links to.
fn topic_list(contents: &str) -> String {
    let mut rows: Vec<String> = Vec::new();
    for part in contents.split("\n## ").skip(1) {
        let mut lines = part.lines();
        let mut title = lines.next().unwrap_or_default();
        let topics: Vec<&str> = lines
            .filter_map(|line| line.split_once("](")?.1.split_once(".md)"))
            .map(|(name, _)| if name == "page" { "page (or ui)" } else { name })
            .collect();
        for row in topics.chunks(TOPICS_PER_ROW) {
            rows.push(format!("  {title:<11} {}\n", row.join(" ")));
            title = "";
        }
    }
    rows.concat()
}

/// Handles `grapevine help TOPIC`: prints the help of the command with that name, if any, and then the manual
/// page. Returns `None` for any other arguments.
pub fn page(arguments: &[String]) -> Option<Exit> {
    let [_, help, topic] = arguments else { return None };
    let page = text(topic).filter(|_| help == "help")?;
    let mut command = definition();
    command.build();
    let own = command.find_subcommand_mut(topic).map(Command::render_long_help);
    let own = own.map(|help| format!("{help}\n")).unwrap_or_default();
    // A reader that closes the pipe early, such as `head`, is not an error.
    let _ = stdout().write_all(format!("{own}{page}").as_bytes());
    Some(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::{page, topic_list};

    #[test]
    fn topics_are_listed_by_part_and_long_parts_continue_in_the_next_row() {
        let long_part = "- [A](a.md): Text\n".repeat(8);
        let contents = format!("# Manual\n\n## Start\n\n{long_part}\n## Use logs\n\n- [UI](page.md): Text\n");
        let rows = ["  Start       a a a a a a a\n", "              a\n", "  Use logs    page (or ui)\n"];
        assert_eq!(topic_list(&contents), rows.concat());
    }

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
