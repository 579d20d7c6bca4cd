//! The checks that run no Rust test.

use anyhow::{Context, Result, ensure};

use super::dependencies;
use crate::run::{command, low_priority, run, tools_dir};
use crate::{order, tidy, tools, version};

/// The checks run from a minimal build of this program, but check it with all features.
pub(super) const ALL_OF_XTASK: &str = "--features=xtask/nodes";

pub(super) type Step = (&'static str, fn() -> Result<()>);

/// The steps, the quick ones first.
pub(super) const STEPS: [Step; 6] = [
    ("formatting", || cargo(&["fmt", "--all", "--check"])),
    ("house rules", house_rules),
    ("dependency graph", dependencies::check),
    ("licences, bans and sources", deny),
    ("web UI", page),
    ("clippy", || {
        cargo(&["clippy", "--workspace", ALL_OF_XTASK, "--all-targets", "--locked", "--", "-D", "warnings"])
    }),
];

/// The steps that CI leaves to `check --long`.
pub(super) const LONG_STEPS: [Step; 1] = [("documentation", documentation)];

/// Checks the rules for source files, the order of imports and the version, without compiling the workspace.
pub(crate) fn house_rules() -> Result<()> {
    tidy::check()?;
    order::check()?;
    version::check()
}

/// Checks the links and the markup of the doc comments.
fn documentation() -> Result<()> {
    let arguments = ["doc", "--workspace", ALL_OF_XTASK, "--no-deps", "--locked", "--document-private-items"];

    // No crate is published, so the documentation always includes the private items to which it links.
    run(low_priority("cargo", &arguments)
        .env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links"))
}

/// Checks that the embedded web UI matches its source, and runs its tests.
fn page() -> Result<()> {
    run(low_priority("node", &["node/page/build.mjs", "--check"]).env("GRAPEVINE_TOOLS", tools_dir()))
}

fn cargo(arguments: &[&str]) -> Result<()> {
    run(&mut low_priority("cargo", arguments))
}

/// Checks the locked dependencies against the RustSec database. It is not among the steps, because it downloads
/// the database, and its result changes without a commit.
pub(crate) fn advisories() -> Result<()> {
    let program = tools::cargo_deny().context("cargo-deny is not installed; run `cargo xtask tools`")?;
    run(&mut command(&program.to_string_lossy(), &["--locked", "check", "advisories"]))
}

/// Checks licences, bans and sources.
fn deny() -> Result<()> {
    let Some(program) = tools::cargo_deny() else {
        let problem = "cargo-deny is not installed; run `cargo xtask tools`";
        ensure!(!is_ci(), "{problem}");
        eprintln!("SKIPPED licences, bans and sources: {problem}");
        return Ok(());
    };
    // It reads the manifests of all locked packages, including those that this platform does not build.
    cargo(&["fetch", "--locked"])?;
    let arguments = ["--locked", "--offline", "check", "bans", "licenses", "sources"];
    run(&mut command(&program.to_string_lossy(), &arguments))
}

/// Whether this is a CI run, in which nothing may be skipped.
fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| !["", "0", "false"].contains(&value.as_str()))
}
