//! The messages of forwarding.
//!
//! A request is a version byte followed by bincode in DEFLATE. Unlike a message within a cluster, it is always compressed,
//! at a higher level, and it has a lower size limit. An empty request asks for the hub's [`RestoreId`].

use std::collections::BTreeMap;
use std::io::Read;

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::{Decode, Encode};
use bytes::Bytes;
use flate2::bufread::DeflateDecoder;
use grapevine_cluster::rpc::message::MessageError;
use grapevine_querier::export::window::Window;
use libdeflater::{CompressionLvl, Compressor};

use super::batch::{BATCH_BYTES_MAX, Batch};

const VERSION: u8 = 1;
/// The maximum size of a decompressed request.
const PLAIN_BYTES_MAX: usize = BATCH_BYTES_MAX + (1 << 20);
const CONFIG: Configuration<LittleEndian, Varint, Limit<PLAIN_BYTES_MAX>> =
    bincode::config::standard().with_limit::<PLAIN_BYTES_MAX>();
/// A little above the level of packs, which makes up for batches that are smaller than blocks.
const COMPRESSION_LEVEL: i32 = 7;

/// The maximum number of digests in a request. That many take up to two seconds at 64 kbit/s.
pub(super) const DIGESTS_MAX: usize = 512;

/// Identifies the last restore of a hub's node from a backup, if there was one.
pub(super) type RestoreId = Option<u64>;

/// A request of a site, which concerns one tenant and day.
#[derive(Debug, Encode, Decode)]
pub(super) struct Request {
    /// The tenant's name at the hub.
    pub(super) tenant: String,
    pub(super) day: i32,
    pub(super) operation: Operation,
}

#[derive(Debug, Encode, Decode)]
pub(super) enum Operation {
    Compare(Comparison),
    Store(Box<Batch>),
}

/// Asks which parts of some windows have arrived.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Comparison {
    pub(super) tenant_at_site: String,
    /// Ascending, disjoint windows, each with the number of parts into which it is split.
    pub(super) windows: Vec<(Window, u8)>,
    /// For each part, the XOR of the hashes of its lines.
    pub(super) digests: Vec<u64>,
}

/// The response of the hub. If the hub cannot accept any lines of the tenant at the moment, it refuses the call instead.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Response {
    /// The verdict for each digest.
    Compared(Vec<Verdict>),
    /// The lines are durable, except for these numbers of permanently rejected lines, by reason.
    Stored(BTreeMap<String, u64>),
    /// The hub cannot process this day at the moment, for the given reason. Other days are not affected.
    Postponed(String),
}

/// How the hub's copies in a window compare with the site's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Verdict {
    Equal,
    Different,
    /// The hub has no lines in the window.
    Empty,
    /// The window is beyond the hub's retention.
    Expired,
}

/// The parts of the windows of a [`Comparison`].
pub(super) fn parts(windows: &[(Window, u8)]) -> impl Iterator<Item = Window> {
    windows.iter().flat_map(|(window, parts)| window.split((*parts).into()))
}

impl Request {
    pub(super) fn compress(&self) -> Bytes {
        let plain = bincode::encode_to_vec(self, CONFIG).expect("writing to memory cannot fail");
        let mut compressor =
            Compressor::new(CompressionLvl::new(COMPRESSION_LEVEL).expect("the level exists"));
        let mut body = vec![VERSION; 1 + compressor.deflate_compress_bound(plain.len())];
        let size = compressor.deflate_compress(&plain, &mut body[1..]).expect("the buffer fits any output");
        Bytes::copy_from_slice(&body[..=size])
    }

    /// Decodes an untrusted request.
    pub(super) fn decompress(body: &[u8]) -> Result<Request, MessageError> {
        let compressed = match body {
            [VERSION, compressed @ ..] => compressed,
            _ => return Err(MessageError::Version(body.first().copied().unwrap_or(0))),
        };
        let mut plain = Vec::new();
        let read = DeflateDecoder::new(compressed).take(PLAIN_BYTES_MAX as u64).read_to_end(&mut plain);
        read.map_err(|error| MessageError::Malformed(error.to_string()))?;
        match bincode::decode_from_slice(&plain, CONFIG) {
            Ok((request, used)) if used == plain.len() => Ok(request),
            Ok(_) => Err(MessageError::Malformed("it has trailing bytes".to_owned())),
            Err(error) => Err(MessageError::Malformed(error.to_string())),
        }
    }
}
