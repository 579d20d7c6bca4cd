//! The sockets of simulated TCP: a stream, and a listener that the node's HTTP server accepts from.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::tcp::{Backlog, CLIENT, Connection, End, Payload, SERVER};
use super::{Network, address, lock};

/// Maximum number of bytes that one end has written and the other has not read. Further writes wait.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The address at which a host accepts connections. Sites allow plain HTTP only to loopback addresses.
pub(crate) fn listen_address(host: usize) -> SocketAddr {
    let [.., high, low] = host.to_be_bytes();
    (IpAddr::from([127, 1, high, low]), 3100).into()
}

/// One end of a connection. Dropping it closes the connection.
pub(crate) struct Stream {
    network: Network,
    id: u64,
    side: usize,
}

/// Accepts the connections to a host.
pub(crate) struct Listener {
    network: Network,
    host: usize,
}

impl Network {
    pub(crate) fn listen(&self, host: usize) -> Listener {
        lock(&self.0).tcp.backlogs.insert(host, Backlog::default());
        Listener { network: self.clone(), host }
    }

    /// Connects a host of a site to a [`listen_address`].
    pub(crate) async fn connect(&self, host: usize, to: SocketAddr) -> io::Result<Stream> {
        let stream = self.send_syn(host, to).ok_or(ErrorKind::NetworkUnreachable)?;
        poll_fn(|context| {
            stream.poll(|end, _| {
                end.reader = Some(context.waker().clone());
                if end.is_established { Poll::Ready(()) } else { Poll::Pending }
            })
        })
        .await?;
        Ok(stream)
    }

    fn send_syn(&self, host: usize, to: SocketAddr) -> Option<Stream> {
        let mut state = lock(&self.0);
        let server = (0..state.hosts.len()).find(|host| listen_address(*host) == to)?;
        let tcp = &mut state.tcp;
        let uplink = tcp.uplinks.iter().position(|uplink| uplink.hosts.contains(&host))?;
        let mut ends = [End::new(host, true), End::new(server, false)];
        ends[CLIENT].send(Payload::Syn);
        tcp.next_id += 1;
        tcp.connections.insert(tcp.next_id, Connection { uplink, ends });
        Some(Stream { network: self.clone(), id: tcp.next_id, side: CLIENT })
    }
}

impl Stream {
    /// Calls `access` with this end and the other one.
    fn with_ends<T>(&self, access: impl FnOnce(&mut End, &mut End) -> T) -> T {
        let mut state = lock(&self.network.0);
        let connection = state.tcp.connections.get_mut(&self.id).expect("an open connection is kept");
        let [client, server] = &mut connection.ends;
        if self.side == CLIENT { access(client, server) } else { access(server, client) }
    }

    /// Polls an operation, unless the connection has failed.
    fn poll<T>(&self, operation: impl FnOnce(&mut End, &mut End) -> Poll<T>) -> Poll<io::Result<T>> {
        self.with_ends(|end, peer| match end.error {
            Some(error) => Poll::Ready(Err(error.into())),
            None => operation(end, peer).map(Ok),
        })
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(|end, peer| {
            if end.received.is_empty() && !end.has_received_fin {
                end.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let length = end.received.len().min(buffer.remaining());
            buffer.put_slice(&end.received.make_contiguous()[..length]);
            end.received.drain(..length);
            peer.buffered -= length;
            peer.writer.take().into_iter().for_each(Waker::wake);
            Poll::Ready(())
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(|end, _| {
            if end.buffered == BUFFER_BYTES_MAX {
                end.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            let length = bytes.len().min(BUFFER_BYTES_MAX - end.buffered);
            end.write(&bytes[..length]);
            Poll::Ready(length)
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_ends(|end, _| end.send(Payload::Fin));
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.with_ends(|end, _| {
            end.is_open = false;
            if end.error.is_none() {
                end.send(if end.received.is_empty() { Payload::Fin } else { Payload::Reset });
            }
        });
    }
}

impl Listener {
    fn stream(&self, id: u64) -> Stream {
        Stream { network: self.network.clone(), id, side: SERVER }
    }
}

impl axum::serve::Listener for Listener {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        let next = poll_fn(|context| {
            let mut state = lock(&self.network.0);
            let backlog = state.tcp.backlogs.entry(self.host).or_default();
            backlog.waker = Some(context.waker().clone());
            backlog.connections.pop_front().map_or(Poll::Pending, Poll::Ready)
        });
        let stream = self.stream(next.await);
        let peer = stream.with_ends(|_, peer| address(peer.host));
        (stream, (peer, 0).into())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(listen_address(self.host))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let backlog = lock(&self.network.0).tcp.backlogs.remove(&self.host).unwrap_or_default();
        backlog.connections.into_iter().for_each(|id| drop(self.stream(id)));
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::pin::pin;
    use std::time::Duration;

    use axum::serve::Listener as _;
    use futures_util::FutureExt;
    use futures_util::future::join;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{BUFFER_BYTES_MAX, Stream, listen_address};
    use crate::net::{Network, Outage, Weather};
    use crate::random::Random;

    const HUB: usize = 0;
    const SITE: usize = 1;

    /// A link of 64 kbit/s with a round trip of 600 ms.
    struct Fixture {
        network: Network,
        now: Duration,
    }

    impl Fixture {
        fn connected(loss_permille: u64) -> (Self, Stream, Stream) {
            let weather =
                Weather { latency: Duration::from_millis(300), loss_permille, ..Weather::default() };
            let network = Network::of_links(1, vec![vec![weather; 2]; 2]);
            network.add_uplink(vec![SITE], 64_000);
            let mut link = Fixture { network: network.clone(), now: Duration::ZERO };
            let mut listener = network.listen(HUB);
            let (site, (hub, _)) =
                link.run(join(network.connect(SITE, listen_address(HUB)), listener.accept())).unwrap();
            (link, site.unwrap(), hub)
        }

        /// Returns `None` if the future is still pending after 200 simulated seconds.
        fn run<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
            let mut future = pin!(future);
            (0..20_000).find_map(|_| {
                self.now += Duration::from_millis(10);
                self.network.advance_tcp(self.now);
                future.as_mut().now_or_never()
            })
        }
    }

    /// Sends 40 full segments. Returns the time since the connection was opened, and the bytes in each direction.
    fn transfer(loss_permille: u64) -> (Duration, [u64; 2]) {
        let (mut link, mut site, mut hub) = Fixture::connected(loss_permille);
        let (mut sent, mut received) = (vec![0; 40 * 1448], Vec::new());
        Random::new(1).fill(&mut sent);
        link.run(site.write_all(&sent)).unwrap().unwrap();
        drop(site);
        link.run(hub.read_to_end(&mut received)).unwrap().unwrap();
        assert_eq!(received, sent);
        (link.now, link.network.uplink_bytes(0))
    }

    #[test]
    fn a_transfer_pays_for_the_handshake_the_headers_and_the_bandwidth() {
        let (time, bytes) = transfer(0);
        assert_eq!(time.as_millis() / 100, 6 + 75 + 3);
        assert_eq!(bytes, [40 * 1500 + 3 * 52, 43 * 52]);
    }

    #[test]
    fn loss_costs_time_and_bytes_but_no_data() {
        let (clean, lossy) = (transfer(0), transfer(200));
        assert!(lossy.0 > clean.0 && lossy.1[0] > clean.1[0], "{lossy:?}");
    }

    #[test]
    fn a_writer_waits_for_a_reader_that_is_behind() {
        let (mut link, mut site, mut hub) = Fixture::connected(0);
        assert!(link.run(site.write_all(&vec![0; BUFFER_BYTES_MAX + 1])).is_none());
        link.run(hub.read_u8()).unwrap().unwrap();
        assert_eq!(link.run(site.write(b"ab")).unwrap().unwrap(), 1);
    }

    #[test]
    fn a_silent_link_delays_data_and_a_link_that_is_down_resets_both_ends() {
        let (mut link, mut site, mut hub) = Fixture::connected(0);
        link.network.set_outage(SITE, Outage::Silent);
        link.run(site.write_u8(7)).unwrap().unwrap();
        assert!(link.run(hub.read_u8()).is_none());
        link.network.heal();
        assert_eq!(link.run(hub.read_u8()).unwrap().unwrap(), 7);
        link.network.set_outage(SITE, Outage::Down);
        for end in [&mut site, &mut hub] {
            assert_eq!(link.run(end.read_u8()).unwrap().unwrap_err().kind(), ErrorKind::ConnectionReset);
        }
    }

    #[test]
    fn a_host_that_lost_power_is_silent_until_it_starts_again() {
        let (mut link, mut site, hub) = Fixture::connected(0);
        let network = link.network.clone();
        drop(hub);
        network.power_off(HUB);
        link.run(site.write_u8(7)).unwrap().unwrap();
        assert!(link.run(site.read_u8()).is_none());
        network.power_on(HUB);
        assert_eq!(link.run(site.read_u8()).unwrap().unwrap_err().kind(), ErrorKind::ConnectionReset);
        let refused = link.run(network.connect(SITE, listen_address(HUB))).unwrap();
        assert_eq!(refused.err().unwrap().kind(), ErrorKind::ConnectionRefused);
    }
}
