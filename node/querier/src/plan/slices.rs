//! Evaluates a metric query, in slices of consecutive steps if its intermediate results are too large otherwise.
//!
//! The steps of a range query are independent of each other. Only the final series of a slice are kept, so memory
//! follows the series in one slice and not those in the whole range.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::budget::{self, Account};
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::eval_error::EvalError;
use grapevine_logql::eval_limits::EvalLimits;
use grapevine_logql::evaluate_within;
use grapevine_logql::plan::{MetricPlan, PlanOptions};
use grapevine_logql::range::{Steps, after_leaves, finish_for};
use grapevine_logql::reservation::Reservation;
use grapevine_logql::series::{QueryValue, Series, SeriesLabels};
use tokio::time::{Instant, sleep, timeout_at};

use super::slice_length::SliceLength;
use crate::Querier;
use crate::merge::metric_query::MetricSubquery;
use crate::request::context::QueryContext;
use crate::request::memory::naming_the_budget;
use crate::response::error::QueryError;
use crate::sites::fan_out::SiteFanOut;

/// Results of this size are evaluated off the runtime; for smaller ones a thread switch takes longer.
const BLOCKING_BYTES_MIN: usize = 256 << 10;
/// The state of one leaf above which a query is split even if the budget has room for more.
const SLICE_STATE_BYTES: usize = 128 << 20;
/// A slice may always have this many times the state of a single step, so that long windows are not read for each step.
const STEP_STATE_FACTOR: usize = 4;
/// How long to wait for the scans of a failed slice to release their memory, and how often to check.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(5);
const RELEASE_POLL: Duration = Duration::from_millis(5);

/// A planned metric query.
pub(super) struct MetricQuery<'a> {
    pub(super) querier: &'a Querier,
    pub(super) query_context: &'a QueryContext,
    pub(super) text: Arc<str>,
    pub(super) plan: Arc<MetricPlan>,
    pub(super) options: PlanOptions,
    pub(super) deadline: Instant,
}

/// The intermediate results of a slice: the series and state of its largest leaf, and the points of all leaves.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    series: usize,
    state_bytes: usize,
    points: usize,
}

/// The result of a slice.
struct Slice {
    value: QueryValue,
    /// Covers `value`.
    memory: Reservation,
    usage: Usage,
}

impl MetricQuery<'_> {
    /// Evaluates all steps. The result stays charged to the query's account.
    pub(super) async fn evaluate(
        &self,
        scatter: &mut SiteFanOut<'_>,
        steps: &Steps,
    ) -> Result<QueryValue, QueryError> {
        let window = self.plan.leaves.iter().map(|leaf| leaf.interval).max().unwrap_or(0);
        let mut length = SliceLength::new(steps.count(), window, steps.step());
        let (account, mut result) =
            (budget::current(), Combined::new(self.query_context.limits.answer_series_max));
        let (mut done, mut state_bytes, mut split) = (0, SLICE_STATE_BYTES, Split::default());
        while done < steps.count() {
            let slice = steps.slice(done, length.steps());
            let mut limits = self.query_context.limits;
            if slice.count() > 1 {
                limits.leaf_bytes_max = limits.leaf_bytes_max.min(state_bytes);
            }
            account.iter().for_each(|account| account.begin_part());
            let held = account.as_deref().map_or(0, Account::used);
            let (stats, explained) = (scatter.ring.diagnostics.stats, scatter.ring.diagnostics.explain.len());
            let Slice { value, memory, usage } = match self.slice(scatter, slice, limits).await {
                Ok(evaluated) => evaluated,
                Err(error) => {
                    let will_restart = account.as_deref().is_some_and(Account::will_restart);
                    if slice.count() == 1 || will_restart || !error.is_too_large() {
                        return Err(error);
                    }
                    scatter.ring.diagnostics.stats = stats;
                    scatter.ring.diagnostics.explain.truncate(explained);
                    split.on_failure(&naming_the_budget(&self.querier.env, error));
                    length.on_failure(slice.count());
                    self.released(account.as_deref(), held).await?;
                    continue;
                }
            };
            let series = match value {
                QueryValue::Matrix(series) if slice.count() < steps.count() => series,
                whole => return hold(memory).map(|()| whole),
            };
            if slice.count() == 1 {
                state_bytes = state_bytes.max(usage.state_bytes.saturating_mul(STEP_STATE_FACTOR));
            }
            limits.leaf_bytes_max = self.query_context.limits.leaf_bytes_max.min(state_bytes);
            let peak = account.as_deref().map_or(0, Account::peak).saturating_sub(held);
            let bytes = memory.bytes();
            drop(memory);
            result = self.compute(bytes, move || result.append(series).map(|()| result)).await?;
            let free = self.querier.env.exec.budget().query_bytes_max();
            let free = free.saturating_sub(account.as_deref().map_or(0, Account::used));
            length.on_success(usage.load(&limits).max(fraction(peak, free)));
            // Most streams are selected by every slice.
            scatter.ring.diagnostics.stats.streams =
                stats.streams.max(scatter.ring.diagnostics.stats.streams - stats.streams);
            scatter.ring.explain_no_more();
            split.on_success(slice.count());
            done += slice.count();
        }
        if self.query_context.explain {
            scatter.ring.diagnostics.explain.extend(split.lines());
        }
        result.finish()
    }

    /// Reads all leaves for some steps, and evaluates the plan.
    async fn slice(
        &self,
        scatter: &mut SiteFanOut<'_>,
        steps: Steps,
        limits: EvalLimits,
    ) -> Result<Slice, QueryError> {
        let (mut memory, mut usage) = (budget::reservation(), Usage::default());
        scatter.ring.set_limits(limits);
        let read = async {
            let mut matrices = Vec::with_capacity(self.plan.leaves.len());
            for number in 0..self.plan.leaves.len() {
                scatter.ring.explain(|| format!("leaf {number} reads:"));
                let subquery =
                    MetricSubquery::new(self.text.clone(), &self.plan, number, steps, self.options);
                let sums = scatter.ask(&subquery).await?;
                usage.series = usage.series.max(sums.series_count());
                usage.state_bytes = usage.state_bytes.max(sums.bytes());
                let size = sums.bytes() + sums.series_count() * steps.count() as usize;
                let plan = self.plan.clone();
                let matrix = self.compute(size, move || finish_for(&plan, number, sums)).await?;
                usage.points += matrix.points();
                memory.grow(matrix.bytes())?;
                matrices.push(matrix);
            }
            Ok::<_, QueryError>(matrices)
        };
        let matrices = timeout_at(self.deadline, read).await.map_err(|_| QueryError::TimedOut)??;
        let (size, plan) = (memory.bytes(), after_leaves(&self.plan));
        let evaluate = move || {
            let value = evaluate_within(&plan, matrices, &steps, &limits, &mut memory)?;
            Ok::<_, QueryError>(Slice { value, memory, usage })
        };
        self.compute(size, evaluate).await
    }

    /// Waits until the account is back at `held` bytes. When one node fails, the local scans are cancelled, but those
    /// that are running keep their memory for a moment, and the next slice could fail because of that.
    async fn released(&self, account: Option<&Account>, held: usize) -> Result<(), QueryError> {
        let until = self.deadline.min(Instant::now() + RELEASE_WAIT_MAX);
        while account.is_some_and(|account| account.used() > held) && Instant::now() < until {
            sleep(RELEASE_POLL).await;
        }
        if Instant::now() < self.deadline { Ok(()) } else { Err(QueryError::TimedOut) }
    }

    /// Runs a computation over `bytes` of data, on the blocking pool unless the input is small.
    async fn compute<R: Send + 'static>(&self, bytes: usize, work: impl FnOnce() -> R + Send + 'static) -> R {
        if bytes < BLOCKING_BYTES_MIN { work() } else { self.querier.env.exec.run(Lane::Scan, work).await }
    }
}

/// Keeps the bytes of a reservation charged until the query ends.
fn hold(memory: Reservation) -> Result<(), QueryError> {
    let bytes = memory.bytes();
    drop(memory);
    Ok(budget::hold(bytes)?)
}

fn fraction(used: usize, limit: usize) -> f64 {
    used as f64 / limit.max(1) as f64
}

impl Usage {
    /// The largest fraction of any limit that is used.
    fn load(&self, limits: &EvalLimits) -> f64 {
        fraction(self.series, limits.leaf_series_max)
            .max(fraction(self.state_bytes, limits.leaf_bytes_max))
            .max(fraction(self.points, limits.points_max))
    }
}

/// The final series of the slices so far.
struct Combined {
    series: BTreeMap<SeriesLabels, Vec<(i64, f64)>>,
    series_max: usize,
    memory: Reservation,
}

impl Combined {
    fn new(series_max: usize) -> Self {
        Combined { series: BTreeMap::new(), series_max, memory: budget::reservation() }
    }

    /// Adds the series of the next slice.
    fn append(&mut self, slice: Vec<Series>) -> Result<(), QueryError> {
        for Series { labels, points } in slice {
            let label_bytes = labels.bytes();
            let all = self.series.entry(labels).or_default();
            if all.is_empty() {
                self.memory.grow(label_bytes + 4 * size_of::<Series>())?;
            }
            let (needed, capacity) = (all.len() + points.len(), all.capacity());
            if needed > capacity {
                // Doubling could leave half of a large result unused.
                let wanted = needed.max(capacity + capacity / 8);
                self.memory.grow((wanted - capacity) * size_of::<(i64, f64)>())?;
                all.reserve_exact(wanted - all.len());
            }
            all.extend(points);
            if self.series.len() > self.series_max {
                return Err(EvalError::TooManySeries { limit: self.series_max }.into());
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<QueryValue, QueryError> {
        hold(self.memory)?;
        let series = self.series.into_iter().map(|(labels, points)| Series { labels, points });
        Ok(QueryValue::Matrix(series.collect()))
    }
}

/// How a query was split, for `explain`.
#[derive(Debug, Default)]
struct Split {
    /// The error of the attempt with all steps, without its advice.
    reason: String,
    failures: u32,
    slices: u32,
    longest: u32,
}

impl Split {
    fn on_failure(&mut self, error: &QueryError) {
        if self.failures == 0 {
            self.reason = error.to_string().split(';').next().unwrap_or_default().to_owned();
        }
        self.failures += 1;
    }

    fn on_success(&mut self, steps: u32) {
        (self.slices, self.longest) = (self.slices + 1, self.longest.max(steps));
    }

    fn lines(&self) -> [String; 2] {
        let Split { reason, failures, slices, longest } = self;
        [
            format!("split by time, because with all steps at once {reason}"),
            format!(
                "slices: {slices} of up to {longest} steps, discarded attempts {failures}; the leaves above show the \
                 first slice, and the totals below all slices"
            ),
        ]
    }
}
