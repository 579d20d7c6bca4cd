//! The subscription of a live tail to one site, which is renewed whenever the site reconnects.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_cluster::rpc::message::{decode, plain_length};
use grapevine_cluster::rpc::methods;
use grapevine_ingest::ingester::tail::memory::Pool;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::pipeline::Options;
use grapevine_storage::backoff;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::gaps::Gaps;
use super::wire::{Batch, CALL_TIMEOUT, SiteTailMessage, TailRequest, TailResponse};
use crate::response::site_warning::SiteWarning;
use crate::sites::links::SiteError;
use crate::sites::target::Target;
use crate::view::site_label::SiteLabel;

/// The pause before the next attempt. An attempt for an offline site sends nothing.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest pause for a site that keeps rejecting the subscription.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The maximum size of a message after decompression. Sites send at most 1 MiB and one line.
const MESSAGE_BYTES_MAX: usize = 8 << 20;

/// Passes the new lines of a site to a tail.
pub(super) struct SiteTail {
    pub(super) target: Target,
    pub(super) log: Arc<LogExpr>,
    pub(super) options: Options,
    pub(super) label: SiteLabel,
    pub(super) exec: Exec,
    pub(super) memory: Arc<Pool>,
    /// It is weak, so that the tail ends when the node shuts down.
    pub(super) sender: mpsc::WeakSender<Batch>,
    pub(super) gaps: Arc<Mutex<Gaps>>,
}

impl SiteTail {
    /// Stays subscribed until the tail ends. `ready` is dropped once the first attempt has succeeded or failed.
    pub(super) async fn run(self, ready: oneshot::Sender<()>) {
        let (mut ready, mut failures) = (Some(ready), 0);
        while let Err(error) = self.listen(&mut ready).await {
            self.on_lost(&error);
            ready = None;
            failures = if matches!(error, SiteError::Failed(_)) { failures + 1 } else { 0 };
            sleep(backoff::delay(RETRY_MIN, RETRY_MAX, failures)).await;
        }
    }

    fn on_lost(&self, error: &SiteError) {
        lock(&self.gaps)
            .on_site_lost(self.target.absence(error, "its new entries are missing from this tail"));
    }

    /// Runs one subscription. It returns without an error when the tail has ended.
    async fn listen(&self, ready: &mut Option<oneshot::Sender<()>>) -> Result<(), SiteError> {
        let Target { links, site, .. } = &self.target;
        let request = TailRequest::new(&self.target.tenant, &self.log, &self.options);

        let mut messages = self.target.call(methods::TAIL, &request, Instant::now() + CALL_TIMEOUT);
        let mut next = match timeout(links.timeout(), messages.next()).await {
            Ok(first) => first,
            Err(_) => {
                self.on_lost(&SiteError::Silent);
                messages.next().await
            }
        };
        loop {
            let message = next.unwrap_or(Err(SiteError::Offline))?;
            if plain_length(&message) > MESSAGE_BYTES_MAX {
                return Err(SiteError::invalid("a message is too large"));
            }
            // Messages stay compressed until the tail has room for them.
            let Some(sender) = self.sender.upgrade() else { return Ok(()) };
            let Ok(room) = sender.reserve_owned().await else { return Ok(()) };
            match self.exec.run(Lane::Scan, move || decode(&message)).await.map_err(SiteError::invalid)? {
                SiteTailMessage::Entries(response) => drop(room.send(self.validate(response)?)),
                SiteTailMessage::Warning(text) => {
                    drop(room);
                    lock(&self.gaps).on_site_warning(SiteWarning::relayed(site, &text));
                }
                SiteTailMessage::Subscribed => {
                    drop((room, ready.take()));
                    lock(&self.gaps).on_site_subscribed(site);
                }
            }
            next = messages.next().await;
        }
    }

    fn validate(&self, response: TailResponse) -> Result<Batch, SiteError> {
        let (batch, site) = (response.into_batch().map_err(SiteError::invalid)?, &self.target.site);
        let is_genuine = batch.lines.iter().all(|(_, line)| self.label.allows_line(site, line))
            && batch.dropped.listed.iter().all(|missed| SiteLabel::Kept.allows(site, missed.labels.iter()));
        if is_genuine {
            Ok(Batch { is_deduplicated: true, ..batch }.charged(&self.memory))
        } else {
            Err(SiteError::forged())
        }
    }
}
