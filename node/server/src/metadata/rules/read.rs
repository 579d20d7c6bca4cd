//! Parses rule groups from YAML as Loki does: any scalar is accepted as a string, and unknown fields are ignored. In a file, a
//! misspelled or misplaced field is an error.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_base::config::suggest::nearest;
use grapevine_logql::quantity::parse_prometheus_duration;
use grapevine_pipeline::yaml::{Content, Node, Problem};
use grapevine_ruler::group::{Group, Rule};

use super::yaml::{self, Allowance};

/// Why a text is not a valid rule group or rule file.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The YAML is invalid, exceeds a limit, or has a wrong field.
    #[error(transparent)]
    Yaml(#[from] Problem),
    /// A file that has no groups.
    #[error("the file has no `groups:`; add `groups:` at the top level, with each group as a list item")]
    NoGroups,
}

type Result<T> = std::result::Result<T, ReadError>;

/// Parses a group without validating its rules.
///
/// # Errors
/// The text is not a rule group.
pub fn group(text: &str) -> Result<Group> {
    group_of(&yaml::read(text)?)
}

/// Parses the groups in all documents of a rule file, without validating their rules. The groups may also be in a
/// Kubernetes manifest: `PrometheusRule`, `AlertingRule`, `RecordingRule`, or a `ConfigMap` of rule files.
///
/// # Errors
/// The text is not a rule file.
pub fn file(text: &str) -> Result<Vec<Group>> {
    let (mut groups, mut names) = (Vec::new(), BTreeSet::new());
    for node in group_nodes(text)? {
        let group = group_of(&node)?;
        check_field_names(&node)?;
        if !names.insert(group.name.clone()) {
            let text = format!("the file has two groups named `{}`", shortened(&group.name));
            return Err(Problem::new(node.line, text).into());
        }
        groups.push(group);
    }
    Ok(groups)
}

/// Rejects a field that would be ignored although it is meant to have an effect.
fn check_field_names(group: &Node) -> Result<()> {
    let check = |node: &Node, known: &[&str], (other_part, of_other): (&str, &[&str])| -> Result<()> {
        let pairs = fields("group", node)?;
        let absent = || known.iter().copied().filter(|field| pairs.iter().all(|(_, name, _)| name != field));

        for (line, name, _) in pairs.iter().filter(|(_, name, _)| !known.contains(&name.as_str())) {
            // Users give names to their rules, which does no harm.
            let text = if name != "name" && of_other.contains(&name.as_str()) {
                format!("`{name}` is a field of {other_part}; check its indentation")
            } else if let Some(meant) = nearest(shortened(name), absent())
                .filter(|meant| meant[..1] == name[..name.ceil_char_boundary(1)])
            {
                format!("unknown field `{name}`; did you mean `{meant}`?")
            } else {
                continue;
            };
            return Err(Problem::new(*line, text).into());
        }
        Ok(())
    };

    check(group, &GROUP_FIELDS, ("a rule", &RULE_FIELDS))?;
    rules_among(fields("group", group)?)
        .try_for_each(|rule| check(rule, &RULE_FIELDS, ("the group", &GROUP_FIELDS)))
}

/// The rules in the fields of a group.
fn rules_among(pairs: &[(usize, String, Node)]) -> impl Iterator<Item = &Node> {
    pairs.iter().flat_map(|(_, name, rules)| match &rules.content {
        Content::List(rules) if name == "rules" => rules.as_slice(),
        _ => &[],
    })
}

/// Warnings about the other unknown fields of a rule file, with suggestions. Loki rejects such a file.
pub fn strangers(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for group in group_nodes(text).unwrap_or_default() {
        let Content::Map(pairs) = &group.content else { continue };
        let name = name_among(pairs, &["name"]);
        collect_unknown_fields(pairs, &GROUP_FIELDS, &format!("group `{name}`"), &mut found);
        for rule in rules_among(pairs) {
            let Content::Map(pairs) = &rule.content else { continue };
            let name = name_among(pairs, &["alert", "record"]);
            collect_unknown_fields(pairs, &RULE_FIELDS, &format!("rule `{name}`"), &mut found);
        }
    }
    found
}

/// The most unknown fields that are reported for one file.
const UNKNOWN_FIELDS_MAX: usize = 1000;
/// Longer names are shortened in those reports.
const NAME_CHARACTERS_MAX: usize = 200;

/// The fields of a group. The last two belong to other rulers, and can safely be ignored.
const GROUP_FIELDS: [&str; 8] = [
    "name",
    "interval",
    "query_offset",
    "limit",
    "labels",
    "rules",
    "partial_response_strategy",
    "align_evaluation_time_on_interval",
];
const RULE_FIELDS: [&str; 7] = ["record", "alert", "expr", "for", "keep_firing_for", "labels", "annotations"];

fn name_among<'n>(pairs: &'n [(usize, String, Node)], names: &[&str]) -> &'n str {
    let named =
        pairs.iter().find_map(|(_, name, node)| node.text().filter(|_| names.contains(&name.as_str())));
    shortened(named.unwrap_or_default())
}

/// The start of a name, for a message.
fn shortened(name: &str) -> &str {
    name.char_indices().nth(NAME_CHARACTERS_MAX).map_or(name, |(end, _)| &name[..end])
}

fn collect_unknown_fields(
    pairs: &[(usize, String, Node)],
    known: &[&str],
    place: &str,
    found: &mut Vec<String>,
) {
    let room = UNKNOWN_FIELDS_MAX.saturating_sub(found.len());
    for (_, name, _) in pairs.iter().filter(|(_, name, _)| !known.contains(&name.as_str())).take(room) {
        let name = shortened(name);
        let meant = match name {
            // Mimir's old name for it.
            "evaluation_delay" => Some("query_offset"),
            _ => nearest(name, known.iter().copied()),
        };
        let fix = meant.map_or_else(|| "remove it".to_owned(), |meant| format!("did you mean `{meant}`?"));
        found.push(format!("{place}: unknown field `{name}`; {fix}"));
    }
}

fn group_nodes(text: &str) -> Result<Vec<Node>> {
    let mut allowance = Allowance::for_file(text);
    let documents = yaml::read_all(text, &mut allowance)?
        .into_iter()
        .filter(|document| document.content != Content::Null);
    let (mut groups, mut is_empty) = (Vec::new(), true);
    for document in documents {
        collect(document, MANIFEST_DEPTH_MAX, &mut groups, &mut allowance)?;
        is_empty = false;
    }
    if is_empty { Err(ReadError::NoGroups) } else { Ok(groups) }
}

/// The maximum nesting of manifests around the groups: a list of config maps of files.
const MANIFEST_DEPTH_MAX: usize = 3;

fn collect(node: Node, deep: usize, groups: &mut Vec<Node>, allowance: &mut Allowance) -> Result<()> {
    let Content::Map(pairs) = node.content else { return Err(ReadError::NoGroups) };
    let kind = name_among(&pairs, &["kind"]).to_owned();
    for (_, name, node) in pairs {
        match (name.as_str(), node.content) {
            ("groups", Content::List(items)) => {
                groups.extend(items);
                return Ok(());
            }
            ("groups", Content::Null) => return Ok(()),
            ("spec", spec @ Content::Map(_)) if deep > 0 => {
                return collect(Node::new(node.line, spec), deep - 1, groups, allowance);
            }
            ("items", Content::List(items)) if deep > 0 && kind == "List" => {
                return items.into_iter().try_for_each(|item| collect(item, deep - 1, groups, allowance));
            }
            ("data", Content::Map(files)) if deep > 0 && kind == "ConfigMap" => {
                let before = groups.len();
                for (_, _, file) in files {
                    let Content::Text(text) = file.content else { continue };
                    let documents = match yaml::read_all(&text, allowance) {
                        Err(_) if !text.contains("groups:") => continue,
                        documents => documents?,
                    };
                    for document in documents {
                        match collect(document, deep - 1, groups, allowance) {
                            // A config map may also contain other files.
                            Err(ReadError::NoGroups) => {}
                            collected => collected?,
                        }
                    }
                }
                return if groups.len() > before { Ok(()) } else { Err(ReadError::NoGroups) };
            }
            _ => {}
        }
    }
    Err(ReadError::NoGroups)
}

fn group_of(node: &Node) -> Result<Group> {
    let mut group = Group::default();
    for (_, name, node) in fields("group", node)? {
        match name.as_str() {
            "name" => group.name = text_of("name", node)?,
            "interval" => group.interval = duration("interval", node)?,
            "query_offset" if node.content == Content::Null => {}
            "query_offset" => group.query_offset = Some(duration("query_offset", node)?),
            "limit" => group.limit = whole_number("limit", node)?,
            "labels" => group.labels = texts("labels", node)?,
            "rules" => group.rules = rules(node)?,
            _ => {}
        }
    }
    Ok(group)
}

fn rules(node: &Node) -> Result<Vec<Rule>> {
    match &node.content {
        Content::Null => Ok(Vec::new()),
        Content::List(items) => items.iter().map(rule).collect(),
        Content::Text(_) | Content::Map(_) => Err(invalid("rules", node, "a list")),
    }
}

fn rule(node: &Node) -> Result<Rule> {
    let mut rule = Rule::default();
    for (_, name, node) in fields("rules", node)? {
        if name == "labels" || name == "annotations" {
            check_indentation(name, node)?;
        }

        match name.as_str() {
            "record" => rule.record = text_of("record", node)?,
            "alert" => rule.alert = text_of("alert", node)?,
            "expr" => rule.expr = text_of("expr", node)?,
            "for" => rule.hold = duration("for", node)?,
            "keep_firing_for" => rule.keep_firing = duration("keep_firing_for", node)?,
            "labels" => rule.labels = texts("labels", node)?,
            "annotations" => rule.annotations = texts("annotations", node)?,
            _ => {}
        }
    }
    Ok(rule)
}

/// Rejects a duration of the rule that has become one of its labels or annotations.
fn check_indentation(parent: &str, node: &Node) -> Result<()> {
    let Content::Map(pairs) = &node.content else { return Ok(()) };
    let misplaced = pairs.iter().find(|(_, name, value)| {
        ["for", "keep_firing_for"].contains(&name.as_str())
            && !value.is_quoted
            && duration("for", value).is_ok()
    });

    misplaced.map_or(Ok(()), |(line, name, _)| {
        let text = format!("`{name}` is indented below `{parent}`; align it with `expr`, or quote its value");
        Err(Problem::new(*line, text).into())
    })
}

fn fields<'n>(what: &'static str, node: &'n Node) -> Result<&'n [(usize, String, Node)]> {
    match &node.content {
        Content::Null => Ok(&[]),
        Content::Map(pairs) => Ok(pairs),
        Content::Text(_) | Content::List(_) => Err(invalid(what, node, "names with values")),
    }
}

fn text_of(what: &'static str, node: &Node) -> Result<String> {
    match &node.content {
        Content::Null => Ok(String::new()),
        Content::Text(text) => Ok(text.clone()),
        Content::List(_) | Content::Map(_) => {
            Err(invalid(what, node, "text, in quotes if it starts with `{` or `[`"))
        }
    }
}

fn texts(what: &'static str, node: &Node) -> Result<BTreeMap<String, String>> {
    fields(what, node)?.iter().map(|(_, name, node)| Ok((name.clone(), text_of(what, node)?))).collect()
}

fn duration(what: &'static str, node: &Node) -> Result<i64> {
    let invalid = || invalid(what, node, "a duration with a unit, such as `5m` or `1h30m`");

    match &node.content {
        Content::Null => Ok(0),
        Content::Text(text) => parse_prometheus_duration(text).map_err(|_| invalid()),
        Content::List(_) | Content::Map(_) => Err(invalid()),
    }
}

fn whole_number(what: &'static str, node: &Node) -> Result<i64> {
    let invalid = || invalid(what, node, "a whole number");

    match &node.content {
        Content::Null => Ok(0),
        Content::Text(text) if !node.is_quoted => text.parse().map_err(|_| invalid()),
        _ => Err(invalid()),
    }
}

fn invalid(field: &str, value: &Node, expected: &str) -> ReadError {
    Problem::new(value.line, format!("invalid value for `{field}`; expected {expected}")).into()
}

#[cfg(test)]
mod tests {
    use super::{file, group, strangers};

    #[test]
    fn group_names_in_a_file_must_be_unique() {
        let groups = file("groups:\n- name: a\n  rules: [{alert: b}]\n- name: c\n").unwrap();
        assert_eq!(groups.iter().map(|group| group.name.as_str()).collect::<Vec<_>>(), ["a", "c"]);
        for (text, expected) in [
            ("name: a\nrules: []", "no `groups:`"),
            ("", "no `groups:`"),
            ("groups: []\n---\nother: 1", "no `groups:`"),
            ("groups: {a: b}", "no `groups:`"),
            ("groups: [{name: a}, {name: a}]", "two groups named `a`"),
        ] {
            let error = file(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn groups_are_found_in_multi_document_files_and_kubernetes_manifests() {
        let names = |text: &str| {
            let groups = file(text).unwrap();
            groups.into_iter().map(|group| group.name).collect::<Vec<_>>().join(" ")
        };
        for (text, expected) in [
            ("groups:\n", ""),
            ("namespace: n\ngroups: [{name: a}]\n---\nnamespace: m\ngroups: [{name: b}]\n---\n", "a b"),
            ("apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nspec: {groups: [{name: a}]}", "a"),
            ("kind: ConfigMap\ndata:\n  a.yml: |\n    groups:\n    - name: a\n  readme: text\n", "a"),
            ("kind: List\nitems:\n- kind: AlertingRule\n  spec: {tenantID: t, groups: [{name: a}]}", "a"),
        ] {
            assert_eq!(names(text), expected, "{text}");
        }
        for text in ["kind: ConfigMap\ndata: {a: b}", "spec: {spec: {spec: {spec: {groups: []}}}}"] {
            file(text).unwrap_err();
        }
    }

    #[test]
    fn a_duration_that_is_indented_too_far_is_an_error() {
        let rule = |last: &str| group(&format!("name: a\nrules:\n- alert: B\n  labels:\n    c: d\n{last}\n"));

        let error = rule("    for: 5m").unwrap_err().to_string();
        assert!(error.contains('6') && error.contains("`for` is indented below `labels`"), "{error}");
        for valid in ["  for: 5m", "    for: sales", "    for: '5m'"] {
            rule(valid).unwrap();
        }
    }

    #[test]
    fn a_mistake_in_a_file_is_an_error_with_its_line_and_cause() {
        let read = |last: &str| file(&format!("groups:\n- name: a\n  rules:\n  - alert: B\n{last}\n"));

        for (last, cause) in [
            ("    lables: {c: d}", "did you mean `labels`?"),
            ("  intervall: 1m", "did you mean `interval`?"),
            ("  for: 5m", "`for` is a field of a rule"),
            ("    interval: 5m", "`interval` is a field of the group"),
            ("    for: 5", "a duration with a unit"),
            ("    expr: {app=\"a\"}", "in quotes"),
            ("- name: a", "two groups named `a`"),
        ] {
            let error = read(last).unwrap_err().to_string();
            assert!(error.starts_with("line 5: ") && error.contains(cause), "{last}: {error}");
        }
        for harmless in
            ["    name: b", "    severity: high", "    x: 1", "  source_tenants: [a]", "  type: vlogs"]
        {
            read(harmless).unwrap();
        }
    }

    #[test]
    fn unknown_fields_are_reported() {
        let text = "groups:\n- name: a\n  evaluation_delay: 1m\n  intervall: 1m\n  rules:\n\
                    \x20 - {alert: B, expr: c, label: {d: e}, severity: high}\n";
        let found = strangers(text);
        assert_eq!(found.len(), 4, "{found:?}");
        assert!(
            found[0].contains("did you mean `query_offset`?")
                && found[1].contains("did you mean `interval`?")
        );
        assert!(found[2].starts_with("rule `B`: unknown field `label`; did you mean `labels`?"), "{found:?}");
        assert!(found[3].ends_with("remove it"), "{found:?}");
    }

    #[test]
    fn any_scalar_is_read_as_a_string_and_unknown_fields_are_ignored() {
        let text = "name: 5\nsource: x\nlimit: 3\ninterval: 1h30m\nlabels: {a: true, b: ~}\nrules:\n\
                    - {alert: 1.5, expr: yes, for: 0, more: [1]}\n-\n";
        let group = group(text).unwrap();
        assert_eq!((group.name.as_str(), group.limit, group.interval), ("5", 3, 5_400_000_000_000));
        assert_eq!((group.labels["a"].as_str(), group.labels["b"].as_str()), ("true", ""));
        assert_eq!((group.rules[0].alert.as_str(), group.rules[0].expr.as_str()), ("1.5", "yes"));
        assert_eq!(group.rules[1], Default::default());
    }

    #[test]
    fn values_of_the_wrong_type_are_rejected() {
        for text in [
            "text",
            "[1]",
            "name: [a]",
            "name: {a: b}",
            "interval: 60",
            "interval: ''",
            "interval: 1x",
            "interval: 30m1h",
            "limit: '3'",
            "limit: 1.5",
            "limit: many",
            "labels: [a]",
            "labels: {a: {b: c}}",
            "rules: {a: b}",
            "rules: one",
            "rules: [one]",
            "rules: [{expr: {}}]",
            "rules: [{for: [1m]}]",
            "name: a\nname: b",
            "name: 'a",
        ] {
            assert!(group(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_files_of_a_config_map_share_one_limit() {
        let aliases = vec!["*a"; 1000].join(",");
        let one = |n: usize| {
            format!("  f{n}: '{{x: &a {}, groups: [{{name: g{n}, y: [{aliases}]}}]}}'\n", "x".repeat(5000))
        };
        let map = |count| format!("kind: ConfigMap\ndata:\n{}", (0..count).map(one).collect::<String>());
        assert_eq!(file(&map(2)).unwrap().len(), 2);
        let error = file(&map(10)).unwrap_err().to_string();
        assert!(error.contains("too large"), "{error}");
    }
}
