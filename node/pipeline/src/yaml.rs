//! A YAML tree with line numbers, and typed access to its settings.
//!
//! A setting that the program never reads is unknown, which normally causes a warning. It is an error if its name is
//! close to that of a missing setting, because a typo would otherwise disable that setting.

pub mod load;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use grapevine_logql::{quantity, value};

use self::load::{Size, load};
use crate::labels::Labels;

/// The memory that the tree of a document may take with its aliases expanded.
const TREE_BYTES_MAX: usize = 96 << 20;

/// An error or warning about a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct Problem {
    /// The line it is on, from 1.
    pub line: usize,
    /// What is wrong, and how to fix it.
    pub message: String,
}

impl Problem {
    /// A problem on a line.
    pub fn new(line: usize, message: impl Into<String>) -> Self {
        Problem { line, message: message.into() }
    }
}

/// Warnings collected while a document is parsed.
#[derive(Debug, Default)]
pub struct Remarks {
    problems: RefCell<Vec<Problem>>,
    /// The files that the settings name, which a sandbox must not hide.
    files: RefCell<Vec<PathBuf>>,
    /// The keys that any section has asked for, each with the title of the first one.
    known: RefCell<BTreeMap<&'static str, String>>,
    /// The keys that their own section has not asked for, each with its line and the title of that section.
    unknown: RefCell<Vec<(usize, String, String)>>,
}

impl Remarks {
    /// Adds a warning.
    pub fn add(&self, line: usize, message: impl Into<String>) {
        self.problems.borrow_mut().push(Problem::new(line, message));
    }

    pub(crate) fn add_file(&self, path: impl Into<PathBuf>) {
        self.files.borrow_mut().push(path.into());
    }

    /// Fails if a section has ignored a key that another one knows, which usually means wrong indentation.
    fn check_places(&self) -> Result<(), Problem> {
        let known = self.known.borrow();

        for (line, name, title) in self.unknown.borrow().iter() {
            let place = known
                .get(name.as_str())
                .map(String::as_str)
                .or(name.starts_with("__path").then_some("labels"));
            if let Some(place) = place.filter(|place| place != title) {
                let message =
                    format!("`{name}` is a setting of `{place}`, not of `{title}`; check its indentation");
                return Err(Problem::new(*line, message));
            }
        }
        Ok(())
    }

    pub fn take_files(&self) -> Vec<PathBuf> {
        self.files.take()
    }

    /// Returns all warnings, sorted by line.
    pub fn into_vec(self) -> Vec<Problem> {
        let mut remarks = self.problems.into_inner();
        remarks.sort_by_key(|remark| remark.line);
        remarks
    }
}

/// A node of a YAML document.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The line on which it starts, counting from 1.
    pub line: usize,
    /// The node's value.
    pub content: Content,
    /// Whether it is a quoted scalar or a block scalar, which YAML never takes for a number.
    pub is_quoted: bool,
}

/// The value of a YAML node.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// An empty value, `~` or `null`.
    Null,
    /// A scalar: a string, a number or a boolean.
    Text(String),
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, with the line, key and value of each entry.
    Map(Vec<(usize, String, Node)>),
}

/// Parses a text with one document. An empty text is null.
///
/// # Errors
/// The text is not valid YAML, has a duplicate key, or is too large or too deeply nested.
pub fn read(text: &str) -> Result<Node, Problem> {
    let mut bytes = 0;
    let documents = load(text, &mut |size: Size| {
        bytes += size.bytes;
        if bytes > TREE_BYTES_MAX {
            return Err(format!(
                "the file takes more than {} MB with its aliases expanded",
                TREE_BYTES_MAX >> 20
            ));
        }

        Ok(())
    })?;

    let mut document = only_document(documents)?;
    drop_empty_merges(&mut document);

    Ok(document)
}

/// The one document that is not empty.
///
/// # Errors
/// There are several, of which all but the first would be ignored.
pub fn only_document(mut documents: Vec<Node>) -> Result<Node, Problem> {
    documents.retain(|document| document.content != Content::Null);

    match documents.get(1) {
        Some(second) => Err(Problem::new(
            second.line,
            "a second YAML document begins here; remove the `---` before it, and merge both",
        )),
        None => Ok(documents.pop().unwrap_or(Node::new(1, Content::Null))),
    }
}

/// Removes the merge keys that had no map to merge, for example because a variable expanded to nothing.
fn drop_empty_merges(node: &mut Node) {
    match &mut node.content {
        Content::List(items) => items.iter_mut().for_each(drop_empty_merges),
        Content::Map(pairs) => {
            pairs.retain(|(_, key, _)| key != "<<");
            pairs.iter_mut().for_each(|(_, _, value)| drop_empty_merges(value));
        }
        Content::Null | Content::Text(_) => {}
    }
}

impl Node {
    /// A node without quotes.
    pub fn new(line: usize, content: Content) -> Self {
        Node { line, content, is_quoted: false }
    }

    /// The text of a scalar.
    pub fn text(&self) -> Option<&str> {
        match &self.content {
            Content::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The items of a list. Any other value counts as a list of one, and null as an empty list.
    pub fn items(&self) -> &[Node] {
        match &self.content {
            Content::List(items) => items,
            Content::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }

    /// Parses a map of strings, such as labels. A key without a value gets an empty string.
    ///
    /// # Errors
    /// The node is not a map of strings.
    pub fn labels(&self) -> Result<Labels, Problem> {
        let pairs = match &self.content {
            Content::Null => return Ok(Labels::new()),
            Content::Map(pairs) => pairs,
            _ => return Err(Problem::new(self.line, "expected a map of `name: value` pairs")),
        };
        let text = |value: &Node| match &value.content {
            Content::Null => Ok(String::new()),
            Content::Text(text) => Ok(text.clone()),
            _ => Err(Problem::new(value.line, "expected a string")),
        };
        pairs.iter().map(|(_, name, value)| Ok((name.clone(), text(value)?))).collect()
    }
}

/// Promtail has these keys in every kind of service discovery, even where the agent needs none.
const HTTP_CLIENT_KEYS: &str = "authorization basic_auth bearer_token bearer_token_file enable_http2 follow_redirects no_proxy \
                                oauth2 port proxy_connect_header proxy_from_environment proxy_url tls_config";

/// How unknown keys in a section are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// A warning, or an error if the key resembles a known key that is missing.
    Matters,
    /// Always only a warning, because Promtail silently ignores such keys.
    IsRemarked,
    /// Ignored, because they configure a feature that the agent does not have.
    IsFine,
}

/// A map of settings that records which keys were read.
#[derive(Debug)]
pub struct Section<'y> {
    /// The line it begins on.
    pub line: usize,
    title: String,
    pairs: &'y [(usize, String, Node)],
    asked: RefCell<Vec<&'static str>>,
    remarks: &'y Remarks,
}

type Read<T> = Result<T, Problem>;

impl<'y> Section<'y> {
    /// Starts reading a map. Null counts as an empty map. `title` is used in messages.
    ///
    /// # Errors
    /// The node is a scalar or a list.
    pub fn new(title: impl Into<String>, node: &'y Node, remarks: &'y Remarks) -> Read<Self> {
        let title = title.into();
        let pairs: &[_] = match &node.content {
            Content::Map(pairs) => pairs,
            Content::Null => &[],
            _ => {
                return Err(Problem::new(
                    node.line,
                    format!("`{title}` must be a map of `name: value` pairs"),
                ));
            }
        };
        Ok(Section { line: node.line, title, pairs, asked: RefCell::default(), remarks })
    }

    /// The value of a key, or `None` if it is missing or null.
    pub fn get(&self, name: &'static str) -> Option<&'y Node> {
        self.find(name).filter(|node| node.content != Content::Null)
    }

    /// The value of a key, even if it is null.
    pub fn find(&self, name: &'static str) -> Option<&'y Node> {
        self.asked.borrow_mut().push(name);
        self.pairs.iter().find(|(_, known, _)| known == name).map(|(_, _, node)| node)
    }

    /// The document's warnings.
    pub fn remarks(&self) -> &'y Remarks {
        self.remarks
    }

    /// The error for an invalid value in this section.
    pub fn wrong(&self, node: &Node, name: &str, wanted: &str) -> Problem {
        let found = node.text().map_or("a list or a map".to_owned(), |text| format!("`{text}`"));
        Problem::new(node.line, format!("`{name}` in `{}` is {found}; expected {wanted}", self.title))
    }

    /// Parses a scalar with `read`.
    fn read<T>(&self, name: &'static str, wanted: &str, read: impl Fn(&str) -> Option<T>) -> Read<Option<T>> {
        let Some(node) = self.get(name) else { return Ok(None) };
        node.text().and_then(read).map(Some).ok_or_else(|| self.wrong(node, name, wanted))
    }

    /// A string.
    pub fn text(&self, name: &'static str) -> Read<Option<String>> {
        self.read(name, "a string", |text| Some(text.to_owned()))
    }

    /// A boolean.
    pub fn truth(&self, name: &'static str) -> Read<Option<bool>> {
        self.read(name, "true or false", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" | "1" => Some(true),
            "false" | "no" | "off" | "n" | "0" => Some(false),
            _ => None,
        })
    }

    /// A number.
    pub fn number<T: FromStr>(&self, name: &'static str) -> Read<Option<T>> {
        self.read(name, "a number", |text| text.trim().parse().ok())
    }

    /// A duration such as `90s`, `1h30m` or `1d`. A bare number is nanoseconds, as in Go.
    pub fn duration(&self, name: &'static str) -> Read<Option<Duration>> {
        self.read(name, "a duration such as 90s or 1h30m", |text| {
            let nanos = text.parse().ok().or_else(|| quantity::parse_duration(text))?;
            Some(Duration::from_nanos(u64::try_from(nanos).ok()?))
        })
    }

    /// A size in bytes: `1MB`, `256kb`, `1048576`.
    pub fn bytes(&self, name: &'static str) -> Read<Option<usize>> {
        self.read(name, "a size such as 256KB or 1048576", |text| {
            let bytes = text.parse().ok().or_else(|| value::parse_bytes(text).ok())?;
            usize::try_from(bytes).ok()
        })
    }

    /// A list of strings. A single string counts as a list of one.
    pub fn texts(&self, name: &'static str) -> Read<Vec<String>> {
        let items = self.get(name).map_or(&[][..], Node::items);
        let text =
            |node: &Node| node.text().map(str::to_owned).ok_or_else(|| self.wrong(node, name, "strings"));
        items.iter().map(text).collect()
    }

    /// Reads the path of a file that the agent needs. Every such setting must use this or [`Self::files`].
    pub fn file(&self, name: &'static str) -> Read<Option<PathBuf>> {
        let path = self.text(name)?.filter(|path| !path.is_empty()).map(PathBuf::from);

        Ok(path.inspect(|path| self.remarks.add_file(path)))
    }

    /// Like [`Self::file`], for a list of paths or globs.
    pub fn files(&self, name: &'static str) -> Read<Vec<String>> {
        self.texts(name).inspect(|paths| paths.iter().for_each(|path| self.remarks.add_file(path)))
    }

    /// A map of labels, which is empty if the key is missing.
    pub fn labels(&self, name: &'static str) -> Read<Labels> {
        self.get(name).map_or(Ok(Labels::new()), Node::labels)
    }

    /// A nested section, which is empty if the key is missing.
    pub fn section(&self, name: &'static str) -> Read<Section<'y>> {
        match self.get(name) {
            Some(node) => Section::new(name, node, self.remarks),
            None => {
                let (title, asked) = (name.to_owned(), RefCell::default());
                Ok(Section { line: self.line, title, pairs: &[], asked, remarks: self.remarks })
            }
        }
    }

    /// Finishes the section, and reports the keys that were never read as unknown.
    ///
    /// # Errors
    /// An unknown key belongs into another section or, with `Unknown::Matters`, resembles a known key that is missing.
    pub fn end(self, unknown: Unknown) -> Read<()> {
        let asked = self.asked.into_inner();
        let names: BTreeSet<&str> = self.pairs.iter().map(|(_, name, _)| name.as_str()).collect();
        let is_there = |name: &str| names.contains(name);
        for (line, name, _) in self.pairs.iter().filter(|(_, name, _)| !asked.contains(&name.as_str())) {
            let near = asked.iter().find(|known| are_near(name, known) && !is_there(known));
            let title = &self.title;
            let is_promtails =
                title.ends_with("sd_configs") && HTTP_CLIENT_KEYS.split(' ').any(|key| key == name);
            if unknown != Unknown::IsFine && !is_promtails {
                self.remarks.unknown.borrow_mut().push((*line, name.clone(), title.clone()));
            }

            match (unknown, near) {
                (Unknown::IsFine, _) => {}
                (Unknown::Matters, Some(near)) => {
                    return Err(Problem::new(
                        *line,
                        format!("unknown setting `{name}` in `{title}`; did you mean `{near}`?"),
                    ));
                }
                (_, Some(near)) => {
                    let message =
                        format!("ignoring unknown setting `{name}` in `{title}`; did you mean `{near}`?");
                    self.remarks.add(*line, message);
                }
                _ => self.remarks.add(*line, format!("ignoring unknown setting `{name}` in `{title}`")),
            }
        }

        for name in asked {
            self.remarks.known.borrow_mut().entry(name).or_insert_with(|| self.title.clone());
        }
        self.remarks.check_places()
    }
}

/// Whether one name is probably a typo of the other: they are one edit apart, or two if both have at least 8 bytes.
fn are_near(a: &str, b: &str) -> bool {
    let fold = |name: &str| name.to_ascii_lowercase().replace('-', "_");
    let (a, b) = (fold(a), fold(b));
    let allowed = if a.len().min(b.len()) >= 8 { 2 } else { 1 };
    a.len().min(b.len()) >= 3
        && a.len().abs_diff(b.len()) <= allowed
        && strsim::levenshtein(&a, &b) <= allowed
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::proptest;

    use super::{Content, Node, Problem, Remarks, Section, Unknown, are_near, read};

    #[test]
    fn names_know_their_lines_and_defaults_are_merged() {
        let document = read("# x\nd: &d {a: 1, b: 2}\ne:\n  <<: *d\n  b: 3\n").unwrap();
        let Content::Map(pairs) = document.content else { panic!("a map") };
        assert_eq!((pairs[1].0, pairs[1].1.as_str()), (3, "e"));
        let labels = pairs[1].2.labels().unwrap();
        assert_eq!(
            labels.into_iter().collect::<Vec<_>>(),
            [("a".into(), "1".into()), ("b".into(), "3".into())]
        );
    }

    #[test]
    fn a_merge_key_without_a_map_is_ignored() {
        let document = read("- {<<: , a: 1}\n- {<<: x, a: 1}").unwrap();

        assert_eq!(
            document.items().iter().map(|item| item.labels().unwrap().len()).collect::<Vec<_>>(),
            [1, 1]
        );
    }

    #[test]
    fn what_is_no_yaml_is_an_error_with_its_line() {
        for text in ["a: 1\nb: 'x", "a: 1\na: 2", "a: 1\n  b: 2", "x: 1\na: \"\\d\""] {
            assert!(read(text).is_err_and(|problem| problem.line >= 1), "{text}");
        }
        read(&"[".repeat(1000)).unwrap_err();
    }

    #[test]
    fn deep_nesting_long_aliases_and_too_many_values_are_rejected() {
        let aliases =
            |count| format!("x: &a {}\ny: [{}]\n", "x".repeat(200_000), vec!["*a"; count].join(","));
        read(&aliases(20)).unwrap();
        let deeper = |n: usize| format!("a{n}: &a{n} [[[[*a{}]]]]\n", n - 1);
        for (text, reason) in [
            ("- ".repeat(100_000) + "x", "nested deeper"),
            (format!("a0: &a0 x\n{}", (1..20).map(deeper).collect::<String>()), "nested deeper"),
            (aliases(20_000), "aliases expanded"),
            (format!("[{}]", "a,".repeat(1_100_000)), "96 MB"),
            ("&a [*a]".to_owned(), "contains it"),
        ] {
            let message = read(&text).unwrap_err().message;
            assert!(message.contains(reason), "{message}");
        }
    }

    #[test]
    fn a_map_with_many_names_is_read_whole() {
        let names: String = (0..30_000).map(|n| format!("  k{n}: 1\n")).collect();
        let labels = read(&format!("<<:\n{names}k0: 2\n")).unwrap().labels().unwrap();
        assert_eq!((labels.len(), labels["k0"].as_str()), (30_000, "2"));
    }

    fn section_of(
        text: &str,
        check: impl FnOnce(Section<'_>) -> Result<(), Problem>,
    ) -> (bool, Vec<Problem>) {
        let (node, remarks) = (read(text).unwrap(), Remarks::default());
        let ended = check(Section::new("x", &node, &remarks).unwrap());
        (ended.is_ok(), remarks.into_vec())
    }

    #[test]
    fn values_come_in_the_type_that_is_wanted() {
        let (fine, remarks) = section_of("a: yes\nb: 1d\nc: 1KB\nd: x\ne: ~\nf: [u, v]\n", |section| {
            assert_eq!(section.truth("a")?, Some(true));
            assert_eq!(section.duration("b")?, Some(Duration::from_secs(86_400)));
            assert_eq!(section.bytes("c")?, Some(1000));
            assert_eq!(section.texts("d")?, ["x"]);
            assert_eq!(section.text("e")?, None);
            assert_eq!(section.texts("f")?, ["u", "v"]);
            assert_eq!(section.number::<u16>("d").unwrap_err().line, 4);
            section.end(Unknown::Matters)
        });
        assert!(fine && remarks.is_empty());
    }

    #[test]
    fn an_unknown_name_is_remarked_and_one_that_is_nearly_known_refused() {
        let ask = |section: Section<'_>| {
            section.get("static_configs");
            section.end(Unknown::Matters)
        };
        let (fine, remarks) = section_of("a: 1\nentry_parser: raw", ask);
        assert!(fine);
        assert_eq!(remarks.iter().map(|remark| remark.line).collect::<Vec<_>>(), [1, 2]);
        assert!(!section_of("static_config: 1", ask).0);
        assert!(section_of("static_config: 1\nstatic_configs: 2", ask).0);
    }

    #[test]
    fn a_known_key_in_the_wrong_section_is_an_error() {
        let problem = |text: &str| {
            let (document, remarks) = (read(text).unwrap(), Remarks::default());
            let job = Section::new("job", &document, &remarks).unwrap();
            let inner = job.section("static_configs").unwrap();
            job.get("pipeline_stages");
            inner.get("labels");

            inner
                .end(Unknown::IsRemarked)
                .and_then(|()| job.end(Unknown::Matters))
                .err()
                .map(|problem| problem.line)
        };

        assert_eq!(problem("static_configs:\n  labels: {}\n  pipeline_stages: []"), Some(3));
        assert_eq!(problem("static_configs: {}\nlabels: {}"), Some(2));
        assert_eq!(problem("static_configs:\n  __path__: /a"), Some(2));
        assert_eq!(problem("static_configs:\n  labels: {}\n  other: 1\npipeline_stages: []"), None);
    }

    #[test]
    fn a_second_document_and_typographic_quotes_are_errors() {
        for (text, line, cause) in [
            ("a: 1\n---\nb: 2", 3, "second YAML document"),
            ("a:\n  fields: [“password”]", 2, "typographic quotes"),
            ("‘a’: 1", 1, "typographic quotes"),
            ("a: „b“", 1, "typographic quotes"),
        ] {
            let problem = read(text).unwrap_err();
            assert!(problem.line == line && problem.to_string().contains(cause), "{text}: {problem}");
        }

        for text in ["---\na: 1\n---\n# end\n", "a: '“b”'", "a: “Disk” is full, isn’t it"] {
            read(text).unwrap();
        }
    }

    #[test]
    fn names_are_near_by_a_character_or_two() {
        assert!(are_near("static_config", "static_configs") && are_near("Label", "labels"));
        assert!(!are_near("journal", "syslog") && !are_near("url", "uri2"));
    }

    proptest! {
        #[test]
        fn no_text_makes_the_reader_panic(text in r#"[-:&*<\[\]{}'"|>#,a0 \n!?%@]{0,60}"#) {
            let _: Result<Node, _> = read(&text);
        }
    }
}
