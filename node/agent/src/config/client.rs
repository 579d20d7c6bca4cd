//! Parses the destinations: `client`, `clients` and the `-client.*` flags.

use std::io;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_pipeline::host_protocol::CREDENTIAL_PREFIX;
use grapevine_pipeline::labels::Labels;
use grapevine_pipeline::yaml::{Node, Problem, Section, Unknown};
use grapevine_tls::secret::Secret;
use percent_encoding::percent_decode_str;
use url::Url;

use super::ignored::report_ignored;
use crate::flags::Flags;
use crate::limits::SPOOL_BYTES_MAX;

/// The credentials for a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    /// No authentication.
    None,
    /// A name and a password.
    Basic(String, Secret),
    /// The scheme and credentials of the `Authorization` header, as in `Bearer TOKEN`.
    Token(String, Secret),
}

impl Login {
    /// The credential of a host that has joined, if this is one.
    pub(crate) fn host_credential(&self) -> Option<String> {
        let Login::Token(_, token) = self else { return None };

        token.read().ok().filter(|token| token.starts_with(CREDENTIAL_PREFIX))
    }

    /// The value of `Authorization`. A file that holds it is read each time, since it may have changed.
    pub(crate) fn header(&self) -> io::Result<Option<String>> {
        Ok(match self {
            Login::None => None,
            Login::Basic(name, password) => {
                Some(format!("Basic {}", STANDARD.encode(format!("{name}:{}", password.read_password()?))))
            }
            Login::Token(kind, token) => Some(format!("{kind} {}", token.read()?)),
        })
    }
}

/// TLS settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// The trusted CA certificates in PEM format, or `None` for the public ones.
    pub authorities: Option<Secret>,
    /// The agent's own certificate, PEM.
    pub certificate: Option<Secret>,
    /// Its key, PEM.
    pub key: Option<Secret>,
    /// Whether certificate verification is skipped.
    pub trusts_anyone: bool,
}

/// The delays between retries, such as those of a batch that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The first wait; each further one is twice as long.
    pub min: Duration,
    /// The maximum delay.
    pub max: Duration,
}

impl Backoff {
    /// The delay after a failure, without jitter.
    pub(crate) fn delay(self, earlier_failures: usize) -> Duration {
        let delays = ExponentialBuilder::new().with_min_delay(self.min).with_max_delay(self.max);

        delays.with_max_times(32).build().nth(earlier_failures).unwrap_or(self.max)
    }
}

/// A destination.
#[derive(Clone, Debug, PartialEq)]
pub struct Client {
    /// The name under which its positions are saved. It is stable across restarts.
    pub name: String,
    /// Interchangeable URLs, such as the nodes of a cluster.
    pub urls: Vec<Url>,
    /// The credentials.
    pub login: Login,
    /// The TLS settings.
    pub tls: Tls,
    /// The tenant of lines that have no tenant label.
    pub tenant: Option<String>,
    /// Labels added to every line that does not already have them.
    pub external_labels: Labels,
    /// Additional request headers.
    pub headers: Labels,
    /// How long a batch waits for more lines.
    pub batch_wait: Duration,
    /// Maximum size of the lines in a batch, in bytes.
    pub batch_bytes: usize,
    /// The timeout of a request, in addition to the time that its bytes need on the link.
    pub timeout: Duration,
    /// The retry delays.
    pub backoff: Backoff,
    /// Whether rate-limited batches are dropped instead of retried.
    pub drops_when_limited: bool,
    /// The HTTP proxy.
    pub proxy: Option<Url>,
    /// The settings that Promtail does not have.
    pub(crate) limits: ClientLimits,
}

/// The settings of a destination that Promtail does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientLimits {
    /// The maximum average rate of requests.
    pub(crate) bytes_per_second: Option<u64>,
    /// The maximum disk space of each outbox.
    pub(crate) buffer_bytes: u64,
    /// Whether the times that the agent assigns follow the clock of a node.
    pub(crate) corrects_clock: bool,
    /// Whether a joined host learns URLs and certificates from its server.
    pub(crate) follows_server: bool,
    /// The names for which a joined host trusts public CAs in addition to its `ca_file`.
    pub(crate) public_ca_names: Vec<String>,
}

impl Default for ClientLimits {
    fn default() -> Self {
        ClientLimits {
            bytes_per_second: None,
            buffer_bytes: SPOOL_BYTES_MAX,
            corrects_clock: true,
            follows_server: true,
            public_ca_names: Vec::new(),
        }
    }
}

impl ClientLimits {
    fn read(section: &Section<'_>) -> Result<ClientLimits, Problem> {
        let size = |name| Ok(section.bytes(name)?.filter(|bytes| *bytes > 0).map(|bytes| bytes as u64));
        let follows_server = section.truth("follow_server")?.unwrap_or(true);
        if !follows_server {
            report_ignored(
                section,
                &["public_ca_names"],
                "with `follow_server: false`, only `ca_file` is trusted",
            );
        }

        Ok(ClientLimits {
            bytes_per_second: size("max_bytes_per_second")?,
            buffer_bytes: size("max_buffer_size")?.unwrap_or(SPOOL_BYTES_MAX),
            corrects_clock: section.truth("correct_clock")?.unwrap_or(true),
            follows_server,
            public_ca_names: section.texts("public_ca_names")?,
        })
    }
}

/// Reads all destinations.
pub(super) fn read_all(root: &Section<'_>, flags: &Flags) -> Result<Vec<Client>, Problem> {
    let mut clients = Vec::new();
    for node in root.get("clients").map_or(&[][..], Node::items) {
        let section = Section::new("clients", node, root.remarks())?;
        clients.push(read(&section, flags)?);
        section.end(Unknown::IsRemarked)?;
    }
    if let Some(node) = root.get("client") {
        let section = Section::new("client", node, root.remarks())?;
        // Without a URL, this section is not a client. In Promtail it held the defaults for flags and other clients.
        if section.find("url").is_some() || section.find("urls").is_some() {
            clients.push(read(&section, flags)?);
        }
        section.end(Unknown::IsRemarked)?;
    }
    if let Some(url) = &flags.client_url {
        let urls = vec![address(url).map_err(|message| Problem::new(0, format!("-client.url: {message}")))?];
        clients.push(finish(urls, Client::default(), flags));
    }
    if clients.is_empty() {
        let message = "no client is configured; add\nclients:\n  - url: http://HOST:3100/loki/api/v1/push\nor \
            start with -client.url=http://HOST:3100/loki/api/v1/push";
        return Err(Problem::new(root.line, message));
    }
    // Clients with the same name would share their positions.
    let names: Vec<String> = clients.iter().map(|client| client.name.clone()).collect();
    for (at, client) in clients.iter_mut().enumerate() {
        if names[..at].contains(&client.name) {
            client.name = format!("{} ({at})", client.name);
        }
    }
    Ok(clients)
}

impl Default for Client {
    fn default() -> Self {
        Client {
            name: String::new(),
            urls: Vec::new(),
            login: Login::None,
            tls: Tls::default(),
            tenant: None,
            external_labels: Labels::new(),
            headers: Labels::new(),
            batch_wait: Duration::from_secs(1),
            batch_bytes: 1 << 20,
            timeout: Duration::from_secs(10),
            backoff: Backoff { min: Duration::from_millis(500), max: Duration::from_secs(300) },
            drops_when_limited: false,
            proxy: None,
            limits: ClientLimits::default(),
        }
    }
}

fn read(section: &Section<'_>, flags: &Flags) -> Result<Client, Problem> {
    let mut urls = section.texts("urls")?;
    urls.extend(section.text("url")?);
    if urls.is_empty() {
        return Err(Problem::new(
            section.line,
            "the client has no `url`; set one such as http://HOST:3100/loki/api/v1/push",
        ));
    }
    let wrong = |message: String| Problem::new(section.line, message);
    let urls = urls.iter().map(|url| address(url).map_err(wrong)).collect::<Result<Vec<_>, _>>()?;

    let default = Client::default();
    let backoff = section.section("backoff_config")?;
    let min = backoff.duration("min_period")?.or(backoff.duration("minbackoff")?);
    let max = backoff.duration("max_period")?.or(backoff.duration("maxbackoff")?);
    report_ignored(
        &backoff,
        &["max_retries", "maxretries"],
        "a batch is retried until the store accepts or rejects it",
    );
    backoff.end(Unknown::Matters)?;
    let proxy = section.text("proxy_url")?.filter(|url| !url.is_empty());
    let proxy = proxy
        .map(|url| Url::parse(&url).map_err(|error| wrong(format!("invalid `proxy_url` `{url}`: {error}"))))
        .transpose()?;
    let client = Client {
        name: section.text("name")?.unwrap_or_default(),
        login: login(section)?,
        tls: tls(section.section("tls_config")?)?,
        tenant: section.text("tenant_id")?.filter(|tenant| !tenant.is_empty()),
        external_labels: section.labels("external_labels")?,
        headers: section.labels("headers")?,
        batch_wait: section.duration("batchwait")?.unwrap_or(default.batch_wait),
        batch_bytes: section.bytes("batchsize")?.filter(|bytes| *bytes > 0).unwrap_or(default.batch_bytes),
        timeout: section.duration("timeout")?.filter(|timeout| !timeout.is_zero()).unwrap_or(default.timeout),
        backoff: Backoff { min: min.unwrap_or(default.backoff.min), max: max.unwrap_or(default.backoff.max) },
        drops_when_limited: section.truth("drop_rate_limited_batches")?.unwrap_or(false),
        proxy,
        limits: ClientLimits::read(section)?,
        ..default
    };
    report_ignored(section, &["follow_redirects"], "only 307 and 308 redirects are followed");
    report_ignored(
        section,
        &["no_proxy", "proxy_from_environment"],
        "the proxy environment variables always apply unless `proxy_url` is set",
    );
    report_ignored(
        section,
        &["enable_http2", "stream_lag_labels"],
        "the agent does not support this feature",
    );
    Ok(finish(urls, client, flags))
}

/// Applies the command-line flags, which take precedence over the configuration.
fn finish(urls: Vec<Url>, mut client: Client, flags: &Flags) -> Client {
    for (name, value) in &flags.external_labels {
        client.external_labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    client.tenant = flags.tenant.clone().or(client.tenant);
    client.batch_wait = flags.batch_wait.unwrap_or(client.batch_wait);
    client.batch_bytes = flags.batch_bytes.unwrap_or(client.batch_bytes);
    client.timeout = flags.timeout.unwrap_or(client.timeout);
    client.backoff.min = flags.min_backoff.unwrap_or(client.backoff.min).max(Duration::from_millis(10));
    client.backoff.max = flags.max_backoff.unwrap_or(client.backoff.max).max(client.backoff.min);
    let named = urls.iter().find(|url| !url.username().is_empty());
    if let (Login::None, Some(url)) = (&client.login, named) {
        let plain = |text: &str| percent_decoded(text);
        let password = Secret::Text(plain(url.password().unwrap_or_default()));
        client.login = Login::Basic(plain(url.username()), password);
    }
    client.urls = urls.into_iter().map(without_login).collect();
    if client.name.is_empty() {
        client.name = client.urls.first().map(ToString::to_string).unwrap_or_default();
    }
    client
}

fn percent_decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Removes the credentials from a URL, so that they are never logged.
fn without_login(mut url: Url) -> Url {
    // These fail only for URLs that cannot have credentials.
    let _ = (url.set_username(""), url.set_password(None));
    url
}

/// Parses a server URL. The push path of Loki before 1.0 is replaced with the current one.
fn address(text: &str) -> Result<Url, String> {
    let mut url = Url::parse(text.trim()).map_err(|error| {
        format!("invalid URL `{text}` ({error}); expected one such as http://HOST:3100/loki/api/v1/push")
    })?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("invalid URL `{text}`; it must begin with http:// or https://"));
    }
    if let Some(base) = url.path().strip_suffix("/api/prom/push") {
        let path = format!("{base}/loki/api/v1/push");
        url.set_path(&path);
    }
    Ok(url)
}

fn secret(section: &Section<'_>, text: &'static str, file: &'static str) -> Result<Option<Secret>, Problem> {
    let text = section.text(text)?.filter(|text| !text.is_empty()).map(Secret::Text);
    let file = section.file(file)?.map(Secret::File);
    Ok(text.or(file))
}

pub(super) fn login(section: &Section<'_>) -> Result<Login, Problem> {
    if section.get("oauth2").is_some() {
        let message =
            "`oauth2` is not supported; fetch tokens with another program and set `bearer_token_file`";
        return Err(Problem::new(section.line, message));
    }
    let basic = section.section("basic_auth")?;
    let name = match secret(&basic, "username", "username_file")? {
        Some(name) => name
            .read()
            .map_err(|error| Problem::new(basic.line, format!("failed to read `username_file`: {error}")))?,
        None => String::new(),
    };
    let password = secret(&basic, "password", "password_file")?;
    if let Some(file @ Secret::File(path)) = &password
        && let Ok(text) = file.read_password()
        && let Some(warning) =
            grapevine_tls::text::password_warning(&text, &format!("in `{}`", path.display()))
    {
        basic.remarks().add(basic.line, warning);
    }
    basic.end(Unknown::Matters)?;
    if !name.is_empty() || password.is_some() {
        return Ok(Login::Basic(name, password.unwrap_or_else(|| Secret::Text(String::new()))));
    }
    let other = section.section("authorization")?;
    let kind = other.text("type")?.unwrap_or_else(|| "Bearer".into());
    let credentials = secret(&other, "credentials", "credentials_file")?;
    other.end(Unknown::Matters)?;
    let token = credentials.or(secret(section, "bearer_token", "bearer_token_file")?);
    Ok(token.map_or(Login::None, |token| Login::Token(kind, token)))
}

/// Parses a `tls_config` section.
pub(super) fn tls(section: Section<'_>) -> Result<Tls, Problem> {
    let tls = Tls {
        authorities: secret(&section, "ca", "ca_file")?,
        certificate: secret(&section, "cert", "cert_file")?,
        key: secret(&section, "key", "key_file")?,
        trusts_anyone: section.truth("insecure_skip_verify")?.unwrap_or(false),
    };
    report_ignored(&section, &["server_name"], "the certificate must match the host in the URL");
    report_ignored(&section, &["min_version", "max_version"], "TLS 1.2 and 1.3 are always used");
    section.end(Unknown::IsRemarked)?;
    Ok(tls)
}

#[cfg(test)]
mod tests {
    use grapevine_tls::secret::Secret;

    use super::Login;
    use crate::config::Config;
    use crate::flags::Flags;

    #[test]
    fn a_login_comes_from_the_address_or_beside_it() {
        let text = "clients:\n- url: https://123:glc_ab%40==@logs.example.com/x/api/prom/push\n- url: http://h/push\n  \
                    basic_auth: {username: u, password: p}\n- {url: 'http://h/push', bearer_token: t}\n";
        let (config, _) = Config::parse(text, &Flags::default()).unwrap();
        let [first, second, third] = config.clients.as_slice() else { panic!("three") };
        assert_eq!(first.urls[0].as_str(), "https://logs.example.com/x/loki/api/v1/push");
        assert_eq!(first.login, Login::Basic("123".into(), Secret::Text("glc_ab@==".into())));
        assert_eq!(second.login, Login::Basic("u".into(), Secret::Text("p".into())));
        assert_eq!(third.login, Login::Token("Bearer".into(), Secret::Text("t".into())));
        assert_ne!(second.name, third.name);
        assert!(!format!("{config:?}").contains("glc_ab"));
    }

    #[test]
    fn an_address_that_is_none_says_what_to_write() {
        for url in ["loki:3100", "ftp://h/", "http://", "''"] {
            let problem =
                Config::parse(&format!("clients: [{{url: {url}}}]"), &Flags::default()).unwrap_err();
            assert!(problem.message.contains("http"), "{problem}");
        }
    }

    #[test]
    fn a_byte_order_mark_stays_in_a_password_with_a_warning_and_not_in_a_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}secret\r\n").unwrap();
        let path = file.path().display().to_string();
        let text =
            format!("clients: [{{url: 'http://a', basic_auth: {{username: u, password_file: '{path}'}}}}]");
        let (_, warnings) = Config::parse(&text, &Flags::default()).unwrap();
        let secret = Secret::File(file.path().to_owned());

        assert!(warnings.iter().any(|warning| warning.message.contains(&path)));
        assert_eq!(secret.read_password().unwrap(), "\u{feff}secret");
        assert_eq!(secret.read().unwrap(), "secret");
    }
}
