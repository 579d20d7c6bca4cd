//! Decides on the settings, the URLs and the certificate's names before any of them is written.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::listen_address;
use grapevine_base::tls::trust;
use grapevine_server::sites::hub::urls::parse_urls;
use toml_edit::Value;
use url::Url;

use super::addresses::{Earlier, Update, is_address};
use super::arguments::SetupArgs;
use super::certificates::{CertificateInfo, TlsFiles};
use super::full_disk;
use super::names::{self, Names};
use super::settings::Settings;
use crate::cli::client::saved::SavedConnection;

/// The result that the command is to produce.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) before: Config,
    pub(super) after: Config,
    pub(super) settings: Settings,
    pub(super) previous_listen: SocketAddr,
    pub(super) listen: SocketAddr,
    /// The URL for browsers.
    pub(super) url: String,
    /// The names that the private CA must certify, or `None` if the node has the operator's own certificate.
    pub(super) names: Option<Vec<String>>,
    pub(super) connection: SavedConnection,
}

impl Plan {
    /// `dir` is the directory for new files.
    pub(super) fn new(args: &SetupArgs, dir: &Path, mut settings: Settings) -> Result<Self> {
        let before = settings.load()?;
        let tls = TlsFiles::below(dir);
        let endpoint = Endpoint::new(args, &before, &tls)?;
        let detected = Names::detect(endpoint.listen.ip());
        let current = endpoint.with_current_addresses(&before.hub.urls, &detected, dir);
        let urls = endpoint.urls(&args.names, &current, &detected)?;
        let url = urls
            .first()
            .context("the certificate has no usable name; pass this server's name with --name")?
            .clone();

        if endpoint.listen != endpoint.previous {
            settings.set("http_listen", endpoint.listen.to_string())?;
        }
        set_paths(&mut settings, &before, dir, &tls)?;

        // A server that was set up before must not start to send other alerts.
        if before.hub.urls.is_empty() && before.http.users.as_os_str().is_empty() {
            settings.set_default("rules.new_errors", true)?;
        }

        let link = &before.rules.external_url;
        if link.is_empty() || (before.hub.urls.contains(link) && !urls.contains(link)) {
            settings.set("rules.external_url", &url)?;
        }
        if urls != before.hub.urls {
            settings.set("hub.urls", urls.iter().collect::<Value>())?;
        }
        if let Some(retention) = &args.retention {
            settings.set("limits.retention_period", retention)?;
        }
        if args.evict {
            full_disk::enable_eviction(&mut settings, &before)?;
        }

        let local = names::local_address(endpoint.listen.ip()).to_string();
        let connection = SavedConnection {
            addr: if endpoint.covers(&local) { endpoint.url(&local) } else { url.clone() },
            ca_cert: endpoint.trusted_file(args, &before, dir)?,
            bearer_token_file: dir.join("client.token"),
            own_addresses: (urls.iter().filter_map(|url| host_of(url)))
                .filter(|host| is_address(host) && detected.all.contains(host))
                .collect(),
        };

        let names = detected.all.into_iter().chain(urls.iter().filter_map(|url| host_of(url)));
        let names = endpoint.own_certificate.is_none().then(|| names.collect());
        Ok(Plan {
            before,
            after: settings.load()?,
            settings,
            previous_listen: endpoint.previous,
            listen: endpoint.listen,
            url,
            names,
            connection,
        })
    }
}

/// Names the files that the configuration does not have yet.
fn set_paths(settings: &mut Settings, config: &Config, dir: &Path, tls: &TlsFiles) -> Result<()> {
    let mut paths: Vec<(&'static str, &Path, PathBuf)> = vec![
        ("http.tls_cert", &config.http.tls_cert, tls.server.clone()),
        ("http.tls_key", &config.http.tls_key, tls.server_key.clone()),
        ("http.users", &config.http.users, dir.join("users.toml")),
        ("rules.receivers", &config.rules.receivers, dir.join("receivers.toml")),
    ];

    // Rule files that the node does not load today must not start to send alerts.
    let rules = dir.join("rules");
    if !rules.exists() || rules.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
        paths.push(("rules.directory", &config.rules.directory, rules));
    }

    for (key, current, path) in paths {
        if current.as_os_str().is_empty() {
            settings.set(key, path.to_str().context("the directory's path is not valid UTF-8")?)?;
        }
    }
    Ok(())
}

/// Where the node will listen, and with which certificate.
struct Endpoint {
    previous: SocketAddr,
    listen: SocketAddr,
    /// A certificate that is not from the private CA, and is therefore never changed.
    own_certificate: Option<CertificateInfo>,
}

impl Endpoint {
    fn new(args: &SetupArgs, config: &Config, tls: &TlsFiles) -> Result<Self> {
        let previous = listen_address(&config.server.http_listen).context("invalid `http_listen`")?;
        // A repeated command must not undo an earlier `--listen 127.0.0.1:3100`.
        let is_set_up = config.http.has_tls() && !config.hub.urls.is_empty();
        let listen = match args.listen {
            Some(listen) => listen,
            None if is_set_up || !previous.ip().is_loopback() => previous,
            None => SocketAddr::new(names::any_address(), previous.port()),
        };
        ensure!(listen.port() != 0, "`http_listen` has no fixed port; pass one with --listen");

        let path = if config.http.has_tls() { &config.http.tls_cert } else { &tls.server };
        let is_default_path = *path == tls.server;
        let current = (!is_default_path || path.exists()).then(|| CertificateInfo::read(path)).transpose()?;
        let own_certificate = current.filter(|current| !is_default_path || !current.is_from_setup());
        ensure!(
            own_certificate.is_none() || config.http.has_tls(),
            "`{}` already exists; to use it, set `http.tls_cert` and `http.tls_key`, or else move it away",
            path.display()
        );

        Ok(Endpoint { previous, listen, own_certificate })
    }

    fn covers(&self, name: &str) -> bool {
        self.own_certificate.as_ref().is_none_or(|certificate| certificate.covers(name))
    }

    fn url(&self, name: &str) -> String {
        url_of(name, self.listen.port())
    }

    /// Replaces the addresses that this host no longer has. The URLs keep the previous port.
    fn with_current_addresses(&self, urls: &[String], detected: &Names, dir: &Path) -> Vec<String> {
        let saved = SavedConnection::read(dir).ok().flatten();
        let mut own = saved.map(|saved| saved.own_addresses).unwrap_or_default();
        own.push(self.previous.ip().to_string());
        let certified = CertificateInfo::read(&TlsFiles::below(dir).server)
            .ok()
            .filter(|_| self.own_certificate.is_none());
        let earlier = Earlier { own, certified: certified.map(|certificate| certificate.names) };

        let port = self.previous.port();
        let Update { added, removed, uncertain } = Update::new(&hosts_at(urls, port), detected, &earlier);
        for address in &uncertain {
            eprintln!(
                "warning: this host does not have the address {address}; unless it leads here, remove it from `hub.urls`"
            );
        }

        let has_host = |url: &String, hosts: &[String]| hosts.iter().any(|host| *url == url_of(host, port));
        let (last, mut first): (Vec<String>, Vec<String>) = urls
            .iter()
            .filter(|url| !has_host(url, &removed))
            .cloned()
            .partition(|url| has_host(url, &uncertain));
        first
            .extend(added.iter().filter(|address| self.covers(address)).map(|address| url_of(address, port)));
        [first, last].concat()
    }

    /// The new value of `hub.urls`: the names that were given and the current URLs, or else the detected names.
    fn urls(&self, given: &[String], current: &[String], detected: &Names) -> Result<Vec<String>> {
        if let Some(name) = given.iter().find(|name| !self.covers(name)) {
            bail!(
                "the certificate in `http.tls_cert` is not valid for `{name}`; reissue it with that name, or remove \
                 `http.tls_cert` and `http.tls_key` to get one from a private CA"
            );
        }

        let mut urls: Vec<String> = current.iter().filter_map(|url| self.updated(url)).collect();
        for url in given.iter().rev().map(|name| self.url(name)) {
            if !urls.contains(&url) {
                urls.insert(0, url);
            }
        }

        if urls.is_empty() {
            urls.extend(
                detected.advertised.iter().filter(|name| self.covers(name)).map(|name| self.url(name)),
            );
        }
        // Among several names, some may belong to other servers.
        if urls.is_empty()
            && let Some([name]) =
                self.own_certificate.as_ref().map(|certificate| certificate.names.as_slice())
        {
            urls.extend(names::parse(name).map(|name| self.url(&name)));
        }

        parse_urls(&urls).context("invalid `hub.urls`")?;
        Ok(urls)
    }

    /// Adapts a configured URL to the new listener. Returns `None` if it is of no further use.
    fn updated(&self, url: &str) -> Option<String> {
        match host_of(url) {
            Some(host) if names::is_loopback(&host) => {
                let host =
                    if host == self.previous.ip().to_string() { self.listen.ip().to_string() } else { host };
                self.listen.ip().is_loopback().then(|| self.url(&host))
            }
            Some(host) if url == url_of(&host, self.previous.port()) => Some(self.url(&host)),
            _ => Some(url.to_owned()),
        }
    }

    /// The file that commands trust, and that invitations carry. A certificate from a public CA is not pinned, because it
    /// will be renewed.
    fn trusted_file(&self, args: &SetupArgs, config: &Config, dir: &Path) -> Result<Option<PathBuf>> {
        let private_ca = TlsFiles::below(dir).ca;
        let Some(certificate) = &self.own_certificate else {
            ensure!(
                args.ca_cert.is_none(),
                "--ca-cert needs your own certificate in `http.tls_cert` and `http.tls_key`"
            );
            return Ok(Some(private_ca));
        };

        if let Some(path) = &args.ca_cert {
            trust::read(path)?;
            return Ok(Some(std::path::absolute(path)?));
        }
        if certificate.is_self_signed() {
            return Ok(Some(std::path::absolute(&config.http.tls_cert)?));
        }

        let previous = SavedConnection::read(dir)?.and_then(|saved| saved.ca_cert);
        let is_outdated = |path: &PathBuf| {
            CertificateInfo::read(path).is_ok_and(|ca| ca.is_from_setup() != certificate.is_from_setup())
        };

        // The certificate may have moved from the site's own CA to a public one.
        let chain = trust::read(&config.http.tls_cert)?;
        let is_verified = |authorities: Vec<_>, is_public: bool| {
            let mut names = certificate.names.iter().map(|name| name.replacen('*', "any", 1));
            names.any(|name| trust::accepts(authorities.clone(), is_public, &chain, &name))
        };
        let is_replaced = |path: &PathBuf| {
            !is_verified(trust::read(path).unwrap_or_default(), false) && is_verified(Vec::new(), true)
        };

        Ok(previous.filter(|path| !is_outdated(path) && !is_replaced(path)))
    }
}

fn url_of(name: &str, port: u16) -> String {
    if name.contains(':') { format!("https://[{name}]:{port}") } else { format!("https://{name}:{port}") }
}

/// The hosts of the URLs that lead directly to a node with this port.
pub(super) fn hosts_at(urls: &[String], port: u16) -> Vec<String> {
    let is_direct =
        |url: &&String| Url::parse(url).is_ok_and(|url| url.port_or_known_default() == Some(port));

    urls.iter().filter(is_direct).filter_map(|url| host_of(url)).collect()
}

fn host_of(url: &str) -> Option<String> {
    names::parse(Url::parse(url).ok()?.host_str()?).ok()
}
