//! Checks that what earlier releases stored, answered and documented still holds.
//!
//! `VERSION.jsonl` has a release's inputs with their answers. An answer may gain fields. Any other difference must be
//! listed in `corrections.toml`. CONTRIBUTING.md explains how to record a release.

pub mod addresses;
mod answers;
mod cases;
mod collect;
mod differences;
mod names;
pub mod release;
pub mod senders;
mod stores;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::Deserialize;

use self::answers::{Outcome, answers};
use self::cases::{Case, Input};
use self::differences::differences;
use self::release::{Binary, Version, folder, is_recording};

/// The content of `corrections.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Corrections {
    corrections: Vec<Correction>,
}

/// Differences that have the same reason.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Correction {
    reason: String,
    differences: Vec<String>,
}

fn file_of(release: Version) -> PathBuf {
    folder().join(format!("{release}.jsonl"))
}

#[test]
fn the_inputs_of_each_release_keep_their_answers() {
    let binary = Binary::tested();
    if is_recording() {
        return record(&binary);
    }

    let releases = Version::recorded();
    assert!(!releases.is_empty(), "no release is recorded");

    let mut listed: BTreeSet<String> = listed_differences();
    let mut unlisted: Vec<String> = Vec::new();
    for version in releases {
        let cases: Vec<Case> = cases::read(&file_of(version));

        for (case, outcome) in cases.iter().zip(answers(&binary.path, &cases)) {
            let prefix: String = format!("{version} {}:", case.name);
            let found: Vec<String> = match outcome {
                Outcome::Answered(answer) => differences(&prefix, &case.answer, &answer),
                Outcome::Rejected(error) => vec![format!("{prefix} is rejected: {}", error.trim())],
                Outcome::Skipped => listed.iter().filter(|line| line.starts_with(&prefix)).cloned().collect(),
            };
            unlisted.extend(found.into_iter().filter(|line| !listed.remove(line)));
        }
    }

    assert!(
        unlisted.is_empty() && listed.is_empty(),
        "These answers have changed. Restore them, or list them in tests/releases/corrections.toml if they were wrong:\n{}\n\
         These entries of that file no longer apply:\n{}",
        as_entries(&unlisted),
        as_entries(&listed)
    );
}

fn listed_differences() -> BTreeSet<String> {
    let text: String = std::fs::read_to_string(folder().join("corrections.toml")).unwrap();
    let file: Corrections = toml::from_str(&text).unwrap();

    let mut listed: BTreeSet<String> = BTreeSet::new();
    for Correction { reason, differences } in file.corrections {
        assert!(!reason.trim().is_empty(), "these differences have no reason: {differences:#?}");
        listed.extend(differences);
    }
    listed
}

/// Formats lines as the elements of a TOML array.
fn as_entries<'a>(lines: impl IntoIterator<Item = &'a String>) -> String {
    lines.into_iter().map(|line| format!("  {},\n", toml::Value::from(line.as_str()))).collect()
}

/// Writes the file of the binary's release, with the inputs that it accepts, and shortens those of earlier releases.
fn record(binary: &Binary) {
    let path = file_of(binary.version);
    assert!(!path.exists(), "`{}` exists, and a release is recorded only once", path.display());

    let text: String = std::fs::read_to_string(folder().join("written.toml")).unwrap();
    let written: BTreeMap<String, Input> = toml::from_str(&text).unwrap();
    let mut cases: Vec<Case> = collect::cases(&binary.path);
    cases.extend(written.into_iter().map(|(name, input)| Case::new(name, input)));

    let outcomes: Vec<Outcome> = answers(&binary.path, &cases);
    let mut accepted: Vec<Case> = Vec::new();
    for (case, outcome) in cases.into_iter().zip(outcomes) {
        match outcome {
            Outcome::Answered(answer) => accepted.push(Case { answer, ..case }),
            Outcome::Rejected(error) => println!("left out `{}`: {}", case.name, error.trim()),
            Outcome::Skipped => panic!("recording needs a browser; run `cargo xtask tools`"),
        }
    }

    for earlier in Version::recorded().into_iter().map(file_of) {
        cases::write(&earlier, &cases::stored(cases::read(&earlier)));
    }
    cases::write(&path, &accepted);
}
