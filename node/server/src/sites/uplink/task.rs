//! The background task that keeps a node connected while it has a token, and follows changes of the token and the settings.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Uplink;
use super::backoff::{Attempt, Backoff};
use super::connection::Connection;
use super::error::ConnectError;
use super::handler::ReadHandler;
use super::membership::StoredToken;
use super::reporter::Reporter;
use super::urls::HubUrls;
use crate::metadata::saved::Entries;
use crate::sites::access::HubAccess;
use crate::sites::link::{HubUrl, Link};
use crate::sites::settings::Settings;
use crate::sites::token::Token;

/// A node of the hub announces only the nodes that it has met since its start. After this time, the others are retired.
const URLS_COMPLETE_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// How often a node checks whether its cluster has revoked it.
const LOCKOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reports each join, leave and reload.
struct Changes {
    stored: watch::Receiver<Arc<Entries<StoredToken>>>,
    settings: watch::Receiver<Arc<Settings>>,
}

/// Closes a link and withdraws it from its users when it is dropped.
struct LinkGuard<'a> {
    link: &'a Link,
    published: &'a watch::Sender<Option<Connection>>,
}

impl Uplink {
    /// Connects and forwards until it is dropped. It does nothing on a node that has never joined a hub.
    pub(crate) async fn run(self: Arc<Self>) {
        self.membership.first_use().await;
        let forwarding = self.forwarder.run(self.joined.subscribe(), self.connection.subscribe());
        tokio::join!(Box::pin(self.follow_membership()), Box::pin(forwarding));
    }

    async fn follow_membership(&self) {
        loop {
            let (stored, settings) =
                (self.membership.stored.subscribe(), self.membership.settings.subscribe());
            let mut changes = Changes { stored, settings };
            match self.membership.token() {
                Ok(Some(token)) => {
                    self.health.reset(Some(&token.name));
                    tokio::select! {
                        biased;
                        () = self.follow_settings(&token, &mut changes) => {}
                        () = Box::pin(self.stay_connected_while_member(&token)) => {}
                    }
                }
                missing => {
                    self.health.reset(None);
                    self.joined.send_replace(None);
                    if let Err(error) = missing {
                        self.health.on_failure(&ConnectError::Unreachable(error.to_string()));
                    }
                    changes.next().await;
                }
            }
        }
    }

    /// Publishes the access after each change, and returns when a change calls for a new attempt to connect.
    async fn follow_settings(&self, token: &Token, changes: &mut Changes) {
        let first = self.membership.settings();
        loop {
            let access = self.access(token);
            if let Some(warning) = access.warning() {
                tracing::warn!("{warning}");
            }
            self.connection
                .send_if_modified(|open| open.as_mut().map(|open| open.access = access.clone()).is_some());
            self.joined.send_replace(Some((access, token.hub_id())));
            changes.next().await;

            let settings = self.membership.settings();
            let is_same_route = settings.proxy == first.proxy && settings.site.ca_file == first.site.ca_file;
            let is_same_token = self.membership.token().is_ok_and(|current| current.as_ref() == Some(token));
            if !is_same_route || !is_same_token || self.connection.borrow().is_none() {
                return;
            }
        }
    }

    fn access(&self, token: &Token) -> Arc<HubAccess> {
        Arc::new(HubAccess::new(self.membership.settings(), token))
    }

    /// A node that its cluster has locked out lacks new lines, so it must not respond for the site.
    async fn stay_connected_while_member(&self, token: &Token) {
        let rejection = || self.dialer.cluster.as_ref()?.key_rejection();
        let until = async |is_locked_out: bool| {
            while rejection().is_some() != is_locked_out {
                sleep(LOCKOUT_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = until(true), if self.dialer.cluster.is_some() => {}
            () = self.stay_connected(token) => {}
        }
        self.health.on_failure(&ConnectError::Unreachable(rejection().unwrap_or_default()));
        until(false).await;
    }

    async fn stay_connected(&self, token: &Token) {
        let settings = self.membership.settings.subscribe();
        let handler = Arc::new(ReadHandler { queries: self.queries.clone(), token: token.clone(), settings });
        let mut urls = HubUrls::load(&self.dialer.env, token).await;
        let mut backoff = Backoff::default();
        loop {
            let options = self.dialer.options(token, &self.membership.settings(), false);
            let connected = self.dialer.connect(&urls, &options, handler.clone()).await;
            let attempt = match connected.inspect_err(|error| self.health.on_failure(error)) {
                Ok((link, url)) => Attempt::Connected(self.use_link(&link, &url, token, &mut urls).await),
                Err(ConnectError::Rejected(_)) => Attempt::Rejected,
                Err(ConnectError::Unreachable(_)) => Attempt::Unreachable,
            };
            sleep(backoff.handle_attempt(Instant::now(), attempt, rand::random())).await;
        }
    }

    /// Publishes a link and reports the status on it until it closes. Returns how long it was open.
    async fn use_link(&self, link: &Link, url: &HubUrl, token: &Token, urls: &mut HubUrls) -> Duration {
        let (_guard, opened) = (LinkGuard { link, published: &self.connection }, Instant::now());
        let node = self.dialer.cluster.as_ref().map(|cluster| cluster.me().to_string()).unwrap_or_default();
        let mut reporter =
            Reporter::new(link.clone(), self.dialer.env.clock.clone(), node, self.forwarder.status());
        loop {
            match reporter.send().await {
                Ok(response) => {
                    urls.learn(&self.dialer.env, &response.urls, opened.elapsed() >= URLS_COMPLETE_AFTER)
                        .await
                }
                Err(error) => tracing::debug!(
                    error = error.to_string(),
                    "failed to send the status to the hub; retrying"
                ),
            }
            // A link counts only after its first exchange, because a proxy may pass the handshake and nothing else.
            if self.connection.borrow().is_none() {
                if link.is_closed() {
                    let reason = link.closed().await;
                    self.health.on_failure(&ConnectError::Unreachable(format!("{url}: {reason}")));
                    return Duration::ZERO;
                }
                self.health.on_connected(url);
                let connection =
                    Connection { link: link.clone(), access: self.access(token), hub_id: token.hub_id() };
                self.connection.send_replace(Some(connection));
            }
            tokio::select! {
                biased;
                reason = link.closed() => {
                    self.health.on_closed(&reason);
                    return opened.elapsed();
                }
                () = reporter.wait() => {}
            }
        }
    }
}

impl Changes {
    async fn next(&mut self) {
        tokio::select! {
            biased;
            _ = self.stored.changed() => {}
            _ = self.settings.changed() => {}
        }
    }
}

impl Drop for LinkGuard<'_> {
    fn drop(&mut self) {
        self.link.close("the site closed the link");
        self.published.send_replace(None);
    }
}
