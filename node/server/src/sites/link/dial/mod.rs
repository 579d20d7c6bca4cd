//! Opens a link from a site to its hub: DNS, TCP, an optional proxy tunnel, TLS and the WebSocket upgrade.

mod address;
mod error;
mod http;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use axum::http::HeaderMap;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grapevine_base::runtime::env::{ByteStream, CertificateTime, Env};
use grapevine_base::runtime::exec::Lane;
use grapevine_base::tls::trust;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_tungstenite::tungstenite::protocol::Role;

use self::address::Endpoint;
pub use self::address::HubUrl;
pub(crate) use self::address::Proxy;
pub(crate) use self::error::DialError;
use super::call::LinkHandler;
use super::handle::Link;

/// The timeout of each step. It allows for several retransmissions on a satellite link.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// The head start of each address over the next one, so that an unreachable address does not cost a whole timeout.
const ADDRESS_DELAY: Duration = Duration::from_millis(500);

/// How a site connects to its hub.
#[derive(Clone, Debug, Default)]
pub(crate) struct DialOptions {
    /// The headers that identify the site.
    pub(crate) headers: HeaderMap,
    /// Overrides the proxy in the environment variables.
    pub(crate) proxy: Option<Proxy>,
    /// A PEM file with further `certificates`. It is read for each attempt.
    pub(crate) ca_file: Option<PathBuf>,
    /// CAs and server certificates that are trusted in addition to the CAs of the operating system.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

/// Makes one attempt to open a link, at each address of the hub or its proxy until one succeeds.
pub(crate) async fn dial(
    env: &Env,
    url: &HubUrl,
    options: &DialOptions,
    handler: Arc<dyn LinkHandler>,
) -> Result<Link, DialError> {
    let proxy = Proxy::select(url, options.proxy.as_ref(), |name| env.net.proxy_variable(name))?;
    let attempt = Attempt { env, url, options, proxy: proxy.as_ref() };
    match (Box::pin(attempt.run()).await, &proxy) {
        (Ok(stream), _) => Ok(Link::over(Role::Client, stream, handler)),
        (Err(DialError::Failed(error)), Some(proxy)) => {
            Err(error.context(format!("via proxy {proxy}")).into())
        }
        (Err(error), _) => Err(error),
    }
}

struct Attempt<'a> {
    env: &'a Env,
    url: &'a HubUrl,
    options: &'a DialOptions,
    proxy: Option<&'a Proxy>,
}

impl Attempt<'_> {
    async fn run(&self) -> Result<Box<dyn ByteStream>, DialError> {
        let addresses = self.resolve(self.proxy.map_or(&self.url.endpoint, |proxy| &proxy.endpoint)).await?;
        let mut connections: FuturesUnordered<_> = addresses
            .into_iter()
            .zip(0..)
            .map(|(address, position)| self.connect(address, position))
            .collect();
        let mut connect_errors: Vec<String> = Vec::new();
        let mut handshake_error: Option<DialError> = None;
        while let Some(connection) = connections.next().await {
            match connection {
                Ok(stream) => match self.handshake(stream).await {
                    Ok(stream) => return Ok(stream),
                    Err(error @ DialError::Rejected(_)) => handshake_error = Some(error),
                    Err(error) => handshake_error = handshake_error.or(Some(error)),
                },
                Err(error) => connect_errors.push(format!("{error:#}")),
            }
        }
        // The address that got furthest has the most useful error.
        Err(handshake_error.unwrap_or_else(|| anyhow!(connect_errors.join("; ")).into()))
    }

    async fn resolve(&self, endpoint: &Endpoint) -> Result<Vec<SocketAddr>> {
        let host = &endpoint.host;
        let addresses = step("the DNS lookup", self.env.net.resolve(&endpoint.to_string())).await?;
        let mut addresses = addresses.with_context(|| format!("failed to resolve `{host}`"))?;
        if endpoint.is_loopback() {
            // Without an entry in the hosts file, a DNS server decides what `localhost` is.
            addresses.retain(|address| address.ip().to_canonical().is_loopback());
            ensure!(!addresses.is_empty(), "`{host}` does not resolve to a loopback address");
        }
        Ok(addresses)
    }

    async fn connect(&self, address: SocketAddr, position: u32) -> Result<Box<dyn ByteStream>> {
        sleep(ADDRESS_DELAY * position).await;
        let stream = step(&format!("connecting to {address}"), self.env.net.connect(address)).await?;
        stream.with_context(|| format!("failed to connect to {address}"))
    }

    async fn handshake(&self, mut stream: Box<dyn ByteStream>) -> Result<Box<dyn ByteStream>, DialError> {
        if let Some(proxy) = self.proxy {
            stream = self.secure(stream, &proxy.endpoint).await?;
            stream = step("the CONNECT request", http::tunnel(stream, proxy, &self.url.endpoint)).await??;
        }
        stream = self.secure(stream, &self.url.endpoint).await?;
        step("the WebSocket handshake", http::upgrade(stream, self.url, &self.options.headers)).await?
    }

    /// Starts TLS if the endpoint uses it.
    async fn secure(&self, stream: Box<dyn ByteStream>, endpoint: &Endpoint) -> Result<Box<dyn ByteStream>> {
        if !endpoint.is_tls {
            return Ok(stream);
        }
        let (ca_file, mut certificates) = (self.options.ca_file.clone(), self.options.certificates.clone());
        let load = move || -> Result<rustls::ClientConfig> {
            if let Some(path) = ca_file {
                certificates.extend(trust::read(&path)?);
            }
            trust::system_and(certificates)
        };
        let mut config = self.env.exec.run(Lane::Disk, load).await.context("check `site.ca_file`")?;
        config.time_provider = Arc::new(CertificateTime(self.env.clock.clone()));
        let name = ServerName::try_from(endpoint.host.clone())?;
        let handshake = Box::pin(TlsConnector::from(Arc::new(config)).connect(name, stream));
        Ok(Box::new(step("the TLS handshake", handshake).await?.map_err(|cause| error::of_tls(&cause))?))
    }
}

/// Runs one step with [`STEP_TIMEOUT`].
async fn step<T>(name: &str, work: impl Future<Output = T>) -> Result<T> {
    timeout(STEP_TIMEOUT, work).await.map_err(|_| anyhow!("{name} timed out after {STEP_TIMEOUT:?}"))
}
