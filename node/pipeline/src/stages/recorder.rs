//! What stages report to the program that runs them: losses, drops and the metrics that a configuration defines.

use std::fmt::{Debug, Display};

use crate::labels::Labels;
use crate::loss::Loss;

/// Counts what stages report.
pub trait Recorder: Debug + Sync {
    /// Counts a line that was lost or altered. `source` names its file or stream.
    fn record_loss(&self, loss: &Loss, source: &str, detail: &dyn Display);

    /// Counts a line that a stage has dropped on purpose.
    fn record_drop(&self, reason: &str);

    /// Updates the series of a stream in a metric of the configuration. `now` is in nanoseconds.
    fn record_metric(&self, named: &Named, labels: &Labels, change: Change, now: i64);
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
    /// Observations counted in cumulative buckets.
    Histogram,
}

/// The default bucket bounds, as in the Prometheus client libraries.
pub const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// How a value changes a metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Change {
    /// Adds; may be negative for gauges.
    Add(f64),
    /// Replaces the value.
    Set(f64),
    /// Counts in the buckets of a histogram.
    Observe(f64),
}

/// A metric that is defined in the configuration.
#[derive(Clone, Debug)]
pub struct Named {
    /// Its name, prefix included.
    pub name: String,
    /// The help text.
    pub help: String,
    /// The metric type.
    pub kind: Kind,
    /// Upper bounds of a histogram's buckets.
    pub buckets: Vec<f64>,
    /// How long an unchanged series is kept, in nanoseconds.
    pub idle: i64,
}
