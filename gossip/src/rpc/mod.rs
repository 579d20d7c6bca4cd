//! RPC between nodes. Each call uses one QUIC stream, and has a method, a deadline and a streamed response.
//!
//! A request is a header and a body. A response is any number of items followed by an end or an error. QUIC's flow
//! control provides backpressure. Dropping a call resets its stream and cancels its handler. The wire format is in
//! [`frame`].

pub mod frame;

mod bodies;
mod client;
mod server;

use std::{fmt, future::Future, net::SocketAddr, pin::Pin, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

pub use client::Call;
pub(crate) use client::{InUse, open};
pub(crate) use server::{Caller, Serving, answer};
pub use server::{Reply, Unsent};

/// A part of the message of [`CallError::BackingOff`], which identifies that error after it has been sent as text.
pub const BACKING_OFF: &str = "is unreachable; retrying in";
/// Likewise for [`CallError::DeadlinePassed`].
pub const DEADLINE_PASSED: &str = "did not respond in time";

/// An RPC method: a number that is never reused, and the version of its messages. A node serves versions N
/// and N − 1 of each method, so that nodes understand each other during a rolling upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Method {
    /// The method's number.
    pub id: u16,
    /// The version of its messages.
    pub version: u16,
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, self.version)
    }
}

/// An incoming call.
#[derive(Clone, Debug)]
pub struct Request {
    /// The address that the caller advertises, or the source of its packets if that is not known.
    pub peer: SocketAddr,
    /// The method that is called.
    pub method: Method,
    /// The undecoded message.
    pub body: Bytes,
    /// QUIC's current estimate of the round-trip time to the caller.
    pub round_trip: Duration,
    /// The caller's deadline. The handler is cancelled when it passes.
    pub deadline: Instant,
}

/// The boxed future that a [`Handler`] returns.
pub type Served<'a> = Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send + 'a>>;

/// Serves calls. The returned future is dropped if the caller goes away or the deadline passes.
pub trait Handler: Send + Sync + 'static {
    /// Serves `request` by sending items to `reply`. When the future completes, an end frame or its error is sent.
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a>;
}

/// Rejects every call with "unknown method". It is for nodes that only gossip.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoMethods;

impl Handler for NoMethods {
    fn serve<'a>(&'a self, request: Request, _reply: &'a mut Reply) -> Served<'a> {
        let refusal =
            Refusal::new(RefusalCode::UnknownMethod, format!("unknown method `{}`", request.method));
        Box::pin(async move { Err(refusal) })
    }
}

/// The reason why a peer rejected a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum RefusalCode {
    /// The peer does not know the method.
    UnknownMethod = 1,
    /// The peer does not know this version of the method.
    UnknownVersion = 2,
    /// The request is invalid.
    Invalid = 3,
    /// The peer is overloaded. The call had no effect.
    Busy = 4,
    /// The peer is joining or leaving, or its disk is full. The call had no effect.
    Unavailable = 5,
    /// The call failed on the peer. It may have had an effect.
    Failed = 6,
    /// The deadline passed on the peer. The call may have had an effect.
    DeadlinePassed = 7,
    /// An unknown code from a later version.
    Other = 0,
}

impl RefusalCode {
    /// Whether the same call may succeed later or elsewhere.
    pub fn is_retryable(self) -> bool {
        match self {
            Self::Busy | Self::Unavailable | Self::Failed | Self::DeadlinePassed => true,
            Self::UnknownMethod | Self::UnknownVersion | Self::Invalid | Self::Other => false,
        }
    }

    /// Whether the call certainly had no effect.
    pub fn has_no_side_effects(self) -> bool {
        match self {
            Self::UnknownMethod | Self::UnknownVersion | Self::Invalid | Self::Busy | Self::Unavailable => {
                true
            }
            Self::Failed | Self::DeadlinePassed | Self::Other => false,
        }
    }

    /// The code with this number, or [`RefusalCode::Other`] if it is unknown.
    pub fn from_wire(code: u16) -> Self {
        let known = [
            Self::UnknownMethod,
            Self::UnknownVersion,
            Self::Invalid,
            Self::Busy,
            Self::Unavailable,
            Self::Failed,
            Self::DeadlinePassed,
        ];
        known.into_iter().find(|known| *known as u16 == code).unwrap_or(Self::Other)
    }
}

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Refusal {
    /// The machine-readable reason.
    pub code: RefusalCode,
    /// The human-readable message.
    pub text: String,
}

impl Refusal {
    /// Creates an error response. The text is truncated to [`REFUSAL_BYTES_MAX`](crate::limits::REFUSAL_BYTES_MAX) when
    /// it is sent.
    pub fn new(code: RefusalCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }
}

/// Why a call did not succeed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The peer could not be reached. Nothing was sent.
    #[error("cannot connect to `{peer}`: {reason}")]
    Unreachable {
        /// The peer that was called.
        peer: SocketAddr,
        /// The cause.
        reason: String,
    },
    /// A recent connection attempt failed, and it is too early to retry. Nothing was sent.
    #[error("`{peer}` {BACKING_OFF} {wait:?}")]
    BackingOff {
        /// The peer that was called.
        peer: SocketAddr,
        /// The time until the next attempt.
        wait: Duration,
    },
    /// The connection was lost during the call.
    #[error("lost the connection to `{peer}`: {reason}")]
    Lost {
        /// The peer that was called.
        peer: SocketAddr,
        /// The cause.
        reason: String,
    },
    /// The deadline passed.
    #[error("`{peer}` {DEADLINE_PASSED}")]
    DeadlinePassed {
        /// The peer that was called.
        peer: SocketAddr,
    },
    /// The peer rejected the call.
    #[error("`{peer}` rejected the request: {refusal}")]
    Refused {
        /// The peer that was called.
        peer: SocketAddr,
        /// The peer's error response.
        refusal: Refusal,
    },
    /// The request is larger than [`MESSAGE_BYTES_MAX`](crate::limits::MESSAGE_BYTES_MAX); nothing was sent.
    #[error("a message of `{0}` bytes is too large to send; split it")]
    TooLarge(usize),
    /// The peer sent a malformed response.
    #[error("`{peer}` sent an invalid response: {error}")]
    Malformed {
        /// The peer that was called.
        peer: SocketAddr,
        /// The decoding error.
        error: frame::FrameError,
    },
}

impl CallError {
    /// Whether the same call may succeed later or elsewhere.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::BackingOff { .. }
            | Self::Lost { .. }
            | Self::DeadlinePassed { .. } => true,
            Self::Refused { refusal, .. } => refusal.code.is_retryable(),
            Self::TooLarge(_) | Self::Malformed { .. } => false,
        }
    }

    /// Whether the call certainly had no effect on the peer.
    pub fn has_no_side_effects(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::BackingOff { .. } | Self::TooLarge(_) => true,
            Self::Refused { refusal, .. } => refusal.code.has_no_side_effects(),
            Self::Lost { .. } | Self::DeadlinePassed { .. } | Self::Malformed { .. } => false,
        }
    }
}
