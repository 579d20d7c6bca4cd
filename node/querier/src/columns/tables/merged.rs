//! A merged block as a query reads it. Its selected members are evaluated together if their streams are of the same class.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::config::standard;
use bytes::Bytes;
use grapevine_storage::columns::{Codec, ColumnKey, StripedChunk, Values, decode_timestamps};
use grapevine_storage::stream::StreamId;

use super::format::{HEADER, Header, MEMBERS, MEMBERS_MAX};
use super::part::Part;
use crate::columns::bundles::Bundle;
use crate::columns::lazy::{BlockSource, RecordBlock};
use crate::columns::records::{BlockRecords, Needs, TIMESTAMPS};
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::scan::scan_task::ScanTask;
use crate::scan::stream_parts::PackedChunk;

/// Above the size of any header. It limits what a damaged one can allocate.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// A selected chunk in a merged block. It repeats what is usually needed of its task, which is seldom in the CPU caches.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) stream: StreamId,
    /// Its first timestamp.
    pub(crate) first: i64,
    index: u8,
    chunk: u32,
    entries: u32,
    /// The position of its task in the batch.
    task: usize,
    /// See [`ScanTask::candidates`].
    candidates: Option<Arc<[i64]>>,
}

impl Member {
    pub(super) fn new(index: u8, (task, position): (&ScanTask, usize), chunk: &PackedChunk) -> Self {
        Member {
            stream: task.stream.id,
            first: task.first,
            index,
            chunk: chunk.chunk.number,
            entries: task.entries() as u32,
            task: position,
            candidates: None,
        }
    }

    pub(super) fn task<'t>(&self, tasks: &'t [ScanTask]) -> &'t ScanTask {
        &tasks[self.task]
    }
}

/// The selected members of a block that are not finished.
pub(crate) struct Members<'t> {
    by_index: Vec<Option<Member>>,
    tasks: &'t [ScanTask],
}

impl<'t> Members<'t> {
    fn get(&self, index: u8) -> &Member {
        self.by_index[usize::from(index)].as_ref().expect("a part has only unfinished members")
    }

    pub(in crate::columns) fn task(&self, index: u8) -> &'t ScanTask {
        self.get(index).task(self.tasks)
    }

    pub(in crate::columns) fn set_candidates(&mut self, index: u8, timestamps: Arc<[i64]>) {
        if let Some(member) = &mut self.by_index[usize::from(index)] {
            member.candidates = Some(timestamps);
        }
    }

    /// Notes that the lines of some members are in the result, or cannot be.
    pub(crate) fn finish(&mut self, indexes: &[u8], stats: &mut Stats) {
        for member in indexes.iter().filter_map(|index| self.by_index[usize::from(*index)].take()) {
            stats.chunks += 1;
            stats.blocks += 1;
            stats.lines += u64::from(member.entries);
        }
    }

    pub(super) fn into_tasks(self) -> impl Iterator<Item = ScanTask> {
        self.by_index.into_iter().flatten().map(|member| {
            let task: ScanTask = member.task(self.tasks).clone();
            ScanTask { candidates: member.candidates, ..task }
        })
    }
}

/// A plan, started on one stream of each class. It is `None` for a class whose lines are needed.
#[derive(Default)]
pub(in crate::columns) struct Started<'p>(BTreeMap<u128, Option<Box<Needs<'p>>>>);

/// The text of a merged block exists only in its members.
struct WithoutText<'a>(RefCell<&'a mut Codec>);

impl BlockSource for WithoutText<'_> {
    fn decode(&self, record: &Bytes, rows: usize) -> Option<Values> {
        self.0.borrow_mut().decode(record, rows).ok()?
    }
}

pub(crate) struct MergedBlock {
    bundle: Bundle,
    header: Header,
    member_of_rows: OnceCell<Option<Bytes>>,
}

impl MergedBlock {
    pub(super) fn open(stored: StripedChunk) -> Option<Self> {
        let config = standard().with_limit::<HEADER_BYTES_MAX>();
        let (header, _) = bincode::decode_from_slice(&stored.get(0, *HEADER)?, config).ok()?;

        Some(MergedBlock {
            bundle: Bundle::Stored { chunk: stored, block: 0 },
            header,
            member_of_rows: OnceCell::new(),
        })
    }

    /// Whether these are its members.
    pub(super) fn has(&self, members: &[Member]) -> bool {
        members.iter().all(|member| self.header.chunks.get(usize::from(member.index)) == Some(&member.chunk))
    }

    pub(super) fn members<'t>(&self, selected: Vec<Member>, tasks: &'t [ScanTask]) -> Members<'t> {
        let mut by_index: Vec<Option<Member>> = vec![None; self.header.chunks.len()];

        for member in selected {
            let index = usize::from(member.index);
            by_index[index] = Some(member);
        }
        Members { by_index, tasks }
    }

    pub(in crate::columns) fn rows(&self) -> usize {
        self.header.rows
    }

    pub(in crate::columns) fn time_range(&self) -> (i64, i64) {
        self.header.time_range
    }

    pub(in crate::columns) fn record(&self, key: ColumnKey) -> Option<Bytes> {
        self.bundle.get(key)
    }

    pub(crate) fn timestamps(&self) -> Option<Vec<i64>> {
        decode_timestamps(&self.record(*TIMESTAMPS)?, self.rows()).ok()
    }

    /// The member of each row.
    pub(in crate::columns) fn member_of_rows(&self) -> Option<&[u8]> {
        let read = || self.record(*MEMBERS).filter(|members| members.len() == self.rows());

        self.member_of_rows.get_or_init(read).as_deref()
    }

    /// Divides rows by their members, in ascending order of those. The rows of one member keep their order.
    pub(in crate::columns) fn rows_by_member<'r>(
        &'r self,
        rows: &'r mut [usize],
    ) -> Option<impl Iterator<Item = (u8, &'r [usize])>> {
        let members: &[u8] = self.member_of_rows()?;
        rows.sort_by_key(|row| members[*row]);

        Some(rows.chunk_by(|one, next| members[*one] == members[*next]).map(|own| (members[own[0]], own)))
    }

    /// Divides the members by their classes, and leaves out those without one.
    ///
    /// # Errors
    /// Those of `class_of`.
    pub(crate) fn parts<K: Copy + Ord>(
        &self,
        members: &Members<'_>,
        mut class_of: impl FnMut(StreamId, &ScanTask) -> Result<Option<K>, QueryError>,
    ) -> Result<Vec<Part<K>>, QueryError> {
        let mut classes: Vec<(K, u8)> = Vec::with_capacity(members.by_index.len());
        for member in members.by_index.iter().flatten() {
            classes.extend(
                class_of(member.stream, member.task(members.tasks))?.map(|class| (class, member.index)),
            );
        }
        classes.sort_unstable();

        let part = |same: &[(K, u8)]| Part {
            class: same[0].0,
            members: same.iter().map(|own| own.1).collect(),
            rows: None,
        };
        let mut parts: Vec<Part<K>> = classes.chunk_by(|one, next| one.0 == next.0).map(part).collect();
        let is_whole = |part: &Part<K>| {
            part.members.len() == members.by_index.len() || injected::is("counts-unselected-members")
        };
        if parts.iter().all(is_whole) {
            return Ok(parts);
        }

        let Some(member_of_rows) = self.member_of_rows() else { return Ok(Vec::new()) };
        let mut part_of: [usize; MEMBERS_MAX] = [usize::MAX; MEMBERS_MAX];
        let mut rows: Vec<Vec<usize>> = Vec::with_capacity(parts.len());
        for (index, part) in parts.iter().enumerate() {
            part.members.iter().for_each(|member| part_of[usize::from(*member)] = index);
            rows.push(Vec::with_capacity(
                part.members.iter().map(|own| members.get(*own).entries as usize).sum(),
            ));
        }
        for (row, member) in member_of_rows.iter().enumerate() {
            if let Some(rows) = rows.get_mut(part_of[usize::from(*member)]) {
                rows.push(row);
            }
        }

        parts.iter_mut().zip(rows).for_each(|(part, rows)| part.rows = Some(rows));
        Ok(parts)
    }

    /// Visits each part with the plan for its class, and the inputs of that plan in the whole block. They are decoded only once.
    pub(in crate::columns) fn evaluate<'p>(
        &self,
        (mut parts, members): (Vec<Part<u128>>, &mut Members<'_>),
        (Started(started), start): (&mut Started<'p>, impl Fn(&ScanTask) -> Option<Needs<'p>>),
        codec: &mut Codec,
        mut visit: impl FnMut(
            &mut Needs<'p>,
            &RecordBlock<'_>,
            Part<u128>,
            &mut Members<'_>,
        ) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        if started.len() > MEMBERS_MAX {
            started.clear();
        }
        parts.retain(|part| {
            started
                .entry(part.class)
                .or_insert_with(|| start(members.task(part.members[0])).map(Box::new))
                .is_some()
        });

        let source = WithoutText(RefCell::new(codec));
        while let Some(first) = parts.first().and_then(|part| started[&part.class].as_deref()) {
            let keys: Vec<ColumnKey> = first.keys.clone();
            let records = BlockRecords::load(first, Some(self.bundle.clone()), &mut |_| None);
            let inputs = RecordBlock::new((&source, 0), &records, self.rows(), self.time_range());

            for part in std::mem::take(&mut parts) {
                match started.get_mut(&part.class).and_then(Option::as_deref_mut) {
                    Some(needs) if needs.keys == keys => visit(needs, &inputs, part, members)?,
                    _ => parts.push(part),
                }
            }
        }
        Ok(())
    }
}
