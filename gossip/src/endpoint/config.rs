//! QUIC's settings.

use std::sync::Arc;

use quinn::{ClientConfig, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig, VarInt};
use rustls::time_provider::TimeProvider;

use crate::{
    identity::{self, Identity},
    limits::{
        BODIES_BYTES_MAX, CALLS_PER_CONNECTION_MAX, GOSSIP_BYTES_MAX, GOSSIP_SENDS_MAX, HANDSHAKES_MAX,
        IDLE_TIMEOUT, KEEP_ALIVE,
    },
};

/// The largest receive window of one stream. It is the bandwidth-delay product of 1 Gbit/s at 32 ms.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;

/// The receive window of a whole connection, and also its largest send window. The receive window does not shrink with the
/// memory, because a few streams that are not being read would then block all others.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// The size of a connection's datagram buffer in each direction.
const DATAGRAM_BUFFER_BYTES: usize = 4 * GOSSIP_BYTES_MAX;

/// The total buffer size for incoming connections that have not been accepted yet.
const INCOMING_BYTES_MAX: u64 = 1 << 20;

const _: () = assert!(IDLE_TIMEOUT.as_millis() < u32::MAX as u128);

/// The configuration for outgoing connections.
pub(super) struct Outward {
    pub(super) config: ClientConfig,
    /// The name that a peer's certificate must be issued to.
    pub(super) name: String,
    pub(super) certificate: Arc<[u8]>,
    pub(super) identity: Arc<Identity>,
}

impl Outward {
    pub(super) fn new(
        identity: &Identity,
        time: &Arc<dyn TimeProvider>,
        bodies_bytes: usize,
    ) -> Result<Self, rustls::Error> {
        let tls = identity::client_config(identity, Arc::clone(time))?;
        let mut config = ClientConfig::new(tls);
        config.transport_config(Arc::new(transport(bodies_bytes)));
        let (name, certificate) = (identity.host_name(), identity.certificate().into());
        Ok(Self { config, name, certificate, identity: Arc::new(identity.clone()) })
    }
}

pub(super) fn server(
    identity: &Identity,
    time: &Arc<dyn TimeProvider>,
    bodies_bytes: usize,
) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::with_crypto(identity::server_config(identity, Arc::clone(time))?);
    config.transport_config(Arc::new(transport(bodies_bytes)));
    // Connections are kept by address, so a peer that moves must reconnect.
    config.migration(false);
    config.max_incoming(HANDSHAKES_MAX).incoming_buffer_size_total(INCOMING_BYTES_MAX);
    Ok(config)
}

pub(super) fn endpoint() -> EndpointConfig {
    let mut config = EndpointConfig::default();
    // Disable greasing, so that a datagram without the fixed bit cannot come from a peer.
    config.grease_quic_bit(false);
    config
}

fn transport(bodies_bytes: usize) -> TransportConfig {
    let scaled = |window: u32| (u64::from(window) * bodies_bytes as u64 / BODIES_BYTES_MAX as u64) as u32;

    let mut transport = TransportConfig::default();
    transport
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT.as_millis() as u32))))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_concurrent_bidi_streams(VarInt::from_u32(CALLS_PER_CONNECTION_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(GOSSIP_SENDS_MAX as u32))
        .stream_receive_window(VarInt::from_u32(scaled(STREAM_WINDOW_BYTES)))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(u64::from(scaled(CONNECTION_WINDOW_BYTES)))
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_BYTES);
    transport
}
