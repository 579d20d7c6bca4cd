//! Reads the level of a message of PHP that a web server or a framework has logged as its own error.

use std::sync::LazyLock;

use memchr::memmem;
use regex::bytes::{Regex, RegexBuilder};

use super::Level;

/// A header, and the words with which nginx, Apache or CodeIgniter pass on a notice or a warning. No text of a visitor can
/// precede them.
const RELAYED: &str = r#"^(?:\[[^\]]*\] |[^\sA-Za-z"']+ )*(?:AH\d+: Got error '|FastCGI sent in stderr: ")?(?:(?:PHP message: )?PHP|Severity:) (?:Notice|Deprecated|Strict Standards|Warning)\b"#;
const NEXT_MESSAGE: &[u8] = b"PHP message: ";

/// The level of an error that has only notices and warnings of PHP.
pub(super) fn relayed_level(message: &[u8]) -> Option<Level> {
    static START: LazyLock<Regex> = LazyLock::new(|| {
        RegexBuilder::new(RELAYED).unicode(false).build().expect("the tests compile this constant")
    });

    let end: usize = START.find(message)?.end();
    let rest: &[u8] = &message[end..];
    let has = |text: &str| memmem::find(rest, text.as_bytes()).is_some();

    // One line has all the messages of a request. Those of the application itself have no level.
    let mut others = memmem::find_iter(rest, NEXT_MESSAGE).map(|at| &rest[at + NEXT_MESSAGE.len()..]);
    if ["Fatal error", "fatal error", "Parse error"].into_iter().any(has)
        || others.any(|other| !other.starts_with(b"PHP "))
    {
        return None;
    }

    Some(if message[..end].ends_with(b"Warning") || has("PHP Warning") { Level::WARN } else { Level::NOTICE })
}
