//! Requests to load the configuration again, from SIGHUP and from `POST /reload`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::config::Config;
use crate::exec::Exec;

/// How long reading the configuration may take. It may be on a share that does not respond.
const LOAD_WAIT: Duration = Duration::from_secs(30);

/// Where the message about a successful or failed reload goes.
pub(super) type Reply = oneshot::Sender<Result<String, String>>;

/// Where an agent gets a new configuration from, and when.
pub struct Reloads {
    load: Arc<dyn Fn() -> Result<Config> + Send + Sync>,
    trigger: Trigger,
    requests: mpsc::Receiver<Reply>,
    hangups: Option<Signal>,
}

/// Asks for reloads. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Trigger(mpsc::Sender<Reply>);

impl fmt::Debug for Reloads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloads").finish_non_exhaustive()
    }
}

impl Reloads {
    /// `load` may block.
    pub fn new(load: impl Fn() -> Result<Config> + Send + Sync + 'static) -> Reloads {
        let (sender, requests) = mpsc::channel(1);

        Reloads { load: Arc::new(load), trigger: Trigger(sender), requests, hangups: None }
    }

    /// Also reloads on SIGHUP.
    ///
    /// # Errors
    /// The signal handler cannot be installed.
    pub fn on_hangup(self) -> Result<Reloads> {
        let hangups = signal(SignalKind::hangup()).context("failed to install the SIGHUP handler")?;

        Ok(Reloads { hangups: Some(hangups), ..self })
    }

    /// A handle that asks for reloads.
    pub fn trigger(&self) -> Trigger {
        self.trigger.clone()
    }

    /// Waits for a request. A signal needs no reply.
    pub(super) async fn next(&mut self) -> Option<Reply> {
        let hangup = async { self.hangups.as_mut()?.recv().await };

        tokio::select! {
            reply = self.requests.recv() => reply,
            Some(()) = hangup => None,
        }
    }

    pub(super) async fn load(&self, exec: Exec) -> Result<Config> {
        let load = self.load.clone();

        timeout(LOAD_WAIT, exec.run(move || load())).await.context("failed to read the configuration")?
    }
}

impl Trigger {
    /// Reloads the configuration, and returns a message for the operator.
    ///
    /// # Errors
    /// The previous configuration still runs.
    pub async fn reload(&self) -> Result<String, String> {
        let (reply, result) = oneshot::channel();
        // If this fails, the reply is dropped.
        drop(self.0.send(reply).await);

        result.await.unwrap_or_else(|_| Err("the agent is shutting down".into()))
    }
}
