//! The TLS configuration of all clients. They treat the certificates of a CA file alike.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore};

use super::on_demand::OnDemand;
use super::pem;
use super::unverified::AnyCertificate;
use super::verifier::Verifier;

/// A TLS configuration that trusts the certificates in a PEM file, both as CAs and as server certificates. The file
/// is read again for each connection.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn config(path: &Path) -> Result<ClientConfig> {
    with_file(RootCertStore::empty(), path)
}

/// Like [`config`], with the CAs of the operating system too. The path may be empty.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn system_and_file(path: &Path) -> Result<ClientConfig> {
    if path.as_os_str().is_empty() { Ok(system()) } else { with_file(system_roots(), path) }
}

/// The [`config`] for a CA file, or [`system`] if the path is empty.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn file_or_system(path: &Path) -> Result<ClientConfig> {
    if path.as_os_str().is_empty() { Ok(system()) } else { config(path) }
}

/// Like [`read`], but an empty path has no certificates.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn read_if_set(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    if path.as_os_str().is_empty() { Ok(Vec::new()) } else { read(path) }
}

/// Reads the certificates in a PEM file.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let action = || format!("read the CA file `{}`", path.display());
    let certificates: Vec<CertificateDer<'static>> = pem::certificates(path).with_context(action)?;
    ensure!(!certificates.is_empty(), "{}: it contains no PEM certificate", action());
    Ok(certificates)
}

/// A TLS configuration that trusts the CAs of the operating system.
pub fn system() -> ClientConfig {
    with_verifier(system_verifier())
}

/// Like [`system`], but reads the CAs only at the first handshake, which spares a short command several milliseconds. A
/// service should read them at its start, because an error under load would leave it without CAs.
pub fn system_on_demand() -> ClientConfig {
    with_verifier(OnDemand::new(system_verifier))
}

fn system_verifier() -> Verifier {
    Verifier::new(system_roots(), Vec::new(), None)
}

/// A TLS configuration that trusts the CAs of the operating system, and `certificates` both as CAs and as server
/// certificates.
///
/// # Errors
/// There is no certificate to trust.
pub fn system_and(certificates: Vec<CertificateDer<'static>>) -> Result<ClientConfig> {
    with_roots(system_roots(), certificates).context("this host has no CA certificates")
}

/// Like [`system_and`], with Mozilla's list of public CAs too. Mail and `grapevine tail` use it, so that they work on a
/// host without CA certificates.
///
/// # Errors
/// There is no certificate to trust.
pub fn bundled_and(certificates: Vec<CertificateDer<'static>>) -> Result<ClientConfig> {
    let mut roots = system_roots();
    roots.roots.extend_from_slice(webpki_roots::TLS_SERVER_ROOTS);
    with_roots(roots, certificates)
}

/// Like [`config`], for certificates that the caller has read, possibly from `file`. Without any, no server is trusted.
pub fn only(certificates: Vec<CertificateDer<'static>>, file: Option<&Path>) -> ClientConfig {
    without_resumption(Verifier::new(RootCertStore::empty(), certificates, file.map(Path::to_owned)))
}

/// Whether a host that trusts `certificates`, and optionally the public CAs, accepts a server's chain for a name.
pub fn accepts(
    certificates: Vec<CertificateDer<'static>>,
    trusts_public_cas: bool,
    chain: &[CertificateDer<'_>],
    name: &str,
) -> bool {
    let (Some((own, intermediates)), Ok(name)) = (chain.split_first(), ServerName::try_from(name)) else {
        return false;
    };
    let verifier = Verifier::new(public_roots(trusts_public_cas), certificates, None);

    verifier.verify_server_cert(own, intermediates, &name, &[], UnixTime::now()).is_ok()
}

/// The CAs of the operating system, or Mozilla's list on a host that has none.
pub(super) fn public_roots(are_trusted: bool) -> RootCertStore {
    if !are_trusted {
        return RootCertStore::empty();
    }

    let mut roots = system_roots();
    if roots.is_empty() {
        roots.roots.extend_from_slice(webpki_roots::TLS_SERVER_ROOTS);
    }
    roots
}

/// A TLS configuration that does not verify servers.
pub fn any_server() -> ClientConfig {
    with_verifier(AnyCertificate)
}

/// Parses the certificate chain and the key that a client or a server presents. Both texts are PEM, and may be the same.
///
/// # Errors
/// The certificate or the key is invalid, or they do not match.
pub fn identity(certificate: &str, key: &str) -> Result<CertifiedKey> {
    let mut chain = pem::parse_certificates(certificate).context("invalid certificate")?;
    let mut beside_key = pem::parse_certificates(key).context("invalid private key")?;
    beside_key.retain(|certificate| !chain.contains(certificate));
    chain.extend(beside_key);

    let key = pem::parse_private_key(key)
        .or_else(|_| pem::parse_private_key(certificate))
        .context("invalid private key")?;
    Ok(CertifiedKey::from_der(chain, key, &super::crypto())?)
}

fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    let mut certificates = rustls_native_certs::load_native_certs().certs;
    // The library misses a certificate that follows a byte order mark.
    if let Some(path) = std::env::var_os("SSL_CERT_FILE") {
        let mut missed = pem::certificates(Path::new(&path)).unwrap_or_default();
        missed.retain(|certificate| !certificates.contains(certificate));
        certificates.extend(missed);
    }
    roots.add_parsable_certificates(certificates);
    roots
}

fn with_roots(roots: RootCertStore, certificates: Vec<CertificateDer<'static>>) -> Result<ClientConfig> {
    let verifier = Verifier::new(roots, certificates, None);
    ensure!(!verifier.is_empty(), "no valid certificate was found");
    Ok(with_verifier(verifier))
}

fn with_file(roots: RootCertStore, path: &Path) -> Result<ClientConfig> {
    let verifier = Verifier::new(roots, read(path)?, Some(path.to_owned()));
    ensure!(!verifier.is_empty(), "read the CA file `{}`: it contains no valid certificate", path.display());
    Ok(without_resumption(verifier))
}

/// A resumed session is not verified, so it would outlive the removal of a certificate from the file.
pub(super) fn without_resumption(verifier: Verifier) -> ClientConfig {
    let mut config = with_verifier(verifier);
    config.resumption = Resumption::disabled();
    config
}

fn with_verifier(verifier: impl ServerCertVerifier + 'static) -> ClientConfig {
    ClientConfig::builder_with_provider(super::crypto())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth()
}
