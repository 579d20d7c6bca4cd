//! Checks the pages of a bucket's listing: rejects one that cannot be continued, and removes the keys that the S3 client
//! cannot address.
//!
//! S3 allows keys such as `a//b`, but `object_store` rejects a whole page of a listing because of one. Neither a node
//! nor Loki writes such keys, so they belong to other programs.

use std::sync::LazyLock;

use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use object_store::path::Path as Key;
use regex::bytes::Regex;

/// An object or a folder. A `<` in a name is escaped, so a name cannot imitate a tag.
static ENTRY: LazyLock<Regex> =
    LazyLock::new(|| pattern("(?s-u)<Contents>.*?</Contents>|<CommonPrefixes>.*?</CommonPrefixes>"));
static NAME: LazyLock<Regex> = LazyLock::new(|| pattern("(?-u)<(?:Key|Prefix)>([^<]*)"));
/// An XML character reference to an ASCII control character.
static CONTROL: LazyLock<Regex> =
    LazyLock::new(|| pattern("(?i-u)&#(?:x0*(?:1?[0-9a-f]|7f)|0*(?:[12]?[0-9]|3[01]|127));"));
static TRUNCATED: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i-u)<IsTruncated>\s*(?:true|1)\s*<"));
static TOKEN: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?-u)<NextContinuationToken>\s*[^<\s]"));

/// `object_store` reads only the token, so it would take such a page for the last one.
#[derive(Debug, thiserror::Error)]
#[error(
    "the bucket returned a truncated listing without a continuation token; it must support ListObjectsV2"
)]
struct TruncatedListing;

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is a valid constant")
}

pub(super) fn is_listing(request: &HttpRequest) -> bool {
    request.uri().query().is_some_and(|query| query.split('&').any(|parameter| parameter == "list-type=2"))
}

/// Filters one page. Its continuation token is kept, even if no entry is.
pub(super) async fn check_page(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (parts, body) = response.into_parts();
    let page = body.bytes().await?;
    if TRUNCATED.is_match(&page) && !TOKEN.is_match(&page) {
        return Err(HttpError::new(HttpErrorKind::Decode, TruncatedListing));
    }

    let (mut kept, mut position) = (Vec::<u8>::with_capacity(page.len()), 0);
    for entry in ENTRY.find_iter(&page) {
        if let Some(name) = NAME.captures(entry.as_bytes()).filter(|name| !is_addressable(&name[1])) {
            tracing::debug!(key = ?String::from_utf8_lossy(&name[1]), "skipped an unsupported key in the bucket");
            kept.extend_from_slice(&page[position..entry.start()]);
            position = entry.end();
        }
    }
    kept.extend_from_slice(&page[position..]);
    Ok(HttpResponse::from_parts(parts, kept.into()))
}

/// The client would remove a leading slash, and then resume an interrupted listing at the wrong key.
fn is_addressable(name: &[u8]) -> bool {
    !CONTROL.is_match(name)
        && str::from_utf8(name).is_ok_and(|name| !name.starts_with('/') && Key::parse(name).is_ok())
}
