//! Simulated TCP connections from sites to their hub.
//!
//! Bytes travel in segments, which share the bandwidth of the site's link. A lost segment is retransmitted after a
//! timeout that doubles each time, and holds up those behind it. Segments move between two windows of the scheduler, so
//! each delay is rounded up to a window. Congestion control and the loss of acknowledgements are not modelled.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::task::Waker;
use std::time::Duration;

use super::{Network, State, lock};
use crate::trace;

/// The payload of a segment at an MTU of 1,500 bytes.
const SEGMENT_BYTES_MAX: usize = 1448;
/// The IPv4 and TCP headers, with timestamps. Each segment has them, and so does its acknowledgement.
const HEADER_BYTES: usize = 52;
/// The first retransmission timeout is the round trip plus this. The three values are those of Linux.
const TIMEOUT_MIN: Duration = Duration::from_millis(200);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
const RETRANSMISSIONS_MAX: u32 = 15;

/// The index of the end that connected, and of the direction in which it sends.
pub(super) const CLIENT: usize = 0;
/// The index of the end that accepted, and of the direction in which it sends.
pub(super) const SERVER: usize = 1;

/// How a site's link fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// All packets are dropped, and neither end is notified.
    Silent,
    /// Connections are reset at both ends, and new ones fail at once.
    Down,
}

/// All connections, and the links that they use.
#[derive(Default)]
pub(super) struct Tcp {
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) next_id: u64,
    /// The listening hosts.
    pub(super) backlogs: BTreeMap<usize, Backlog>,
    pub(super) uplinks: Vec<Uplink>,
    /// The hosts whose link has failed.
    pub(super) outages: BTreeMap<usize, Outage>,
    powered_off: BTreeSet<usize>,
}

/// The connections that a listener has yet to accept.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) connections: VecDeque<u64>,
    pub(super) waker: Option<Waker>,
}

/// The link that the nodes of one site share. The arrays are indexed by direction.
pub(super) struct Uplink {
    pub(super) hosts: Vec<usize>,
    bits_per_second: u64,
    busy_until: [Duration; 2],
    bytes: [u64; 2],
}

pub(super) struct Connection {
    pub(super) uplink: usize,
    pub(super) ends: [End; 2],
}

/// One end of a connection.
#[derive(Default)]
pub(super) struct End {
    pub(super) host: usize,
    /// Whether a process has this end open.
    pub(super) is_open: bool,
    pub(super) is_established: bool,
    pub(super) has_received_fin: bool,
    pub(super) error: Option<ErrorKind>,
    /// The bytes that this end has written and the other has not read.
    pub(super) buffered: usize,
    pub(super) received: VecDeque<u8>,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    outgoing: VecDeque<Segment>,
}

pub(super) enum Payload {
    Syn,
    Data(Vec<u8>),
    Fin,
    Reset,
}

struct Segment {
    payload: Payload,
    transmissions: u32,
    is_in_flight: bool,
    /// When it arrives if it is in flight, or else when it is transmitted.
    due: Duration,
}

impl End {
    pub(super) fn new(host: usize, is_open: bool) -> Self {
        End { host, is_open, ..End::default() }
    }

    pub(super) fn send(&mut self, payload: Payload) {
        self.outgoing.push_back(Segment {
            payload,
            transmissions: 0,
            is_in_flight: false,
            due: Duration::ZERO,
        });
    }

    /// Each write starts a new segment, as with `TCP_NODELAY`.
    pub(super) fn write(&mut self, bytes: &[u8]) {
        trace::event("tcp", self.host, bytes);
        self.buffered += bytes.len();
        bytes.chunks(SEGMENT_BYTES_MAX).for_each(|part| self.send(Payload::Data(part.to_vec())));
    }

    fn fail(&mut self, error: ErrorKind) {
        self.error.get_or_insert(error);
        self.outgoing.clear();
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }

    fn receive(&mut self, payload: Payload) {
        match payload {
            Payload::Reset if self.is_established => self.fail(ErrorKind::ConnectionReset),
            Payload::Reset => self.fail(ErrorKind::ConnectionRefused),
            Payload::Fin => self.has_received_fin = true,
            _ if !self.is_open || self.error.is_some() => self.send(Payload::Reset),
            Payload::Syn => self.is_established = true,
            Payload::Data(bytes) => self.received.extend(bytes),
        }
        self.reader.take().into_iter().for_each(Waker::wake);
    }
}

impl Uplink {
    /// Queues a packet, and returns when its last bit is sent.
    fn occupy(&mut self, direction: usize, bytes: usize, now: Duration) -> Duration {
        let length = Duration::from_nanos(bytes as u64 * 8_000_000_000 / self.bits_per_second);
        self.bytes[direction] += bytes as u64;
        self.busy_until[direction] = self.busy_until[direction].max(now) + length;
        self.busy_until[direction]
    }
}

impl Network {
    /// Adds the link of the next site. Only its hosts can open connections.
    pub(crate) fn add_uplink(&self, hosts: Vec<usize>, bits_per_second: u64) {
        let uplink = Uplink { hosts, bits_per_second, busy_until: Default::default(), bytes: [0; 2] };
        lock(&self.0).tcp.uplinks.push(uplink);
    }

    /// The bytes that a site has sent and received, with headers, acknowledgements and retransmissions.
    pub(crate) fn uplink_bytes(&self, site: usize) -> [u64; 2] {
        lock(&self.0).tcp.uplinks[site].bytes
    }

    /// Breaks a host's link to the hub until the network heals. Of two outages, `Down` prevails.
    pub(crate) fn set_outage(&self, host: usize, outage: Outage) {
        lock(&self.0)
            .tcp
            .outages
            .entry(host)
            .and_modify(|other| *other = outage.max(*other))
            .or_insert(outage);
    }

    pub(crate) fn outage(&self, host: usize) -> Option<Outage> {
        lock(&self.0).tcp.outages.get(&host).copied()
    }

    /// A host without power does not close its connections. It resets them when packets reach it after its next start.
    pub(crate) fn power_off(&self, host: usize) {
        let tcp = &mut lock(&self.0).tcp;
        tcp.powered_off.insert(host);
        let ends = tcp.connections.values_mut().flat_map(|connection| &mut connection.ends);
        ends.filter(|end| end.host == host).for_each(|end| end.outgoing.clear());
    }

    pub(crate) fn power_on(&self, host: usize) {
        lock(&self.0).tcp.powered_off.remove(&host);
    }

    /// Transmits and delivers the segments that are due.
    pub(crate) fn advance_tcp(&self, now: Duration) {
        let mut state = lock(&self.0);
        let mut connections = std::mem::take(&mut state.tcp.connections);
        connections.retain(|id, connection| {
            if state.tcp.outages.get(&connection.ends[CLIENT].host) == Some(&Outage::Down) {
                connection.ends.iter_mut().for_each(|end| end.fail(ErrorKind::ConnectionReset));
            }
            for direction in [CLIENT, SERVER] {
                if !connection.ends[direction].outgoing.is_empty() {
                    state.transmit(connection, direction, now);
                    state.deliver(*id, connection, direction, now);
                }
            }
            connection.ends.iter().any(|end| end.is_open)
        });
        state.tcp.connections = connections;
    }
}

impl State {
    fn transmit(&mut self, connection: &mut Connection, direction: usize, now: Duration) {
        let (from, to) = (connection.ends[direction].host, connection.ends[1 - direction].host);
        let weather = self.weather(from, to);
        let is_cut = self.blocked.contains(&(from, to))
            || self.tcp.powered_off.contains(&to)
            || self.tcp.outages.contains_key(&connection.ends[CLIENT].host);
        let timeout = |transmissions: u32| {
            ((2 * weather.latency + TIMEOUT_MIN) * (1 << (transmissions - 1))).min(TIMEOUT_MAX)
        };
        let end = &mut connection.ends[direction];
        for segment in end.outgoing.iter_mut().filter(|segment| segment.due <= now) {
            if segment.is_in_flight {
                if is_cut {
                    (segment.is_in_flight, segment.due) = (false, now + timeout(segment.transmissions));
                }
                continue;
            }
            if segment.transmissions > RETRANSMISSIONS_MAX {
                return end.fail(ErrorKind::TimedOut);
            }
            let bytes = match &segment.payload {
                Payload::Data(bytes) => HEADER_BYTES + bytes.len(),
                _ => HEADER_BYTES,
            };
            let sent = self.tcp.uplinks[connection.uplink].occupy(direction, bytes, now);
            let is_lost = is_cut || self.random.permille(weather.loss_permille);
            self.traffic.add(now, from, to, bytes, is_lost);
            segment.transmissions += 1;
            segment.is_in_flight = !is_lost;
            segment.due = sent + if is_lost { timeout(segment.transmissions) } else { weather.latency };
        }
    }

    fn deliver(&mut self, id: u64, connection: &mut Connection, direction: usize, now: Duration) {
        let has_arrived = |segment: &mut Segment| segment.is_in_flight && segment.due <= now;
        while let Some(Segment { payload, .. }) =
            connection.ends[direction].outgoing.pop_front_if(has_arrived)
        {
            self.tcp.uplinks[connection.uplink].occupy(1 - direction, HEADER_BYTES, now);
            let receiver = &mut connection.ends[1 - direction];
            if let (Payload::Syn, CLIENT) = (&payload, direction)
                && let Some(backlog) = self.tcp.backlogs.get_mut(&receiver.host)
            {
                receiver.is_open = true;
                receiver.send(Payload::Syn);
                backlog.connections.push_back(id);
                backlog.waker.take().into_iter().for_each(Waker::wake);
            }
            receiver.receive(payload);
        }
    }
}
