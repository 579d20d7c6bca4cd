//! TLS certificate verification against a CA file, such as `--ca-cert` or `ldap.ca_cert`.
//!
//! A self-signed certificate from `openssl req -x509` is marked as a CA, so strict verification rejects it as
//! a server certificate. It is accepted if the file contains exactly that certificate.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// The object identifier of the subject alternative name extension.
const SUBJECT_ALT_NAME: [u8; 5] = [0x06, 0x03, 0x55, 0x1D, 0x11];

/// A TLS configuration that trusts the certificates in a PEM file, both as CAs and as server certificates.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn config(path: &Path) -> Result<ClientConfig> {
    with_roots(RootCertStore::empty(), read(path)?)
        .with_context(|| format!("read the CA file `{}`", path.display()))
}

/// Reads the certificates in a PEM file.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let action = || format!("read the CA file `{}`", path.display());
    let certificates: Vec<CertificateDer<'static>> =
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect).with_context(action)?;
    ensure!(!certificates.is_empty(), "{}: it contains no PEM certificate", action());
    Ok(certificates)
}

/// A TLS configuration that trusts the CAs of the operating system.
pub fn system() -> ClientConfig {
    ClientConfig::builder().with_root_certificates(system_roots()).with_no_client_auth()
}

/// A TLS configuration that trusts the CAs of the operating system, and `certificates` both as CAs and as server
/// certificates.
///
/// # Errors
/// There is no certificate to trust.
pub fn system_and(certificates: Vec<CertificateDer<'static>>) -> Result<ClientConfig> {
    with_roots(system_roots(), certificates).context("this host has no CA certificates")
}

fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

fn with_roots(mut roots: RootCertStore, certificates: Vec<CertificateDer<'static>>) -> Result<ClientConfig> {
    roots.add_parsable_certificates(certificates.iter().cloned());
    let authorities = WebPkiServerVerifier::builder(Arc::new(roots)).build()?;
    let verifier = Arc::new(TrustedCertificates { authorities, certificates });
    Ok(ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// Trusts the given certificates as CAs and as server certificates.
#[derive(Debug)]
struct TrustedCertificates {
    authorities: Arc<WebPkiServerVerifier>,
    certificates: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for TrustedCertificates {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.authorities.verify_server_cert(certificate, between, name, ocsp, now);
        let expired = |error: &Error| {
            use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
            let Error::InvalidCertificate(why) = error else { return false };
            matches!(why, Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
        };
        match verified {
            Err(error) if self.certificates.contains(certificate) && !expired(&error) => {
                let has_names =
                    certificate.windows(SUBJECT_ALT_NAME.len()).any(|part| part == SUBJECT_ALT_NAME);
                if has_names {
                    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::{ServerName, UnixTime};

    use super::{Arc, CertificateDer, RootCertStore, TrustedCertificates, WebPkiServerVerifier};

    fn certificate(names: &[&str], is_ca: IsCa) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.is_ca = is_ca;
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    /// Whether a server that shows one certificate under a name is believed by who named another.
    fn is_trusted(
        named: &CertificateDer<'static>,
        shown: &CertificateDer<'static>,
        name: &'static str,
    ) -> bool {
        crate::tls::install_crypto();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates([named.clone()]);
        let authorities = WebPkiServerVerifier::builder(Arc::new(roots)).build().unwrap();
        let verifier = TrustedCertificates { authorities, certificates: vec![named.clone()] };
        let name = ServerName::try_from(name).unwrap();
        verifier.verify_server_cert(shown, &[], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn a_self_signed_certificate_is_trusted_for_its_own_names() {
        let authority = || IsCa::Ca(BasicConstraints::Unconstrained);
        for is_ca in [authority(), IsCa::NoCa] {
            let one = certificate(&["node.example"], is_ca);
            assert!(is_trusted(&one, &one, "node.example"));
            assert!(!is_trusted(&one, &one, "other.example"));
            assert!(!is_trusted(&one, &certificate(&["node.example"], authority()), "node.example"));
        }
        let nameless = certificate(&[], authority());
        assert!(is_trusted(&nameless, &nameless, "node.example"));
    }
}
