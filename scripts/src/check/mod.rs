//! `cargo xtask test` and `cargo xtask check`: the order of the steps, and which of them run concurrently.
//!
//! Cluster tests mostly wait for real timers. The simulator does not depend on real time, so it is built and tested
//! meanwhile at low priority.

mod dependencies;
pub(crate) mod lint;
mod scratch;
mod suite;
mod timings;

use anyhow::{Context, Result, bail};

use self::suite::{Level, Suite};
use self::timings::Timings;
use crate::run::{command, run, target_dir, tools_dir};
use crate::tools;

/// The arguments of `cargo xtask check`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Options<'a> {
    install: bool,
    skip_quick: bool,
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
}

/// Runs the tests that need neither root nor other programs.
pub(crate) fn test(filters: &[&str]) -> Result<()> {
    Timings::report(|timings| {
        timings.step("install the test runner", tools::install_nextest)?;
        run_tests(timings, Level::Quick, filters, None)
    })
}

/// Runs all checks, the quick ones first.
pub(crate) fn check(arguments: &[&str]) -> Result<()> {
    let options = Options::parse(arguments)?;
    Timings::report(|timings| {
        timings
            .step("install tools", if options.install { tools::install } else { tools::install_nextest })?;
        if options.filters.is_empty() {
            lint::STEPS.into_iter().try_for_each(|(name, step)| timings.step(name, step))?;
        }
        let level = if options.skip_quick { Level::Remaining } else { Level::All };
        run_tests(timings, level, &options.filters, options.seeds)
    })
}

/// Both suites run even after a failure, so that one long run reports every failing test.
fn run_tests(timings: &Timings, level: Level, filters: &[&str], seeds: Option<u64>) -> Result<()> {
    timings.step("build the tests", || Suite::Product.build())?;
    let simulate = || {
        timings.step("build the simulator (concurrent)", || Suite::Simulator.build())?;
        timings.step("simulator tests (concurrent)", || Suite::Simulator.run(level, filters, timings))?;
        seeds.map_or(Ok(()), |seeds| timings.step("seed search (concurrent)", || search_seeds(seeds)))
    };
    std::thread::scope(|scope| {
        let simulated = scope.spawn(simulate);
        let tested =
            timings.step("unit and end-to-end tests", || Suite::Product.run(level, filters, timings));
        tested.and(simulated.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    anyhow::ensure!(timings.has_tests(), "no test matches {filters:?}");
    Ok(())
}

/// Simulates three nodes under all faults, for two minutes with each seed. Each seed runs twice, and all events are compared.
fn search_seeds(seeds: u64) -> Result<()> {
    run_simulator(&["hunt", "three-nodes", "--minutes", "2", "--twice", "--seeds", &format!("0..{seeds}")])
}

/// Builds the simulator as its tests do, and runs it.
pub(crate) fn sim(arguments: &[&str]) -> Result<()> {
    // Selecting a test target selects the features of the dependencies that the tests use.
    run(command("cargo", &["build", "--bins", "--test=simulator"]).args(Suite::Simulator.selection()))?;
    run_simulator(arguments)
}

fn run_simulator(arguments: &[&str]) -> Result<()> {
    run(command("nice", &["-n", "19"]).arg(target_dir().join("debug/grapevine-sim")).args(arguments))
}

/// Runs the fleet test with this many machines, a minimal Debian, and optionally an older release to downgrade to.
pub(crate) fn fleet(machines: &str, old: Option<&str>) -> Result<()> {
    let mut test = command("cargo", &["test", "--locked", "--test", "tests", "fleet::", "--", "--nocapture"]);
    test.env("GRAPEVINE_TOOLS", tools_dir()).env("MACHINE_ROOT", tools::bare_debian()?);
    let old = old.map(std::path::absolute).transpose()?;
    run(test.env("FLEET_MACHINES", machines).envs(old.map(|old| ("FLEET_OLD", old))))
}

#[cfg(test)]
mod tests {
    use super::Options;

    #[test]
    fn options_are_accepted_in_any_order_and_mistakes_are_rejected() {
        let expected = Options { install: true, skip_quick: false, seeds: Some(20), filters: vec!["backup"] };
        assert_eq!(Options::parse(&["--seeds", "20", "backup", "--install"]).unwrap(), expected);
        for arguments in [&["--seeds"][..], &["--seeds", "many"], &["--instal"]] {
            assert!(Options::parse(arguments).is_err(), "{arguments:?}");
        }
    }
}
