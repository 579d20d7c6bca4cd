//! Links that connect the querier of a test node to other test nodes as its sites, without a network.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grapevine_cluster::rpc::message::decode;
use grapevine_querier::handler::hub::{Observer, Readable};
use grapevine_querier::sites::links::{CallKind, SiteError, SiteLinks, SiteResponse};
use grapevine_querier::sites::request::SiteRequest;
use grapevine_storage::index::TimeRange;
use tokio::sync::mpsc;

use super::{SECOND, Testbed};
use crate::node::Node;

/// How a site responds.
#[derive(Clone, Debug)]
pub(crate) enum Behavior {
    /// It runs the request under this name, with these forwarding rules.
    Serves(Arc<Node>, &'static str, &'static [&'static str]),
    Fails(SiteError),
    /// It sends this message forever.
    Repeats(Bytes),
    Hangs,
}

#[derive(Debug, Default)]
pub(crate) struct TestLinks {
    sites: Mutex<BTreeMap<Arc<str>, Behavior>>,
    /// The site of each call.
    pub(crate) calls: Mutex<Vec<String>>,
}

impl TestLinks {
    /// Replaces the sites of a node.
    pub(crate) fn of(hub: &Testbed) -> Arc<Self> {
        let links = Arc::new(TestLinks::default());
        hub.node.querier.federate(links.clone());
        links
    }

    pub(crate) fn set(&self, site: &str, behavior: Behavior) {
        self.sites.lock().unwrap().insert(site.into(), behavior);
    }

    pub(crate) fn connect(&self, site: &'static str, bed: &Testbed) {
        self.set(site, Behavior::Serves(bed.node.clone(), site, &[]));
    }
}

struct NoObserver;

impl Observer for NoObserver {
    fn on_query(&mut self, _: &str, _: TimeRange) {}
    fn on_tail(&mut self, _: &str) {}
    fn on_error(&mut self, _: &str) {}
}

impl SiteLinks for TestLinks {
    fn sites(&self, _: &str) -> Vec<Arc<str>> {
        self.sites.lock().unwrap().keys().cloned().collect()
    }

    fn last_seen(&self, _: &str) -> Option<i64> {
        Some(1_600_000_000 * SECOND)
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(60)
    }

    fn call(&self, site: &str, _: CallKind, body: Bytes) -> SiteResponse {
        self.calls.lock().unwrap().push(site.to_owned());
        let (node, name, rules) = match self.sites.lock().unwrap()[site].clone() {
            Behavior::Serves(node, name, rules) => (node, name, rules),
            Behavior::Fails(error) => return stream::iter([Err(error)]).boxed(),
            Behavior::Repeats(message) => return stream::repeat(Ok(message)).boxed(),
            Behavior::Hangs => return stream::pending().boxed(),
        };
        let request: SiteRequest = decode(&body).unwrap();
        let readable = Readable {
            site: name.to_owned(),
            tenant: request.tenant.as_str().into(),
            streams: Default::default(),
            forward_rules: rules.iter().map(|rule| rule.to_string()).collect(),
            limits: node.limits.of(&request.tenant).clone(),
        };
        let (reply, mut messages) = mpsc::channel(1);
        tokio::spawn(async move {
            Box::pin(node.querier.answer_hub(request, Some(readable), reply, &mut NoObserver)).await
        });
        stream::poll_fn(move |context| messages.poll_recv(context)).map(Ok).boxed()
    }
}
