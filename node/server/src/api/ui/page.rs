//! Serves the web UI, which is built from `node/page`, and the manual.
//!
//! A client that requests `/` without accepting HTML gets a 404.

use std::sync::{Arc, OnceLock};

use axum::body::Bytes;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use memchr::memmem;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::api::admin::ops::not_found;
use crate::api::codec::header::text;
use crate::api::codec::respond::{self, takes_gzip};
use crate::api::routes::route::mount;
use crate::api::routes::ui::WEB_UI;
use crate::api::state::ApiState;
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
    compressed: Option<&'static [u8]>,
    /// The `ETag` of the content.
    tag: OnceLock<HeaderValue>,
}

/// The web UI and the manual. The binary embeds them and adds `&'static Assets` to its requests as an extension, so
/// that editing them does not recompile this crate. Without the extension, their routes respond with 404.
#[derive(Debug)]
pub struct Assets {
    files: Vec<File>,
    topics: Vec<&'static str>,
    manual_page: fn(&str) -> Option<String>,
}

type MaybeAssets = Option<Extension<&'static Assets>>;

const INDEX: &str = "index.html";

impl Assets {
    /// `built` has the names and contents of the files in `node/page/built`. `manual_page` returns the Markdown of a topic.
    pub fn new(
        built: &[(&'static str, &'static [u8])],
        topics: Vec<&'static str>,
        manual_page: fn(&str) -> Option<String>,
    ) -> Self {
        let files = built.iter().filter_map(|&(name, content)| {
            let kind = match name.rsplit('.').next()? {
                "html" => "text/html; charset=utf-8",
                "js" => "text/javascript; charset=utf-8",
                "css" => "text/css; charset=utf-8",
                "svg" => "image/svg+xml",
                _ => return None,
            };
            let compressed = built.iter().find(|(other, _)| other.strip_suffix(".gz") == Some(name));
            Some(File {
                name,
                kind,
                content,
                compressed: compressed.map(|(_, content)| *content),
                tag: OnceLock::new(),
            })
        });
        Assets { files: files.collect(), topics, manual_page }
    }

    fn file(&self, name: &str) -> Option<&File> {
        self.files.iter().find(|file| file.name == name)
    }

    /// Whether the query string names this exact version of a file. The content at such a URL never changes.
    fn is_version(&self, name: &str, query: Option<&str>) -> bool {
        query.zip(self.file(INDEX)).is_some_and(|(query, index)| {
            memmem::find(index.content, format!("page/{name}?{query}\"").as_bytes()).is_some()
        })
    }
}

impl File {
    fn tag(&self) -> &HeaderValue {
        self.tag.get_or_init(|| {
            let tag = format!("W/\"{:016x}\"", xxh3_64(self.content));
            HeaderValue::from_str(&tag).expect("digits are a header")
        })
    }
}

/// The routes of the web UI.
pub fn routes() -> Router<ApiState> {
    mount(WEB_UI.routes.iter().filter(|route| route.paths == "/" || route.paths.starts_with("/page/")))
}

pub(crate) async fn index(assets: MaybeAssets, method: Method, headers: HeaderMap) -> Response {
    let reads = method == Method::GET || method == Method::HEAD;
    let is_browser = text(&headers, header::ACCEPT.as_str()).is_some_and(|kinds| kinds.contains("text/html"));
    match assets.filter(|_| reads && is_browser).and_then(|assets| assets.0.file(INDEX)) {
        Some(index) => send(index, false, &headers),
        None => not_found().await.into_response(),
    }
}

pub(crate) async fn links(State(node): State<Arc<Node>>, headers: HeaderMap) -> Response {
    respond::json(&node.env.exec, &headers, &json!({"links": node.config.ui.links})).await
}

pub(crate) async fn file(
    assets: MaybeAssets,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    match assets.filter(|_| name != INDEX).and_then(|assets| Some((assets.0, assets.0.file(&name)?))) {
        Some((assets, file)) => send(file, assets.is_version(&name, query.as_deref()), &headers),
        None => not_found().await.into_response(),
    }
}

fn send(file: &File, is_version: bool, headers: &HeaderMap) -> Response {
    let tag = file.tag();
    let known = text(headers, header::IF_NONE_MATCH.as_str());
    let is_known = known.zip(tag.to_str().ok()).is_some_and(|(known, tag)| known.contains(tag));
    let mut response = match file.compressed.filter(|_| takes_gzip(headers)) {
        _ if is_known => StatusCode::NOT_MODIFIED.into_response(),
        Some(compressed) => {
            ([(header::CONTENT_ENCODING, "gzip")], Bytes::from_static(compressed)).into_response()
        }
        None => Bytes::from_static(file.content).into_response(),
    };
    // The browser revalidates unversioned URLs every time, so an upgraded node shows its new UI immediately.
    let caching = if is_version { "max-age=31536000, immutable" } else { "no-cache" };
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
pub(crate) async fn manual_pages(assets: MaybeAssets) -> String {
    let others =
        assets.into_iter().flat_map(|assets| assets.0.topics.iter().copied()).filter(|name| *name != "page");
    std::iter::once("page").chain(others).map(|name| format!("{name}\n")).collect()
}

/// A page of the manual, as Markdown.
pub(crate) async fn manual_page(assets: MaybeAssets, Path(name): Path<String>) -> Response {
    match assets.and_then(|assets| (assets.manual_page)(&name)) {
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
    async fn browsers_get_the_web_ui_and_other_clients_do_not() {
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
    async fn a_file_that_the_browser_has_cached_is_not_sent_again() {
        let bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
        let tag = bed.header("/page/app.js", "etag").await.unwrap();
        let (status, body) = bed.call_with("GET", "/page/app.js", &[("If-None-Match", &tag)], None).await;
        assert_eq!((status.as_u16(), &*body), (304, ""));
        let policy = bed.header("/page/app.js", "content-security-policy").await.unwrap();
        assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    }

    #[tokio::test]
    async fn versioned_assets_are_cached_without_revalidation() {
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
    fn compressed_files_have_the_same_content() {
        for file in &crate::testbed::assets().files {
            let Some(mut compressed) = file.compressed else { continue };
            let mut content = Vec::new();
            flate2::read::GzDecoder::new(&mut compressed).read_to_end(&mut content).unwrap();
            assert!(content == file.content, "{}", file.name);
        }
    }
}
