//! Maps the URLs of a provider that has a public address for browsers and an internal one for nodes.

use url::{Position, Url};

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The base URLs of a provider. They have no trailing slash, because providers differ in whether the issuer has one.
#[derive(Clone, Debug)]
pub(super) struct Addresses {
    pub(super) issuer: String,
    /// It equals the issuer unless `oidc.discovery_url` is set.
    pub(super) internal: String,
}

impl Addresses {
    pub(super) fn new(issuer: &str, discovery_url: &str) -> Self {
        let issuer = issuer.trim_end_matches('/');
        let internal = discovery_url.trim_end_matches('/').trim_end_matches(DISCOVERY_PATH);
        let internal = if internal.is_empty() { issuer } else { internal };
        Addresses { issuer: issuer.to_owned(), internal: internal.to_owned() }
    }

    pub(super) fn discovery_url(&self) -> String {
        format!("{}{DISCOVERY_PATH}", self.internal)
    }

    /// The URL at which the node reaches an endpoint.
    pub(super) fn for_node(&self, url: &Url) -> Url {
        rebase(url, &self.issuer, &self.internal).unwrap_or_else(|| url.clone())
    }

    /// The URL at which a browser reaches an endpoint.
    pub(super) fn for_browser(&self, url: &Url) -> Url {
        rebase(url, &self.internal, &self.issuer).unwrap_or_else(|| url.clone())
    }
}

/// Moves a URL with the origin of `from` to that of `to`, and a path below `from` to the same place below `to`.
fn rebase(url: &Url, from: &str, to: &str) -> Option<Url> {
    let (old, new) = (Url::parse(from).ok()?, Url::parse(to).ok()?);
    if url.origin() != old.origin() || old.origin() == new.origin() {
        return None;
    }
    let path = &url[Position::BeforePath..];
    let moved = match path.strip_prefix(old.path().trim_end_matches('/')).filter(|rest| rest.starts_with('/'))
    {
        Some(rest) => format!("{to}{rest}"),
        None => format!("{}{path}", &new[..Position::BeforePath]),
    };
    moved.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::Addresses;

    #[test]
    fn only_the_providers_own_endpoints_are_moved() {
        let document = "http://sso:8080/main/.well-known/openid-configuration";
        for setting in [document, "http://sso:8080/main/"] {
            let addresses = Addresses::new("https://sso.test/auth/main/", setting);
            assert_eq!(addresses.discovery_url(), document);
            for (public, internal) in [
                ("https://sso.test/auth/main/token?a=b", "http://sso:8080/main/token?a=b"),
                ("https://sso.test/auth/mainly", "http://sso:8080/auth/mainly"),
                ("https://sso.test.example/auth/main/keys", "https://sso.test.example/auth/main/keys"),
            ] {
                for url in [public, internal] {
                    assert_eq!(addresses.for_node(&url.parse().unwrap()).as_str(), internal);
                    assert_eq!(addresses.for_browser(&url.parse().unwrap()).as_str(), public);
                }
            }
        }
    }
}
