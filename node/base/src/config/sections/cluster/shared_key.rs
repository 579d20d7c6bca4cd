//! Reads the cluster key from `cluster.key` or `cluster.key_file`.

use anyhow::{Context, Result, bail, ensure};
use grapevine_gossip::identity::{ClusterKey, InvalidToken, JoinToken};
use grapevine_storage::durable;

use super::Cluster;

/// The shortest secret: 128 bits in hexadecimal.
const SECRET_BYTES_MIN: usize = 32;
/// The longest secret. A larger file is most likely the wrong one.
const SECRET_BYTES_MAX: usize = 64 << 10;

impl Cluster {
    /// Whether `key` or `key_file` is set.
    pub fn has_shared_key(&self) -> bool {
        !self.key.reveal().is_empty() || !self.key_file.as_os_str().is_empty()
    }

    /// The configured key, if there is one. Errors never contain it.
    pub fn shared_key(&self) -> Result<Option<ClusterKey>> {
        if !self.has_shared_key() {
            return Ok(None);
        }
        let text = self.key.reveal();
        ensure!(
            self.join.reveal().is_empty() && (text.is_empty() || self.key_file.as_os_str().is_empty()),
            "more than one of `cluster.key`, `cluster.key_file` and `cluster.join` is set; keep only one"
        );
        // Without peers, each node would silently form its own cluster.
        ensure!(
            !self.peers.is_empty(),
            "a cluster key is set, but `cluster.peers` is not; set it to the DNS name or the addresses of the nodes"
        );
        if !text.is_empty() {
            return parse(text.as_bytes()).map(Some).context("invalid `cluster.key`");
        }
        let read = || {
            let secret = durable::read(&self.key_file, SECRET_BYTES_MAX as u64 + 1)?;
            parse(&secret.context("the file does not exist")?)
        };
        read()
            .map(Some)
            .with_context(|| format!("failed to read the cluster key from `{}`", self.key_file.display()))
    }
}

fn parse(secret: &[u8]) -> Result<ClusterKey> {
    ensure!(secret.len() <= SECRET_BYTES_MAX, "the key is longer than {SECRET_BYTES_MAX} bytes");
    let secret = secret.trim_ascii();
    let text = String::from_utf8_lossy(secret);
    if text.split_whitespace().any(|word| word.parse::<JoinToken>() == Err(InvalidToken::Invitation)) {
        bail!("an invitation is not a key; use the output of `grapevine cluster token`");
    }
    match text.split('@').next().unwrap_or_default().parse() {
        Ok(key) => Ok(key),
        Err(InvalidToken::Prefix) if secret.len() >= SECRET_BYTES_MIN => Ok(ClusterKey::from_secret(secret)),
        Err(InvalidToken::Prefix) => bail!(
            "the key has {} characters, but needs at least {SECRET_BYTES_MIN}; generate one with `openssl rand -hex 32`",
            secret.len()
        ),
        // Deriving a key from a mistyped token would start another cluster.
        Err(_) => bail!("the token is damaged; copy the whole output of `grapevine cluster token`"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use grapevine_gossip::identity::{ClusterKey, Invitation};

    use super::parse;
    use crate::config::Config;

    const SECRET: &str = "0123456789abcdefghijklmnopqrstuv";

    fn key(settings: &[(&str, &str)]) -> Result<ClusterKey, String> {
        let settings = [("peers", "a")].iter().chain(settings);
        let flags = settings.map(|(key, value)| (format!("cluster.{key}"), (*value).to_owned()));
        let config = Config::load("", [], flags).unwrap();
        assert!(!config.to_toml().contains(SECRET));
        config.cluster.shared_key().map(Option::unwrap).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn a_secret_yields_the_same_key_from_every_source_and_in_every_release() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{SECRET}\r\n")).unwrap();
        let derived = key(&[("key", SECRET)]).unwrap();
        assert!(
            derived
                .expose()
                .starts_with("gv1-da6845df5b0f5afe6840b97a9ec0a36f2ce1624481ec54480efc5ab00f2f7a84")
        );
        assert_eq!(key(&[("key_file", file.path().to_str().unwrap())]).unwrap(), derived);
        assert_eq!(key(&[("key", &format!("{}@b:1", derived.expose()))]).unwrap(), derived);
        assert_ne!(parse(&[0xfe; 32]).unwrap(), parse(&[0xff; 32]).unwrap());
    }

    #[test]
    fn an_unusable_key_is_rejected_without_being_repeated() {
        let check = |settings: &[(&str, &str)], part: &str| {
            let error = key(settings).unwrap_err();
            assert!(error.contains(part) && !error.contains(&SECRET[1..]), "{error}");
        };
        let valid = ClusterKey::from_bytes([7; 32]);
        let invitation =
            Invitation::new(&valid, Duration::from_secs(1 << 31), vec!["a:1".to_owned()]).unwrap();
        check(&[("key", &SECRET[1..])], "has 31 characters");
        check(&[("key", &valid.expose()[..60])], "the token is damaged");
        check(&[("key", &invitation.expose())], "an invitation is not a key");
        check(&[("key", SECRET), ("peers", "")], "`cluster.peers` is not");
        check(&[("key", SECRET), ("key_file", "a")], "keep only one");
        check(&[("key_file", "/nonexistent")], "`/nonexistent`: the file does not exist");
        check(&[("key_file", "/dev/null")], "has 0 characters");
        check(&[("key_file", "/dev/zero")], "longer than");
    }
}
