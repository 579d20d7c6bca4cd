//! Generates the settings reference from the declarations of the settings.

use std::fmt::Write;

use super::keys::Table;
use super::scope::Scope;
use super::{Key, tables, variable_of};

const INTRODUCTION: &str = "# Settings reference

Each setting can be given in the TOML configuration file, in an environment variable, or with the flag `--set NAME=VALUE`. Flags
override environment variables, which override the file. Durations are written as `90s`, `1h30m` or `2w`. Sizes are written as
`512`, `256KB` or `4MB`, in powers of 1024. `grapevine config --reference` prints this page.

Nodes [compare the settings](cluster.md#settings-that-differ) whose scope is the cluster.

## Common settings

Most sites change only these:

| Setting | Purpose |
| --- | --- |
| [`data_dir`](#data_dir) | Where the node stores its data |
| [`http_listen`](#http_listen) | The address of the API and the web UI |
| [`http.users`](#httpusers) | Who may log in |
| [`limits.retention_period`](#limitsretention_period) | How long logs are kept |
| [`disk.size_max`](#disksize_max) | How much disk space logs may use |
| [`memory.budget`](#memorybudget) | How much memory the node may use |
| [`rules.receivers`](#rulesreceivers) | Where alerts are sent |
| [`rules.external_url`](#rulesexternal_url) | The address for links in notifications |
| [`agent.enabled`](#agentenabled) | Whether the node collects its host's logs |
| [`syslog.listen_address`](#sysloglisten_address) | Where the node receives syslog |
";

/// The reference as Markdown, with a section for each table and an entry for each setting. Tables that have the same
/// settings share a section.
pub fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();

    for alike in tables().chunk_by(|one, other| one.keys == other.keys) {
        for Table { path, .. } in alike {
            let title = if path.is_empty() { "Top level".to_owned() } else { format!("`[{path}]`") };
            // Writing to a string cannot fail.
            let _ = write!(page, "\n## {title}\n");
        }
        let _ = write!(page, "\n{}\n", alike[0].doc);

        for key in &alike[0].keys {
            let path =
                |table: &Table| format!("{}.{}", table.path, key.name).trim_start_matches('.').to_owned();
            write_key(&mut page, &Vec::from_iter(alike.iter().map(path)), key);
        }
    }
    page
}

/// Describes a key once for all of its paths. Scripts read the names of the settings from the headings, so each path has one.
fn write_key(page: &mut String, paths: &[String], key: &Key) {
    for path in paths {
        let _ = write!(page, "\n### `{path}`\n");
    }

    let scope = Scope::of(&paths[0]).map_or("", Scope::description);
    let variables = Vec::from_iter(paths.iter().map(|path| format!("`{}`", variable_of(path))));
    let (doc, kind, default, variable) = (&key.doc, type_name(key.kind), &key.default, variables.join(", "));
    let _ = writeln!(
        page,
        "\n{doc}\n\nType: {kind}. Default: `{default}`. Environment variable: {variable}. Scope: {scope}."
    );
}

/// The name that users know for a Rust type.
fn type_name(kind: &str) -> &'static str {
    match kind.replace(' ', "").as_str() {
        "bool" => "boolean",
        "AutoBool" => "boolean or string",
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
        for path in paths() {
            assert!(page.contains(&format!("\n### `{path}`\n\n")), "{path}");
        }
        assert!(!page.contains("Default: ``"), "{page}");
        let line =
            "Type: size. Default: `\"256KB\"`. Environment variable: `GRAPEVINE_LIMITS_MAX_LINE_SIZE`.";
        assert!(page.contains(line));
    }

    #[test]
    fn the_settings_of_further_buckets_are_described_once() {
        let page = markdown();

        assert_eq!(page.matches("Like `s3.checksums`.").count(), 1);
        assert!(page.contains("`GRAPEVINE_PREVIOUS_S3_CHECKSUMS`, `GRAPEVINE_BACKUP_S3_CHECKSUMS`"));
    }

    #[test]
    fn only_settings_with_a_string_default_are_called_strings() {
        for key in tables().into_iter().flat_map(|table| table.keys) {
            assert!(type_name(key.kind) != "string" || key.default.starts_with('"'), "{}", key.name);
        }
    }
}
