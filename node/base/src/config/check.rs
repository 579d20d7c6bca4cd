//! Reports all errors in a configuration at once, each with its line number.
//!
//! [`Config::load`] stops at the first error. This module finds the setting whose removal changes that error, removes it, and
//! loads the rest again. Validation rules therefore exist in only one place.

use std::collections::BTreeMap;
use std::ops::Range;

use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

use super::{Config, ConfigError};

/// Faults that are told at once: whoever has more has a file of something else.
const FAULTS_MAX: usize = 100;

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The line of the file, from 1; none where a variable or a flag is wrong.
    pub line: Option<usize>,
    /// What it is, and the way out.
    pub text: String,
}

/// What can be left out.
#[derive(Clone, Debug)]
struct Part {
    from: Origin,
    /// The key with its tables, or the variable.
    name: String,
}

#[derive(Clone, Debug)]
enum Origin {
    File { path: Vec<String>, value: Value, line: Option<usize> },
    Variable(String),
    Flag(String),
}

/// All that is wrong with what [`Config::load`] would be given; nothing if a node can use it.
pub fn faults(file: &str, variables: &[(String, String)], flags: &[(String, String)]) -> Vec<Fault> {
    let (readable, mut faults) = match without_broken_lines(file) {
        Ok(readable) => readable,
        Err(faults) => return faults,
    };
    let Ok(table) = readable.parse::<Table>() else { return faults };
    let lines = lines(&readable);
    let (mut parts, mut tenants) = (Vec::new(), BTreeMap::<String, Vec<Part>>::new());
    for part in file_parts(table, &lines) {
        match &part.from {
            Origin::File { path, .. } if path.len() > 1 && path[0] == "tenants" => {
                tenants.entry(path[1].clone()).or_default().push(part);
            }
            _ => parts.push(part),
        }
    }
    let variable =
        |(name, value): &(String, String)| Part { from: Origin::Variable(value.clone()), name: name.clone() };
    let flag =
        |(name, value): &(String, String)| Part { from: Origin::Flag(value.clone()), name: name.clone() };
    // Other environment variables belong to other programs.
    let ours = variables.iter().filter(|(name, _)| name.starts_with("GRAPEVINE_"));
    parts.extend(ours.map(variable));
    parts.extend(flags.iter().map(flag));
    isolate_faults(&[], &mut parts, &mut faults);
    isolate_tenant_faults(&parts, &mut tenants.into_values().collect::<Vec<_>>(), &mut faults);
    faults.sort_by_key(|fault| (fault.line.is_none(), fault.line));
    faults
}

/// Why `disk.size_max` cannot be meant, if it cannot. Tests and the simulator may still use such a limit.
pub fn size_limit_fault(config: &Config) -> Option<String> {
    const DAY_BYTES_MIN: u64 = 64_000;
    let size = config.disk.size_max;

    (1..DAY_BYTES_MIN).contains(&size.0).then(|| {
        format!(
            "`{size}` cannot hold a day of logs, so all days would be evicted; give a unit, as in `500GB`"
        )
    })
}

/// The line of a key of the file, such as `http.users`.
pub fn line_of(file: &str, key: &str) -> Option<usize> {
    lines(file).get(&key.split('.').map(str::to_owned).collect::<Vec<_>>()).copied()
}

/// The file without the lines that are no TOML, and what is wrong with these; all that can be said if the rest makes no
/// sense without them.
fn without_broken_lines(file: &str) -> Result<(String, Vec<Fault>), Vec<Fault>> {
    let (_, errors) = DeTable::parse_recoverable(file);
    let mut faults = BTreeMap::new();
    for error in errors {
        let line = error.span().map(|span| line_at(file, &span));
        faults.entry(line).or_insert_with(|| Fault { line, text: error.message().replace('\n', " ") });
    }
    let is_broken = |number: usize| faults.contains_key(&Some(number));
    let numbered = || file.lines().enumerate().map(|(i, line)| (i + 1, line));
    let heads_a_table =
        numbered().any(|(number, line)| is_broken(number) && line.trim_start().starts_with('['));
    let rest: Vec<&str> =
        numbered().map(|(number, line)| if is_broken(number) { "" } else { line }).collect();
    let (rest, faults) = (rest.join("\n"), faults.into_values().take(FAULTS_MAX).collect());
    match heads_a_table || DeTable::parse(&rest).is_err() {
        true => Err(faults),
        false => Ok((rest, faults)),
    }
}

fn line_at(text: &str, span: &Range<usize>) -> usize {
    // An error at the end of a line belongs to that line.
    let before = text.as_bytes().get(..span.start).unwrap_or(text.as_bytes());
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}

/// Where each key stands, by its path.
fn lines(file: &str) -> BTreeMap<Vec<String>, usize> {
    fn walk(text: &str, table: &DeTable<'_>, path: &[String], lines: &mut BTreeMap<Vec<String>, usize>) {
        for (name, value) in table {
            let path = [path, &[name.get_ref().to_string()]].concat();
            if let DeValue::Table(table) = value.get_ref() {
                walk(text, table, &path, lines);
            }
            lines.insert(path, line_at(text, &name.span()));
        }
    }
    let mut lines = BTreeMap::new();
    if let Ok(table) = DeTable::parse(file) {
        walk(file, table.get_ref(), &[], &mut lines);
    }
    lines
}

/// Each key of a file by itself.
fn file_parts(table: Table, lines: &BTreeMap<Vec<String>, usize>) -> Vec<Part> {
    fn split_into_parts(
        path: Vec<String>,
        value: Value,
        lines: &BTreeMap<Vec<String>, usize>,
        parts: &mut Vec<Part>,
    ) {
        // Settings are nested in one table, and a tenant's settings in two more.
        let depth = if path[0] == "tenants" { 4 } else { 2 };
        match value {
            Value::Table(table) if path.len() < depth && !table.is_empty() => {
                for (name, value) in table {
                    split_into_parts([path.as_slice(), &[name]].concat(), value, lines, parts);
                }
            }
            value => {
                let (name, line) = (path.join("."), lines.get(&path).copied());
                parts.push(Part { from: Origin::File { path, value, line }, name });
            }
        }
    }
    let mut parts = Vec::new();
    for (name, value) in table {
        split_into_parts(vec![name], value, lines, &mut parts);
    }
    parts
}

/// Tries the configuration that is made of these parts.
fn load<'a>(parts: impl Iterator<Item = &'a Part>) -> Result<(), ConfigError> {
    let (mut file, mut variables, mut flags) = (Table::new(), Vec::new(), Vec::new());
    for Part { from, name } in parts {
        match from {
            Origin::Variable(value) => variables.push((name.clone(), value.clone())),
            Origin::Flag(value) => flags.push((name.clone(), value.clone())),
            Origin::File { path, value, .. } => put(&mut file, path, value.clone()),
        }
    }
    Config::of(file, variables, flags).map(drop)
}

fn put(table: &mut Table, path: &[String], value: Value) {
    match path {
        [] => {}
        [name] => drop(table.insert(name.clone(), value)),
        [name, rest @ ..] => {
            let inner = table.entry(name.clone()).or_insert_with(|| Value::Table(Table::new()));
            if let Value::Table(inner) = inner {
                put(inner, rest, value);
            }
        }
    }
}

/// Takes out of `parts` what is wrong, until the rest can be used beside `fixed`.
fn isolate_faults(fixed: &[Part], parts: &mut Vec<Part>, faults: &mut Vec<Fault>) {
    let mut taken: Vec<Part> = Vec::new();
    while let Err(error) = load(fixed.iter().chain(&*parts)) {
        let text = error.to_string().replace('\n', " ");
        let without = |left_out: usize| {
            let rest = parts.iter().enumerate().filter(|(i, _)| *i != left_out).map(|(_, part)| part);
            load(fixed.iter().chain(rest))
        };
        let (named, others): (Vec<usize>, Vec<usize>) =
            (0..parts.len()).partition(|i| names(&text, &parts[*i]));
        let same = Err(error);
        let alone = |i: &usize| load(fixed.iter().chain(std::iter::once(&parts[*i]))) == same;
        // If two settings cause the same error, omitting only one of them changes nothing.
        let guilty = named.into_iter().chain(others).find(|i| without(*i) != same);
        let guilty = guilty.or_else(|| (0..parts.len()).find(alone));
        // Do not report an error that is caused by a setting that this loop removed.
        if !taken.iter().any(|part| names(&text, part)) {
            let line = guilty.and_then(|i| parts[i].line());
            let table = |part: &Part| format!("`{}`", part.name.split('.').next().unwrap_or_default());
            let is_named = |part: &Part| names(&text, part) || text.contains(&table(part));
            let text = match guilty.filter(|i| !is_named(&parts[*i])) {
                Some(i) => format!("`{}`: {text}", parts[i].name),
                None => text,
            };
            faults.push(Fault { line, text });
        }
        match guilty {
            Some(i) if faults.len() < FAULTS_MAX => taken.push(parts.remove(i)),
            _ => return,
        }
    }
}

/// Tenants have nothing to do with each other, so those are looked for by halves where anything is wrong.
fn isolate_tenant_faults(fixed: &[Part], tenants: &mut [Vec<Part>], faults: &mut Vec<Fault>) {
    if faults.len() >= FAULTS_MAX || load(fixed.iter().chain(tenants.iter().flatten())).is_ok() {
        return;
    }
    match tenants {
        [] => {}
        [tenant] => isolate_faults(fixed, tenant, faults),
        _ => {
            let (first, second) = tenants.split_at_mut(tenants.len() / 2);
            isolate_tenant_faults(fixed, first, faults);
            isolate_tenant_faults(fixed, second, faults);
        }
    }
}

/// Whether an error speaks of this part.
fn names(text: &str, part: &Part) -> bool {
    let last = part.name.rsplit('.').next().unwrap_or(&part.name);
    [part.name.as_str(), last].iter().any(|name| text.contains(&format!("`{name}`")))
}

impl Part {
    fn line(&self) -> Option<usize> {
        match self.from {
            Origin::File { line, .. } => line,
            Origin::Variable(_) | Origin::Flag(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{faults, line_of};
    use crate::config::Config;

    /// Lines and a part of each text, in order.
    fn check(file: &str, expected: &[(usize, &str)]) {
        let found = faults(file, &[], &[]);
        let is_so = found.len() == expected.len()
            && found
                .iter()
                .zip(expected)
                .all(|(fault, (line, text))| fault.line == Some(*line) && fault.text.contains(text));
        assert!(is_so, "{file}\n{found:#?}");
    }

    #[test]
    fn all_errors_are_reported_together_with_their_line_numbers() {
        check("# nothing\n[limits]\nretention_period = '30d'", &[]);
        check(
            "datadir = 'x'\ntenancy = 'many'\n\n[limits]\nretention_period = '1s'\nmax_lines_size = 1\nquery_timeout = 'soon'\n\n\
             [wal]\nsegment_size = 5\n[disk]\nrefuse_percent = 98\n[wall]\nx = 1",
            &[
                (1, "unknown setting `datadir`; did you mean `data_dir`?"),
                (2, "unknown variant `many`"),
                (5, "`retention_period` = `1s` is too short"),
                (6, "did you mean `max_line_size`?"),
                (7, "invalid duration `soon`"),
                (10, "`wal.segment_size`"),
                (12, "must satisfy"),
                (14, "unknown setting `wall`; did you mean `wal`?"),
            ],
        );
    }

    #[test]
    fn a_key_in_the_wrong_table_gets_a_hint_to_the_right_one() {
        check("retention_period = '30d'", &[(1, "did you mean `limits.retention_period`?")]);
    }

    #[test]
    fn toml_syntax_errors_do_not_hide_other_errors() {
        check(
            "data_dir = \nhttp_listen = 'x'\n[wal]\nb = 1",
            &[(1, ""), (2, "`http_listen` = `x`"), (4, "`wal.b`")],
        );
        check("[limits\nretention_period = '1s'", &[(1, "")]);
    }

    #[test]
    fn an_invalid_key_is_not_also_reported_as_missing() {
        check("[http]\ntls_cert = 5\ntls_key = 'k'", &[(2, "`http.tls_cert`")]);
        check("[http]\ntls_cert = 'c'", &[(2, "must be set together")]);
    }

    #[test]
    fn errors_are_attributed_to_the_right_tenant() {
        let mut file = String::new();
        for i in 0..40 {
            let period = if [7, 30].contains(&i) { "1s" } else { "9d" };
            file += &format!("[tenants.t{i}.limits]\nretention_period = '{period}'\n");
        }
        check(&file, &[(16, "tenants.t7.limits"), (62, "tenants.t30.limits")]);
    }

    #[test]
    fn variables_and_flags_are_named_without_a_line() {
        let pairs = |name: &str, value: &str| [(name.to_owned(), value.to_owned())];
        let found = faults(
            "[http]\ntls_cert = 'c'",
            &pairs("GRAPEVINE_DATADIR", "x"),
            &pairs("wal.size_max", "soon"),
        );
        assert_eq!(
            found.iter().map(|fault| fault.line).collect::<Vec<_>>(),
            [Some(2), None, None],
            "{found:?}"
        );
        assert!(
            found[1].text.contains("`GRAPEVINE_DATA_DIR`") && found[2].text.contains("wal.size_max"),
            "{found:?}"
        );
        // A setting that is missing from one source may come from another.
        let key = pairs("GRAPEVINE_HTTP_TLS_KEY", "k");
        assert!(faults("[http]\ntls_cert = 'c'", &key, &[]).is_empty());
    }

    #[test]
    fn keys_are_mapped_to_their_line_numbers() {
        let file = "data_dir = 'x'\n[http]\n# users\nusers = 'y'";
        assert_eq!(
            ["data_dir", "http.users", "http.tls_key"].map(|key| line_of(file, key)),
            [Some(1), Some(4), None]
        );
    }

    proptest! {
        /// It says that something is wrong exactly where a node would not start.
        #[test]
        fn the_check_finds_errors_exactly_when_loading_fails(
            lines in proptest::collection::vec(
                "(\\[(wal|http|tenants.a.limits)\\]|[a-z_]{1,9} = ('[a-z0-9]{0,4}'|[0-9]{1,3})|size_max = \
                 '[0-9]MB'|tls_(cert|key) = 'x'|[\\[\\]='\"a ]{0,6})",
                0..8
            ),
        ) {
            let file = lines.join("\n");
            let found = faults(&file, &[], &[]);
            prop_assert_eq!(found.is_empty(), Config::load(&file, [], []).is_ok(), "{}\n{:?}", file, found);
            prop_assert!(
                found.iter().all(|fault| fault.line.is_some_and(|line| line <= lines.len().max(1))),
                "{}\n{:?}",
                file,
                found
            );
        }
    }
}
