//! Prints the measurements of all stores side by side, and compares their totals.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::MIB;
use super::searches::Search;
use crate::bench::first_and_later;
use crate::bench::reads::Reads;

/// The runs of one search in one store. It is empty if the store has no such query.
#[derive(Default)]
pub(super) struct Measurement {
    pub(super) cpu_ms: Vec<f64>,
    /// The distinct totals of the runs.
    pub(super) totals: BTreeSet<u64>,
    pub(super) error: Option<String>,
    /// What it has read with an empty page cache.
    pub(super) cold: Option<Reads>,
}

impl Measurement {
    pub(super) fn cell(&self) -> String {
        if self.error.is_some() { "failed".to_owned() } else { first_and_later(&self.cpu_ms) }
    }
}

/// The measurements of one store.
pub(super) struct Report {
    pub(super) name: &'static str,
    pub(super) searches: Vec<Measurement>,
    pub(super) resources: Vec<(&'static str, Option<f64>)>,
}

/// Prints the tables. The first report determines the rows.
pub(super) fn print(searches: &[Search], reports: &[Report]) {
    let cells = |cell: &dyn Fn(&Report) -> String| reports.iter().map(cell).collect::<Vec<_>>().join(" | ");
    let names = cells(&|report| report.name.to_owned());
    let rule = " --- |".repeat(reports.len() + 1);

    println!("\n| search, CPU ms: first use; later | lines | {names} |\n| --- |{rule}");
    for (n, search) in searches.iter().enumerate() {
        let lines = reports[0].searches[n].totals.first().map(u64::to_string).unwrap_or_default();
        println!("| {} | {lines} | {} |", search.name, cells(&|report| report.searches[n].cell()));
    }

    println!("\n| search, empty page cache: MiB from the disk; reads | {names} |\n|{rule}");
    for (n, search) in searches.iter().enumerate() {
        let cell = |reads: Reads| format!("{:.1}; {}", reads.disk_bytes as f64 / MIB, reads.calls);
        let row = cells(&|report| report.searches[n].cold.map(cell).unwrap_or_default());
        println!("| {} | {row} |", search.name);
    }

    println!("\n| resource | {names} |\n|{rule}");
    for (resource, _) in &reports[0].resources {
        let cell = |report: &Report| {
            let value =
                report.resources.iter().find(|(name, _)| name == resource).and_then(|(_, value)| *value);
            value.map(|value| format!("{value:.1}")).unwrap_or_default()
        };
        println!("| {resource} | {} |", cells(&cell));
    }
}

/// Fails if a search failed, or if its totals differ between runs or stores.
pub(super) fn check(searches: &[Search], reports: &[Report]) -> Result<()> {
    let mut failures = Vec::new();
    for (n, search) in searches.iter().enumerate() {
        let all = || reports.iter().map(|report| (report.name, &report.searches[n]));
        failures.extend(
            all().filter_map(|(name, one)| Some(format!("{}, {name}: {}", search.name, one.error.as_ref()?))),
        );

        if all().flat_map(|(_, one)| &one.totals).collect::<BTreeSet<_>>().len() > 1 {
            let totals: Vec<_> = all().map(|(name, one)| format!("{name} {:?}", one.totals)).collect();
            failures.push(format!("{}: {}", search.name, totals.join(", ")));
        }
    }

    ensure!(failures.is_empty(), "failed searches or different totals:\n{}", failures.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Measurement, Report, check};
    use crate::bench::month::searches::searches;

    #[test]
    fn different_totals_and_errors_fail_the_run() {
        let report = |totals: &[u64], error: Option<&str>| {
            let totals = totals.iter().copied().collect();
            let measurement =
                Measurement { totals, error: error.map(str::to_owned), ..Measurement::default() };
            Report { name: "store", searches: vec![measurement], resources: Vec::new() }
        };
        let passes = |other: Report| check(&searches(false)[..1], &[report(&[5], None), other]).is_ok();

        assert!(passes(report(&[5], None)));
        assert!(passes(report(&[], None)));
        assert!(!passes(report(&[6], None)));
        assert!(!passes(report(&[5, 6], None)));
        assert!(!passes(report(&[5], Some("timeout"))));
    }
}
