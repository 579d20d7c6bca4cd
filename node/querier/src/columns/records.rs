//! The encoded columns that a query has for a block, and those that it still lacks.

use std::sync::LazyLock;

use bytes::Bytes;
use grapevine_logql::columns::{Cells, ColumnPlan, Origin, RULES_VERSION, StreamColumns};
use grapevine_logql::pipeline::Options;
use grapevine_storage::columns::{Codec, ColumnKey, striped_key, table_key};
use xxhash_rust::xxh3::xxh3_128;

use super::bundles::Bundle;

pub(super) static TIMESTAMPS: LazyLock<ColumnKey> = LazyLock::new(|| key_of("timestamps"));
pub(super) static LAYOUT: LazyLock<ColumnKey> = LazyLock::new(|| key_of("layout"));
pub(super) static SHAPES: LazyLock<ColumnKey> = LazyLock::new(|| key_of("shapes of lines"));
/// The file with all columns of a pack that were built in the background.
pub(super) static BUNDLES: LazyLock<ColumnKey> = LazyLock::new(|| striped_key(key_of("common columns").0));
/// The file with the columns of a pack's low-volume chunks.
pub(super) static TABLE: LazyLock<ColumnKey> = LazyLock::new(|| table_key(key_of("table").0));
/// The lines of a block by period and level. The record is empty if the block has no such summary.
pub(super) static SUMMARY: LazyLock<ColumnKey> = LazyLock::new(|| key_of("counts by level"));
/// The errors of a block by message.
pub(super) static ERROR_SUMMARY: LazyLock<ColumnKey> = LazyLock::new(|| key_of("error messages"));
/// The bundles of earlier releases. That of 0.4.0 can be larger than its pack.
pub(super) static FORMER_BUNDLES: LazyLock<[ColumnKey; 2]> = LazyLock::new(|| {
    ["0.4.0\nbundle", "0.5.0\ncommon columns"].map(|name| ColumnKey(xxh3_128(name.as_bytes())))
});

static LEVEL_PLANS: LazyLock<[ColumnPlan; 2]> = LazyLock::new(ColumnPlan::of_levels);

/// The key of a column with this name.
pub(super) fn key_of(name: &str) -> ColumnKey {
    ColumnKey(xxh3_128([RULES_VERSION, "\n", name].concat().as_bytes()))
}

/// Records of one block, by the keys of their columns.
pub(super) type Records = Vec<(ColumnKey, Bytes)>;

pub(super) fn find(records: &Records, key: ColumnKey) -> Option<Bytes> {
    records.iter().find(|(other, _)| *other == key).map(|(_, record)| record.clone())
}

/// What a query reads from each block of a stream.
#[derive(Debug)]
pub(super) struct Needs<'p> {
    pub(super) stream: StreamColumns<'p>,
    /// The key of each input where it has a column of its own.
    pub(super) keys: Vec<ColumnKey>,
    /// Whether the timestamps get a column, because reading them from the pack could take a request.
    pub(super) has_timestamps: bool,
}

impl<'p> Needs<'p> {
    pub(super) fn new(stream: StreamColumns<'p>, has_timestamps: bool) -> Self {
        Needs { keys: stream.names().map(|name| key_of(&name)).collect(), stream, has_timestamps }
    }
}

impl Needs<'static> {
    /// The queries whose inputs each bundle has.
    pub(super) fn of_bundle(labels: &[(&str, &str)], options: &Options, has_timestamps: bool) -> [Self; 2] {
        LEVEL_PLANS.each_ref().map(|plan| Needs::new(plan.stream(labels, options), has_timestamps))
    }
}

/// One input of a query.
#[derive(Debug)]
pub(super) struct Input {
    pub(super) origin: Origin,
    pub(super) record: Option<Bytes>,
}

impl Input {
    pub(super) fn is_missing(&self) -> bool {
        self.record.is_none() && !matches!(self.origin.cells, Cells::Constant(_))
    }
}

/// The inputs of a query in one block.
#[derive(Debug)]
pub(super) struct BlockRecords {
    pub(super) inputs: Vec<Input>,
    pub(super) bundle: Option<Bundle>,
    found: Records,
}

impl BlockRecords {
    /// Collects the records that the bundle or `read` has.
    pub(super) fn load(
        needs: &Needs<'_>,
        bundle: Option<Bundle>,
        read: &mut dyn FnMut(ColumnKey) -> Option<Bytes>,
    ) -> Self {
        let bundled = |key: ColumnKey| bundle.as_ref()?.get(key);
        let has_shapes = bundle.as_ref().is_some_and(|bundle| bundle.has(*SHAPES));
        let mut found = Records::new();
        let mut read = |key: ColumnKey| {
            bundled(key).or_else(|| read(key)).inspect(|record| found.push((key, record.clone())))
        };

        if needs.has_timestamps {
            read(*TIMESTAMPS);
        }
        let layout: Option<Bytes> = needs.stream.uses_layout().then(|| read(*LAYOUT)).flatten();
        let origins = needs.stream.origins_with_shapes(layout.as_deref(), has_shapes);

        let input = |(origin, own): (Origin, &ColumnKey)| match &origin.cells {
            Cells::Constant(_) => Input { origin, record: None },
            Cells::Own => Input { origin, record: read(*own) },
            Cells::Shared(name) => match read(key_of(name)) {
                record @ Some(_) => Input { origin, record },
                // Another query may have needed a column of its own.
                None => match read(*own) {
                    None => Input { origin, record: None },
                    record => Input { origin: Origin::OWN, record },
                },
            },
        };
        let inputs = origins.into_iter().zip(&needs.keys).map(input).collect();

        BlockRecords { inputs, bundle, found }
    }

    /// Adds new records. A layout among them changes which others are needed.
    pub(super) fn add(&mut self, needs: &Needs<'_>, built: &Records) {
        *self = Self::load(needs, self.bundle.clone(), &mut |key| find(built, key).or_else(|| self.get(key)));
    }

    /// A record that was loaded, or else that of the bundle, which need not be an input.
    pub(super) fn get_or_read(&self, key: ColumnKey) -> Option<Bytes> {
        self.get(key).or_else(|| self.bundle.as_ref()?.get(key))
    }

    pub(super) fn get(&self, key: ColumnKey) -> Option<Bytes> {
        find(&self.found, key)
    }

    pub(super) fn is_bundled(&self, key: ColumnKey) -> bool {
        self.bundle.as_ref().is_some_and(|bundle| bundle.has(key))
    }

    /// Whether the block may have a row that passes, judged without decoding a column.
    pub(super) fn may_match(&self, stream: &StreamColumns<'_>) -> bool {
        stream.may_match(|column, value| {
            let input: &Input = &self.inputs[column];

            input.is_missing()
                || input.record.as_ref().is_some_and(|record| Codec::may_contain(record, value))
        })
    }

    /// The indexes of the inputs that lack their records.
    pub(super) fn missing(&self) -> impl Iterator<Item = usize> {
        (0..self.inputs.len()).filter(|index| self.inputs[*index].is_missing())
    }

    /// Those of them that have a shared column, or may have one as long as the layout is unknown.
    pub(super) fn missing_shared(&self) -> Vec<usize> {
        let has_layout = self.get(*LAYOUT).is_some();

        self.missing().filter(|index| !has_layout || self.inputs[*index].origin.cells != Cells::Own).collect()
    }

    pub(super) fn lacks_timestamps(&self, needs: &Needs<'_>) -> bool {
        needs.has_timestamps && self.get(*TIMESTAMPS).is_none()
    }

    pub(super) fn is_complete(&self, needs: &Needs<'_>) -> bool {
        self.missing().next().is_none() && !self.lacks_timestamps(needs)
    }
}
