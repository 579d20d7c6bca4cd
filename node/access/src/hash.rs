//! Hashes of passwords and tokens. The secrets themselves are never stored.
//!
//! Passwords can be guessed, so they get a slow hash: PBKDF2 with HMAC-SHA256. A token has 256 random bits, so SHA-256 is
//! enough.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use ring::rand::{SecureRandom, SystemRandom};

/// PBKDF2 iterations for a new password hash, as OWASP recommends. They take about 0.2 s of CPU time.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not 0");
/// Maximum number of iterations that is accepted. More would let a users file stall the node.
const ROUNDS_MAX: u32 = 10_000_000;
const SALT_BYTES: usize = 16;
const TOKEN_BYTES: usize = 32;
const TOKEN_PREFIX: &str = "gv_";
const PASSWORD: &str = "pbkdf2-sha256";
const TOKEN: &str = "sha256";

/// SHA-256 of a token.
pub type TokenHash = [u8; SHA256_OUTPUT_LEN];

/// A password's hash.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    rounds: NonZeroU32,
    salt: Vec<u8>,
    hash: [u8; SHA256_OUTPUT_LEN],
}

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordHash(<secret>)")
    }
}

impl PasswordHash {
    /// Hashes a password.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn new(password: &str) -> anyhow::Result<Self> {
        Self::with_rounds(password, ROUNDS)
    }

    pub(super) fn with_rounds(password: &str, rounds: NonZeroU32) -> anyhow::Result<Self> {
        let salt = random::<SALT_BYTES>()?.to_vec();
        let mut hash = [0; SHA256_OUTPUT_LEN];
        pbkdf2::derive(PBKDF2_HMAC_SHA256, rounds, &salt, password.as_bytes(), &mut hash);
        Ok(PasswordHash { rounds, salt, hash })
    }

    /// Parses the output of [`Self::to_text`].
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('$');
        let (name, rounds, salt, hash) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let rounds = rounds.parse().ok().filter(|rounds: &NonZeroU32| rounds.get() <= ROUNDS_MAX)?;
        let (salt, hash) = (STANDARD_NO_PAD.decode(salt).ok()?, STANDARD_NO_PAD.decode(hash).ok()?);
        let hash = hash.try_into().ok()?;
        (name == PASSWORD && parts.next().is_none()).then_some(PasswordHash { rounds, salt, hash })
    }

    /// The form that the users file stores.
    pub fn to_text(&self) -> String {
        let [salt, hash] = [&self.salt[..], &self.hash].map(|part| STANDARD_NO_PAD.encode(part));
        format!("{PASSWORD}${}${salt}${hash}", self.rounds)
    }

    /// Verifies a password against this hash. This is slow.
    pub(crate) fn is_of(&self, password: &str) -> bool {
        pbkdf2::verify(PBKDF2_HMAC_SHA256, self.rounds, &self.salt, password.as_bytes(), &self.hash).is_ok()
    }
}

/// Generates a random token.
///
/// # Errors
/// The system's random number generator failed.
pub fn new_token() -> anyhow::Result<String> {
    Ok(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random::<TOKEN_BYTES>()?)))
}

/// Whether [`new_token`] can generate a text.
pub(super) fn has_token_form(text: &str) -> bool {
    let bytes = text.strip_prefix(TOKEN_PREFIX).and_then(|encoded| URL_SAFE_NO_PAD.decode(encoded).ok());
    bytes.is_some_and(|bytes| bytes.len() == TOKEN_BYTES)
}

/// The hash of a token.
pub fn of_token(token: &str) -> TokenHash {
    let hash = digest(&SHA256, token.as_bytes());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The form that the users file stores.
pub fn token_text(hash: &TokenHash) -> String {
    let hex: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{TOKEN}${hex}")
}

/// Parses the output of [`token_text`].
pub fn parse_token(text: &str) -> Option<TokenHash> {
    let hex = text.strip_prefix(TOKEN)?.strip_prefix('$').filter(|hex| hex.len() == 64 && hex.is_ascii())?;
    let mut hash = [0; SHA256_OUTPUT_LEN];
    for (n, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&hex[2 * n..2 * n + 2], 16).ok()?;
    }
    Some(hash)
}

fn random<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| anyhow::anyhow!("the operating system failed to provide random numbers"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::{PasswordHash, new_token, of_token, parse_token, token_text};

    #[test]
    fn a_password_hash_verifies_only_its_own_password() {
        let hash = PasswordHash::with_rounds("hush", NonZeroU32::new(10).unwrap()).unwrap();
        let read = PasswordHash::parse(&hash.to_text()).unwrap();
        assert_eq!(read, hash);
        assert!(read.is_of("hush") && !read.is_of("hush ") && !read.is_of(""));
        assert!(!format!("{hash:?}").contains(&hash.to_text()[20..]));
    }

    #[test]
    fn tokens_are_unique_and_match_their_hash() {
        let (token, other) = (new_token().unwrap(), new_token().unwrap());
        assert_ne!(token, other);
        assert_eq!(parse_token(&token_text(&of_token(&token))), Some(of_token(&token)));
    }

    #[test]
    fn invalid_hashes_are_rejected() {
        for text in [
            "",
            "hush",
            "pbkdf2-sha256$0$YQ$YQ",
            "pbkdf2-sha256$99999999999$YQ$YQ",
            "sha256$12",
            "pbkdf2-sha256$1$a",
        ] {
            assert!(PasswordHash::parse(text).is_none() && parse_token(text).is_none(), "{text}");
        }
    }
}
