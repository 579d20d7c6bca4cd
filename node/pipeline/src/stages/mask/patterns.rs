//! The built-in patterns of the `mask` stage. Each takes time linear in the length of the text.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::{Matches, credentials, escapes};

/// A kind of sensitive value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    CardNumber,
    Email,
    BearerToken,
    Credentials,
}

impl Pattern {
    pub(super) fn named(name: &str) -> Option<Pattern> {
        match name {
            "card_number" => Some(Pattern::CardNumber),
            "email" => Some(Pattern::Email),
            "bearer_token" => Some(Pattern::BearerToken),
            "credentials" => Some(Pattern::Credentials),
            _ => None,
        }
    }

    fn find(self, text: &str, matches: &mut Matches) {
        match self {
            Pattern::CardNumber => find_cards(text.as_bytes(), matches),
            Pattern::Email => find_emails(text, matches),
            Pattern::BearerToken => find_tokens(text.as_bytes(), matches),
            Pattern::Credentials => credentials::find(text.as_bytes(), matches),
        }
    }
}

/// Searches the text both as it is and with its escapes decoded, since `%41` may or may not be an escape.
pub(super) fn find(patterns: &[Pattern], text: &str, matches: &mut Matches) {
    if patterns.is_empty() {
        return;
    }
    patterns.iter().for_each(|pattern| pattern.find(text, matches));
    let Some(decoded) = escapes::decode(text) else { return };
    let mut hidden = Matches::default();
    patterns.iter().for_each(|pattern| pattern.find(&decoded, &mut hidden));
    if hidden.is_full() {
        *matches = hidden;
    } else {
        escapes::locate(text, hidden.into_sorted()).for_each(|range| matches.add(range));
    }
}

/// The first four digits and the lengths of the numbers that card networks issue. One in ten numbers passes the Luhn
/// check, so this table is what excludes Unix timestamps, dates and most IDs.
const ISSUERS: [(RangeInclusive<u32>, &[usize]); 11] = [
    (2200..=2204, &[16, 19]),     // Mir
    (2221..=2720, &[16]),         // Mastercard
    (3000..=3059, &[14, 16]),     // Diners Club
    (3400..=3499, &[15]),         // American Express
    (3528..=3589, &[16, 19]),     // JCB
    (3600..=3699, &[14, 16]),     // Diners Club
    (3700..=3799, &[15]),         // American Express
    (3800..=3999, &[14, 16]),     // Diners Club
    (4000..=4999, &[13, 16, 19]), // Visa
    (5000..=6999, &[16]),         // Mastercard, Maestro, Discover, RuPay, UnionPay
    (6200..=6299, &[17, 18, 19]), // UnionPay
];
/// The sizes of the groups in which card numbers are written.
const GROUPINGS: [&[usize]; 6] =
    [&[4, 4, 4, 4], &[4, 4, 4, 4, 3], &[4, 6, 5], &[4, 6, 4], &[4, 4, 4, 3], &[4, 4, 4, 2]];

fn count_digits(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

fn find_cards(text: &[u8], matches: &mut Matches) {
    let mut start = 0;
    while let Some(gap) = text[start..].iter().position(u8::is_ascii_digit) {
        start += gap;
        let (before, rest) = text.split_at(start);
        let digits = count_digits(rest);
        let mut check = |len: usize| {
            if is_card(&rest[..len]) && can_precede_card(before) && can_follow_card(&rest[len..]) {
                matches.add(start..start + len);
            }
        };
        match digits {
            13..=19 => check(digits),
            4 => GROUPINGS.iter().filter_map(|groups| grouped_len(rest, groups)).for_each(check),
            _ => {}
        }
        start += digits;
    }
}

/// The length of the number at the start of a text, if it has these groups with the same separator between them.
fn grouped_len(text: &[u8], groups: &[usize]) -> Option<usize> {
    let separator = text.get(groups[0]).filter(|byte| matches!(byte, b' ' | b'-' | b'+'))?;
    groups[1..].iter().try_fold(groups[0], |end, size| {
        let is_group = text.get(end) == Some(separator) && count_digits(&text[end + 1..]) == *size;
        is_group.then_some(end + 1 + size)
    })
}

/// Digits within a word belong to a hash or an ID, and those after a decimal point to a measurement.
fn can_precede_card(before: &[u8]) -> bool {
    match before {
        [.., digit, b'.'] => !digit.is_ascii_digit(),
        // A terminal color, such as `ESC[1;31m`, ends with a letter.
        [rest @ .., b'm'] => {
            rest.iter().rfind(|byte| !byte.is_ascii_digit() && **byte != b';') == Some(&b'[')
        }
        // The magnetic stripe of a card starts with `%B`.
        [.., b'%', b'B'] => true,
        [.., last] => !last.is_ascii_alphabetic(),
        [] => true,
    }
}

fn can_follow_card(after: &[u8]) -> bool {
    match after {
        [b'.', digit, ..] => !digit.is_ascii_digit(),
        [next, ..] => !next.is_ascii_alphabetic(),
        [] => true,
    }
}

fn is_card(number: &[u8]) -> bool {
    let digits = || number.iter().filter(|byte| byte.is_ascii_digit()).map(|byte| u32::from(byte - b'0'));
    let (prefix, len) = (digits().take(4).fold(0, |prefix, digit| prefix * 10 + digit), digits().count());
    let luhn = |(at, digit): (usize, u32)| if at % 2 == 1 { digit * 2 % 10 + digit / 5 } else { digit };
    ISSUERS.iter().any(|(prefixes, lengths)| prefixes.contains(&prefix) && lengths.contains(&len))
        && digits().rev().enumerate().map(luhn).sum::<u32>() % 10 == 0
}

/// Endings of systemd units and images, such as `user@1000.service` and `logo@2x.png`.
const NOT_DOMAINS: [&str; 12] =
    ["service", "socket", "slice", "scope", "timer", "mount", "target", "png", "jpg", "gif", "svg", "webp"];

/// Whether a letter belongs to a script whose words adjoin an address without a space, from Thai to Korean.
fn is_unspaced(c: char) -> bool {
    matches!(
        c,
        '\u{E00}'..='\u{11FF}' | '\u{1780}'..='\u{17FF}' | '\u{2E80}'..='\u{D7FF}'
            | '\u{F900}'..='\u{FAFF}' | '\u{FF66}'..='\u{FFDC}' | '\u{20000}'..
    )
}

fn find_emails(text: &str, matches: &mut Matches) {
    // Neither part can contain `@`, so each byte is read a constant number of times.
    for at in memchr::memchr_iter(b'@', text.as_bytes()) {
        let is_unspaced_name = text[..at].ends_with(is_unspaced);
        let is_local = |c: char| {
            c.is_alphanumeric() && (is_unspaced_name || !is_unspaced(c)) || matches!(c, '.' | '_' | '+' | '-')
        };
        let mut start = text[..at].trim_end_matches(is_local).len();
        // The letter of an escape such as `\n` is not part of the address.
        if text[..start].ends_with('\\') {
            let after_escape = start - 1 + escapes::backslash(&text[start - 1..]).0;
            start = if after_escape < at { after_escape } else { start };
        }
        if let Some(len) = domain_len(&text[at + 1..]).filter(|_| start < at) {
            matches.add(start..at + 1 + len);
        }
    }
}

/// The length of the domain at the start of a text. It has at least two labels, and the last begins with two letters.
fn domain_len(text: &str) -> Option<usize> {
    let is_unspaced_name = text.starts_with(is_unspaced);
    let len = text
        .find(|c: char| {
            is_unspaced(c) && !is_unspaced_name || !c.is_alphanumeric() && !matches!(c, '.' | '-')
        })
        .unwrap_or(text.len());
    let (mut start, mut last) = (0, None);
    for label in text[..len].split('.').take_while(|label| !label.is_empty()) {
        if start > 0 && label.chars().take(2).filter(|c| c.is_alphabetic()).count() == 2 {
            last = Some((start, label.trim_end_matches('-')));
        }
        start += label.len() + 1;
    }
    let (start, label) = last?;
    // With more labels, such a name is an address that became part of a file name or a unit name.
    let is_other_name = NOT_DOMAINS.contains(&label) && domain_has_no_suffix(&text[..start - 1]);
    (!is_other_name).then_some(start + label.len())
}

/// Whether the labels before the ending of a name do not form a domain by themselves.
fn domain_has_no_suffix(labels: &str) -> bool {
    labels.rsplit_once('.').is_none_or(|(_, last)| !last.chars().all(char::is_alphabetic))
}

static BEARER: LazyLock<Regex> = LazyLock::new(|| {
    // Some clients repeat the scheme by mistake.
    Regex::new(r"(?i-u)(?:bearer[ \t+]+)+(?:token[:= ]+)?([a-z0-9._~+/=|:!%$*-]+)")
        .expect("the expression is valid")
});
static JWT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)eyJ[\w-]{8,}\.[\w-]*\.[\w.-]*[\w-]").expect("the expression is valid")
});
/// Lowercase letters after "bearer" count as a token from this length, and as prose below it.
const WORD_BYTES_MAX: usize = 20;
/// How far before "Bearer" the name of the header is looked for.
const HEADER_BYTES_MAX: usize = 24;

fn find_tokens(text: &[u8], matches: &mut Matches) {
    for captures in BEARER.captures_iter(text) {
        let (Some(found), Some(token)) = (captures.get(0), captures.get(1)) else { continue };
        let before = &text[found.start().saturating_sub(HEADER_BYTES_MAX)..found.start()];
        if ends_with_header_name(before) || !is_word(token.as_bytes()) {
            matches.add(token.range());
        }
    }
    JWT.find_iter(text).for_each(|token| matches.add(token.range()));
}

/// Whether a text ends like `Authorization: ` or `"authorization":["`.
fn ends_with_header_name(text: &[u8]) -> bool {
    let end = text.iter().rposition(u8::is_ascii_alphabetic).map_or(0, |at| at + 1);
    text[..end].to_ascii_lowercase().ends_with(b"authorization")
}

/// Whether the text after "bearer" is prose or a parameter, as in `bearer token expired` and `Bearer realm=`.
fn is_word(text: &[u8]) -> bool {
    let end = text.iter().rposition(|byte| !b"=.:!".contains(byte)).map_or(0, |at| at + 1);
    let is_letter = |(at, byte): (usize, &u8)| {
        byte.is_ascii_lowercase() || *byte == b'_' || (at == 0 && byte.is_ascii_uppercase())
    };
    end < WORD_BYTES_MAX && text[..end].iter().enumerate().all(is_letter)
}
