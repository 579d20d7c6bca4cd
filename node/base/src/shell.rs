//! Quotes the arguments of the commands that messages suggest.

/// Quotes a word for a POSIX shell, if necessary.
pub fn quote(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "./_-+:@%".contains(c));

    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
