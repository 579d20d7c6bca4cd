//! Builds YAML trees from parser events, with limits on tokens, depth and memory.
//!
//! The agent's configuration and the node's rule files share this loader. Each has its own [`Tree`] type and memory limit.
//! The loader does not recurse, and it checks the limits before it creates a node or expands an alias.

use std::collections::{BTreeMap, BTreeSet};

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError};

/// The memory of a node without its text, including the spare capacity of its list.
pub const NODE_BYTES: usize = 96;

/// A tree that the loader can build. Lines are counted from 1.
pub trait Tree: Clone {
    /// The maximum nesting depth. Cloning or dropping a tree takes a stack frame for each level.
    const DEPTH_MAX: usize;
    /// The memory of an empty list or map.
    const COLLECTION_BYTES: usize;

    /// An empty value, `~` or `null`.
    fn null(line: usize) -> Self;
    /// Any other scalar. It is `plain` if it has no quotes.
    fn scalar(line: usize, text: String, plain: bool) -> Self;
    /// A list.
    fn list(line: usize, items: Vec<Self>) -> Self;
    /// A map with unique keys, each with its line. The merge key `<<` is not resolved yet.
    fn map(line: usize, pairs: Vec<(usize, String, Self)>) -> Self;
    /// A copy of this node for an alias on the given line.
    #[must_use]
    fn alias(&self, line: usize) -> Self;
    /// This node as a map key, if it can be one.
    fn into_key(self) -> Option<String>;
}

/// Why a text could not be loaded.
#[derive(Debug)]
pub enum Fault {
    /// The text is not valid YAML.
    Syntax(ScanError),
    /// The text has more than [`TOKENS_MAX`] tokens.
    TooManyTokens,
    /// The caller's limit on nodes or memory was reached.
    TooLarge,
    /// The document is deeper than [`Tree::DEPTH_MAX`].
    TooDeep,
    /// An alias refers to a list or map that contains it.
    RecursiveAlias,
    /// A map key is not a string.
    InvalidKey,
    /// A map has this key twice.
    DuplicateKey(String),
}

/// The size of a subtree with its aliases expanded.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The number of nodes.
    pub nodes: usize,
    /// The estimated memory.
    pub bytes: usize,
    height: usize,
}

/// The most tokens that a text may have. The parser queues all tokens of a flow collection, such as a JSON document, at
/// about 100 bytes each.
pub const TOKENS_MAX: usize = 2_000_000;

/// An estimate of the number of tokens in a YAML text, which is not lower than what the parser can queue at once.
pub fn tokens_bound(text: &str) -> usize {
    let (mut tokens, mut previous) = (0, b'\n');
    for byte in text.bytes() {
        tokens += match byte {
            b':' => 3,
            b',' | b'[' | b'{' | b'?' => 2,
            b']' | b'}' | b'&' | b'*' | b'!' | b'"' | b'\'' => 1,
            b'#' | b'-' => usize::from(previous != byte),
            _ => 0,
        };
        previous = byte;
    }
    tokens
}

/// Loads up to `documents_max` documents. `reserve` is called before each allocation and returns whether it is allowed.
///
/// # Errors
/// Returns the line and the [`Fault`].
pub fn load<T: Tree>(
    text: &str,
    documents_max: usize,
    reserve: &mut dyn FnMut(Size) -> bool,
) -> Result<Vec<T>, (usize, Fault)> {
    if tokens_bound(text) > TOKENS_MAX {
        return Err((1, Fault::TooManyTokens));
    }
    let mut loader: Loader<'_, T> =
        Loader { open: Vec::new(), anchors: BTreeMap::new(), reserve, root: None };
    let mut documents = Vec::new();
    for event in Parser::new_from_str(text) {
        match event.map_err(|error| (error.marker().line(), Fault::Syntax(error)))? {
            (Event::DocumentEnd, _) => {
                documents.push(loader.root.take().unwrap_or_else(|| T::null(1)));
                if documents.len() == documents_max {
                    break;
                }
            }
            (event, span) => loader.handle(event, span.start.line())?,
        }
    }
    Ok(documents)
}

enum Collection<T> {
    List(Vec<T>),
    /// `key` is a key and its line, waiting for its value.
    Map {
        pairs: Vec<(usize, String, T)>,
        keys: BTreeSet<String>,
        key: Option<(usize, String)>,
    },
}

/// A list or map whose end has not been read yet.
struct Open<T> {
    collection: Collection<T>,
    line: usize,
    anchor: usize,
    size: Size,
}

struct Loader<'a, T> {
    open: Vec<Open<T>>,
    anchors: BTreeMap<usize, (T, Size)>,
    reserve: &'a mut dyn FnMut(Size) -> bool,
    root: Option<T>,
}

type Step = Result<(), (usize, Fault)>;

impl<T: Tree> Loader<'_, T> {
    fn handle(&mut self, event: Event<'_>, line: usize) -> Step {
        match event {
            Event::Scalar(text, style, anchor, _) => {
                let size = Size { nodes: 1, bytes: NODE_BYTES + text.len(), height: 0 };
                self.count(size, line)?;
                let plain = style == ScalarStyle::Plain;
                let is_null = plain && matches!(text.as_ref(), "" | "~" | "null" | "Null" | "NULL");
                let node = if is_null { T::null(line) } else { T::scalar(line, text.into_owned(), plain) };
                self.add(anchor, node, size, line)
            }
            Event::Alias(anchor) => {
                let size = self.anchors.get(&anchor).ok_or((line, Fault::RecursiveAlias))?.1;
                self.count(size, line)?;
                let node = self.anchors[&anchor].0.alias(line);
                self.add(0, node, size, line)
            }
            Event::SequenceStart(anchor, _) => self.begin(anchor, Collection::List(Vec::new()), line),
            Event::MappingStart(anchor, _) => self.begin(
                anchor,
                Collection::Map { pairs: Vec::new(), keys: BTreeSet::new(), key: None },
                line,
            ),
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(Open { collection, line, anchor, size }) = self.open.pop() else { return Ok(()) };
                let node = match collection {
                    Collection::List(items) => T::list(line, items),
                    Collection::Map { pairs, .. } => T::map(line, pairs),
                };
                self.add(anchor, node, size, line)
            }
            _ => Ok(()),
        }
    }

    /// Checks the limits before a subtree is created or copied.
    fn count(&mut self, size: Size, line: usize) -> Step {
        if self.open.len() + size.height > T::DEPTH_MAX {
            return Err((line, Fault::TooDeep));
        }
        if (self.reserve)(size) { Ok(()) } else { Err((line, Fault::TooLarge)) }
    }

    fn begin(&mut self, anchor: usize, collection: Collection<T>, line: usize) -> Step {
        let size = Size { nodes: 1, bytes: T::COLLECTION_BYTES, height: 1 };
        self.count(size, line)?;
        self.open.push(Open { collection, line, anchor, size });
        Ok(())
    }

    /// Adds a node that has already been counted to the innermost open collection.
    fn add(&mut self, anchor: usize, node: T, size: Size, line: usize) -> Step {
        if anchor != 0 {
            self.count(size, line)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        let Some(Open { collection, size: total, .. }) = self.open.last_mut() else {
            self.root = Some(node);
            return Ok(());
        };
        total.nodes += size.nodes;
        total.bytes += size.bytes;
        total.height = total.height.max(size.height + 1);
        match collection {
            Collection::List(items) => items.push(node),
            Collection::Map { pairs, keys, key } => {
                if let Some((line, key)) = key.take() {
                    pairs.push((line, key, node));
                } else {
                    let text = node.into_key().ok_or((line, Fault::InvalidKey))?;
                    if !keys.insert(text.clone()) {
                        return Err((line, Fault::DuplicateKey(text)));
                    }
                    *key = Some((line, text));
                }
            }
        }
        Ok(())
    }
}
