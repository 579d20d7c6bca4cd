//! Recognizes the tokens and keys that Grapevine generates.
//!
//! | Secret | Form | What proves it |
//! | --- | --- | --- |
//! | user token, session | `gv_` and 32 bytes in Base64 | It has the exact length and encoding, and touches no letter or digit. |
//! | host credential | `gvhost~NAME~TENANT~SECRET` | It has all parts, and a secret that a node would accept. |
//! | host token, site token | `gvhost1-` or `gvsite1-`, and Base64 | It decodes to a name and a secret of the first form. |
//! | cluster invitation | `gvi1-` and Base64 | Its checksum is correct. |
//! | cluster key | `gv1-` and 36 bytes in hexadecimal | Its checksum is correct. |

use std::ops::Range;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use grapevine_gossip::identity::{ClusterKey, Invitation};
use grapevine_pipeline::host_protocol::CREDENTIAL_PREFIX;
use memchr::memmem::{self, Finder};

const USER_PREFIX: &[u8] = b"gv_";
const INVITATION_PREFIX: &[u8] = b"gvi1-";

/// The length of a user token without its prefix.
const USER_CHARS: usize = 43;
/// The length of a cluster key without its prefix.
const KEY_CHARS: usize = 72;
/// Enough Base64 for the longest name in a host or site token, and the secret after it.
const TOKEN_HEAD_CHARS: usize = 148;
/// The limit for the name, the tenant and the secret of a host credential.
const CREDENTIAL_PART_MAX: usize = 256;
/// The length of the longest escape sequence, without the character that introduces it.
const ESCAPE_CHARS_MAX: usize = 5;

/// Given the texts before and after a prefix, returns the position of the secret in the latter.
type Recognizer = fn(&[u8], &[u8]) -> Option<Range<usize>>;

const FORMS: [(&[u8], Recognizer); 8] = [
    (USER_PREFIX, user_token),
    (CREDENTIAL_PREFIX.as_bytes(), host_credential),
    (b"gvhost%7E", host_credential),
    (b"gvhost%7e", host_credential),
    (b"gvhost1-", join_token),
    (b"gvsite1-", join_token),
    (INVITATION_PREFIX, invitation),
    (b"gv1-", cluster_key),
];

/// Finds what all prefixes begin with, so that one pass is enough.
static START: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"gv"));

/// Whether a text contains the prefix of any form.
pub(super) fn has_prefix(text: &[u8]) -> bool {
    START.find_iter(text).any(|at| FORMS.iter().any(|(prefix, _)| text[at..].starts_with(prefix)))
}

/// The positions of the secret parts of all tokens and keys in a text, in ascending order. They contain only ASCII.
pub fn find(text: &[u8]) -> Vec<Range<usize>> {
    let mut secrets: Vec<Range<usize>> = Vec::new();

    for at in START.find_iter(text) {
        if secrets.last().is_none_or(|last| last.end <= at) {
            secrets.extend(secret_at(text, at));
        }
    }
    secrets
}

fn secret_at(text: &[u8], at: usize) -> Option<Range<usize>> {
    let (prefix, recognize) = FORMS.iter().find(|(prefix, _)| text[at..].starts_with(prefix))?;
    let start = at + prefix.len();
    let secret = recognize(&text[..at], &text[start..])?;

    Some(start + secret.start..start + secret.end)
}

fn user_token(before: &[u8], rest: &[u8]) -> Option<Range<usize>> {
    let code = word(rest, USER_CHARS);
    let is_joined = matches!(before.last(), Some(b'-' | b'_'));
    let ends = rest.get(USER_CHARS).is_none_or(|next| !next.is_ascii_alphanumeric());

    (ends && is_user_code(code) && (is_joined || is_word_start(before))).then_some(0..code.len())
}

/// Identifiers are usually in one case. Fewer than one in a billion tokens are.
fn is_user_code(code: &[u8]) -> bool {
    code.len() == USER_CHARS
        && code.iter().any(u8::is_ascii_lowercase)
        && code[..USER_CHARS - 1].iter().any(u8::is_ascii_uppercase)
        && URL_SAFE_NO_PAD.decode(code).is_ok()
}

fn host_credential(_: &[u8], rest: &[u8]) -> Option<Range<usize>> {
    let after_name = skip_part(rest, b"-_.")?;
    let after_tenant = skip_part(after_name, b"-_.!*'()%")?;
    let start = rest.len() - after_tenant.len();
    let len = word(after_tenant, CREDENTIAL_PART_MAX).len();

    (32..=128).contains(&len).then_some(start..start + len)
}

/// Skips a part of a credential and the `~` after it, which may be percent-encoded.
fn skip_part<'a>(text: &'a [u8], punctuation: &[u8]) -> Option<&'a [u8]> {
    let is_allowed = |byte: &&u8| byte.is_ascii_alphanumeric() || punctuation.contains(byte);
    let len = text.iter().take(CREDENTIAL_PART_MAX).take_while(is_allowed).count();

    (1..=len).find_map(|at| match &text[at..] {
        [b'~', rest @ ..] | [b'%', b'7', b'E' | b'e', rest @ ..] => Some(rest),
        _ => None,
    })
}

/// The checksum is ignored, because the secret is near the start: a token that sudo or syslog has cut still reveals it.
fn join_token(_: &[u8], rest: &[u8]) -> Option<Range<usize>> {
    let head = word(rest, TOKEN_HEAD_CHARS);
    let fields = URL_SAFE_NO_PAD.decode(&head[..head.len() / 4 * 4]).ok()?;

    // Each string is preceded by its length.
    let (name_len, fields) = fields.split_first()?;
    let (secret_len, fields) = fields.get(usize::from(*name_len)..)?.split_first()?;
    let code = fields.get(..usize::from(*secret_len))?.strip_prefix(USER_PREFIX)?;

    is_user_code(code).then(|| 0..word(rest, usize::MAX).len())
}

fn invitation(before: &[u8], rest: &[u8]) -> Option<Range<usize>> {
    // Stopping at the next prefix keeps the time linear for a word that repeats it.
    let end = if is_word_start(before) { None } else { memmem::find(rest, INVITATION_PREFIX) };
    let code = std::str::from_utf8(word(rest, end.unwrap_or(usize::MAX))).ok()?;

    format!("gvi1-{code}@host:1").parse::<Invitation>().is_ok().then_some(0..code.len())
}

fn cluster_key(_: &[u8], rest: &[u8]) -> Option<Range<usize>> {
    let code = std::str::from_utf8(rest.get(..KEY_CHARS)?).ok()?;

    format!("gv1-{code}").parse::<ClusterKey>().is_ok().then_some(0..KEY_CHARS)
}

/// Whether a byte is in the alphabet of URL-safe Base64.
fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_'
}

/// The word at the start of a text, cut to `limit` bytes.
fn word(text: &[u8], limit: usize) -> &[u8] {
    &text[..text.iter().take(limit).take_while(|byte| is_in_word(**byte)).count()]
}

/// Whether a word starts after this text, which may end with an escape sequence or a short option.
fn is_word_start(before: &[u8]) -> bool {
    let len = before.iter().rev().take(ESCAPE_CHARS_MAX).take_while(|byte| is_in_word(**byte)).count();
    let (earlier, tail) = before.split_at(before.len() - len);
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);

    match (earlier.last(), tail) {
        (_, []) | (Some(b'\\'), [_]) | (Some(b' '), [b'-', _]) => true,
        (Some(b'\\'), [b'u', digits @ ..]) => digits.len() == 4 && is_hex(digits),
        (Some(b'\\'), [b'x', digits @ ..]) => digits.len() == 2 && is_hex(digits),
        // rsyslog writes control characters as `#012`.
        (Some(b'\\' | b'#'), [_, _, _]) => tail.iter().all(u8::is_ascii_digit),
        (Some(b'%'), [_, _] | [b'2', b'5', _, _]) => is_hex(tail),
        // These end a terminal's sequences for colors and for erasing.
        (Some(b'[' | b';'), [digits @ .., b'm' | b'K']) => digits.iter().all(u8::is_ascii_digit),
        _ => false,
    }
}
