//! Builds a sidecar for a pack by reading the pack from the chunk store.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::workers::worker::Worker;
use grapevine_ingest::ingester::packs::group_bloom::LOW_VOLUME_CHUNKS_MIN;
use grapevine_storage::index::{DayIndex, PackId, PackRecord};
use grapevine_storage::pack::{ChunkEntry, PackSummary};
use grapevine_storage::skip_index::escapes::EscapesWriter;
use grapevine_storage::skip_index::metadata_names::MetadataNamesWriter;
use grapevine_storage::skip_index::metadata_values::MetadataValuesWriter;
use grapevine_storage::skip_index::ngram::{self, InvertedWriter, Row};
use grapevine_storage::skip_index::{BloomFilter, NewSidecar, SidecarDirectory, SidecarKind, bit_sliced};

use crate::packs::storage::Storage;

/// The bytes of blocks or columns that are fetched and indexed in one turn, which takes about 50 ms.
const TURN_BYTES: u64 = 4 << 20;

/// A sidecar that is worth building for a pack.
#[derive(Clone, Debug)]
pub(crate) struct PlannedSidecar {
    pub(crate) kind: SidecarKind,
    pub(crate) pack: PackId,
    pub(crate) record: PackRecord,
    pub(crate) day: Arc<DayIndex>,
}

/// A sidecar could not be written to the local disk. The pack is not at fault.
#[derive(Debug, thiserror::Error)]
#[error("failed to write `{}`", path.display())]
pub(crate) struct SidecarWriteError {
    path: PathBuf,
    source: io::Error,
}

impl PlannedSidecar {
    /// Reads the pack's footer and directory.
    ///
    /// # Errors
    /// The pack cannot be read.
    pub(crate) async fn summary(&self, storage: &Storage) -> anyhow::Result<Arc<PackSummary>> {
        Ok(Arc::new(
            storage.footer_reader().summary(&self.record.object_key, Some(self.record.bytes)).await??,
        ))
    }

    /// Builds the sidecar, at the worker's rate.
    ///
    /// # Errors
    /// The pack cannot be read, or the sidecar is [`SidecarWriteError`].
    pub(crate) async fn build_sidecar(
        self,
        storage: &Storage,
        worker: &Worker,
        summary: Arc<PackSummary>,
    ) -> anyhow::Result<()> {
        match self.kind {
            SidecarKind::Sliced => self.slice(storage, worker, &summary).await,
            SidecarKind::Inverted => self.invert(storage, worker, summary).await,
            SidecarKind::Names => self.list_names(storage, worker, &summary).await,
            SidecarKind::Escapes => self.find_escapes(storage, worker, summary).await,
            SidecarKind::Values => self.hash_values(storage, worker, &summary).await,
        }
    }

    /// Builds bit-sliced filters. Chunks that are too small for a Bloom filter get one here, unless they have group
    /// filters.
    async fn slice(self, storage: &Storage, worker: &Worker, summary: &PackSummary) -> anyhow::Result<()> {
        let (directory, footer) = (&summary.directory, summary.footer);
        let takes_low_volume =
            directory.chunks().filter(|chunk| chunk.filter.is_none()).count() < LOW_VOLUME_CHUNKS_MIN;
        let place = |chunk: &ChunkEntry| match chunk.filter {
            Some(filter) => footer.filters().file_range_of(filter),
            None => takes_low_volume.then(|| chunk.file_range()),
        };
        let first = u32::from(injected::is("misnumbers-chunks"));
        let placed = (first..)
            .zip(directory.chunks())
            .filter_map(|(n, chunk)| Some((place(chunk)?, (n, chunk.clone()))));
        let (ranges, chunks): (Vec<_>, Vec<_>) = placed.unzip();
        let fetched = storage.store.get_ranges(&self.record.object_key, &ranges).await?;
        let filter = move |((number, chunk), bytes): ((u32, ChunkEntry), _)| match chunk.filter {
            Some(filter) => Ok((number, BloomFilter::parse(&footer.filters().piece(&bytes, filter)?)?)),
            None => Ok((number, BloomFilter::of_blocks(&chunk, &bytes)?)),
        };
        let write = move || {
            let filters = chunks.into_iter().zip(fetched).map(filter);
            let filters = filters.collect::<anyhow::Result<BTreeMap<_, _>>>()?;
            let mut file = self.create()?;
            let written = bit_sliced::write(&filters, &mut file).and_then(|()| file.keep());
            anyhow::Ok(written.map_err(self.unwritten())?)
        };
        storage.env.exec.run(Lane::Disk, write).await?;
        worker.spend(ranges.iter().map(|range| range.end - range.start).sum()).await;
        Ok(())
    }

    /// Builds an inverted index, and the escape index from the same pass over the text.
    async fn invert(
        self,
        storage: &Storage,
        worker: &Worker,
        summary: Arc<PackSummary>,
    ) -> anyhow::Result<()> {
        let (exec, this) = (&storage.env.exec, self.clone());
        let writer = exec.run(Lane::Disk, move || this.create().map(InvertedWriter::new)).await?;
        // A damaged block is reported by the query that reads it.
        let writer = self
            .fold_rows(storage, worker, summary, writer, |writer, row, members| {
                writer.row(row.chunks, members).map(drop)
            })
            .await?;
        let finish = move || {
            let escapes = writer.escapes().to_bytes();
            writer.finish().and_then(NewSidecar::keep).map_err(self.unwritten())?;
            PlannedSidecar { kind: SidecarKind::Escapes, ..self }.save(&escapes)
        };
        Ok(exec.run(Lane::Disk, finish).await?)
    }

    /// Builds an escape index, unless it has just been built together with the inverted index.
    async fn find_escapes(
        self,
        storage: &Storage,
        worker: &Worker,
        summary: Arc<PackSummary>,
    ) -> anyhow::Result<()> {
        let (exec, path) = (&storage.env.exec, self.directory().path(self.pack));
        if exec.run(Lane::Disk, move || path.exists()).await {
            return Ok(());
        }
        let add = |writer: &mut EscapesWriter, row: Row, members: &[u8]| {
            // A damaged block is reported by the query that reads it.
            drop(writer.row(row.chunks, members));
            Ok(())
        };
        let writer = self.fold_rows(storage, worker, summary, EscapesWriter::default(), add).await?;
        Ok(exec.run(Lane::Disk, move || self.save(&writer.to_bytes())).await?)
    }

    async fn list_names(
        self,
        storage: &Storage,
        worker: &Worker,
        summary: &PackSummary,
    ) -> anyhow::Result<()> {
        let add = |writer: &mut MetadataNamesWriter, number: u32, chunk: &ChunkEntry, columns: &[u8]| {
            writer.chunk(number, chunk, columns);
            Ok(())
        };
        let writer = self.fold_columns(storage, worker, summary, MetadataNamesWriter::default(), add).await?;
        Ok(storage.env.exec.run(Lane::Disk, move || self.save(&writer.finish())).await?)
    }

    async fn hash_values(
        self,
        storage: &Storage,
        worker: &Worker,
        summary: &PackSummary,
    ) -> anyhow::Result<()> {
        let (exec, this) = (&storage.env.exec, self.clone());
        let writer = exec.run(Lane::Disk, move || this.create().map(MetadataValuesWriter::new)).await?;
        let writer = self.fold_columns(storage, worker, summary, writer, MetadataValuesWriter::chunk).await?;
        Ok(exec.run(Lane::Disk, move || writer.finish()?.keep()).await.map_err(self.unwritten())?)
    }

    /// Passes the blocks of each row to a writer. It reads only the chunks that this node serves, so that each chunk is
    /// read once for each replica.
    async fn fold_rows<W: Send + 'static>(
        &self,
        storage: &Storage,
        worker: &Worker,
        summary: Arc<PackSummary>,
        mut writer: W,
        add: fn(&mut W, Row, &[u8]) -> io::Result<()>,
    ) -> anyhow::Result<W> {
        let (exec, this) = (&storage.env.exec, self.clone());
        let own_rows = move || {
            let own = this.day.read(|snapshot| snapshot.places(this.pack))?;
            let own: BTreeSet<u32> = own.into_iter().map(|(_, number)| number).collect();
            let mut rows = ngram::rows(&summary.directory);
            rows.retain(|row| own.range(row.chunks.clone()).next().is_some());
            anyhow::Ok(rows)
        };
        let mut rows = exec.run(Lane::Disk, own_rows).await?;
        while let Some(first) = rows.first() {
            let end = first.members.start + TURN_BYTES;
            let turn: Vec<Row> = rows.drain(..rows.partition_point(|row| row.members.start < end)).collect();
            let ranges: Vec<_> = turn.iter().map(|row| row.members.clone()).collect();
            let fetched = storage.store.get_ranges(&self.record.object_key, &ranges).await?;
            let bytes = fetched.iter().map(|members| members.len() as u64).sum();
            let add_all = move || {
                let mut rows = turn.into_iter().zip(fetched);
                rows.try_for_each(|(row, members)| add(&mut writer, row, &members)).map(|()| writer)
            };
            writer = exec.run(Lane::Disk, add_all).await.map_err(self.unwritten())?;
            worker.spend(bytes).await;
        }
        Ok(writer)
    }

    /// Passes the number, the directory entry and the columns of each chunk to a writer. Damaged columns are passed as
    /// empty.
    async fn fold_columns<W: Send + 'static>(
        &self,
        storage: &Storage,
        worker: &Worker,
        summary: &PackSummary,
        mut writer: W,
        add: fn(&mut W, u32, &ChunkEntry, &[u8]) -> io::Result<()>,
    ) -> anyhow::Result<W> {
        let (exec, area) = (&storage.env.exec, summary.footer.columns());
        let mut chunks = (0..).zip(summary.directory.chunks()).peekable();
        while let Some(end) = chunks.peek().map(|(_, chunk)| chunk.columns.offset.saturating_add(TURN_BYTES))
        {
            let turn = std::iter::from_fn(|| chunks.next_if(|(_, chunk)| chunk.columns.offset <= end));
            let turn: Vec<(u32, ChunkEntry)> = turn.map(|(number, chunk)| (number, chunk.clone())).collect();
            let ranges: Option<Vec<_>> =
                turn.iter().map(|(_, chunk)| area.file_range_of(chunk.columns)).collect();
            let ranges = ranges.context("column ranges are out of bounds")?;
            let fetched = storage.store.get_ranges(&self.record.object_key, &ranges).await?;
            let add_all = move || -> io::Result<W> {
                for ((number, chunk), bytes) in turn.into_iter().zip(fetched) {
                    add(&mut writer, number, &chunk, &area.piece(&bytes, chunk.columns).unwrap_or_default())?;
                }
                Ok(writer)
            };
            writer = exec.run(Lane::Disk, add_all).await.map_err(self.unwritten())?;
            worker.spend(ranges.iter().map(|range| range.end - range.start).sum()).await;
        }
        Ok(writer)
    }

    /// The directory of this sidecar.
    pub(super) fn directory(&self) -> SidecarDirectory {
        self.day.sidecars().of_kind(self.kind)
    }

    fn create(&self) -> Result<NewSidecar, SidecarWriteError> {
        self.directory().create(self.pack).map_err(self.unwritten())
    }

    /// Writes the whole sidecar.
    fn save(&self, bytes: &[u8]) -> Result<(), SidecarWriteError> {
        let mut file = self.create()?;
        file.write_all(bytes).and_then(|()| file.keep()).map_err(self.unwritten())
    }

    fn unwritten(&self) -> impl Fn(io::Error) -> SidecarWriteError + use<> {
        let path = self.directory().path(self.pack);
        move |source| SidecarWriteError { path: path.clone(), source }
    }
}
