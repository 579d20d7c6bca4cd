//! Generates the manual's list of built-in formats.

use std::fmt::Write;

use super::built_in;

const INTRODUCTION: &str = "\
# Built-in formats

<!-- Generated from node/logql/formats. -->
Grapevine recognizes these [log formats](formats.md) without configuration. Each kind of message has some \
of the listed fields, and
also its own JSON fields and `key=value` pairs. `grapevine formats show NAME` prints a definition with sample lines.

| Format | Source | Fields | Example search |
| --- | --- | --- | --- |
";

#[test]
fn the_formats_reference_is_current() {
    let mut page = INTRODUCTION.to_owned();

    for format in built_in() {
        let fields = Vec::from_iter(format.fields().iter().map(|name| format!("`{name}`"))).join(", ");
        writeln!(
            page,
            "| `{}` | {} | {fields} | `{}` |",
            format.name(),
            format.description(),
            format.search()
        )
        .unwrap();
    }

    grapevine_test_support::assert_current("sources.md", &page);
}
