//! Detects a bucket with versioning enabled, from the response to a delete. In such a bucket a delete only hides the
//! object, so retention frees no space and deleted lines remain.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};

use super::{encryption, listing};

/// The response header that S3 sets if a delete only added a delete marker.
const HIDDEN: &str = "x-amz-delete-marker";

/// Creates HTTP clients that inspect responses.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions(Arc<AtomicBool>, Option<Arc<rustls::ClientConfig>>);

#[derive(Debug)]
struct Looking {
    client: HttpClient,
    seen: Versions,
}

impl Versions {
    pub(super) fn with_tls(tls: Option<rustls::ClientConfig>) -> Self {
        Versions(Arc::default(), tls.map(Arc::new))
    }

    /// Whether a delete has only hidden an object.
    #[cfg(test)]
    pub(super) fn are_kept(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl HttpConnector for Versions {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        if let Some(tls) = &self.1 {
            // The options of `object_store` cannot express a self-signed server certificate.
            let builder = reqwest::Client::builder()
                .tls_backend_preconfigured(rustls::ClientConfig::clone(tls))
                .http1_only();
            let allows_http = options
                .get_config_value(&object_store::ClientConfigKey::AllowHttp)
                .is_some_and(|value| value == "true");
            let client = builder
                .no_gzip()
                .https_only(!allows_http)
                .connect_timeout(std::time::Duration::from_secs(5))
                .build();
            let client =
                client.map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })?;
            return Ok(HttpClient::new(Looking { client: HttpClient::new(client), seen: self.clone() }));
        }
        let connector = ReqwestConnector::default();
        // A host without `ca-certificates` can still reach a store that does not need them.
        let client = connector
            .connect(options)
            .or_else(|_| connector.connect(&options.clone().with_no_system_certificates(true)))?;
        Ok(HttpClient::new(Looking { client, seen: self.clone() }))
    }
}

#[async_trait]
impl HttpService for Looking {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = listing::is_listing(&request);
        let mut answer = self.client.execute(request).await?;
        if is_listing && answer.status().is_success() {
            return listing::check_page(answer).await;
        }

        encryption::expose_header(&mut answer);

        let is_hidden = answer.headers().get(HIDDEN).is_some_and(|value| value == "true");
        if is_hidden && !self.seen.0.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the bucket has versioning enabled, so retention frees no space and deleted lines remain; add \
                 the lifecycle rule from `grapevine help storage`"
            );
        }
        Ok(answer)
    }
}
