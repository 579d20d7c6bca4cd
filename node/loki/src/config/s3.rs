//! Converts the settings of Loki's two S3 clients to connection options.

use anyhow::{Context, Result};
use grapevine_storage::chunk_store::S3Options;
use percent_encoding::percent_decode_str;
use url::Url;

use super::yaml::Yaml;

/// The buckets that a client's settings name. The older client can spread its objects over several.
pub(super) fn buckets<'a>(setting: impl Fn(&str) -> Yaml<'a>, is_thanos: bool) -> Result<Vec<S3Options>> {
    let text = |name: &str| setting(name).text().map(str::to_owned);
    let url = text("s3").map(|url| from_url(&url)).transpose()?.unwrap_or_default();
    let scheme = if setting("insecure").flag() == Some(true) { "http" } else { "https" };
    let with_scheme = |host: String| if host.contains("://") { host } else { format!("{scheme}://{host}") };
    let endpoint = text("endpoint").map(with_scheme).or(url.endpoint);
    let has_domain = endpoint
        .iter()
        .flat_map(|url| Url::parse(url))
        .any(|url| url.domain().is_some_and(|host| host.contains('.')));
    let is_virtual_hosted = match is_thanos {
        true => setting("bucket_lookup_type").text() == Some("virtual-hosted"),
        false => has_domain && setting("s3forcepathstyle").flag() != Some(true),
    };
    let options = S3Options {
        region: text("region").or(url.region).or_else(|| region_of(endpoint.as_deref()?)),
        endpoint,
        access_key_id: text("access_key_id").or(url.access_key_id),
        secret_access_key: text("secret_access_key").or(url.secret_access_key),
        session_token: text("session_token"),
        path_style: !is_virtual_hosted,
        ..S3Options::default()
    };
    let names = text("bucket_name").or(text("bucketnames")).unwrap_or(url.bucket);
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
    Ok(names.map(|name| S3Options { bucket: name.to_owned(), ..options.clone() }).collect())
}

/// Parses `s3://KEY:SECRET@HOST/BUCKET`, where the host is an endpoint or a region.
fn from_url(text: &str) -> Result<S3Options> {
    // The error does not quote the URL, which may contain a secret.
    let url = Url::parse(text).context("the setting `s3` is not a valid URL")?;
    let decode =
        |text: &str| (!text.is_empty()).then(|| percent_decode_str(text).decode_utf8_lossy().into_owned());
    let host = &url[url::Position::BeforeHost..url::Position::AfterPort];
    let is_endpoint = host.contains(['.', ':']);
    let scheme = if url.scheme() == "https" { "https" } else { "http" };
    Ok(S3Options {
        bucket: url.path().trim_matches('/').to_owned(),
        endpoint: is_endpoint.then(|| format!("{scheme}://{host}")),
        region: decode(host).filter(|_| !is_endpoint),
        access_key_id: decode(url.username()),
        secret_access_key: url.password().and_then(decode),
        ..S3Options::default()
    })
}

/// The region in an endpoint such as `https://s3.eu-west-1.amazonaws.com`.
fn region_of(endpoint: &str) -> Option<String> {
    Some(endpoint.strip_suffix(".amazonaws.com")?.rsplit_once('.')?.1.to_owned())
}
