//! The Graylog Extended Log Format (GELF): its port, which shares the listeners and the intake of syslog, and its decoder,
//! which the HTTP API uses too.

mod chunks;
pub(crate) mod frames;
pub(crate) mod mapping;
pub(crate) mod message;
mod receiver;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use grapevine_base::config::sections::intake::Gelf;
use grapevine_base::config::sections::server::listen_address;
use grapevine_base::runtime::exec::Exec;
use grapevine_ingest::tenant::check_name;
use grapevine_pipeline::syslog::listen::{Bounds, Listener};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use self::receiver::Receiver;
use crate::listeners::syslog::intake::Intake;
use crate::listeners::syslog::port::Port;

/// How long a connection is silent before TCP keepalive probes start.
const IDLE: Duration = Duration::from_secs(120);

/// Bound sockets that are not being read yet.
#[derive(Debug)]
pub struct Sockets {
    config: Gelf,
    port: Port,
}

impl Sockets {
    /// Binds the configured sockets. Returns `None` if the GELF port is off.
    pub async fn open(config: &Gelf) -> Result<Option<Sockets>> {
        let Some(address) = listen_address(&config.listen_address) else { return Ok(None) };
        check_name(&config.tenant).context("`gelf.tenant`")?;
        let port = Port::bind("GELF", address, config.listen_protocol).await?;
        Ok(Some(Sockets { config: config.clone(), port }))
    }

    /// Starts the tasks that receive messages until `stop` becomes true. Returns the connections of HTTP clients.
    pub fn start(
        self,
        intake: Intake,
        exec: Exec,
        mut stop: watch::Receiver<bool>,
        tasks: &mut JoinSet<()>,
    ) -> mpsc::Receiver<TcpStream> {
        let Sockets { config, port } = self;
        let (receiver, (http, connections)) = (Arc::new(Receiver::new(intake, exec)), mpsc::channel(1));
        let bounds = Bounds { message_bytes: config.max_message_length.bytes(), idle: IDLE };
        let listener = Listener::new(bounds, receiver.clone())
            .with_framing(Arc::new(frames::Gelf))
            .with_http(http)
            .with_connections_max(config.max_connections)
            .until(stop.clone());
        port.start(listener, None, tasks);
        tasks.spawn(async move {
            tokio::select! {
                () = receiver.expire_chunks() => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        });
        connections
    }
}
