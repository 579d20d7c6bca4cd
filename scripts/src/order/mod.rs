//! Checks that imports in the node's crates follow the module order in ARCHITECTURE.md and form no large cycles.
//!
//! A module can then be understood without the modules above it. Tests are exempt.

mod imports;
mod map;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};

use self::map::Map;
use crate::run::root;

/// Known violations of the order, as pairs of importer and imported file. A fixed pair must be removed from this list.
const BROKEN: &[(&str, &str)] = &[];

/// Maximum number of files in an import cycle. Such files can be understood only together.
const CIRCLE_MAX: usize = 3;

/// The crates whose top-level modules ARCHITECTURE.md puts in order.
const ORDERED: [&str; 4] = ["node/base", "node/ingest", "node/querier", "node/server"];
/// The further crates to which the cycle limit applies.
const OTHERS: [&str; 7] =
    ["node", "node/access", "node/agent", "node/cluster", "node/loki", "node/pipeline", "node/ruler"];

/// The import graph: each source file, by relative path, with the files that it imports.
type Arrows = BTreeMap<String, BTreeSet<String>>;

/// Checks the node's sources.
pub(crate) fn check() -> Result<()> {
    let document = std::fs::read_to_string(root().join("ARCHITECTURE.md")).context("read ARCHITECTURE.md")?;
    let mut complaints = Vec::new();
    for package in ORDERED.into_iter().chain(OTHERS) {
        let arrows = Map::read(&root().join(package).join("src"))?.arrows()?;
        let mut found = circles(&arrows);
        if ORDERED.contains(&package) {
            let order = stated_order(&document, package)
                .with_context(|| format!("ARCHITECTURE.md has no module order for `{package}`"))?;
            found.extend(folders(&arrows, &order, BROKEN));
        }
        complaints.extend(found.into_iter().map(|complaint| format!("{package}: {complaint}")));
    }
    ensure!(
        complaints.is_empty(),
        "imports violate the module order or form cycles:\n{}",
        complaints.join("\n")
    );
    Ok(())
}

/// The top-level modules of a crate in the order of ARCHITECTURE.md. Each may import only later ones.
fn stated_order<'a>(document: &'a str, package: &str) -> Option<Vec<&'a str>> {
    let list = document.lines().find_map(|line| line.strip_prefix(&format!("- `{package}`: ")))?;
    Some(list.split('`').skip(1).step_by(2).collect())
}

/// The top-level module that a file belongs to.
fn folder(file: &str) -> &str {
    let first = file.split('/').next().unwrap_or(file);
    first.strip_suffix(".rs").unwrap_or(first)
}

/// Reports imports that violate the module order, and exceptions that are no longer needed.
fn folders(arrows: &Arrows, order: &[&str], broken: &[(&str, &str)]) -> Vec<String> {
    let place = |file: &str| order.iter().position(|name| *name == folder(file));
    let mut excused: BTreeSet<(&str, &str)> = broken.iter().copied().collect();
    let mut complaints = Vec::new();
    for (from, to) in
        arrows.iter().flat_map(|(from, all)| all.iter().map(move |to| (from.as_str(), to.as_str())))
    {
        if folder(from) == folder(to) || excused.remove(&(from, to)) {
            continue;
        }
        match (place(from), place(to)) {
            (Some(above), Some(below)) if above < below => {}
            (Some(_), Some(_)) => complaints.push(format!(
                "{from} imports {to}, but `{}` is above `{}`: move the item down, or pass it in",
                folder(to),
                folder(from)
            )),
            (None, _) => complaints
                .push(format!("`{}` is missing from the module order in ARCHITECTURE.md", folder(from))),
            (_, None) => complaints
                .push(format!("`{}` is missing from the module order in ARCHITECTURE.md", folder(to))),
        }
    }
    let mended = excused
        .into_iter()
        .map(|(from, to)| format!("{from} does not import {to} any more: remove the pair from BROKEN"));
    complaints.extend(mended);
    complaints.dedup();
    complaints
}

/// Reports import cycles that exceed the limit.
fn circles(arrows: &Arrows) -> Vec<String> {
    let reached: BTreeMap<&str, BTreeSet<&str>> =
        arrows.keys().map(|file| (file.as_str(), reach(arrows, file))).collect();
    let mut circles = BTreeSet::new();
    for (file, all) in &reached {
        let circle: Vec<&str> = all
            .iter()
            .copied()
            .filter(|other| reached.get(other).is_some_and(|back| back.contains(file)))
            .collect();
        if circle.len() > CIRCLE_MAX {
            circles.insert(circle);
        }
    }
    circles.iter().map(|circle| complaint(arrows, circle)).collect()
}

/// All files that a file imports, directly or transitively.
fn reach<'a>(arrows: &'a Arrows, file: &str) -> BTreeSet<&'a str> {
    let (mut found, mut next) = (BTreeSet::new(), vec![file]);
    while let Some(file) = next.pop() {
        for to in arrows.get(file).into_iter().flatten() {
            if found.insert(to.as_str()) {
                next.push(to);
            }
        }
    }
    found
}

fn complaint(arrows: &Arrows, circle: &[&str]) -> String {
    let mut text = format!("{} files form an import cycle; the limit is {CIRCLE_MAX}:", circle.len());
    for from in circle {
        let within: Vec<&str> =
            arrows[*from].iter().map(String::as_str).filter(|to| circle.contains(to)).collect();
        text.push_str(&format!("\n  {from} → {}", within.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{Arrows, circles, folders};

    fn arrows(all: &[(&str, &[&str])]) -> Arrows {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        all.iter().map(|(from, to)| ((*from).to_owned(), owned(to))).collect()
    }

    #[test]
    fn the_nodes_own_imports_point_down() {
        super::check().unwrap();
    }

    #[test]
    fn an_arrow_that_points_up_is_named_unless_it_is_excused() {
        let arrows = arrows(&[("top/a.rs", &["mid.rs", "low/b.rs"]), ("low/b.rs", &["mid.rs", "low/c.rs"])]);
        let order = ["top", "mid", "low"];
        let found = folders(&arrows, &order, &[]);
        assert!(found.len() == 1 && found[0].starts_with("low/b.rs imports mid.rs, "), "{found:?}");
        assert_eq!(folders(&arrows, &order, &[("low/b.rs", "mid.rs")]), [""; 0]);
        assert_eq!(folders(&arrows, &["top", "low", "mid"], &[]), [""; 0]);
    }

    #[test]
    fn an_excuse_that_is_needed_no_longer_has_to_go() {
        let found = folders(&arrows(&[("a.rs", &["b.rs"])]), &["a", "b"], &[("b.rs", "a.rs")]);
        assert!(found.len() == 1 && found[0].contains("b.rs does not import a.rs any more"), "{found:?}");
    }

    #[test]
    fn a_folder_without_a_place_is_named_once() {
        let found = folders(&arrows(&[("new/a.rs", &["b.rs"]), ("new/c.rs", &["b.rs"])]), &["b"], &[]);
        assert_eq!(found, ["`new` is missing from the module order in ARCHITECTURE.md"]);
    }

    #[test]
    fn a_circle_of_more_than_three_files_is_named_once_with_its_arrows() {
        let small = arrows(&[("a", &["b"]), ("b", &["c"]), ("c", &["a", "x"]), ("x", &[])]);
        assert_eq!(circles(&small), [""; 0]);
        let large = arrows(&[("a", &["b"]), ("b", &["c"]), ("c", &["d"]), ("d", &["a", "x"]), ("x", &[])]);
        let found = circles(&large);
        assert!(
            found.len() == 1 && found[0].starts_with("4 files") && found[0].ends_with("d → a"),
            "{found:?}"
        );
    }
}
