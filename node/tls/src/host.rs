//! How a joined host verifies its server, and for which names the server needs public CAs.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::trust::{accepts, public_roots, without_resumption};
use super::verifier::Verifier;

/// What has vouched for a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anchor {
    /// A private CA or the server's own certificate, in DER.
    Certificate(Vec<u8>),
    PublicCa,
}

/// The anchor of the last certificate that a client has accepted. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct UsedAnchor(Arc<Mutex<Option<Anchor>>>);

impl UsedAnchor {
    pub fn get(&self) -> Option<Anchor> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set(&self, anchor: Anchor) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(anchor);
    }
}

/// What changes the trust that a host's token or CA file gives. Certificates are in DER.
#[derive(Clone, Debug, Default)]
pub struct HostTrust {
    /// These are trusted in addition.
    pub learned: Vec<Vec<u8>>,
    /// These are not trusted, even if the CA file has them.
    pub withdrawn: Vec<Vec<u8>>,
    pub trusts_public_cas: bool,
    pub used: UsedAnchor,
}

impl HostTrust {
    /// The configuration for a host with these certificates, which may have been read from `file`.
    pub fn config(self, certificates: Vec<CertificateDer<'static>>, file: Option<&Path>) -> ClientConfig {
        let public = public_roots(self.trusts_public_cas);

        without_resumption(Verifier::of_host(public, certificates, file.map(Path::to_owned), self))
    }
}

/// Whether a name, which may start with `*.`, stands for the host of a URL.
pub fn name_matches(name: &str, host: &str) -> bool {
    fn normal(name: &str) -> &str {
        name.trim_matches(['[', ']']).trim_end_matches('.')
    }
    let (name, host) = (normal(name), normal(host));

    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// The names in a server's certificate, if this host's public CAs vouch for it and none of `private` does.
pub fn public_names(private: &[CertificateDer<'static>], chain: &[CertificateDer<'_>]) -> Vec<String> {
    let names = chain.first().and_then(|own| subject_names(own)).unwrap_or_default();
    let sample =
        names.iter().map(|name| name.replace('*', "a")).find(|name| ServerName::try_from(&**name).is_ok());
    let is_public = sample.is_some_and(|name| {
        !accepts(private.to_vec(), false, chain, &name) && accepts(Vec::new(), true, chain, &name)
    });

    if is_public { names } else { Vec::new() }
}

fn subject_names(certificate: &[u8]) -> Option<Vec<String>> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let (_, SubjectAltName(subjects)) =
        certificate.tbs_certificate().get_extension::<SubjectAltName>().ok()??;
    let text = |subject: &GeneralName| match subject {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(ip) => {
            let short = <[u8; 4]>::try_from(ip.as_bytes()).map(std::net::IpAddr::from);
            let address = short.or_else(|_| <[u8; 16]>::try_from(ip.as_bytes()).map(std::net::IpAddr::from));

            Some(address.ok()?.to_string())
        }
        _ => None,
    };

    Some(subjects.iter().filter_map(text).collect())
}

/// The subject of a certificate in DER.
pub fn subject(certificate: &[u8]) -> Option<String> {
    Some(Certificate::from_der(certificate).ok()?.tbs_certificate().subject().to_string())
}

#[cfg(test)]
mod tests {
    use super::{name_matches, subject_names};

    #[test]
    fn a_wildcard_stands_for_exactly_one_label() {
        for (name, host, expected) in [
            ("logs.example.com", "LOGS.example.com.", true),
            ("logs.example.com", "a.logs.example.com", false),
            ("*.example.com", "logs.example.com", true),
            ("*.example.com", "a.logs.example.com", false),
            ("*.example.com", "example.com", false),
            ("*", "logs", false),
            ("::1", "[::1]", true),
        ] {
            assert_eq!(name_matches(name, host), expected, "{name} {host}");
        }
    }

    #[test]
    fn the_names_of_a_certificate_include_its_addresses() {
        let names = ["*.example.com", "192.0.2.1", "2001:db8::1"].map(str::to_owned);
        let certificate = rcgen::generate_simple_self_signed(names.clone()).unwrap().cert;

        assert_eq!(subject_names(certificate.der()).unwrap(), names);
    }
}
