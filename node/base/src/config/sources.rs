//! Merges the three sources of the configuration: the TOML file, environment variables and flags.

use toml::{Table, Value};

use super::{ConfigError, suggest, tables};
use crate::config::limits::elsewhere;

/// What every variable begins with.
const VARIABLE: &str = "GRAPEVINE_";

/// Variables that are not keys: the place of the file itself, what client commands read, and where the project's
/// own tests find their tools.
const OTHER_VARIABLES: [&str; 10] = [
    "GRAPEVINE_CONFIG",
    "GRAPEVINE_ADDR",
    "GRAPEVINE_ORG_ID",
    "GRAPEVINE_TOOLS",
    "GRAPEVINE_TEST_S3",
    "GRAPEVINE_USERNAME",
    "GRAPEVINE_PASSWORD",
    "GRAPEVINE_BEARER_TOKEN",
    "GRAPEVINE_BEARER_TOKEN_FILE",
    "GRAPEVINE_CA_CERT",
];

/// Keys whose text is never read as TOML.
const SECRETS: [&str; 10] = [
    "cluster.join",
    "cluster.key",
    "ldap.bind_password",
    "oidc.client_id",
    "oidc.client_secret",
    "s3.access_key_id",
    "s3.secret_access_key",
    "s3.session_token",
    "site.join",
    "site.proxy",
];

/// The former and the present names of settings. A former name is an error that gives the present one.
const RENAMED: [(&str, &str); 1] = [("disk.sliced_filters_percent", "disk.search_index_percent")];

/// Merges the file, the environment variables and the flags, in rising precedence. The result has only declared settings.
///
/// # Errors
/// The first unknown setting or misplaced value.
pub(super) fn merged(
    mut table: Table,
    variables: impl IntoIterator<Item = (String, String)>,
    flags: impl IntoIterator<Item = (String, String)>,
) -> Result<Table, ConfigError> {
    check_keys(&table)?;
    let keys = paths();
    for (variable, text) in variables {
        if !variable.starts_with(VARIABLE) || OTHER_VARIABLES.contains(&variable.as_str()) {
            continue;
        }
        let key = keys.iter().find(|key| variable_of(key) == variable);
        put(&mut table, key.ok_or_else(|| unknown_variable(&variable, &keys))?, &text);
    }
    for (key, text) in flags {
        if !keys.contains(&key) {
            return Err(unknown_key(key.clone(), &key, keys.iter().map(String::as_str)));
        }
        put(&mut table, &key, &text);
    }
    Ok(table)
}

/// The keys of all tables with their tables, as flags name them.
pub fn paths() -> Vec<String> {
    let mut paths = Vec::new();
    for table in tables() {
        for key in table.keys {
            paths.push(if table.path.is_empty() {
                key.name.to_owned()
            } else {
                format!("{}.{}", table.path, key.name)
            });
        }
    }
    paths
}

/// The variable of a key: `wal.size_max` is `GRAPEVINE_WAL_SIZE_MAX`.
pub fn variable_of(path: &str) -> String {
    format!("{VARIABLE}{}", path.replace('.', "_").to_ascii_uppercase())
}

fn unknown_variable(variable: &str, keys: &[String]) -> ConfigError {
    if let Some((_, present)) = RENAMED.iter().find(|(former, _)| variable_of(former) == variable) {
        return ConfigError::Renamed { former: variable.to_owned(), present: variable_of(present) };
    }

    let names: Vec<String> = keys.iter().map(|key| variable_of(key)).collect();
    let nearest = suggest::nearest(variable, names.iter().map(String::as_str)).map(str::to_owned);
    ConfigError::UnknownVariable { variable: variable.to_owned(), nearest }
}

/// What to say of a key, given how it was written (with its tables or without) and what it could have been.
fn unknown_key<'a>(key: String, written: &str, known: impl Iterator<Item = &'a str>) -> ConfigError {
    if let Some((_, present)) = RENAMED.iter().find(|(former, _)| *former == key) {
        return ConfigError::Renamed { former: key, present: (*present).to_owned() };
    }

    let limit = key.rsplit_once('.').filter(|(table, _)| *table == "limits" || table.ends_with(".limits"));
    match limit.and_then(|(_, name)| elsewhere::reason(name)) {
        Some(reason) => ConfigError::Elsewhere { key, reason },
        None => {
            let nearest = suggest::nearest(written, known).map(str::to_owned);
            ConfigError::UnknownKey { nearest: nearest.or_else(|| in_another_table(written)), key }
        }
    }
}

/// The key of that very name in a table where it was not looked for.
fn in_another_table(written: &str) -> Option<String> {
    paths().into_iter().find(|path| path.rsplit('.').next() == Some(written))
}

/// Puts a value at a path of at most two names. A text that is a TOML value is that value (`5`, `true`,
/// `["a"]`), any other is a string; so is a secret, even one of digits alone.
fn put(table: &mut Table, path: &str, text: &str) {
    // `cold_s3.access_key_id` ends with `s3.access_key_id`.
    if SECRETS.iter().any(|secret| path.ends_with(secret)) {
        let quoted = Value::String(text.to_owned());
        return put_value(table, path, quoted);
    }
    let value = format!("v = {text}").parse::<Table>().ok().and_then(|mut table| table.remove("v"));
    let value = value.filter(|value| match value {
        Value::Integer(_) | Value::Float(_) | Value::Boolean(_) => !takes_text(path),
        value => !value.is_datetime(),
    });
    put_value(table, path, value.unwrap_or_else(|| Value::String(text.to_owned())));
}

/// Whether a setting is a name, a path or other text, which may look like a number.
fn takes_text(path: &str) -> bool {
    let (section, name) = path.split_once('.').unwrap_or(("", path));
    let mut keys = tables().into_iter().filter(|table| table.path == section).flat_map(|table| table.keys);
    keys.any(|key| key.name == name && ["String", "PathBuf", "Secret"].contains(&key.kind))
}

fn put_value(table: &mut Table, path: &str, value: Value) {
    match path.split_once('.') {
        None => drop(table.insert(path.to_owned(), value)),
        Some((outer, inner)) => {
            let entry = table.entry(outer).or_insert_with(|| Value::Table(Table::new()));
            if let Value::Table(entry) = entry {
                entry.insert(inner.to_owned(), value);
            }
        }
    }
}

/// Looks for keys that do not exist; what is in a key's own value is left to its type.
fn check_keys(file: &Table) -> Result<(), ConfigError> {
    let tables = tables();
    let names = |path: &str| -> Vec<&str> {
        let of = tables.iter().filter(|table| table.path == path);
        of.flat_map(|table| table.keys.iter().map(|key| key.name)).collect()
    };
    let mut top = names("");
    top.extend(tables.iter().map(|table| table.path).filter(|path| !path.is_empty()).chain(["tenants"]));
    check_names(file, "", &top)?;
    for table in tables.iter().filter(|table| !table.path.is_empty()) {
        check_table(file.get(table.path), table.path, &names(table.path))?;
    }
    let Some(Value::Table(tenants)) = file.get("tenants") else { return Ok(()) };
    for (tenant, value) in tenants {
        let path = format!("tenants.{tenant}");
        check_table(Some(value), &path, &["limits"])?;
        check_table(value.get("limits"), &format!("{path}.limits"), &names("limits"))?;
    }
    Ok(())
}

fn check_table(value: Option<&Value>, path: &str, known: &[&str]) -> Result<(), ConfigError> {
    match value {
        None => Ok(()),
        Some(Value::Table(table)) => check_names(table, path, known),
        Some(other) => Err(ConfigError::Value(format!(
            "`{path}` must be a table, not `{other}`; write `[{path}]` above its settings"
        ))),
    }
}

fn check_names(table: &Table, path: &str, known: &[&str]) -> Result<(), ConfigError> {
    let Some(key) = table.keys().find(|key| !known.contains(&key.as_str())) else { return Ok(()) };
    let whole = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
    Err(unknown_key(whole, key, known.iter().copied()))
}
