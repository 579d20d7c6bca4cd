//! The definitions in `formats/`.

use std::sync::{Arc, LazyLock};

use super::format::Format;

macro_rules! definitions {
    ($($name:literal),* $(,)?) => { &[$(include_str!(concat!("../../formats/", $name, ".toml"))),*] };
}

/// Sorted by name. Of two formats that match a line, the first one applies, unless it is a fallback.
const SOURCES: &[&str] = definitions![
    "access-log",
    "accounts",
    "apache-error",
    "application",
    "auditd",
    "bind",
    "caddy",
    "cef",
    "cisco-asa",
    "cisco-ios",
    "console",
    "cri",
    "cron",
    "dhcpd",
    "dnsmasq",
    "docker",
    "dovecot",
    "exim",
    "fail2ban",
    "filterlog",
    "fortigate",
    "haproxy",
    "hostapd",
    "iis",
    "kernel",
    "mikrotik",
    "mongodb",
    "mysql-error",
    "mysql-slow",
    "netfilter",
    "nextcloud",
    "nginx-error",
    "openvpn",
    "pam",
    "postfix",
    "postgresql",
    "proxmox",
    "redis",
    "sql-server",
    "squid",
    "sshd",
    "sudo",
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
