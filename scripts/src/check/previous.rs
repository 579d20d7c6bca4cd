//! Builds the binary of the previous release, from which `tests/rolling_upgrade.rs` upgrades a cluster.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::run::{cache_dir, command, root, run, target_dir};

/// The file with the commit of the previous release.
const COMMIT_FILE: &str = "tests/releases/commit.txt";

/// The path in `PREVIOUS_BINARY`, or else that of a build of the recorded commit, which all checkouts share.
pub(crate) fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("PREVIOUS_BINARY") {
        return Ok(path.into());
    }

    let commit =
        fs::read_to_string(root().join(COMMIT_FILE)).with_context(|| format!("read `{COMMIT_FILE}`"))?;
    let commit = commit.trim();
    let dir = std::path::absolute(cache_dir().unwrap_or_else(target_dir).join("releases").join(commit))?;
    fs::create_dir_all(&dir).with_context(|| format!("create `{}`", dir.display()))?;
    let turn = File::create(dir.join("lock"))?;
    turn.lock()?;

    let binary = dir.join("grapevine");
    if !binary.exists() {
        build(commit, &dir.join("source"), &binary)?;
    }
    Ok(binary)
}

/// An interrupted build continues in `source`. Only the binary is kept after a complete one.
fn build(commit: &str, source: &Path, binary: &Path) -> Result<()> {
    fs::create_dir_all(source)?;
    let archive = source.join("source.tar");
    run(command("git", &["archive", commit, "--output"]).arg(&archive)).context(
        "failed to export the previous release; run `git fetch --unshallow`, or set PREVIOUS_BINARY",
    )?;
    run(command("tar", &["--extract", "--file"]).arg(&archive).current_dir(source))?;

    let mut cargo =
        command("cargo", &["build", "--locked", "--profile=quick", "--bin=grapevine", "--target-dir=target"]);
    // The release names its own toolchain.
    run(cargo.current_dir(source).env_remove("RUSTUP_TOOLCHAIN"))?;

    fs::rename(source.join("target/quick/grapevine"), binary).context("keep the binary")?;
    fs::remove_dir_all(source).with_context(|| format!("delete `{}`", source.display()))
}
