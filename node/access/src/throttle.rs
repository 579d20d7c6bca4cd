//! Throttles failed logins for each address, and for each user name at an address.
//!
//! An attempt is charged before its password is checked and refunded if the password is right, so that neither parallel
//! requests nor early disconnects avoid the limit. Three rules keep others at the same address from locking a user out:
//!
//! - Tokens and sessions are always checked. That is cheap, and they are too long to guess.
//! - Repeating a wrong password, as a misconfigured agent does, can use only half of an allowance.
//! - A password that has worked from an address keeps working from it. Recognizing it would be a fast way to test guesses,
//!   so those comparisons take turns, and each miss delays the next one by longer than a password hash takes.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::header;
use grapevine_base::runtime::exec::{Exec, lock};
use ring::hmac;
use tokio::time::{Instant, sleep_until};

use super::login::{Attempt, Denial};
use super::principal::Principal;
use super::{Access, POISON, basic_credentials};

/// The allowance of wrong passwords for one user name at one address.
const PER_NAME: Allowance = Allowance { burst: 10, interval: Duration::from_secs(15) };
/// The allowance of wrong passwords for all user names at one address.
const PER_ADDRESS: Allowance = Allowance { burst: 50, interval: Duration::from_secs(3) };
/// The allowance of wrong tokens at one address.
const TOKENS: Allowance = Allowance { burst: 30, interval: Duration::from_secs(3) };
/// How long a wrong guess delays the next comparison with a verified password.
const GUESS_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of entries in each table. When one is full, the half that matters least is forgotten.
const ENTRIES_MAX: usize = 10_000;
/// Maximum number of passwords that are remembered for a user name at an address, to recognize repetitions.
const RECENT_MAX: usize = 8;

/// A keyed hash of a user name or of credentials. The throttle stores neither in clear text.
type Digest = [u8; 16];

/// A number of failures, which is replenished by one in each interval.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    burst: u32,
    interval: Duration,
}

/// What a failure is charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Address,
    Name(Digest),
    Tokens,
}

impl Scope {
    fn allowance(self) -> Allowance {
        match self {
            Scope::Address => PER_ADDRESS,
            Scope::Name(_) => PER_NAME,
            Scope::Tokens => TOKENS,
        }
    }
}

#[derive(Debug)]
struct Bucket {
    /// When the whole allowance is available again.
    full_at: Instant,
    /// The credentials that were charged last, and whether they are known to be wrong.
    recent: VecDeque<(Digest, bool)>,
}

/// Credentials that have worked from an address.
#[derive(Debug)]
struct Verified {
    credentials: Digest,
    used_at: Instant,
    /// The earliest time of the next comparison while the address is throttled.
    turn: Arc<tokio::sync::Mutex<Instant>>,
}

/// A login attempt with a password.
#[derive(Clone, Copy, Debug)]
struct Login {
    source: IpAddr,
    name: Digest,
    /// The name without case and surrounding spaces, which directories ignore.
    folded_name: Digest,
    credentials: Digest,
}

impl Login {
    fn scopes(&self) -> [Scope; 2] {
        [Scope::Address, Scope::Name(self.folded_name)]
    }
}

/// Whether a password may be checked.
#[derive(Debug)]
enum Admission {
    Check,
    /// Retry after this time.
    Reject(Duration),
    /// Only if it equals the verified one, which may be tested in this turn. Otherwise, retry after this time.
    Compare(Arc<tokio::sync::Mutex<Instant>>, Duration),
}

/// The state of the throttle. It does no I/O and does not read the clock.
#[derive(Debug, Default)]
struct Tables {
    buckets: BTreeMap<(IpAddr, Scope), Bucket>,
    verified: BTreeMap<(Digest, IpAddr), Verified>,
}

impl Tables {
    /// How long it takes until one more failure can be charged.
    fn wait(&self, source: IpAddr, scope: Scope, is_repeated: bool, now: Instant) -> Duration {
        let Allowance { burst, interval } = scope.allowance();
        let usable = if is_repeated { burst / 2 } else { burst };
        let Some(bucket) = self.buckets.get(&(source, scope)) else { return Duration::ZERO };
        bucket.full_at.saturating_duration_since(now).saturating_sub(interval * (usable - 1))
    }

    fn charge(&mut self, source: IpAddr, scope: Scope, now: Instant) -> &mut Bucket {
        if !self.buckets.contains_key(&(source, scope)) {
            make_room(&mut self.buckets, |bucket| bucket.full_at);
        }
        let bucket =
            self.buckets.entry((source, scope)).or_insert(Bucket { full_at: now, recent: VecDeque::new() });
        bucket.full_at = bucket.full_at.max(now) + scope.allowance().interval;
        bucket
    }

    /// Charges a wrong token. Returns the time to wait if the allowance is used up.
    fn charge_token(&mut self, source: IpAddr, now: Instant) -> Option<Duration> {
        let wait = self.wait(source, Scope::Tokens, false, now);
        if !wait.is_zero() {
            return Some(wait);
        }
        self.charge(source, Scope::Tokens, now);
        None
    }

    fn is_verified(&self, login: &Login) -> bool {
        let verified = self.verified.get(&(login.name, login.source));
        verified.is_some_and(|verified| verified.credentials == login.credentials)
    }

    fn recent(&mut self, login: &Login) -> Option<&mut VecDeque<(Digest, bool)>> {
        let bucket = self.buckets.get_mut(&(login.source, Scope::Name(login.folded_name)))?;
        Some(&mut bucket.recent)
    }

    fn admit(&mut self, login: &Login, now: Instant) -> Admission {
        let earlier = self
            .recent(login)
            .and_then(|recent| recent.iter().find(|(known, _)| *known == login.credentials).copied());
        let is_repeated = match earlier {
            // These credentials are already charged. A dashboard sends many requests before the first is verified.
            Some((_, false)) => return Admission::Check,
            Some((_, true)) => true,
            None => false,
        };
        let waits = login.scopes().map(|scope| self.wait(login.source, scope, is_repeated, now));
        let wait = waits[0].max(waits[1]);
        if !wait.is_zero() {
            return match self.verified.get(&(login.name, login.source)).filter(|_| !is_repeated) {
                Some(verified) => Admission::Compare(verified.turn.clone(), wait),
                None => Admission::Reject(wait),
            };
        }
        if !self.is_verified(login) {
            self.charge(login.source, Scope::Address, now);
            let recent = &mut self.charge(login.source, Scope::Name(login.folded_name), now).recent;
            recent.retain(|(known, _)| *known != login.credentials);
            recent.truncate(RECENT_MAX - 1);
            recent.push_front((login.credentials, false));
        }
        Admission::Check
    }

    fn note_right(&mut self, login: &Login, now: Instant) {
        let was_charged = self.recent(login).is_some_and(|recent| {
            let at = recent.iter().position(|(known, _)| *known == login.credentials);
            at.and_then(|at| recent.remove(at)).is_some()
        });
        for scope in login.scopes().into_iter().filter(|_| was_charged) {
            if let Some(bucket) = self.buckets.get_mut(&(login.source, scope)) {
                bucket.full_at = bucket.full_at.checked_sub(scope.allowance().interval).unwrap_or(now);
            }
        }
        let key = (login.name, login.source);
        if !self.verified.contains_key(&key) {
            make_room(&mut self.verified, |verified| verified.used_at);
        }
        let credentials = login.credentials;
        let new = || Verified { credentials, used_at: now, turn: Arc::new(tokio::sync::Mutex::new(now)) };
        let verified = self.verified.entry(key).or_insert_with(new);
        (verified.credentials, verified.used_at) = (credentials, now);
    }

    fn note_wrong(&mut self, login: &Login) {
        if self.is_verified(login) {
            self.verified.remove(&(login.name, login.source));
        }
        for (known, is_wrong) in self.recent(login).into_iter().flatten() {
            *is_wrong |= *known == login.credentials;
        }
    }
}

/// If a table is full, removes the half with the earliest times.
fn make_room<K: Ord + Copy, V>(table: &mut BTreeMap<K, V>, time: impl Fn(&V) -> Instant) {
    if table.len() < ENTRIES_MAX {
        return;
    }
    let mut entries: Vec<(Instant, K)> = table.iter().map(|(key, value)| (time(value), *key)).collect();
    entries.sort_unstable();
    for (_, key) in &entries[..ENTRIES_MAX / 2] {
        table.remove(key);
    }
}

/// The address that failures are charged to. One IPv6 host usually controls a whole /64.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// The failed logins that this node has seen recently.
#[derive(Debug, Default)]
pub(super) struct Throttle(Mutex<Tables>);

impl Throttle {
    /// Forgets all failures, because credentials that were wrong may be right now.
    pub(super) fn forget_failures(&self) {
        lock(&self.0).buckets.clear();
    }

    /// Waits until a password may be checked, or returns the time after which the client should retry.
    async fn admit(&self, login: &Login) -> Result<(), Duration> {
        let admission = lock(&self.0).admit(login, Instant::now());
        match admission {
            Admission::Check => Ok(()),
            Admission::Reject(wait) => Err(wait),
            Admission::Compare(turn, wait) => {
                let mut not_before = turn.lock().await;
                if *not_before > Instant::now() {
                    sleep_until(*not_before).await;
                }
                if lock(&self.0).is_verified(login) {
                    return Ok(());
                }
                *not_before = Instant::now() + GUESS_DELAY;
                Err(wait)
            }
        }
    }
}

impl Access {
    /// Like `Access::authenticate`, but rejects a client that has failed too often.
    pub async fn authenticate_throttled(
        &self,
        exec: &Exec,
        attempt: Attempt<'_>,
    ) -> Result<Arc<Principal>, Denial> {
        if let Some(result) = Box::pin(self.token_as_password(exec, attempt)).await {
            return result;
        }

        let authorization = attempt.headers.get(header::AUTHORIZATION);
        let Some((authorization, address)) = authorization.zip(self.client_address(attempt)) else {
            return self.authenticate(exec, attempt).await;
        };
        let (source, tables) = (source_of(address), &self.throttle.0);
        let Some((name, password)) = authorization.to_str().ok().and_then(basic_credentials) else {
            let result = self.authenticate(exec, attempt).await;
            let is_wrong = matches!(result, Err(Denial::Invalid { .. }));
            return match is_wrong.then(|| lock(tables).charge_token(source, Instant::now())).flatten() {
                Some(retry_after) => Err(Denial::Throttled { user: None, retry_after }),
                None => result,
            };
        };
        let login = Login {
            source,
            name: self.digest(&name),
            folded_name: self.digest(&name.trim().to_lowercase()),
            credentials: self.digest(&format!("{name}:{password}")),
        };
        if let Err(retry_after) = self.throttle.admit(&login).await {
            // The request may also have a session cookie, or come from a trusted proxy.
            let mut headers = attempt.headers.clone();
            headers.remove(header::AUTHORIZATION);
            let result = self.authenticate(exec, Attempt { headers: &headers, ..attempt }).await;
            return result.map_err(|_| Denial::Throttled { user: Some(name), retry_after });
        }
        let result = self.authenticate(exec, attempt).await;
        match &result {
            // A user who was authenticated in another way has proved nothing about the password.
            Ok(user) if matches!(user.method, "password" | "ldap") => {
                lock(tables).note_right(&login, Instant::now());
            }
            Err(Denial::Invalid { .. }) => lock(tables).note_wrong(&login),
            _ => {}
        }
        result
    }

    /// Whether a name is in the users file or has logged in with a password. Any other name may be a misplaced secret.
    pub fn is_known_name(&self, name: &str) -> bool {
        if self.users.read().expect(POISON).grant_of_user(name).is_some() {
            return true;
        }
        let digest = self.digest(name);
        let tables = lock(&self.throttle.0);
        let next = tables.verified.range((digest, IpAddr::from([0u8; 4]))..).next();
        next.is_some_and(|((known, _), _)| *known == digest)
    }

    /// A pseudonym for a name. It is the same until the node restarts, and does not reveal the name.
    pub fn pseudonym(&self, name: &str) -> String {
        format!("{:016x}", u128::from_be_bytes(self.digest(name)) >> 64)
    }

    fn digest(&self, text: &str) -> Digest {
        let tag = hmac::sign(&self.key, text.as_bytes());
        std::array::from_fn(|at| tag.as_ref()[at])
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::num::NonZeroU32;
    use std::time::Duration;

    use axum::http::{HeaderMap, header};
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use futures_util::future::join_all;
    use grapevine_base::runtime::exec::Exec;
    use tempfile::TempDir;
    use tokio::time::{Instant, advance};

    use super::{Admission, ENTRIES_MAX, GUESS_DELAY, Login, PER_ADDRESS, PER_NAME, TOKENS, Tables};
    use crate::Access;
    use crate::hash::{PasswordHash, of_token, token_text};
    use crate::login::{Attempt, Denial};

    const HERE: &str = "192.0.2.1";

    /// The users `ada` and `bob` with the password `right`, and one with the token `valid`.
    fn access() -> (Access, TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let hash = PasswordHash::with_rounds("right", NonZeroU32::MIN).unwrap().to_text();
        let user = |name: &str, key: &str, hash: &str| {
            format!("[users.{name}]\n{key} = '{hash}'\ntenants = ['*']\npermissions = ['read']\n")
        };
        let token = token_text(&of_token("valid"));
        let users =
            [user("ada", "password", &hash), user("bob", "password", &hash), user("agent", "token", &token)];
        std::fs::write(dir.path().join("users.toml"), users.concat()).unwrap();
        let access = Access::open(&dir.path().join("users.toml")).unwrap();
        let dummy_hash = PasswordHash::with_rounds("", NonZeroU32::MIN).unwrap();
        (Access { dummy_hash, ..access }, dir)
    }

    /// The HTTP status for `name:password`, for a token, or without credentials.
    async fn status(access: &Access, address: &str, credentials: &str) -> u16 {
        let value = match credentials.contains(':') {
            true => format!("Basic {}", STANDARD.encode(credentials)),
            false => format!("Bearer {credentials}"),
        };
        let mut headers = HeaderMap::new();
        if !credentials.is_empty() {
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
        }
        let attempt = Attempt { headers: &headers, peer: Some(address.parse().unwrap()) };
        match access.authenticate_throttled(&Exec::inline(), attempt).await {
            Ok(_) => 200,
            Err(Denial::Throttled { .. }) => 429,
            Err(_) => 401,
        }
    }

    /// Makes 100 attempts, and returns how many were checked.
    async fn checked(access: &Access, attempt: impl Fn(u32) -> (String, String)) -> u32 {
        let mut checked = 0;
        for (address, credentials) in (0..100).map(attempt) {
            checked += u32::from(status(access, &address, &credentials).await == 401);
        }
        checked
    }

    #[tokio::test(start_paused = true)]
    async fn guesses_for_one_name_are_throttled_at_their_address_until_time_passes() {
        let (access, _dir) = access();
        assert_eq!(checked(&access, |n| (HERE.into(), format!("ada:{n}"))).await, PER_NAME.burst);
        assert_eq!(status(&access, HERE, "ada:right").await, 429, "the password is not checked");
        assert_eq!(status(&access, HERE, "ADA :x").await, 429);
        assert_eq!(status(&access, HERE, "bob:right").await, 200);
        assert_eq!(status(&access, "192.0.2.2", "ada:right").await, 200);
        assert_eq!(status(&access, HERE, "ada:right").await, 429, "it was verified at another address");
        advance(PER_NAME.interval).await;
        assert_eq!(checked(&access, |n| (HERE.into(), format!("ada:x{n}"))).await, 1);
        access.reload().unwrap();
        assert_eq!(status(&access, HERE, "ada:right").await, 200);
    }

    #[tokio::test(start_paused = true)]
    async fn guesses_for_many_names_are_throttled_for_a_whole_ipv6_network() {
        let (access, _dir) = access();
        assert_eq!(status(&access, "2001:db8::a", "ada:right").await, 200);
        let attempt = |n: u32| (format!("2001:db8::{n}:1"), format!("user{n}:x"));
        assert_eq!(checked(&access, attempt).await, PER_ADDRESS.burst);
        for (address, credentials, expected) in [
            ("2001:db8::a", "bob:right", 429),
            ("2001:db8:0:1::a", "bob:right", 200),
            ("2001:db8::a", "ada:right", 200),
            ("2001:db8::a", "valid", 200),
        ] {
            assert_eq!(status(&access, address, credentials).await, expected, "{address} {credentials}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn agents_that_repeat_wrong_credentials_lock_nobody_out() {
        let (access, _dir) = access();
        assert_eq!(checked(&access, |_| (HERE.into(), "ada:old".into())).await, PER_NAME.burst / 2);
        checked(&access, |n| (HERE.into(), format!("agent{}:old", n % 20))).await;
        assert_eq!(checked(&access, |_| (HERE.into(), "old".into())).await, TOKENS.burst);
        assert_eq!(checked(&access, |_| (HERE.into(), String::new())).await, 100);
        for credentials in ["ada:right", "bob:right", "valid"] {
            for _ in 0..100 {
                assert_eq!(status(&access, HERE, credentials).await, 200, "{credentials}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_verified_password_keeps_working_but_cannot_be_guessed_quickly() {
        let (access, _dir) = access();
        assert_eq!(status(&access, HERE, "ada:right").await, 200);
        let began = Instant::now();
        let guesses: Vec<String> = (0..40).map(|n| format!("ada:{n}")).chain(["ada:right".into()]).collect();
        let statuses = join_all(guesses.iter().map(|guess| status(&access, HERE, guess))).await;
        assert_eq!(statuses[PER_NAME.burst as usize..], [[429; 30].as_slice(), &[200]].concat());
        // The clock is virtual, so this is exact.
        assert!(began.elapsed() >= GUESS_DELAY * 30, "{:?}", began.elapsed());
    }

    fn login(source: u32, password: u8) -> Login {
        let source = IpAddr::from(Ipv4Addr::from_bits(source));
        Login { source, name: [0; 16], folded_name: [0; 16], credentials: [password; 16] }
    }

    #[test]
    fn unfinished_attempts_count_once_for_each_password() {
        let (mut tables, now) = (Tables::default(), Instant::now());
        let mut is_checked = |password| matches!(tables.admit(&login(1, password), now), Admission::Check);
        assert!((0..100).all(|_| is_checked(0)));
        assert_eq!((1..100).filter(|password| is_checked(*password)).count(), PER_NAME.burst as usize - 1);
    }

    #[test]
    fn full_tables_keep_the_worst_offender() {
        let (mut tables, now) = (Tables::default(), Instant::now());
        (0..20).for_each(|password| drop(tables.admit(&login(0, password), now)));
        for source in 1..2 * ENTRIES_MAX as u32 {
            tables.admit(&login(source, 0), now);
            tables.note_right(&login(source, 1), now + Duration::from_secs(1));
        }
        assert!(tables.buckets.len() <= ENTRIES_MAX && tables.verified.len() <= ENTRIES_MAX);
        assert!(matches!(tables.admit(&login(0, 99), now), Admission::Reject(_)));
    }
}
