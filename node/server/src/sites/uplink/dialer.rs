//! Opens a link at the first of the hub's URLs that accepts the site's token.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grapevine_base::runtime::env::Env;
use grapevine_cluster::Cluster;
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use super::error::ConnectError;
use super::handler::NoServices;
use super::urls::HubUrls;
use crate::sites::identity::Identity;
use crate::sites::link::{DialError, DialOptions, HubUrl, Link, LinkHandler, dial};
use crate::sites::settings::Settings;
use crate::sites::token::Token;

/// How long a URL is tried before the next one is tried too. A lower value passes an unresponsive node sooner, but
/// causes needless handshakes on slow links.
const HEAD_START: Duration = Duration::from_secs(5);

/// Opens the links of one node.
#[derive(Debug)]
pub(super) struct Dialer {
    pub(super) env: Env,
    pub(super) cluster: Option<Arc<Cluster>>,
    /// See [`Identity::process`].
    process: OnceLock<u64>,
}

impl Dialer {
    pub(super) fn new(env: Env, cluster: Option<Arc<Cluster>>) -> Self {
        Dialer { env, cluster, process: OnceLock::new() }
    }

    /// Checks that the hub accepts a token, without affecting an open link.
    pub(super) async fn check(&self, token: &Token, settings: &Settings) -> Result<(), ConnectError> {
        let urls = HubUrls::load(&self.env, token).await;
        let (link, _) =
            self.connect(&urls, &self.options(token, settings, true), Arc::new(NoServices)).await?;
        link.close("the site has checked its token");
        Ok(())
    }

    /// Tries each URL once. It continues after a rejection, because a node of the hub may not know the invitation yet.
    pub(super) async fn connect(
        &self,
        urls: &HubUrls,
        options: &DialOptions,
        handler: Arc<dyn LinkHandler>,
    ) -> Result<(Link, HubUrl), ConnectError> {
        let (mut untried, mut attempts) = (urls.all(), FuturesUnordered::new());
        // If the hub may be on another host, a loopback URL may lead to this very node, whose rejection means nothing.
        let is_hub = |url: &HubUrl| !url.is_loopback() || urls.all().all(HubUrl::is_loopback);
        let mut rejection: Option<String> = None;
        let mut failures: Vec<String> = Vec::new();
        loop {
            if let Some(url) = untried.next() {
                let handler = handler.clone();
                attempts.push(async move { (url, dial(&self.env, url, options, handler).await) });
            }
            let Ok(ended) = timeout(HEAD_START, attempts.next()).await else { continue };
            match ended {
                Some((url, Ok(link))) => return Ok((link, url.clone())),
                Some((url, Err(DialError::Rejected(reason)))) if is_hub(url) => rejection = Some(reason),
                Some((url, Err(error))) => failures.push(format!("{url}: {error}")),
                None => break,
            }
        }
        Err(rejection.map_or_else(|| ConnectError::Unreachable(failures.join("; ")), ConnectError::Rejected))
    }

    pub(super) fn options(&self, token: &Token, settings: &Settings, is_trial: bool) -> DialOptions {
        let credentials = STANDARD.encode(format!("{}:{}", token.name, token.secret));
        let mut login = HeaderValue::try_from(format!("Basic {credentials}")).expect("Base64 is ASCII");
        login.set_sensitive(true);
        let mut headers = HeaderMap::from_iter([(header::AUTHORIZATION, login)]);
        Identity::new(*self.process.get_or_init(rand::random), self.cluster.as_deref(), is_trial)
            .add_to(&mut headers);
        DialOptions {
            headers,
            proxy: settings.proxy.clone(),
            ca_file: Some(settings.site.ca_file.clone()).filter(|path| !path.as_os_str().is_empty()),
            certificates: token.certificates.iter().cloned().map(CertificateDer::from).collect(),
        }
    }
}
