//! TLS 1.3 settings for both sides of a connection.
//!
//! Session resumption and early data are disabled, so every connection verifies the certificates, and no
//! unauthenticated data reaches a parser above TLS.

use std::sync::Arc;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
    client::{
        Resumption, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    time_provider::TimeProvider,
};

use super::Identity;

/// The supported protocol versions, newest first. ALPN selects the first one that both sides support.
const PROTOCOLS: [&[u8]; 1] = [b"grapevine/1"];

#[expect(deprecated, reason = "ring is the one crypto library; see deny.toml")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The TLS configuration for incoming connections.
pub(crate) fn server_config(
    identity: &Identity,
    time: Arc<dyn TimeProvider>,
) -> Result<Arc<QuicServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_details(provider(), time)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(client_verifier(identity)?)
        .with_single_cert(identity.chain.clone(), identity.key.clone_key())?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    config.send_tls13_tickets = 0;
    let config = QuicServerConfig::try_from(config).map_err(|error| Error::General(error.to_string()))?;
    Ok(Arc::new(config))
}

pub(super) fn client_verifier(identity: &Identity) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let roots = WebPkiClientVerifier::builder_with_provider(Arc::clone(&identity.roots), provider());
    let inner = roots.build().map_err(|error| Error::General(error.to_string()))?;
    Ok(Arc::new(ClusterVerifier { inner, names: identity.names() }))
}

/// The TLS configuration for outgoing connections.
pub(crate) fn client_config(
    identity: &Identity,
    time: Arc<dyn TimeProvider>,
) -> Result<Arc<QuicClientConfig>, Error> {
    let roots = WebPkiServerVerifier::builder_with_provider(Arc::clone(&identity.roots), provider());
    let inner = roots.build().map_err(|error| Error::General(error.to_string()))?;
    let retired_name = identity.rotation.retired_name.clone();
    let verifier = Arc::new(PeerVerifier { inner, names: identity.names(), retired_name });
    let mut config = ClientConfig::builder_with_details(provider(), time)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    config.resumption = Resumption::disabled();
    let config = QuicClientConfig::try_from(config).map_err(|error| Error::General(error.to_string()))?;
    Ok(Arc::new(config))
}

/// Checks that the identity is valid for TLS, and that its certificate is issued to its cluster.
pub(super) fn check(identity: &Identity) -> Result<(), Error> {
    #[derive(Debug)]
    struct NoTime;
    impl TimeProvider for NoTime {
        fn current_time(&self) -> Option<UnixTime> {
            None
        }
    }
    let Some(own) = identity.chain.first() else { return Err(Error::NoCertificatesPresented) };
    verify_server_name(&ParsedCertificate::try_from(own)?, &identity.name)?;
    server_config(identity, Arc::new(NoTime))?;
    client_config(identity, Arc::new(NoTime)).map(|_| ())
}

pub(super) fn has_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(certificate).is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok())
}

/// Verifies a server certificate as usual, but for the name of any trusted key. It fails with `Revoked`, which no other
/// check returns, if an untrusted certificate shows the retirement mark of this node's key.
#[derive(Debug)]
struct PeerVerifier {
    inner: Arc<WebPkiServerVerifier>,
    names: Vec<ServerName<'static>>,
    retired_name: Option<ServerName<'static>>,
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        requested: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name = self.names.iter().find(|name| has_name(end_entity, name));
        let has_mark = |retired: &ServerName<'_>| has_name(end_entity, retired);
        if name.is_none() && self.retired_name.as_ref().is_some_and(has_mark) {
            return Err(CertificateError::Revoked.into());
        }
        self.inner.verify_server_cert(end_entity, intermediates, name.unwrap_or(requested), ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Accepts a client certificate only if the CA signed it *and* it is issued to this cluster. TLS checks only server
/// names, so without this a client from another cluster with the same PKI would be accepted.
#[derive(Debug)]
struct ClusterVerifier {
    inner: Arc<dyn ClientCertVerifier>,
    names: Vec<ServerName<'static>>,
}

impl ClientCertVerifier for ClusterVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Do not reveal the trusted CAs to unauthenticated clients.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        match self.names.iter().any(|name| has_name(end_entity, name)) {
            true => Ok(verified),
            false => Err(CertificateError::NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // QUIC supports only TLS 1.3.
        Err(Error::InvalidCertificate(CertificateError::BadSignature))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
