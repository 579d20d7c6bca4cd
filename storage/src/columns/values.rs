//! The values of one field in one block: a dictionary of the distinct values, and a code for each row.
//!
//! ```text
//! record     := 0 u8                                                        (the block has no usable column)
//!             | type and flags u8 | summary length | summary | values | dictionary | counts, if flagged | codes
//! dictionary := stored length | inflated length, 0 if not deflated | see `dictionary`
//! counts     := the number of rows with each code
//! ```
//!
//! Numbers are varints. Code 0 means that the row has no value, and code `n` is the dictionary's `n`th value.

use std::collections::HashMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::OnceLock;

use foldhash::fast::RandomState;
use libdeflater::{CompressionLvl, Compressor, Decompressor};
use xxhash_rust::xxh3::xxh3_128;

use super::codes::{self, PackedCodes};
use super::decimal::Decimal;
use super::dictionary::{ADDRESS, DECIMAL, Dictionary, TEXT, Texts};
use super::summary;
use crate::pack::FormatError;
use crate::pack::cursor::{Cursor, put_varint};
use crate::pack::limits::BLOCK_ENTRIES_MAX;

const PART: &str = "derived column";
const UNUSABLE: u8 = 0;
const HAS_COUNTS: u8 = 0x10;
const IS_PREDICTED: u8 = 0x20;
/// All values are [words](is_word), and the summary has them in lower case.
const HAS_WORDS: u8 = 0x40;
const TYPE_MASK: u8 = !(HAS_COUNTS | IS_PREDICTED | HAS_WORDS);

/// A column with more values stores no counts, which would be nearly as large as its codes.
const COUNTED_VALUES_MAX: usize = 127;
/// A block with more bytes of distinct values gets no column. Reading it would be no faster than reading the text.
const VALUE_BYTES_MAX: usize = 1 << 20;
/// The size of the largest dictionary, in which each value has a length of up to three bytes.
const DICTIONARY_BYTES_MAX: usize = VALUE_BYTES_MAX + 3 * BLOCK_ENTRIES_MAX;
/// A smaller dictionary is not compressed, because starting the decompressor would take longer than reading it.
const DEFLATED_BYTES_MIN: usize = 1024;

/// Collects the values of a column, row by row.
#[derive(Debug, Default)]
pub struct ValuesBuilder {
    /// The code of each value, by its hash. The map is never iterated, so its random seed affects no result.
    known: HashMap<u128, u32, RandomState>,
    hashes: Vec<u128>,
    values: Texts,
    codes: Vec<u32>,
    is_unusable: bool,
}

impl ValuesBuilder {
    /// Starts a new block.
    pub fn clear(&mut self) {
        self.known.clear();
        self.hashes.clear();
        self.values.text.clear();
        self.values.ends.clear();
        self.codes.clear();
        self.is_unusable = false;
    }

    /// Adds the next row's value, or `None` if it has none.
    pub fn push(&mut self, value: Option<&str>) {
        let Some(value) = value.filter(|_| !self.is_unusable) else { return self.codes.push(0) };
        if let Some(last @ 1..) = self.codes.last().copied()
            && self.values.get(last as usize - 1) == value
        {
            return self.codes.push(last);
        }

        let (hash, next) = (xxh3_128(value.as_bytes()), self.hashes.len() as u32 + 1);
        let code = *self.known.entry(hash).or_insert(next);
        if code == next {
            if self.values.text.len() + value.len() > VALUE_BYTES_MAX {
                return self.mark_unusable();
            }
            self.hashes.push(hash);
            self.values.push(value);
        }
        self.codes.push(code);
    }

    /// Adds a row with the value of an earlier one.
    ///
    /// # Panics
    /// If there is no such row.
    #[inline]
    pub fn repeat(&mut self, row: usize) {
        self.codes.push(self.codes[row]);
    }

    /// The number of distinct values so far.
    pub fn distinct(&self) -> usize {
        self.hashes.len()
    }

    /// The size of the distinct values so far.
    pub fn value_bytes(&self) -> usize {
        self.values.text.len()
    }

    /// Records that a column cannot represent this block, so that no later query tries again.
    pub fn mark_unusable(&mut self) {
        self.is_unusable = true;
    }
}

/// The decoded values of a column.
#[derive(Clone, Debug)]
pub struct Values {
    dictionary: Dictionary,
    counts: Option<Vec<u32>>,
    packed: PackedCodes,
    /// Many queries need only the dictionary and the counts.
    codes: OnceLock<Vec<u32>>,
}

impl Values {
    /// The code of each row. It is 0 if the row has no value, and at most [`Self::distinct`].
    #[inline]
    pub fn codes(&self) -> &[u32] {
        self.codes.get_or_init(|| self.packed.unpack())
    }

    /// The number of distinct values.
    #[inline]
    pub fn distinct(&self) -> u32 {
        self.dictionary.len() as u32
    }

    /// The number of rows with each code, if the column has few values.
    pub fn rows_by_code(&self) -> Option<&[u32]> {
        self.counts.as_deref()
    }

    /// The value as an address, if the column stores it as one.
    #[inline]
    pub fn ipv4_address(&self, code: u32) -> Option<Ipv4Addr> {
        self.dictionary.address(code as usize - 1)
    }

    /// The text of a value. `buffer` is scratch space.
    ///
    /// # Panics
    /// If the code is 0 or above [`Self::distinct`].
    pub fn text<'a>(&'a self, code: u32, buffer: &'a mut String) -> &'a str {
        self.dictionary.text(code as usize - 1, buffer)
    }

    /// The value as a number, if the column stores numbers.
    ///
    /// # Panics
    /// As [`Self::text`].
    #[inline]
    pub fn number(&self, code: u32) -> Option<f64> {
        match &self.dictionary {
            Dictionary::Text(_) | Dictionary::Address(..) => None,
            Dictionary::Decimal(decimals) => Some(decimals[code as usize - 1].value()),
        }
    }
}

/// Encodes and decodes records. Use one per thread, because it holds libdeflate's tables.
#[derive(Default)]
pub struct Codec {
    compressor: Option<Compressor>,
    inflater: Option<Decompressor>,
    buffer: Vec<u8>,
}

impl fmt::Debug for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec").finish_non_exhaustive()
    }
}

impl Codec {
    /// Encodes the rows that a builder has collected.
    pub fn encode(&mut self, builder: &ValuesBuilder) -> Vec<u8> {
        self.encode_with_summary(builder, true)
    }

    /// Like [`Self::encode`]. A column in which nothing looks up whole values needs no summary.
    pub fn encode_with_summary(&mut self, builder: &ValuesBuilder, has_summary: bool) -> Vec<u8> {
        if builder.is_unusable {
            return vec![UNUSABLE];
        }

        let (kind, dictionary) = builder.values.encode();
        let has_words: bool = has_summary && builder.values.iter().all(is_word);
        let mut record = vec![kind | if has_words { HAS_WORDS } else { 0 }];

        let summary = if has_words && builder.values.text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            summary::build(&Vec::from_iter(builder.values.iter().map(lowercase_hash)))
        } else {
            // The skip indexes find an address.
            summary::build(if has_summary && kind != ADDRESS { &builder.hashes } else { &[] })
        };
        put_varint(&mut record, summary.len() as u64);
        record.extend(summary);
        put_varint(&mut record, builder.hashes.len() as u64);
        let deflated = if kind == TEXT { self.deflate(&dictionary) } else { None };
        put_varint(&mut record, deflated.map_or(dictionary.len(), <[u8]>::len) as u64);
        put_varint(&mut record, deflated.map_or(0, |_| dictionary.len()) as u64);
        record.extend_from_slice(deflated.unwrap_or(&dictionary));

        let mut counts = vec![0_u32; builder.hashes.len() + 1];
        builder.codes.iter().for_each(|code| counts[*code as usize] += 1);
        if builder.hashes.len() <= COUNTED_VALUES_MAX {
            record[0] |= HAS_COUNTS;
            counts.iter().for_each(|rows| put_varint(&mut record, (*rows).into()));
        }

        if codes::encode(&builder.codes, &counts, &mut record) {
            record[0] |= IS_PREDICTED;
        }
        record
    }

    /// Returns `None` if compression saves less than a quarter.
    fn deflate(&mut self, bytes: &[u8]) -> Option<&[u8]> {
        if bytes.len() < DEFLATED_BYTES_MIN {
            return None;
        }
        // The level that libdeflater calls the fastest does not compress.
        let level = CompressionLvl::new(1).expect("libdeflate has this level");
        let compressor = self.compressor.get_or_insert_with(|| Compressor::new(level));
        self.buffer.resize(bytes.len() / 4 * 3, 0);
        let length = compressor.deflate_compress(bytes, &mut self.buffer).ok()?;
        Some(&self.buffer[..length])
    }

    /// Decodes the record of a block with this many rows. Returns `None` if the block has no usable column.
    ///
    /// # Errors
    /// The record is damaged.
    pub fn decode(&mut self, record: &[u8], rows: usize) -> Result<Option<Values>, FormatError> {
        let mut cursor = Cursor::new(PART, record);
        let Some((kind, _)) = header(&mut cursor)? else { return Ok(None) };
        let distinct = cursor.varint_u32()?;
        if rows > BLOCK_ENTRIES_MAX || distinct as usize > rows {
            return Err(cursor.error("invalid number of values"));
        }

        let dictionary =
            Dictionary::read(kind, Cursor::new(PART, self.dictionary(&mut cursor)?), distinct as usize)?;
        let counts: Option<Vec<u32>> = (record[0] & HAS_COUNTS != 0)
            .then(|| (0..=distinct).map(|_| cursor.varint_u32()).collect())
            .transpose()?;
        if counts
            .as_ref()
            .is_some_and(|counts| counts.iter().copied().map(u64::from).sum::<u64>() != rows as u64)
        {
            return Err(cursor.error("the counts do not add up to the rows"));
        }

        let packed = PackedCodes::read(cursor, record[0] & IS_PREDICTED != 0, distinct, rows)?;
        Ok(Some(Values { dictionary, counts, packed, codes: OnceLock::new() }))
    }

    fn dictionary<'a, 'r: 'a>(&'a mut self, cursor: &mut Cursor<'r>) -> Result<&'a [u8], FormatError> {
        let (stored, inflated) = (cursor.count(1)?, cursor.varint_u32()? as usize);
        if inflated > DICTIONARY_BYTES_MAX {
            return Err(cursor.error("invalid dictionary length"));
        }
        let stored = cursor.take(stored)?;
        if inflated == 0 {
            return Ok(stored);
        }
        self.buffer.resize(inflated, 0);
        match self.inflater.get_or_insert_with(Decompressor::new).deflate_decompress(stored, &mut self.buffer)
        {
            Ok(length) if length == inflated => Ok(&self.buffer),
            _ => Err(cursor.error("the dictionary cannot be decompressed")),
        }
    }

    /// Whether a record may contain a value, judged by its summary alone.
    pub fn may_contain(record: &[u8], value: &str) -> bool {
        match header(&mut Cursor::new(PART, record)) {
            Ok(Some((DECIMAL, _))) if Decimal::parse(value).is_none() => false,
            Ok(Some((_, summary))) if record[0] & HAS_WORDS != 0 => {
                is_word(value) && summary::may_contain(summary, lowercase_hash(value))
            }
            Ok(Some((_, summary))) => summary::may_contain(summary, xxh3_128(value.as_bytes())),
            Ok(None) | Err(_) => true,
        }
    }

    /// Whether the summary shows that all values of a record are single words of ASCII letters, digits, `_` and `-`, and that
    /// none is this one in any case.
    pub fn has_only_other_words(record: &[u8], word: &str) -> bool {
        record.first().is_some_and(|flags| flags & HAS_WORDS != 0) && !Self::may_contain(record, word)
    }
}

fn is_word(value: &str) -> bool {
    !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
}

fn lowercase_hash(value: &str) -> u128 {
    xxh3_128(value.to_ascii_lowercase().as_bytes())
}

/// Reads the type and the summary of a usable record.
fn header<'r>(cursor: &mut Cursor<'r>) -> Result<Option<(u8, &'r [u8])>, FormatError> {
    match cursor.u8()? & TYPE_MASK {
        UNUSABLE => Ok(None),
        kind @ (TEXT | DECIMAL | ADDRESS) => {
            let length = cursor.count(1)?;
            Ok(Some((kind, cursor.take(length)?)))
        }
        _ => Err(cursor.error("unknown type")),
    }
}
