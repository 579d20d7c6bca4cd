//! Configures the client for an S3-compatible bucket: endpoint, credentials and protocol options.

use std::sync::Arc;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::multipart::MultipartStore;
use object_store::{ClientOptions, HeaderMap, HeaderValue, RetryConfig};

use super::S3Client;
use super::error::{ErrorKind, Failure, invalid, of_store};
use super::location::S3Options;
use super::versions::Versions;

/// Creates the client for a bucket. No request is sent yet.
pub(super) fn open(options: &S3Options, client: &S3Client) -> Result<Arc<AmazonS3>, Failure> {
    open_with(options, client, Versions::with_tls(client.tls.clone()))
}

/// Creates a client that sends the encryption headers with every request, if there are any.
pub(super) fn open_repeating_encryption(
    options: &S3Options,
    client: &S3Client,
) -> Result<Option<Arc<dyn MultipartStore>>, Failure> {
    let mut headers = HeaderMap::new();
    for (name, value) in [
        (super::encryption::HEADER, &client.uploads.encryption),
        ("x-amz-server-side-encryption-aws-kms-key-id", &client.uploads.kms_key_id),
    ] {
        if let Some(value) = value {
            headers.insert(name, HeaderValue::from_str(value).map_err(|error| invalid(error.to_string()))?);
        }
    }
    if headers.is_empty() {
        return Ok(None);
    }

    let http = ClientOptions::new().with_default_headers(headers);
    let store: Arc<dyn MultipartStore> =
        build(options, client, Versions::with_tls(client.tls.clone()), http)?;
    Ok(Some(store))
}

/// Creates the client with an observer that detects bucket versioning.
pub(super) fn open_with(
    options: &S3Options,
    settings: &S3Client,
    versions: Versions,
) -> Result<Arc<AmazonS3>, Failure> {
    build(options, settings, versions, ClientOptions::new())
}

fn build(
    options: &S3Options,
    settings: &S3Client,
    versions: Versions,
    http: ClientOptions,
) -> Result<Arc<AmazonS3>, Failure> {
    // This fails only if a provider is already installed, which is fine.
    #[expect(deprecated, reason = "ring is the one crypto library; see deny.toml")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let endpoint = endpoint(options)?;
    // An `http://` endpoint explicitly opts out of TLS.
    let is_plain = endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
    let retries = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    let client = http.with_timeout_disabled().with_allow_http(options.allow_http || is_plain);
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&options.bucket)
        .with_virtual_hosted_style_request(!options.path_style)
        // Packs are deleted one at a time, and not every store supports bulk deletes.
        .with_disable_bulk_delete(true)
        .with_client_options(client)
        .with_http_connector(versions)
        .with_retry(retries);
    if let Some(provider) = settings.provider(options) {
        builder = builder.with_credentials(Arc::new(provider));
    }
    if options.checksums {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    // The type of the keys for encryption is private.
    let named = |name: &str| name.parse::<AmazonS3ConfigKey>().map_err(of_store);
    let set = [
        (named("server_side_encryption")?, &settings.uploads.encryption),
        (named("sse_kms_key_id")?, &settings.uploads.kms_key_id),
        (AmazonS3ConfigKey::Endpoint, &endpoint),
        (AmazonS3ConfigKey::Region, &options.region),
        (AmazonS3ConfigKey::AccessKeyId, &options.access_key_id),
        (AmazonS3ConfigKey::SecretAccessKey, &options.secret_access_key),
        (AmazonS3ConfigKey::Token, &options.session_token),
    ];
    for (key, value) in set {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    for (key, value) in role(options)? {
        builder = builder.with_config(key, value);
    }
    Ok(Arc::new(builder.build().map_err(|error| (ErrorKind::Invalid, error.into()))?))
}

/// The endpoint URL, with the bucket in the host name unless path-style addressing is used.
fn endpoint(options: &S3Options) -> Result<Option<String>, Failure> {
    let Some(endpoint) = &options.endpoint else { return Ok(None) };
    let (scheme, host) = endpoint
        .split_once("://")
        .filter(|(scheme, host)| ["http", "https"].contains(scheme) && !host.is_empty())
        .ok_or_else(|| {
            invalid(format!("invalid endpoint `{endpoint}`; use https://HOST or http://HOST:PORT"))
        })?;
    let bucket = &options.bucket;
    let is_whole = options.path_style || host.starts_with(&format!("{bucket}."));
    Ok(Some(if is_whole { endpoint.clone() } else { format!("{scheme}://{bucket}.{host}") }))
}

/// The client settings for the credential provider. Incomplete settings are rejected, because the client would fall
/// back to the host's own role, which may have different permissions.
fn role(options: &S3Options) -> Result<Vec<(AmazonS3ConfigKey, &str)>, Failure> {
    let is_set = |name: &str| options.role.iter().any(|(known, _)| known == name);
    let pairs = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    ];
    if let Some((given, lacks)) = pairs.into_iter().find(|(given, lacks)| is_set(given) && !is_set(lacks)) {
        return Err(invalid(format!("`{given}` is set but `{lacks}` is not; set both or neither")));
    }
    let key = |name: &str| match name {
        "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Ok(AmazonS3ConfigKey::MetadataEndpoint),
        name => name.to_ascii_lowercase().parse(),
    };
    options
        .role
        .iter()
        .map(|(name, value)| {
            let key = key(name).map_err(|error: object_store::Error| (ErrorKind::Invalid, error.into()))?;
            Ok((key, value.as_str()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{endpoint, open};
    use crate::chunk_store::S3Options;

    fn at(endpoint: &str, path_style: bool) -> S3Options {
        let (bucket, endpoint) = ("logs".to_owned(), Some(endpoint.to_owned()));
        S3Options { bucket, endpoint, path_style, ..S3Options::default() }
    }

    #[test]
    fn the_bucket_is_in_the_host_once_where_it_belongs_there() {
        let table = [
            ("http://minio:9000", true, Some("http://minio:9000")),
            ("https://s3.example.net", false, Some("https://logs.s3.example.net")),
            ("https://logs.s3.example.net", false, Some("https://logs.s3.example.net")),
            ("minio:9000", true, None),
            ("ftp://minio", true, None),
            ("https://", true, None),
        ];
        for (given, path_style, meant) in table {
            let found = endpoint(&at(given, path_style)).ok().flatten();
            assert_eq!(found.as_deref(), meant, "{given}");
        }
        assert_eq!(endpoint(&S3Options::default()).unwrap(), None);
    }

    #[test]
    fn half_a_role_is_refused_rather_than_replaced_by_the_machines() {
        for name in ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI"] {
            let role = vec![(name.to_owned(), "x".to_owned())];
            let (_, error) =
                open(&S3Options { role, ..at("http://127.0.0.1:1", true) }, &super::S3Client::default())
                    .unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
        }
    }
}
