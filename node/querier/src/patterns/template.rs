//! Formats a cluster of similar lines as a template that is readable and valid in the pattern filter `|>`.

use std::ops::Range;

use grapevine_logql::pattern::Pattern;

use super::miner::Cluster;

const WILDCARD: &str = "<_>";
/// A word with digits counts as constant once it has been the same in this many lines.
const CONSTANT_LINES: u64 = 8;
/// A longer run of variable words is a list, which gets one wildcard for all its items.
const RUN_WORDS_MAX: usize = 8;

/// Renders the template, with `<_>` for the parts that vary.
pub fn render(cluster: &Cluster) -> String {
    let variable = variable_words(cluster);
    let mut out = Vec::with_capacity(cluster.example.len());
    let mut at = 0;
    let mut word = 0;
    // The filter does not backtrack, so after text with repeated spaces, a wildcard between two spaces could be empty and fail.
    // This is how many more wildcards in a row are safe.
    let mut wildcards_left = usize::MAX;

    while word < variable.len() {
        let last = if variable[word] { end_of_run(cluster, &variable, word) } else { word };
        let range = cluster.words[word].range.start..cluster.words[last].range.end;
        let separator = &cluster.example[at..range.start];
        let is_in_row =
            variable[word] && ends_with_wildcard(&out) && separator.iter().all(|byte| *byte == b' ');

        if !is_in_row || wildcards_left > 0 {
            wildcards_left = if is_in_row { wildcards_left - 1 } else { usize::MAX };
            if word > 0 && cluster.padded.contains(&(word - 1)) {
                push_padded(&mut out, separator, variable[word]);
                wildcards_left = 0;
            } else {
                out.extend_from_slice(separator);
            }
        }

        let text = &cluster.example[range.clone()];
        match variable[word] {
            true => push_wildcard(&mut out),
            false => out.extend_from_slice(text),
        }
        if text.contains(&b' ') {
            wildcards_left = wildcards_left.min(1);
        }

        at = range.end;
        word = last + 1;
    }
    out.extend_from_slice(&cluster.example[at..]);
    widen(&String::from_utf8_lossy(&out), &String::from_utf8_lossy(&cluster.example))
}

/// Drops constant parts until the template matches its example. The filter takes the first occurrence of each part and does
/// not backtrack, so it fails if a wildcard has the text that follows it, as a date has a space.
fn widen(template: &str, example: &str) -> String {
    let is_match = |text: &str| Pattern::filter(text).is_ok_and(|filter| filter.is_match(example.as_bytes()));
    if is_match(template) {
        return template.to_owned();
    }

    let parts: Vec<&str> = template.split(WILDCARD).collect();
    let without = |dropped: Range<usize>| {
        let mut text = parts[0].to_owned();
        for (index, part) in parts.iter().enumerate().skip(1) {
            if !text.ends_with(WILDCARD) {
                text.push_str(WILDCARD);
            }
            if !dropped.contains(&index) {
                text.push_str(part);
            }
        }
        text
    };

    let single = (1..parts.len()).rev().map(|index| index..index + 1);
    let ends = (1..parts.len()).rev().map(|index| index..parts.len());
    single.chain(ends).map(without).find(|text| is_match(text)).unwrap_or_else(|| template.to_owned())
}

fn ends_with_wildcard(out: &[u8]) -> bool {
    out.ends_with(WILDCARD.as_bytes())
}

fn push_wildcard(out: &mut Vec<u8>) {
    if !ends_with_wildcard(out) {
        out.extend_from_slice(WILDCARD.as_bytes());
    }
}

/// Appends a separator whose spaces vary. A neighboring wildcard takes them, or else a new one.
fn push_padded(out: &mut Vec<u8>, separator: &[u8], is_before_wildcard: bool) {
    let mut parts = separator.split(|byte| *byte == b' ');
    let head = parts.next().unwrap_or_default();
    let tail = parts.next_back().unwrap_or_default();

    out.extend_from_slice(head);
    match is_before_wildcard && tail.is_empty() || ends_with_wildcard(out) {
        true => out.push(b' '),
        false => push_wildcard(out),
    }
    out.extend_from_slice(tail);
}

fn variable_words(cluster: &Cluster) -> Vec<bool> {
    let words = &cluster.words;
    let rare = cluster.lines < CONSTANT_LINES;
    let mut variable: Vec<bool> = (0..words.len())
        .map(|n| words[n].differs || words[n].has_digit && rare || is_capture(cluster, n))
        .collect();
    // A number next to a variable one is part of the same value, such as the hour of a time or the port of an
    // address.
    for order in [true, false] {
        for step in 1..words.len() {
            let n = if order { step } else { words.len() - 1 - step };
            let beside = if order { n - 1 } else { n + 1 };
            let near = joins(cluster, n.min(beside)) && words[beside].has_digit && variable[beside];
            variable[n] |= words[n].has_digit && near;
        }
    }
    variable
}

/// Between `<` and `>` a constant word would be read as the name of a capture.
fn is_capture(cluster: &Cluster, word: usize) -> bool {
    let range = &cluster.words[word].range;
    let byte = |at: Option<usize>| at.and_then(|at| cluster.example.get(at));
    byte(range.start.checked_sub(1)) == Some(&b'<') && byte(Some(range.end)) == Some(&b'>')
}

/// Whether a word and the next are separated by a single punctuation mark and no space.
fn joins(cluster: &Cluster, word: usize) -> bool {
    let (Some(one), Some(next)) = (cluster.words.get(word), cluster.words.get(word + 1)) else {
        return false;
    };
    matches!(&cluster.example[one.range.end..next.range.start], b":" | b"," | b"." | b"/" | b";" | b"@")
}

/// The last word of the run of joined variable words that starts at `from`. Words without digits stay separate,
/// except in a list.
fn end_of_run(cluster: &Cluster, variable: &[bool], from: usize) -> usize {
    let words = variable[from..].iter().take_while(|is_variable| **is_variable).count();
    if words > RUN_WORDS_MAX {
        return from + words - 1;
    }
    let digits = |n: usize| cluster.words[n].has_digit;
    let mut last = from;
    while last + 1 < variable.len()
        && variable[last + 1]
        && joins(cluster, last)
        && (digits(last) || digits(last + 1))
    {
        last += 1;
    }
    last
}
