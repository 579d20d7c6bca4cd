//! Checks the dependency graph: which crates may use which, and that all tests share one build of third-party crates.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use crate::run::{command, output};

/// Packages with the dependencies that they must not have. Cargo rejects those that would form a cycle.
const FORBIDDEN: [(&str, &[&str]); 10] = [
    ("grapevine-agent", &["grapevine-gossip", "grapevine-storage"]),
    ("grapevine-pipeline", &["grapevine-gossip", "grapevine-storage"]),
    ("grapevine-ingest", &["grapevine-agent"]),
    ("grapevine-server", &["grapevine-agent"]),
    ("grapevine-loki", &["grapevine-agent"]),
    ("grapevine-gossip", &["grapevine-storage", "grapevine-logql"]),
    ("grapevine-storage", &["grapevine-gossip", "grapevine-logql"]),
    ("grapevine-logql", &["grapevine-storage", "grapevine-gossip", "tokio"]),
    ("grapevine-ruler", &["grapevine-storage", "grapevine-gossip", "tokio"]),
    ("grapevine-simulations", &["grapevine", "grapevine-loki"]),
];

pub(super) fn check() -> Result<()> {
    for (package, forbidden) in FORBIDDEN {
        for line in tree(&["--edges=normal,build", "--package", package])? {
            let name = line.split(' ').next().unwrap_or_default();
            ensure!(!forbidden.contains(&name), "`{package}` must not depend on `{name}`");
        }
    }

    // As in the build of the tests, the macro crate is only a dependency of the others.
    let all = tree(&["--workspace", "--all-features", "--exclude=grapevine-macros"])?;
    let shared = tree(&["--package=grapevine-test-support"])?;
    // Our own crates are listed with their path.
    let others: Vec<&String> = all.difference(&shared).filter(|line| !line.contains(" (/")).collect();
    ensure!(
        others.is_empty(),
        "add these crates or features to scripts/test-support/Cargo.toml: {others:#?}"
    );
    Ok(())
}

/// The selected packages and their dependencies, each with its version and features.
fn tree(selection: &[&str]) -> Result<BTreeSet<String>> {
    let (succeeded, text) =
        output(command("cargo", &["tree", "--locked", "--prefix=none", "--format={p} {f}"]).args(selection))?;
    ensure!(succeeded, "`cargo tree {}` failed", selection.join(" "));
    Ok(text
        .lines()
        .filter(|line| !line.is_empty())
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect())
}
