//! Shows the hosts of sites in the list of their hub.
//!
//! The request travels as a query, and its first byte tells it apart from one.

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_cluster::rpc::message::{compressed, decode, encode, plain_length};
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use grapevine_logql::ast::{LogExpr, Matcher};
use grapevine_logql::parse::parse_matchers;
use grapevine_querier::sites::links::{CallKind, SiteError, SiteLinks};
use grapevine_querier::view::labels::filter_at_site;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::access::HubAccess;
use super::queries::HubQueries;
use crate::hosts::json::{HostList, HostStatus};

/// The beginning of a request, which is no version of a message.
pub(super) const MARKER: &[u8] = b"hosts";
/// The number of hosts in one item of the response.
const ITEM_HOSTS: usize = 100;
/// Maximum size of one item, and of a site's whole response, after decompression.
const ITEM_BYTES_MAX: usize = 1 << 20;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Maximum number of hosts in the list of a hub, and from one site.
const HOSTS_MAX: usize = 100_000;
const SITE_HOSTS_MAX: usize = 20_000;
const CONCURRENT_SITES: usize = 32;

#[derive(Debug, Encode, Decode)]
struct ListRequest {
    /// The hub's tenant.
    tenant: String,
    /// The reader's conditions. A stream must match one selector of each.
    conditions: Vec<Vec<String>>,
}

/// At a hub: adds the hosts of all sites that a reader may see, and a warning for each site that does not respond.
pub(crate) async fn add_hosts_of_sites(
    list: &mut HostList,
    links: &dyn SiteLinks,
    tenant: &str,
    filter: &StreamFilter,
) {
    let selector =
        |matchers: &Vec<Matcher>| LogExpr { selector: matchers.clone(), stages: Vec::new() }.to_string();

    let mut calls = Vec::new();
    for site in links.sites(tenant) {
        let Some(mut conditions) = filter_at_site(filter, &site) else { continue };
        conditions.retain(|any_of| !any_of.iter().any(Vec::is_empty));

        let conditions = conditions.iter().map(|any_of| any_of.iter().map(selector).collect()).collect();
        let request = ListRequest { tenant: tenant.to_owned(), conditions };
        calls.push(async move {
            let response = timeout(6 * links.timeout(), fetch(links, &site, &request)).await;
            (site, response.unwrap_or(Err(SiteError::Silent)))
        });
    }

    let mut responses = stream::iter(calls).buffer_unordered(CONCURRENT_SITES);
    while let Some((site, response)) = responses.next().await {
        let reason = match response {
            Ok(part) if list.hosts.len() + part.hosts.len() > HOSTS_MAX => {
                format!("the limit is {HOSTS_MAX} hosts")
            }
            Ok(part) => {
                let own = |host: HostStatus| HostStatus {
                    site: Some(site.to_string()),
                    tenant: tenant.to_owned(),
                    ..host
                };
                list.hosts.extend(part.hosts.into_iter().map(own));
                list.warnings
                    .extend(part.warnings.iter().take(5).map(|text| format!("site `{site}`: {text:.300}")));
                continue;
            }
            Err(SiteError::Offline) => "it is offline".to_owned(),
            Err(SiteError::Silent) => "it does not respond".to_owned(),
            Err(SiteError::Failed(text)) => format!("{text:.200}"),
        };
        list.warnings.push(format!("the hosts of site `{site}` are missing: {reason}"));
    }
}

async fn fetch(links: &dyn SiteLinks, site: &str, request: &ListRequest) -> Result<HostList, SiteError> {
    let invalid = || SiteError::Failed("its response is invalid or too large".to_owned());
    let body = encode(request).map_err(|error| SiteError::Failed(error.to_string()))?;
    let mut items = links.call(site, CallKind::Query, [MARKER, &body].concat().into());

    let mut list = HostList::default();
    let mut bytes: usize = 0;
    while let Some(item) = items.try_next().await? {
        bytes += plain_length(&item);
        if plain_length(&item) > ITEM_BYTES_MAX
            || bytes > RESPONSE_BYTES_MAX
            || list.hosts.len() > SITE_HOSTS_MAX
        {
            return Err(invalid());
        }

        let json: String = decode(&item).map_err(|_| invalid())?;
        let part: HostList = serde_json::from_str(&json).map_err(|_| invalid())?;
        list.hosts.extend(part.hosts);
        list.warnings.extend(part.warnings);
    }
    Ok(list)
}

/// At a site: responds with the hosts that both the site's settings and the reader's conditions allow.
pub(super) async fn serve(
    queries: &HubQueries,
    access: &HubAccess,
    body: &[u8],
    reply: mpsc::Sender<Bytes>,
) -> Result<(), Refusal> {
    let invalid = |error: String| Refusal::new(RefusalCode::Invalid, error);
    let request: ListRequest = decode(body)?;
    let Some((tenant, mut filter)) = access.readable(&request.tenant) else { return Ok(()) };

    for any_of in &request.conditions {
        let any_of: Result<Vec<Vec<Matcher>>, _> = any_of.iter().map(|text| parse_matchers(text)).collect();
        filter
            .narrow(any_of.map_err(|error| invalid(error.to_string()))?)
            .map_err(|error| invalid(error.to_string()))?;
    }

    let list = queries.hosts.list_for(&tenant, filter, &queries.querier, &queries.limits).await;
    let list = list.map_err(|error| Refusal::new(RefusalCode::Failed, error.to_string()))?;
    let mut parts: Vec<HostList> = list
        .hosts
        .chunks(ITEM_HOSTS)
        .map(|hosts| HostList { hosts: hosts.to_vec(), warnings: Vec::new() })
        .collect();
    parts.push(HostList { hosts: Vec::new(), warnings: list.warnings });

    for part in parts {
        let json = serde_json::to_string(&part).expect("strings and numbers can be serialized");
        reply
            .send(compressed(encode(&json)?))
            .await
            .map_err(|_| invalid("the call was cancelled".to_owned()))?;
    }
    Ok(())
}
