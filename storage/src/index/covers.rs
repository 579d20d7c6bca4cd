//! Records which pushes a pack holds for each stream. Replicas use this to release entries from their heads, and to avoid
//! sending them to each other again. If a record is lost, some entries are stored twice and deduplicated when they are read.

use heed::RoTxn;

use super::IndexError;
use super::keys::Key;
use super::packs::PackId;
use super::table::{Table, WriteTxn};
use crate::push_id::PushSet;
use crate::stream::StreamId;

/// The pushes that one pack covers for one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cover {
    /// The stream.
    pub stream: StreamId,
    /// The pushes whose entries for this stream and day are all in this pack or earlier ones.
    pub pushes: PushSet,
}

/// A cover as stored in the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownCover {
    /// The pack.
    pub pack: PackId,
    /// When the pack was indexed, in Unix nanoseconds.
    pub at: i64,
    /// The pack's tenant.
    pub tenant: String,
    /// The stream and the covered pushes.
    pub cover: Cover,
}

/// The maximum size of one cover. Further runs are omitted, which at worst stores some entries twice.
const COVER_BYTES_MAX: usize = 256 << 10;
const VERSION: u8 = 1;

fn key(pack: PackId, stream: StreamId) -> Key {
    Key::new().bytes(&pack.0.to_be_bytes()).stream(stream)
}

/// value := version u8 | when i64 | tenant length u8 | tenant | set
pub(super) fn put(
    table: Table,
    txn: &mut WriteTxn<'_>,
    pack: PackId,
    (tenant, at): (&str, i64),
    cover: &Cover,
) -> Result<(), IndexError> {
    let mut set = cover.pushes.to_bytes();
    if set.len() > COVER_BYTES_MAX {
        let mut runs = cover.pushes.runs().collect::<Vec<_>>();
        runs.truncate(COVER_BYTES_MAX / 20); // One run with its origin takes at most 20 bytes.
        set = runs.into_iter().collect::<PushSet>().to_bytes();
    }
    let mut value = vec![VERSION];
    value.extend_from_slice(&at.to_le_bytes());
    value.push(tenant.len() as u8); // The tenant is also part of keys, which limits its length.
    value.extend_from_slice(tenant.as_bytes());
    value.extend_from_slice(&set);
    Ok(table.put(txn, key(pack, cover.stream).as_bytes(), &value)?)
}

/// A stored cover whose push set is still encoded.
struct Stored<'a> {
    pack: PackId,
    stream: StreamId,
    at: i64,
    tenant: &'a str,
    set: &'a [u8],
}

fn split<'a>(key: &[u8], value: &'a [u8]) -> Option<Stored<'a>> {
    let (pack, stream) = key.split_first_chunk::<16>()?;
    let stream = StreamId(u128::from_be_bytes(stream.try_into().ok()?));
    let (&VERSION, value) = value.split_first()? else { return None };
    let (at, value) = value.split_first_chunk::<8>()?;
    let (length, value) = value.split_first()?;
    let (tenant, set) = value.split_at_checked(usize::from(*length))?;
    let (pack, at) = (PackId(u128::from_be_bytes(*pack)), i64::from_le_bytes(*at));
    Some(Stored { pack, stream, at, tenant: std::str::from_utf8(tenant).ok()?, set })
}

fn decode(key: &[u8], value: &[u8]) -> Option<KnownCover> {
    let Stored { pack, stream, at, tenant, set } = split(key, value)?;
    let pushes = PushSet::from_bytes(set).ok()?;
    Some(KnownCover { pack, at, tenant: tenant.to_owned(), cover: Cover { stream, pushes } })
}

/// Visits the covers of one pack, or of all packs.
pub(super) fn each(
    table: Table,
    txn: &RoTxn<'_>,
    pack: Option<PackId>,
    mut on_cover: impl FnMut(KnownCover),
) -> Result<(), IndexError> {
    let mut give = |key: &[u8], value: &[u8]| decode(key, value).ok_or_else(corrupt).map(&mut on_cover);
    match pack {
        None => table.iter(txn)?.try_for_each(|entry| entry.map(|(key, value)| give(key, value))?),
        Some(pack) => {
            let mut of_pack = table.prefix_iter(txn, &pack.0.to_be_bytes())?;
            of_pack.try_for_each(|entry| entry.map(|(key, value)| give(key, value))?)
        }
    }
}

/// Visits the covers of one pack, passing each stream with its encoded push set.
pub(super) fn each_of(
    table: Table,
    txn: &RoTxn<'_>,
    pack: PackId,
    mut on_cover: impl FnMut(StreamId, &[u8]),
) -> Result<(), IndexError> {
    for entry in table.prefix_iter(txn, &pack.0.to_be_bytes())? {
        let (key, value) = entry?;
        let Stored { stream, set, .. } = split(key, value).ok_or_else(corrupt)?;
        on_cover(stream, set);
    }
    Ok(())
}

fn corrupt() -> IndexError {
    IndexError::Corrupt { what: "cover", reason: "it cannot be read".into() }
}
