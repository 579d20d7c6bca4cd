//! `cargo xtask cost`: counts the instructions of ingestion, of the web UI's views and of an export, so that a growing cost
//! fails CI.
//!
//! Unlike CPU time, a count does not depend on the load of the machine. It covers all threads of the node, but neither the
//! kernel nor the states that regular expressions build on first use.

mod first_page;
mod lines;
mod node;
mod records;
mod views;

use std::fs;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};

use self::lines::{Hour, KINDS, Kind, LOW_VOLUME};
use self::node::Node;
use self::records::{Counts, Records};
use super::suite::is_incremental;
use crate::run::{present, root, target_dir};

const RECORDS: &str = "tests/instructions.txt";
const NO_VALGRIND: &str = "valgrind is not installed; run `cargo xtask tools`";

/// The text of each kind of line. A node builds search indexes and columns only for a pack of at least 1 MiB.
const TEXT_BYTES: usize = 1_200_000;
const DAY_S: i64 = 86_400;

/// Fails if a count of the optimized test binary is far from the recorded one, or if none is recorded.
pub(super) fn check() -> Result<()> {
    let records = read_records()?;
    let prefix = if is_incremental() { "" } else { "CARGO_INCREMENTAL=0 " };
    let advice =
        format!("run `{prefix}cargo xtask cost --record`, and commit {RECORDS} alone with the reason");

    ensure!(records.of(&build()).is_some(), "the build `{}` has no counts; {advice}", build());
    ensure!(present("valgrind"), NO_VALGRIND);

    let counts = measure()?;
    eprint!("{}", records.table(&build(), &counts));
    let problems = records.problems(&build(), &counts);
    ensure!(
        problems.is_empty(),
        "the instruction counts have changed:\n  {}\n`callgrind_annotate` shows the profiles in `{}`. \
         If the change is intended, {advice}",
        problems.join("\n  "),
        profiles().display()
    );
    Ok(())
}

/// Updates the recorded counts of the optimized test binary.
pub(super) fn record() -> Result<()> {
    ensure!(present("valgrind"), NO_VALGRIND);
    let mut records = read_records()?;

    let counts = measure()?;
    eprint!("{}", records.table(&build(), &counts));
    records.update(&build(), counts);

    fs::write(root().join(RECORDS), records.to_string()).with_context(|| format!("write `{RECORDS}`"))
}

fn read_records() -> Result<Records> {
    let text = fs::read_to_string(root().join(RECORDS)).with_context(|| format!("read `{RECORDS}`"))?;
    Records::parse(&text).with_context(|| format!("read `{RECORDS}`"))
}

/// The name of the build. An incremental one inlines less, so it has counts of its own.
fn build() -> String {
    format!("{}-{}", std::env::consts::ARCH, if is_incremental() { "incremental" } else { "ci" })
}

fn profiles() -> PathBuf {
    target_dir().join("cost")
}

fn measure() -> Result<Counts> {
    let node = Node::start(&target_dir().join("debug/grapevine"), &profiles())?;

    // Each load has a day of its own that has ended, so that the node does the same work at any time of day.
    let today = i64::try_from(UNIX_EPOCH.elapsed()?.as_secs())? / DAY_S;
    let noon = |days_ago: i64| Hour { start_s: (today - days_ago) * DAY_S + DAY_S / 2 };
    let loads: Vec<(&Kind, Hour)> = KINDS.iter().zip([4, 3, 2].map(noon)).collect();

    // The first use compiles formats and fills caches, which would hide a part of the cost of each line.
    let mut warm_up_lines = 0;
    for kind in &KINDS {
        let (pushes, lines) = kind.pushes(noon(5), TEXT_BYTES / 3, 0);
        node.push(&pushes)?;
        warm_up_lines += lines;
    }
    node.flush_and_index()?;
    first_page::load(&node, noon(5), warm_up_lines)?;

    let mut counts = Counts::new();
    let mut hours = Vec::new();
    for (kind, hour) in loads {
        let (pushes, lines) = kind.pushes(hour, TEXT_BYTES, 1);
        let ingest = || node.push(&pushes).and_then(|()| node.flush_and_index());

        counts.insert(kind.name.to_owned(), node.count(kind.name, ingest)?);
        hours.push((hour, lines));
    }

    let load_pages = || hours.iter().try_for_each(|&(hour, lines)| first_page::load(&node, hour, lines));
    counts.insert("first-page".to_owned(), node.count("first-page", load_pages)?);

    views::export(&node, noon(5))?;
    let export = || hours.iter().try_for_each(|&(hour, _)| views::export(&node, hour));
    counts.insert("export".to_owned(), node.count("export", export)?);

    let (pushes, lines) = LOW_VOLUME.pushes(noon(6), TEXT_BYTES, 1);
    node.push(&pushes)?;
    node.flush_and_index()?;
    views::messages(&node, noon(5))?;
    let browse = || first_page::load(&node, noon(6), lines).and_then(|()| views::messages(&node, noon(6)));
    counts.insert("low-volume-streams".to_owned(), node.count("low-volume-streams", browse)?);
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::read_records;

    /// CI compares only its own counts, and would not miss the others.
    #[test]
    fn both_builds_have_recorded_counts() {
        let records = read_records().unwrap();

        for build in ["x86_64-ci", "x86_64-incremental"] {
            assert!(records.of(build).is_some(), "`{build}` has no counts; see CONTRIBUTING.md");
        }
    }
}
