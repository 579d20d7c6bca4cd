//! The connection of a joined host, which learns the URLs and certificates of its server's nodes and moves between them.

mod known;
#[cfg(test)]
mod tests;
mod trust;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use grapevine_pipeline::host_protocol::{REPORT_INTERVAL, Report, ReportResponse, SAVED_RECEIPT_SUFFIX};
use grapevine_tls::host::{Anchor, UsedAnchor};
use reqwest::header::HeaderValue;
use tokio::task::JoinSet;
use tokio::time::Instant;
use url::Url;

pub(crate) use self::known::path_prefix;
use self::known::{Known, KnownFile, host_of, is_loopback};
use super::encoding::Encoding;
use super::store::{Joined, Receipt, Store, Stores};
use super::verdict::{Answer, Response};
use crate::config::{Client, Config};
use crate::exec::Exec;
use crate::metrics::Metrics;

type ReportOutcome = Result<Option<ReportResponse>, String>;

/// Opens the connection of a client.
pub(crate) fn open(
    client: &Client,
    config: &Config,
    stores: &Arc<dyn Stores>,
    exec: Exec,
    metrics: &Metrics,
) -> Result<Arc<dyn Store>> {
    let Some((file, known)) = load(client, config) else { return stores.open(client, metrics) };
    let receipt =
        known.receipt.and_then(|time| HeaderValue::from_str(&format!("{time}{SAVED_RECEIPT_SUFFIX}")).ok());
    let failover = Failover {
        client: client.clone(),
        public_ca_names: client.limits.public_ca_names.clone(),
        stores: stores.clone(),
        exec,
        metrics: metrics.clone(),
        receipt: Arc::new(Mutex::new(receipt)),
        file,
        saved: tokio::sync::Mutex::new(known.clone()),
        state: Mutex::new(State { known, ..State::default() }),
    };

    // Mistakes in the configuration must show now.
    failover.store(&failover.working())?;
    Ok(Arc::new(failover))
}

/// The URLs that a client would try, in that order, each with what a joined host needs for it.
pub(super) fn all_urls(client: &Client, config: &Config) -> Vec<(Url, Option<Joined>)> {
    let Some((_, known)) = load(client, config) else {
        return client.urls.iter().map(|url| (url.clone(), None)).collect();
    };

    let names = client.limits.public_ca_names.clone();
    let urls = [known.working.clone()].into_iter().chain(known.alternatives(&client.urls));
    urls.filter_map(|url| {
        Some((url.parse().ok()?, Some(known.joined(&url, &client.urls, &names, Receipt::default()))))
    })
    .collect()
}

/// One sentence for each CA that a joined host trusts. `certificates` are those of the client, in DER.
pub(super) fn describe_trust(client: &Client, config: &Config, certificates: &[Vec<u8>]) -> Vec<String> {
    match load(client, config) {
        Some((_, known)) => known.trust.describe(certificates, &client.limits.public_ca_names),
        None => Known::empty().trust.describe(certificates, &[]),
    }
}

/// The name of a joined host, if its server has said that it was renamed.
pub(super) fn new_name(client: &Client, config: &Config) -> Option<String> {
    load(client, config)?.1.new_name
}

/// Returns `None` for a client that does not learn. Learning needs a host credential and verified servers.
fn load(client: &Client, config: &Config) -> Option<(KnownFile, Known)> {
    let is_verified = !client.tls.trusts_anyone
        && client.urls.iter().all(|url| url.scheme() == "https" || is_loopback(url));
    let follows = is_verified && config.sends_reports && client.limits.follows_server;
    let credential = client.login.host_credential().filter(|_| follows)?;

    let file = KnownFile::new(&config.positions.path, client, &credential);
    let mut known = file.read().unwrap_or_else(Known::empty);
    if known.trust.is_inheriting() {
        // The file does not say which of its certificates are still announced.
        known.version = 0;
    }
    if known.working.is_empty() {
        known.working = client.urls.first()?.to_string();
    }
    Some((file, known))
}

#[derive(Debug)]
struct Failover {
    client: Client,
    public_ca_names: Vec<String>,
    stores: Arc<dyn Stores>,
    exec: Exec,
    metrics: Metrics,
    receipt: Receipt,
    file: KnownFile,
    /// The content of the file. It is locked during a write.
    saved: tokio::sync::Mutex<Known>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    known: Known,
    /// By URL, and by whether they trust public CAs.
    connections: BTreeMap<(String, bool), (Arc<dyn Store>, UsedAnchor)>,
    /// The number of pushes that have failed in a row.
    failures: usize,
    /// The number of alternatives that reports have tried since the last move.
    reports_tried: usize,
    has_failed_to_save: bool,
}

impl Failover {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no one panics with the servers locked")
    }

    fn working(&self) -> String {
        self.lock().known.working.clone()
    }

    fn store(&self, url: &str) -> Result<Arc<dyn Store>> {
        Ok(self.connection(url)?.0)
    }

    fn connection(&self, url: &str) -> Result<(Arc<dyn Store>, UsedAnchor)> {
        let mut state = self.lock();
        let key = (url.to_owned(), state.known.trusts_public_cas(url, &self.public_ca_names));
        if let Some(connection) = state.connections.get(&key) {
            return Ok(connection.clone());
        }

        let client = Client { urls: vec![url.parse()?], ..self.client.clone() };
        let joined = state.known.joined(url, &self.client.urls, &self.public_ca_names, self.receipt.clone());
        let connection = (self.stores.open_joined(&client, &joined, &self.metrics)?, joined.trust.used);
        state.connections.insert(key, connection.clone());
        Ok(connection)
    }

    /// After an upgrade from 0.6.0, keeps public CAs only for the names that need them. `responded` has just done so.
    async fn inherit_public_names(&self, responded: &str) {
        let urls = {
            let known = &self.lock().known;
            if !known.trust.is_inheriting() {
                return;
            }
            [vec![known.working.clone()], known.alternatives(&self.client.urls)].concat()
        };

        let mut tests = JoinSet::new();
        for url in urls {
            let Ok((store, used)) = self.connection(&url) else { continue };
            let has_responded = url == responded;

            tests.spawn(async move {
                let is_node = has_responded || store.time().await.is_some();
                (is_node && used.get() == Some(Anchor::PublicCa)).then(|| host_of(&url))
            });
        }

        let mut names: Vec<String> = tests.join_all().await.into_iter().flatten().collect();
        names.sort();

        let mut state = self.lock();
        state.known.trust.inherit(names);
        state.connections.clear();
    }

    /// Applies the response to a report that `url` has taken. `now` is in Unix seconds.
    async fn follow(&self, url: &str, response: &mut ReportResponse, now: i64) {
        let used = self.connection(url).ok().and_then(|(_, used)| used.get());
        self.inherit_public_names(url).await;

        let mut state = self.lock();
        if let Some(announcement) =
            response.announcement.take().filter(|new| new.version != state.known.version)
        {
            state.known.learn(announcement, url, now);
            state.connections.clear();
        }

        state.known.new_name = response.new_name.take();

        if matches!(used, Some(Anchor::Certificate(_)))
            && state.known.is_only_url_of_host(url, &self.client.urls)
            && state.known.trust.end_inherited(&host_of(url))
        {
            state.connections.clear();
        }

        // An isolated node does not know the certificates of the others.
        if !response.is_isolated && state.known.trust.handle_confirmation(&host_of(url), used.as_ref(), now) {
            tracing::info!("stopped trusting a CA that the server no longer announces");
            state.connections.clear();
        }
    }

    /// The URL for a push. Every other attempt goes to the one that worked last, so that outdated ones do not prolong an outage.
    fn push_url(&self, state: &State) -> String {
        let alternative = (state.failures % 2 == 1).then(|| self.alternative(state, state.failures / 2));

        alternative.flatten().unwrap_or_else(|| state.known.working.clone())
    }

    fn alternative(&self, state: &State, number: usize) -> Option<String> {
        let mut urls = state.known.alternatives(&self.client.urls);

        number.checked_rem(urls.len()).map(|at| urls.swap_remove(at))
    }

    fn move_to(state: &mut State, url: String) {
        if state.known.working != url {
            tracing::info!(url, "moved to another URL of the server");
            state.known.working = url;
            state.failures = 0;
            state.reports_tried = 0;
        }
    }

    /// The latest receipt, if this process has received one.
    fn new_receipt(&self) -> Option<i64> {
        let receipt = self.receipt.lock().unwrap_or_else(PoisonError::into_inner).clone()?;

        receipt.to_str().ok()?.parse().ok()
    }

    /// Writes the file if something has changed.
    async fn save(&self) {
        let mut saved = self.saved.lock().await;
        let known = self.lock().known.clone();
        if known == *saved {
            return;
        }

        let file = self.file.clone();
        let result = self.exec.run(move || file.write(&known).map(|()| known)).await;
        let had_failed = std::mem::replace(&mut self.lock().has_failed_to_save, result.is_err());
        match result {
            Ok(known) => *saved = known,
            Err(_) if had_failed => {}
            Err(error) => {
                tracing::warn!(error = format!("{error:#}"), "failed to save the server's URLs; retrying")
            }
        }
    }

    async fn report_to(&self, url: &str, tenant: Option<&str>, report: &Report) -> ReportOutcome {
        self.store(url).map_err(|error| format!("{error:#}"))?.report(tenant, report).await
    }

    /// Returns the URL that has taken the report. A node that is cut off from its cluster is the last choice.
    async fn report_to_any(&self, tenant: Option<&str>, report: &Report) -> (String, ReportOutcome) {
        let is_final = |outcome: &ReportOutcome| {
            outcome
                .as_ref()
                .is_ok_and(|response| response.as_ref().is_none_or(|response| !response.is_isolated))
        };
        let start = Instant::now();
        let mut url = self.working();
        let mut outcome = self.report_to(&url, tenant, report).await;

        let alternatives = self.lock().known.alternatives(&self.client.urls);
        for _ in &alternatives {
            // The next report continues the search, after it has tried the working URL again.
            if is_final(&outcome) || start.elapsed() >= REPORT_INTERVAL {
                break;
            }

            let other = {
                let mut state = self.lock();
                state.reports_tried += 1;
                &alternatives[(state.reports_tried - 1) % alternatives.len()]
            };
            let other_outcome = self.report_to(other, tenant, report).await;
            if is_final(&other_outcome) || outcome.is_err() && other_outcome.is_ok() {
                url.clone_from(other);
                outcome = other_outcome;
            }
        }
        (url, outcome)
    }
}

#[async_trait::async_trait]
impl Store for Failover {
    fn encoding(&self) -> Encoding {
        self.store(&self.working()).map_or(Encoding::Snappy, |store| store.encoding())
    }

    async fn push(&self, tenant: Option<&str>, body: Bytes) -> Answer {
        self.exchange(tenant, body, self.client.timeout).await.answer
    }

    async fn exchange(&self, tenant: Option<&str>, body: Bytes, timeout: Duration) -> Response {
        let url = self.push_url(&self.lock());
        let response = match self.store(&url) {
            Ok(store) => store.exchange(tenant, body, timeout).await,
            Err(error) => Response::new(Answer::Later(format!("{error:#}")), None),
        };

        // Another request may have moved on meanwhile. The next report saves the move.
        let mut state = self.lock();
        if self.push_url(&state) == url {
            if matches!(response.answer, Answer::Later(_)) {
                state.failures += 1;
            } else {
                state.failures = 0;
                Failover::move_to(&mut state, url);
            }
        }
        response
    }

    async fn report(&self, tenant: Option<&str>, report: &Report) -> ReportOutcome {
        let mut report = report.clone();
        report.announcement_version = Some(self.saved.lock().await.version);

        // This comes first, because a shutdown does not wait long for its report.
        if let Some(receipt) = self.new_receipt() {
            self.lock().known.receipt = Some(receipt);
            self.save().await;
        }

        let working = self.working();
        let (url, mut outcome) = self.report_to_any(tenant, &report).await;
        if let Ok(Some(response)) = &mut outcome {
            self.follow(&url, response, report.time.unwrap_or_default()).await;
            if url != working {
                Failover::move_to(&mut self.lock(), url);
            }
        }

        self.save().await;
        outcome
    }

    async fn time(&self) -> Option<i64> {
        let alternatives = self.lock().known.alternatives(&self.client.urls);

        for url in [self.working()].into_iter().chain(alternatives) {
            let store = self.store(&url).ok()?;
            if let Some(time) = store.time().await {
                return Some(time);
            }
        }
        None
    }
}
