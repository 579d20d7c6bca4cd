//! The clients of a hub and its sites. They push to the sites, query the hub, and check each result against a model.
//!
//! `run::fleet` starts them on the clients' host, one phase after another.

pub(crate) mod measure;
mod model;
mod push;
mod query;
mod verify;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use grapevine_base::config::Config;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::model::Model;
use crate::client::{Clients, server, told};
use crate::forward_rules::ForwardRules;
use crate::host::{Birth, Program};
use crate::invariant::Invariant::Recovery;
use crate::net::{Outage, listen_address};
use crate::random::Random;
use crate::scenario::{Scenario, SitePlan};
use crate::wire::Client;
use crate::{det, member};

/// The delay before a request that must eventually succeed is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The timeout of requests other than queries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that the clients share with the simulator.
pub(crate) struct Fleet {
    scenario: Arc<Scenario>,
    /// Keeps the phase, the true time, the faults of each node, and the violations.
    clients: Clients,
    /// Set when the clients' host starts.
    client: Arc<OnceLock<Client>>,
    /// The hub's nodes, and their settings.
    hub: Vec<usize>,
    hub_configs: Vec<Config>,
    sites: Vec<Site>,
    random: RefCell<Random>,
    /// The number of query results that were checked, and of those that had a warning.
    results: Cell<u64>,
    partial_results: Cell<u64>,
}

struct Site {
    plan: SitePlan,
    rules: ForwardRules,
    token: Arc<OnceLock<String>>,
    model: RefCell<Model>,
    /// The timestamps of the lines that are waiting to be pushed.
    queue: RefCell<VecDeque<i64>>,
    /// The current outage of the link, and when that state began.
    link: Cell<(Option<Outage>, Duration)>,
}

impl Fleet {
    pub(crate) fn new(scenario: Arc<Scenario>, clients: Clients, seed: u64) -> Result<Self> {
        let site = |plan: &SitePlan| -> Result<Site> {
            Ok(Site {
                plan: plan.clone(),
                rules: ForwardRules::compile(&plan.forward)?,
                token: Arc::default(),
                model: RefCell::default(),
                queue: RefCell::default(),
                link: Cell::default(),
            })
        };
        let hub = if scenario.sites.is_empty() { Vec::new() } else { scenario.cluster_of(0) };
        Ok(Fleet {
            sites: scenario.sites.iter().map(site).collect::<Result<_>>()?,
            hub_configs: hub
                .iter()
                .map(|node| member::configuration(&scenario, *node, seed))
                .collect::<Result<_>>()?,
            hub,
            scenario,
            clients,
            client: Arc::default(),
            random: RefCell::new(Random::of_part(seed, "fleet")),
            results: Cell::default(),
            partial_results: Cell::default(),
        })
    }

    /// The program of the clients' host, which only opens their socket.
    pub(crate) fn program(&self) -> Program {
        let client = Arc::clone(&self.client);
        Box::new(move |birth: Birth| {
            let client = Arc::clone(&client);
            Box::pin(async move {
                let socket = birth.network.bind(birth.host, 1)?;
                client.get_or_init(|| Client::new(socket));
                std::future::pending().await
            })
        })
    }

    /// A site's token, which [`Fleet::invite`] sets.
    pub(crate) fn token(&self, site: usize) -> Arc<OnceLock<String>> {
        Arc::clone(&self.sites[site].token)
    }

    /// Records the current state of a site's link.
    pub(crate) fn observe_link(&self, site: usize, outage: Option<Outage>) {
        self.sites[site].link.update(|link| if link.0 == outage { link } else { (outage, det::elapsed()) });
    }

    /// Records that a site has lost all its data.
    pub(crate) fn wipe(&self, site: usize) {
        self.sites[site].model.borrow_mut().wipe(det::elapsed());
    }

    /// The statistics as text.
    pub(crate) fn facts(&self) -> String {
        let lines: usize = self.sites.iter().map(|site| site.model.borrow().lines.len()).sum();
        let copies: u64 = self.sites.iter().map(|site| site.model.borrow().copies()).sum();
        let (results, partial) = (self.results.get(), self.partial_results.get());
        format!("lines={lines} forwarded_lines={copies} results={results} partial_results={partial}")
    }

    /// Invites all sites. Each token has the URLs of all nodes of the hub.
    pub(crate) async fn invite(&self) -> Result<()> {
        let urls: Vec<String> =
            self.hub.iter().map(|node| format!("http://{}", listen_address(*node))).collect();
        let request = json!({ "urls": urls }).to_string();
        for site in &self.sites {
            let target = format!("/sites/{}/invite", site.plan.name);
            let invite = async || self.post(self.any_of(&self.hub), &target, request.as_bytes()).await;
            let response: Value = serde_json::from_slice(&self.eventually("an invitation", invite).await?)?;
            let token = response["token"].as_str().context("an invitation has no token")?;
            site.token.get_or_init(|| token.to_owned());
        }
        Ok(())
    }

    /// Waits until each node of the hub lists every site as online, with one link for each of the site's nodes.
    pub(crate) async fn await_online(&self) -> Result<()> {
        let check = async || {
            for node in &self.hub {
                let list: Value = serde_json::from_slice(
                    &self.request(*node, "GET", "/sites", &[], REQUEST_TIMEOUT).await?,
                )?;
                for SitePlan { name, nodes, .. } in &self.scenario.sites {
                    let status =
                        list["sites"].as_array().into_iter().flatten().find(|status| status["name"] == *name);
                    let status = status.with_context(|| format!("site `{name}` is not listed"))?;
                    if status["state"] != "online" || status["links"] != nodes.len() {
                        bail!("the hub reports {status}");
                    }
                }
            }
            Ok(())
        };
        self.eventually("all sites are online", check).await
    }

    /// Repeats an attempt until it succeeds, for at most `expect.recovery`.
    async fn eventually<T>(&self, goal: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let limit = self.scenario.expect.recovery;
        let deadline = det::elapsed() + limit.0;
        loop {
            match attempt().await {
                Err(_) if det::elapsed() < deadline => sleep(RETRY_DELAY).await,
                result => {
                    return result.with_context(|| {
                        format!("{Recovery} not within {limit} (`expect.recovery`): {goal}")
                    });
                }
            }
        }
    }

    async fn post(&self, node: usize, target: &str, body: &[u8]) -> Result<Bytes> {
        self.request(node, "POST", target, body, REQUEST_TIMEOUT).await
    }

    /// Returns the body of a successful response.
    async fn request(
        &self,
        node: usize,
        method: &str,
        target: &str,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Bytes> {
        let client = self.client.get().context("the clients have not started")?;
        match client.call(server(node), method, target, body, timeout).await {
            Some((200..300, body)) => Ok(body),
            other => {
                bail!("a request to `{}` failed: {}", self.scenario.nodes[node].name, told(other.as_ref()))
            }
        }
    }

    fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound.max(1))
    }

    fn any_of<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }
}
