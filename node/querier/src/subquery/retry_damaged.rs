//! Retries a read that hit a damaged pack, first with that pack read from other nodes, then after its repair.

use std::collections::BTreeSet;
use std::time::Duration;

use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::Day;
use tokio::time::Instant;

use super::{Subquery, SubqueryContext};
use crate::Querier;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;

/// How long a query waits for one round of repairs. In total it waits for at most half of its timeout.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum number of reads. A read with a line limit can hit further damaged packs after the first ones are repaired.
const READS_MAX: usize = 5;

impl Querier {
    /// Reads from this node's data. If a pack is not repaired in time, the result has a warning about it.
    pub(crate) async fn read_with_repair<Q: Subquery>(
        &self,
        subquery: &Q,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Q::Found, QueryError> {
        let (damage, deadline) = (self.packs.damage(), Instant::now() + context.query.timeout / 2);
        let (mut reads, mut failed, mut awaited) = (0, BTreeSet::new(), BTreeSet::new());
        loop {
            let (failures, mut attempt) = (damage.query_failures(), diagnostics.clone());
            let began = self.index.moment();
            let found = subquery.read(self, context, &mut attempt).await?;
            reads += 1;
            // This includes failures of concurrent queries, which cost an unnecessary read at worst.
            let mut keys = damage.query_failures_since(failures);
            if injected::is("hides-damaged-packs") && !keys.is_empty() {
                return Ok(found);
            }
            let has_failed = !keys.is_empty() && !attempt.warnings.is_empty();
            if has_failed && reads < READS_MAX && Instant::now() < deadline {
                let known = failed.len();
                failed.extend(keys.iter().cloned());
                if failed.len() > known && self.packs.has_fallback() {
                    continue;
                }
                keys.retain(|key| awaited.insert(key.clone()));
                // A repair that fails may still have indexed another pack with the same lines.
                if damage.wait_for_repair(&keys, deadline.min(Instant::now() + WAIT_MAX)).await
                    || self.has_changed_day(&keys, began).await
                {
                    continue;
                }
            }
            *diagnostics = attempt;
            return Ok(found);
        }
    }

    /// Whether the index of the day of one of these packs was written after a moment.
    async fn has_changed_day(&self, keys: &[String], moment: u64) -> bool {
        let days: BTreeSet<Day> = keys.iter().filter_map(|key| Some(PackName::parse(key)?.day)).collect();
        let index = self.index.clone();
        let look = move || {
            days.into_iter().any(|day| matches!(index.day(day), Ok(Some(day)) if day.revision() > moment))
        };

        self.env.exec.run(Lane::Disk, look).await
    }
}
