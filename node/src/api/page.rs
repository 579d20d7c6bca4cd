//! Serves the web UI, which is built from `node/page` and embedded in the binary.
//!
//! A client that requests `/` without accepting HTML gets a 404.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use memchr::memmem;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::header::text;
use super::ops::not_found;
use super::respond::{self, takes_gzip};
use super::state::ApiState;
use crate::manual;
use crate::node::Node;

/// The content security policy. It allows only resources from this node and forbids framing, so a log line that was
/// injected as HTML could do no harm.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A static file of the web UI.
#[derive(Debug)]
struct File {
    name: &'static str,
    kind: &'static str,
    content: &'static [u8],
    /// The gzip-compressed content, if compression is worthwhile.
    packed: Option<&'static [u8]>,
    /// The `ETag` of the content.
    tag: OnceLock<HeaderValue>,
}

macro_rules! file {
    ($name:literal, $kind:literal) => {
        file!($name, $kind, None)
    };
    ($name:literal, $kind:literal, packed) => {
        file!($name, $kind, Some(include_bytes!(concat!("../../page/built/", $name, ".gz"))))
    };
    ($name:literal, $kind:literal, $packed:expr) => {
        File {
            name: $name,
            kind: $kind,
            content: include_bytes!(concat!("../../page/built/", $name)),
            packed: $packed,
            tag: OnceLock::new(),
        }
    };
}

static INDEX: File = file!("index.html", "text/html; charset=utf-8");
static FILES: [File; 6] = [
    file!("app.js", "text/javascript; charset=utf-8", packed),
    file!("app.css", "text/css; charset=utf-8", packed),
    file!("icon.svg", "image/svg+xml"),
    file!("plot.js", "text/javascript; charset=utf-8", packed),
    file!("fleet.js", "text/javascript; charset=utf-8", packed),
    file!("markdown.js", "text/javascript; charset=utf-8", packed),
];

impl File {
    fn tag(&self) -> &HeaderValue {
        self.tag.get_or_init(|| {
            let tag = format!("W/\"{:016x}\"", xxh3_64(self.content));
            HeaderValue::from_str(&tag).expect("digits are a header")
        })
    }

    /// Whether the query string names this exact version of the file. The content at such a URL never changes.
    fn is_version(&self, query: Option<&str>) -> bool {
        query.is_some_and(|query| {
            let named = format!("page/{}?{query}\"", self.name);
            memmem::find(INDEX.content, named.as_bytes()).is_some()
        })
    }
}

/// The routes of the web UI.
pub fn routes() -> Router<ApiState> {
    Router::new()
        .route("/", any(index))
        .route("/page/{name}", get(file))
        .route("/page/links", get(links))
        .route("/page/manual", get(manual_pages))
        .route("/page/manual/{name}", get(manual_page))
}

async fn index(method: Method, headers: HeaderMap) -> Response {
    let reads = method == Method::GET || method == Method::HEAD;
    let is_person = text(&headers, header::ACCEPT.as_str()).is_some_and(|kinds| kinds.contains("text/html"));
    match reads && is_person {
        true => answer(&INDEX, None, &headers),
        false => not_found().await.into_response(),
    }
}

async fn links(State(node): State<Arc<Node>>, headers: HeaderMap) -> Response {
    respond::json(&node.env.exec, &headers, &json!({"links": node.config.ui.links})).await
}

async fn file(Path(name): Path<String>, RawQuery(query): RawQuery, headers: HeaderMap) -> Response {
    match FILES.iter().find(|file| file.name == name) {
        Some(file) => answer(file, query.as_deref(), &headers),
        None => not_found().await.into_response(),
    }
}

fn answer(file: &'static File, query: Option<&str>, headers: &HeaderMap) -> Response {
    let tag = file.tag();
    let known = text(headers, header::IF_NONE_MATCH.as_str());
    let is_known = known.zip(tag.to_str().ok()).is_some_and(|(known, tag)| known.contains(tag));
    let mut response = match file.packed.filter(|_| takes_gzip(headers)) {
        _ if is_known => StatusCode::NOT_MODIFIED.into_response(),
        Some(packed) => ([(header::CONTENT_ENCODING, "gzip")], Bytes::from_static(packed)).into_response(),
        None => Bytes::from_static(file.content).into_response(),
    };
    // The browser revalidates unversioned URLs every time, so an upgraded node shows its new UI immediately.
    let caching = if file.is_version(query) { "max-age=31536000, immutable" } else { "no-cache" };
    let own = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_TYPE, file.kind),
        (header::CACHE_CONTROL, caching),
        (header::VARY, "Accept, Accept-Encoding"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        own.insert(name, HeaderValue::from_static(value));
    }
    own.insert("cross-origin-opener-policy", HeaderValue::from_static("same-origin"));
    own.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    own.insert(header::ETAG, tag.clone());
    response
}

/// The names of the manual's pages, starting with the one about the web UI.
async fn manual_pages() -> String {
    let others = manual::PAGES.iter().map(|(name, _)| *name).filter(|name| *name != "page");
    std::iter::once("page").chain(others).map(|name| format!("{name}\n")).collect()
}

/// A page of the manual, as Markdown.
async fn manual_page(Path(name): Path<String>) -> Response {
    match manual::text(&name) {
        Some(text) => ([(header::CONTENT_TYPE, "text/markdown; charset=utf-8")], text).into_response(),
        None => not_found().await.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use crate::testbed::{SECOND, Testbed};

    const BROWSER: (&str, &str) = ("Accept", "text/html,application/xhtml+xml,*/*;q=0.8");

    #[tokio::test]
    async fn browsers_get_the_page_and_programs_what_they_always_got() {
        let bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
        type Headers<'a> = &'a [(&'a str, &'a str)];
        let cases: [(&str, &str, Headers<'_>, u16, &str); 10] = [
            ("GET", "/", &[BROWSER], 200, "<!doctype html>"),
            ("GET", "/", &[], 404, "404 page not found\n"),
            ("GET", "/", &[("Accept", "*/*")], 404, "404 page not found\n"),
            ("POST", "/", &[BROWSER], 404, "404 page not found\n"),
            ("GET", "/page/app.js", &[], 200, "loki/api/v1/query_range"),
            ("GET", "/page/app.css", &[], 200, "color-scheme"),
            ("GET", "/page/other.js", &[], 404, "404 page not found\n"),
            ("GET", "/page/manual", &[], 200, "page\n"),
            ("GET", "/page/manual/page", &[], 200, "# "),
            ("GET", "/page/manual/..%2Fpage", &[], 404, "404 page not found\n"),
        ];
        for (method, path, headers, status, part) in cases {
            let (answered, body) = bed.call_with(method, path, headers, None).await;
            assert!(answered.as_u16() == status && body.contains(part), "{method} {path}: {answered} {body}");
        }
    }

    #[tokio::test]
    async fn a_page_that_the_browser_has_is_not_sent_again() {
        let bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
        let tag = bed.header("/page/app.js", "etag").await.unwrap();
        let (status, body) = bed.call_with("GET", "/page/app.js", &[("If-None-Match", &tag)], None).await;
        assert_eq!((status.as_u16(), &*body), (304, ""));
        let policy = bed.header("/page/app.js", "content-security-policy").await.unwrap();
        assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    }

    #[tokio::test]
    async fn what_the_page_names_by_its_version_need_not_be_asked_for_again() {
        let bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
        let (_, index) = bed.call_with("GET", "/", &[BROWSER], None).await;
        let named = index.split('"').find(|part| part.starts_with("page/app.js?v=")).unwrap();
        for (path, caching) in [
            (&*format!("/{named}"), "max-age=31536000, immutable"),
            (&format!("/{named}0"), "no-cache"),
            ("/page/app.js?", "no-cache"),
            ("/page/app.js", "no-cache"),
            (&format!("/page/plot.js{}", named.trim_start_matches("page/app.js")), "no-cache"),
        ] {
            assert_eq!(bed.header(path, "cache-control").await.as_deref(), Some(caching), "{path}");
        }
    }

    #[test]
    fn what_is_packed_is_the_same() {
        for file in &super::FILES {
            let Some(mut packed) = file.packed else { continue };
            let mut content = Vec::new();
            flate2::read::GzDecoder::new(&mut packed).read_to_end(&mut content).unwrap();
            assert!(content == file.content, "{}", file.name);
        }
    }
}
