//! The calls that this end serves: their partial requests and unsent responses.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::task::{Poll, Waker};

use bytes::Bytes;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::sites::link::call::{RequestMemory, Service};
use crate::sites::link::frame::{CallId, Fragment, Frame, ProtocolError};
use crate::sites::link::limits::{
    CALL_WINDOW_BYTES, CALLS_MAX, FRAGMENT_BYTES, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX,
    RESPONSE_OVERHEAD_BYTES,
};

/// A complete request, for which the driver starts a handler.
#[derive(Debug)]
pub(in crate::sites::link) struct Request {
    pub(in crate::sites::link) id: CallId,
    pub(in crate::sites::link) service: Service,
    pub(in crate::sites::link) body: Bytes,
    pub(in crate::sites::link) cancelled: CancellationToken,
}

#[derive(Debug)]
pub(in crate::sites::link) struct InboundCalls {
    calls: BTreeMap<CallId, Call>,
    memory: RequestMemory,
    /// The call that sent the last fragment.
    last_turn: CallId,
}

#[derive(Debug)]
struct Call {
    stage: Stage,
    /// The memory of the request, until the call finishes.
    reserved: Option<OwnedSemaphorePermit>,
    unsent: VecDeque<Bytes>,
    unsent_bytes: usize,
    window_used: usize,
    handler: Waker,
}

#[derive(Debug)]
enum Stage {
    Receiving(Service, Vec<u8>),
    /// Leaving this stage cancels the handler.
    Serving {
        _guard: DropGuard,
    },
    /// The call counts toward [`CALLS_MAX`] until its result is sent, which limits a peer that does not read.
    Finished(Result<(), Refusal>),
}

impl InboundCalls {
    pub(super) fn new(memory: RequestMemory) -> Self {
        InboundCalls { calls: BTreeMap::new(), memory, last_turn: CallId(0) }
    }

    pub(super) fn cancel_all(&mut self) {
        self.calls.clear();
    }

    pub(super) fn handle_open(&mut self, id: CallId, service: u8) -> Result<(), ProtocolError> {
        if self.calls.len() >= CALLS_MAX {
            return Err(ProtocolError("too many concurrent calls"));
        }
        if self.calls.contains_key(&id) {
            return Err(ProtocolError("duplicate call ID"));
        }
        let stage = match Service::from_wire(service) {
            Some(service) => Stage::Receiving(service, Vec::new()),
            None => {
                let text = format!("unknown service {service}; the request needs a newer release");
                Stage::Finished(Err(Refusal::new(RefusalCode::UnknownMethod, text)))
            }
        };
        let (unsent, handler) = (VecDeque::new(), Waker::noop().clone());
        self.calls
            .insert(id, Call { stage, reserved: None, unsent, unsent_bytes: 0, window_used: 0, handler });
        Ok(())
    }

    pub(super) fn handle_request(
        &mut self,
        id: CallId,
        fragment: &Fragment,
    ) -> Result<Option<Request>, ProtocolError> {
        // The rest of a rejected request may still be in flight.
        let Some(call) = self.calls.get_mut(&id) else { return Ok(None) };
        let Stage::Receiving(service, body) = &mut call.stage else { return Ok(None) };
        if body.len() + fragment.bytes.len() > REQUEST_BYTES_MAX {
            return Err(ProtocolError("request too large"));
        }
        let Some(permit) = self.memory.try_reserve(fragment.bytes.len()) else {
            self.finish(id, Err(Refusal::new(RefusalCode::Busy, "too many large requests at once")));
            return Ok(None);
        };
        match &mut call.reserved {
            Some(reserved) => reserved.merge(permit),
            None => call.reserved = Some(permit),
        }
        body.extend_from_slice(&fragment.bytes);
        if !fragment.is_last {
            return Ok(None);
        }
        let cancelled = CancellationToken::new();
        let request = Request { id, service: *service, body: mem::take(body).into(), cancelled };
        call.stage = Stage::Serving { _guard: request.cancelled.clone().drop_guard() };
        Ok(Some(request))
    }

    pub(super) fn handle_credit(&mut self, id: CallId, bytes: usize) -> Result<(), ProtocolError> {
        let Some(call) = self.calls.get_mut(&id) else { return Ok(()) };
        call.window_used =
            call.window_used.checked_sub(bytes).ok_or(ProtocolError("credit for unsent data"))?;
        call.handler.wake_by_ref();
        Ok(())
    }

    pub(super) fn handle_cancel(&mut self, id: CallId) {
        self.calls.remove(&id);
    }

    /// Queues a response as soon as the caller and the link have caught up with the previous ones.
    pub(in crate::sites::link) fn poll_respond(
        &mut self,
        id: CallId,
        response: &Bytes,
        handler: &Waker,
    ) -> Poll<()> {
        let bytes = response.len();
        if bytes > RESPONSE_BYTES_MAX {
            let text =
                format!("a response of {bytes} bytes exceeds the link's limit of {RESPONSE_BYTES_MAX}");
            self.finish(id, Err(Refusal::new(RefusalCode::Failed, text)));
        }
        let Some(call) = self.calls.get_mut(&id).filter(|call| call.result().is_none()) else {
            return Poll::Ready(());
        };
        if call.window_used >= CALL_WINDOW_BYTES || call.unsent_bytes >= FRAGMENT_BYTES {
            call.handler.clone_from(handler);
            return Poll::Pending;
        }
        call.window_used += bytes + RESPONSE_OVERHEAD_BYTES;
        call.unsent_bytes += bytes;
        call.unsent.push_back(response.clone());
        Poll::Ready(())
    }

    /// Sets the result of a call, unless it has one. The result is sent after the queued responses.
    pub(in crate::sites::link) fn finish(&mut self, id: CallId, result: Result<(), Refusal>) {
        if let Some(call) = self.calls.get_mut(&id).filter(|call| call.result().is_none()) {
            call.reserved = None;
            call.stage = Stage::Finished(result);
        }
    }

    /// The next `End` frame.
    pub(super) fn poll_end(&mut self) -> Option<Frame> {
        let mut drained = self.calls.iter().filter(|(_, call)| call.unsent.is_empty());
        let (id, result) = drained.find_map(|(id, call)| Some((*id, call.result()?.clone())))?;
        self.calls.remove(&id);
        Some(Frame::End(id, result))
    }

    /// The next fragment of a response. The calls take turns.
    pub(super) fn poll_fragment(&mut self) -> Option<Frame> {
        let waiting = self.calls.iter_mut().filter(|(_, call)| !call.unsent.is_empty());
        let (id, call) = waiting.min_by_key(|(id, _)| **id <= self.last_turn)?;
        self.last_turn = *id;
        let fragment = Fragment::split_from(call.unsent.front_mut()?);
        if fragment.is_last {
            call.unsent.pop_front();
        }
        call.unsent_bytes -= fragment.bytes.len();
        if call.unsent_bytes < FRAGMENT_BYTES {
            call.handler.wake_by_ref();
        }
        Some(Frame::Response(*id, fragment))
    }
}

impl Call {
    fn result(&self) -> Option<&Result<(), Refusal>> {
        if let Stage::Finished(result) = &self.stage { Some(result) } else { None }
    }
}
