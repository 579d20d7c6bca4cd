//! Injected bugs are named by strings, so the compiler does not notice a name that is misspelled or no longer used.

use std::collections::BTreeSet;
use std::path::Path;

fn names_below(folder: &Path, names: &mut BTreeSet<String>) {
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            names_below(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let code = String::from_iter(text.lines().filter(|line| !line.starts_with("//")).map(str::trim));
            let calls = code.split("injected::is(\"").skip(1);

            names.extend(calls.map(|rest| rest.split_once('"').unwrap().0.to_owned()));
        }
    }
}

#[test]
fn the_list_of_injected_bugs_has_exactly_the_names_in_the_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut used = BTreeSet::new();
    for folder in ["node", "simulations/src", "storage"] {
        names_below(&root.join(folder), &mut used);
    }

    let rows = include_str!("../../src/injected_bugs.txt").lines();
    let listed: BTreeSet<String> = rows.map(|row| row.split_once(' ').unwrap().0.to_owned()).collect();

    assert_eq!(Vec::from_iter(used.symmetric_difference(&listed)), [""; 0]);
}
