//! Parses the YAML of rule groups into a tree of limited size.
//!
//! Serde is not used, because the types must follow Go's YAML library, which accepts any scalar as a string.

use std::collections::BTreeSet;

use grapevine_base::runtime::budget;
use grapevine_pipeline::yaml::load::{Fault, NODE_BYTES, Size, TOKENS_MAX, Tree, load, tokens_bound};

/// The maximum number of nodes, with aliases expanded. It is a hundred times the size of a large group.
const NODES_MAX: usize = 200_000;
/// The maximum nesting depth of a document.
const DEPTH_MAX: usize = 32;
/// The memory that the trees of one file may take, besides four times the length of the file.
const TREE_BYTES_MAX: usize = 24 << 20;
/// The memory of a token in the parser's queue, with the spare capacity of the queue.
const TOKEN_BYTES: usize = 160;

/// A node of a YAML document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// An empty value, `~` or `null`.
    Null,
    /// A scalar.
    Scalar {
        /// The text after unquoting.
        text: String,
        /// Whether it is unquoted, so that it may be a number.
        plain: bool,
    },
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, in the order of the document.
    Map(Vec<(String, Node)>),
}

/// Why a text cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    /// It is not YAML.
    #[error("{0}")]
    Syntax(#[from] saphyr_parser::ScanError),
    /// It is too large.
    #[error(
        "the YAML is too large with its aliases expanded: it has more than {NODES_MAX} values, or needs too much memory"
    )]
    TooLarge,
    /// It is too deep.
    #[error("the YAML is nested deeper than {DEPTH_MAX} levels")]
    TooDeep,
    /// A key is duplicated or is not a scalar.
    #[error("a mapping key is duplicated or is not a string")]
    Name,
    /// An alias has no anchor.
    #[error("an alias has no anchor")]
    Alias,
}

/// The memory that is left for the trees of one file, including the files that are embedded in it.
#[derive(Debug)]
pub(super) struct Allowance {
    bytes: usize,
}

impl Allowance {
    pub(super) fn for_file(text: &str) -> Self {
        Allowance { bytes: TREE_BYTES_MAX + 4 * text.len() }
    }

    /// Also charges the request that is running, if there is one: twice, since rules are copied out of the tree.
    fn spend(&mut self, bytes: usize) -> Result<(), YamlError> {
        let left = self.bytes.checked_sub(bytes).filter(|_| budget::hold(2 * bytes).is_ok());
        // After one failure everything fails, so that a caller that skips an invalid file cannot hide it.
        self.bytes = left.unwrap_or(0);
        left.map(drop).ok_or(YamlError::TooLarge)
    }
}

/// The most memory that the parser takes for a text: it queues all tokens of a flow collection before it yields any.
pub(crate) fn parser_bytes(text: &str) -> usize {
    tokens_bound(text).min(TOKENS_MAX) * TOKEN_BYTES + 2 * text.len()
}

/// Parses the first document of a text. An empty text is null.
///
/// # Errors
/// [`YamlError`]
pub fn read(text: &str) -> Result<Node, YamlError> {
    Ok(read_some(text, 1, &mut Allowance::for_file(text))?.pop().unwrap_or(Node::Null))
}

/// Reads all documents of a text.
///
/// # Errors
/// [`YamlError`]
pub fn read_all(text: &str) -> Result<Vec<Node>, YamlError> {
    read_all_within(text, &mut Allowance::for_file(text))
}

/// Like [`read_all`], for a text that shares its allowance with others.
pub(super) fn read_all_within(text: &str, allowance: &mut Allowance) -> Result<Vec<Node>, YamlError> {
    read_some(text, usize::MAX, allowance)
}

fn read_some(text: &str, documents_max: usize, allowance: &mut Allowance) -> Result<Vec<Node>, YamlError> {
    let mut nodes = 0;
    let mut reserve = |size: Size| {
        nodes += size.nodes;
        nodes <= NODES_MAX && allowance.spend(size.bytes).is_ok()
    };
    // Editors on Windows write a byte order mark.
    load(text.trim_start_matches('\u{feff}'), documents_max, &mut reserve).map_err(|(_, fault)| match fault {
        Fault::Syntax(error) => YamlError::Syntax(error),
        Fault::TooManyTokens | Fault::TooLarge => YamlError::TooLarge,
        Fault::TooDeep => YamlError::TooDeep,
        Fault::RecursiveAlias => YamlError::Alias,
        Fault::InvalidKey | Fault::DuplicateKey(_) => YamlError::Name,
    })
}

impl Tree for Node {
    const DEPTH_MAX: usize = DEPTH_MAX;
    const COLLECTION_BYTES: usize = NODE_BYTES;

    fn null(_: usize) -> Self {
        Node::Null
    }

    fn scalar(_: usize, text: String, plain: bool) -> Self {
        Node::Scalar { text, plain }
    }

    fn list(_: usize, items: Vec<Self>) -> Self {
        Node::List(items)
    }

    fn map(_: usize, pairs: Vec<(usize, String, Self)>) -> Self {
        Node::Map(merged(pairs.into_iter().map(|(_, key, value)| (key, value)).collect()))
    }

    fn alias(&self, _: usize) -> Self {
        self.clone()
    }

    fn into_key(self) -> Option<String> {
        match self {
            Node::Scalar { text, .. } => Some(text),
            Node::Null | Node::List(_) | Node::Map(_) => None,
        }
    }
}

/// Applies `<<` merge keys as Go's library does: the map's own keys take precedence, then the first merged map with the
/// key.
fn merged(pairs: Vec<(String, Node)>) -> Vec<(String, Node)> {
    let is_merge =
        |(name, node): &(String, Node)| name == "<<" && matches!(node, Node::Map(_) | Node::List(_));
    if !pairs.iter().any(is_merge) {
        return pairs;
    }
    let (merges, mut pairs): (Vec<_>, Vec<_>) = pairs.into_iter().partition(is_merge);
    let maps = merges.into_iter().flat_map(|(_, node)| match node {
        Node::List(maps) => maps,
        one => vec![one],
    });
    let mut names: BTreeSet<String> = pairs.iter().map(|(name, _)| name.clone()).collect();
    for map in maps {
        let Node::Map(more) = map else { continue };
        for (name, node) in more {
            if names.insert(name.clone()) {
                pairs.push((name, node));
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{Node, YamlError, read, read_all};

    fn text(text: &str, plain: bool) -> Node {
        Node::Scalar { text: text.into(), plain }
    }

    #[test]
    fn documents_become_trees() {
        for (yaml, expected) in [
            ("", Node::Null),
            ("# nothing\n", Node::Null),
            ("~", Node::Null),
            ("'~'", text("~", false)),
            ("a: b", Node::Map(vec![("a".into(), text("b", true))])),
            (
                "{a: [1, \"2\"]}",
                Node::Map(vec![("a".into(), Node::List(vec![text("1", true), text("2", false)]))]),
            ),
            ("a: &x b\nc: *x", Node::Map(vec![("a".into(), text("b", true)), ("c".into(), text("b", true))])),
            ("a: |\n  one\n  two\n", Node::Map(vec![("a".into(), text("one\ntwo\n", false))])),
            ("a: 1\n---\nb: 2\n", Node::Map(vec![("a".into(), text("1", true))])),
            ("\u{feff}a: 1\r\n", Node::Map(vec![("a".into(), text("1", true))])),
        ] {
            assert_eq!(read(yaml).unwrap(), expected, "{yaml}");
        }
        assert_eq!(read_all("a\n---\n- b\n--- c\n").unwrap().len(), 3);
        assert_eq!(read_all("").unwrap(), []);
    }

    #[test]
    fn merge_keys_are_resolved() {
        let yaml = "x: &x {a: 1, b: 2}\ny: &y {b: 3, c: 4}\nz: {<<: [*x, *y], c: 5}\nw: {d: 6, <<: *x}\n";
        let Node::Map(pairs) = read(yaml).unwrap() else { panic!("it is a map") };
        let shown = |name: &str| {
            let (_, node) = pairs.iter().find(|(known, _)| known == name).unwrap();
            let Node::Map(pairs) = node else { panic!("it is a map") };
            let mut pairs: Vec<String> = pairs
                .iter()
                .map(|(name, node)| match node {
                    Node::Scalar { text, .. } => format!("{name}{text}"),
                    other => format!("{other:?}"),
                })
                .collect();
            pairs.sort();
            pairs.join(" ")
        };
        assert_eq!((shown("z").as_str(), shown("w").as_str()), ("a1 b2 c5", "a1 b2 d6"));
    }

    #[test]
    fn invalid_or_oversized_documents_are_rejected() {
        let bomb = |levels: usize| {
            let level = |n: usize| format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 10].join(","));
            format!("a0: &a0 [x]\n{}", (1..levels).map(level).collect::<String>())
        };
        read(&bomb(4)).unwrap();
        for yaml in [
            bomb(9),
            "[".repeat(100),
            "a: 1\na: 2".into(),
            "[a]: 1".into(),
            "a: *nobody".into(),
            "a: 'b".into(),
            "a: b: c".into(),
            "\tb: c\n  d: e: f".into(),
        ] {
            assert!(read(&yaml).is_err(), "{}", &yaml[..yaml.len().min(40)]);
        }
    }

    #[test]
    fn aliases_count_toward_the_size_and_depth_limits() {
        let aliases =
            |count| format!("x: &a {}\ny: [{}]\n", "x".repeat(200_000), vec!["*a"; count].join(","));
        read(&aliases(20)).unwrap();
        assert!(matches!(read(&aliases(200)), Err(YamlError::TooLarge)));
        let deeper = |n: usize| format!("a{n}: &a{n} [[[[*a{}]]]]\n", n - 1);
        let chain = format!("a0: &a0 x\n{}", (1..20).map(deeper).collect::<String>());
        assert!(matches!(read(&chain), Err(YamlError::TooDeep)));
    }

    #[test]
    fn a_map_with_many_keys_is_parsed_completely() {
        let names: String = (0..30_000).map(|n| format!("  k{n}: 1\n")).collect();
        let Node::Map(pairs) = read(&format!("<<:\n{names}k0: 2\n")).unwrap() else { panic!("it is a map") };
        assert_eq!((pairs.len(), &pairs[0].1), (30_000, &text("2", true)));
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_text_never_panics(text in r#"[-:&*\[\]{}'"|>#,a0 \n!?%@]{0,60}"#) {
            let _ = read(&text);
        }
    }
}
