//! The names of the injected bugs, which prove that the simulator detects real ones.

/// One row for each name that is passed to `injected::is`, followed by what the bug does.
const BUGS: &str = include_str!("injected_bugs.txt");

/// Parses the value of the option `--canary`.
pub(crate) fn parse(text: &str) -> Result<&'static str, String> {
    let names: Vec<&str> = BUGS.lines().filter_map(|row| row.split_whitespace().next()).collect();
    let name = names.iter().copied().find(|name| *name == text);

    name.ok_or_else(|| format!("unknown bug `{text}`; valid names: {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_a_listed_bug_is_accepted() {
        assert_eq!(parse("answers-unsynced"), Ok("answers-unsynced"));
        assert!(parse("no-bug").unwrap_err().contains("`no-bug`; valid names: syncs-lie, "));
    }
}
