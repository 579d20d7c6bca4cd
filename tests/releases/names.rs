//! Checks that each setting, command, flag, metric and route of the last release is still documented, or has an upgrade step.

use std::collections::BTreeSet;

use tempfile::TempDir;

use super::release::{Binary, Version, folder, is_recording};

/// Names such as `disk.size_max`, `grapevine query`, `grapevine query --limit`, `grapevine_hosts` and `GET /ready`.
type Names = BTreeSet<String>;

#[test]
fn a_documented_name_does_not_vanish_without_an_upgrade_step() {
    let path = folder().join("names.txt");
    if is_recording() {
        let dir = TempDir::new().unwrap();
        let node = Binary::tested().serve(dir.path()).start();
        let names = documented(|topic| node.get(&format!("/page/manual/{topic}")).expect(200).text());

        return std::fs::write(path, Vec::from_iter(names).join("\n") + "\n").unwrap();
    }

    let page = |topic: &str| std::fs::read_to_string(format!("manual/{topic}.md")).unwrap();
    let released: Names = std::fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect();
    let release = Version::last_recorded();
    let vanished = vanished(&released, &documented(page), &page("upgrade"), release);

    assert!(
        vanished.is_empty(),
        "The references lack these names of {release}. Restore them, or name each in backticks under \
         `## From {release} to` in node/manual/upgrade.md: {vanished:#?}"
    );
}

/// The names in the generated references. `page` returns the Markdown of a topic.
fn documented(page: impl Fn(&str) -> String) -> Names {
    let mut names = Names::new();
    names.extend(
        page("settings").lines().filter(|line| line.starts_with("### ")).flat_map(code).map(str::to_owned),
    );
    names.extend(page("metrics").lines().flat_map(|line| code(cell(line, 0))).map(str::to_owned));

    for line in page("api").lines() {
        for path in code(cell(line, 0)).filter(|path| path.starts_with('/')) {
            let methods =
                cell(line, 1).split(", ").filter(|word| word.bytes().all(|byte| byte.is_ascii_uppercase()));
            names.extend(methods.map(|method| format!("{method} {path}")));
        }
    }

    let cli = page("cli");
    let mut heading = "";
    for line in cli.lines() {
        if line.starts_with("##") {
            heading = line.trim_start_matches(['#', ' ']);
            names.extend(heading.starts_with("grapevine ").then(|| heading.to_owned()));
        }

        // The options that many commands share have sections of their own.
        let command = if heading.starts_with("grapevine ") { heading } else { "grapevine" };
        let flags = code(cell(line, 0)).filter(|text| text.starts_with('-'));
        names.extend(flags.map(|text| format!("{command} {}", text.split([' ', '=', '[']).next().unwrap())));
    }
    names
}

/// A cell of a table row, or nothing for another line.
fn cell(line: &str, index: usize) -> &str {
    line.strip_prefix("| ").and_then(|row| row.split(" | ").nth(index)).unwrap_or_default()
}

/// The texts between backticks.
fn code(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The released names that are neither current nor in the upgrade steps from that release.
fn vanished(released: &Names, current: &Names, upgrade: &str, release: Version) -> Vec<String> {
    let heading = format!("From {release} to ");
    let steps = upgrade.split("\n## ").find(|section| section.starts_with(&heading)).unwrap_or_default();
    let is_in_steps = |text: &str| steps.contains(&format!("`{text}`"));

    let is_covered = |name: &str| match name.rsplit_once(' ') {
        _ if is_in_steps(name) => true,
        // A flag or a path can stand alone, and the step for a command covers its flags.
        Some((owner, last)) if last.starts_with(['-', '/']) => {
            is_in_steps(last) || (released.contains(owner) && !current.contains(owner))
        }
        _ => false,
    };
    released.difference(current).filter(|name| !is_covered(name)).cloned().collect()
}

fn names<const N: usize>(names: [&str; N]) -> Names {
    names.map(str::to_owned).into()
}

#[test]
fn each_kind_of_name_is_read_from_its_reference() {
    let page = |topic: &str| match topic {
        "settings" => "## `[disk]`\n### `disk.size_max`\nSee `other`.",
        "metrics" => "| Metric | Type | Labels |\n| `grapevine_hosts` | gauge | `state` |",
        "api" => "| `/a`, `/b/{name}` | GET, PUT | `read` |\n| `/c` | Text | `read` |",
        _ => {
            "## grapevine query\n| `-o`, `--output <OUTPUT>` | See `--other`. |\n## Shared\n| `--addr <URL>` | URL. |"
        }
    };
    let expected = [
        "disk.size_max",
        "grapevine_hosts",
        "GET /a",
        "PUT /a",
        "GET /b/{name}",
        "PUT /b/{name}",
        "grapevine query",
        "grapevine query -o",
        "grapevine query --output",
        "grapevine --addr",
    ];

    assert_eq!(documented(|topic| page(topic).to_owned()), names(expected));
}

#[test]
fn only_a_step_from_the_last_release_excuses_a_vanished_name() {
    let released = names([
        "GET /old",
        "disk.old",
        "grapevine kept",
        "grapevine kept --old",
        "grapevine old",
        "grapevine old --flag",
    ]);
    let current = names(["disk.new", "grapevine kept"]);
    let check = |upgrade: &str| vanished(&released, &current, upgrade, Version(0, 7, 0));
    let all = ["GET /old", "disk.old", "grapevine kept --old", "grapevine old"];
    let steps = "Remove `disk.old` and `--old`, and use neither `/old` nor `grapevine old`.";
    let similar = "Set `disk.older` and disk.old, get `/old/a`, and run `grapevine kept`.";

    assert_eq!(check(&format!("\n## From 0.7.0 to 0.8.0\n{steps}")), [""; 0]);
    assert_eq!(check(""), all);
    assert_eq!(check(&format!("\n## From 0.7.0 to 0.8.0\n{similar}\n## From 0.6.0 to 0.7.0\n{steps}")), all);
}
