//! Invites and revokes sites.

use grapevine_access::hash::{new_token, of_token, token_text};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_ingest::tenant::SINGLE_TENANT;
use url::Url;

use super::Hub;
use super::json::{InviteRequest, InviteResponse, RevokeResponse};
use super::message::NodeUrl;
use super::urls::parse_urls;
use crate::metadata::saved::sites::{Registration, RegistryError};
use crate::sites::link::HubUrl;
use crate::sites::token::{Token, URLS_MAX, check_name};

/// Maximum number of tenants that an invitation lists.
const TENANTS_MAX: usize = 100;

impl Hub {
    /// Issues a site's token, which invalidates any earlier one.
    pub(crate) async fn invite(
        &self,
        site: &str,
        request: InviteRequest,
    ) -> Result<InviteResponse, RegistryError> {
        let tenants = invited_tenants(self.tenancy, request.tenants).map_err(RegistryError::Invalid)?;
        let given =
            parse_urls(&request.urls).map_err(|error| RegistryError::Invalid(format!("{error:#}")))?;
        self.fleet.refresh().await;
        let uses_loopback = leads_to_loopback_of_node(&given, &self.node_urls().await);
        let urls = self.urls_for_site(given, uses_loopback).await;
        let token =
            Token { name: site.to_owned(), secret: new_token()?, urls, tenants, certificates: Vec::new() };
        token.check().map_err(RegistryError::Invalid)?;
        let invite = |current: Option<&Registration>, at: i64| {
            // A site whose token is replaced stays joined, so that queries warn until it is back.
            let seen =
                current.filter(|entry| !entry.is_revoked).and_then(|_| self.fleet.presence(site)?.to_save());
            if seen.is_some() && !request.replace {
                return Err(RegistryError::AlreadyJoined(site.to_owned()));
            }
            let (secret_hash, tenants) = (token_text(&of_token(&token.secret)), token.tenants.join("|"));
            Ok(Registration { at, is_revoked: false, secret_hash, tenants, uses_loopback, seen })
        };
        let mut warnings =
            self.warn_of_missing_nodes(self.fleet.registry.update(Registration::key(site), invite).await?);
        if let ([url], 2..) = (token.urls.as_slice(), self.nodes()) {
            warnings.push(format!(
                "the site knows only `{url}`; unless that leads to several nodes, set `hub.urls` on each node so that the \
                 link survives the failure of one"
            ));
        }
        Ok(InviteResponse { token: token.expose(), warnings })
    }

    /// Invalidates a site's token. Each node closes the site's links when it stores the change.
    pub(crate) async fn revoke(&self, site: &str) -> Result<RevokeResponse, RegistryError> {
        check_name(site).map_err(RegistryError::Invalid)?;
        let revoke = |current: Option<&Registration>, at: i64| {
            let current = current.ok_or_else(|| RegistryError::Unknown(site.to_owned()))?;
            let seen = self.fleet.presence(site).and_then(|presence| presence.to_save());
            Ok(Registration { at, is_revoked: true, seen, ..current.clone() })
        };
        Ok(RevokeResponse {
            warnings: self
                .warn_of_missing_nodes(self.fleet.registry.update(Registration::key(site), revoke).await?),
        })
    }

    /// Appends the URLs of all nodes to `urls`.
    pub(super) async fn urls_for_site(&self, mut urls: Vec<String>, uses_loopback: bool) -> Vec<String> {
        for NodeUrl { url, is_loopback } in self.node_urls().await {
            if (uses_loopback || !is_loopback) && !urls.contains(&url) && urls.len() < URLS_MAX {
                urls.push(url);
            }
        }
        urls
    }

    /// The URLs for a host's token: the given ones, or else that of the caller and those of all nodes.
    pub(crate) async fn urls_for_host(
        &self,
        given: &[String],
        caller: Option<&str>,
    ) -> anyhow::Result<Vec<String>> {
        if !given.is_empty() {
            return parse_urls(given);
        }

        self.fleet.refresh().await;
        let caller = parse_urls(&Vec::from_iter(caller.map(str::to_owned))).unwrap_or_default();
        let uses_loopback = leads_to_loopback_of_node(&caller, &self.node_urls().await);
        let mut urls = self.urls_for_site(caller, uses_loopback).await;

        // On another host, a loopback URL would lead to an unrelated program.
        let is_remote = |url: &String| url.parse::<HubUrl>().is_ok_and(|url| !url.is_loopback());
        if urls.iter().any(is_remote) {
            urls.retain(is_remote);
        }
        anyhow::ensure!(
            !urls.is_empty(),
            "hosts need an HTTPS URL of this node; run `grapevine setup`, or pass --url"
        );
        Ok(urls)
    }

    async fn node_urls(&self) -> Vec<NodeUrl> {
        let mut urls = self.urls.get().await;
        urls.extend(self.fleet.peers.iter().flat_map(|peers| peers.urls()));
        // The order is the same on all nodes, so that a site does not see a change when it moves to another.
        urls.sort_by(|one, other| one.url.cmp(&other.url));
        urls
    }

    pub(super) fn nodes(&self) -> usize {
        self.cluster.as_ref().map_or(1, |cluster| cluster.size())
    }

    fn warn_of_missing_nodes(&self, stored: usize) -> Vec<String> {
        self.fleet.registry.warn_of_missing_nodes(stored, "hub", "sites")
    }
}

fn invited_tenants(tenancy: Tenancy, mut tenants: Vec<String>) -> Result<Vec<String>, String> {
    tenants.sort_unstable();
    tenants.dedup();
    if tenants.len() > TENANTS_MAX {
        return Err(format!("an invitation can list at most {TENANTS_MAX} tenants; list none to allow all"));
    }
    if tenants.iter().any(String::is_empty) {
        return Err("a tenant name is empty".to_owned());
    }
    let is_all = tenants.is_empty() || tenants.iter().any(|name| name == "*");
    match tenancy {
        Tenancy::Single if is_all || tenants == [SINGLE_TENANT] => Ok(vec![SINGLE_TENANT.to_owned()]),
        Tenancy::Single => {
            Err("this hub has a single tenant, so an invitation cannot list tenants".to_owned())
        }
        _ if is_all => Ok(vec!["*".to_owned()]),
        _ => Ok(tenants),
    }
}

/// Whether one of the URLs is a node's own port on loopback, rather than that of a proxy or a tunnel.
fn leads_to_loopback_of_node(urls: &[String], nodes: &[NodeUrl]) -> bool {
    let loopback_port = |url: &str| {
        let is_loopback = url.parse::<HubUrl>().ok()?.is_loopback();
        Url::parse(url).ok()?.port_or_known_default().filter(|_| is_loopback)
    };
    urls.iter()
        .filter_map(|url| loopback_port(url))
        .any(|port| nodes.iter().any(|node| loopback_port(&node.url) == Some(port)))
}
