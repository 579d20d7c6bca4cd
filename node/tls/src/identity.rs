//! A certificate and key whose files are read for each TLS handshake, so that a renewal needs no restart.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use xxhash_rust::xxh3::xxh3_128;

use crate::secret::Secret;
use crate::trust;

/// The certificate that a client or a server presents.
#[derive(Debug)]
pub struct Identity {
    certificate: Secret,
    key: Secret,
    loaded: Mutex<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    /// The hashes of the latest texts, or `None` if they were unreadable. Each change is parsed and logged once.
    hashes: Option<[u128; 2]>,
    /// The latest valid pair. The two files do not match while they are being replaced.
    pair: Arc<CertifiedKey>,
}

impl Identity {
    /// Reads the certificate and the key for the first time.
    pub fn load(certificate: &Secret, key: &Secret) -> Result<Arc<Self>> {
        let texts = read(certificate, key)?;
        let pair = Arc::new(trust::identity(&texts[0], &texts[1])?);
        let loaded = Mutex::new(Loaded { hashes: Some(hash(&texts)), pair });

        Ok(Arc::new(Identity { certificate: certificate.clone(), key: key.clone(), loaded }))
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let texts = read(&self.certificate, &self.key);
        let hashes = texts.as_ref().ok().map(hash);
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);

        if std::mem::replace(&mut loaded.hashes, hashes) != hashes {
            match texts.and_then(|[certificate, key]| trust::identity(&certificate, &key)) {
                Ok(pair) => loaded.pair = Arc::new(pair),
                Err(error) => tracing::warn!(
                    target: "grapevine_agent::identity",
                    certificate = ?self.certificate,
                    error = format!("{error:#}"),
                    "failed to reload a TLS certificate; keeping the previous one"
                ),
            }
        }
        loaded.pair.clone()
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

fn read(certificate: &Secret, key: &Secret) -> Result<[String; 2]> {
    let read = |secret: &Secret| secret.read().with_context(|| format!("failed to read the {secret:?}"));

    Ok([read(certificate)?, read(key)?])
}

fn hash(texts: &[String; 2]) -> [u128; 2] {
    texts.each_ref().map(|text| xxh3_128(text.as_bytes()))
}
