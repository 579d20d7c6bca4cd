//! Matches the configured names. Case is ignored, and punctuation equals `_`, as in a search.

use regex::bytes::Regex;

/// How much of the text before a separator can be part of a name. The limit keeps the time linear.
const KEY_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Names {
    hint: Regex,
    bare_key: Regex,
    json_path: Regex,
    metadata: Regex,
}

impl Names {
    pub(super) fn new(names: &[String]) -> Result<Self, regex::Error> {
        let any = |pattern: &dyn Fn(&str) -> String| {
            Vec::from_iter(names.iter().map(|name| pattern(name))).join("|")
        };
        let bare = any(&|name| pattern(name, r"[-_./@\[]"));
        let quoted = any(&|name| pattern(name, "[^a-z0-9]"));
        let words = any(&|name| {
            regex::escape(name.split(is_punctuation).max_by_key(|word| word.len()).unwrap_or_default())
        });

        let start = r"(?:^-?|--|(?:^|(?-u:[^a-z0-9_-]))(?-i:-D)|\\[nrt]|#01[125]|(?-u:[^a-z0-9_-])-?)";
        let members = r"(?:\.[a-z0-9_.-]+)?\]?(?:\[[a-z0-9_-]*\])*";
        Ok(Names {
            hint: Regex::new(&format!(r"(?i){words}|\\[ux]|%[0-9a-f]{{2}}"))?,
            bare_key: Regex::new(&format!(r#"(?i){start}(?:{bare}){members}["']?$"#))?,
            json_path: Regex::new(&format!(r"(?i){start}(?:{quoted}){members}$"))?,
            metadata: Regex::new(&format!(r"(?i)(?:^|[.\[])_?(?:{quoted})(?:_[0-9]+)?(?:$|[.\[\]])"))?,
        })
    }

    /// Whether a text can contain a name, possibly an encoded one.
    pub(super) fn may_occur_in(&self, text: &[u8]) -> bool {
        self.hint.is_match(text)
    }

    /// Whether the text before a separator ends with a selected name.
    pub(super) fn selects_key(&self, before: &[u8]) -> bool {
        self.bare_key.is_match(tail(before))
    }

    /// Whether the keys of nested objects, joined with dots, end with a selected name.
    pub(super) fn selects_json_path(&self, path: &[u8]) -> bool {
        self.json_path.is_match(tail(path))
    }

    /// Whether a path leads to or through a selected field. A repeated name has a number as its suffix.
    pub(super) fn selects(&self, path: &str) -> bool {
        self.metadata.is_match(path.as_bytes())
    }
}

fn tail(text: &[u8]) -> &[u8] {
    &text[text.len().saturating_sub(KEY_BYTES_MAX)..]
}

fn is_punctuation(c: char) -> bool {
    c.is_ascii() && !c.is_ascii_alphanumeric()
}

fn pattern(name: &str, punctuation: &str) -> String {
    let one = |c: char| {
        let literal = regex::escape(&c.to_string());
        if is_punctuation(c) { format!("(?:{literal}|{punctuation})") } else { literal }
    };

    name.chars().map(one).collect()
}
