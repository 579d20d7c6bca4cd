//! Tells users of grep, journalctl and other log tools what to type instead of their usual commands and flags.

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::cli::querying::search::SEARCH_COMMANDS;

const COUNTING: &str =
    r#"count with LogQL: query --instant 'sum by (host) (count_over_time({host=~".+"} |= "WORD" [1h]))'"#;

/// Flags that a search does not have.
const FLAGS: [(&[&str], &str); 13] = [
    (&["-u", "--unit"], "to select a unit, write the term unit:NAME"),
    (&["-t", "--identifier", "--service"], "to select a service, write the term service:NAME"),
    (&["-p", "--priority", "--level"], "to select levels, write a term such as 'level>=error'"),
    (&["-k", "--dmesg"], "to select the kernel's lines, write the term unit:kernel"),
    (&["-f", "--follow"], "'grapevine tail' follows new lines"),
    (
        &["-r", "--reverse"],
        "'query' searches all hosts and prints the newest lines first, unless you add --forward",
    ),
    (&["-i", "--ignore-case"], "a search always ignores case"),
    (&["-v", "--invert-match"], "to exclude a word, write -WORD; to exclude a service, write -service:NAME"),
    (&["-E", "-P", "-e", "--regexp"], r#"write 'a OR b', or use LogQL: '{host=~".+"} |~ "PATTERN"'"#),
    (&["-g", "-F", "--grep"], r#"write the words without a flag, and a phrase as '"two words"'"#),
    (&["-c", "--count"], COUNTING),
    (&["--lines", "--max-count"], "use --limit or -n"),
    (&["--format"], "use --output or -o"),
];

/// What other tools call the command `query`.
const QUERY_NAMES: [&str; 6] = ["search", "grep", "logs", "log", "find", "show"];
/// The flags whose value can be a date and a time.
const TIME_FLAGS: [&str; 4] = ["--since", "--until", "--from", "--to"];

/// Replaces the tips of an error where clap's would mislead. After its `--`, the flag `-v` would exclude the letter v.
pub(super) fn with_advice(mut error: Error, arguments: &[String]) -> Error {
    let Some(advice) = advice(&error, arguments) else { return error };

    for kind in [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand] {
        error.remove(kind);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    error
}

fn advice(error: &Error, arguments: &[String]) -> Option<&'static str> {
    let command: &str = arguments.get(1)?;

    match error.kind() {
        ErrorKind::InvalidSubcommand if QUERY_NAMES.contains(&command) => {
            Some("'grapevine query' searches logs")
        }
        ErrorKind::InvalidSubcommand if command == "import" => {
            Some("to import a log file, run 'grapevine push --own-times FILE'")
        }
        ErrorKind::UnknownArgument if SEARCH_COMMANDS.contains(&command) => {
            let flag: String = error.get(ContextKind::InvalidArg)?.to_string();
            let known = FLAGS.iter().find(|(names, _)| names.contains(&flag.as_str()));

            known.map(|(_, advice)| *advice).or((flag.len() == 2)
                .then_some("'grapevine help querying' translates the flags of journalctl and grep"))
        }
        _ => None,
    }
}

/// A warning about `--since 2026-01-31 12:00`, whose time becomes a search term.
pub(super) fn split_time(arguments: &[String]) -> Option<String> {
    let is_search: bool = arguments.iter().any(|argument| SEARCH_COMMANDS.contains(&argument.as_str()));

    arguments.windows(3).filter(|_| is_search).find_map(|words| {
        let [flag, day, time] = words else { return None };
        let is_day: bool = day.parse::<jiff::civil::Date>().is_ok() && !day.contains(':')
            || ["today", "yesterday"].contains(&day.as_str());
        let is_time: bool = time.contains(':') && time.bytes().all(|byte| matches!(byte, b'0'..=b':' | b'.'));

        (TIME_FLAGS.contains(&flag.as_str()) && is_day && is_time).then(|| {
            format!(
                "warning: `{time}` is searched for as text; for a time of day, write {flag} '{day} {time}'"
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use crate::cli::program::parser;

    fn words(line: &str) -> Vec<String> {
        format!("grapevine {line}").split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn a_habit_from_another_tool_gets_its_translation_and_no_other_tip() {
        for (line, advice) in [
            ("query -u sshd", "unit:NAME"),
            ("query -healthz -i error", "ignores case"),
            ("query error -v ssh", "-service:NAME"),
            ("tail --unit=nginx", "unit:NAME"),
            ("query x --format csv", "--output"),
            ("query x --count", "count_over_time"),
            ("query -b", "help querying"),
            ("grep timeout", "grapevine query"),
            ("import syslog.1", "push --own-times"),
            ("query --sinse 1h", "--since"),
        ] {
            let error = parser::parse(&Vec::from_iter(words(line).iter().map(OsString::from))).unwrap_err();
            let text = super::with_advice(error, &words(line)).to_string();
            let tips = Vec::from_iter(text.lines().filter(|line| line.contains("tip:")));

            assert!(tips[0].contains(advice), "{line}: {text}");
            assert!(tips.len() == 1 || advice == "--since", "{line}: {text}");
        }
    }

    #[test]
    fn a_time_after_a_date_gets_a_warning() {
        let warning = super::split_time(&words("query --since 2027-01-04 19:29:12")).unwrap();

        assert!(warning.ends_with("--since '2027-01-04 19:29:12'"), "{warning}");
        for line in ["query --since 1h 19:29:12", "query --since 2027-01-04 host:a", "query 2027-01-04 19:29"]
        {
            assert_eq!(super::split_time(&words(line)), None, "{line}");
        }
    }
}
