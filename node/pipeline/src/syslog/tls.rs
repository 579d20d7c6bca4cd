//! TLS for syslog connections (RFC 5425).

use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_tls::identity::Identity;
use grapevine_tls::secret::Secret;
use grapevine_tls::{install_crypto, pem};
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use tokio_rustls::TlsAcceptor;

/// Builds an acceptor that reads the files of the certificate and the key again for each connection. With `authorities`,
/// senders must present a certificate that one of them signed.
///
/// # Errors
/// A certificate or the key is unreadable or invalid, or they do not match.
pub fn reloading_acceptor(
    certificate: &Secret,
    key: &Secret,
    authorities: Option<&str>,
) -> Result<TlsAcceptor> {
    install_crypto();
    let builder = grapevine_tls::server_builder();
    let builder = match authorities {
        None => builder.with_no_client_auth(),
        Some(authorities) => {
            let mut roots = RootCertStore::empty();
            for certificate in pem::parse_certificates(authorities).context("invalid CA certificate")? {
                roots.add(certificate)?;
            }
            builder.with_client_cert_verifier(
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), grapevine_tls::crypto())
                    .build()?,
            )
        }
    };
    let mut config = builder.with_cert_resolver(Identity::load(certificate, key)?);
    // Senders never read. If one closes its socket with an unread session ticket in it, its kernel resets the
    // connection and discards the messages that it has not sent yet.
    config.send_tls13_tickets = 0;
    Ok(TlsAcceptor::from(Arc::new(config)))
}
