//! Finds the URLs of a server that present a certificate from a public CA, as a reverse proxy usually does.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_agent::send::push::{USER_AGENT, client_builder};
use grapevine_base::tls::host::{Anchor, HostTrust, name_matches};
use grapevine_server::sites::host_token::HostToken;
use reqwest::redirect::Policy;
use rustls::pki_types::CertificateDer;
use url::Url;

const TIMEOUT: Duration = Duration::from_secs(5);

/// How the URLs are reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// A forward proxy of the server's host may replace certificates, and says nothing about what other hosts see.
    Direct,
    /// Through the proxy that the environment names, if any.
    Environment,
}

/// Adds the names that need public CAs to a token with private certificates, and tells the user. With `are_all_public`, those
/// are all of its names. URLs with `node_port` are not tested, because the node knows its own certificate.
pub(crate) async fn add_to_token(invitation: &mut HostToken, are_all_public: bool, node_port: Option<u16>) {
    let HostToken { token, options } = invitation;
    if token.certificates.is_empty() {
        return;
    }

    let mut names: BTreeSet<String> = options.public_ca_names.iter().flatten().cloned().collect();
    if are_all_public {
        names.extend(token.urls.iter().filter_map(|url| name_of(url)));
    } else {
        let unknown = unknown_urls(&token.urls, &Vec::from_iter(names.clone()), node_port);
        names.extend(names_in_use(&unknown, &token.certificates, Route::Direct).await);
    }

    let names = Vec::from_iter(names);
    if !names.is_empty() {
        eprintln!("Hosts will accept certificates from public CAs for {}.", names.join(", "));
    }
    options.public_ca_names = Some(names);
}

/// The URLs that may lead to a reverse proxy, because they have another port than the node, and none of the known names.
pub(crate) fn unknown_urls(urls: &[String], known: &[String], node_port: Option<u16>) -> Vec<String> {
    let is_unknown = |url: &&String| {
        Url::parse(url).is_ok_and(|url| url.port_or_known_default() != node_port)
            && name_of(url).is_some_and(|host| !known.iter().any(|name| name_matches(name, &host)))
    };

    urls.iter().filter(is_unknown).cloned().collect()
}

/// The host names of those base URLs that need public CAs, because none of the `private` certificates vouches for them. A URL
/// that does not respond is left out. No secret is sent.
pub(crate) async fn names_in_use(urls: &[String], private: &[Vec<u8>], route: Route) -> Vec<String> {
    let tests = urls.iter().map(|url| Box::pin(name_if_public(url, private, route)));
    let mut names: Vec<String> = join_all(tests).await.into_iter().flatten().collect();

    names.sort();
    names.dedup();
    names
}

async fn name_if_public(base: &str, private: &[Vec<u8>], route: Route) -> Option<String> {
    let name = name_of(base)?;
    let trust = HostTrust { trusts_public_cas: true, ..HostTrust::default() };
    let used = trust.used.clone();
    let tls = trust.config(private.iter().cloned().map(CertificateDer::from).collect(), None);

    let builder =
        client_builder().user_agent(USER_AGENT).redirect(Policy::none()).tls_backend_preconfigured(tls);
    let builder = if route == Route::Direct { builder.no_proxy() } else { builder };
    let request = builder.build().ok()?.get(format!("{}/ready", base.trim_end_matches('/')));
    request.timeout(TIMEOUT).send().await.ok()?;

    (used.get() == Some(Anchor::PublicCa)).then_some(name)
}

/// The host of an HTTPS URL.
pub(crate) fn name_of(url: &str) -> Option<String> {
    let url = Url::parse(url).ok().filter(|url| url.scheme() == "https")?;

    Some(url.host_str()?.trim_matches(['[', ']']).to_owned())
}
