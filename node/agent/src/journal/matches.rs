//! The setting `matches`, with the meaning that `journalctl` gives its arguments.

/// The word that separates alternatives. In a list of matches it is a field name with an empty value.
pub(crate) const OR: &str = "+";

/// Whether an entry passes. `has` says whether the entry has a field with a value.
///
/// Matches of one field are alternatives, different fields must all match, and `+` separates whole alternatives.
pub(super) fn passes(matches: &[(String, String)], has: impl Fn(&str, &str) -> bool) -> bool {
    let holds = |group: &[(String, String)]| {
        let field_matches = |field: &str| group.iter().any(|(name, value)| name == field && has(name, value));
        group.iter().all(|(field, _)| field_matches(field))
    };
    let mut groups = matches.split(|(name, _)| name == OR).filter(|group| !group.is_empty()).peekable();
    groups.peek().is_none() || groups.any(holds)
}

#[cfg(test)]
mod tests {
    use super::passes;

    #[test]
    fn matches_mean_what_they_mean_to_journalctl() {
        let entry = [("UNIT", "a"), ("PRIORITY", "3")];
        for (matches, expected) in [
            ("", true),
            ("UNIT=a", true),
            ("UNIT=b", false),
            ("UNIT=b UNIT=a", true),
            ("UNIT=a PRIORITY=4", false),
            ("UNIT=b PRIORITY=3 UNIT=a PRIORITY=4", true),
            ("UNIT=b + PRIORITY=3", true),
            ("UNIT=b PRIORITY=3 + OTHER=1", false),
            ("UNIT=b +", false),
        ] {
            let pair = |text: &str| {
                text.split_once('=').map_or((text.into(), String::new()), |(a, b)| (a.into(), b.into()))
            };
            let list: Vec<(String, String)> = matches.split_whitespace().map(pair).collect();
            assert_eq!(passes(&list, |name, value| entry.contains(&(name, value))), expected, "{matches}");
        }
    }
}
