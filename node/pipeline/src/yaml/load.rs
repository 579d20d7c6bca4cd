//! Builds a YAML tree from the events of `granit-parser`, with limits on depth and memory.
//!
//! Its serde interface, `serde-saphyr`, is not used. Unless it knows a value's type in advance, it turns `010` and `1.10` into
//! numbers and rejects tags such as `!!timestamp`. It also cannot charge a memory budget while it expands aliases.

use std::collections::{BTreeMap, BTreeSet};

use granit_parser::{Event, Parser, ScanError, StrInput, options};

use super::{Content, Node, Problem};

/// The maximum nesting depth. Loading, cloning or dropping a tree takes a stack frame for each level.
const DEPTH_MAX: usize = 64;
/// The memory of a node without its text, including the spare capacity of its list.
const NODE_BYTES: usize = 96;

/// The size of a subtree with its aliases expanded.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The number of nodes, including keys.
    pub nodes: usize,
    /// The estimated memory.
    pub bytes: usize,
    height: usize,
}

impl Size {
    const COLLECTION: Size = Size { nodes: 1, bytes: NODE_BYTES, height: 1 };

    fn scalar(text: &str) -> Size {
        Size { nodes: 1, bytes: NODE_BYTES + text.len(), height: 0 }
    }

    fn of(node: &Node) -> Size {
        match &node.content {
            Content::Null => Size::scalar(""),
            Content::Text(text) => Size::scalar(text),
            Content::List(items) => items.iter().map(Size::of).fold(Size::COLLECTION, Size::with),
            Content::Map(pairs) => pairs.iter().fold(Size::COLLECTION, |size, (_, key, value)| {
                size.with(Size::scalar(key)).with(Size::of(value))
            }),
        }
    }

    fn with(self, child: Size) -> Size {
        let height = self.height.max(child.height + 1);

        Size { nodes: self.nodes + child.nodes, bytes: self.bytes + child.bytes, height }
    }
}

/// Parses all documents. `reserve` is called before each allocation, and rejects it with a message.
///
/// # Errors
/// The text is not valid YAML, has a duplicate key, or is too large or too deeply nested.
pub fn load(text: &str, reserve: &mut dyn FnMut(Size) -> Result<(), String>) -> Result<Vec<Node>, Problem> {
    // As in Go's library, an alias may refer to an earlier document. The parser resolves only those within a document.
    let options = options! { emit_anchor_events: true, emit_unresolved_aliases: true };

    // Editors on Windows write a byte order mark, and a power failure can leave zeros at the end of a file.
    let text = text.trim_start_matches('\u{feff}').trim_end_matches('\0');
    let parser = Parser::new_from_str_with_options(text, options);
    let mut loader = Loader { parser, anchor_ids: BTreeMap::new(), anchors: BTreeMap::new(), reserve };

    let mut documents = Vec::new();
    while let Some(root) = loader.next_node(0)? {
        documents.push(root);

        // This reads the end of the document, or reports what is in its place.
        loader.next_node(0)?;
    }

    Ok(documents)
}

/// Whether a word processor has replaced the quotes around a name, which makes them a part of it.
fn has_typographic_quotes(value: &str) -> bool {
    const QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];

    value.strip_prefix(QUOTES).is_some_and(|rest| rest.ends_with(QUOTES) && !rest.contains(' '))
}

struct Loader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchor_ids: BTreeMap<String, usize>,
    /// The anchored nodes that are complete, by ID.
    anchors: BTreeMap<usize, (Node, Size)>,
    reserve: &'a mut dyn FnMut(Size) -> Result<(), String>,
}

impl Loader<'_> {
    /// Returns `None` at the end of a list, a map, a document or the text.
    fn next_node(&mut self, depth: usize) -> Result<Option<Node>, Problem> {
        loop {
            let Some(next) = self.parser.next() else { return Ok(None) };
            let (event, span) = next.map_err(|error| syntax_problem(&error))?;
            let line = span.start.line();

            let (node, anchor_id) = match event {
                Event::Scalar { value, style, anchor_id, .. } => {
                    self.charge(Size::scalar(&value), depth, line)?;
                    if style.is_plain() && has_typographic_quotes(&value) {
                        let message =
                            format!("`{value}` has typographic quotes; use straight ones (\" or '), or none");
                        return Err(Problem::new(line, message));
                    }
                    (scalar(line, &value, !style.is_plain()), anchor_id)
                }
                Event::SequenceStart { anchor_id, .. } => (self.list(depth, line)?, anchor_id),
                Event::MappingStart { anchor_id, .. } => (self.map(depth, line)?, anchor_id),
                Event::Alias { anchor_id, .. } => (self.alias(anchor_id, depth, line)?, 0),
                Event::UnresolvedAlias { name, .. } => {
                    let unknown = || Problem::new(line, format!("unknown anchor `{name}`"));
                    let anchor_id = *self.anchor_ids.get(name.as_ref()).ok_or_else(unknown)?;
                    (self.alias(anchor_id, depth, line)?, 0)
                }
                Event::Anchor { anchor_id, name, .. } => {
                    self.anchor_ids.insert(name.into_owned(), anchor_id);
                    continue;
                }
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::DocumentEnd { .. } => {
                    return Ok(None);
                }
                _ => continue,
            };

            if anchor_id != 0 {
                let size = Size::of(&node);
                self.charge(size, depth, line)?;
                self.anchors.insert(anchor_id, (node.clone(), size));
            }

            return Ok(Some(node));
        }
    }

    fn list(&mut self, depth: usize, line: usize) -> Result<Node, Problem> {
        self.charge(Size::COLLECTION, depth, line)?;

        let mut items = Vec::new();
        while let Some(item) = self.next_node(depth + 1)? {
            items.push(item);
        }
        items.shrink_to_fit();

        Ok(Node::new(line, Content::List(items)))
    }

    fn map(&mut self, depth: usize, line: usize) -> Result<Node, Problem> {
        self.charge(Size::COLLECTION, depth, line)?;

        let (mut pairs, mut keys) = (Vec::new(), BTreeSet::new());
        while let Some(Node { line, content, .. }) = self.next_node(depth + 1)? {
            let key = match content {
                Content::Text(text) => text,
                Content::Null => String::new(),
                Content::List(_) | Content::Map(_) => {
                    return Err(Problem::new(line, "a mapping key must be a string"));
                }
            };
            if !keys.insert(key.clone()) {
                return Err(Problem::new(line, format!("duplicated key `{key}` in mapping")));
            }

            let Some(value) = self.next_node(depth + 1)? else { break };
            pairs.push((line, key, value));
        }
        merge(&mut pairs, keys);
        pairs.shrink_to_fit();

        Ok(Node::new(line, Content::Map(pairs)))
    }

    fn alias(&mut self, anchor_id: usize, depth: usize, line: usize) -> Result<Node, Problem> {
        let recursive = || Problem::new(line, "an alias refers to a list or map that contains it");
        let size = self.anchors.get(&anchor_id).ok_or_else(recursive)?.1;
        self.charge(size, depth, line)?;

        Ok(Node { line, ..self.anchors[&anchor_id].0.clone() })
    }

    /// Checks the limits before a subtree is created or copied.
    fn charge(&mut self, size: Size, depth: usize, line: usize) -> Result<(), Problem> {
        if depth + size.height > DEPTH_MAX {
            return Err(Problem::new(line, format!("nested deeper than {DEPTH_MAX} levels")));
        }

        (self.reserve)(size).map_err(|message| Problem::new(line, message))
    }
}

fn scalar(line: usize, text: &str, is_quoted: bool) -> Node {
    let is_null = !is_quoted && matches!(text, "" | "~" | "null" | "Null" | "NULL");

    Node { line, content: if is_null { Content::Null } else { Content::Text(text.to_owned()) }, is_quoted }
}

/// Resolves the merge key, as in `<<: *defaults`. A map's own keys take precedence, then the first merged map with the key.
fn merge(pairs: &mut Vec<(usize, String, Node)>, mut keys: BTreeSet<String>) {
    let position = pairs.iter().position(|(_, key, value)| {
        key == "<<" && matches!(value.content, Content::Map(_) | Content::List(_))
    });
    let Some(position) = position else { return };

    let (_, key, defaults) = pairs.remove(position);
    keys.remove(&key);

    let sources = match defaults.content {
        Content::List(items) => items,
        _ => vec![defaults],
    };

    for source in sources {
        let Content::Map(more) = source.content else { continue };
        pairs.extend(more.into_iter().filter(|(_, key, _)| keys.insert(key.clone())));
    }
}

fn syntax_problem(error: &ScanError) -> Problem {
    let mut message = format!("{} at column {}", error.info(), error.marker().col() + 1);
    if message.contains("escape") {
        message.push_str("; inside double quotes, escape a backslash as `\\\\`, or use single quotes");
    }

    Problem::new(error.marker().line(), message)
}

#[cfg(test)]
mod tests {
    use super::{Content, Node, Problem, load};

    fn compact(node: &Node) -> String {
        match &node.content {
            Content::Null => "()".to_owned(),
            Content::Text(text) if node.is_quoted => format!("{text:?}"),
            Content::Text(text) => text.clone(),
            Content::List(items) => format!("[{}]", items.iter().map(compact).collect::<Vec<_>>().join(" ")),
            Content::Map(pairs) => {
                let pairs = pairs.iter().map(|(_, key, value)| format!("{key}={}", compact(value)));
                format!("{{{}}}", pairs.collect::<Vec<_>>().join(" "))
            }
        }
    }

    fn documents(text: &str) -> Result<String, Problem> {
        let documents = load(text, &mut |_| Ok(()))?;

        Ok(documents.iter().map(compact).collect::<Vec<_>>().join(" | "))
    }

    #[test]
    fn documents_become_trees_whose_scalars_keep_their_text() {
        for (text, expected) in [
            ("", ""),
            ("# nothing\n", ""),
            ("[~, '~', null, \"null\", '']", r#"[() "~" () "null" ""]"#),
            ("[010, 1.10, no, 1e3, 0x1F, .inf]", "[010 1.10 no 1e3 0x1F .inf]"),
            ("[!!timestamp 2020-01-01, !!int 1m]", "[2020-01-01 1m]"),
            ("{a: [1, \"2\"], b: }", r#"{a=[1 "2"] b=()}"#),
            ("a: &x b\nc: *x", "{a=b c=b}"),
            ("a: |\n  one\n  two\n", r#"{a="one\ntwo\n"}"#),
            ("\u{feff}a: 1\r\n\0\0", "{a=1}"),
            ("a\n---\n- b\n--- c\n---\n", "a | [b] | c | ()"),
            ("a: &x [b]\n---\nc: &y d\ne: *x\n", "{a=[b]} | {c=d e=[b]}"),
        ] {
            assert_eq!(documents(text).unwrap(), expected, "{text}");
        }

        assert!(documents("a: 1\n---\nb: '").is_err());
    }

    #[test]
    fn merge_keys_are_resolved() {
        let text =
            "- &x {a: 1, b: 2}\n- &y {b: 3, c: 4}\n- {<<: [*x, *y], c: 5}\n- {d: 6, <<: *x}\n- {<<: x}";

        assert_eq!(documents(text).unwrap(), "[{a=1 b=2} {b=3 c=4} {c=5 a=1 b=2} {d=6 a=1 b=2} {<<=x}]");
    }

    #[test]
    fn an_error_has_its_line_and_its_reason() {
        for (text, line, reason) in [
            ("a: 1\nb: 2\na: 3", 3, "duplicated key `a`"),
            ("a: 1\n[b]: 2", 2, "must be a string"),
            ("a: 1\nb: *nobody", 2, "unknown anchor `nobody`"),
            ("a: 1\nb: \x1b", 2, "unexpected character"),
            ("a: 1\nb: c: d", 2, "at column 5"),
            ("a: 1\nb: \"\\d\"", 2, "use single quotes"),
        ] {
            let problem = documents(text).unwrap_err();
            assert!(problem.line == line && problem.message.contains(reason), "{text}: {problem}");
        }
    }
}
