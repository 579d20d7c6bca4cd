//! The URLs and certificates that a joined host has learned, and the file that keeps them across restarts.

use std::path::{Path, PathBuf};

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_pipeline::host_protocol::{Announcement, PUSH_PATH};
use ring::hmac;
use serde::{Deserialize, Serialize};
use url::{Host, Url};
use xxhash_rust::xxh3::xxh3_64;

use super::trust::Trust;
use crate::config::Client;
use crate::files::positions;
use crate::send::store::{Joined, Receipt};

/// The number of announced URLs, and of former URLs, that are kept.
const URLS_MAX: usize = 16;
/// Follows the name of the positions file and a dot in the name of each client's file.
const FILE_PREFIX: &str = "servers-";

/// All URLs are those of the push API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Known {
    /// The version of the last announcement.
    pub(super) version: u32,
    /// The URL that worked last.
    pub(super) working: String,
    announced: Vec<String>,
    /// The URLs that are no longer announced, the latest first. They remain a fallback, because an announcement may be wrong.
    former: Vec<String>,
    #[serde(flatten)]
    pub(super) trust: Trust,
    /// The name of the host, if it was renamed after its join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) new_name: Option<String>,
    /// The receipt of the last push before the last report.
    pub(super) receipt: Option<i64>,
}

impl Known {
    /// For a host that has learned nothing.
    pub(super) fn empty() -> Known {
        Known { trust: Trust::empty(), ..Known::default() }
    }

    /// Takes an announcement that has arrived from the URL `source`. `now` is in Unix seconds.
    pub(super) fn learn(&mut self, announcement: Announcement, source: &str, now: i64) {
        let mut urls: Vec<Url> =
            announcement.urls.iter().filter_map(|base| format!("{base}{PUSH_PATH}").parse().ok()).collect();

        // On another host, or through a tunnel, a loopback URL of a node leads to an unrelated program.
        let source: Option<Url> = source.parse().ok().filter(is_loopback);
        let is_on_node =
            |source: &Url| urls.iter().any(|url| is_loopback(url) && url.port() == source.port());
        let allows_plain =
            source.as_ref().is_some_and(|source| source.scheme() == "http" && is_on_node(source));
        urls.retain(|url| match url.scheme() {
            "https" => source.is_some() || !is_loopback(url),
            "http" => allows_plain && is_loopback(url),
            _ => false,
        });

        let announced = first_distinct(urls.into_iter().map(String::from), URLS_MAX);
        let earlier = self.announced.drain(..).chain(self.former.drain(..));
        self.former = first_distinct(earlier.filter(|url| !announced.contains(url)), URLS_MAX);
        self.announced = announced;
        self.trust.learn(announcement.certificates, announcement.public_ca_names, now);
        self.version = announcement.version;
    }

    /// The URLs besides the working one, in the order in which they are tried.
    pub(super) fn alternatives(&self, configured: &[Url]) -> Vec<String> {
        let announced = self.announced.iter().filter(|_| !injected::is("ignores-announced-urls"));
        let all = announced.map(String::as_str).chain(configured.iter().map(Url::as_str));

        let mut urls: Vec<String> = Vec::new();
        for url in all.chain(self.former.iter().map(String::as_str)) {
            if url != self.working && !urls.iter().any(|known| known == url) {
                urls.push(url.to_owned());
            }
        }
        urls
    }

    /// `names` is the setting `public_ca_names`.
    pub(super) fn trusts_public_cas(&self, url: &str, names: &[String]) -> bool {
        // A name or an address that the server has given up may now belong to a stranger, whom a public CA would certify.
        let is_current = url == self.working || !self.former.iter().any(|former| former == url);

        is_current && self.trust.trusts_public_cas(&host_of(url), names)
    }

    /// Whether no other known URL has the same host name.
    pub(super) fn is_only_url_of_host(&self, url: &str, configured: &[Url]) -> bool {
        let mut all = self.alternatives(configured).into_iter().chain([self.working.clone()]);

        all.all(|other| other == url || host_of(&other) != host_of(url))
    }

    pub(super) fn joined(&self, url: &str, configured: &[Url], names: &[String], receipt: Receipt) -> Joined {
        // While public CAs are trusted for every name, a configured URL can lead to another web server too.
        let is_learned =
            self.trust.is_inheriting() || configured.iter().all(|configured| configured.as_str() != url);

        Joined { trust: self.trust.for_connection(self.trusts_public_cas(url, names)), is_learned, receipt }
    }
}

pub(super) fn first_distinct(items: impl Iterator<Item = String>, limit: usize) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for item in items {
        if kept.len() < limit && !kept.contains(&item) {
            kept.push(item);
        }
    }

    kept
}

pub(super) fn host_of(url: &str) -> String {
    Url::parse(url).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
}

/// The beginning of the paths of the files in which the clients with these positions keep what they have learned.
pub(crate) fn path_prefix(positions: &Path) -> PathBuf {
    positions.with_added_extension(FILE_PREFIX)
}

pub(super) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.to_canonical().is_loopback(),
        None => false,
    }
}

/// A file with a line of JSON and its signature. The key consists of the credential and the configured URLs, so the file is
/// void after a change of either, and an account that can write next to the positions cannot redirect the credential.
#[derive(Clone, Debug)]
pub(super) struct KnownFile {
    path: PathBuf,
    key: hmac::Key,
}

impl KnownFile {
    pub(super) fn new(positions: &Path, client: &Client, credential: &str) -> KnownFile {
        let key: Vec<&str> = client.urls.iter().map(Url::as_str).chain([credential]).collect();

        KnownFile {
            path: positions
                .with_added_extension(format!("{FILE_PREFIX}{:08x}", xxh3_64(client.name.as_bytes()) as u32)),
            key: hmac::Key::new(hmac::HMAC_SHA256, key.join(" ").as_bytes()),
        }
    }

    /// Returns `None` if there is no valid file.
    pub(super) fn read(&self) -> Option<Known> {
        let text = std::fs::read_to_string(&self.path).ok()?;
        let (json, signature) = text.trim_end().split_once('\n')?;
        hmac::verify(&self.key, json.as_bytes(), &STANDARD.decode(signature).ok()?).ok()?;

        serde_json::from_str(json).ok()
    }

    pub(super) fn write(&self, known: &Known) -> Result<()> {
        let json = serde_json::to_string(known)?;
        let signature = STANDARD.encode(hmac::sign(&self.key, json.as_bytes()));

        positions::replace(&self.path, format!("{json}\n{signature}\n").as_bytes())
    }
}
