//! Translates the tenancy, the listen address and the certificate of Loki's HTTP server.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::{Translation, is_multi_tenant};

const ADDRESS: &str = "server.http_listen_address";
const PORT: &str = "server.http_listen_port";
const CERTIFICATE: &str = "server.http_tls_config.cert_file";
const KEY: &str = "server.http_tls_config.key_file";
const DEFAULT_PORT: u16 = 3100;

/// The settings that this module translates.
pub(super) const HANDLED: [&str; 5] = ["auth_enabled", ADDRESS, PORT, CERTIFICATE, KEY];

impl Translation<'_> {
    pub(super) fn server(&mut self) {
        let config = self.config;
        self.set("", "tenancy", if is_multi_tenant(config) { "header" } else { "single" }.into());
        let auth = config.at("auth_enabled");
        if let (Some(text), None) = (auth.text(), auth.flag()) {
            self.not_adopted.push(format!("auth_enabled: `{text}` is neither true nor false; check tenancy"));
        }
        self.listen_address();
        self.certificate();
    }

    /// Only the operator may open a node to other hosts without a login. Loki may have been protected by a container
    /// network or a gateway that the node does not have.
    fn listen_address(&mut self) {
        let config = self.config;
        let port = config.at(PORT).text().map_or(Ok(DEFAULT_PORT), str::parse::<u16>);
        if port.is_err() {
            self.not_adopted.push(format!("{PORT}: it is not a port number; check http_listen"));
        }
        let port = port.unwrap_or(DEFAULT_PORT);
        let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
        let host = match config.at(ADDRESS).text().unwrap_or_default() {
            "localhost" => loopback,
            host => host.trim_matches(['[', ']']).parse::<IpAddr>().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        };
        let mut address = SocketAddr::new(host, port);
        if !host.is_loopback() {
            self.not_adopted.push(format!(
                "{ADDRESS}: the node accepts only local clients; for remote ones, set http_listen = \"{address}\" and either \
                 http.users or http.without_auth"
            ));
            address.set_ip(loopback);
        }
        self.set("", "http_listen", address.to_string().into());
    }

    /// A node does not start unless it can read both files.
    fn certificate(&mut self) {
        let config = self.config;
        let names = [CERTIFICATE, KEY].map(|path| config.at(path).text());
        let readable = names
            .map(|name| std::path::absolute(config.path(name?)).ok().filter(|path| File::open(path).is_ok()));
        if let [Some(certificate), Some(key)] = readable {
            self.set("http", "tls_cert", certificate.display().to_string().into());
            self.set("http", "tls_key", key.display().to_string().into());
        } else if config.at("server.http_tls_config").pairs().any(|(_, value)| value.text().is_some()) {
            self.not_adopted.push(
                "server.http_tls_config: cert_file or key_file cannot be read, so the node serves plain HTTP; use --path-map, or \
                 set http.tls_cert and http.tls_key".to_owned(),
            );
        }
    }
}
