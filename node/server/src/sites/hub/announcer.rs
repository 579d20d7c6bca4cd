//! Tells joined hosts the URLs and certificates of all nodes, and finds the hosts that have not learned them.
//!
//! A host that reports to another node does not depend on this one, so each node tracks only the reports that it receives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_base::runtime::exec::lock;
use grapevine_base::tls::host::name_matches;
use grapevine_pipeline::host_protocol::{Announcement, REPORT_INTERVAL};
use rustls::pki_types::CertificateDer;
use tokio::sync::{Notify, OnceCell};
use tokio::time::Instant;
use url::Url;
use xxhash_rust::xxh3::xxh3_64;

use super::Hub;
use super::json::{PlannedChange, UninformedHosts};
use super::urls::{NodeTrust, parse_urls};
use crate::hosts::json::{HostState, HostStatus};

/// Maximum size of the certificates in an announcement, in DER. An agent reads 64 KiB of a response.
const CERTIFICATES_BYTES_MAX: usize = 32 << 10;
/// Maximum size of the names in an announcement.
const NAMES_BYTES_MAX: usize = 4 << 10;
/// The time within which a running agent has reported, even over a slow link.
const RECENT: Duration = REPORT_INTERVAL.saturating_mul(2);
/// Above this number of hosts, which is twice the size of the list, those without a recent report are forgotten.
const HOSTS_MAX: usize = 40_000;

/// When a host last reported to this node, and the version of the announcement that it had.
type LastReport = (Instant, Option<u32>);

#[derive(Debug)]
pub(super) struct Announcer {
    started: Instant,
    /// What `grapevine setup` is about to change to. It lasts until the restart that makes the change.
    planned: Mutex<PlannedChange>,
    /// By tenant and name.
    reports: Mutex<BTreeMap<(String, String), LastReport>>,
    /// Notified when the first host asks, so that the node follows the reports of its peers.
    pub(super) is_needed: Notify,
    first_refresh: OnceCell<()>,
}

impl Announcer {
    pub(super) fn new() -> Self {
        Announcer {
            started: Instant::now(),
            planned: Mutex::default(),
            reports: Mutex::default(),
            is_needed: Notify::new(),
            first_refresh: OnceCell::new(),
        }
    }
}

impl Hub {
    /// Announces the private CA of the chain that this node serves, if the chain or `pinned` has it.
    pub fn announce_certificates(&self, chain: &[CertificateDer<'_>], pinned: &[CertificateDer<'_>]) {
        self.urls.set_certificates(chain, pinned);
    }

    /// Announces the names in the certificate that this node serves, if public CAs vouch for it, or else none.
    pub fn announce_public_names(&self, names: Vec<String>) {
        self.urls.set_public_names(names);
    }

    /// How hosts verify each node, as far as this one knows.
    fn trust_of_nodes(&self) -> Vec<NodeTrust> {
        self.fleet.peers.iter().flat_map(|peers| peers.trust()).chain([self.urls.trust()]).collect()
    }

    /// The hosts of those base URLs for which public CAs vouch.
    pub(crate) fn public_ca_names_among(&self, urls: &[String]) -> Vec<String> {
        let names: Vec<String> =
            self.trust_of_nodes().into_iter().flat_map(|trust| trust.public_ca_names).collect();
        let hosts = hosts_of(urls).filter(|host| names.iter().any(|name| name_matches(name, host)));

        BTreeSet::from_iter(hosts).into_iter().collect()
    }

    /// Records the version of the announcement in a report of a joined host.
    pub(crate) fn record_host_version(&self, tenant: &str, name: &str, version: Option<u32>) {
        let mut reports = lock(&self.announcer.reports);
        if reports.len() > HOSTS_MAX {
            reports.retain(|_, (at, _)| at.elapsed() < RECENT);
        }

        reports.insert((tenant.to_owned(), name.to_owned()), (Instant::now(), version));
    }

    pub(crate) async fn announcement(&self) -> Announcement {
        let refresh = async || {
            self.announcer.is_needed.notify_one();
            self.fleet.refresh().await;
        };
        self.announcer.first_refresh.get_or_init(refresh).await;

        let trust = self.trust_of_nodes();
        let mut of_nodes: Vec<Vec<u8>> = trust.iter().flat_map(|trust| trust.certificates.clone()).collect();
        of_nodes.sort();

        let planned = lock(&self.announcer.planned).clone();
        let urls = self.urls_for_site(planned.urls.clone(), true).await;
        let mut announcement = Announcement { urls, ..Announcement::default() };

        let mut bytes: usize = 0;
        for certificate in planned.certificates.iter().chain(&of_nodes) {
            let text = STANDARD.encode(certificate);
            if bytes + certificate.len() <= CERTIFICATES_BYTES_MAX
                && !announcement.certificates.contains(&text)
            {
                bytes += certificate.len();
                announcement.certificates.push(text);
            }
        }

        let names = trust.into_iter().flat_map(|trust| trust.public_ca_names).chain(planned.public_ca_names);
        announcement.public_ca_names = names_within_limit(names.collect(), &announcement.urls);

        // Without names, the version is that of a node of 0.6.0, so that hosts which move between both save nothing.
        let mut content = [announcement.urls.join(" "), announcement.certificates.join(" ")].join("\n");
        content.extend(announcement.public_ca_names.iter().map(|name| format!("\n{name}")));
        announcement.version = (xxh3_64(content.as_bytes()) as u32).max(1);
        announcement
    }

    /// Adds a change to the announcement, and returns the joined hosts that it may still cut off. `now` is in Unix nanoseconds.
    pub(crate) async fn announce_change(
        &self,
        change: PlannedChange,
        hosts: &[HostStatus],
        now: i64,
    ) -> Result<UninformedHosts> {
        let bytes: usize = change.certificates.iter().map(Vec::len).sum();
        ensure!(
            bytes <= CERTIFICATES_BYTES_MAX,
            "the certificates are larger than {CERTIFICATES_BYTES_MAX} bytes"
        );
        let urls = parse_urls(&change.urls)?;
        *lock(&self.announcer.planned) = PlannedChange { urls, ..change };

        let version = self.announcement().await.version;
        let may_use_others = self.nodes() > 1 && self.announcer.started.elapsed() >= RECENT;
        let reports = lock(&self.announcer.reports);
        let mut uninformed = UninformedHosts::default();

        for host in hosts.iter().filter(|host| host.is_joined && host.state != HostState::Revoked) {
            let last = reports.get(&(host.tenant.clone(), host.name.clone()));
            let last_seen = host.last_seen.as_ref().and_then(|time| time.parse::<jiff::Timestamp>().ok());
            let is_running = !host.is_stopped
                && last_seen.is_some_and(|time| {
                    i128::from(now) - time.as_nanosecond() < RECENT.as_nanos().cast_signed()
                });
            let uses_others =
                may_use_others && is_running && last.is_none_or(|(at, _)| at.elapsed() >= RECENT);
            if uses_others || last.is_some_and(|(_, known)| *known == Some(version)) {
                continue;
            }

            uninformed.names.push(host.name.clone());
            uninformed.are_learning |= is_running && last.is_none_or(|(_, known)| known.is_some());
        }
        Ok(uninformed)
    }
}

fn hosts_of(urls: &[String]) -> impl Iterator<Item = String> {
    urls.iter().filter_map(|url| Some(Url::parse(url).ok()?.host_str()?.trim_matches(['[', ']']).to_owned()))
}

/// A certificate can have hundreds of names, so those of the announced URLs come first.
fn names_within_limit(names: BTreeSet<String>, urls: &[String]) -> Vec<String> {
    let hosts: Vec<String> = hosts_of(urls).collect();
    let (used, others): (Vec<String>, Vec<String>) =
        names.into_iter().partition(|name| hosts.iter().any(|host| name_matches(name, host)));

    let mut bytes = 0;
    let fits = |name: &String| {
        bytes += name.len() + 3;
        bytes <= NAMES_BYTES_MAX
    };
    used.into_iter().chain(others).take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::{NAMES_BYTES_MAX, names_within_limit};

    #[test]
    fn a_certificate_with_many_names_does_not_displace_those_of_the_urls() {
        let names =
            (0..1000).map(|number| format!("shop-{number}.example")).chain(["zoo.example".to_owned()]);

        let announced = names_within_limit(names.collect(), &["https://zoo.example:3100".to_owned()]);

        assert_eq!(announced[0], "zoo.example");
        assert!(announced.len() > 100 && announced.concat().len() < NAMES_BYTES_MAX);
    }
}
