//! Joins the messages that differ only in names, such as those of users and hosts, into families.
//!
//! Two families differ in their punctuation, or in a word that is constant in both. The template of a family therefore matches no
//! message of another one, and its count is exact.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_logql::message::{ANY_WORD, PLACEHOLDER, REQUEST_PREFIX, is_word, tokens};

use super::vocabulary::is_meaningful;

/// A position with this many different words is a variable. Fewer are different messages.
const VARIANTS_MIN: usize = 4;
/// A position with this many is a variable even if the messages have little else in common.
const FREE_TEXT_VARIANTS_MIN: usize = 64;
/// The percentage of the words that all messages of a family share.
const SHARED_PERCENT_MIN: usize = 55;
/// The word after one of these names a part of a program or a schema, so another one is another error.
const PART_WORDS: &str =
    "column|table|relation|constraint|function|method|class|module|attribute|property|variable|directive";
/// The same holds after these if the word is in quotes.
const QUOTED_PART_WORDS: &str = "key|index|field|name|named|reading|result|KeyError";

struct Member<'a> {
    text: &'a str,
    /// The start and the end of each word. Slices would take up to eight times as much memory as the text.
    words: Box<[[u16; 2]]>,
}

impl<'a> Member<'a> {
    fn new(text: &'a str) -> Self {
        let offset = |offset: usize| u16::try_from(offset).expect("the size of a message is limited");
        let mut words: Vec<[u16; 2]> = Vec::new();
        let mut end: usize = 0;

        for token in tokens(text) {
            end += token.len();
            if is_word(token) {
                words.push([end - token.len(), end].map(offset));
            }
        }
        Member { text, words: words.as_slice().into() }
    }

    fn word(&self, position: usize) -> &'a str {
        let [start, end] = self.words[position].map(usize::from);
        &self.text[start..end]
    }

    /// Whether a word is an error code, the type of an exception, or the name of a column, a function or the like.
    fn is_distinctive(&self, position: usize) -> bool {
        let [start, end] = self.words[position].map(usize::from);
        let word: &str = self.word(position);
        let previous: &str = position.checked_sub(1).map_or("", |previous| self.word(previous));
        let follows = |words: &str| words.split('|').any(|word| word.eq_ignore_ascii_case(previous));

        word.contains(|c: char| c.is_ascii_digit())
            || word.ends_with("Error")
            || word.ends_with("Exception")
            || self.text[end..].starts_with("()")
            || follows(PART_WORDS)
            || self.text[..start].ends_with(['"', '\'', '`']) && follows(QUOTED_PART_WORDS)
    }

    /// The number of words, apart from placeholders, before the last colon that precedes a position.
    fn words_before_clause(&self, position: usize) -> usize {
        let colon: usize = self.text[..usize::from(self.words[position][0])].rfind(": ").unwrap_or(0);

        tokens(&self.text[..colon]).filter(|token| is_word(token) && *token != PLACEHOLDER).count()
    }
}

/// Whether a word is written like an SQL command or an error code.
fn is_keyword(word: &str) -> bool {
    word.len() >= 3 && word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

/// Divides the messages with the same punctuation at their least variable word, until the rest is one family. Templates of
/// earlier families may be among the messages.
pub(crate) fn group<'a>(messages: impl Iterator<Item = &'a str>) -> Vec<Vec<&'a str>> {
    let mut shapes: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for text in messages {
        let shape = tokens(text).map(|token| if is_word(token) { "w" } else { token });
        shapes.entry(shape.collect()).or_default().push(text);
    }

    let mut families = Vec::new();
    for texts in shapes.into_values() {
        let mut pending = vec![Vec::from_iter(texts.into_iter().map(Member::new))];

        while let Some(members) = pending.pop() {
            let Some(position) = dividing_position(&members) else {
                families.push(members.iter().map(|member| member.text).collect());
                continue;
            };

            let mut parts: BTreeMap<&str, Vec<Member<'_>>> = BTreeMap::new();
            for member in members {
                parts.entry(member.word(position)).or_default().push(member);
            }
            pending.extend(parts.into_values());
        }
    }
    families
}

fn dividing_position(members: &[Member<'_>]) -> Option<usize> {
    let [first, _, ..] = members else { return None };
    let mut shared = 0;
    let mut varying = Vec::new();
    let is_request: bool = first.text.starts_with(REQUEST_PREFIX);

    for position in 0..first.words.len() {
        let variants = BTreeSet::from_iter(members.iter().map(|member| member.word(position)));

        if variants.contains(ANY_WORD) {
            continue;
        } else if variants.len() == 1 {
            shared += usize::from(first.word(position) != PLACEHOLDER);
        } else if !is_request && variants.iter().filter(|word| is_keyword(word)).count() * 3 >= variants.len()
            || variants.iter().filter(|word| is_meaningful(word)).count() * 3 >= variants.len()
            || variants.len() < FREE_TEXT_VARIANTS_MIN
                && members.iter().any(|member| member.is_distinctive(position))
        {
            return Some(position);
        } else {
            varying.push((variants.len(), position));
        }
    }

    let &(variants, position) = varying.iter().min()?;

    // The phrase before a cause does not make different causes similar.
    let phrase: usize = if varying.len() > 1 { first.words_before_clause(varying[0].1) } else { 0 };
    let common: usize = shared.saturating_sub(phrase);
    let is_similar =
        variants >= VARIANTS_MIN && common * 100 >= (common + varying.len()) * SHARED_PERCENT_MIN;
    let is_free_text = shared > 0 && variants >= FREE_TEXT_VARIANTS_MIN && variants * 2 > members.len();
    let is_method = is_request && first.words.len() == 3 && shared == 2 && position == 2;

    (!is_similar && !is_free_text && !is_method).then_some(position)
}

/// The template that matches some members of one family.
pub(crate) fn template<'a>(mut members: impl Iterator<Item = &'a str>) -> String {
    let mut common = Vec::from_iter(tokens(members.next().unwrap_or_default()));

    for member in members {
        for (own, other) in common.iter_mut().zip(tokens(member)) {
            if *own != other {
                *own = ANY_WORD;
            }
        }
    }
    common.concat()
}
