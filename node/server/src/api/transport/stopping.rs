//! Tells requests that the node is shutting down.

use tokio::sync::watch;

/// The shutdown signal for long-running requests. Each request has it among its extensions.
#[derive(Clone, Debug)]
pub struct Stopping(pub(super) watch::Receiver<bool>);

impl Stopping {
    /// The signal of a node that is shutting down.
    #[cfg(test)]
    pub(crate) fn already() -> Self {
        Stopping(watch::channel(true).1)
    }

    /// Waits until the node shuts down. Without a shutdown signal, it never returns.
    pub async fn wait(stopping: Option<Stopping>) {
        match stopping {
            // If the sender was dropped, the server has stopped too.
            Some(Stopping(mut stopped)) => drop(stopped.wait_for(|stopped| *stopped).await),
            None => std::future::pending().await,
        }
    }
}
