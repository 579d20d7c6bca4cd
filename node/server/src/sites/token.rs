//! The token with which a site joins a hub, or a host joins a node.
//!
//! A token is `gvsite1-` or `gvhost1-` and the URL-safe Base64 of its fields in bincode and four bytes of their SHA-256 hash.
//! A later release may append fields, which this one ignores. Errors never quote a token.

use std::fmt;
use std::str::FromStr;

use anyhow::anyhow;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bincode::{Decode, Encode};
use grapevine_ingest::tenant;
use ring::digest::{SHA256, digest};

use super::link::HubUrl;
use crate::replication::registry::check_source_name;

const PREFIX: &str = "gvsite";
const HOST_PREFIX: &str = "gvhost";
const VERSION: &str = "1";
const CHECKSUM_BYTES: usize = 4;

/// Maximum length of a token. Linux limits one argument or environment variable to 128 KiB.
pub const TOKEN_BYTES_MAX: usize = 100 << 10;

/// Maximum number of a hub's URLs. A site tries all of them each time it reconnects.
pub(crate) const URLS_MAX: usize = 16;

/// Everything that a site needs to connect to its hub.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Token {
    /// The site's name, which is the value of the `site` label. In a host's token, it is the ID of the invitation.
    pub name: String,
    /// Authenticates the site. It is printable ASCII.
    pub(crate) secret: String,
    /// The base URLs of the hub.
    pub urls: Vec<String>,
    /// The hub's tenants in which the site appears. `*` stands for all.
    pub tenants: Vec<String>,
    /// Certificates in DER that the site or the host trusts for the hub. A site trusts the public CAs too.
    pub certificates: Vec<Vec<u8>>,
}

/// Why a text is not a usable token.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("invalid site token; `grapevine site invite` on the hub prints one, which starts with `gvsite`")]
    NotAToken,
    #[error("the site token is from a later release of Grapevine; upgrade this site")]
    Version,
    #[error("the site token is incomplete or altered; copy the whole last line of `grapevine site invite`")]
    Damaged,
    #[error("invalid site token: {0}")]
    Field(String),
}

impl Token {
    /// The token as one word, which needs no quotes in a shell. It contains the secret.
    pub fn expose(&self) -> String {
        seal(self.fields())
    }

    fn fields(&self) -> Vec<u8> {
        bincode::encode_to_vec(self, bincode::config::standard()).expect("strings and lists can be encoded")
    }

    /// The token of a host, with further bytes after its fields.
    pub(super) fn expose_host_with(&self, rest: &[u8]) -> String {
        seal([&self.fields(), rest].concat()).replacen(PREFIX, HOST_PREFIX, 1)
    }

    /// Parses the token of a host.
    pub fn parse_host(text: &str) -> anyhow::Result<Self> {
        Ok(Token::parse_host_with_rest(text)?.0)
    }

    /// Parses the token of a host, and returns the bytes after its fields too.
    pub(super) fn parse_host_with_rest(text: &str) -> anyhow::Result<(Self, Vec<u8>)> {
        let rest = text.trim_start().strip_prefix(HOST_PREFIX).ok_or(TokenError::NotAToken);

        rest.and_then(|rest| open(&format!("{PREFIX}{rest}"))).map_err(|error| match error {
            TokenError::NotAToken => {
                anyhow!("invalid host token; `grapevine host invite` prints one, which starts with `gvhost`")
            }
            TokenError::Version => {
                anyhow!("the token is from a later release of Grapevine; upgrade this host")
            }
            TokenError::Damaged => {
                anyhow!(
                    "the token is incomplete or altered; copy the whole last line of `grapevine host invite`"
                )
            }
            TokenError::Field(reason) => anyhow!("invalid host token: {reason}"),
        })
    }

    /// The secret of the invitation.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Identifies the invitation without revealing its secret.
    pub(crate) fn hub_id(&self) -> u64 {
        u64::from_le_bytes(hash(self.secret.as_bytes()))
    }

    /// The parsed URLs. All are valid in a token that was parsed or checked.
    pub fn hub_urls(&self) -> impl Iterator<Item = HubUrl> {
        self.urls.iter().filter_map(|url| url.parse().ok())
    }

    /// Checks the fields as a site does.
    pub(crate) fn check(&self) -> Result<(), String> {
        check_name(&self.name)?;
        if !self.secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("the secret is not printable ASCII".to_owned());
        }
        if !(1..=URLS_MAX).contains(&self.urls.len()) {
            return Err(format!("a hub needs 1 to {URLS_MAX} URLs, not {}", self.urls.len()));
        }
        self.urls
            .iter()
            .try_for_each(|url| url.parse::<HubUrl>().map(drop))
            .map_err(|error| format!("{error:#}"))?;
        self.tenants.iter().try_for_each(|name| tenant::check_name(name).map_err(|error| error.to_string()))
    }
}

/// Omits the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("name", &self.name).field("urls", &self.urls).finish_non_exhaustive()
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        Ok(open(text)?.0)
    }
}

/// Returns a token, and the bytes after its fields.
fn open(text: &str) -> Result<(Token, Vec<u8>), TokenError> {
    if text.len() > TOKEN_BYTES_MAX {
        return Err(TokenError::NotAToken);
    }
    // Mail programs and terminals break long lines.
    let text: String = text.split_whitespace().collect();
    let rest = text.strip_prefix(PREFIX).ok_or(TokenError::NotAToken)?;
    let bytes = match rest.split_once('-') {
        Some((VERSION, encoded)) => URL_SAFE_NO_PAD.decode(encoded).map_err(|_| TokenError::Damaged)?,
        Some((version, _)) if version.parse::<u8>().is_ok() => return Err(TokenError::Version),
        _ => return Err(TokenError::Damaged),
    };
    let (fields, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(TokenError::Damaged)?;
    if *checksum != hash::<CHECKSUM_BYTES>(fields) {
        return Err(TokenError::Damaged);
    }
    let limited = bincode::config::standard().with_limit::<{ 10 * TOKEN_BYTES_MAX }>();
    let (token, length): (Token, usize) =
        bincode::decode_from_slice(fields, limited).map_err(|_| TokenError::Damaged)?;
    token.check().map_err(TokenError::Field)?;
    Ok((token, fields[length..].to_vec()))
}

fn seal(mut fields: Vec<u8>) -> String {
    fields.extend(hash::<CHECKSUM_BYTES>(&fields));
    format!("{PREFIX}{VERSION}-{}", URL_SAFE_NO_PAD.encode(fields))
}

fn hash<const BYTES: usize>(bytes: &[u8]) -> [u8; BYTES] {
    *digest(&SHA256, bytes).as_ref().first_chunk().expect("a hash has 32 bytes")
}

/// Checks the name of a site.
pub fn check_name(name: &str) -> Result<(), String> {
    check_source_name("site", name)
}

#[cfg(test)]
impl Token {
    /// A token of the site `shop` for these tenants.
    pub(crate) fn example(tenants: &[&str]) -> Self {
        Token {
            name: "shop".to_owned(),
            secret: "hush".to_owned(),
            urls: vec!["http://127.0.0.1:1".to_owned()],
            tenants: tenants.iter().map(ToString::to_string).collect(),
            certificates: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    use super::{Token, TokenError, check_name, seal};

    proptest! {
        #[test]
        fn a_token_is_one_safe_word_that_parses_back(
            name in "[a-z0-9][a-zA-Z0-9._-]{0,62}",
            secret in "[!-~]{1,64}",
            certificates in vec(vec(any::<u8>(), 0..600), 0..3),
        ) {
            let token = Token { name, secret, certificates, ..Token::example(&["a", "b"]) };
            let text = token.expose();
            assert!(text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)));
            assert_eq!(format!(" {}\r\n{}\n", &text[..20], &text[20..]).parse(), Ok(token));
        }

        #[test]
        fn random_fields_with_a_valid_checksum_are_rejected(fields in vec(any::<u8>(), 0..100)) {
            seal(fields).parse::<Token>().unwrap_err();
        }
    }

    #[test]
    fn the_format_is_stable_and_later_fields_are_ignored() {
        let fields = b"\x04shop\x04hush\x01\x12http://127.0.0.1:1\x01\x01a\x00 a later field";
        assert_eq!(seal(fields.to_vec()).parse(), Ok(Token::example(&["a"])));
        assert_eq!(seal(Vec::new()), "gvsite1-47DEQg");
        assert_eq!("gvsite2-x".parse::<Token>(), Err(TokenError::Version));
        assert_eq!("gv1-x@host:3101".parse::<Token>(), Err(TokenError::NotAToken));
    }

    #[test]
    fn every_truncation_and_every_changed_character_is_detected() {
        let text = Token::example(&["a"]).expose();
        for at in "gvsite1-".len()..text.len() {
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            assert_eq!(text[..at].parse::<Token>(), Err(TokenError::Damaged));
            assert_eq!(
                [&text[..at], other, &text[at + 1..]].concat().parse::<Token>(),
                Err(TokenError::Damaged)
            );
        }
    }

    #[test]
    fn plain_http_is_allowed_only_to_loopback() {
        for url in ["http://192.0.2.1", "http://localhost.example", "http://127.0.0.1.example"] {
            let token = Token { urls: vec![url.to_owned()], ..Token::example(&[]) };
            assert!(token.expose().parse::<Token>().unwrap_err().to_string().contains("loopback"), "{url}");
        }
    }

    #[test]
    fn a_name_is_safe_in_paths_and_terminals() {
        for name in ["", "..", "-a", "a/b", "a b", "a\x1b[2J", &"a".repeat(64)] {
            assert!(!check_name(name).unwrap_err().contains('\x1b'));
        }
    }
}
