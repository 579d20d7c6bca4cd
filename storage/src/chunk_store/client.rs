//! How the client of a bucket verifies the server, where it gets a new access key, and what it requests for uploads.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::S3Options;

/// How long an access key is used before its source is read again.
const KEY_AGE_MAX: Duration = Duration::from_secs(1);

/// The keys that replace those from the sources, by name.
pub(super) type AssignedKey = Arc<std::sync::Mutex<BTreeMap<&'static str, S3Options>>>;
type KeySource = Arc<dyn Fn() -> Option<S3Options> + Send + Sync>;

/// Options of the client for a bucket.
#[derive(Clone, Default)]
pub struct S3Client {
    pub(super) tls: Option<rustls::ClientConfig>,
    keys: Option<KeySource>,
    pub(super) assigned: AssignedKey,
    key_name: &'static str,
    pub(super) uploads: UploadOptions,
}

/// The headers of new objects. `None` leaves the choice to the bucket.
#[derive(Clone, Debug, Default)]
pub struct UploadOptions {
    /// `AES256` or `aws:kms`.
    pub encryption: Option<String>,
    /// The key for `aws:kms`.
    pub kms_key_id: Option<String>,
    /// A class such as `STANDARD_IA`.
    pub storage_class: Option<String>,
}

impl fmt::Debug for S3Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Client").finish_non_exhaustive()
    }
}

impl S3Client {
    /// Verifies servers with this configuration instead of the CAs of the operating system.
    #[must_use]
    pub fn with_tls(self, tls: rustls::ClientConfig) -> Self {
        S3Client { tls: Some(tls), ..self }
    }

    /// Follows a rotation of the access key. `current` may block. While it returns no key, the last one is used.
    #[must_use]
    pub fn with_key_source(self, current: impl Fn() -> Option<S3Options> + Send + Sync + 'static) -> Self {
        let assigned = self.assigned.clone();
        let name = self.key_name;
        let source = move || {
            let key = assigned.lock().ok()?.get(name).cloned();
            key.or_else(&current)
        };

        S3Client { keys: Some(Arc::new(source)), ..self }
    }

    /// A client for one of a node's buckets. The store of any sibling can replace its key by `key_name`.
    #[must_use]
    pub fn sibling(&self, key_name: &'static str, uploads: UploadOptions) -> Self {
        S3Client { assigned: self.assigned.clone(), key_name, uploads, ..S3Client::default() }
    }

    /// The provider that starts with the access key of `options`, if there is one.
    pub(super) fn provider(&self, options: &S3Options) -> Option<RotatingKey> {
        Some(RotatingKey {
            source: self.keys.clone()?,
            current: Mutex::new((Instant::now(), key_of(options.clone())?)),
        })
    }
}

impl super::ChunkStore {
    /// Replaces the access key of all buckets that were opened with the same client, if that has a key source.
    pub fn set_access_key(&self, key: S3Options) {
        self.set_named_access_key("", key);
    }

    /// Replaces the access key of the buckets whose client is a sibling with this name.
    pub fn set_named_access_key(&self, name: &'static str, key: S3Options) {
        self.assigned_key.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert(name, key);
    }
}

fn key_of(options: S3Options) -> Option<Arc<AwsCredential>> {
    Some(Arc::new(AwsCredential {
        key_id: options.access_key_id?,
        secret_key: options.secret_access_key?,
        token: options.session_token,
    }))
}

pub(super) struct RotatingKey {
    source: KeySource,
    current: Mutex<(Instant, Arc<AwsCredential>)>,
}

impl fmt::Debug for RotatingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RotatingKey").finish_non_exhaustive()
    }
}

#[async_trait]
impl CredentialProvider for RotatingKey {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut current = self.current.lock().await;
        if current.0.elapsed() >= KEY_AGE_MAX {
            let source = self.source.clone();
            let key = tokio::task::spawn_blocking(move || source().and_then(key_of)).await;
            *current = (Instant::now(), key.ok().flatten().unwrap_or_else(|| current.1.clone()));
        }
        Ok(current.1.clone())
    }
}
