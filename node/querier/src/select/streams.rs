//! Keeps the selected streams of one tenant as a query shows them, so that later days need not look up their labels.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use foldhash::fast::RandomState;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::budget;
use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::StreamRef;
use grapevine_storage::stream::{Labels, StreamId};

use super::{Search, Selection};
use crate::request::context::with_tenant;
use crate::request::memory::labels_bytes;
use crate::scan::Span;
use crate::scan::scan_task::{TaskStream, add_tasks};
use crate::scan::spared::is_spared;
use crate::scan::stream_parts::StreamParts;
use crate::subquery::selectors::Bounds;
use crate::view::ranges::subtract;

/// The memory of a selected stream without its labels, and that of its ID alone.
pub(super) const STREAM_BYTES: usize = 256;
const ID_BYTES: usize = 32;

struct Selected {
    stream: Arc<TaskStream>,
    /// The time ranges of the lines that no site has counted, unless those are all lines.
    visible: Option<Vec<Bounds>>,
    /// Whether the statistics have it.
    is_counted: bool,
}

/// The order of the maps affects no result.
pub(super) struct SelectedStreams {
    pub(super) tenant: Arc<str>,
    /// The streams that the caller may read.
    pub(super) allowed: StreamFilter,
    /// Whether a stream can be forgotten once it has its tasks.
    pub(super) is_last_day: bool,
    deletions: Vec<Arc<Deletion>>,
    /// By the stored ID.
    known: HashMap<StreamId, Selected, RandomState>,
    bytes: usize,
    /// The streams that the statistics have, and that are not known. Beyond a limit, they can be counted twice.
    counted: HashSet<StreamId, RandomState>,
    memory: Reservation,
}

impl SelectedStreams {
    pub(super) fn new(tenant: Arc<str>, allowed: StreamFilter, deletions: Vec<Arc<Deletion>>) -> Self {
        SelectedStreams {
            tenant,
            allowed,
            is_last_day: false,
            deletions,
            known: HashMap::default(),
            bytes: 0,
            counted: HashSet::default(),
            memory: budget::reservation(),
        }
    }

    pub(super) fn contains(&self, stored: StreamId) -> bool {
        self.known.contains_key(&stored)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reserves the memory of the streams that were added.
    pub(super) fn reserve(&mut self) -> Result<(), MemoryExhausted> {
        self.memory.resize(self.bytes + self.counted.len() * ID_BYTES)
    }

    pub(super) fn into_memory(self) -> Reservation {
        self.memory
    }

    /// Forgets all streams if they take more than this.
    pub(super) fn limit_memory(&mut self, bytes_max: usize) -> Result<(), MemoryExhausted> {
        if self.bytes > bytes_max / 2 {
            let has_room: bool = (self.counted.len() + self.known.len()) * ID_BYTES <= bytes_max;
            let counted = self.known.drain().filter(|(_, selected)| has_room && selected.is_counted);

            self.counted.extend(counted.map(|(id, _)| id));
            self.bytes = 0;
        }
        self.reserve()
    }

    /// Lets the collector take the chunks of a stream that is not known, and returns whether it has. A stream that returns on
    /// another day is added instead, which spares the later days its labels.
    pub(super) fn offer(
        &mut self,
        search: &Search,
        (stream, parts): (&StreamRef<'_>, &StreamParts),
        into: &mut Selection,
    ) -> bool {
        let is_counted: bool = self.counted.contains(&stream.id);
        let is_plain: bool = self.deletions.is_empty()
            && search.damaged.is_empty()
            && search.context.query.tenants.len() == 1
            && search.view.shows_as_stored(stream.labels())
            && parts.has_only_disjoint_chunks();
        if !is_plain
            || is_counted && !self.is_last_day
            || !into.tasks.take_chunks(&self.tenant, stream.labels(), &parts.packed)
        {
            return false;
        }

        into.streams += usize::from(!is_counted);
        if !self.is_last_day && self.counted.len() * ID_BYTES < search.bytes_max {
            self.counted.insert(stream.id);
        }
        true
    }

    /// Adds a stream with the labels that the query shows, and hides the lines that a site has counted.
    pub(super) fn add(&mut self, search: &Search, stored: StreamId, labels: Labels) {
        self.bytes += STREAM_BYTES + labels_bytes(labels.iter());
        let visible: Option<Vec<Bounds>> =
            search.view.visible_ranges(&self.tenant, &labels).map(<[_]>::to_vec);
        let deletions = self.deletions.iter().filter(|deletion| deletion.selects(&labels)).cloned().collect();
        let mut stream = TaskStream { deletions, ..TaskStream::new(self.tenant.clone(), stored, labels) };

        if let Some(renamed) = search.view.rename(&self.tenant, &stream.labels) {
            for deletion in &mut stream.deletions {
                *deletion = Arc::new(deletion.with_stored_labels(&stream.labels));
            }
            (stream.id, stream.labels) = renamed;
        }
        if let Some(visible) = &visible {
            let hidden = subtract(&[(i64::MIN, i64::MAX)], visible);
            stream.deletions.extend(hidden.into_iter().map(|range| Arc::new(Deletion::of_range(range))));
        }
        if search.context.query.tenants.len() > 1 {
            stream.labels = with_tenant(&stream.labels, &self.tenant);
        }

        let is_counted: bool = self.counted.contains(&stored);
        self.known.insert(stored, Selected { stream: Arc::new(stream), visible, is_counted });
    }

    /// Turns the parts of a stream that was added into scan tasks.
    pub(super) fn add_tasks(
        &mut self,
        search: &Search,
        (stored, parts): (StreamId, &mut StreamParts),
        span: Span,
        into: &mut Selection,
    ) {
        let mut forgotten: Option<Selected> = self.is_last_day.then(|| self.known.remove(&stored)).flatten();
        let selected = forgotten.as_mut().or_else(|| self.known.get_mut(&stored));
        let selected: &mut Selected = selected.expect("no stream is forgotten before it has its tasks");

        if let Some(visible) = &selected.visible {
            if visible.is_empty() {
                *parts = StreamParts::default();
                return;
            }
            parts.packed.retain(|own| {
                visible.iter().any(|(first, last)| *first <= own.chunk.last_ts && own.chunk.first_ts <= *last)
            });
        }

        into.streams += usize::from(!std::mem::replace(&mut selected.is_counted, true));
        into.renamed.extend((selected.stream.id != stored).then_some((selected.stream.id, stored)));

        let damaged = parts.packed.iter().filter(|own| search.damaged.contains(&own.record.object_key));
        let damaged: Vec<(i64, i64)> = damaged.map(|own| (own.chunk.first_ts, own.chunk.last_ts)).collect();
        let with_damage =
            (!damaged.is_empty()).then(|| Arc::new(TaskStream { damaged, ..(*selected.stream).clone() }));

        add_tasks(with_damage.as_ref().unwrap_or(&selected.stream), parts, span, |mut task| {
            task.is_spared = task.has_deletions() && is_spared(&search.packs, &task);
            into.tasks.add(task);
        });
    }
}
