//! Finds the end of a value without quotes, which depends on the syntax around its pair.

use super::syntax;

/// HTTP authentication schemes. The credential follows after a space.
const SCHEMES: &str = "basic bearer digest negotiate ntlm token apikey oauth aws aws4-hmac-sha256";
/// Pairs that are part of a credential.
const SCHEME_PARAMETERS: &str =
    "username realm nonce uri response qop nc cnonce opaque algorithm credential signedheaders signature";
/// The first words of the usual settings of connection strings that have spaces.
const SETTING_FIRST_WORDS: &str = "user data initial integrated persist connect connection command \
    application trust ssl max min maximum minimum";

/// The syntax around a pair.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// `a=1 b=2`
    Logfmt,
    /// `?a=1&b=2`
    Url,
    /// `A: the rest of the line`
    Header,
    /// `{a=one two, b=2}` and `map[a:one two b:2]`
    Map,
    /// `A=one two;B C=2`
    ConnectionString,
    /// `a=one two b=2`
    Cef,
}

pub(super) struct BareValue<'t> {
    pub(super) text: &'t [u8],
    pub(super) start: usize,
    pub(super) style: Style,
    /// `=` or `:`.
    pub(super) separator: u8,
    /// The bracket that closes the enclosing map.
    pub(super) close: Option<u8>,
    pub(super) is_in_escaped_string: bool,
}

impl BareValue<'_> {
    /// The end of the value, which is not before `at`.
    pub(super) fn end(&self, mut at: usize) -> usize {
        let text = self.text;
        let scheme_end = self.scheme_end();
        let mut depth: usize = 0;
        // The pairs in a URL, a cookie or a distinguished name belong to the value.
        let mut has_pairs = false;

        while let Some(&byte) = text.get(at) {
            let rest = &text[at + 1..];
            match byte {
                b'\r' | b'\n' => break,
                b'\\' if self.is_in_escaped_string && syntax::escaped_quote(&text[at..]).is_some() => break,
                b'\\' if rest.starts_with(br"r\n") => break,
                b'#' if rest.starts_with(b"015#012") => break,
                b'"' | b'\'' if text[at - 1] == b'(' => at = syntax::string_end(text, at).unwrap_or(at),
                b' ' | b',' if scheme_end.is_some() && starts_scheme_parameter(rest) => {}
                b' ' if scheme_end == Some(at) && !starts_spaced_pair(rest, b'=') => {}
                b' ' | b'\t' | b',' | b';' | b'&' | b'|' if self.ends_at(at, has_pairs) => break,
                b'?' | b'=' => has_pairs |= rest.first().is_some_and(|next| !b"=,;&| ".contains(next)),
                _ if self.close.is_none() => {}
                _ if syntax::closing_bracket(byte) == self.close => depth += 1,
                _ if Some(byte) != self.close => {}
                _ if depth > 0 => depth -= 1,
                _ if can_follow_map(rest) => break,
                _ => {}
            }
            at += 1;
        }
        self.start + text[self.start..at.min(text.len())].trim_ascii_end().len()
    }

    /// Whether the value ends at this space or punctuation.
    fn ends_at(&self, at: usize, has_pairs: bool) -> bool {
        let rest = &self.text[at + 1..];
        let after_space = rest.strip_prefix(b" ");
        let starts_pair = |extra| syntax::pair(after_space.unwrap_or(rest), self.separator, extra).is_some();

        match (self.style, self.text[at]) {
            (Style::Header, _) => false,
            (Style::Logfmt | Style::Url, b' ' | b'\t') | (Style::Url, b'&') => true,
            (Style::Map, b' ') if self.text[at - 1] == b';' => false,
            (_, b' ' | b'\t') => starts_spaced_pair(rest, self.separator),
            (Style::ConnectionString, b';') => rest.is_empty() || after_space.is_some() || starts_pair(b" "),
            (Style::Url | Style::Cef | Style::ConnectionString, _) => false,
            (_, b',') if after_space.is_some() => starts_pair(b":") || starts_pair(b""),
            _ => !has_pairs && starts_pair(b"[]"),
        }
    }

    fn scheme_end(&self) -> Option<usize> {
        let value = &self.text[self.start..];
        let length = value.iter().take(20).position(|byte| *byte == b' ')?;

        (self.style != Style::Url && is_listed(SCHEMES, &value[..length])).then_some(self.start + length)
    }
}

/// Whether this text after a closing bracket shows that the bracket is not part of a secret.
fn can_follow_map(text: &[u8]) -> bool {
    let punctuation = text.iter().take(32).take_while(|byte| b",;:.>|)]}".contains(byte)).count();
    let rest = &text[punctuation..];

    rest.first().is_none_or(|byte| byte.is_ascii_whitespace() || b"[{\"'\\".contains(byte))
        || punctuation > 0 && b"=:({".iter().any(|separator| syntax::pair(rest, *separator, b"").is_some())
}

/// Whether the next pair follows a semicolon, as in a connection string.
pub(super) fn precedes_semicolon_pair(value: &[u8]) -> bool {
    let semicolon = memchr::memchr(b'=', value).and_then(|equals| memchr::memrchr(b';', &value[..equals]));

    semicolon.is_some_and(|at| starts_setting(&value[at + 1..]))
}

/// Whether a text starts with a pair of a connection string. In `password=a;b user=c`, `b user` is no key.
fn starts_setting(text: &[u8]) -> bool {
    syntax::pair(text, b'=', b" ").is_some_and(|(key, _)| {
        memchr::memchr(b' ', key).is_none_or(|space| is_listed(SETTING_FIRST_WORDS, &key[..space]))
    })
}

/// Whether a text starts with a pair, as opposed to Base64 with padding.
fn starts_spaced_pair(text: &[u8], separator: u8) -> bool {
    syntax::pair(text, separator, b"").is_some_and(|(key, value)| match value.first() {
        _ if separator == b':' => true,
        Some(b' ') => key.len() % 4 != 3,
        _ => value.first().is_some_and(|byte| !b",;)]}\r\n".contains(byte)),
    })
}

fn starts_scheme_parameter(text: &[u8]) -> bool {
    syntax::pair(text.strip_prefix(b" ").unwrap_or(text), b'=', b"")
        .is_some_and(|(key, _)| key.starts_with(b"oauth_") || is_listed(SCHEME_PARAMETERS, key))
}

fn is_listed(list: &str, word: &[u8]) -> bool {
    list.split(' ').any(|listed| word.eq_ignore_ascii_case(listed.as_bytes()))
}
