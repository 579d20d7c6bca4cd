//! Measures the steps of a check, and prints their durations and the slowest tests at its end.
#![allow(clippy::disallowed_methods, reason = "this measures real time")]

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::Result;

/// How many of the slowest tests are listed.
const SLOWEST_TESTS: usize = 15;

/// Durations in seconds, each with its name.
type Rows = Vec<(f64, String)>;

/// The durations of the steps and tests that have ended.
#[derive(Debug, Default)]
pub(super) struct Timings {
    steps: Mutex<Rows>,
    tests: Mutex<Rows>,
}

impl Timings {
    /// Runs a check and prints its durations, also if it fails.
    pub(super) fn report(check: impl FnOnce(&Timings) -> Result<()>) -> Result<()> {
        let timings = Timings::default();
        let outcome = timings.step("total", || check(&timings));
        eprint!("{}", timings.table());
        outcome
    }

    pub(super) fn step(&self, name: &str, step: impl FnOnce() -> Result<()>) -> Result<()> {
        let began = Instant::now();
        let outcome = step();
        if let Err(error) = &outcome {
            // A check returns only one of its errors.
            eprintln!("{name}: {error:#}");
        }

        let name = if outcome.is_ok() { name.to_owned() } else { format!("{name}: FAILED") };
        lock(&self.steps).push((began.elapsed().as_secs_f64(), name));
        outcome
    }

    /// Adds the tests of a JUnit report.
    pub(super) fn add_tests(&self, report: &str) {
        lock(&self.tests).extend(report.split("<testcase").skip(1).filter_map(|case| {
            let attribute = |name: &str| case.split_once(&format!(" {name}=\""))?.1.split('"').next();
            Some((
                attribute("time")?.parse().ok()?,
                format!("{} {}", attribute("classname")?, attribute("name")?),
            ))
        }));
    }

    pub(super) fn has_tests(&self) -> bool {
        !lock(&self.tests).is_empty()
    }

    fn table(&self) -> String {
        let mut tests = lock(&self.tests).clone();
        tests.sort_by(|a, b| b.0.total_cmp(&a.0));
        tests.truncate(SLOWEST_TESTS);
        let lines = |rows: &Rows| -> String {
            rows.iter().map(|(seconds, name)| format!("{seconds:8.1} s  {name}\n")).collect()
        };
        format!("\nSlowest tests:\n{}\nSteps:\n{}", lines(&tests), lines(&lock(&self.steps)))
    }
}

fn lock(rows: &Mutex<Rows>) -> MutexGuard<'_, Rows> {
    rows.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::Timings;

    #[test]
    fn the_table_lists_the_slowest_test_first_and_marks_a_failed_step() {
        let timings = Timings::default();
        timings.add_tests(
            r#"<testsuites name="all" time="99"><testcase name="a::quick" classname="one" timestamp="x" time="0.5"/>
               <testcase name="b::slow" classname="two" time="12.0"><failure/></testcase>"#,
        );
        assert!(timings.step("lint", || anyhow::bail!("a warning")).is_err());
        let table = timings.table();
        assert!(table.contains("tests:\n    12.0 s  two b::slow\n     0.5 s  one a::quick\n\n"), "{table}");
        assert!(table.ends_with(" s  lint: FAILED\n"), "{table}");
    }
}
