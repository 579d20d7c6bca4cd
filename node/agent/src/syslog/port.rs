//! A syslog socket that outlives a reload of its job, so that no datagram is lost and no connection is closed.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Result;
use grapevine_pipeline::loss::Loss;
use grapevine_pipeline::syslog::frame::Frame;
use grapevine_pipeline::syslog::listen::{Take, Transport, finish};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{Receiver, Times};
use crate::config::Syslog;
use crate::limits::END_WAIT;
use crate::metrics::Metrics;

/// A socket that listens until it is closed or dropped. Its messages wait while it has no receiver.
#[derive(Debug)]
pub(crate) struct Port {
    config: Syslog,
    receiver: watch::Sender<Option<Arc<Receiver>>>,
    /// Shared by all receivers, which keeps equal messages before and after a reload apart.
    times: Arc<Times>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Port {
    pub(crate) async fn open(config: &Syslog, metrics: Metrics) -> Result<Port> {
        let (receiver, current) = watch::channel(None);
        let (stop, stopped) = watch::channel(false);
        let mut tasks = JoinSet::new();
        super::bind(config, Arc::new(Switch { current, metrics }), Some(stopped), &mut tasks).await?;

        Ok(Port { config: config.clone(), receiver, times: Arc::default(), stop, tasks })
    }

    /// Whether this is the socket that these settings describe.
    pub(crate) fn serves(&self, config: &Syslog) -> bool {
        let socket =
            |of: &Syslog| (of.listen.clone(), of.is_udp, of.idle_timeout, of.bytes_max, of.tls.clone());

        socket(&self.config) == socket(config)
    }

    pub(crate) fn connect(&self, receiver: Receiver) {
        self.receiver.send_replace(Some(Arc::new(Receiver { times: self.times.clone(), ..receiver })));
    }

    pub(crate) fn disconnect(&self) {
        self.receiver.send_replace(None);
    }

    /// Makes the socket process what has arrived, and then stop.
    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Stops the socket, and waits for it.
    pub(crate) async fn close(mut self) {
        self.stop();
        finish(&mut self.tasks, END_WAIT / 2).await;
        self.disconnect();
    }
}

/// Passes messages to the current receiver.
#[derive(Debug)]
struct Switch {
    current: watch::Receiver<Option<Arc<Receiver>>>,
    metrics: Metrics,
}

impl Switch {
    /// Returns `None` if the port has been dropped.
    async fn receiver(&self) -> Option<Arc<Receiver>> {
        self.current.clone().wait_for(Option::is_some).await.ok()?.clone()
    }
}

#[async_trait::async_trait]
impl Take for Switch {
    async fn take(&self, frames: Vec<(IpAddr, Frame)>, transport: Transport) {
        if let Some(receiver) = self.receiver().await {
            receiver.take(frames, transport).await;
        }
    }

    fn report(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
        self.metrics.report(loss, source, count, detail);
    }
}
