//! The definitions in `formats/`.

use std::sync::{Arc, LazyLock};

use super::format::Format;

macro_rules! definitions {
    ($($name:literal),* $(,)?) => { &[$(include_str!(concat!("../../formats/", $name, ".toml"))),*] };
}

/// Sorted by name. Of two formats that match a line, the first one applies, unless it is a fallback.
const SOURCES: &[&str] = definitions![
    "access-log",
    "apache-error",
    "application",
    "caddy",
    "dovecot",
    "exim",
    "haproxy",
    "iis",
    "mongodb",
    "mysql-error",
    "mysql-slow",
    "nextcloud",
    "nginx-error",
    "postfix",
    "postgresql",
    "redis",
    "sql-server",
    "squid",
    "syslog",
    "traefik",
    "vcenter",
    "windows",
];

/// The formats that every node has.
pub fn built_in() -> &'static [Arc<Format>] {
    static ALL: LazyLock<Vec<Arc<Format>>> = LazyLock::new(|| {
        let read = |source: &&str| Format::read(source).expect("the tests parse these definitions");

        SOURCES.iter().map(read).map(Arc::new).collect()
    });

    &ALL
}
