//! The requests of `agent join`, `agent status` and `agent leave`, which connect as the agent does.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Result;
use grapevine_pipeline::host_protocol::LEAVE_PATH;
use reqwest::StatusCode;
use url::Url;

use super::{Http, REPORT_TIMEOUT, read_authorities, route, unreachable};
use crate::config::{Client, Config};
use crate::metrics::Metrics;
use crate::response::excerpt;
use crate::send::{Store, failover};

/// The length of a response that an error quotes.
const REASON_CHARS_MAX: usize = 300;

/// What one URL of a client has responded.
#[derive(Clone, Debug)]
pub struct Contact {
    /// The scheme, host and port.
    pub url: String,
    /// The status of the response, if there was one.
    pub status: Option<u16>,
    /// The text of a successful response, or else the reason for the failure.
    pub outcome: Result<String, String>,
}

impl Contact {
    fn new(url: &Url, response: Result<(StatusCode, bool, String), String>) -> Contact {
        let (status, outcome) = match response {
            Ok((status, true, text)) => (Some(status.as_u16()), Ok(text)),
            Ok((status, false, text)) => (Some(status.as_u16()), Err(format!("{status}: {}", text.trim()))),
            Err(reason) => (None, Err(reason)),
        };

        Contact { url: url.origin().ascii_serialization(), status, outcome }
    }

    /// Whether a node has said that the host's credential is not valid. A proxy's demand for a login does not count.
    pub fn is_rejection(&self) -> bool {
        self.status == Some(401)
            && self.outcome.as_ref().is_err_and(|text| text.contains("grapevine host invite"))
    }
}

/// A connection to each URL that the agent knows.
fn connect(client: &Client, config: &Config) -> Result<Vec<(Url, Http)>> {
    let mut connections: Vec<(Url, Http)> = Vec::new();
    for (url, joined) in failover::all_urls(client, config) {
        let client = Client { urls: vec![url.clone()], ..client.clone() };
        connections.push((url, Http::open(&client, joined.as_ref(), Metrics::default())?));
    }

    Ok(connections)
}

/// One sentence for each CA that a client trusts, with its origin.
///
/// # Errors
/// The client's CA file cannot be read.
pub fn trusted_cas(client: &Client, config: &Config) -> Result<Vec<String>> {
    if client.urls.iter().all(|url| url.scheme() != "https") {
        return Ok(Vec::new());
    }
    if client.tls.trusts_anyone {
        return Ok(vec!["any certificate, because of `insecure_skip_verify`".to_owned()]);
    }

    let configured = client.tls.authorities.as_ref().map(read_authorities).transpose()?;
    let certificates: Vec<Vec<u8>> = configured.iter().flatten().map(|der| der.to_vec()).collect();
    let mut lines = failover::describe_trust(client, config, &certificates);
    if configured.is_none() {
        lines.insert(0, "public CAs, because there is no `ca_file`".to_owned());
    }
    Ok(lines)
}

/// The name of a joined host, if it was renamed after its join.
pub fn new_name(client: &Client, config: &Config) -> Option<String> {
    failover::new_name(client, config)
}

/// The files in which the agent with this positions file keeps the URLs and CAs that it has learned.
///
/// # Errors
/// Their directory cannot be listed.
pub fn learned_files(positions: &Path) -> io::Result<Vec<PathBuf>> {
    let prefix = failover::path_prefix(&std::path::absolute(positions)?);
    let entries = match fs::read_dir(prefix.parent().unwrap_or(&prefix)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
    paths.retain(|path| {
        path.as_os_str().as_encoded_bytes().starts_with(prefix.as_os_str().as_encoded_bytes())
    });
    Ok(paths)
}

/// Sends a push without lines to every URL of a client.
///
/// # Errors
/// The client's settings cannot be used.
pub async fn probe(client: &Client, config: &Config) -> Result<Vec<Contact>> {
    let start = |(url, http): (Url, Http)| tokio::spawn(probe_url(http, url, client.tenant.clone()));
    let probes: Vec<_> = connect(client, config)?.into_iter().map(start).collect();

    let mut contacts: Vec<Contact> = Vec::new();
    for probe in probes {
        contacts.push(probe.await?);
    }
    Ok(contacts)
}

async fn probe_url(http: Http, url: Url, tenant: Option<String>) -> Contact {
    let reply = http.post(&url, tenant.as_deref(), http.encoding().pack(&[]), http.timeout).await;
    let response = reply.map(|reply| {
        let (status, text) = (reply.status, reply.text.chars().take(REASON_CHARS_MAX).collect());
        (status, reply.into_response().is_from_push_api(), text)
    });

    Contact::new(&url, response)
}

/// Asks the URLs of a client in turn to retire the host, until one does.
///
/// # Errors
/// The client's settings cannot be used.
pub async fn retire(client: &Client, config: &Config) -> Result<Vec<Contact>> {
    let send = async |http: Http, url: Url| {
        http.check_is_node(&http.urls[0]).await?;
        let request =
            http.authorize(http.client.post(url.clone()), http.login()?.as_deref(), None).body(Vec::new());
        let response =
            request.timeout(REPORT_TIMEOUT).send().await.map_err(|error| unreachable(&url, &error))?;
        let status = response.status();
        let text = excerpt(response).await;

        // A captive portal also responds with 200.
        Ok::<_, String>((status, status == StatusCode::OK && text.starts_with('{'), text))
    };

    let mut contacts: Vec<Contact> = Vec::new();
    for (url, http) in connect(client, config)? {
        contacts.push(Contact::new(&url, send(http, route(&url, LEAVE_PATH)).await));
        if contacts.iter().any(|contact| contact.outcome.is_ok()) {
            break;
        }
    }
    Ok(contacts)
}
