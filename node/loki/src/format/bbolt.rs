//! Reads the keys and values of a little-endian bbolt database. Loki uses bbolt for its older index, for delete requests,
//! and for the lists of chunks that the compactor will delete.

use anyhow::{Context, Result, bail, ensure};

use super::reader::Reader;

pub(crate) const MAGIC: usize = 0xED0C_DAED;
/// The size of a page header, and also of each element behind it.
const HEADER_BYTES: usize = 16;
const BRANCH: usize = 1;
const LEAF: usize = 2;

struct Meta {
    page_bytes: usize,
    root: usize,
    transaction: usize,
}

/// Visits the keys and values of all buckets, in no particular order.
pub(crate) fn visit(file: &[u8], mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<()> {
    // The second meta page is found by trying each page size, because the first one may be damaged.
    let second = (9..=16).find_map(|shift| meta(file, 1 << shift).ok());
    let metas = meta(file, 0).into_iter().chain(second);
    let meta = metas.max_by_key(|meta| meta.transaction).context("it has no valid bbolt header")?;
    let page = |number: usize| Reader::at(file, number.saturating_mul(meta.page_bytes));
    let mut pending = vec![page(meta.root)?];
    let mut elements_left = file.len() / HEADER_BYTES;
    while let Some(mut elements) = pending.pop() {
        let mut header = Reader(&elements.take(HEADER_BYTES)?[8..]);
        let (kind, count) = (header.little_endian(2)?, header.little_endian(2)?);
        if kind != BRANCH && kind != LEAF {
            bail!("a page has the unexpected type {kind}");
        }
        elements_left = elements_left.checked_sub(count).context("its pages form a cycle")?;
        for _ in 0..count {
            let start = elements.0;
            if kind == BRANCH {
                elements.take(8)?;
                pending.push(page(elements.little_endian(8)?)?);
                continue;
            }
            let mut field = || elements.little_endian(4);
            let (is_bucket, mut content) = (field()? & 1 == 1, Reader::at(start, field()?)?);
            let (key, value) = (content.take(field()?)?, content.take(field()?)?);
            if is_bucket {
                let root = Reader(value).little_endian(8)?;
                pending.push(if root == 0 { Reader::at(value, 16)? } else { page(root)? });
            } else {
                visit(key, value)?;
            }
        }
    }
    Ok(())
}

fn meta(file: &[u8], offset: usize) -> Result<Meta> {
    let meta = Reader::at(file, offset + HEADER_BYTES)?.take(64)?;
    let field = |offset: usize, bytes: usize| Reader(&meta[offset..]).little_endian(bytes);
    ensure!(field(0, 4)? == MAGIC && field(4, 4)? == 2 && field(56, 8)? as u64 == fnv1a(&meta[..56]));
    Ok(Meta { page_bytes: field(8, 4)?, root: field(16, 8)?, transaction: field(48, 8)? })
}

pub(crate) fn fnv1a(data: &[u8]) -> u64 {
    data.iter()
        .fold(0xCBF2_9CE4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3))
}
