//! Embeds the web UI, and adds it and the manual to the routes of the server.

use std::sync::{Arc, LazyLock};

use axum::{Extension, Router};
use grapevine_server::api::server;
use grapevine_server::api::ui::page::Assets;
use grapevine_server::node::Node;

use crate::manual;

macro_rules! built {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_bytes!(concat!("../page/built/", $name)))),*]
    };
}

const BUILT: &[(&str, &[u8])] = built![
    "app.css",
    "app.css.gz",
    "app.js",
    "app.js.gz",
    "fleet.js",
    "fleet.js.gz",
    "icon.svg",
    "index.html",
    "markdown.js",
    "markdown.js.gz",
    "plot.js",
    "plot.js.gz"
];

static ASSETS: LazyLock<Assets> =
    LazyLock::new(|| Assets::new(BUILT, manual::PAGES.iter().map(|(name, _)| *name).collect(), manual::text));

/// All routes of a node, behind the auth middleware if users are configured.
pub(crate) fn router(node: Arc<Node>) -> Router {
    server::router(node).layer(Extension(&*ASSETS))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_built_file_is_embedded() {
        let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/page/built")).unwrap();
        let mut names: Vec<_> = files.map(|file| file.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, super::BUILT.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }
}
