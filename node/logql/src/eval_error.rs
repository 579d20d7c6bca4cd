//! Errors from evaluating a metric query, with Loki's wording where it exists, and whether the client caused them.

/// Why evaluation stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// A line that failed a stage reached a window, and the query does not filter such lines out.
    #[error(
        "pipeline error: '{kind}' for series: '{series}'.\n\
         Use a label filter to intentionally skip this error. (e.g | __error__!=\"{kind}\").\n\
         To skip all potential errors you can match empty errors.(e.g __error__=\"\")\n\
         The label filter can also be specified after unwrap. (e.g | unwrap latency | __error__=\"\" )\n"
    )]
    Pipeline {
        /// The value of `__error__`.
        kind: String,
        /// The labels of the line, as `{a="b", …}`.
        series: String,
    },
    /// Two series of the side that must be unique match the same labels.
    #[error(
        "found duplicate series on the {side} hand-side;many-to-many matching not allowed: \
         matching labels must be unique on one side"
    )]
    ManyToMany {
        /// `left` or `right`.
        side: &'static str,
    },
    /// Several series of the left match one of the right without `group_left`.
    #[error("multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)")]
    ImplicitManyToOne,
    /// `group_left`/`group_right` give several results the same labels.
    #[error("multiple matches for labels: grouping labels must ensure unique matches")]
    AmbiguousGroup,
    /// `approx_topk` in a range query.
    #[error("count min sketches are only supported on instant queries")]
    ApproxTopKOverRange,
    /// A function of series was given a number.
    #[error("`{value}` is a number where series are expected: use vector({value})")]
    NumberForSeries {
        /// The number.
        value: String,
    },
    /// The result has more series than the tenant's limit.
    #[error(
        "maximum number of series ({limit}) reached for a single query; consider reducing query \
         cardinality by adding more specific stream selectors, reducing the time range, or aggregating \
         results with functions like sum(), count() or topk()"
    )]
    TooManySeries {
        /// The limit.
        limit: usize,
    },
    /// The query exceeds the limit on series before aggregation.
    #[error(
        "the query produces more than `{limit}` series before aggregation; group by fewer labels, \
         or select fewer streams"
    )]
    TooManyGroups {
        /// The limit.
        limit: usize,
    },
    /// The query exceeds the memory limit for intermediate state.
    #[error(
        "the query needs more than `{limit}` bytes of intermediate results; shorten the range in \
         brackets, group by fewer labels, or select fewer streams"
    )]
    TooMuchState {
        /// The limit in bytes.
        limit: usize,
    },
    /// The query exceeds the limit on intermediate points.
    #[error(
        "the query produces more than `{limit}` points; group by fewer labels, or select fewer \
         streams"
    )]
    TooManyPoints {
        /// The limit.
        limit: usize,
    },
    /// The time range and step give too many points per series.
    #[error("the query requests `{asked}` points per series, but the limit is `{limit}`; increase its step")]
    TooManySteps {
        /// The requested number of points.
        asked: u64,
        /// The limit.
        limit: u32,
    },
    /// The time range ends before it begins, or its step is not positive.
    #[error("the query's time range is invalid: start `{start}`, end `{end}`, step `{step}` (ns)")]
    InvalidRange {
        /// The start, in nanoseconds since the Unix epoch.
        start: i64,
        /// The end, in nanoseconds since the Unix epoch.
        end: i64,
        /// The step, in nanoseconds.
        step: i64,
    },
}

impl EvalError {
    /// Whether the error is reported as a client error (status 400). Loki returns 500 for some errors that the query
    /// causes. Grapevine does the same, because clients may distinguish errors by status.
    pub fn is_client_error(&self) -> bool {
        match self {
            EvalError::ManyToMany { .. }
            | EvalError::ImplicitManyToOne
            | EvalError::AmbiguousGroup
            | EvalError::ApproxTopKOverRange => false,
            EvalError::Pipeline { .. }
            | EvalError::NumberForSeries { .. }
            | EvalError::TooManySeries { .. }
            | EvalError::TooManyGroups { .. }
            | EvalError::TooMuchState { .. }
            | EvalError::TooManyPoints { .. }
            | EvalError::TooManySteps { .. }
            | EvalError::InvalidRange { .. } => true,
        }
    }
}
