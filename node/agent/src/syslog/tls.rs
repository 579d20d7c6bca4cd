//! TLS for syslog connections (RFC 5425).

use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use crate::send::push::{install_crypto, without_bom};

/// Builds an acceptor from PEM texts. With `authorities`, senders must present a certificate that one of them signed.
///
/// # Errors
/// A certificate or the key is invalid, or they do not match.
pub fn acceptor(certificate: &str, key: &str, authorities: Option<&str>) -> Result<TlsAcceptor> {
    install_crypto();
    let chain = CertificateDer::pem_slice_iter(&without_bom(certificate)).collect::<Result<Vec<_>, _>>();
    let chain = chain.context("invalid certificate")?;
    let key = PrivateKeyDer::from_pem_slice(&without_bom(key)).context("invalid private key")?;
    let builder = ServerConfig::builder();
    let builder = match authorities {
        None => builder.with_no_client_auth(),
        Some(authorities) => {
            let mut roots = RootCertStore::empty();
            for certificate in CertificateDer::pem_slice_iter(&without_bom(authorities)) {
                roots.add(certificate.context("invalid CA certificate")?)?;
            }
            builder.with_client_cert_verifier(WebPkiClientVerifier::builder(Arc::new(roots)).build()?)
        }
    };
    let mut config = builder.with_single_cert(chain, key)?;
    // Senders never read. If one closes its socket with an unread session ticket in it, its kernel resets the
    // connection and discards the messages that it has not sent yet.
    config.send_tls13_tickets = 0;
    Ok(TlsAcceptor::from(Arc::new(config)))
}
