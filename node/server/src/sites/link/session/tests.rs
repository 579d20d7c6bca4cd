//! Tests of two sessions on a modelled network path, and of one session with a peer that violates the protocol.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any};
use proptest::proptest;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::Session;
use crate::sites::link::call::{LinkError, RequestMemory, Service};
use crate::sites::link::frame::{CallId, Fragment, Frame};
use crate::sites::link::limits::{
    CALLS_MAX, PACKET_BYTES_MAX, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX, TEXT_BYTES_MAX,
};

const SITE: usize = 0;
const HUB: usize = 1;
const SECOND: Duration = Duration::from_secs(1);
const LATENCY: Duration = Duration::from_millis(300);

/// A path with unlimited buffers. Each end echoes requests, except that `Forward` gets an empty response and `Tail` none.
struct Path {
    now: Instant,
    ends: [Session; 2],
    bytes_per_second: u32,
    /// The packets that each end has sent, with their arrival times.
    in_transit: [VecDeque<(Instant, Bytes)>; 2],
    packets: u64,
    is_down: bool,
}

impl Path {
    fn new(bytes_per_second: u32) -> Self {
        let now = Instant::now();
        let ends = [Role::Client, Role::Server].map(|role| Session::new(now, role, RequestMemory::default()));
        Path { now, ends, bytes_per_second, in_transit: Default::default(), packets: 0, is_down: false }
    }

    fn call(&mut self, end: usize, service: Service, bytes: usize) -> CallId {
        self.ends[end].call(self.now, service, body(bytes), Some(3 * SECOND)).unwrap()
    }

    /// Advances to the next event, but by no more than a second.
    fn step(&mut self) {
        for (end, queue) in self.ends.iter_mut().zip(&mut self.in_transit) {
            while let Some(packet) = end.poll_packet(self.now) {
                assert!(packet.len() <= PACKET_BYTES_MAX);
                let start = queue.back().map_or(self.now, |(at, _)| *at).max(self.now + LATENCY);
                queue.push_back((start + SECOND * packet.len() as u32 / self.bytes_per_second, packet));
                self.packets += 1;
            }
        }
        let arrivals =
            self.in_transit.iter().filter_map(|queue| Some(queue.front()?.0)).filter(|_| !self.is_down);
        let timers = self.ends.iter().filter(|end| end.close_reason().is_none()).map(Session::deadline);
        self.now = arrivals.chain(timers).fold(self.now + SECOND, Instant::min).max(self.now);
        for (end, queue) in self.ends.iter_mut().rev().zip(&mut self.in_transit) {
            if let Some((_, packet)) = queue.pop_front_if(|(at, _)| *at <= self.now && !self.is_down) {
                for request in end.handle_packet(self.now, packet) {
                    let response = match request.service {
                        Service::Tail => continue,
                        Service::Forward => Bytes::new(),
                        Service::Query | Service::Status => request.body,
                    };
                    assert!(end.inbound.poll_respond(request.id, &response, Waker::noop()).is_ready());
                    end.inbound.finish(request.id, Ok(()));
                }
            }
            end.handle_timeout(self.now);
        }
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.step();
        }
    }

    /// Waits for a call's response, and returns it with the modelled time that it took.
    fn wait(&mut self, end: usize, id: CallId) -> (Result<Bytes, LinkError>, Duration) {
        let start = self.now;
        loop {
            if let Poll::Ready(response) = self.ends[end].outbound.poll_response(id, Waker::noop()) {
                self.ends[end].outbound.cancel(id);
                return (response.unwrap(), self.now - start);
            }
            assert!(self.now - start < 3600 * SECOND, "the call is stuck");
            self.step();
        }
    }

    fn time(&mut self, end: usize, service: Service, bytes: usize) -> Duration {
        let id = self.call(end, service, bytes);
        let (response, elapsed) = self.wait(end, id);
        response.unwrap();
        elapsed
    }
}

fn body(bytes: usize) -> Bytes {
    Bytes::from(format!("{bytes:07}").repeat(bytes / 7 + 1)).slice(..bytes)
}

#[test]
fn a_call_takes_one_round_trip_and_one_packet_each_way() {
    let mut path = Path::new(8000);
    assert!(path.time(HUB, Service::Query, 100) < Duration::from_millis(640));
    assert_eq!(path.packets, 2);
}

#[test]
fn a_query_overtakes_forwarding_on_a_slow_link() {
    let mut path = Path::new(8000);
    path.call(SITE, Service::Forward, 4 << 20);
    let queries = (0..40).map(|pause| {
        path.run(SECOND * pause / 7);
        path.time(HUB, Service::Query, 100)
    });
    let slowest = queries.max().unwrap();
    println!("the slowest query took {slowest:?}");
    assert!(slowest < Duration::from_millis(1400));
}

#[test]
fn a_small_result_overtakes_a_large_one() {
    let mut path = Path::new(8000);
    path.call(HUB, Service::Query, 800_000);
    path.run(130 * SECOND);
    assert!((100_000..400_000).contains(&path.ends[SITE].traffic.sent_bytes));
    assert!(path.time(HUB, Service::Query, 100) < 5 * SECOND);
}

#[test]
fn forwarding_fills_slow_and_fast_links_with_little_overhead() {
    for rate in [2400, 8000, 32_000, 125_000] {
        let (mut path, bytes) = (Path::new(rate), 60 * rate as usize);
        let elapsed = path.time(SITE, Service::Forward, bytes);
        println!("a minute of data at {rate} B/s took {elapsed:?}");
        assert!(elapsed < 70 * SECOND);
        let traffic = path.ends[SITE].traffic;
        assert!(traffic.sent_bytes + traffic.received_bytes < bytes as u64 * 102 / 100);
    }
}

#[test]
fn an_idle_link_stays_open_on_less_than_a_megabyte_a_day() {
    let mut path = Path::new(8000);
    for _ in 0..86_400 / 5 {
        path.run(5 * SECOND);
        assert!(path.ends.iter().all(|end| path.now - end.last_heard() < 50 * SECOND));
    }
    // Each packet has WebSocket, TLS 1.2, TCP and IPv6 headers, and a TCP acknowledgement of its own.
    let bytes = path.packets * (11 + 6 + 29 + 2 * 72);
    assert!(bytes < 850_000, "{bytes}");
    assert!(path.ends.iter().all(|end| end.close_reason().is_none()));
}

#[test]
fn both_ends_detect_a_half_open_connection() {
    let mut path = Path::new(8000);
    path.is_down = true;
    path.run(81 * SECOND);
    assert_eq!(path.ends[SITE].close_reason(), Some("nothing was received for 70s"));
    assert_eq!(path.ends[HUB].close_reason(), Some("nothing was received for 80s"));
}

#[test]
fn a_link_is_silent_only_while_nothing_arrives() {
    let mut path = Path::new(8000);
    let slow = path.call(HUB, Service::Tail, 1);
    path.run(600 * SECOND);
    assert!(path.ends[HUB].outbound.poll_response(slow, Waker::noop()).is_pending());
    path.is_down = true;
    let id = path.call(HUB, Service::Query, 1);
    assert_eq!(path.wait(HUB, id), (Err(LinkError::Silent), 3 * SECOND));
    assert!(path.ends[HUB].is_silent());
    path.is_down = false;
    path.run(SECOND);
    assert!(!path.ends[HUB].is_silent());
}

#[test]
fn a_pause_of_the_local_process_is_not_silence() {
    let mut path = Path::new(8000);
    let id = path.call(HUB, Service::Query, 1);
    path.now += 600 * SECOND;
    path.ends[HUB].handle_timeout(path.now);
    assert_eq!(path.wait(HUB, id).0, Ok(body(1)));
}

#[test]
fn calls_beyond_the_limit_are_busy_until_one_is_cancelled() {
    let mut path = Path::new(8000);
    let ids: Vec<CallId> = (0..CALLS_MAX).map(|_| path.call(HUB, Service::Tail, 1)).collect();
    path.run(2 * SECOND);
    let extra = path.ends[HUB].call(path.now, Service::Query, body(1), None);
    assert!(matches!(extra, Err(LinkError::Refused(Refusal { code: RefusalCode::Busy, .. }))));
    path.ends[HUB].outbound.cancel(ids[0]);
    path.time(HUB, Service::Query, 1);
}

/// A session with the outbound calls 1 to 3, after it has received `frames`.
fn after(frames: impl IntoIterator<Item = Frame>) -> Session {
    let now = Instant::now();
    let mut session = Session::new(now, Role::Server, RequestMemory::default());
    for _ in 0..3 {
        session.call(now, Service::Query, Bytes::new(), None).unwrap();
    }
    sent(&mut session);
    for frame in frames {
        session.handle_packet(now, encode(&frame));
    }
    session
}

fn encode(frame: &Frame) -> Bytes {
    let mut packet: Vec<u8> = Vec::new();
    frame.encode(&mut packet);
    packet.into()
}

fn sent(session: &mut Session) -> Vec<Frame> {
    let mut frames: Vec<Frame> = Vec::new();
    while let Some(mut packet) = session.poll_packet(Instant::now()) {
        while !packet.is_empty() {
            frames.push(Frame::decode(&mut packet).unwrap());
        }
    }
    frames
}

/// The frames of an unfinished message of at least `bytes`.
fn unfinished(frame: fn(CallId, Fragment) -> Frame, id: u32, bytes: usize) -> Vec<Frame> {
    vec![frame(CallId(id), Fragment { bytes: body(4096), is_last: false }); bytes.div_ceil(4096)]
}

fn open(id: u32) -> Vec<Frame> {
    vec![Frame::Open(CallId(id), Service::Forward as u8)]
}

#[test]
fn a_protocol_violation_closes_the_link() {
    let empty = Frame::Response(CallId(1), Fragment { bytes: Bytes::new(), is_last: true });
    let cases: [(Vec<Frame>, &str); 8] = [
        ((0..=CALLS_MAX as u32).map(|id| Frame::Open(CallId(id), 99)).collect(), "too many concurrent calls"),
        ([open(1), open(1)].concat(), "duplicate call ID"),
        ([open(1), unfinished(Frame::Request, 1, REQUEST_BYTES_MAX + 1)].concat(), "request too large"),
        (unfinished(Frame::Response, 1, RESPONSE_BYTES_MAX + 1), "response too large"),
        (vec![empty; 5000], "response exceeds the flow control window"),
        (
            [unfinished(Frame::Response, 1, 1), vec![Frame::End(CallId(1), Ok(()))]].concat(),
            "truncated response",
        ),
        (vec![Frame::Ack(1)], "acknowledgement of unsent data"),
        ([open(1), vec![Frame::Credit(CallId(1), 1)]].concat(), "credit for unsent data"),
    ];
    for (frames, expected) in cases {
        let error = LinkError::Closed(format!("protocol error: {expected}"));
        assert_eq!(
            after(frames).outbound.poll_response(CallId(2), Waker::noop()),
            Poll::Ready(Some(Err(error)))
        );
    }
}

#[test]
fn a_message_that_does_not_fit_into_the_buffers_fails_only_its_call() {
    let request = |id: u32| [open(id), unfinished(Frame::Request, id, REQUEST_BYTES_MAX)].concat();
    let mut session =
        after([request(1), request(2), request(3), vec![Frame::Cancel(CallId(1))], request(4)].concat());
    assert!(matches!(
        sent(&mut session)[..],
        [Frame::Ack(_), Frame::End(CallId(3), Err(Refusal { code: RefusalCode::Busy, .. }))]
    ));
    let mut session = after((1..=3).flat_map(|id| unfinished(Frame::Response, id, RESPONSE_BYTES_MAX)));
    assert!(matches!(sent(&mut session)[..], [Frame::Ack(_), Frame::Cancel(CallId(3))]));
}

#[test]
fn a_flood_of_control_frames_queues_one_response() {
    let flood =
        (0..10_000).flat_map(|id| [Frame::Ping, Frame::Open(CallId(id), 99), Frame::Cancel(CallId(id))]);
    assert_eq!(sent(&mut after(flood)), [Frame::Ack(0)]);
}

#[test]
fn an_unknown_service_is_rejected() {
    let frames = sent(&mut after([Frame::Open(CallId(7), 99)]));
    assert!(matches!(
        frames[..],
        [Frame::End(CallId(7), Err(Refusal { code: RefusalCode::UnknownMethod, .. }))]
    ));
}

#[test]
fn text_from_the_peer_is_short_and_printable() {
    let session = after([Frame::Close(format!("a\n\x1b{}", "é".repeat(40_000)))]);
    assert_eq!(session.close_reason().unwrap(), format!("a  {}", "é".repeat(TEXT_BYTES_MAX / 2 - 2)));
}

#[test]
fn the_wire_format_is_stable() {
    let (id, fragment) = (CallId(258), |is_last: bool| Fragment { bytes: "x".into(), is_last });
    let cases: [(Frame, &[u8]); 12] = [
        (Frame::Open(id, Service::Forward as u8), &[1, 0, 0, 1, 2, 0, 1, 3]),
        (Frame::Request(id, fragment(false)), &[2, 0, 0, 1, 2, 0, 1, b'x']),
        (Frame::Request(id, fragment(true)), &[3, 0, 0, 1, 2, 0, 1, b'x']),
        (Frame::Credit(id, 9), &[4, 0, 0, 1, 2, 0, 4, 0, 0, 0, 9]),
        (Frame::Cancel(id), &[5, 0, 0, 1, 2, 0, 0]),
        (Frame::Response(id, fragment(false)), &[6, 0, 0, 1, 2, 0, 1, b'x']),
        (Frame::Response(id, fragment(true)), &[7, 0, 0, 1, 2, 0, 1, b'x']),
        (Frame::End(id, Ok(())), &[8, 0, 0, 1, 2, 0, 0]),
        (Frame::End(id, Err(Refusal::new(RefusalCode::Busy, "x"))), &[9, 0, 0, 1, 2, 0, 3, 0, 4, b'x']),
        (Frame::Ping, &[10, 0, 0, 0, 0, 0, 0]),
        (Frame::Ack(9), &[11, 0, 0, 0, 0, 0, 4, 0, 0, 0, 9]),
        (Frame::Close("x".to_owned()), &[12, 0, 0, 0, 0, 0, 1, b'x']),
    ];
    for (frame, bytes) in cases {
        assert_eq!(encode(&frame), bytes);
        assert_eq!(Frame::decode(&mut Bytes::from_static(bytes)), Ok(frame));
        assert!(
            (0..bytes.len()).all(|length| Frame::decode(&mut Bytes::from_static(&bytes[..length])).is_err())
        );
    }
}

/// A frame with a valid header and a payload that may not fit its type.
fn raw_frame() -> impl Strategy<Value = Vec<u8>> {
    (1..12_u8, 0..5_u8, vec(0..3_u8, 0..9))
        .prop_map(|(kind, id, payload)| [vec![kind, 0, 0, 0, id, 0, payload.len() as u8], payload].concat())
}

proptest! {
    #[test]
    fn every_call_ends_whatever_the_peer_sends(frames in vec(raw_frame(), 0..30), garbage in vec(any::<u8>(), 0..40)) {
        let mut session = after([]);
        for packet in frames.into_iter().chain([garbage]) {
            session.handle_packet(Instant::now(), packet.into());
            sent(&mut session);
        }
        session.close("done");
        for id in (1..=3).map(CallId) {
            while let Poll::Ready(Some(_)) = session.outbound.poll_response(id, Waker::noop()) {}
            assert_eq!(session.outbound.poll_response(id, Waker::noop()), Poll::Ready(None));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn concurrent_calls_arrive_intact_while_others_are_cancelled(
        calls in vec((SITE..=HUB, 0..400_000_usize, 0..19_u32, 0..30_u32, any::<bool>()), 1..20),
    ) {
        let mut path = Path::new(100_000);
        let mut expected: BTreeMap<(usize, CallId), usize> = BTreeMap::new();
        for (end, bytes, shift, steps, is_cancelled) in calls {
            let id = path.call(end, Service::Query, bytes >> shift);
            (0..steps).for_each(|_| path.step());
            if is_cancelled {
                path.ends[end].outbound.cancel(id);
            } else {
                expected.insert((end, id), bytes >> shift);
            }
        }
        for ((end, id), bytes) in expected {
            assert_eq!(path.wait(end, id).0, Ok(body(bytes)));
        }
    }
}
