//! Builds and runs tests with `cargo nextest`. `.config/nextest.toml` says which tests are quick.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::lint::ALL_OF_XTASK;
use super::scratch;
use super::timings::Timings;
use crate::run::{command, root, run, target_dir, tools_dir};
use crate::tools;

/// Which tests of a suite run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Quick,
    /// Those that are not quick.
    Remaining,
    All,
}

/// Tests that are built together. Both suites use the same build of the third-party crates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suite {
    Product,
    /// It is built separately, because it needs optimization, and features that the shipped binary must not have.
    Simulator,
}

impl Suite {
    /// The arguments of cargo that select the suite's packages.
    pub(super) fn selection(self) -> &'static [&'static str] {
        match self {
            Suite::Product => &["--locked", "--workspace", ALL_OF_XTASK, "--exclude=grapevine-simulations"],
            Suite::Simulator => {
                &["--locked", "--package=grapevine-simulations", "--config=.cargo/simulation.toml"]
            }
        }
    }

    /// The profile in `.config/nextest.toml`.
    fn profile(self) -> &'static str {
        match self {
            Suite::Product => "product",
            Suite::Simulator => "simulator",
        }
    }

    /// The list of test binaries. With it, a run does not wait for cargo's lock while the other suite is built.
    fn binaries(self) -> PathBuf {
        target_dir().join(format!("{}-tests.json", self.profile()))
    }

    fn nextest(self, arguments: &[&str]) -> Command {
        let mut nextest = command("nice", &["-n", if self == Suite::Simulator { "19" } else { "0" }]);
        nextest.arg(tools::nextest()).arg("nextest").args(arguments);
        nextest
    }

    pub(super) fn build(self) -> Result<()> {
        let mut list = self.nextest(&["list", "--list-type=binaries-only", "--message-format=json"]);
        run(list.args(self.selection()).stdout(File::create(self.binaries())?))
    }

    /// Runs the built tests whose names contain one of the filters, or all if there are none.
    pub(super) fn run(self, level: Level, filters: &[&str], timings: &Timings) -> Result<()> {
        let mut tests =
            self.nextest(&["run", "--profile", self.profile(), "--no-tests=pass", "--hide-progress-bar"]);
        tests.arg("--binaries-metadata").arg(self.binaries()).args(filters);
        if level == Level::Quick {
            // A quick test that needs a tool fails even where the tool is installed.
            tests.env("GRAPEVINE_TOOLS", target_dir().join("no-tools"));
        } else {
            tests.env("GRAPEVINE_TOOLS", tools_dir()).arg("--ignore-default-filter");
        }
        if level == Level::Remaining {
            tests.arg("--filterset=not default()");
        }
        // The runner hides the output of passing tests, so a test that cannot run here must fail instead of being skipped.
        tests.env("CI", "true").env("TMPDIR", scratch::choose()?);
        let report = root().join("target/nextest").join(self.profile()).join("junit.xml");
        // There is no report before the first run.
        let _ = std::fs::remove_file(&report);
        let outcome = run(&mut tests);
        timings.add_tests(&std::fs::read_to_string(report).unwrap_or_default());
        outcome
    }
}
