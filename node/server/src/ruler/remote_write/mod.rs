//! Sends queued samples to Prometheus' remote write endpoint, oldest first.

pub(super) mod queue;

use std::time::Duration;

use grapevine_base::runtime::exec::Lane;
use grapevine_storage::backoff;
use tokio::time::sleep;

use self::queue::Queue;
use super::Ruler;
use super::notifications::outbox::{Post, SendError};

/// The first and the longest pause after a failure. It doubles in between.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

impl Ruler {
    /// Sends the queued requests, oldest first, until the future is dropped.
    pub(super) async fn send_series(&self) {
        let Some(queue) = &self.remote else { return };
        let exec = &self.parts.env.exec;
        let mut failures = 0;
        loop {
            if let Err(error) = queue.open(exec).await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to open the remote write queue; retrying"
                );
                sleep(RETRY.1).await;
                continue;
            }
            let Some(name) = queue.first() else {
                queue.more.notified().await;
                continue;
            };
            match self.send_write(queue, &name).await {
                Ok(()) => failures = 0,
                Err(SendError { is_final: true, reason }) => {
                    tracing::warn!(reason, "a remote write request failed permanently; dropped its samples");
                }
                Err(SendError { reason, .. }) => {
                    if failures == 0 {
                        tracing::warn!(reason, "a remote write request failed; retrying");
                    }
                    sleep(backoff::delay(RETRY.0, RETRY.1, failures)).await;
                    failures += 1;
                    continue;
                }
            }
            queue.forget(&name);
            let path = queue.dir.join(name);
            // If the file cannot be removed, it is sent again after a restart. The duplicate samples are harmless.
            let _ = exec.run(Lane::Disk, move || std::fs::remove_file(path)).await;
        }
    }

    async fn send_write(&self, queue: &Queue, name: &str) -> Result<(), SendError> {
        let path = queue.dir.join(name);
        let read = self.parts.env.exec.run(Lane::Disk, move || std::fs::read(path)).await;
        let body = read.map_err(|error| SendError { is_final: true, reason: error.to_string() })?;
        let tenant = name.split_once('.').map_or("", |(_, tenant)| tenant).to_owned();
        let post = Post {
            url: queue.url.clone(),
            headers: vec![
                ("content-type", "application/x-protobuf".into()),
                ("content-encoding", "snappy".into()),
                ("x-prometheus-remote-write-version", "0.1.0".into()),
                ("x-scope-orgid", tenant),
            ],
            authorization_file: self.parts.config.remote_write_authorization_file.clone(),
            body,
        };
        self.outbox().deliver(post).await.map_err(|failure| {
            // These show a mistake in the configuration, which the operator can correct.
            let is_final = failure.error.is_final && !matches!(failure.status, Some(401 | 403 | 404 | 405));
            SendError { is_final, ..failure.error }
        })
    }
}
