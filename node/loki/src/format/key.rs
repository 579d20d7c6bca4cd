//! The names of chunk objects: `tenant/fingerprint/from:through:checksum` and its variants.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Nanoseconds per millisecond.
pub(crate) const MILLISECOND: i64 = 1_000_000;

/// Identifies a chunk within its tenant. It has no padding, because millions of keys are held in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(Rust, packed(4))]
pub(crate) struct ChunkKey {
    pub(crate) fingerprint: u64,
    /// The first and last time, in milliseconds.
    pub(crate) from: i64,
    pub(crate) through: i64,
    pub(crate) checksum: u32,
}

/// How a key is written as the name of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Naming {
    /// Whether each fingerprint has a folder, as it has from schema v12 on.
    pub(crate) nested: bool,
    /// Whether the file name is in Base64, as it is in a filesystem store.
    pub(crate) base64: bool,
    pub(crate) delimiter: u8,
}

impl ChunkKey {
    /// Returns the tenant, key and naming of an object, or `None` if the object is not a chunk.
    pub(crate) fn parse(name: &str) -> Option<(String, ChunkKey, Naming)> {
        let (folder, file) = name.split_at(name.rfind('/').map_or(0, |slash| slash + 1));
        let decoded = STANDARD.decode(file).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let parsed = decoded.and_then(|file| Self::parse_plain(&format!("{folder}{file}"), true));
        let (tenant, key, naming) = parsed.or_else(|| Self::parse_plain(name, false))?;
        (key.name(&tenant, naming) == name).then_some((tenant, key, naming))
    }

    fn parse_plain(name: &str, base64: bool) -> Option<(String, ChunkKey, Naming)> {
        let (tenant, rest) = name.split_once('/')?;
        let mut separators = rest.bytes().filter(|byte| !byte.is_ascii_hexdigit());
        let naming = Naming { nested: separators.next()? == b'/', delimiter: separators.next()?, base64 };
        let mut parts = rest.split(|c: char| !c.is_ascii_hexdigit());
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        let key = ChunkKey {
            fingerprint: number()?,
            from: number()?.try_into().ok()?,
            through: number()?.try_into().ok()?,
            checksum: number()?.try_into().ok()?,
        };
        (key.from <= key.through).then(|| (tenant.to_owned(), key, naming))
    }

    pub(crate) fn name(self, tenant: &str, naming: Naming) -> String {
        let ChunkKey { fingerprint, from, through, checksum } = self;
        let colon = char::from(naming.delimiter);
        let encode = |file: String| if naming.base64 { STANDARD.encode(file) } else { file };
        let rest = format!("{from:x}{colon}{through:x}{colon}{checksum:x}");
        match naming.nested {
            true => format!("{tenant}/{fingerprint:x}/{}", encode(rest)),
            false => encode(format!("{tenant}/{fingerprint:x}{colon}{rest}")),
        }
    }

    /// The first time, in nanoseconds.
    pub(crate) fn first(self) -> i64 {
        self.from.saturating_mul(MILLISECOND)
    }

    /// The last time, in nanoseconds.
    pub(crate) fn last(self) -> i64 {
        self.through.saturating_mul(MILLISECOND)
    }

    pub(crate) fn overlaps(self, times: &RangeInclusive<i64>) -> bool {
        self.first() <= *times.end() && *times.start() <= self.last()
    }
}
