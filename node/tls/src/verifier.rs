//! Verifies a server's certificate against CAs, or by comparing it with the certificates of a CA file.
//!
//! Strict verification rejects three common kinds of private certificate: one from `openssl req -x509`, which is marked as
//! a CA, one of version 1, and one without a subject alternative name. These are accepted only if they are pinned, which
//! means that the CA file contains exactly that certificate. The server must still prove that it has the private key.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::{Certificate, TbsCertificate};

use super::host::{Anchor, HostTrust};
use super::pem;

/// The error for a certificate that no CA can make valid. rustls prints the name of this type.
#[derive(Debug, thiserror::Error)]
#[error("the certificate has no subject alternative name")]
struct NoSubjectAltName;

/// Replaces the errors of rustls that list all supported algorithms as bytes.
#[derive(Debug, thiserror::Error)]
#[error("the certificate is signed with an unsupported algorithm")]
struct UnsupportedCaSignature;

/// What a client trusts at one time.
#[derive(Debug)]
struct Anchors {
    roots: RootCertStore,
    pinned: Vec<CertificateDer<'static>>,
}

impl Anchors {
    fn new(mut roots: RootCertStore, pinned: Vec<CertificateDer<'static>>) -> Self {
        roots.add_parsable_certificates(pinned.iter().cloned());
        Anchors { roots, pinned }
    }
}

#[derive(Debug)]
pub(super) struct Verifier {
    /// The CAs that are trusted besides the pinned certificates.
    public: RootCertStore,
    /// For a joined host, the changes to the pinned certificates. They stay when the file changes.
    host: Option<HostTrust>,
    /// The file from which the pinned certificates are reloaded.
    file: Option<PathBuf>,
    anchors: Mutex<Arc<Anchors>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        public: RootCertStore,
        pinned: Vec<CertificateDer<'static>>,
        file: Option<PathBuf>,
    ) -> Self {
        let anchors = Mutex::new(Arc::new(Anchors::new(public.clone(), pinned)));
        let algorithms = super::crypto().signature_verification_algorithms;
        Verifier { public, host: None, file, anchors, algorithms }
    }

    pub(super) fn of_host(
        public: RootCertStore,
        certificates: Vec<CertificateDer<'static>>,
        file: Option<PathBuf>,
        host: HostTrust,
    ) -> Self {
        let pinned = with_changes(certificates, Some(&host));

        Verifier { host: Some(host), ..Verifier::new(public, pinned, file) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.anchors().roots.is_empty()
    }

    fn anchors(&self) -> Arc<Anchors> {
        self.anchors.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Rereads the file. If it is missing or empty, as while it is replaced, the previous certificates stay in use.
    fn reload(&self) -> Arc<Anchors> {
        // A pipe can be read only once.
        let file = self.file.as_deref().filter(|path| path.is_file());
        let read = file.and_then(|path| pem::certificates(path).ok()).unwrap_or_default();
        let is_complete = !read.is_empty();
        let pinned = with_changes(read, self.host.as_ref());
        let mut anchors = self.anchors.lock().unwrap_or_else(PoisonError::into_inner);
        if is_complete && pinned != anchors.pinned {
            *anchors = Arc::new(Anchors::new(self.public.clone(), pinned));
        }
        anchors.clone()
    }

    /// Accepts a certificate that has been verified, and tells a joined host what has vouched for it.
    fn accept(
        &self,
        anchors: &Anchors,
        (certificate, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        now: UnixTime,
    ) -> ServerCertVerified {
        let is_issuer = |pinned: &CertificateDer<'static>| {
            let roots = Anchors::new(RootCertStore::empty(), vec![pinned.clone()]).roots;

            ParsedCertificate::try_from(certificate).is_ok_and(|parsed| {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &roots,
                    intermediates,
                    now,
                    self.algorithms.all,
                )
                .is_ok()
            })
        };

        if let Some(host) = &self.host {
            let pinned =
                anchors.pinned.iter().find(|pinned| pinned[..] == certificate[..] || is_issuer(pinned));
            host.used.set(pinned.map_or(Anchor::PublicCa, |pinned| Anchor::Certificate(pinned.to_vec())));
        }
        ServerCertVerified::assertion()
    }

    /// The key of a pinned certificate that rustls cannot parse, such as one of version 1.
    fn raw_key(&self, certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
        if !self.anchors().pinned.contains(certificate) || ParsedCertificate::try_from(certificate).is_ok() {
            return None;
        }
        Some(parse(certificate)?.subject_public_key_info().to_der().ok()?.into())
    }
}

/// The certificates of a CA file, with those that a joined host has learned, and without those that were withdrawn.
fn with_changes(
    mut pinned: Vec<CertificateDer<'static>>,
    host: Option<&HostTrust>,
) -> Vec<CertificateDer<'static>> {
    if let Some(host) = host {
        pinned.retain(|certificate| host.withdrawn.iter().all(|withdrawn| withdrawn[..] != certificate[..]));
        pinned.extend(host.learned.iter().cloned().map(CertificateDer::from));
    }

    pinned
}

fn parse(certificate: &[u8]) -> Option<TbsCertificate> {
    Some(Certificate::from_der(certificate).ok()?.tbs_certificate().clone())
}

fn shorten(error: Error) -> Error {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => CertificateError::Other(OtherError(Arc::new(UnsupportedCaSignature))).into(),
        error => error,
    }
}

fn check_dates(fields: &TbsCertificate, time: UnixTime) -> Result<(), CertificateError> {
    let [not_before, not_after] = [fields.validity().not_before, fields.validity().not_after]
        .map(|date| UnixTime::since_unix_epoch(date.to_unix_duration()));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let anchors = self.reload();
        let strict = ParsedCertificate::try_from(certificate).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &anchors.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            verify_server_name(&parsed, name)
        });
        let Err(error) = strict else { return Ok(self.accept(&anchors, (certificate, intermediates), now)) };
        let Some(fields) = parse(certificate) else { return Err(error) };
        check_dates(&fields, now)?;
        let has_names = fields
            .extensions()
            .into_iter()
            .flatten()
            .any(|extension| extension.extn_id == SubjectAltName::OID);
        if !anchors.pinned.contains(certificate) {
            let unnamed = CertificateError::Other(OtherError(Arc::new(NoSubjectAltName)));
            return Err(if has_names { shorten(error) } else { unnamed.into() });
        }
        if has_names {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(self.accept(&anchors, (certificate, intermediates), now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = self.raw_key(certificate) else {
            return crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme does not name the curve, so it stands for several algorithms.
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
        match algorithms
            .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok())
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.raw_key(certificate) {
            Some(key) => crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms),
            None => crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
