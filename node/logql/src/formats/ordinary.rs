//! Recognizes ordinary JSON, in which no format can find anything, with one search for a few keys.
//!
//! Most JSON logs are of this kind, and reading their members would take longer than extracting their columns.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, MatchKind};
use regex_syntax::hir::literal::Extractor;

use super::document::MESSAGE_FIELDS;
use super::pattern::Pattern;
use super::set::{BY_VALUES, Formats};
use super::transport::{PROGRAM_FIELDS, is_first_word, prefix_length, trim_start};
use crate::stage::entry::pairs::starts_with_pair;
use crate::stage::json_scan::string_end;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// A built-in message requires it.
    Value,
    Message,
    Program,
}

/// For each key, a text that occurs in all of its spellings or in its value.
static KEYS: LazyLock<(AhoCorasick, Vec<Key>)> = LazyLock::new(|| {
    let formats = Formats::default();
    let last_word = |name: &str| format!("{}\"", name.rsplit(['_', '.', '@']).next().unwrap_or(name));
    let mut keys: BTreeSet<(Key, String)> = BTreeSet::new();

    for (_, id) in BY_VALUES.iter() {
        let required = formats.message(*id).values.iter().filter(|value| value.is_required);
        let words = required.flat_map(|value| {
            value
                .name
                .split('_')
                .map(str::to_owned)
                .chain([last_word(&value.name), first_word(&value.pattern)])
        });

        keys.extend(words.max_by_key(String::len).map(|word| (Key::Value, word)));
    }
    keys.extend(MESSAGE_FIELDS.map(|name| (Key::Message, last_word(name))));
    keys.extend(PROGRAM_FIELDS.map(|name| (Key::Program, format!("{name}\""))));

    let (keys, texts): (Vec<Key>, Vec<String>) = keys.into_iter().unzip();
    let searcher = AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(texts);
    (searcher.expect("a few short texts are within its limits"), keys)
});

/// The word with which every match of a pattern starts. It may be empty.
fn first_word(pattern: &Pattern) -> String {
    let prefixes = Extractor::new().extract(&pattern.hir);
    let common = prefixes.longest_common_prefix().unwrap_or_default();

    common
        .iter()
        .map(|byte| char::from(*byte))
        .take_while(|c| c.is_ascii_alphanumeric() || "_-".contains(*c))
        .collect()
}

/// Returns true only if unwrapping a document would find neither a format nor inner pairs.
pub(super) fn is_ordinary(document: &[u8], formats: &Formats) -> bool {
    let (searcher, keys) = &*KEYS;
    if formats.conditional_before(None).next().is_some() || formats.find_custom(document).is_some() {
        return false;
    }

    searcher.find_iter(document).all(|found| {
        let (before, after) = document.split_at(found.end());
        let value = after
            .trim_ascii_start()
            .strip_prefix(b":")
            .and_then(|rest| rest.trim_ascii_start().strip_prefix(b"\""));

        match (keys[found.pattern()], value.map(|rest| (rest, string_end(rest, 0)))) {
            (Key::Value, _) | (_, Some((_, None | Some((_, true))))) => false,
            (_, None) => true,
            (Key::Program, Some((rest, Some((end, _))))) => !is_first_word(&rest[..end]),
            (Key::Message, Some((rest, Some((end, _))))) => {
                !before.ends_with(b"\"log\"") && is_sentence(&rest[..end], formats)
            }
        }
    })
}

fn is_sentence(untrimmed: &[u8], formats: &Formats) -> bool {
    let untrimmed = untrimmed.trim_ascii_end();
    let message = &untrimmed[trim_start(untrimmed, 0..untrimmed.len())];

    Formats::find_built_in(message).is_none()
        && formats.find_custom(message).is_none()
        && (message.len() == untrimmed.len() || formats.find_custom(untrimmed).is_none())
        && formats.find_tag_for_custom(message).is_none()
        && prefix_length(message).is_none()
        && !starts_with_pair(message)
        && !message.contains(&b'#')
}
