//! Runs the simulator's executable, and checks its verdicts.

use std::ffi::OsStr;
use std::ops::Range;
use std::process::Command;

use grapevine_simulations::hunt::{Hunt, Verdict};
use tempfile::NamedTempFile;

/// A seed search with one job. `scenario` is a name or a path, and `options` are separated by spaces.
pub(crate) fn search(scenario: impl AsRef<OsStr>, options: &str) -> Hunt {
    let mut arguments = vec![scenario.as_ref().to_owned()];
    arguments.extend(options.split_whitespace().map(Into::into));
    Hunt { program: env!("CARGO_BIN_EXE_grapevine-sim").into(), arguments, twice: false, jobs: 1 }
}

/// Runs the simulator, and returns its exit code and all its output.
pub(crate) fn simulate(arguments: &[&str]) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_grapevine-sim")).args(arguments).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Asserts that no seed violates an invariant.
pub(crate) fn assert_holds(search: &Hunt, seeds: Range<u64>) {
    if let Some((seed, verdict)) = search.run(seeds, false, &|_, _| ()).unwrap().first() {
        panic!("{:?}, seed {seed}: {verdict}", search.arguments);
    }
}

/// Also asserts that two runs of each seed have identical events.
pub(crate) fn assert_holds_and_replays(search: &Hunt, seeds: Range<u64>) {
    assert_holds(&Hunt { twice: true, ..search.clone() }, seeds);
}

/// Whether a run violated the invariant with this name; see `src/invariant.rs`.
pub(crate) fn violates(verdict: &Verdict, invariant: &str) -> bool {
    matches!(verdict, Verdict::Broken(output) if output.contains(&format!("[{invariant}]")))
}

/// Asserts that an injected bug violates an invariant, and returns the first seed in which it does.
pub(crate) fn assert_detects(search: &Hunt, seeds: Range<u64>, bug: &str, invariant: &str) -> u64 {
    first_detection(search, seeds, bug, invariant)
        .unwrap_or_else(|| panic!("`{bug}` did not violate {invariant} in any seed"))
}

/// The first seed in which an injected bug violates an invariant.
pub(crate) fn first_detection(search: &Hunt, seeds: Range<u64>, bug: &str, invariant: &str) -> Option<u64> {
    let mut search = search.clone();
    search.arguments.extend(["--canary".into(), bug.into()]);
    for seed in seeds {
        let verdict = search.judge(seed, &[]).unwrap();
        println!("seed {seed}: {verdict}");
        assert!(matches!(verdict, Verdict::Held(_) | Verdict::Broken(_)), "the simulator failed");
        if violates(&verdict, invariant) {
            return Some(seed);
        }
    }
    None
}

/// A temporary site file.
pub(crate) fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

pub(crate) fn path(file: &NamedTempFile) -> &str {
    file.path().to_str().unwrap()
}
