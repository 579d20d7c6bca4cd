//! Reassembles messages that were sent in several datagrams.
//!
//! A chunk begins with two magic bytes, a message ID of eight bytes, its index and the number of chunks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// The first bytes of a chunk.
pub(super) const MAGIC: [u8; 2] = [0x1E, 0x0F];
/// The time within which all chunks of a message must arrive.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);
const HEADER_BYTES: usize = 12;
/// Maximum memory of incomplete messages. Beyond it, the oldest is dropped.
const PENDING_BYTES_MAX: usize = 32 << 20;
/// The memory that is counted for each chunk in addition to its content. It limits the number of chunks too.
const OVERHEAD_BYTES: usize = 512;

type Key = (IpAddr, [u8; 8]);

/// A message of which chunks are missing.
#[derive(Debug)]
pub(super) struct Incomplete {
    pub(super) sender: IpAddr,
    /// The number of chunks of the whole message.
    pub(super) count: u8,
    pub(super) chunks: BTreeMap<u8, Bytes>,
    began: Instant,
    serial: u64,
}

/// A datagram that begins like a chunk, but has no valid header.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidChunk;

/// The incomplete messages of all senders.
#[derive(Debug, Default)]
pub(super) struct Chunks {
    pending: BTreeMap<Key, Incomplete>,
    /// The keys by serial number, and therefore by age.
    order: BTreeMap<u64, Key>,
    serials: u64,
    bytes: usize,
    dropped: Vec<Incomplete>,
}

impl Chunks {
    /// Adds a chunk, and returns the message that it completes, if any.
    pub(super) fn add(
        &mut self,
        sender: IpAddr,
        chunk: &Bytes,
        now: Instant,
    ) -> Result<Option<Bytes>, InvalidChunk> {
        let [_, _, id @ .., index, count] = *chunk.first_chunk::<HEADER_BYTES>().ok_or(InvalidChunk)?;
        if index >= count {
            return Err(InvalidChunk);
        }
        let (key, content) = ((sender, id), chunk.slice(HEADER_BYTES..));
        if let Some(message) = self.pending.get(&key) {
            match message.chunks.get(&index) {
                Some(known) if message.count == count && *known == content => return Ok(None),
                None if message.count == count => {}
                // The sender uses the ID for another message now.
                _ => self.drop_message(key),
            }
        }
        self.bytes += content.len() + OVERHEAD_BYTES;
        let message = self.pending.entry(key).or_insert_with(|| {
            self.serials += 1;
            self.order.insert(self.serials, key);
            Incomplete { sender, count, chunks: BTreeMap::new(), began: now, serial: self.serials }
        });
        message.chunks.insert(index, content);
        if message.chunks.len() == usize::from(count) {
            let chunks = self.remove(key).map(|message| message.chunks.into_values().collect::<Vec<Bytes>>());
            return Ok(chunks.map(|chunks| chunks.concat().into()));
        }
        self.drop_oldest_while(|chunks, _| chunks.bytes > PENDING_BYTES_MAX);
        Ok(None)
    }

    /// Drops the messages that have been incomplete for too long.
    pub(super) fn expire(&mut self, now: Instant) {
        self.drop_oldest_while(|_, oldest| now.duration_since(oldest.began) >= WAIT_MAX);
    }

    /// Returns the messages that were dropped since the last call.
    pub(super) fn take_dropped(&mut self) -> Vec<Incomplete> {
        std::mem::take(&mut self.dropped)
    }

    fn drop_oldest_while(&mut self, condition: impl Fn(&Chunks, &Incomplete) -> bool) {
        while let Some(key) = self.order.values().next().copied()
            && self.pending.get(&key).is_some_and(|oldest| condition(self, oldest))
        {
            self.drop_message(key);
        }
    }

    fn drop_message(&mut self, key: Key) {
        let message = self.remove(key);
        self.dropped.extend(message);
    }

    fn remove(&mut self, key: Key) -> Option<Incomplete> {
        let message = self.pending.remove(&key)?;
        self.order.remove(&message.serial);
        self.bytes -= message.chunks.values().map(|chunk| chunk.len() + OVERHEAD_BYTES).sum::<usize>();
        Some(message)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::net::IpAddr;

    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::{Just, Strategy, any, proptest};
    use tokio::time::Instant;

    use super::{Chunks, InvalidChunk, MAGIC, PENDING_BYTES_MAX, WAIT_MAX};

    pub(in crate::listeners::gelf) fn chunk(id: u64, index: u8, count: u8, content: &[u8]) -> Bytes {
        [&MAGIC[..], &id.to_be_bytes(), &[index, count], content].concat().into()
    }

    fn sender(n: u8) -> IpAddr {
        [10, 0, 0, n].into()
    }

    #[test]
    fn repeated_chunks_are_ignored_and_a_reused_id_starts_a_new_message() {
        let (mut chunks, now) = (Chunks::default(), Instant::now());
        let mut add = |chunk: Bytes| chunks.add(sender(1), &chunk, now);
        for content in [&b"old"[..], b"new", b"new"] {
            assert_eq!(add(chunk(7, 0, 2, content)), Ok(None));
        }
        assert_eq!(add(chunk(7, 1, 2, b" text")), Ok(Some("new text".into())));
        for invalid in [chunk(8, 2, 2, b""), chunk(8, 0, 0, b""), chunk(8, 0, 1, b"").slice(..11)] {
            assert_eq!(add(invalid), Err(InvalidChunk));
        }
        assert_eq!((chunks.take_dropped().len(), chunks.bytes), (1, 0));
    }

    #[test]
    fn incomplete_messages_are_dropped_by_age_and_by_memory() {
        let (mut chunks, now) = (Chunks::default(), Instant::now());
        for id in 0..1000 {
            chunks.add(sender(1), &chunk(id, 0, 2, &[0; 60_000]), now).unwrap();
            assert!(chunks.bytes <= PENDING_BYTES_MAX);
        }
        assert!(chunks.add(sender(1), &chunk(999, 1, 2, b""), now).unwrap().is_some());
        let for_memory = chunks.take_dropped().len();
        chunks.expire(now + WAIT_MAX / 2);
        assert!(for_memory > 400 && chunks.take_dropped().is_empty());
        chunks.expire(now + WAIT_MAX);
        assert_eq!((for_memory + chunks.take_dropped().len(), chunks.bytes), (999, 0));
    }

    /// Messages of different senders with the same ID, and their chunks in any order.
    fn shuffled() -> impl Strategy<Value = (Vec<Vec<u8>>, Vec<(u8, Bytes)>)> {
        (vec(vec(any::<u8>(), 1..128), 1..5), 1..20_usize).prop_flat_map(|(messages, size)| {
            let mut all = Vec::new();
            for (message, n) in messages.iter().zip(0..) {
                let count = message.len().div_ceil(size) as u8;
                all.extend(
                    message.chunks(size).zip(0..).map(|(part, index)| (n, chunk(1, index, count, part))),
                );
            }
            (Just(messages), Just(all).prop_shuffle())
        })
    }

    proptest! {
        #[test]
        fn chunks_in_any_order_give_their_messages((messages, all) in shuffled()) {
            let (mut chunks, mut found) = (Chunks::default(), vec![Vec::new(); messages.len()]);
            for (n, chunk) in all {
                found[usize::from(n)].extend(chunks.add(sender(n), &chunk, Instant::now()).unwrap().unwrap_or_default());
            }
            assert_eq!((found, chunks.bytes), (messages, 0));
        }

        #[test]
        fn any_chunks_are_accounted_for(all in vec((0..3_u64, 0..4_u8, 0..4_u8, vec(0..2_u8, 0..2)), 0..40)) {
            let (mut chunks, now) = (Chunks::default(), Instant::now());
            for (id, index, count, content) in all {
                assert_eq!(chunks.add(sender(1), &chunk(id, index, count, &content), now).is_ok(), index < count);
            }
            chunks.expire(now + WAIT_MAX);
            assert_eq!((chunks.bytes, chunks.pending.len(), chunks.order.len()), (0, 0, 0));
        }
    }
}
