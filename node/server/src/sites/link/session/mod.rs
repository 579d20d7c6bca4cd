//! One end of a link as a sans-IO state machine: it takes packets and the time, and returns packets and requests.
//!
//! Frames are not queued. They are derived from the state when the socket can take a packet, so urgent frames go first,
//! and a flood of pings takes no memory.

mod inbound;
mod liveness;
mod outbound;
#[cfg(test)]
mod tests;
mod window;

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::protocol::Role;

use self::inbound::InboundCalls;
pub(super) use self::inbound::Request;
use self::liveness::{Liveness, SilenceLimit};
use self::outbound::OutboundCalls;
use self::window::{ACK_BYTES, Priority, SendWindow};
use super::call::{LinkError, RequestMemory, Service};
use super::frame::{CallId, Frame, ProtocolError};
use super::limits::FRAGMENT_BYTES;

/// The bytes that a link has carried, without the headers of WebSocket, TLS and TCP/IP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) sent_bytes: u64,
    pub(crate) received_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) outbound: OutboundCalls,
    pub(super) inbound: InboundCalls,
    pub(super) traffic: Traffic,
    window: SendWindow,
    liveness: Liveness,
    keepalive: SilenceLimit,
    /// The bytes of fragments that arrived since the last `Ack`.
    unacknowledged: u32,
    is_ack_due: bool,
    is_ping_due: bool,
    close_reason: Option<String>,
}

impl Session {
    pub(super) fn new(now: Instant, role: Role, memory: RequestMemory) -> Self {
        Session {
            outbound: OutboundCalls::default(),
            inbound: InboundCalls::new(memory),
            traffic: Traffic::default(),
            window: SendWindow::new(),
            liveness: Liveness::heard_at(now),
            keepalive: SilenceLimit::of_link(now, role),
            unacknowledged: 0,
            is_ack_due: false,
            is_ping_due: false,
            close_reason: None,
        }
    }

    pub(super) fn call(
        &mut self,
        now: Instant,
        service: Service,
        body: Bytes,
        silence: Option<Duration>,
    ) -> Result<CallId, LinkError> {
        if let Some(reason) = &self.close_reason {
            return Err(LinkError::Closed(reason.clone()));
        }
        let silence = silence.map(|silence| SilenceLimit::of_call(now, silence));
        self.outbound.start(service, body, silence).map_err(LinkError::Refused)
    }

    /// Fails all calls and cancels all handlers. The first reason is kept.
    pub(super) fn close(&mut self, reason: &str) {
        let reason = self.close_reason.get_or_insert_with(|| reason.to_owned());
        self.outbound.fail_all(&LinkError::Closed(reason.clone()));
        self.inbound.cancel_all();
    }

    pub(super) fn close_reason(&self) -> Option<&str> {
        self.close_reason.as_deref()
    }

    pub(super) fn last_heard(&self) -> Instant {
        self.liveness.last_heard
    }

    pub(super) fn is_silent(&self) -> bool {
        self.liveness.is_silent
    }

    /// Applies a packet from the peer, and returns the requests that it completes.
    pub(super) fn handle_packet(&mut self, now: Instant, mut packet: Bytes) -> Vec<Request> {
        self.liveness = Liveness::heard_at(now);
        self.traffic.received_bytes += packet.len() as u64;
        let mut requests: Vec<Request> = Vec::new();
        while !packet.is_empty() && self.close_reason.is_none() {
            match Frame::decode(&mut packet).and_then(|frame| self.handle_frame(now, frame)) {
                Ok(request) => requests.extend(request),
                Err(error) => self.close(&error.to_string()),
            }
        }
        requests.retain(|request| !request.cancelled.is_cancelled());
        requests
    }

    fn handle_frame(&mut self, now: Instant, frame: Frame) -> Result<Option<Request>, ProtocolError> {
        self.unacknowledged = self.unacknowledged.saturating_add(frame.fragment_bytes() as u32);
        self.is_ack_due |= self.unacknowledged as usize >= ACK_BYTES;
        match frame {
            Frame::Open(id, service) => self.inbound.handle_open(id, service)?,
            Frame::Request(id, fragment) => return self.inbound.handle_request(id, &fragment),
            Frame::Credit(id, bytes) => self.inbound.handle_credit(id, bytes as usize)?,
            Frame::Cancel(id) => self.inbound.handle_cancel(id),
            Frame::Response(id, fragment) => self.outbound.handle_response(id, &fragment)?,
            Frame::End(id, result) => self.outbound.handle_end(id, result)?,
            Frame::Ping => self.is_ack_due = true,
            Frame::Ack(bytes) => self.window.handle_ack(now, bytes as usize)?,
            Frame::Close(reason) => self.close(&reason),
        }
        Ok(None)
    }

    /// The next packet to send.
    pub(super) fn poll_packet(&mut self, now: Instant) -> Option<Bytes> {
        let mut packet: Vec<u8> = Vec::new();
        while packet.len() < FRAGMENT_BYTES
            && let Some(frame) = self.poll_control().or_else(|| self.poll_fragment(now))
        {
            self.window.handle_sent(now, frame.fragment_bytes());
            frame.encode(&mut packet);
        }
        self.traffic.sent_bytes += packet.len() as u64;
        (!packet.is_empty()).then(|| packet.into())
    }

    fn poll_control(&mut self) -> Option<Frame> {
        if mem::take(&mut self.is_ack_due) {
            return Some(Frame::Ack(mem::take(&mut self.unacknowledged)));
        }
        if mem::take(&mut self.is_ping_due) {
            return Some(Frame::Ping);
        }
        self.outbound.poll_control().or_else(|| self.inbound.poll_end())
    }

    fn poll_fragment(&mut self, now: Instant) -> Option<Frame> {
        if !self.window.is_open(now, Priority::Interactive) {
            return None;
        }
        let frame =
            self.outbound.poll_fragment(Priority::Interactive).or_else(|| self.inbound.poll_fragment());
        if frame.is_none() && self.window.is_open(now, Priority::Background) {
            return self.outbound.poll_fragment(Priority::Background);
        }
        frame
    }

    /// When [`Session::handle_timeout`] is due.
    pub(super) fn deadline(&self) -> Instant {
        let of_calls = self.outbound.silence_limits().map(|(_, limit)| self.liveness.deadline(limit));
        of_calls.fold(self.liveness.deadline(self.keepalive), Instant::min)
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if now < self.deadline() {
            return;
        }
        if self.liveness.pinged.is_none() {
            (self.liveness.pinged, self.is_ping_due) = (Some(now), true);
        }
        let expired =
            self.outbound.silence_limits().filter(|(_, limit)| now >= self.liveness.deadline(*limit));
        let expired: Vec<CallId> = expired.map(|(id, _)| id).collect();
        for id in expired {
            self.liveness.is_silent = true;
            self.outbound.finish(id, Err(LinkError::Silent));
        }
        if now >= self.liveness.deadline(self.keepalive) {
            self.close(&format!("nothing was received for {}s", (now - self.last_heard()).as_secs()));
        }
    }
}
