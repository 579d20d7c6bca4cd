//! The URLs at which sites and hosts reach this node, and the certificates with which hosts verify it.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, OnceLock};

use anyhow::{Context, Result, ensure};
use grapevine_base::config::Config;
use grapevine_base::config::sections::http::Http;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_base::tls::trust;
use grapevine_cluster::Cluster;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::message::NodeUrl;
use crate::sites::link::HubUrl;
use crate::sites::token::URLS_MAX;

/// Maximum length of a URL. All URLs of a hub must fit in one status response.
const URL_BYTES_MAX: usize = 500;

/// Checks and normalizes base URLs.
pub fn parse_urls(urls: &[String]) -> Result<Vec<String>> {
    ensure!(urls.len() <= URLS_MAX, "a hub can have at most {URLS_MAX} URLs, not {}", urls.len());
    let parse = |url: &String| {
        let url = url.parse::<HubUrl>()?.to_string();
        ensure!(url.len() <= URL_BYTES_MAX, "the URL `{url:.50}` is longer than {URL_BYTES_MAX} bytes");
        Ok(url)
    };
    urls.iter().map(parse).collect()
}

/// The configured URLs of this node, or else the one that it derives.
#[derive(Debug)]
pub(super) struct OwnUrls {
    exec: Exec,
    http: Http,
    configured: Vec<String>,
    /// The node's name and advertised address. A standalone node derives no URL, because sites have no other node to try.
    member: Option<(String, IpAddr)>,
    /// The address of the HTTP listener.
    pub(super) listener: OnceLock<SocketAddr>,
    derived: OnceCell<Option<NodeUrl>>,
    /// The setting `hub.public_ca_names`.
    proxy_names: Vec<String>,
    /// What follows from the node's own certificate.
    trust: Mutex<NodeTrust>,
}

/// How hosts verify a node and its reverse proxies.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeTrust {
    /// Private CAs in DER.
    pub(super) certificates: Vec<Vec<u8>>,
    /// The names for which public CAs vouch.
    pub(super) public_ca_names: Vec<String>,
}

impl OwnUrls {
    pub(super) fn new(exec: Exec, config: &Config, cluster: Option<&Cluster>) -> Result<Self> {
        Ok(OwnUrls {
            exec,
            http: config.http.clone(),
            configured: parse_urls(&config.hub.urls).context("invalid `hub.urls`")?,
            member: cluster.map(|cluster| (cluster.me().to_string(), cluster.address().ip())),
            listener: OnceLock::new(),
            derived: OnceCell::new(),
            proxy_names: config.hub.public_ca_names.clone(),
            trust: Mutex::default(),
        })
    }

    pub(super) async fn get(&self) -> Vec<NodeUrl> {
        match self.listener.get().filter(|_| self.configured.is_empty()) {
            Some(listener) => {
                self.derived.get_or_init(|| self.derive(*listener)).await.iter().cloned().collect()
            }
            None => {
                self.configured.iter().map(|url| NodeUrl { url: url.clone(), is_loopback: false }).collect()
            }
        }
    }

    pub(super) fn trust(&self) -> NodeTrust {
        let mut trust = lock(&self.trust).clone();
        trust.public_ca_names.splice(0..0, self.proxy_names.iter().cloned());

        trust
    }

    pub(super) fn set_certificates(&self, chain: &[CertificateDer<'_>], pinned: &[CertificateDer<'_>]) {
        lock(&self.trust).certificates = Vec::from_iter(private_ca(chain, pinned));
    }

    pub(super) fn set_public_names(&self, names: Vec<String>) {
        lock(&self.trust).public_ca_names = names;
    }

    async fn derive(&self, listener: SocketAddr) -> Option<NodeUrl> {
        let (name, advertised) = self.member.as_ref()?;
        let ip = if listener.ip().is_unspecified() { *advertised } else { listener.ip() };
        let address = SocketAddr::new(ip, listener.port());
        let url = if self.http.has_tls() {
            let path = self.http.tls_cert.clone();
            let chain = self.exec.run(Lane::Disk, move || trust::read(&path)).await.ok()?;
            format!("https://{}", certified_authority(chain.first()?, name, address)?)
        } else {
            format!("http://{address}")
        };
        // This rejects plain HTTP to other hosts.
        Some(NodeUrl { url: parse_urls(&[url]).ok()?.pop()?, is_loopback: ip.is_loopback() })
    }
}

/// The self-signed CA at the end of a chain, from the chain itself or from `pinned`.
fn private_ca(chain: &[CertificateDer<'_>], pinned: &[CertificateDer<'_>]) -> Option<Vec<u8>> {
    let issuer = Certificate::from_der(chain.last()?).ok()?.tbs_certificate().issuer().clone();
    let is_root = |der: &[u8]| {
        Certificate::from_der(der).is_ok_and(|ca| {
            *ca.tbs_certificate().subject() == issuer && *ca.tbs_certificate().issuer() == issuer
        })
    };

    let mut candidates = chain.iter().map(|der| &der[..]).chain(pinned.iter().map(|der| &der[..]));
    candidates.find(|der| is_root(der)).map(<[u8]>::to_vec)
}

/// A host and port of this node for which its certificate is valid. Sites send their secret there, so a name is not guessed
/// from a wildcard, or picked from several that may belong to other services.
fn certified_authority(certificate: &[u8], node: &str, address: SocketAddr) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let (_, SubjectAltName(subjects)) =
        certificate.tbs_certificate().get_extension::<SubjectAltName>().ok()??;
    let octets: Vec<u8> = match address.ip() {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    };
    let (mut names, mut has_address): (Vec<&str>, bool) = (Vec::new(), false);
    for subject in &subjects {
        match subject {
            GeneralName::DnsName(name) => names.push(name.as_str()),
            GeneralName::IpAddress(ip) => has_address |= ip.as_bytes() == octets,
            _ => {}
        }
    }
    names.retain(|name| !name.starts_with('*') && (*name != "localhost" || address.ip().is_loopback()));
    let own = names.iter().find(|name| name.split_once('.').is_some_and(|(first, _)| first == node));
    match (own, names.as_slice()) {
        (None, _) if has_address => Some(address.to_string()),
        (Some(name), _) | (None, [name]) => Some(format!("{name}:{}", address.port())),
        (None, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair};

    use super::{certified_authority, private_ca};

    #[test]
    fn only_the_issuer_of_the_certificate_is_announced() {
        let [issuer, other] = ["issuer", "other"].map(|name| {
            let mut parameters = CertificateParams::default();
            parameters.distinguished_name.push(DnType::CommonName, name);
            CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
        });
        let server = CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();

        for (own, pinned, expected) in [
            (server.der(), issuer.der(), Some(&issuer)),
            (server.der(), other.der(), None),
            (other.der(), issuer.der(), Some(&other)),
        ] {
            let found = private_ca(std::slice::from_ref(own), std::slice::from_ref(pinned));

            assert_eq!(found, expected.map(|ca| ca.der().to_vec()));
        }
    }

    #[test]
    fn a_url_is_derived_only_from_a_certified_name_that_must_be_this_node() {
        for (names, expected) in [
            ("n1.example.com n2.example.com 10.0.0.2", Some("n2.example.com:3100")),
            ("logs.example.com 10.0.0.1 10.0.0.2", Some("10.0.0.2:3100")),
            ("localhost logs.example.com", Some("logs.example.com:3100")),
            ("shop.example.com logs.example.com", None),
            ("*.example.com 10.0.0.1", None),
        ] {
            let subjects: Vec<String> = names.split(' ').map(str::to_owned).collect();
            let certificate = rcgen::generate_simple_self_signed(subjects).unwrap().cert;
            let found = certified_authority(certificate.der(), "n2", "10.0.0.2:3100".parse().unwrap());
            assert_eq!(found.as_deref(), expected, "{names}");
        }
    }
}
