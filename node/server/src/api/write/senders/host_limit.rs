//! Applies the limit on host names to the records of one request.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::extract::Request;
use grapevine_access::login::Attempt;
use grapevine_base::policy;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_ingest::push::formats::records::options::Options;
use grapevine_ingest::push::labeling::host::{Confidence, HostLimit};

use crate::api::transport::listen::Peer;
use crate::hosts::list::Hosts;
use crate::hosts::name_limit::Source;
use crate::node::Node;

#[derive(Debug)]
struct Sender {
    hosts: Arc<Hosts>,
    metrics: Arc<Metrics>,
    tenant: String,
    address: IpAddr,
    now: i64,
}

impl HostLimit for Sender {
    fn admit(&self, field: &str, host: &str, confidence: Confidence) -> bool {
        let source = Source { tenant: &self.tenant, address: self.address, field };

        let has_room: bool = self.hosts.names.admit(source, host, confidence, self.now);
        if !has_room {
            self.hosts.report_excess_name(source, &self.metrics.problems);
        }
        has_room
    }
}

/// The address of the client, which a trusted proxy may have stated.
pub(super) fn sender_address(node: &Node, request: &Request) -> IpAddr {
    let peer = request.extensions().get::<Peer>().map(|peer| peer.0);
    let attempt = Attempt { headers: request.headers(), peer };
    let address = node.access.as_ref().map_or(peer, |access| access.client_address(attempt));

    address.unwrap_or(Ipv4Addr::UNSPECIFIED.into())
}

/// Sets the limit for the sender of a request.
pub(super) fn limit_hosts(options: &mut Options, node: &Node, tenant: &str, request: &Request) {
    // The selectors of this user could reject lines without the label.
    if policy::of_request()
        .filter(tenant)
        .conditions()
        .flatten()
        .flatten()
        .any(|matcher| matcher.name == "host")
    {
        options.guesses_host = false;
    }

    options.host_limit = Some(Box::new(Sender {
        hosts: node.hosts.clone(),
        metrics: node.metrics.clone(),
        tenant: tenant.to_owned(),
        address: sender_address(node, request),
        now: node.env.clock.now(),
    }));
}
