//! Lists the chunks in an index file, in TSDB or BoltDB format.

use anyhow::{Context, Result, ensure};

use super::bbolt;
use super::block::Symbols;
use super::key::ChunkKey;
use super::reader::Reader;

pub(crate) const TSDB_MAGIC: [u8; 4] = [0xBA, 0xAA, 0xD7, 0x00];
pub(crate) const TENANT_LABEL: &str = "__loki_tenant__";

type Visit<'a> = &'a mut dyn FnMut(&str, ChunkKey);

/// Visits the tenant and key of each chunk. `folder` is the tenant whose folder contains the file, if there is one.
pub(crate) fn visit(file: &[u8], folder: Option<&str>, visit: Visit<'_>) -> Result<()> {
    if file.starts_with(&TSDB_MAGIC) {
        return visit_tsdb(file, folder, visit);
    }
    bbolt::visit(file, |key, _| {
        if let Some(fields) = key.strip_suffix(b"\x003\x00") {
            let name = fields.rsplit(|byte| *byte == 0).next().unwrap_or_default();
            let (tenant, key, _) = ChunkKey::parse(str::from_utf8(name)?).context("invalid chunk key")?;
            visit(&tenant, key);
        }
        Ok(())
    })
}

fn visit_tsdb(file: &[u8], folder: Option<&str>, visit: Visit<'_>) -> Result<()> {
    let format = Reader::at(file, 4)?.u8()?;
    ensure!((2..=4).contains(&format), "unsupported TSDB format {format}");
    let mut contents = Reader(Reader::tail(file, 76)?.checked(72)?);
    let symbols = read_symbols(Reader::at(file, contents.u64()? as usize)?)?;
    let (start, end) = (contents.u64()? as usize, contents.u64()? as usize);
    let mut series = Reader(file.get(start..end).context("the series are outside the file")?);
    loop {
        let offset = end - series.0.len();
        let padding = offset.next_multiple_of(16) - offset;
        if padding >= series.0.len() {
            return Ok(());
        }
        series.take(padding)?;
        let length = series.uvar()?;
        visit_series(Reader(series.checked(length)?), format, &symbols, folder, visit)?;
    }
}

fn read_symbols(mut section: Reader<'_>) -> Result<Symbols> {
    let length = section.u32()? as usize;
    let (mut table, mut symbols) = (Reader(section.checked(length)?), Symbols::default());
    for _ in 0..table.u32()? {
        symbols.read(&mut table)?;
    }
    Ok(symbols)
}

fn visit_series(
    mut series: Reader<'_>,
    format: u8,
    symbols: &Symbols,
    folder: Option<&str>,
    visit: Visit<'_>,
) -> Result<()> {
    let (fingerprint, mut tenant) = (series.u64()?, folder);
    for _ in 0..series.uvar()? {
        let (name, value) = (symbols.get(series.uvar()?), symbols.get(series.uvar()?));
        tenant = tenant.or((name == TENANT_LABEL).then_some(value));
    }
    let (tenant, chunks) = (tenant.context("a series has no tenant")?, series.uvar()?);
    if format >= 3 && chunks > 0 {
        let page_markers = series.u32()?;
        series.take(page_markers as usize)?;
    }
    let mut through = 0_i64;
    for _ in 0..chunks {
        let from = through.wrapping_add(series.svar()?);
        through = from.wrapping_add(series.uvar()? as i64);
        let (_kib, _entries, checksum) = (series.uvar()?, series.uvar()?, series.u32()?);
        if format >= 4 {
            let _ingestion_day = series.uvar()?;
        }
        visit(tenant, ChunkKey { fingerprint, from, through, checksum });
    }
    Ok(())
}
