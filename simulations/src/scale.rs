//! Measures how the ring and gossip scale, for up to a thousand nodes on one thread.
//!
//! QUIC is omitted: it would need a connection for each pair of nodes, and does not change the messages.

mod chart;
mod gossip;
mod ring;

use std::fmt;
use std::time::Duration;

use anyhow::Result;

pub use chart::draw;

/// The measurements for one cluster size.
#[derive(Clone, Debug, Default)]
pub struct Row {
    /// The number of nodes.
    pub members: usize,
    /// The time from an empty start until every node knew all nodes and their tokens.
    pub joined: Duration,
    /// The time until one node's change reached all nodes.
    pub told: Duration,
    /// The time until all nodes had detected the failure of 5% of the nodes.
    pub mourned: Duration,
    /// Bytes sent per node and second in the steady state.
    pub bytes: f64,
    /// The largest message in bytes.
    pub largest: usize,
    /// Like `bytes`, but after [`INCARNATIONS`] restarts, which gossip remembers for a while.
    pub bytes_after: f64,
    /// The time until all nodes agreed on the live set after those restarts, or `None` if they never did.
    pub settled: Option<Duration>,
    /// Messages that were too large to be sent or answered.
    pub dropped: u64,
    /// The ratio of the highest load of a node to its fair share.
    pub heaviest: f64,
    /// The ratio of moved data to the necessary minimum, over [`INCARNATIONS`] joins and departures.
    pub moved: f64,
}

/// The number of restarts in the gossip measurement, and of joins and departures in the ring measurement.
pub(crate) const INCARNATIONS: usize = 500;

/// Measures one cluster size.
///
/// # Errors
/// Fails if the nodes do not converge within a time limit.
pub fn measure(seed: u64, members: usize) -> Result<Row> {
    let (heaviest, moved) = ring::measure(seed, members);
    std::thread::scope(|scope| {
        let work = || {
            let _entered = crate::det::enter(seed);
            gossip::measure(seed, members)
        };
        let thread = std::thread::Builder::new().stack_size(64 << 20).spawn_scoped(scope, work)?;
        let row = thread.join().unwrap_or_else(|_| anyhow::bail!("gossip panicked; see above"))?;
        Ok(Row { members, heaviest, moved, ..row })
    })
}

/// The names of a row's columns.
pub const HEAD: &str = " members   all joined  change seen  deaths seen   KiB/s each  largest KiB  \
                        restarts seen  KiB/s after  dropped  max ÷ fair  moved ÷ least";

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |time: Duration| format!("{:.1} s", time.as_secs_f64());
        let kib = |bytes: f64| format!("{:.1}", bytes / 1024.0);
        write!(
            f,
            "{:>8} {:>12} {:>12} {:>12} {:>12} {:>12} {:>14} {:>12} {:>8} {:>11.3} {:>14.3}",
            self.members,
            seconds(self.joined),
            seconds(self.told),
            seconds(self.mourned),
            kib(self.bytes),
            kib(self.largest as f64),
            self.settled.map_or_else(|| "never".into(), seconds),
            kib(self.bytes_after),
            self.dropped,
            self.heaviest,
            self.moved,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::measure;

    #[test]
    fn ten_members_agree_within_seconds_and_share_evenly() {
        let row = measure(1, 10).unwrap();
        assert!(
            row.joined.as_secs() < 20
                && row.mourned.as_secs() < 30
                && row.settled.is_some_and(|settled| settled.as_secs() < 30),
            "{row}"
        );
        assert!((1.0..1.1).contains(&row.heaviest) && (0.99..1.5).contains(&row.moved), "{row}");
        assert!(row.bytes > 100.0 && row.bytes_after > 100.0, "{row}");
    }
}
