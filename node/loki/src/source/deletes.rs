//! Loads Loki's delete requests, and decides which entries they hide.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{Hash, Hasher};
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::pipeline::{Options, Pipeline, StreamPipeline, Wanted};
use grapevine_logql::selector::Selector;

use super::catalog::{Catalog, Selection};
use super::store::{Object, Store};
use crate::config::Config;
use crate::format::codec::plain_file;
use crate::format::key::{ChunkKey, MILLISECOND};
use crate::format::requests::{self, DeleteRequest};
use crate::report::Reporter;

/// The requests of each tenant, by query.
#[derive(Debug, Default)]
pub(crate) struct Deletes(BTreeMap<String, BTreeMap<String, Deletion>>);

#[derive(Debug)]
struct Deletion {
    selector: Selector,
    stages: Pipeline,
    /// The time ranges in nanoseconds, and whether each has been processed.
    ranges: Vec<(RangeInclusive<i64>, bool)>,
}

/// The requests that apply to one stream.
#[derive(Debug)]
pub(crate) struct DeleteFilter<'a>(Vec<(Vec<RangeInclusive<i64>>, StreamPipeline<'a>)>);

impl Deletes {
    /// Any failure ends the import, which would otherwise bring deleted lines back.
    pub(super) async fn load(
        config: &Config,
        catalog: &Catalog,
        selection: &Selection,
        reporter: &Reporter,
    ) -> Result<Deletes> {
        let mut deletes = Deletes::default();
        for DeleteRequest { tenant, query, start, end, is_processed } in
            read_requests(config, catalog, reporter).await?
        {
            let is_ignored =
                !is_processed && config.limit(&tenant, "deletion_mode").text() == Some("disabled");
            if is_ignored || !selection.has_tenant(&tenant) {
                continue;
            }
            let failed = || format!("cannot apply the delete request `{query}` of tenant `{tenant}`");
            let deletion = match deletes.0.entry(tenant.clone()).or_default().entry(query.clone()) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(compile(&query).with_context(failed)?),
            };
            deletion
                .ranges
                .push((start.saturating_mul(MILLISECOND)..=end.saturating_mul(MILLISECOND), is_processed));
        }
        Ok(deletes)
    }

    fn matching(&self, tenant: &str, labels: &[(&str, &str)]) -> Vec<&Deletion> {
        let all = self.0.get(tenant).into_iter().flat_map(BTreeMap::values);
        all.filter(|deletion| deletion.selector.matches(labels)).collect()
    }

    /// The filter for a stream's entries in a time range.
    pub(crate) fn filter(
        &self,
        tenant: &str,
        labels: &[(&str, &str)],
        times: &RangeInclusive<i64>,
    ) -> DeleteFilter<'_> {
        let filters = self.matching(tenant, labels).into_iter().filter_map(|deletion| {
            let ranges = deletion.ranges.iter().map(|(range, _)| range.clone());
            let ranges: Vec<_> =
                ranges.filter(|range| range.start() <= times.end() && times.start() <= range.end()).collect();
            (!ranges.is_empty()).then(|| (ranges, deletion.stages.stream(labels, &Options::default())))
        });
        DeleteFilter(filters.collect())
    }

    /// Whether the compactor has processed a request that concerns a chunk.
    pub(crate) fn may_have_rewritten(&self, tenant: &str, labels: &[(&str, &str)], key: ChunkKey) -> bool {
        let mut ranges = self.matching(tenant, labels).into_iter().flat_map(|deletion| &deletion.ranges);
        ranges.any(|(range, is_processed)| *is_processed && key.overlaps(range))
    }

    pub(crate) fn hash_tenant(&self, tenant: &str, hasher: &mut impl Hasher) {
        for (query, deletion) in self.0.get(tenant).into_iter().flatten() {
            (query, &deletion.ranges).hash(hasher);
        }
    }
}

impl DeleteFilter<'_> {
    pub(crate) fn hides(&mut self, timestamp: i64, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        self.0.iter_mut().any(|(ranges, stages)| {
            ranges.iter().any(|range| range.contains(&timestamp))
                && stages.process(timestamp, line, metadata).is_some()
        })
    }
}

fn compile(query: &str) -> Result<Deletion> {
    let log = parse_any_log(query)?;
    let stages = Pipeline::compile(&log.stages, &Wanted::Only([].into()))?;
    Ok(Deletion { selector: Selector::compile(&log.selector)?, stages, ranges: Vec::new() })
}

/// Reads the database that Loki would use. The compactor's working copy is newer than the uploaded one.
async fn read_requests(
    config: &Config,
    catalog: &Catalog,
    reporter: &Reporter,
) -> Result<Vec<DeleteRequest>> {
    let local = Store::Directory(config.compactor_dir().join("deletion")).objects().await?;
    let named = |name: &str| -> Vec<&Object> {
        local
            .iter()
            .chain(&catalog.delete_requests)
            .filter(|object| object.name.rsplit('/').next() == Some(name))
            .collect()
    };
    let mut names =
        ["delete_requests", "delete_requests.gz", "delete_requests.sqlite", "delete_requests.sqlite.gz"];
    if config.at("compactor.delete_request_store_db_type").text() == Some("sqlite") {
        names.rotate_left(2);
    }
    let mut all = Vec::new();
    let Some(name) = names.into_iter().find(|name| !named(name).is_empty()) else {
        if config.at("compactor.delete_request_store").text().is_some() {
            reporter.warn(
                "found no database of delete requests; if Loki had any, the lines that they hide are imported".to_owned()
            );
        }
        return Ok(all);
    };
    for file in named(name) {
        let read = async {
            let wal = match named(&format!("{name}-wal")).first() {
                Some(wal) => wal.read().await?,
                None => Vec::new(),
            };
            requests::parse(&plain_file(file.read().await?)?, &wal)
        };
        all.extend(read.await.with_context(|| {
            format!(
                "cannot read the delete requests in `{}` (restore the file, or move it away to import without it)",
                file.path()
            )
        })?);
    }
    Ok(all)
}
