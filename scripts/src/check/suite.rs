//! Builds and runs tests with `cargo nextest`.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::lint::ALL_OF_XTASK;
use super::timings::Timings;
use super::{long, properties, quick, scratch};
use crate::run::{command, lock, root, run, target_dir, tools_dir};
use crate::tools;

/// Which tests of a suite run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Quick,
    /// Those that are neither quick nor long.
    Remaining,
    /// All but the long ones.
    Regular,
    /// The simulator's tests in modules named `long`, and the slowest end-to-end tests.
    Long,
    All,
}

impl Level {
    /// The list of test binaries. With it, a run does not wait for cargo's lock while a linter holds it.
    fn binaries(self) -> PathBuf {
        target_dir().join(format!("{self:?}-tests.json"))
    }
}

/// How the workspace is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Build {
    /// The profile `quick`, without the simulator. The demo uses it too.
    Quick,
    /// It has the simulator and its dormant injected bugs. It takes longer, but its nodes need far less CPU time.
    Optimized,
}

impl Build {
    /// The arguments of cargo.
    pub(super) fn arguments(self) -> Vec<&'static str> {
        let choice: &[&str] = match self {
            Build::Quick => &["--exclude=grapevine-simulations", "--profile=quick"],
            Build::Optimized if is_incremental() => &["--config=.cargo/optimized.toml"],
            Build::Optimized => &["--config=.cargo/optimized.toml", "--config=.cargo/whole-crates.toml"],
        };

        [&["--locked", "--workspace", ALL_OF_XTASK, "--exclude=grapevine-macros"], choice].concat()
    }

    pub(super) fn run(self, level: Level) -> Result<()> {
        let mut list =
            Suite::Product.nextest(&["list", "--list-type=binaries-only", "--message-format=json"]);
        // Nextest has profiles of its own.
        let arguments = self.arguments().into_iter().map(|word| word.replace("--profile", "--cargo-profile"));

        run(list.args(arguments).stdout(File::create(level.binaries())?))
    }
}

/// Whether the optimized build is incremental, which that of CI is not.
pub(super) fn is_incremental() -> bool {
    std::env::var_os("CARGO_INCREMENTAL").is_none_or(|value| value != "0")
}

/// Tests that run together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suite {
    Product,
    /// Its tests do not depend on real time, so they run at low priority.
    Simulator,
    /// The property tests, with this seed.
    Properties(u64),
}

impl Suite {
    /// The filterset of `cargo nextest`.
    fn filterset(self, level: Level) -> Result<String> {
        let simulator = "package(grapevine-simulations)";
        let (long, quick) = (long::filterset(), quick::filterset());

        Ok(match (self, level) {
            (Suite::Simulator, Level::Quick) => "none()".to_owned(),
            (Suite::Simulator, Level::Remaining | Level::Regular) => format!("{simulator} and not {long}"),
            (Suite::Simulator, Level::Long) => format!("{simulator} and {long}"),
            (Suite::Simulator, Level::All) => simulator.to_owned(),
            (Suite::Product, Level::Quick) => format!("not {simulator} and not {long} and ({quick})"),
            (Suite::Product, Level::Remaining) => format!("not {simulator} and not {long} and not ({quick})"),
            (Suite::Product, Level::Regular) => format!("not {simulator} and not {long}"),
            (Suite::Product, Level::Long) => format!("not {simulator} and {long}"),
            (Suite::Product, Level::All) => format!("not {simulator}"),
            (Suite::Properties(_), _) => properties::filterset()?,
        })
    }

    /// The profile in `.config/nextest.toml`.
    fn profile(self) -> &'static str {
        match self {
            Suite::Product | Suite::Properties(_) => "product",
            Suite::Simulator => "simulator",
        }
    }

    fn nextest(self, arguments: &[&str]) -> Command {
        let mut nextest = command("nice", &["-n", if self == Suite::Simulator { "19" } else { "0" }]);
        nextest
            .arg(tools::nextest().unwrap_or_else(|| "cargo-nextest".into()))
            .arg("nextest")
            .args(arguments);
        nextest
    }

    /// Waits until no other command runs tests of this suite. Two runs at once would starve the nodes of each other.
    pub(super) fn await_turn(self) -> Result<File> {
        lock(self.profile())
    }

    /// Runs the built tests whose names contain one of the filters, or all if there are none.
    pub(super) fn run(self, level: Level, filters: &[&str], timings: &Timings) -> Result<()> {
        let mut tests =
            self.nextest(&["run", "--profile", self.profile(), "--no-tests=pass", "--hide-progress-bar"]);
        tests.arg("--binaries-metadata").arg(level.binaries()).args(filters);
        tests.arg(format!("--filterset={}", self.filterset(level)?));
        set_environment(&mut tests, level)?;
        if let Suite::Properties(seed) = self {
            tests.env("PROPTEST_RNG_SEED", seed.to_string());
        }

        let report = root().join("target/nextest").join(self.profile()).join("junit.xml");
        // There is no report before the first run.
        let _ = std::fs::remove_file(&report);
        let outcome = run(&mut tests);
        timings.add_tests(&std::fs::read_to_string(report).unwrap_or_default());
        outcome
    }
}

pub(super) fn set_environment(tests: &mut Command, level: Level) -> Result<()> {
    // A quick test that needs a tool fails even where the tool is installed.
    let tools = if level == Level::Quick { target_dir().join("no-tools") } else { tools_dir() };

    // The runner hides the output of passing tests, so a test that cannot run here must fail instead of being skipped.
    tests.env("GRAPEVINE_TOOLS", tools).env("CI", "true").env("TMPDIR", scratch::choose()?);
    Ok(())
}
