//! Reads the footer and directory of a stored pack, which describe its contents, without reading the whole
//! pack.

use std::io;

use anyhow::Context;
use bytes::Bytes;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::pack::area::Footer;
use grapevine_storage::pack::{PackError, PackReader, PackSummary, ReadAt};

/// The size of the first read from the end of a pack. Most directories fit in it.
const FOOTER_READ_BYTES: u64 = 64 << 10;

/// How much of a pack's end is searched for its directory. This covers about 50,000 streams.
const RECOVERY_READ_BYTES: u64 = 16 << 20;

/// How many bytes were read to get a pack's summary, or to find that it is invalid. The first read covers most
/// directories, and all of a small pack.
pub(crate) fn tail_bytes(summary: &Result<PackSummary, PackError>) -> u64 {
    summary.as_ref().map_or(FOOTER_READ_BYTES, summary_bytes)
}

/// The same for a valid pack.
pub(crate) fn summary_bytes(summary: &PackSummary) -> u64 {
    u64::from(summary.footer.directory_bytes).max(FOOTER_READ_BYTES).min(summary.length)
}

/// Reads pack summaries from the spool or the chunk store.
#[derive(Clone, Debug)]
pub(crate) struct FooterReader {
    /// The thread pools.
    pub exec: Exec,
    /// Packs on the local disk.
    pub spool: Spool,
    /// The chunk store.
    pub store: ChunkStore,
}

impl FooterReader {
    /// Reads the summary of a pack. `bytes` is its size in the chunk store, or `None` if it is in the spool. The outer
    /// error means that the object could not be read; the inner error means that it is not a valid pack.
    pub(crate) async fn summary(
        &self,
        key: &str,
        bytes: Option<u64>,
    ) -> anyhow::Result<Result<PackSummary, PackError>> {
        let name = PackName::parse(key).context("invalid pack name")?;
        let path = match bytes {
            None => Some(self.spool.path(key)),
            Some(_) => self.store.local_file(key),
        };
        if let Some(path) = path {
            let content_hash = name.content_hash;
            let work = move || Ok(summary(std::fs::File::open(path)?, content_hash));
            return self.exec.run(Lane::Disk, work).await;
        }
        let total = bytes.unwrap_or_default();
        let mut tail = self.tail(key, total, FOOTER_READ_BYTES).await?;
        let needed = match PackReader::open(&tail) {
            Ok(reader) => total - reader.footer().directory().start.min(total),
            Err(error) => return Ok(Err(error)),
        };
        if needed > tail.bytes.len() as u64 {
            tail = self.tail(key, total, needed).await?;
        }
        Ok(summary(tail, name.content_hash))
    }

    /// Like [`Self::summary`], for a stored pack with a damaged footer. Returns `None` if its directory is damaged too.
    pub(crate) async fn recover(&self, key: &str, bytes: u64) -> anyhow::Result<Option<PackSummary>> {
        let Some(name) = PackName::parse(key).filter(|_| bytes > 0) else { return Ok(None) };
        let (end, content_hash) = (self.tail(key, bytes, RECOVERY_READ_BYTES).await?, name.content_hash);
        let found = self.exec.run(Lane::Disk, move || Footer::recover(&end.bytes, end.start)).await;
        Ok(found.map(|(footer, directory)| PackSummary {
            directory,
            footer,
            length: footer.pack_bytes(),
            content_hash,
        }))
    }

    async fn tail(&self, key: &str, total: u64, bytes: u64) -> anyhow::Result<ObjectEnd> {
        let start = total.saturating_sub(bytes);
        Ok(ObjectEnd { start, bytes: self.store.get_range(key, start..total).await? })
    }
}

/// The last bytes of an object.
struct ObjectEnd {
    start: u64,
    bytes: Bytes,
}

impl ReadAt for ObjectEnd {
    fn length(&self) -> io::Result<u64> {
        Ok(self.start + self.bytes.len() as u64)
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let from = offset.checked_sub(self.start).ok_or(io::ErrorKind::UnexpectedEof)?;
        self.bytes.read_at(from, length)
    }
}

pub(crate) fn summary(source: impl ReadAt, content_hash: u128) -> Result<PackSummary, PackError> {
    let reader = PackReader::open(source)?;
    let directory = reader.directory()?;
    let footer = *reader.footer();
    Ok(PackSummary { directory, footer, length: footer.pack_bytes(), content_hash })
}

#[cfg(test)]
mod tests {
    use grapevine_storage::pack::writer::PackWriter;

    #[test]
    fn the_footer_of_a_small_pack_costs_no_more_than_the_pack() {
        let (summary, pack) = PackWriter::new(Vec::new()).finish().unwrap();

        assert_eq!(super::tail_bytes(&Ok(summary)), pack.len() as u64);
    }
}
