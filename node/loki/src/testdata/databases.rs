//! Encodes index files and bbolt databases.

use super::chunk::{Chunk, put_checked};
use crate::format::bbolt::{MAGIC, fnv1a};
use crate::format::index::{TENANT_LABEL, TSDB_MAGIC};
use crate::format::key::MILLISECOND;
use crate::format::reader::{put_string, put_svar, put_uvar};

const PAGE_BYTES: usize = 512;

/// An index file that lists the chunks. Formats 2 to 4 are those of TSDB, and 1 stands for BoltDB.
pub fn index_file(chunks: &[Chunk], format: u8) -> Vec<u8> {
    if format == 1 {
        let keys = chunks.iter().flat_map(|chunk| {
            [format!("hash\0time\0\0{}\x003\0", chunk.name()), "hash\0series\0\0\x007\0".to_owned()]
        });
        return bbolt(&Vec::from_iter(keys.map(|key| (key, String::new()))));
    }
    let series =
        Vec::from_iter(chunks.chunk_by(|a, b| (&a.tenant, a.fingerprint) == (&b.tenant, b.fingerprint)));
    let mut symbols = (series.len() as u32 + 1).to_be_bytes().to_vec();
    put_string(&mut symbols, TENANT_LABEL.as_bytes());
    series.iter().for_each(|chunks| put_string(&mut symbols, chunks[0].tenant.as_bytes()));
    let mut file = [&TSDB_MAGIC[..], &[format], &(symbols.len() as u32).to_be_bytes()].concat();
    put_checked(&mut file, &symbols);
    let start = file.len();
    for (chunks, tenant_symbol) in series.into_iter().zip(1..) {
        let data = tsdb_series(chunks, tenant_symbol, format);
        file.resize(file.len().next_multiple_of(16), 0);
        put_uvar(&mut file, data.len());
        put_checked(&mut file, &data);
    }
    let contents = [5, start, file.len(), 0, 0, 0, 0, 0, 0].map(usize::to_be_bytes).concat();
    put_checked(&mut file, &contents);
    file
}

fn tsdb_series(chunks: &[Chunk], tenant_symbol: usize, format: u8) -> Vec<u8> {
    let (mut data, mut previous) = (chunks[0].fingerprint.to_be_bytes().to_vec(), 0);
    [1, 0, tenant_symbol, chunks.len()].into_iter().for_each(|number| put_uvar(&mut data, number));
    if format >= 3 {
        data.extend([0, 0, 0, 2, 0xFF, 0xFF]);
    }
    for chunk in chunks {
        let key = chunk.key_of(&chunk.object());
        put_svar(&mut data, key.from - previous);
        [(key.through - key.from) as usize, 1, chunk.entries.len()]
            .into_iter()
            .for_each(|number| put_uvar(&mut data, number));
        data.extend(key.checksum.to_be_bytes());
        data.extend((format >= 4).then_some(7));
        previous = key.through;
    }
    data
}

/// A database of delete requests, each with its tenant, query, first and last time in nanoseconds, and status.
pub fn delete_requests(requests: &[(&str, &str, i64, i64, &str)]) -> Vec<u8> {
    let pairs = requests.iter().enumerate().flat_map(|(id, &(tenant, query, first, last, status))| {
        let details = format!("2:{tenant}:{id}\x001:{:x}:{:x}", first / MILLISECOND, last / MILLISECOND);
        [(format!("1\0{tenant}:{id}"), status.to_owned()), (details, query.to_owned())]
    });
    bbolt(&Vec::from_iter(pairs))
}

/// A bbolt database with one bucket, which is inline if it has few keys. Its older meta page is outdated.
pub fn bbolt(pairs: &[(String, String)]) -> Vec<u8> {
    let pairs = Vec::from_iter(pairs.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes())));
    let mut file = vec![0; 2 * PAGE_BYTES];
    let mut append = |page: Vec<u8>| {
        let number = file.len() / PAGE_BYTES;
        file.extend(page);
        file.resize(file.len().next_multiple_of(PAGE_BYTES), 0);
        number
    };
    let bucket = if pairs.len() <= 2 {
        [vec![0; 16], leaf(&pairs, 0)].concat()
    } else {
        let mut branch = page_header(1, pairs.len().div_ceil(8));
        pairs
            .chunks(8)
            .for_each(|pairs| branch.extend([0, append(leaf(pairs, 0))].map(usize::to_le_bytes).concat()));
        [append(branch), 0].map(usize::to_le_bytes).concat()
    };
    let roots = [append(leaf(&[], 0)), append(leaf(&[(b"index", &bucket)], 1))];
    for (transaction, root) in roots.into_iter().enumerate() {
        let mut meta = [2 << 32 | MAGIC, PAGE_BYTES, root, 0, 0, file.len() / PAGE_BYTES, transaction]
            .map(usize::to_le_bytes)
            .concat();
        meta.extend(fnv1a(&meta).to_le_bytes());
        file[transaction * PAGE_BYTES..][..80].copy_from_slice(&[page_header(4, 0), meta].concat());
    }
    file
}

fn page_header(kind: usize, elements: usize) -> Vec<u8> {
    [0, elements << 16 | kind].map(usize::to_le_bytes).concat()
}

fn leaf(pairs: &[(&[u8], &[u8])], flags: usize) -> Vec<u8> {
    let (mut page, mut content) = (page_header(2, pairs.len()), Vec::new());
    for (number, (key, value)) in pairs.iter().enumerate() {
        let position = (pairs.len() - number) * 16 + content.len();
        page.extend(
            [flags, position, key.len(), value.len()].map(|field| (field as u32).to_le_bytes()).concat(),
        );
        content.extend([*key, *value].concat());
    }
    [page, content].concat()
}
