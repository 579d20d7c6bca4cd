//! Decides how a node stops: with a plain shutdown, or with a decommission that first hands its data off.
//!
//! During the handoff the node keeps serving requests and periodically extends systemd's stop timeout. A
//! second signal aborts the handoff; the remaining data stays in the WAL.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::sections::cluster::OnStop;
use grapevine_server::node::Node;
use grapevine_server::replication::Replication;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::{notify, serve};

/// The time by which each notification extends systemd's stop timeout.
const PATIENCE: Duration = Duration::from_secs(30);
/// How often the timeout is extended if there is no progress to report. A flush can take longer than one
/// extension.
const AGAIN: Duration = Duration::from_secs(10);
const _: () = assert!(AGAIN.as_secs() * 2 < PATIENCE.as_secs());

/// How a node shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It finishes requests and flushes its heads, unless it gets a second signal.
    InOrder,
    /// It got a second signal and exits immediately. Unflushed data stays in the WAL.
    AtOnce,
}

/// Waits for a stop signal or for the end of a requested decommission.
pub(crate) async fn wait(stop: impl Future<Output = ()>, node: oneshot::Receiver<Arc<Node>>) -> Ending {
    tokio::pin!(stop);
    let node = tokio::select! {
        () = &mut stop => return Ending::InOrder,
        node = node => node,
    };
    let replication = node.as_ref().ok().and_then(|node| node.replication.clone());
    let (Ok(node), Some(replication)) = (node, replication) else {
        stop.await;
        return Ending::InOrder;
    };
    let most = node.config.cluster.leave_timeout.0;
    tokio::select! {
        () = &mut stop => match node.config.cluster.on_stop {
            OnStop::Leave => leave(&replication, most, serve::wait_for_stop()).await,
            OnStop::Stay => Ending::InOrder,
        },
        () = replication.asked_to_leave() => {
            let ending = leave(&replication, most, &mut stop).await;
            let has_left = ending == Ending::InOrder && replication.decommission_error().is_none();
            if has_left && !node.config.cluster.exit_after_leave {
                tracing::info!("this node has left the cluster; waiting for a stop signal");
                stop.await;
            }
            ending
        }
    }
}

/// Fails if the node tried to leave the cluster and could not, so that the process does not exit with 0.
pub(crate) fn outcome(node: &Node) -> anyhow::Result<()> {
    match node.replication.as_ref().and_then(|replication| replication.decommission_error()) {
        Some(error) => anyhow::bail!("failed to decommission this node: {error}"),
        None => Ok(()),
    }
}

/// Decommissions the node, unless a stop signal arrives first.
async fn leave(replication: &Replication, most: Duration, stop: impl Future<Output = ()>) -> Ending {
    tracing::info!("leaving the cluster");
    let (news, heard) = watch::channel(String::new());
    let told = |how_far: &str| {
        let is_news = news.send_if_modified(|last| {
            let is_news = *last != how_far;
            how_far.clone_into(last);
            is_news
        });
        if is_news {
            tracing::info!(how_far, "decommission in progress");
        }
    };
    tokio::select! {
        left = replication.hand_over(most, told) => {
            if let Err(error) = left {
                let error = format!("{error:#}");
                tracing::error!(
                    error,
                    "failed to decommission this node; start it again, or the other nodes will eventually \
                     replace it"
                );
            }
            Ending::InOrder
        }
        () = stop => {
            tracing::warn!(
                "received a stop signal; aborting the decommission and keeping the remaining data in the WAL"
            );
            Ending::AtOnce
        }
        () = ask_for_time(heard, AGAIN, async |text| notify::tell(&text)) => unreachable!("the loop never returns"),
    }
}

/// Reports progress to systemd after each change and at least every `again`. Runs until it is dropped.
async fn ask_for_time(
    mut how_far: watch::Receiver<String>,
    again: Duration,
    mut tell: impl AsyncFnMut(String),
) {
    loop {
        // Report the latest status, whether or not it has changed.
        let _ = timeout(again, how_far.changed()).await;
        let how_far = how_far.borrow_and_update().clone();
        tell(format!("EXTEND_TIMEOUT_USEC={}\nSTATUS=leaving the cluster: {how_far}", PATIENCE.as_micros()))
            .await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::{mpsc, watch};

    use super::ask_for_time;

    #[tokio::test]
    async fn systemd_is_asked_for_time_again_and_again_although_there_is_no_news() {
        let (news, heard) = watch::channel("packs".to_owned());
        let (tell, mut told) = mpsc::channel(1);
        let asking = ask_for_time(heard, Duration::from_millis(1), async |text| drop(tell.send(text).await));
        let hearing = async {
            for _ in 0..3 {
                let text = told.recv().await.unwrap();
                assert_eq!(text, "EXTEND_TIMEOUT_USEC=30000000\nSTATUS=leaving the cluster: packs");
            }
            news.send_replace("hands over".to_owned());
            while !told.recv().await.unwrap().ends_with(": hands over") {}
        };
        tokio::select! {
            () = hearing => {}
            () = asking => {}
        }
    }
}
