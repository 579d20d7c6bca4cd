//! The calls that this end makes: their unsent requests and unread responses.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::task::{Poll, Waker};

use bytes::Bytes;
use grapevine_gossip::rpc::{Refusal, RefusalCode};

use super::liveness::SilenceLimit;
use super::window::Priority;
use crate::sites::link::call::{LinkError, Service};
use crate::sites::link::frame::{CallId, Fragment, Frame, ProtocolError};
use crate::sites::link::limits::{
    BUFFERED_RESPONSE_BYTES_MAX, CALL_WINDOW_BYTES, CALLS_MAX, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX,
    RESPONSE_OVERHEAD_BYTES,
};

#[derive(Debug, Default)]
pub(in crate::sites::link) struct OutboundCalls {
    calls: BTreeMap<CallId, Call>,
    last_id: CallId,
    /// Unsent `Cancel` frames. They precede every `Open`, so the peer never sees more than [`CALLS_MAX`] calls.
    cancelled: Vec<CallId>,
    /// The total size of partial and unread responses.
    buffered_bytes: usize,
}

#[derive(Debug)]
struct Call {
    service: Service,
    silence: Option<SilenceLimit>,
    /// Whether the peer knows the call and has not ended it.
    is_open: bool,
    unsent: Option<Bytes>,
    partial: Vec<u8>,
    unread: VecDeque<Bytes>,
    /// The part of the call's window that the peer has used, and how much of that the caller has read.
    window_used: usize,
    window_read: usize,
    result: Option<Result<(), LinkError>>,
    caller: Waker,
}

impl OutboundCalls {
    pub(super) fn start(
        &mut self,
        service: Service,
        body: Bytes,
        silence: Option<SilenceLimit>,
    ) -> Result<CallId, Refusal> {
        if body.len() > REQUEST_BYTES_MAX {
            let text =
                format!("a request of {} bytes exceeds the link's limit of {REQUEST_BYTES_MAX}", body.len());
            return Err(Refusal::new(RefusalCode::Invalid, text));
        }
        if self.calls.len() >= CALLS_MAX {
            let text = format!("the link's limit of {CALLS_MAX} concurrent requests is reached");
            return Err(Refusal::new(RefusalCode::Busy, text));
        }
        let mut ids = (1..=u32::MAX).map(|step| CallId(self.last_id.0.wrapping_add(step)));
        self.last_id = ids.find(|id| !self.calls.contains_key(id)).expect("there are more IDs than calls");
        let call = Call {
            service,
            silence,
            is_open: false,
            unsent: Some(body),
            partial: Vec::new(),
            unread: VecDeque::new(),
            window_used: 0,
            window_read: 0,
            result: None,
            caller: Waker::noop().clone(),
        };
        self.calls.insert(self.last_id, call);
        Ok(self.last_id)
    }

    /// The call's next response. An error follows the responses that arrived before it, and ends the call.
    pub(in crate::sites::link) fn poll_response(
        &mut self,
        id: CallId,
        caller: &Waker,
    ) -> Poll<Option<Result<Bytes, LinkError>>> {
        let Some(call) = self.calls.get_mut(&id) else { return Poll::Ready(None) };
        if let Some(response) = call.unread.pop_front() {
            self.buffered_bytes -= response.len();
            call.window_read += response.len() + RESPONSE_OVERHEAD_BYTES;
            return Poll::Ready(Some(Ok(response)));
        }
        if let Some(result) = call.result.take() {
            self.calls.remove(&id);
            return Poll::Ready(result.err().map(Err));
        }
        call.caller.clone_from(caller);
        Poll::Pending
    }

    /// Forgets a call, and cancels it at the peer if it is still running.
    pub(in crate::sites::link) fn cancel(&mut self, id: CallId) {
        self.finish(id, Ok(()));
        if let Some(call) = self.calls.remove(&id) {
            self.buffered_bytes -= call.unread.iter().map(Bytes::len).sum::<usize>();
        }
    }

    /// Sets the result of a call, unless it has one.
    pub(super) fn finish(&mut self, id: CallId, result: Result<(), LinkError>) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        if mem::take(&mut call.is_open) {
            self.cancelled.push(id);
        }
        self.buffered_bytes -= mem::take(&mut call.partial).len();
        (call.unsent, call.silence) = (None, None);
        call.result.get_or_insert(result);
        call.caller.wake_by_ref();
    }

    pub(super) fn fail_all(&mut self, error: &LinkError) {
        let ids: Vec<CallId> = self.calls.keys().copied().collect();
        for id in ids {
            self.finish(id, Err(error.clone()));
        }
    }

    pub(super) fn silence_limits(&self) -> impl Iterator<Item = (CallId, SilenceLimit)> {
        self.calls.iter().filter_map(|(id, call)| Some((*id, call.silence?)))
    }

    pub(super) fn handle_response(&mut self, id: CallId, fragment: &Fragment) -> Result<(), ProtocolError> {
        // Responses to a cancelled call may still be in flight.
        let Some(call) = self.calls.get_mut(&id).filter(|call| call.is_open) else { return Ok(()) };
        if call.window_used >= CALL_WINDOW_BYTES {
            return Err(ProtocolError("response exceeds the flow control window"));
        }
        if call.partial.len() + fragment.bytes.len() > RESPONSE_BYTES_MAX {
            return Err(ProtocolError("response too large"));
        }
        if self.buffered_bytes + fragment.bytes.len() > BUFFERED_RESPONSE_BYTES_MAX {
            let refusal = Refusal::new(RefusalCode::Busy, "too many large responses on the link at once");
            self.finish(id, Err(LinkError::Refused(refusal)));
            return Ok(());
        }
        self.buffered_bytes += fragment.bytes.len();
        call.partial.extend_from_slice(&fragment.bytes);
        if fragment.is_last {
            call.window_used += call.partial.len() + RESPONSE_OVERHEAD_BYTES;
            call.unread.push_back(mem::take(&mut call.partial).into());
            call.caller.wake_by_ref();
        }
        Ok(())
    }

    pub(super) fn handle_end(
        &mut self,
        id: CallId,
        result: Result<(), Refusal>,
    ) -> Result<(), ProtocolError> {
        let Some(call) = self.calls.get_mut(&id).filter(|call| call.is_open) else { return Ok(()) };
        if !call.partial.is_empty() {
            return Err(ProtocolError("truncated response"));
        }
        call.is_open = false;
        self.finish(id, result.map_err(LinkError::Refused));
        Ok(())
    }

    /// The next `Cancel`, `Open` or `Credit` frame.
    pub(super) fn poll_control(&mut self) -> Option<Frame> {
        if let Some(id) = self.cancelled.pop() {
            return Some(Frame::Cancel(id));
        }
        self.calls.iter_mut().filter(|(_, call)| call.result.is_none()).find_map(|(id, call)| {
            if !mem::replace(&mut call.is_open, true) {
                return Some(Frame::Open(*id, call.service as u8));
            }
            (call.window_read >= CALL_WINDOW_BYTES / 4).then(|| {
                call.window_used -= call.window_read;
                Frame::Credit(*id, mem::take(&mut call.window_read) as u32)
            })
        })
    }

    /// The next fragment of the shortest unsent request. Finishing one request at a time keeps the peer's buffers small.
    pub(super) fn poll_fragment(&mut self, priority: Priority) -> Option<Frame> {
        let (id, call) = self
            .calls
            .iter_mut()
            .filter(|(_, call)| call.unsent.is_some() && call.priority() == priority)
            .min_by_key(|(_, call)| call.unsent.as_ref().map(Bytes::len))?;
        let fragment = Fragment::split_from(call.unsent.as_mut()?);
        if fragment.is_last {
            call.unsent = None;
        }
        Some(Frame::Request(*id, fragment))
    }
}

impl Call {
    fn priority(&self) -> Priority {
        if self.service == Service::Forward { Priority::Background } else { Priority::Interactive }
    }
}
