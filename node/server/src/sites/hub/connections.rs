//! The links that sites have opened to this node.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grapevine_base::runtime::env::WallClock;
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::rpc::RefusalCode;
use grapevine_querier::response::site_warning::printable;
use grapevine_querier::sites::links::{CallKind, SiteError};
use grapevine_ruler::SECOND;
use tokio::sync::watch;
use tokio::time::Instant;

use super::message::{Failure, LinkReport, LinkRequest, LinkResponse, Operation, SiteReport};
use crate::sites::identity::Identity;
use crate::sites::link::{Link, LinkError, RequestMemory, Service};
use crate::sites::protocol::Status;

/// Why the links of a site are closed when the registry changes.
pub(super) const TOKEN_INVALID: &str = "the site's token was revoked or replaced";
/// Maximum number of one site's links to one node. Further nodes of the site are rejected.
pub(super) const LINKS_MAX: usize = 32;
/// How long a rejected duplicate is reported. It exceeds the longest wait between a site's attempts.
const DUPLICATE_REPORTED: Duration = Duration::from_secs(75 * 60);
const VERSION_BYTES_MAX: usize = 40;
/// The limit of lag and clock skew, which is a century. It keeps the numbers exact in JavaScript and in metrics.
const SECONDS_MAX: i64 = 100 * 365 * 86_400;

/// The links of all sites to this node.
#[derive(Debug)]
pub(super) struct Connections {
    clock: Arc<dyn WallClock>,
    sites: Mutex<BTreeMap<String, Site>>,
    changes: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Site {
    /// The report without the open links.
    totals: SiteReport,
    duplicate: Option<(u64, Instant)>,
    links: BTreeMap<u64, Connection>,
    memory: RequestMemory,
}

#[derive(Debug)]
struct Connection {
    link: Link,
    state: LinkReport,
    /// The time in the last status, and when that arrived.
    time: Option<(i64, Instant)>,
}

impl Connections {
    pub(super) fn new(clock: Arc<dyn WallClock>) -> Self {
        Connections { clock, sites: Mutex::default(), changes: watch::Sender::new(()) }
    }

    /// Reports when a link opens, closes or sends a status.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// The memory limit that the requests on all links of a site share.
    pub(super) fn request_memory(&self, site: &str, token_id: u64) -> RequestMemory {
        entry(&mut lock(&self.sites), site, token_id).memory.clone()
    }

    /// Adds a link, unless the site has too many.
    pub(super) fn add(&self, site: &str, token_id: u64, id: u64, identity: Identity, link: Link) -> bool {
        let mut sites = lock(&self.sites);
        let links = &mut entry(&mut sites, site, token_id).links;
        if links.values().filter(|open| !open.link.is_closed()).count() >= LINKS_MAX {
            return false;
        }
        links.insert(
            id,
            Connection { link, state: LinkReport { id, identity, ..LinkReport::default() }, time: None },
        );
        self.changes.send_replace(());
        true
    }

    /// Removes a link that has closed.
    pub(super) fn remove(&self, site: &str, id: u64) {
        if let Some(site) = lock(&self.sites).get_mut(site)
            && let Some(Connection { link, state, .. }) = site.links.remove(&id)
            && !state.identity.is_trial
        {
            self.count(&mut site.totals, &link);
            self.changes.send_replace(());
        }
    }

    /// Closes the links of the sites whose token is no longer valid, and forgets those sites.
    pub(super) fn retain(&self, is_valid: impl Fn(&str, u64) -> bool) {
        lock(&self.sites).retain(|name, site| is_valid(name, site.totals.token_id));
    }

    /// Closes all links.
    pub(super) fn close_all(&self, reason: &str) {
        lock(&self.sites)
            .values()
            .flat_map(|site| site.links.values())
            .for_each(|open| open.link.close(reason));
    }

    /// Records that a process was rejected because another store is connected with the token.
    pub(super) fn record_duplicate(&self, site: &str, token_id: u64, process: u64) {
        entry(&mut lock(&self.sites), site, token_id).duplicate = Some((process, Instant::now()));
        self.changes.send_replace(());
    }

    /// Records what a site's node says about itself.
    pub(super) fn record_status(&self, site: &str, id: u64, status: &Status) {
        if let Some(site) = lock(&self.sites).get_mut(site)
            && let Some(Connection { state, time, .. }) = site.links.get_mut(&id)
            && !state.identity.is_trial
        {
            let version = status.version.chars().filter(|c| c.is_ascii_alphanumeric() || ".-+".contains(*c));
            site.totals.version = version.take(VERSION_BYTES_MAX).collect();
            *time = status.time.map(|time| (time, Instant::now()));
            state.lag_seconds = status.lag_seconds.map(|lag| lag.min(SECONDS_MAX as u64));
            state.forward_error = status.forward_error.as_deref().map(printable);
            self.changes.send_replace(());
        }
    }

    pub(super) fn report(&self, site: &str) -> Option<SiteReport> {
        lock(&self.sites).get(site).map(|site| self.report_of(site))
    }

    pub(super) fn reports(&self) -> BTreeMap<String, SiteReport> {
        lock(&self.sites).iter().map(|(name, site)| (name.clone(), self.report_of(site))).collect()
    }

    fn report_of(&self, site: &Site) -> SiteReport {
        let duplicate = site.duplicate.filter(|(_, at)| at.elapsed() < DUPLICATE_REPORTED);
        let mut report =
            SiteReport { duplicate: duplicate.map(|(process, _)| process), ..site.totals.clone() };
        for Connection { link, state, time } in
            site.links.values().filter(|open| !open.state.identity.is_trial)
        {
            self.count(&mut report, link);
            if !link.is_closed() {
                let clock_skew_seconds = time.map(|(time, arrived)| {
                    time.saturating_sub(self.unix_time(arrived)).clamp(-SECONDS_MAX, SECONDS_MAX)
                });
                report.links.push(LinkReport {
                    is_silent: link.is_silent(),
                    clock_skew_seconds,
                    ..state.clone()
                });
            }
        }
        report
    }

    /// Converts a past instant to Unix seconds.
    fn unix_time(&self, instant: Instant) -> i64 {
        self.clock.now().saturating_sub(instant.elapsed().as_nanos() as i64) / SECOND
    }

    /// Adds the traffic of a link, and the time at which it was last heard.
    fn count(&self, report: &mut SiteReport, link: &Link) {
        let (traffic, now) = (link.traffic(), self.clock.now());
        report.sent_bytes += traffic.sent_bytes;
        report.received_bytes += traffic.received_bytes;
        let heard = self.unix_time(link.last_heard());
        // An earlier value is in the future if the clock was set back since.
        report.last_seen = report.last_seen.filter(|seen| *seen <= now / SECOND).max(Some(heard));
    }

    /// Runs a request on a link. It fails at once if the link is known to be silent.
    pub(super) fn execute(&self, request: LinkRequest) -> LinkResponse {
        let link = lock(&self.sites)
            .get(&request.site)
            .and_then(|site| Some(site.links.get(&request.link)?.link.clone()));
        let Some(link) = link else { return stream::iter([Err(Failure::OFFLINE)]).boxed() };
        let call = |service: Service, body: Bytes| link.call(service, body, Some(request.silence));
        let response = match request.operation {
            Operation::Close => {
                link.close("another link has replaced this one");
                return stream::empty().boxed();
            }
            _ if link.is_silent() => return stream::iter([Err(Failure::SILENT)]).boxed(),
            Operation::Call(CallKind::Query, body) => call(Service::Query, body.into()),
            Operation::Call(CallKind::Tail, body) => call(Service::Tail, body.into()),
            // A site rejects this service, which shows that it is alive.
            Operation::Probe => call(Service::Status, Bytes::new())
                .take_while(|item| ready(matches!(item, Err(LinkError::Silent | LinkError::Closed(_)))))
                .boxed(),
        };
        response.map_err(failure).boxed()
    }
}

/// The state of a site is discarded when its token becomes invalid.
impl Drop for Site {
    fn drop(&mut self) {
        self.links.values().for_each(|open| open.link.close(TOKEN_INVALID));
    }
}

/// The state of a site. That of an earlier token is discarded.
fn entry<'a>(sites: &'a mut BTreeMap<String, Site>, name: &str, token_id: u64) -> &'a mut Site {
    let site = sites.entry(name.to_owned()).or_default();
    if site.totals.token_id != token_id {
        *site = Site::default();
        site.totals.token_id = token_id;
    }
    site
}

fn failure(error: LinkError) -> Failure {
    match error {
        LinkError::Silent => Failure::SILENT,
        LinkError::Closed(_) => Failure::OFFLINE,
        LinkError::Refused(refusal) => Failure {
            error: SiteError::Failed(refusal.text),
            is_retryable: refusal.code != RefusalCode::Invalid && refusal.code.has_no_side_effects(),
        },
    }
}
