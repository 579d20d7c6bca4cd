//! Keeps new internals out of the released API.
//!
//! A `#[doc(hidden)]` member of a released type is released with it, and must then be kept after our own crates have
//! stopped using it. The types of internal crates therefore gain no such members, apart from listed exceptions.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::facts::{Api, Facts};

/// The file beside the lists that names the exceptions.
pub(super) const EXCEPTIONS: &str = "hidden-exceptions.txt";

/// Reads one path from each line. A `#` starts a comment.
pub(super) fn read_exceptions(lists_dir: &Path) -> Result<BTreeSet<String>> {
    let file = lists_dir.join(EXCEPTIONS);
    if !file.exists() {
        return Ok(BTreeSet::new());
    }

    let text = fs::read_to_string(&file).with_context(|| format!("read `{}`", file.display()))?;
    let paths = text.lines().filter_map(|line| line.split('#').next()).map(str::trim);
    Ok(paths.filter(|path| !path.is_empty()).map(str::to_owned).collect())
}

/// Describes the hidden members that released types have gained outside `released_crates`, and the unused exceptions.
pub(super) fn new_members(
    released: &Facts,
    current: &Api,
    released_crates: &[&str],
    exceptions: &BTreeSet<String>,
) -> Vec<String> {
    let known: BTreeSet<&str> = released.iter().map(|fact| fact.path.as_str()).collect();
    let has_released_type =
        |path: &str| path.rsplit_once("::").is_some_and(|(owner, _)| known.contains(owner));
    let added: BTreeSet<String> = current
        .hidden_members
        .iter()
        .filter(|(_, crate_name)| !released_crates.contains(&crate_name.as_str()))
        .filter(|(path, _)| !known.contains(path.as_str()) && has_released_type(path))
        .map(|(path, _)| path.clone())
        .collect();

    let forbidden = added.difference(exceptions).map(|path| {
        format!(
            "new hidden member: {path}\n    use a function or a trait that is not exported, or add it to {EXCEPTIONS}"
        )
    });
    let unused = exceptions
        .difference(&added)
        .map(|path| format!("unused exception: {path}\n    remove it from {EXCEPTIONS}"));
    forbidden.chain(unused).collect()
}
