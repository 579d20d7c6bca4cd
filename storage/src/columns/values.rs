//! The values of one field in one block: a dictionary of the distinct values, and a code for each row.
//!
//! ```text
//! record     := 0 u8                                                        (the block has no usable column)
//!             | type u8 (1 text, 2 decimal) | summary length | summary | values | dictionary | codes
//! dictionary := stored length | inflated length, 0 if not deflated | each value: length and bytes, or a decimal
//! codes      := lowest code | for each row, code − lowest, in as few bits as the highest needs, low bits first
//! ```
//!
//! Numbers are varints. Code 0 means that the row has no value, and code `n` is the dictionary's `n`th value.

use std::collections::HashMap;
use std::fmt;

use foldhash::fast::RandomState;
use libdeflater::{CompressionLvl, Compressor, Decompressor};
use xxhash_rust::xxh3::xxh3_128;

use super::decimal::Decimal;
use super::summary;
use crate::pack::FormatError;
use crate::pack::cursor::{Cursor, put_string, put_varint};
use crate::pack::limits::BLOCK_ENTRIES_MAX;

const PART: &str = "derived column";
const UNUSABLE: u8 = 0;
const TEXT: u8 = 1;
const DECIMAL: u8 = 2;

/// A block with more bytes of distinct values gets no column. Reading it would be no faster than reading the text.
const VALUE_BYTES_MAX: usize = 1 << 20;
/// The size of the largest dictionary, in which each value has a length of up to three bytes.
const DICTIONARY_BYTES_MAX: usize = VALUE_BYTES_MAX + 3 * BLOCK_ENTRIES_MAX;
/// A smaller dictionary is not compressed, because starting the decompressor would take longer than reading it.
const DEFLATED_BYTES_MIN: usize = 1024;

/// The distinct values of a column as text.
#[derive(Clone, Debug, Default)]
struct Texts {
    text: String,
    ends: Vec<u32>,
}

impl Texts {
    fn push(&mut self, value: &str) {
        self.text.push_str(value);
        self.ends.push(self.text.len() as u32);
    }

    fn get(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[start as usize..self.ends[index] as usize]
    }

    fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.ends.len()).map(|index| self.get(index))
    }
}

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

    /// The size of the distinct values so far.
    #[doc(hidden)]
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
    codes: Vec<u32>,
}

#[derive(Clone, Debug)]
enum Dictionary {
    Text(Texts),
    Decimal(Vec<Decimal>),
}

impl Values {
    /// The code of each row. It is 0 if the row has no value, and at most [`Self::distinct`].
    pub fn codes(&self) -> &[u32] {
        &self.codes
    }

    /// The number of distinct values.
    pub fn distinct(&self) -> u32 {
        match &self.dictionary {
            Dictionary::Text(texts) => texts.ends.len() as u32,
            Dictionary::Decimal(decimals) => decimals.len() as u32,
        }
    }

    /// The text of a value. `buffer` is scratch space.
    ///
    /// # Panics
    /// If the code is 0 or above [`Self::distinct`].
    pub fn text<'a>(&'a self, code: u32, buffer: &'a mut String) -> &'a str {
        match &self.dictionary {
            Dictionary::Text(texts) => texts.get(code as usize - 1),
            Dictionary::Decimal(decimals) => {
                buffer.clear();
                decimals[code as usize - 1].write(buffer);
                buffer
            }
        }
    }

    /// The value as a number, if the column stores numbers.
    ///
    /// # Panics
    /// As [`Self::text`].
    #[inline]
    pub fn number(&self, code: u32) -> Option<f64> {
        match &self.dictionary {
            Dictionary::Text(_) => None,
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
        if builder.is_unusable {
            return vec![UNUSABLE];
        }
        let decimals: Option<Vec<Decimal>> = builder.values.iter().map(Decimal::parse).collect();
        let mut dictionary = Vec::new();
        match &decimals {
            Some(decimals) => decimals.iter().for_each(|decimal| put_varint(&mut dictionary, decimal.0)),
            None => builder.values.iter().for_each(|value| put_string(&mut dictionary, value)),
        }
        let mut record = vec![if decimals.is_some() { DECIMAL } else { TEXT }];
        let summary = summary::build(&builder.hashes);
        put_varint(&mut record, summary.len() as u64);
        record.extend(summary);
        put_varint(&mut record, builder.hashes.len() as u64);
        let deflated = if decimals.is_none() { self.deflate(&dictionary) } else { None };
        put_varint(&mut record, deflated.map_or(dictionary.len(), <[u8]>::len) as u64);
        put_varint(&mut record, deflated.map_or(0, |_| dictionary.len()) as u64);
        record.extend_from_slice(deflated.unwrap_or(&dictionary));
        pack_codes(&builder.codes, builder.hashes.len() as u32, &mut record);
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
        let mut values = Cursor::new(PART, self.dictionary(&mut cursor)?);
        let dictionary = if kind == DECIMAL {
            let mut decimals = Vec::with_capacity(distinct as usize);
            (0..distinct).try_for_each(|_| values.varint().map(|bits| decimals.push(Decimal(bits))))?;
            Dictionary::Decimal(decimals)
        } else {
            let mut texts = Texts::default();
            texts.text.reserve(values.remaining());
            (0..distinct).try_for_each(|_| values.string().map(|value| texts.push(value)))?;
            Dictionary::Text(texts)
        };
        values.finish()?;
        Ok(Some(Values { dictionary, codes: unpack_codes(cursor, distinct, rows)? }))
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
            Ok(Some((_, summary))) => summary::may_contain(summary, xxh3_128(value.as_bytes())),
            Ok(None) | Err(_) => true,
        }
    }
}

/// Reads the type and the summary of a usable record.
fn header<'r>(cursor: &mut Cursor<'r>) -> Result<Option<(u8, &'r [u8])>, FormatError> {
    match cursor.u8()? {
        UNUSABLE => Ok(None),
        kind @ (TEXT | DECIMAL) => {
            let length = cursor.count(1)?;
            Ok(Some((kind, cursor.take(length)?)))
        }
        _ => Err(cursor.error("unknown type")),
    }
}

fn code_bits(lowest: u32, highest: u32) -> u32 {
    u32::BITS - (highest - lowest).leading_zeros()
}

fn pack_codes(codes: &[u32], highest: u32, out: &mut Vec<u8>) {
    let lowest = codes.iter().copied().min().unwrap_or(0);
    put_varint(out, lowest.into());
    let (width, mut pending, mut bits) = (code_bits(lowest, highest), 0_u64, 0);
    for code in codes {
        pending |= u64::from(code - lowest) << bits;
        bits += width;
        if bits >= u32::BITS {
            out.extend((pending as u32).to_le_bytes());
            (pending, bits) = (pending >> u32::BITS, bits - u32::BITS);
        }
    }
    out.extend_from_slice(&pending.to_le_bytes()[..bits.div_ceil(8) as usize]);
}

fn unpack_codes(mut cursor: Cursor<'_>, highest: u32, rows: usize) -> Result<Vec<u32>, FormatError> {
    let lowest = cursor.varint_u32()?;
    if lowest > highest {
        return Err(cursor.error("invalid code"));
    }
    let width = code_bits(lowest, highest) as usize;
    let packed = cursor.take((rows * width).div_ceil(8))?;
    let invalid = cursor.error("invalid code");
    cursor.finish()?;
    if width == 0 {
        return Ok(vec![lowest; rows]);
    }
    // A code has at most 17 bits, so the four bytes from its first one contain it.
    let padded = [packed, &[0; 4]].concat();
    let code = |row: usize| {
        let word = padded[row * width / 8..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word));
        lowest + (word >> (row * width % 8) & ((1 << width) - 1))
    };
    let codes: Vec<u32> = (0..rows).map(code).collect();
    if codes.iter().fold(0, |most, code| most.max(*code)) > highest { Err(invalid) } else { Ok(codes) }
}
