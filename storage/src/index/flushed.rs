//! Flush marks: the WAL position up to which a stream's entries of the day are in packs. A mark is written in the
//! transaction that indexes the pack, so a replay neither duplicates nor loses entries.

use heed::RoTxn;

use super::IndexError;
use super::keys::Key;
use super::table::{Table, WriteTxn};
use crate::stream::StreamId;
use crate::wal::{Mark, Sequence, WalId};

/// Records that a stream's entries of this day are in packs, up to the WAL position `through`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushMark {
    /// The WAL.
    pub wal_id: WalId,
    /// The stream.
    pub stream: StreamId,
    /// The position up to which the WAL is covered.
    pub through: Mark,
}

/// A version byte, the sequence as u64 and the entries as u32, little-endian. The size is fixed because the value is
/// rewritten at each flush.
const VALUE_BYTES: usize = 13;
const VERSION: u8 = 1;

fn key(wal_id: WalId, tenant: &str, stream: StreamId) -> Result<Key, IndexError> {
    let tenant = Key::of(tenant)?.stream(stream);
    Ok(Key::new().bytes(&wal_id.0.to_be_bytes()).bytes(tenant.as_bytes()))
}

fn encode(through: Mark) -> [u8; VALUE_BYTES] {
    let mut bytes = [VERSION; VALUE_BYTES];
    bytes[1..9].copy_from_slice(&through.sequence.0.to_le_bytes());
    bytes[9..].copy_from_slice(&through.entries.to_le_bytes());
    bytes
}

pub(super) fn decode(bytes: &[u8]) -> Result<Mark, IndexError> {
    match bytes.split_first() {
        Some((&VERSION, value)) if bytes.len() == VALUE_BYTES => {
            let sequence = Sequence(u64::from_le_bytes(std::array::from_fn(|n| value[n])));
            Ok(Mark { sequence, entries: u32::from_le_bytes(std::array::from_fn(|n| value[8 + n])) })
        }
        _ => Err(IndexError::Corrupt { what: "flush mark", reason: format!("invalid value `{bytes:02x?}`") }),
    }
}

/// The mark of a stream. If it has none, returns the default mark, which is before every record.
pub(super) fn get(
    table: Table,
    txn: &RoTxn<'_>,
    wal_id: WalId,
    tenant: &str,
    stream: StreamId,
) -> Result<Mark, IndexError> {
    let value = table.get(txn, key(wal_id, tenant, stream)?.as_bytes())?;
    value.map_or(Ok(Mark::default()), decode)
}

/// Advances a mark. A lower mark is ignored.
pub(super) fn raise(
    table: Table,
    txn: &mut WriteTxn<'_>,
    tenant: &str,
    mark: &FlushMark,
) -> Result<(), IndexError> {
    let (key, value) = (key(mark.wal_id, tenant, mark.stream)?, encode(mark.through));
    let known = table.get_or_put(txn, key.as_bytes(), &value)?.map(decode).transpose()?;
    if known.is_some_and(|known| known < mark.through) {
        table.put(txn, key.as_bytes(), &value)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{FlushMark, VALUE_BYTES, VERSION, decode, encode, get, raise};
    use crate::index::env::Env;
    use crate::stream::StreamId;
    use crate::wal::{Mark, Sequence, WalId};

    proptest! {
        #[test]
        fn value_survives_a_round_trip(sequence: u64, entries: u32) {
            let mark = Mark { sequence: Sequence(sequence), entries };
            prop_assert_eq!(decode(&encode(mark)).unwrap(), mark);
        }

        #[test]
        fn other_bytes_are_refused(bytes in vec(any::<u8>(), 0..20)) {
            prop_assert!(decode(&bytes).is_err() || (bytes.len(), bytes[0]) == (VALUE_BYTES, VERSION));
        }
    }

    #[test]
    fn marks_rise_never_fall_and_belong_to_one_log_tenant_and_stream() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::open(dir.path(), 1 << 20).unwrap();
        let through = |sequence, entries| Mark { sequence: Sequence(sequence), entries };
        for through in [through(5, 9), through(9, 2), through(9, 1), through(7, 7)] {
            let mark = FlushMark { wal_id: WalId(1), stream: StreamId(2), through };
            env.write(|tables, txn| raise(tables.flushed, txn, "t", &mark)).unwrap();
        }
        let read = |log, tenant, stream| {
            env.read(|tables, txn| get(tables.flushed, txn, WalId(log), tenant, StreamId(stream))).unwrap()
        };
        let none = Mark::default();
        assert_eq!(
            [read(1, "t", 2), read(2, "t", 2), read(1, "u", 2), read(1, "t", 3)],
            [through(9, 2), none, none, none]
        );
    }
}
