//! A second copy of the catalog records that cannot be rebuilt from packs, in the file `tombstones` of the day's
//! directory.
//!
//! Without them, a rebuild would index packs that were replaced or deleted. The file is rewritten after each
//! transaction that changes one of these records, and is compared with the index whenever the index is verified.
//!
//! ```text
//! file  := magic "GVIT" | version u8 = 1 | entry* | crc32c u32 of all before
//! entry := key length u32 | key | value length u32 | value
//! ```

use std::fs::File;
use std::path::Path;

use heed::RoTxn;

use crate::durable;
use crate::index::IndexError;

const FILE: &str = "tombstones";
const HEADER: &[u8] = b"GVIT\x01";
/// Enough for about five million tombstones in one day.
const BYTES_MAX: u64 = 256 << 20;
/// The keys of the table `meta` that are copied.
const PREFIXES: [&[u8]; 5] = [b"anew/", b"erased/", b"given up/", b"gone/", b"lost/"];

/// Keys and values of the table `meta`.
pub(in crate::index) type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns true if a key of the table `meta` is copied.
pub(in crate::index) fn is_tombstone(key: &[u8]) -> bool {
    PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Makes the file equal to the table `meta`. Writes nothing if it is equal already.
pub(in crate::index) fn save(
    folder: &Path,
    meta: &heed::Database<'static, heed::types::Bytes, heed::types::Bytes>,
    txn: &RoTxn<'_>,
) -> Result<(), IndexError> {
    let mut content = HEADER.to_vec();
    for prefix in PREFIXES {
        for entry in meta.prefix_iter(txn, prefix)? {
            for part in <[&[u8]; 2]>::from(entry?) {
                content.extend((part.len() as u32).to_le_bytes());
                content.extend(part);
            }
        }
    }
    let is_empty = content == HEADER;
    content.extend(crc32c::crc32c(&content).to_le_bytes());
    let path = folder.join(FILE);
    let written = match durable::read(&path, BYTES_MAX) {
        Ok(Some(stored)) if stored == content => return Ok(()),
        // The folder of a new day is synced later. After a power failure, unsynced content would look damaged.
        Ok(None) if is_empty => std::fs::write(&path, content).and_then(|()| File::open(&path)?.sync_data()),
        _ => durable::replace(&path, &content),
    };
    written.map_err(|error| IndexError::io("write", &path, error))
}

/// Reads the file. Returns `None` if it is missing or damaged.
pub(in crate::index) fn load(folder: &Path) -> Result<Option<Entries>, IndexError> {
    let path = folder.join(FILE);
    match durable::read(&path, BYTES_MAX) {
        Ok(content) => Ok(content.as_deref().and_then(decode)),
        // An unreadable sector is damage. Other errors, such as too many open files, may be temporary.
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => Ok(None),
        Err(error) => Err(IndexError::io("read", &path, error)),
    }
}

fn decode(content: &[u8]) -> Option<Entries> {
    let (body, crc) = content.split_last_chunk()?;
    let mut rest = body.strip_prefix(HEADER).filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*crc))?;
    let mut entries = Entries::new();
    while !rest.is_empty() {
        let mut part = || {
            let (length, after) = rest.split_first_chunk()?;
            let (part, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            Some(part.to_vec())
        };
        entries.push((part()?, part()?));
    }
    Some(entries)
}
