//! Encodes a push for the WAL, and decodes it on replay.
//!
//! If every entry of a protobuf push was accepted unchanged, the WAL stores the client's snappy body without re-encoding it.
//! Decoding it again gives the same batch, because everything that decoding adds (sorting, `service_name`, normalized metadata
//! names) follows from the body and the `service_name` sources stored before it. In all other cases (JSON, OpenTelemetry,
//! rejected or changed entries, a subset of the streams) the WAL stores a new `PushRequest` with the accepted entries, so that
//! one decoder is enough.
//!
//! ```text
//! payload := version u8 = 1 | kind u8 | rules | snappy block of logproto.PushRequest
//! rules   := nothing where kind is 0 (as written: derive nothing) or 1 (Loki's default sources)
//!          | count varint, (length varint, name)* where kind is 2
//! ```
//!
//! The payload is part of a WAL record, which has the tenant and a CRC.

use bytes::Bytes;
use grapevine_storage::stream::StreamId;

use super::batch::{ClientBody, PushBatch};
use super::body::content;
use super::error::PushError;
use super::formats::protobuf;
use super::formats::wire::write;
use super::labeling::labels::LabelString;
use super::labeling::service_name::DEFAULT_SOURCES;
use super::labeling::stream_cache::{Naming, StreamCache};

const VERSION: u8 = 1;
const AS_WRITTEN: u8 = 0;
const DEFAULT_NAMING: u8 = 1;
const OWN_NAMING: u8 = 2;

/// Maximum number of `service_name` sources in a payload. It limits how much is read from a corrupt one.
const SOURCES_MAX: u64 = 1024;

/// A WAL payload in two parts, so that a few bytes can be prepended to the client's body without copying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalPayload {
    /// The version, the kind of payload and the decoding rules.
    pub prelude: Vec<u8>,
    /// The snappy block.
    pub body: Bytes,
}

impl WalPayload {
    /// The total size of both parts.
    pub fn len(&self) -> usize {
        self.prelude.len() + self.body.len()
    }

    /// Always false, because a payload contains at least a version.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Both parts, without copying them.
    pub fn parts(&self) -> [&[u8]; 2] {
        [&self.prelude, &self.body]
    }

    /// Both parts, concatenated.
    pub fn to_vec(&self) -> Vec<u8> {
        self.parts().concat()
    }
}

/// Why a WAL payload cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalPayloadError {
    /// The payload was written by a later version, or is corrupt.
    #[error("payload has version `{0}`; this binary reads version `{VERSION}`")]
    Version(u8),
    /// The prelude is not in the format that this version writes.
    #[error("payload has a damaged prelude")]
    Prelude,
    /// The body is corrupt.
    #[error("payload cannot be decoded")]
    Body(#[from] PushError),
}

impl PushBatch {
    /// Drops the client's body, for callers that keep the batch only to read it.
    pub(crate) fn without_client_body(self) -> Self {
        PushBatch { replayable: None, ..self }
    }

    /// The payload for the whole batch. Call it on a validated batch: only then is metadata normalised.
    pub fn to_wal(&self) -> WalPayload {
        match &self.replayable {
            Some(client) => WalPayload { prelude: client.prelude(), body: client.packed.clone() },
            None => self.encode_streams(|_| true),
        }
    }

    /// The payload for a subset of the streams, for a node that is a replica of only those.
    pub fn encode_streams(&self, wanted: impl Fn(StreamId) -> bool) -> WalPayload {
        let mut request = Vec::new();
        let mut inner = Vec::new();
        for stream in self.streams().iter().filter(|stream| wanted(stream.id())) {
            inner.clear();
            let labels = LabelString(stream.labels().iter()).to_string();
            write::bytes(&mut inner, 1, labels.as_bytes());
            self.for_each_entry(stream, |entry| {
                protobuf::write_entry(&mut inner, entry.timestamp, entry.line, entry.metadata);
            });
            write::bytes(&mut request, 1, &inner);
        }
        let body = content::compress_snappy(&request);
        WalPayload { prelude: vec![VERSION, AS_WRITTEN], body: body.into() }
    }

    /// Decodes a payload into its batch, ready to be appended.
    ///
    /// # Errors
    /// The payload has an unknown version or is corrupt.
    pub fn from_wal(tenant: &str, payload: Bytes, cache: &StreamCache) -> Result<Self, WalPayloadError> {
        let (sources, packed) = read_prelude(&payload)?;
        let packed = payload.slice_ref(packed);
        let body = content::decompress_snappy(&packed)?;
        let naming = Naming { tenant, service_name_sources: &sources };
        let mut batch = protobuf::decode(body, naming, cache)?;
        batch.normalise_all_metadata()?;
        batch.replayable = Some(ClientBody { packed, sources });
        Ok(batch)
    }

    fn normalise_all_metadata(&mut self) -> Result<(), PushError> {
        for entry in 0..self.entries.len() {
            self.normalise_metadata(entry)?;
        }
        Ok(())
    }
}

/// The size of a payload when it is decompressed, or 0 if it is corrupt.
pub fn text_bytes(payload: &[u8]) -> usize {
    read_prelude(payload).ok().and_then(|(_, packed)| snap::raw::decompress_len(packed).ok()).unwrap_or(0)
}

/// Like [`PushBatch::from_wal`], but passes on the entries in several batches, and needs memory only for the text.
pub(crate) fn in_pieces(
    tenant: &str,
    payload: &[u8],
    cache: &StreamCache,
    mut on_piece: impl FnMut(PushBatch),
) -> Result<(), WalPayloadError> {
    let (sources, packed) = read_prelude(payload)?;
    let body = content::decompress_snappy(packed)?;
    let naming = Naming { tenant, service_name_sources: &sources };

    Ok(protobuf::decode_in_pieces(&body, naming, cache, |mut piece| {
        piece.normalise_all_metadata()?;
        on_piece(piece);
        Ok(())
    })?)
}

impl ClientBody {
    fn prelude(&self) -> Vec<u8> {
        if self.sources.is_empty() {
            return vec![VERSION, AS_WRITTEN];
        }
        if self.sources == DEFAULT_SOURCES {
            return vec![VERSION, DEFAULT_NAMING];
        }
        let mut prelude = vec![VERSION, OWN_NAMING];
        write::varint(&mut prelude, self.sources.len() as u64);
        for source in &self.sources {
            write::varint(&mut prelude, source.len() as u64);
            prelude.extend_from_slice(source.as_bytes());
        }
        prelude
    }
}

fn read_prelude(payload: &[u8]) -> Result<(Vec<String>, &[u8]), WalPayloadError> {
    match *payload {
        [VERSION, AS_WRITTEN, ..] => Ok((Vec::new(), &payload[2..])),
        [VERSION, DEFAULT_NAMING, ..] => Ok((DEFAULT_SOURCES.map(String::from).to_vec(), &payload[2..])),
        [VERSION, OWN_NAMING, ..] => {
            let mut rest = &payload[2..];
            let sources = read_sources(&mut rest).ok_or(WalPayloadError::Prelude)?;
            Ok((sources, rest))
        }
        [VERSION, ..] | [] => Err(WalPayloadError::Prelude),
        [other, ..] => Err(WalPayloadError::Version(other)),
    }
}

fn read_sources(rest: &mut &[u8]) -> Option<Vec<String>> {
    let count = read_varint(rest).filter(|&count| count <= SOURCES_MAX)?;
    (0..count)
        .map(|_| {
            let len = read_varint(rest).filter(|&len| len <= rest.len() as u64)?;
            String::from_utf8(rest.split_off(..len as usize)?.to_vec()).ok()
        })
        .collect()
}

fn read_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{ClientBody, WalPayloadError, in_pieces};
    use crate::push::batch::PushBatch;
    use crate::push::body::content::compress_snappy;
    use crate::push::formats::protobuf::{decode, write_entry};
    use crate::push::formats::wire::write;
    use crate::push::labeling::service_name::DEFAULT_SOURCES;
    use crate::push::labeling::stream_cache::{Naming, StreamCache};

    type DecodedEntries = Vec<(String, i64, Vec<u8>, Vec<(String, String)>)>;

    fn decoded_entries(batch: &PushBatch) -> DecodedEntries {
        let mut all = Vec::new();
        for stream in batch.streams() {
            batch.for_each_entry(stream, |entry| {
                let pairs = entry.metadata.iter().map(|&(n, v)| (n.to_owned(), v.to_owned())).collect();
                all.push((
                    format!("{} {}", stream.id(), stream.labels()),
                    entry.timestamp,
                    entry.line.to_vec(),
                    pairs,
                ));
            });
        }
        all
    }

    #[test]
    fn the_pieces_of_a_payload_have_the_entries_of_the_whole_in_order() {
        // Many small streams, and a long one whose labels follow its entries.
        let mut request = Vec::new();
        for (stream, entries) in (0..3000).map(|n| (n % 2000, n % 3)).chain([(7, 30_000)]) {
            let mut inner = Vec::new();
            for n in 0..entries {
                write_entry(&mut inner, n, format!("{stream} {n:060}").as_bytes(), &[("trace.id", "1")]);
            }
            write::bytes(&mut inner, 1, format!(r#"{{app="{stream}"}}"#).as_bytes());
            write::bytes(&mut request, 1, &inner);
        }
        let payload = [&[1, 1][..], &compress_snappy(&request)].concat();
        let cache = StreamCache::default();

        let mut pieces = Vec::new();
        in_pieces("t", &payload, &cache, |piece| pieces.push(decoded_entries(&piece))).unwrap();

        assert!(pieces.len() > 5);
        assert!(
            pieces.concat() == decoded_entries(&PushBatch::from_wal("t", payload.into(), &cache).unwrap())
        );
    }

    fn batch(sources: &[String], lines: &[(i64, Vec<u8>)]) -> PushBatch {
        let mut request = Vec::new();
        for app in ["web \"1\"", "é\n"] {
            let mut stream = Vec::new();
            write::bytes(&mut stream, 1, format!("{{app={app:?}, 'k.x'='y'}}").as_bytes());
            for (timestamp, line) in lines {
                write_entry(&mut stream, *timestamp, line, &[("k.x", "1"), ("a", "2")]);
            }
            write::bytes(&mut request, 1, &stream);
        }
        let packed = compress_snappy(&request).into();
        let naming = Naming { tenant: "t", service_name_sources: sources };
        let mut batch = decode(request.into(), naming, &StreamCache::default()).unwrap();
        for entry in 0..batch.entries.len() {
            batch.normalise_metadata(entry).unwrap();
        }
        batch.replayable = Some(ClientBody { packed, sources: sources.to_vec() });
        batch
    }

    fn check(batch: &PushBatch, payload: Vec<u8>) {
        let back = PushBatch::from_wal("t", payload.into(), &StreamCache::default()).unwrap();
        assert_eq!(decoded_entries(&back), decoded_entries(batch));
        assert_eq!(
            decoded_entries(
                &PushBatch::from_wal("t", back.to_wal().to_vec().into(), &StreamCache::default()).unwrap()
            ),
            decoded_entries(batch)
        );
    }

    #[test]
    fn a_batch_round_trips_in_both_encodings() {
        let defaults = DEFAULT_SOURCES.map(String::from);
        for sources in [&[][..], &defaults, &[String::from("k.x")]] {
            let mut batch = batch(sources, &[(1, b"x".to_vec()), (-1, b"\xFF".to_vec())]);
            check(&batch, batch.to_wal().to_vec());
            batch.replayable = None;
            check(&batch, batch.to_wal().to_vec());
        }
    }

    #[test]
    fn a_selection_holds_only_the_streams_wanted() {
        let batch = batch(&[], &[(1, b"x".to_vec())]);
        let wanted = batch.streams()[1].id();
        let payload = batch.encode_streams(|id| id == wanted).to_vec();
        let back = PushBatch::from_wal("t", payload.into(), &StreamCache::default()).unwrap();
        assert_eq!(decoded_entries(&back), decoded_entries(&batch)[1..]);
    }

    #[test]
    fn unknown_versions_are_distinguished_from_corruption() {
        let read = |payload: &'static [u8]| {
            PushBatch::from_wal("t", Bytes::from_static(payload), &StreamCache::default()).unwrap_err()
        };
        assert_eq!(read(b""), WalPayloadError::Prelude);
        assert_eq!(read(b"\x01"), WalPayloadError::Prelude);
        assert_eq!(read(b"\x01\x09"), WalPayloadError::Prelude);
        assert_eq!(read(b"\x01\x02\x01\x09a"), WalPayloadError::Prelude);
        assert_eq!(read(b"\x02\x00"), WalPayloadError::Version(2));
        assert!(matches!(read(b"\x01\x00\xFF"), WalPayloadError::Body(_)));
    }

    proptest! {
        #[test]
        fn any_payload_is_parsed_or_rejected(
            head in prop::sample::select(vec![vec![1u8, 0], vec![1, 1], vec![1, 2], vec![]]),
            rest in prop::collection::vec(any::<u8>(), 0..120),
        ) {
            let payload = [head, rest].concat();
            let _ = PushBatch::from_wal("t", payload.into(), &StreamCache::default());
        }

        #[test]
        fn batches_round_trip_through_the_wal(
            lines in prop::collection::vec((any::<i64>(), prop::collection::vec(any::<u8>(), 0..200)), 1..12)
        ) {
            let mut batch = batch(&[], &lines);
            batch.replayable = None;
            check(&batch, batch.to_wal().to_vec());
        }
    }
}
