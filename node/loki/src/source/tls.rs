//! Sets up TLS for a bucket as Loki's configuration describes it.

use std::sync::Arc;

use anyhow::Result;
use grapevine_base::tls;
use grapevine_storage::chunk_store::S3Client;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use crate::config::stores::Trust;
use crate::report::{Failure, Reporter};

pub(super) fn client(trust: &Trust) -> Result<S3Client> {
    tls::install_crypto();
    let config = match trust {
        Trust::System => return Ok(S3Client::default()),
        Trust::CaFile(path) => tls::trust::system_and_file(path).map_err(|error| {
            Failure::Usage(format!("cannot {error:#}; if it has another path on this host, use --path-map"))
        })?,
        Trust::Any => ClientConfig::builder()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate))
            .with_no_client_auth(),
    };
    Ok(S3Client::default().with_tls(config))
}

pub(super) fn warn_if_unverified(trust: &Trust, url: &str, reporter: &Reporter) {
    if *trust == Trust::Any {
        reporter.warn(format!(
            "the TLS certificate for `{url}` is not verified, because Loki's `insecure_skip_verify` is set"
        ));
    }
}

/// Accepts every server. A signature by an unverified key proves nothing, so signatures are not checked either.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
