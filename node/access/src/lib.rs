//! Authentication and authorization for the HTTP API: passwords, tokens, tenants and permissions.

pub mod cookies;
mod dn;
pub mod hash;
mod ldap;
pub mod login;
pub mod oidc;
mod oidc_users;
pub mod principal;
mod proxy;
pub mod sessions;
mod throttle;
mod token_password;
pub mod users;
pub mod watch;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock, Weak};

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_base::config::Config;
use grapevine_base::config::sections::proxy::ProxySettings;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_base::telemetry::metrics::Metrics;
use ring::hmac;
use ring::rand::SystemRandom;
use tokio::sync::OnceCell;

use self::hash::{PasswordHash, of_token};
use self::ldap::Directory;
use self::proxy::Proxies;
use self::users::{Credentials, Users};

/// Maximum size of the users file.
pub const FILE_BYTES_MAX: u64 = 4 << 20;
/// Maximum number of password verifications that are running or queued. Each takes about 0.2 s of CPU time, so a flood
/// of wrong passwords must not build up a long queue.
const VERIFYING_MAX: usize = 32;
/// Maximum combined size of a user name and a password.
const CREDENTIALS_BYTES_MAX: usize = 4096;
/// Maximum number of verified credentials in the cache.
const CACHED_CREDENTIALS_MAX: usize = 10_000;

const POISON: &str = "no one panics with the users locked";

/// Why authentication failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The credentials are missing or match no user.
    Unknown,
    /// Too many passwords are being verified.
    Busy,
}

/// Which results of a password verification are cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caching {
    /// Guesses stay slow, and cannot displace the right passwords.
    RightPasswords,
    AllResults,
}

/// Authenticates users against the users file, which is reloaded when it changes.
#[derive(Debug)]
pub struct Access {
    path: PathBuf,
    oidc: Option<Box<oidc::Oidc>>,
    users: RwLock<Arc<Users>>,
    /// The key that derives cache entries from credentials. It is random for each process.
    key: hmac::Key,
    /// The HMACs of credentials that were verified, and whether they are right.
    known: Mutex<BTreeMap<Vec<u8>, bool>>,
    verifying: Verifications,
    /// A dummy hash that is checked for unknown users, so that timing does not reveal which users exist.
    dummy_hash: PasswordHash,
    proxies: Option<Proxies>,
    directory: Option<Directory>,
    throttle: throttle::Throttle,
}

grapevine_base::thread_safe! {
    Access: path oidc users key known verifying dummy_hash proxies directory throttle
}

impl Access {
    /// Reads the users file.
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        Self::with_proxies(path, None)
    }

    /// Sets up the login methods of a configuration. Returns `None` if it has no users file.
    pub fn configured(config: &Config, metrics: &Arc<Metrics>) -> anyhow::Result<Option<Self>> {
        let proxies = ProxySettings::parse(&config.http).map_err(anyhow::Error::msg)?.map(Proxies);
        let ldap = Some(&config.ldap).filter(|ldap| ldap.is_enabled());
        if config.http.users.as_os_str().is_empty() {
            for (key, is_set) in
                [("http.user_header", !config.http.user_header.is_empty()), ("ldap.urls", ldap.is_some())]
            {
                anyhow::ensure!(
                    !is_set,
                    "`{key}` needs `http.users`, the file that grants users and groups access"
                );
            }
            return Ok(None);
        }
        let mut access = Self::with_proxies(&config.http.users, proxies)?;
        access.directory = ldap.map(|ldap| Directory::open(ldap, metrics.clone())).transpose()?;
        Ok(Some(access))
    }

    fn with_proxies(path: &Path, proxies: Option<Proxies>) -> anyhow::Result<Self> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        Ok(Access {
            path: path.to_owned(),
            users: RwLock::new(Arc::new(read(path, proxies.as_ref())?)),
            key: key.map_err(|_| anyhow::anyhow!("the operating system failed to provide random numbers"))?,
            known: Mutex::default(),
            oidc: None,
            verifying: Verifications::default(),
            throttle: throttle::Throttle::default(),
            dummy_hash: PasswordHash::new("")?,
            proxies,
            directory: None,
        })
    }

    /// The path of the users file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reloads the file. Users who were removed are rejected from now on.
    ///
    /// # Errors
    /// The file cannot be read or parsed. The previous users then stay in effect.
    pub fn reload(&self) -> anyhow::Result<()> {
        let users = Arc::new(read(&self.path, self.proxies.as_ref())?);
        *self.users.write().expect(POISON) = users;
        self.known.lock().expect(POISON).clear();
        self.throttle.forget_failures();
        Ok(())
    }

    /// Returns the name of the user that an `Authorization` header authenticates.
    ///
    /// # Errors
    /// [`Refusal`]
    pub(crate) async fn who(&self, exec: &Exec, authorization: Option<&str>) -> Result<String, Refusal> {
        let authorization = authorization.ok_or(Refusal::Unknown)?;
        let users = self.users.read().expect(POISON).clone();
        if let Some(token) = user_token(authorization) {
            return users.with_token(&of_token(&token)).map(str::to_owned).ok_or(Refusal::Unknown);
        }
        let (name, password) = basic_credentials(authorization).ok_or(Refusal::Unknown)?;
        self.with_password(exec, &users, &name, &password, Caching::RightPasswords).await?;
        Ok(name)
    }

    async fn with_password(
        &self,
        exec: &Exec,
        users: &Arc<Users>,
        name: &str,
        password: &str,
        caching: Caching,
    ) -> Result<(), Refusal> {
        let found = users.password_of(name);
        let credentials = hmac::sign(&self.key, format!("{name}:{password}").as_bytes()).as_ref().to_vec();
        if found.is_some()
            && let Some(is_right) = self.known.lock().expect(POISON).get(&credentials)
        {
            return is_right.then_some(()).ok_or(Refusal::Unknown);
        }
        let hash = found.unwrap_or(&self.dummy_hash).clone();
        let password = password.to_owned();
        let shared =
            self.verifying.join((credentials.clone(), Arc::as_ptr(users).addr())).ok_or(Refusal::Busy)?;
        let is_right: bool =
            *shared.get_or_init(|| exec.run(Lane::Decode, move || hash.is_of(&password))).await;
        if found.is_none() || !is_right && caching == Caching::RightPasswords {
            return Err(Refusal::Unknown);
        }

        let is_current = Arc::ptr_eq(&*self.users.read().expect(POISON), users);
        let mut known = self.known.lock().expect(POISON);
        if known.len() >= CACHED_CREDENTIALS_MAX {
            known.clear();
        }
        if is_current {
            known.insert(credentials, is_right);
        }
        is_right.then_some(()).ok_or(Refusal::Unknown)
    }
}

/// The token in an `Authorization` header with the `Bearer` scheme.
fn bearer_token(authorization: &str) -> Option<&str> {
    let (scheme, token) = authorization.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// A user's token in an `Authorization` header. Splunk's clients send it with the scheme `Splunk`. Elasticsearch's use
/// `ApiKey`, with the token either as it is or as `ID:TOKEN` in Base64.
fn user_token(authorization: &str) -> Option<String> {
    let (scheme, token) = authorization.split_once(' ')?;
    let (is, token) = (|name: &str| scheme.eq_ignore_ascii_case(name), token.trim());
    if is("apikey") {
        let decoded = STANDARD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let key = decoded.as_deref().and_then(|text| text.split_once(':'));
        return Some(key.map_or(token, |(_, key)| key).to_owned());
    }
    (is("bearer") || is("splunk")).then(|| token.to_owned())
}

/// The user name and the password in an `Authorization` header with the `Basic` scheme.
pub fn basic_credentials(authorization: &str) -> Option<(String, String)> {
    let (_, encoded) = authorization.split_once(' ')?;
    (encoded.trim().len() <= CREDENTIALS_BYTES_MAX).then(|| decode_basic(authorization))?
}

/// Like [`basic_credentials`], for any size that a header can have.
fn decode_basic(authorization: &str) -> Option<(String, String)> {
    let (_, encoded) =
        authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, password) = decoded.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// The HMAC of credentials, and the address of the users against which they are verified.
type Attempt = (Vec<u8>, usize);

/// The password verifications that are running or queued. Requests with equal credentials share one.
#[derive(Debug, Default)]
struct Verifications(Mutex<BTreeMap<Attempt, Weak<OnceCell<bool>>>>);

impl Verifications {
    /// The place for the result, or `None` if too many others are pending.
    fn join(&self, attempt: Attempt) -> Option<Arc<OnceCell<bool>>> {
        let mut pending = self.0.lock().expect(POISON);
        if let Some(shared) = pending.get(&attempt).and_then(Weak::upgrade) {
            return Some(shared);
        }

        pending.retain(|_, result| result.strong_count() > 0);
        let result: Arc<OnceCell<bool>> = (pending.len() < VERIFYING_MAX).then(Arc::default)?;
        pending.insert(attempt, Arc::downgrade(&result));
        Some(result)
    }
}

fn read(path: &Path, proxies: Option<&Proxies>) -> anyhow::Result<Users> {
    let wrong = || format!("failed to load the users file `{}`", path.display());
    let bytes = std::fs::metadata(path).with_context(wrong)?.len();
    anyhow::ensure!(
        bytes <= FILE_BYTES_MAX,
        "the users file `{}` is too large: {bytes} bytes, limit {FILE_BYTES_MAX}",
        path.display()
    );
    let text = grapevine_base::tls::text::read(path).with_context(wrong)?;
    let user_header = proxies.and_then(|proxies| proxies.0.user_header.as_ref());
    let credentials = user_header.map_or(Credentials::Required, |_| Credentials::Optional);
    Users::parse_with(&text, credentials).map_err(anyhow::Error::msg).with_context(wrong)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use futures_util::future::join_all;
    use grapevine_base::runtime::exec::Exec;

    use super::hash::{PasswordHash, of_token, token_text};
    use super::{Access, Refusal, VERIFYING_MAX};

    fn basic(text: &str) -> String {
        format!("Basic {}", STANDARD.encode(text))
    }

    #[tokio::test]
    async fn users_authenticate_by_password_or_token_until_the_file_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users.toml");
        let hash = PasswordHash::with_rounds("hush", NonZeroU32::new(5).unwrap()).unwrap().to_text();
        let token = token_text(&of_token("t"));
        let text = format!(
            "[users.a]\npassword = '{hash}'\ntenants = ['x']\nmay = ['read']\n\
             [users.b]\ntoken = '{token}'\ntenants = ['*']\nmay = ['write']"
        );
        std::fs::write(&path, &text).unwrap();
        let access = Access::open(&path).unwrap();
        let exec = Exec::inline();
        let name = async |shown: Option<String>| access.who(&exec, shown.as_deref()).await;
        for _ in 0..2 {
            assert_eq!(name(Some(basic("a:hush"))).await.as_deref(), Ok("a"));
            assert_eq!(name(Some("bearer t".into())).await.as_deref(), Ok("b"));
            for shown in ["a:hus", "a:", "b:t", "c:hush", "a"] {
                assert_eq!(name(Some(basic(shown))).await, Err(Refusal::Unknown), "{shown}");
            }
            for shown in ["", "Basic", "Basic !", "Bearer x", "Digest t", "Bearer"] {
                assert_eq!(name(Some(shown.into())).await, Err(Refusal::Unknown), "{shown}");
            }
        }
        std::fs::write(&path, "nonsense").unwrap();
        access.reload().unwrap_err();
        assert_eq!(name(Some(basic("a:hush"))).await.as_deref(), Ok("a"), "a broken file changes nothing");
        std::fs::write(&path, text.replace("[users.a]", "[users.z]")).unwrap();
        access.reload().unwrap();
        assert_eq!(name(Some(basic("a:hush"))).await, Err(Refusal::Unknown));
        assert_eq!(name(None).await, Err(Refusal::Unknown));
    }

    #[tokio::test]
    async fn equal_credentials_share_a_verification_and_different_ones_are_limited() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users.toml");
        let hash = PasswordHash::with_rounds("hush", NonZeroU32::new(5000).unwrap()).unwrap().to_text();
        std::fs::write(&path, format!("[users.a]\npassword = '{hash}'\ntenants = ['x']\nmay = ['read']"))
            .unwrap();
        let (access, exec) = (Access::open(&path).unwrap(), Exec::threads());
        let login = async |password: String| access.who(&exec, Some(&basic(&format!("a:{password}")))).await;

        let right = join_all((0..100).map(|_| login("hush".to_owned()))).await;
        assert!(right.iter().all(Result::is_ok), "{right:?}");

        let _others = Vec::from_iter((0..VERIFYING_MAX).map(|n| access.verifying.join((Vec::new(), n))));
        assert_eq!(login("guess".to_owned()).await, Err(Refusal::Busy));
    }
}
