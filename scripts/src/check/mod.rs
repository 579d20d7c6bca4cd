//! `cargo xtask test` and `cargo xtask check`: the order of the steps, and which of them run concurrently.
//!
//! Cluster tests mostly wait for real timers. The linters and the simulator do not depend on real time, so they run
//! meanwhile at low priority.

mod cargo_test;
mod cost;
pub(crate) mod demo;
mod dependencies;
pub(crate) mod lint;
mod long;
pub(crate) mod previous;
mod properties;
mod quick;
mod scratch;
mod suite;
mod timings;

use anyhow::{Context, Result, bail, ensure};

use self::suite::{Build, Level, Suite};
use self::timings::Timings;
use crate::run::{command, run, target_dir, tools_dir};
use crate::tools;

/// The number of seeds that `--long` searches by default.
const LONG_SEEDS: u64 = 20;

/// The arguments of `cargo xtask check`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Options<'a> {
    install: bool,
    skip_quick: bool,
    long: bool,
    seeds: Option<u64>,
    /// Parts of test names. With any, only the matching tests run.
    filters: Vec<&'a str>,
}

impl<'a> Options<'a> {
    fn parse(arguments: &[&'a str]) -> Result<Self> {
        let (mut options, mut arguments) = (Options::default(), arguments.iter().copied());
        while let Some(argument) = arguments.next() {
            match argument {
                "--install" => options.install = true,
                "--skip-quick" => options.skip_quick = true,
                "--long" => options.long = true,
                "--seeds" => {
                    let seeds = arguments.next().and_then(|seeds| seeds.parse().ok());
                    options.seeds = Some(seeds.context("`--seeds` needs a number")?);
                }
                flag if flag.starts_with('-') => bail!("unknown option `{flag}`; see `cargo xtask help`"),
                filter => options.filters.push(filter),
            }
        }
        Ok(options)
    }

    fn level(&self) -> Level {
        if self.long {
            Level::Long
        } else if self.skip_quick {
            Level::Remaining
        } else if self.filters.is_empty() {
            Level::Regular
        } else {
            Level::All
        }
    }

    fn seeds(&self) -> Option<u64> {
        self.seeds.or((self.long && self.filters.is_empty()).then_some(LONG_SEEDS))
    }
}

/// Runs the tests that need neither root, nor other programs, nor the simulator.
pub(crate) fn test(arguments: &[&str]) -> Result<()> {
    let (build, filters) = match arguments {
        ["--optimized", filters @ ..] => (Build::Optimized, filters),
        filters => (Build::Quick, filters),
    };

    Timings::report(|timings| {
        match build {
            Build::Quick => timings.step("download the test runner", tools::download_nextest)?,
            Build::Optimized => timings.step("install the test runner", tools::install_nextest)?,
        }
        if tools::nextest().is_none() {
            return cargo_test::run_quick(filters, timings);
        }

        timings.step("build the tests", || build.run(Level::Quick))?;
        test_product(timings, Level::Quick, filters)?;
        ensure!(timings.has_tests(), "no test matches {filters:?}");
        Ok(())
    })
}

/// Runs the regular checks, or the long ones. They continue after a failure, so that one run reports everything.
pub(crate) fn check(arguments: &[&str]) -> Result<()> {
    let options = Options::parse(arguments)?;
    let level = options.level();

    Timings::report(|timings| {
        timings.step("install the test runner", tools::install_nextest)?;
        concurrently(
            || timings.step("build the tests", || Build::Optimized.run(level)),
            || if options.install { timings.step("install tools", tools::install) } else { Ok(()) },
        )?;
        // The test would otherwise build it while others wait for timers.
        if options.long && options.filters.is_empty() {
            timings.step("build the previous release", || previous::binary().map(drop))?;
        }

        concurrently(
            || {
                let tested = test_product(timings, level, &options.filters);
                tested.and(match level {
                    Level::Long => test_properties(timings, &options.filters),
                    _ if options.filters.is_empty() => count_instructions(timings),
                    _ => Ok(()),
                })
            },
            || simulate_and_lint(timings, level, &options),
        )?;
        ensure!(timings.has_tests(), "no test matches {:?}", options.filters);
        Ok(())
    })
}

fn test_product(timings: &Timings, level: Level, filters: &[&str]) -> Result<()> {
    let _turn = Suite::Product.await_turn()?;
    timings.step("unit and end-to-end tests", || Suite::Product.run(level, filters, timings))
}

fn test_properties(timings: &Timings, filters: &[&str]) -> Result<()> {
    let _turn = Suite::Product.await_turn()?;
    let outcomes = long::PROPERTY_SEEDS.map(|seed| {
        let name = format!("property tests with PROPTEST_RNG_SEED={seed}");
        timings.step(&name, || Suite::Properties(seed).run(Level::Long, filters, timings))
    });

    outcomes.into_iter().collect()
}

fn count_instructions(timings: &Timings) -> Result<()> {
    let _turn = Suite::Product.await_turn()?;
    timings.step("instruction counts", cost::check)
}

/// Builds the binary that `check` tests, and compares its instruction counts with the recorded ones or records them.
pub(crate) fn cost(record: bool) -> Result<()> {
    build_optimized("grapevine", "tests")?;
    if record { cost::record() } else { cost::check() }
}

fn simulate_and_lint(timings: &Timings, level: Level, options: &Options<'_>) -> Result<()> {
    let simulate = || {
        timings.step("simulator tests", || Suite::Simulator.run(level, &options.filters, timings))?;
        options.seeds().map_or(Ok(()), |seeds| timings.step("seed search", || search_seeds(seeds)))
    };
    let linters = if options.long { &lint::LONG_STEPS[..] } else { &lint::STEPS[..] };

    concurrently(simulate, || if options.filters.is_empty() { run_linters(timings, linters) } else { Ok(()) })
}

/// Runs the checks that run no Rust test.
pub(crate) fn lint() -> Result<()> {
    Timings::report(|timings| run_linters(timings, &[&lint::STEPS[..], &lint::LONG_STEPS[..]].concat()))
}

fn run_linters(timings: &Timings, steps: &[lint::Step]) -> Result<()> {
    let outcomes = Vec::from_iter(steps.iter().map(|&(name, step)| timings.step(name, step)));
    outcomes.into_iter().collect()
}

/// Runs both to their end, and fails if either does.
fn concurrently(
    first: impl FnOnce() -> Result<()>,
    second: impl FnOnce() -> Result<()> + Send,
) -> Result<()> {
    std::thread::scope(|scope| {
        let second = scope.spawn(second);
        first().and(second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Simulates three nodes under all faults, for two minutes with each seed.
fn search_seeds(seeds: u64) -> Result<()> {
    run_simulator(&["hunt", "three-nodes", "--minutes", "2", "--seeds", &format!("0..{seeds}")])
}

/// Builds the simulator as its tests do, and runs it.
pub(crate) fn sim(arguments: &[&str]) -> Result<()> {
    build_optimized("grapevine-sim", "simulator")?;
    run_simulator(arguments)
}

/// Builds the binary that the end-to-end tests of `check` run, and prints its path.
pub(crate) fn binary() -> Result<()> {
    let copy = target_dir().join("optimized/grapevine");
    build_optimized("grapevine", "tests")?;

    // The next plain build replaces the original. A rename leaves the previous copy to the processes that run it.
    let partial = copy.with_extension("partial");
    std::fs::create_dir_all(target_dir().join("optimized"))?;
    std::fs::copy(target_dir().join("debug/grapevine"), &partial).context("copy the binary")?;
    std::fs::rename(&partial, &copy).with_context(|| format!("replace `{}`", copy.display()))?;

    println!("{}", std::path::absolute(copy)?.display());
    Ok(())
}

/// Builds a program. Selecting a test target as well selects the features of the dependencies that the tests use.
fn build_optimized(program: &str, test: &str) -> Result<()> {
    run(command("cargo", &["build", "--bin", program, "--test", test]).args(Build::Optimized.arguments()))
}

fn run_simulator(arguments: &[&str]) -> Result<()> {
    run(command("nice", &["-n", "19"]).arg(target_dir().join("debug/grapevine-sim")).args(arguments))
}

/// Runs the fleet test with this many machines, a minimal Debian, and optionally an older release to downgrade to.
pub(crate) fn fleet(machines: &str, old: Option<&str>) -> Result<()> {
    let mut test = command(
        "cargo",
        &["test", "--locked", "--test", "tests", "deployment::fleet::", "--", "--nocapture"],
    );
    test.env("GRAPEVINE_TOOLS", tools_dir()).env("MACHINE_ROOT", tools::bare_debian()?);
    let old = old.map(std::path::absolute).transpose()?;
    run(test.env("FLEET_MACHINES", machines).envs(old.map(|old| ("FLEET_OLD", old))))
}

/// Runs the reference host on the build of `check`, and optionally records its logs.
pub(crate) fn reference_host(record: bool) -> Result<()> {
    let mut test = command("cargo", &["test", "--test", "tests"]);
    test.args(Build::Optimized.arguments()).args(["reference_host::live::", "--", "--nocapture"]);
    test.env("GRAPEVINE_TOOLS", tools_dir()).env("CI", "true");

    run(test.envs(record.then_some(("RECORD_REFERENCE_HOST", "1"))))
}

#[cfg(test)]
mod tests {
    use super::{Level, Options, concurrently};

    #[test]
    fn a_failure_of_either_concurrent_step_fails_the_check() {
        let fail = || anyhow::bail!("failed");
        let pass = || Ok(());

        assert!(concurrently(pass, pass).is_ok());
        assert!(concurrently(fail, pass).is_err());
        assert!(concurrently(pass, fail).is_err());
    }

    #[test]
    fn long_tests_run_on_request_or_by_name() {
        for (arguments, level, seeds) in [
            (&[][..], Level::Regular, None),
            (&["--skip-quick"], Level::Remaining, None),
            (&["--long"], Level::Long, Some(20)),
            (&["--long", "cold"], Level::Long, None),
            (&["cold"], Level::All, None),
        ] {
            let options = Options::parse(arguments).unwrap();
            assert_eq!((options.level(), options.seeds()), (level, seeds), "{arguments:?}");
        }
    }

    #[test]
    fn options_are_accepted_in_any_order_and_mistakes_are_rejected() {
        let expected =
            Options { install: true, seeds: Some(20), filters: vec!["backup"], ..Options::default() };
        assert_eq!(Options::parse(&["--seeds", "20", "backup", "--install"]).unwrap(), expected);
        for arguments in [&["--seeds"][..], &["--seeds", "many"], &["--instal"]] {
            assert!(Options::parse(arguments).is_err(), "{arguments:?}");
        }
    }
}
