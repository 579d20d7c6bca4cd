//! Prometheus-style relabeling: rules that set, keep and drop labels, and that keep or drop targets.

use grapevine_logql::re2::Re2;
use md5::{Digest, Md5};

use crate::glob;
use crate::labels::{Labels, is_name};
use crate::yaml::{Node, Problem, Remarks, Section, Unknown};

const PATH_EXCLUDE: &str = "__path_exclude__";

/// What a rule does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    HashMod,
    LabelMap,
    LabelDrop,
    LabelKeep,
    Lowercase,
    Uppercase,
    /// Adds the replacement to the patterns in `__path_exclude__`. A configuration cannot name this action.
    Exclude,
}

/// A rule.
#[derive(Clone, Debug)]
pub struct Rule {
    sources: Vec<String>,
    separator: String,
    regex: Re2,
    modulus: u64,
    target: String,
    replacement: String,
    action: Action,
}

/// Reads the rules of a job.
///
/// # Errors
/// A rule that cannot be followed.
pub fn read_rules(list: Option<&Node>, remarks: &Remarks) -> Result<Vec<Rule>, Problem> {
    list.map_or(&[][..], Node::items).iter().map(|node| Rule::read(node, remarks)).collect()
}

/// Applies the rules in order. Returns `None` if one of them drops the target.
pub fn relabel(mut labels: Labels, rules: &[Rule]) -> Option<Labels> {
    rules.iter().all(|rule| rule.apply(&mut labels)).then_some(labels)
}

impl Rule {
    /// A rule that keeps a target from reading the files that match an absolute pattern.
    pub fn excluding(pattern: String) -> Rule {
        Rule {
            sources: vec![PATH_EXCLUDE.to_owned()],
            separator: String::new(),
            regex: Re2::anchored("").expect("the expression is valid"),
            modulus: 0,
            target: PATH_EXCLUDE.to_owned(),
            replacement: pattern,
            action: Action::Exclude,
        }
    }

    /// Whether `label` is one of the rule's source labels.
    pub fn reads(&self, label: &str) -> bool {
        self.sources.iter().any(|source| source == label)
    }

    fn read(node: &Node, remarks: &Remarks) -> Result<Rule, Problem> {
        let section = Section::new("relabel_configs", node, remarks)?;
        let written = section.text("action")?.unwrap_or_default();
        let action = match written.to_ascii_lowercase().as_str() {
            "" | "replace" => Action::Replace,
            "keep" => Action::Keep,
            "drop" => Action::Drop,
            "keepequal" => Action::KeepEqual,
            "dropequal" => Action::DropEqual,
            "hashmod" => Action::HashMod,
            "labelmap" => Action::LabelMap,
            "labeldrop" => Action::LabelDrop,
            "labelkeep" => Action::LabelKeep,
            "lowercase" => Action::Lowercase,
            "uppercase" => Action::Uppercase,
            _ => {
                let actions = "replace, keep, drop, keepequal, dropequal, hashmod, labelmap, labeldrop, labelkeep, \
                               lowercase or uppercase";
                return Err(Problem::new(
                    node.line,
                    format!("unknown relabel action `{written}`; expected {actions}"),
                ));
            }
        };
        let regex = section.text("regex")?.unwrap_or_else(|| "(.*)".into());
        let rule = Rule {
            sources: section.texts("source_labels")?,
            separator: section.text("separator")?.unwrap_or_else(|| ";".into()),
            regex: Re2::anchored(&regex).map_err(|error| Problem::new(node.line, error.to_string()))?,
            modulus: section.number("modulus")?.unwrap_or(0),
            target: section.text("target_label")?.unwrap_or_default(),
            replacement: section.text("replacement")?.unwrap_or_else(|| "$1".into()),
            action,
        };
        section.end(Unknown::Matters)?;
        let needs_target = matches!(
            action,
            Action::Replace
                | Action::HashMod
                | Action::Lowercase
                | Action::Uppercase
                | Action::KeepEqual
                | Action::DropEqual
        );
        if needs_target && rule.target.is_empty() {
            return Err(Problem::new(node.line, "this relabel action requires `target_label`"));
        }
        if action == Action::HashMod && rule.modulus == 0 {
            return Err(Problem::new(node.line, "the `hashmod` action requires a `modulus` above 0"));
        }
        Ok(rule)
    }

    /// Whether the rule reads or maps `label`, for callers that create labels only if they are needed.
    pub fn mentions(&self, label: &str) -> bool {
        self.sources.iter().any(|source| source == label)
            || matches!(self.action, Action::LabelMap if self.regex.is_match(label.as_bytes()))
    }

    /// Changes the labels; false if the target is dropped.
    fn apply(&self, labels: &mut Labels) -> bool {
        let get = |name: &String| labels.get(name).map_or("", String::as_str);
        let value = self.sources.iter().map(get).collect::<Vec<_>>().join(&self.separator);
        match self.action {
            Action::Keep => return self.regex.is_match(value.as_bytes()),
            Action::Drop => return !self.regex.is_match(value.as_bytes()),
            Action::KeepEqual => return get(&self.target) == value,
            Action::DropEqual => return get(&self.target) != value,
            Action::Replace => self.replace(labels, &value),
            Action::Exclude => {
                // A relative pattern starts at the working directory, and an empty one has no absolute form.
                let own = std::path::absolute(&value).ok().map(|path| path.to_string_lossy().into_owned());
                set(labels, &self.target, glob::any_of(own.into_iter().chain([self.replacement.clone()])));
            }
            Action::Lowercase => set(labels, &self.target, value.to_lowercase()),
            Action::Uppercase => set(labels, &self.target, value.to_uppercase()),
            Action::HashMod => {
                let digest = Md5::digest(value.as_bytes());
                let low = digest.iter().skip(8).fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
                set(labels, &self.target, (low % self.modulus).to_string());
            }
            Action::LabelMap => {
                let mapped = labels
                    .iter()
                    .filter_map(|(name, value)| Some((self.expand(&self.replacement, name)?, value.clone())));
                let mapped: Vec<_> = mapped.collect();
                mapped.into_iter().for_each(|(name, value)| set(labels, &name, value));
            }
            Action::LabelDrop => labels.retain(|name, _| !self.regex.is_match(name.as_bytes())),
            Action::LabelKeep => labels.retain(|name, _| self.regex.is_match(name.as_bytes())),
        }
        true
    }

    fn replace(&self, labels: &mut Labels, value: &str) {
        let Some(target) = self.expand(&self.target, value) else { return };
        if is_name(&target) {
            let replacement = self.expand(&self.replacement, value).unwrap_or_default();
            set(labels, &target, replacement);
        }
    }

    /// Expands the template with the groups captured from `text`. Returns `None` if the text does not match.
    fn expand(&self, template: &str, text: &str) -> Option<String> {
        let captures = self.regex.regex().captures(text.as_bytes())?;
        if !template.contains('$') {
            return Some(template.to_owned());
        }
        let mut out = Vec::new();
        captures.expand(template.as_bytes(), &mut out);
        Some(String::from_utf8_lossy(&out).into_owned())
    }
}

/// Sets a label. An empty value removes it.
fn set(labels: &mut Labels, name: &str, value: String) {
    if value.is_empty() {
        labels.remove(name);
    } else {
        labels.insert(name.to_owned(), value);
    }
}

#[cfg(test)]
mod tests {
    use super::{read_rules, relabel};
    use crate::labels::Labels;
    use crate::yaml::{Remarks, read};

    /// Rules on `a="x1", b="y", __meta_c="z"`; the labels as `name=value` in a row, or `dropped`.
    #[track_caller]
    fn check(rules: &str, expected: &str) {
        let labels = [("a", "x1"), ("b", "y"), ("__meta_c", "z")];
        let labels: Labels = labels.map(|(name, value)| (name.into(), value.into())).into();
        let rules = read_rules(Some(&read(rules).unwrap()), &Remarks::default()).unwrap();
        let found = relabel(labels, &rules).map(|labels| {
            labels.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
        });
        assert_eq!(found.as_deref().unwrap_or("dropped"), expected);
    }

    #[test]
    fn labels_are_made_of_others() {
        check("{source_labels: [a], target_label: d}", "__meta_c=z a=x1 b=y d=x1");
        check("{source_labels: [a, b], separator: /, target_label: d}", "__meta_c=z a=x1 b=y d=x1/y");
        check(
            "{source_labels: [a], regex: 'x(\\d)', target_label: '${1}n', replacement: w}",
            "__meta_c=z a=x1 b=y",
        );
        check(
            "{source_labels: [a], regex: '(x)\\d', target_label: '${1}n', replacement: w}",
            "__meta_c=z a=x1 b=y xn=w",
        );
        check("{target_label: b, replacement: fixed}", "__meta_c=z a=x1 b=fixed");
        check("{source_labels: [a], regex: x, target_label: b}", "__meta_c=z a=x1 b=y");
    }

    #[test]
    fn an_empty_result_takes_the_label_away() {
        check("{source_labels: [none], target_label: b}", "__meta_c=z a=x1");
    }

    #[test]
    fn targets_are_kept_and_dropped() {
        check("{source_labels: [a], regex: x, action: keep}", "dropped");
        check("{source_labels: [a], regex: x., action: drop}", "dropped");
        check("{source_labels: [none], regex: '', action: drop}", "dropped");
        check("{source_labels: [a], target_label: b, action: keepequal}", "dropped");
        check("{source_labels: [a], target_label: b, action: dropequal}", "__meta_c=z a=x1 b=y");
    }

    #[test]
    fn names_are_mapped_dropped_and_kept() {
        check("{action: labelmap, regex: __meta_(.+)}", "__meta_c=z a=x1 b=y c=z");
        check("{action: labeldrop, regex: 'a|b'}", "__meta_c=z");
        check("{action: labelkeep, regex: 'a|b'}", "a=x1 b=y");
    }

    #[test]
    fn values_are_hashed_and_their_case_changed() {
        check("{source_labels: [a], target_label: d, action: Uppercase}", "__meta_c=z a=x1 b=y d=X1");
        // The last 8 bytes of md5("y") as a number end in 69.
        check(
            "{source_labels: [b], modulus: 100, target_label: d, action: hashmod}",
            "__meta_c=z a=x1 b=y d=69",
        );
    }

    #[test]
    fn a_rule_that_cannot_be_followed_is_an_error() {
        for rule in
            ["{action: x}", "{regex: '['}", "{source_labels: [a]}", "{action: hashmod, target_label: a}"]
        {
            let node = read(rule).unwrap();
            assert!(read_rules(Some(&node), &Remarks::default()).is_err(), "{rule}");
        }
    }
}
