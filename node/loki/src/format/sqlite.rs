//! Reads the rows of a table in an SQLite database. The import needs one scan of one small table, which does not justify
//! linking the SQLite library.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};

use super::reader::Reader;

pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";
const INTERIOR: u8 = 5;
const LEAF: u8 = 13;

#[derive(Debug)]
pub(super) enum Value {
    Integer(i64),
    Text(String),
    Other,
}

struct Database<'a> {
    pages: BTreeMap<u32, &'a [u8]>,
    /// The size of a page without its reserved bytes.
    usable: usize,
    visited: BTreeSet<u32>,
}

/// Returns the rows of `table`. `wal` is the database's `-wal` file, and may be empty.
pub(super) fn rows(file: &[u8], wal: &[u8], table: &str) -> Result<Vec<Vec<Value>>> {
    let page_bytes = match Reader::at(file, 16)?.u16()? {
        1 => 1 << 16,
        bytes @ 512.. => usize::from(bytes),
        bytes => bail!("invalid page size {bytes}"),
    };
    let mut pages: BTreeMap<u32, &[u8]> = (1..).zip(file.chunks_exact(page_bytes)).collect();
    apply_wal(&mut pages, wal, page_bytes)?;
    let usable = page_bytes - usize::from(Reader::at(file, 20)?.u8()?);
    let mut database = Database { pages, usable, visited: BTreeSet::new() };
    let root = database.scan(1)?.iter().find_map(|row| match &row[..] {
        [_, Value::Text(name), _, Value::Integer(root), ..] if name == table => Some(*root as u32),
        _ => None,
    });
    database.scan(root.with_context(|| format!("it has no table `{table}`"))?)
}

/// Replaces the pages that committed transactions have changed.
fn apply_wal<'a>(pages: &mut BTreeMap<u32, &'a [u8]>, wal: &'a [u8], page_bytes: usize) -> Result<()> {
    let Some((header, frames)) = wal.split_at_checked(32) else { return Ok(()) };
    let mut uncommitted = Vec::new();
    // Frames with another salt are left over from before the last checkpoint.
    for frame in frames.chunks_exact(24 + page_bytes).take_while(|frame| frame[8..16] == header[16..24]) {
        let mut fields = Reader(frame);
        uncommitted.push((fields.u32()?, &frame[24..]));
        if fields.u32()? != 0 {
            pages.extend(uncommitted.drain(..));
        }
    }
    Ok(())
}

impl<'a> Database<'a> {
    fn page(&mut self, number: u32) -> Result<&'a [u8]> {
        ensure!(self.visited.insert(number), "its pages form a cycle");
        self.pages.get(&number).copied().with_context(|| format!("page {number} is missing"))
    }

    fn scan(&mut self, root: u32) -> Result<Vec<Vec<Value>>> {
        let (mut rows, mut pending) = (Vec::new(), vec![root]);
        while let Some(number) = pending.pop() {
            let page = self.page(number)?;
            let mut header = Reader::at(page, if number == 1 { 100 } else { 0 })?;
            let [kind, _, _, high, low, ..] = header.array::<8>()?;
            match kind {
                INTERIOR => pending.push(header.u32()?),
                LEAF => {}
                _ => bail!("page {number} has the unexpected type {kind}"),
            }
            for _ in 0..u16::from_be_bytes([high, low]) {
                let mut cell = Reader::at(page, header.u16()?.into())?;
                match kind {
                    INTERIOR => pending.push(cell.u32()?),
                    _ => rows.push(row(&self.payload(cell)?)?),
                }
            }
        }
        Ok(rows)
    }

    /// The content of a leaf cell, including its overflow pages.
    fn payload(&mut self, mut cell: Reader<'a>) -> Result<Vec<u8>> {
        let (length, _row_id) = (varint(&mut cell)?, varint(&mut cell)?);
        let (local_min, local_max) = ((self.usable - 12) * 32 / 255 - 23, self.usable - 35);
        if length <= local_max {
            return Ok(cell.take(length)?.to_vec());
        }
        let local = local_min + (length - local_min) % (self.usable - 4);
        let mut payload = cell.take(if local <= local_max { local } else { local_min })?.to_vec();
        let mut next = cell.u32()?;
        while payload.len() < length {
            let mut page = Reader(self.page(next)?);
            next = page.u32()?;
            payload.extend(page.take((length - payload.len()).min(self.usable - 4))?);
        }
        Ok(payload)
    }
}

fn row(payload: &[u8]) -> Result<Vec<Value>> {
    let mut content = Reader(payload);
    let mut types = Reader(content.take(varint(&mut Reader(payload))?)?);
    varint(&mut types)?;
    let mut values = Vec::new();
    while !types.is_empty() {
        values.push(match varint(&mut types)? {
            0 => Value::Other,
            kind @ 1..=6 => {
                let bytes = content.take([1, 2, 3, 4, 6, 8][kind - 1])?;
                let sign = -i64::from(bytes[0] >> 7);
                Value::Integer(bytes.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte)))
            }
            7 => content.take(8).map(|_| Value::Other)?,
            kind @ (8 | 9) => Value::Integer(kind as i64 - 8),
            kind @ 12.. => Value::Text(String::from_utf8_lossy(content.take((kind - 12) / 2)?).into_owned()),
            kind => bail!("unknown column type {kind}"),
        });
    }
    Ok(values)
}

fn varint(reader: &mut Reader<'_>) -> Result<usize> {
    let mut number = 0;
    for _ in 0..8 {
        let byte = reader.u8()?;
        number = number << 7 | usize::from(byte & 0x7F);
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Ok(number << 8 | usize::from(reader.u8()?))
}
