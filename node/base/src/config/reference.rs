//! Generates the settings reference from the declarations of the settings.

use std::fmt::Write;

use super::scope::Scope;
use super::sources::ALIASES;
use super::{Key, tables, variable_of};

const INTRODUCTION: &str = "# Settings reference

Each setting can be given in the TOML configuration file, in an environment variable, or with the flag `--set NAME=VALUE`. Flags
override environment variables, which override the file. Durations are written as `90s`, `1h30m` or `2w`. Sizes are written as
`512`, `256KB` or `4MB`, in powers of 1024. `grapevine config --reference` prints this page.

Nodes [compare the settings](cluster.md#settings-that-differ) whose scope is the cluster.
";

/// The reference as Markdown, with a section for each table and an entry for each setting.
pub fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for table in tables() {
        let title =
            if table.path.is_empty() { "Top level".to_owned() } else { format!("`[{}]`", table.path) };
        // Writing to a string cannot fail.
        let _ = write!(page, "\n## {title}\n\n{}\n", table.doc);
        for key in &table.keys {
            write_key(&mut page, table.path, key);
        }
    }
    page
}

fn write_key(page: &mut String, table: &str, key: &Key) {
    let path = if table.is_empty() { key.name.to_owned() } else { format!("{table}.{}", key.name) };
    let alias = ALIASES.iter().find(|(_, declared)| *declared == path).map(|(alias, _)| *alias);
    let scope = Scope::of(&path).map_or("", Scope::description);
    let mut write_entry = |name: &str, doc: &str| {
        let (kind, default, variable) = (type_name(key.kind), &key.default, variable_of(name));
        let _ = write!(page, "\n### `{name}`\n\n{doc}\n\n");
        let _ = writeln!(
            page,
            "Type: {kind}. Default: `{default}`. Environment variable: `{variable}`. Scope: {scope}."
        );
    };
    write_entry(alias.unwrap_or(&path), &key.doc);
    // Scripts read the names of the settings from the headings, so a released name keeps its entry.
    if let Some(alias) = alias {
        write_entry(
            &path,
            &format!("The older name of `{alias}`. `/config` shows the setting under this name."),
        );
    }
}

/// The name that users know for a Rust type.
fn type_name(kind: &str) -> &'static str {
    match kind.replace(' ', "").as_str() {
        "bool" => "boolean",
        "u8" | "u16" | "u32" | "u64" | "usize" => "integer",
        "f64" => "number",
        "ByteSize" => "size",
        "Period" => "duration",
        "PathBuf" => "path",
        "Secret" => "secret string",
        "PerTenant" => "list of strings, or table of such lists",
        "Vec<String>" => "list of strings",
        "BTreeMap<String,String>" | "GenericFields" | "OtlpConfig" => "table",
        list if list.starts_with("Vec<") => "list of tables",
        // Enums are written as strings too.
        _ => "string",
    }
}

#[cfg(test)]
mod tests {
    use grapevine_test_support::assert_current;

    use super::{markdown, type_name};
    use crate::config::{paths, tables};

    #[test]
    fn the_settings_reference_is_current() {
        assert_current("settings.md", &markdown());
    }

    #[test]
    fn every_key_has_an_entry_with_its_default() {
        let page = markdown();
        for path in paths().into_iter().chain(["disk.search_index_percent".to_owned()]) {
            assert!(page.contains(&format!("\n### `{path}`\n\n")), "{path}");
        }
        assert!(!page.contains("Default: ``"), "{page}");
        let line =
            "Type: size. Default: `\"256KB\"`. Environment variable: `GRAPEVINE_LIMITS_MAX_LINE_SIZE`.";
        assert!(page.contains(line));
    }

    #[test]
    fn only_settings_with_a_string_default_are_called_strings() {
        for key in tables().into_iter().flat_map(|table| table.keys) {
            assert!(type_name(key.kind) != "string" || key.default.starts_with('"'), "{}", key.name);
        }
    }
}
