//! The URLs and certificates that a joined host has learned, and the file that keeps them across restarts.

use std::path::{Path, PathBuf};

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use url::{Host, Url};
use xxhash_rust::xxh3::xxh3_64;

use crate::config::Client;
use crate::files::positions;
use crate::host::protocol::{Announcement, PUSH_PATH};
use crate::planted;
use crate::send::store::{Joined, Receipt};

/// The number of announced URLs, of former URLs and of certificates that are kept.
const ITEMS_MAX: usize = 16;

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
    /// In Base64, the latest first. A node may not know all that are in use, so an announcement only adds to them.
    certificates: Vec<String>,
    /// The receipt of the last push before the last report.
    pub(super) receipt: Option<i64>,
}

impl Known {
    /// Takes an announcement that has arrived from the URL `source`.
    pub(super) fn learn(&mut self, announcement: Announcement, source: &str) {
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

        let announced = first_distinct(urls.into_iter().map(String::from));
        let earlier = self.announced.drain(..).chain(self.former.drain(..));
        self.former = first_distinct(earlier.filter(|url| !announced.contains(url)));
        self.announced = announced;
        self.certificates =
            first_distinct(announcement.certificates.into_iter().chain(self.certificates.drain(..)));
        self.version = announcement.version;
    }

    /// The URLs besides the working one, in the order in which they are tried.
    pub(super) fn alternatives(&self, configured: &[Url]) -> Vec<String> {
        let announced = self.announced.iter().filter(|_| !planted::is_named("ignores-announced-urls"));
        let all = announced.map(String::as_str).chain(configured.iter().map(Url::as_str));

        let mut urls: Vec<String> = Vec::new();
        for url in all.chain(self.former.iter().map(String::as_str)) {
            if url != self.working && !urls.iter().any(|known| known == url) {
                urls.push(url.to_owned());
            }
        }
        urls
    }

    /// A name or an address that the server has given up may now belong to a stranger, whom a public CA would certify.
    pub(super) fn trusts_public_cas(&self, url: &str) -> bool {
        url == self.working || !self.former.iter().any(|former| former == url)
    }

    pub(super) fn joined(&self, url: &str, configured: &[Url], receipt: Receipt) -> Joined {
        let certificates = self.certificates.iter().filter_map(|text| STANDARD.decode(text).ok()).collect();
        let is_learned = configured.iter().all(|configured| configured.as_str() != url);

        Joined { certificates, trusts_public_cas: self.trusts_public_cas(url), is_learned, receipt }
    }
}

fn first_distinct(items: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for item in items {
        if kept.len() < ITEMS_MAX && !kept.contains(&item) {
            kept.push(item);
        }
    }

    kept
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
                .with_added_extension(format!("servers-{:08x}", xxh3_64(client.name.as_bytes()) as u32)),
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
