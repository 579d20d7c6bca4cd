//! The TLS configuration of the node's and the commands' clients. All treat the certificates of a CA file alike.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use super::verifier::Verifier;

/// A TLS configuration that trusts the certificates in a PEM file, both as CAs and as server certificates.
///
/// # Errors
/// The file cannot be read or contains no certificate.
pub fn config(path: &Path) -> Result<ClientConfig> {
    with_roots(RootCertStore::empty(), read(path)?)
        .with_context(|| format!("read the CA file `{}`", path.display()))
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
    let certificates: Vec<CertificateDer<'static>> =
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect).with_context(action)?;
    ensure!(!certificates.is_empty(), "{}: it contains no PEM certificate", action());
    Ok(certificates)
}

/// A TLS configuration that trusts the CAs of the operating system.
pub fn system() -> ClientConfig {
    with_verifier(Verifier::new(system_roots(), Vec::new()))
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

fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

fn with_roots(mut roots: RootCertStore, certificates: Vec<CertificateDer<'static>>) -> Result<ClientConfig> {
    roots.add_parsable_certificates(certificates.iter().cloned());
    ensure!(!roots.is_empty(), "no valid certificate was found");
    Ok(with_verifier(Verifier::new(roots, certificates)))
}

fn with_verifier(verifier: Verifier) -> ClientConfig {
    super::install_crypto();
    ClientConfig::builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth()
}
