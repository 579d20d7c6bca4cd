//! The messages that replicas exchange about pushes and packs.

use bincode::{Decode, Encode};
use bytes::Bytes;
use grapevine_cluster::rpc::message::{MessageError, decode_before, encode_before};
use grapevine_querier::read_repair::Moment;
use grapevine_storage::push_id::{PushId, PushRun};

/// A push, or the part of it that the receiver is to store. It is followed by the streams in the WAL's
/// encoding, which [`PushBatch::from_wal`](grapevine_ingest::push::batch::PushBatch::from_wal) reads.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Replicate {
    /// The push ID.
    pub push: PushId,
    /// The tenant.
    pub tenant: String,
    /// The hash of the ring under which these are all of the receiver's streams, or [`Replicate::NO_RING`] if
    /// they may be only some. It is `None` for a repair, where the sender is a replica and not the
    /// coordinator.
    pub whole_by: Option<u64>,
}

impl Replicate {
    /// The hash of no ring.
    pub(crate) const NO_RING: u64 = 0;

    /// Encodes the message, followed by the streams.
    ///
    /// # Errors
    /// It is too large for one message.
    pub(crate) fn encode(&self, payload: &[&[u8]]) -> Result<Bytes, MessageError> {
        encode_before(self, payload)
    }

    /// Decodes the message and returns the streams that follow it, without copying them.
    ///
    /// # Errors
    /// The input was not written by [`Replicate::encode`].
    pub(crate) fn decode(body: &Bytes) -> Result<(Self, Bytes), MessageError> {
        let (message, payload) = decode_before(body)?;
        Ok((message, body.slice_ref(payload)))
    }
}

/// Confirmations from the coordinator of some pushes, and a request for the status of fragments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CompareRequest {
    /// Node names, each with the pushes of which that node has all its fragments.
    pub held: Vec<(String, Vec<PushRun>)>,
    /// The hash of the ring for which the confirmations are valid.
    pub ring: u64,
    /// The fragments whose status is requested.
    pub atoms: Vec<Fragments>,
}

/// Some fragments of one push.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Fragments {
    /// The push.
    pub push: PushId,
    /// The tenant.
    pub tenant: String,
    /// Days (since 1970) and streams.
    pub places: Vec<(i32, u128)>,
}

/// The response, in the order of the request's fragments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CompareResponse {
    /// The status of each fragment.
    pub fates: Vec<ReplicaStatus>,
}

/// The status of a fragment on a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum ReplicaStatus {
    /// The replica does not have it.
    Missing,
    /// It is in a head.
    Held,
    /// It is in a pack.
    Packed,
}

/// A pack that a primary wrote, and what it covers.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Announce {
    /// Its key in the chunk store, which includes the tenant, the day and the content hash.
    pub object_key: String,
    /// Streams, and the pushes of each that it covers, as [`PushSet::to_bytes`](grapevine_storage::push_id::PushSet::to_bytes)
    /// writes them.
    pub covers: Vec<(u128, Vec<u8>)>,
    /// The packs that it replaces.
    pub replaces: Vec<u128>,
}

/// Requests the packs of a day that the caller does not know, or the days that have packs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct PackListRequest {
    /// Days since 1970, or `None` to request the list of days.
    pub day: Option<i32>,
    /// The packs that the caller knows, each with a digest of what it knows about that pack. Zero requests
    /// everything.
    pub known: Vec<(u128, u64)>,
    /// The hash of the caller's placement. A node with a different placement cannot tell which packs the
    /// caller needs.
    pub placement: u64,
}

/// One item of the response.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum PackListItem {
    /// The days of which the node has packs.
    Days(Vec<i32>),
    /// A pack that the caller does not know, or the pushes that a known one covers.
    Pack(Announce),
    /// Packs that were deleted without a replacement.
    Gone(Vec<u128>),
}

/// Changes to a set of replicated metadata.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct MetadataDelta<T> {
    /// The changed items.
    pub items: Vec<T>,
    /// The digest of the caller's set. If the receiver's digest differs, it responds with its whole set. With
    /// `None` it returns nothing.
    pub digest: Option<u64>,
}

/// Requests the bytes of a pack.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FetchPackRequest {
    /// Its key in the chunk store.
    pub object_key: String,
    /// The offset of the first byte to send.
    pub from: u64,
}

/// Requests the receiver's pushes, for some tenants and a time range, that the reading replicas may be
/// missing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct UnconfirmedRequest {
    /// The tenants.
    pub tenants: Vec<String>,
    /// The first and the last timestamp, ns.
    pub times: (i64, i64),
    /// The reading replicas, each with its token ranges.
    pub readers: Vec<(String, Vec<(u64, u64)>)>,
    /// The maximum number of pushes to return.
    pub most: u32,
}

/// The data that the reading replicas may be missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct UnconfirmedResponse {
    /// Pushes.
    pub pushes: Vec<PushId>,
    /// Pushes with streams whose reading node is not one of their replicas.
    pub beyond: Vec<PushId>,
    /// Days with packs that a reading replica has not acknowledged, as far as this incarnation knows.
    pub days: Vec<i32>,
    /// When the node made this list.
    pub moment: Moment,
}

/// The response to [`UNCONFIRMED_TIMED`](grapevine_cluster::rpc::methods::UNCONFIRMED_TIMED).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct TimedUnconfirmedResponse {
    pub(crate) listed: UnconfirmedResponse,
    /// Microseconds since the node's last handoff; see [`super::read_repair::handoff`].
    pub(crate) handoff_age_us: u64,
}

/// Requests pushes that the caller may be missing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CatchUpRequest {
    /// The pushes.
    pub pushes: Vec<PushId>,
    /// When the receiver listed them.
    pub said: Moment,
}

/// The last item of the response.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CatchUpSummary {
    /// Days of which entries were flushed since the node made its list, possibly including requested pushes.
    /// Day 0, which has no packs, means that the node does not index all of those packs.
    pub days: Vec<i32>,
    /// Whether the response was truncated.
    pub is_cut: bool,
}
