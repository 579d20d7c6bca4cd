//! The RPC client.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use quinn::{Connection, ReadExactError, RecvStream, SendStream, VarInt};
use tokio::time::{Instant, timeout_at};

use super::{
    CallError, Method,
    frame::{FRAME_HEADER_BYTES, FrameError, Kind, RequestHeader, decode_frame_header, decode_refusal},
};
use crate::limits::MESSAGE_BYTES_MAX;

/// The code with which a dropped call resets its stream.
pub(super) const CANCELLED: VarInt = VarInt::from_u32(1);

/// Each call on a connection holds a clone, so that a duplicate connection is not closed under it.
pub(crate) type InUse = Arc<()>;

/// A call in progress. Dropping it also cancels it on the peer.
#[derive(Debug)]
pub struct Call {
    peer: SocketAddr,
    deadline: Instant,
    answers: RecvStream,
    ended: bool,
    _in_use: InUse,
}

/// Starts a call by sending the whole request.
pub(crate) async fn open(
    connection: &Connection,
    in_use: InUse,
    peer: SocketAddr,
    method: Method,
    body: Bytes,
    deadline: Instant,
) -> Result<Call, CallError> {
    if body.len() > MESSAGE_BYTES_MAX {
        return Err(CallError::TooLarge(body.len()));
    }
    let sending = async {
        let (requests, answers) = connection.open_bi().await.map_err(|error| lost(peer, error))?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        let header = RequestHeader { method, timeout, body: body.len() }.encode();
        let mut chunks = [Bytes::copy_from_slice(&header), body];
        write_request(requests, &mut chunks).await.map_err(|error| lost(peer, error))?;
        Ok(Call { peer, deadline, answers, ended: false, _in_use: in_use })
    };
    timeout_at(deadline, sending).await.unwrap_or(Err(CallError::DeadlinePassed { peer }))
}

/// A request stream that is reset on drop unless it was written completely.
struct Unfinished(Option<SendStream>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(stream) = &mut self.0 {
            let _ = stream.reset(CANCELLED);
        }
    }
}

/// Writes a whole request. If this is cancelled, the stream is reset, so that the peer cannot mistake a partial request
/// for a complete one.
async fn write_request(stream: SendStream, chunks: &mut [Bytes]) -> Result<(), quinn::WriteError> {
    let mut unfinished = Unfinished(Some(stream));
    if let Some(stream) = &mut unfinished.0 {
        stream.write_all_chunks(chunks).await?;
        // Fails only on a stream that was finished or reset, which this one was not.
        let _ = stream.finish();
    }
    unfinished.0 = None;
    Ok(())
}

fn lost(peer: SocketAddr, error: impl ToString) -> CallError {
    CallError::Lost { peer, reason: error.to_string() }
}

impl Call {
    /// Returns the next item, or `None` after the last.
    ///
    /// # Errors
    /// The peer rejects the call, the connection is lost, or the deadline passes.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        if self.ended {
            return Ok(None);
        }
        let (peer, deadline) = (self.peer, self.deadline);
        timeout_at(deadline, self.read()).await.unwrap_or(Err(CallError::DeadlinePassed { peer }))
    }

    /// Returns the item of a call that has a single response.
    ///
    /// # Errors
    /// The same as for [`Call::next`], or the response has no item.
    pub async fn only(mut self) -> Result<Bytes, CallError> {
        let item = self.next().await?;
        let malformed = CallError::Malformed { peer: self.peer, error: FrameError::CutOff };
        let item = item.ok_or(malformed)?;
        // Read the end frame, which confirms that the handler also succeeded after sending the item.
        self.next().await?;
        Ok(item)
    }

    async fn read(&mut self) -> Result<Option<Bytes>, CallError> {
        let peer = self.peer;
        let malformed = |error| CallError::Malformed { peer, error };
        let mut header = [0; FRAME_HEADER_BYTES];
        self.answers.read_exact(&mut header).await.map_err(|error| match error {
            ReadExactError::FinishedEarly(_) => malformed(FrameError::CutOff),
            ReadExactError::ReadError(error) => lost(peer, error),
        })?;
        let (kind, length) = decode_frame_header(header).map_err(malformed)?;
        let payload = read_body(&mut self.answers, length).await.map_err(|error| match error {
            BodyError::Frame(error) => malformed(error),
            BodyError::Lost(error) => lost(peer, error),
        })?;
        match kind {
            Kind::Item => Ok(Some(payload)),
            Kind::End => {
                self.ended = true;
                Ok(None)
            }
            Kind::Refusal => {
                self.ended = true;
                let refusal = decode_refusal(&payload).map_err(malformed)?;
                Err(CallError::Refused { peer, refusal })
            }
        }
    }
}

/// The reason why a message was not received completely.
pub(super) enum BodyError {
    Frame(FrameError),
    Lost(quinn::ReadError),
}

/// The initial buffer size for a body. A typical push fits without reallocation.
const BODY_ROOM: usize = 512 << 10;

/// Reads `length` bytes. Beyond [`BODY_ROOM`], memory grows with the bytes received, not with the announced length. A
/// message that arrives in one piece is not copied.
pub(super) async fn read_body(stream: &mut RecvStream, length: usize) -> Result<Bytes, BodyError> {
    let mut whole: Vec<u8> = Vec::new();
    while whole.len() < length {
        let chunk = stream.read_chunk(length - whole.len(), true).await.map_err(BodyError::Lost)?;
        let Some(chunk) = chunk else { return Err(BodyError::Frame(FrameError::CutOff)) };
        if chunk.bytes.len() == length {
            return Ok(chunk.bytes);
        }
        // A replica keeps the body of a push, so the buffer must not end up larger than that.
        if whole.len() + chunk.bytes.len() > whole.capacity() {
            let room = (2 * (whole.len() + chunk.bytes.len())).max(BODY_ROOM).min(length);
            whole.reserve_exact(room - whole.len());
        }
        whole.extend_from_slice(&chunk.bytes);
    }
    Ok(whole.into())
}
