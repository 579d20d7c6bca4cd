//! Verifies that a bucket applies the requested server-side encryption. Some services accept the header and ignore it.

use grapevine_macros::compile_once;
use object_store::GetOptions;
use object_store::client::HttpResponse;

use super::{ChunkStore, LOOK_UP, StoreError};

/// The header that requests encryption in an upload, and reports it in a response.
pub(super) const HEADER: &str = "x-amz-server-side-encryption";
/// The values of the header start with this for a KMS key.
const KMS: &str = "aws:kms";

/// The value of [`HEADER`] in a response.
#[derive(Clone, Debug)]
struct Algorithm(String);

/// Copies the header to the extensions of a response, because `object_store` returns only those.
pub(super) fn expose_header(response: &mut HttpResponse) {
    if let Some(value) = response.headers().get(HEADER).and_then(|value| value.to_str().ok()) {
        let algorithm = Algorithm(value.to_owned());
        response.extensions_mut().insert(algorithm);
    }
}

impl ChunkStore {
    /// Whether uploads request server-side encryption.
    pub fn requests_encryption(&self) -> bool {
        self.requested_encryption().is_some()
    }

    fn requested_encryption(&self) -> Option<&str> {
        self.inner.bucket.as_ref()?.encryption.as_deref()
    }

    /// Describes how an object that this client has uploaded lacks the requested encryption, if it does. The text has no
    /// subject, so that the caller can name the store.
    #[compile_once]
    pub async fn encryption_problem(&self, key: &str) -> Result<Option<String>, StoreError> {
        let Some(requested) = self.requested_encryption() else { return Ok(None) };

        let look_up = || async {
            let location = self.key(key)?;
            let options = GetOptions { head: true, ..GetOptions::default() };
            let object = self.bounded(self.inner.store.get_opts(&location, options)).await?;

            Ok(object.extensions.get::<Algorithm>().cloned())
        };
        let applied = self.attempts(LOOK_UP, key, look_up).await?;

        Ok(problem(requested, applied.as_ref().map_or("", |algorithm| &algorithm.0)))
    }
}

fn problem(requested: &str, applied: &str) -> Option<String> {
    let setting = if requested == KMS { "SSE-KMS" } else { "SSE-S3" };

    match applied {
        _ if applied == requested || applied.starts_with(KMS) => None,
        "" => Some(format!("does not report new objects as encrypted, although `sse` requests {setting}")),
        _ => Some(format!("encrypts new objects with {applied:?}, although `sse` requests {setting}")),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_requested_encryption_or_a_kms_key_is_accepted() {
        for (requested, applied, is_accepted) in [
            ("AES256", "AES256", true),
            ("AES256", "aws:kms", true),
            ("aws:kms", "aws:kms:dsse", true),
            ("aws:kms", "AES256", false),
            ("AES256", "", false),
        ] {
            assert_eq!(super::problem(requested, applied).is_none(), is_accepted, "{requested}, {applied}");
        }
    }
}
