//! Loki's simplification of the regular expressions of line filters into substring searches.
//!
//! As in Loki, an empty alternative is ignored, so that `|~ "error|$other"` stays useful while a variable of Grafana is empty.
//!
//! An expression is decomposed as in Go's `regexp/syntax` if it consists of literals, `.*`, `.+`, groups and
//! alternatives. Any other expression runs as a regular expression.

use regex_syntax::ast::{Ast, Flag, Flags, GroupKind, RepetitionKind, parse::Parser};

use crate::re2::translate;

/// The condition of one alternative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Find {
    /// The value is not empty.
    Something,
    /// The value contains a literal.
    Text {
        /// The literal.
        text: String,
        /// Whether the match is case-insensitive. If so, `text` is in lower case.
        folded: bool,
    },
}

impl Find {
    /// The equivalent expression for the `regex` crate.
    pub(crate) fn expression(&self) -> String {
        match self {
            Find::Something => "(?s-u:.)".into(),
            Find::Text { text, folded: false, .. } => regex::escape(text),
            // Loki compares lower-cased text, in which the long `ſ` is no `s`.
            Find::Text { text, .. } => {
                format!("(?i:{})", regex::escape(text).replace('s', "(?-i:[sS])"))
            }
        }
    }
}

/// Simplifies an expression to alternative literal searches. An empty list matches everything. Returns `None` if the
/// expression cannot be simplified.
pub(crate) fn texts(pattern: &str) -> Option<Vec<Find>> {
    let ast = Parser::new().parse(&translate(pattern).ok()?).ok()?;
    let node = Reader { folds: false, dot_is_any: false }.read(&ast)?;
    simplify(node)
}

fn lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

#[derive(Clone, Debug)]
enum Node {
    Empty,
    Text(String, bool),
    /// `.*`
    Star,
    /// `.+`
    Plus,
    Group(Box<Node>),
    Concat(Vec<Node>),
    Any(Vec<Node>),
}

impl Node {
    fn is_one_character(&self) -> bool {
        matches!(self, Node::Text(text, _) if text.chars().nth(1).is_none())
    }

    /// The leading literal, and whether it is case-insensitive.
    fn head(&self) -> Option<(&str, bool)> {
        match self {
            Node::Text(text, folded) => Some((text, *folded)),
            Node::Concat(nodes) => match nodes.first() {
                Some(Node::Text(text, folded)) => Some((text, *folded)),
                _ => None,
            },
            _ => None,
        }
    }

    /// Removes `len` bytes from the leading literal.
    fn behind(self, len: usize) -> Node {
        match self {
            Node::Text(text, _) if text.len() == len => Node::Empty,
            Node::Text(text, folded) => Node::Text(text[len..].into(), folded),
            Node::Concat(mut nodes) => {
                match nodes.remove(0).behind(len) {
                    Node::Empty => {}
                    first => nodes.insert(0, first),
                }
                one_or(nodes, Node::Concat)
            }
            other => other,
        }
    }

    /// Unwraps a group.
    fn opened(self) -> Node {
        match self {
            Node::Group(inner) => *inner,
            other => other,
        }
    }
}

fn one_or(mut nodes: Vec<Node>, many: impl FnOnce(Vec<Node>) -> Node) -> Node {
    match nodes.len() {
        0 => Node::Empty,
        1 => nodes.remove(0),
        _ => many(nodes),
    }
}

/// Converts the syntax tree, tracking the flags in effect.
struct Reader {
    folds: bool,
    dot_is_any: bool,
}

impl Reader {
    fn read(&mut self, ast: &Ast) -> Option<Node> {
        Some(match ast {
            Ast::Empty(_) => Node::Empty,
            Ast::Flags(set) => {
                self.set(&set.flags)?;
                Node::Empty
            }
            Ast::Literal(literal) if self.folds => Node::Text(fold(literal.c).into(), true),
            Ast::Literal(literal) => Node::Text(literal.c.into(), false),
            Ast::Repetition(repetition) if matches!(*repetition.ast, Ast::Dot(_)) && !self.dot_is_any => {
                match repetition.op.kind {
                    RepetitionKind::ZeroOrMore => Node::Star,
                    RepetitionKind::OneOrMore => Node::Plus,
                    _ => return None,
                }
            }
            Ast::Group(group) => {
                let (folds, dot_is_any) = (self.folds, self.dot_is_any);
                if let GroupKind::NonCapturing(flags) = &group.kind {
                    self.set(flags)?;
                }
                let inner = self.read(&group.ast)?;
                (self.folds, self.dot_is_any) = (folds, dot_is_any);
                match group.kind {
                    GroupKind::NonCapturing(_) => inner,
                    _ => Node::Group(Box::new(inner)),
                }
            }
            Ast::Concat(concat) => {
                let mut nodes: Vec<Node> = Vec::new();
                for ast in concat.asts.iter() {
                    let node = self.read(ast)?;
                    match (nodes.last_mut(), node) {
                        _ if matches!(ast, Ast::Flags(_)) => {}
                        (Some(Node::Text(before, a)), Node::Text(text, b)) if *a == b => {
                            before.push_str(&text)
                        }
                        (_, node) => nodes.push(node),
                    }
                }
                let flat = nodes.into_iter().flat_map(|node| match node {
                    Node::Concat(nodes) => nodes,
                    node => vec![node],
                });
                one_or(flat.collect(), Node::Concat)
            }
            Ast::Alternation(alternation) => {
                let mut legs = Vec::new();
                for ast in &alternation.asts {
                    match self.read(ast)? {
                        Node::Any(nodes) => legs.extend(nodes),
                        node => legs.push(node),
                    }
                }
                factor(legs)?
            }
            _ => return None,
        })
    }

    fn set(&mut self, flags: &Flags) -> Option<()> {
        self.folds = flags.flag_state(Flag::CaseInsensitive).unwrap_or(self.folds);
        self.dot_is_any = flags.flag_state(Flag::DotMatchesNewLine).unwrap_or(self.dot_is_any);
        // `(?-u:` marks translated RE2 constructs that cannot be literals.
        flags.flag_state(Flag::Unicode).is_none().then_some(())
    }
}

/// Case-folds a character.
fn fold(c: char) -> char {
    if c == '\u{17f}' { 's' } else { lower(c) }
}

/// Factors alternatives as Go's parser does, by extracting the common prefixes of adjacent ones.
fn factor(mut legs: Vec<Node>) -> Option<Node> {
    let merges = |legs: &[Node]| legs.windows(2).any(|two| two.iter().all(Node::is_one_character));
    // Adjacent single characters become a class, unless they are equal.
    legs.dedup_by(|a, b| a.is_one_character() && a.head() == b.head());
    if merges(&legs) {
        return None;
    }
    let mut out: Vec<Node> = Vec::new();
    let mut legs = legs.into_iter().peekable();
    while let Some(leg) = legs.next() {
        let Some((head, folded)) = leg.head() else {
            out.push(leg);
            continue;
        };
        let mut shared = head.to_owned();
        let mut run = vec![leg.clone()];
        while let Some((next, _)) = legs.peek().and_then(Node::head).filter(|(_, other)| *other == folded) {
            let same = shared.chars().zip(next.chars()).take_while(|(a, b)| a == b);
            let len: usize = same.map(|(c, _)| c.len_utf8()).sum();
            if len == 0 {
                break;
            }
            shared.truncate(len);
            run.extend(legs.next());
        }
        if run.len() == 1 {
            out.push(leg);
            continue;
        }
        let rest = run.into_iter().map(|leg| leg.behind(shared.len())).collect();
        out.push(Node::Concat(vec![Node::Text(shared, folded), factor(rest)?]));
    }
    if merges(&out) {
        return None;
    }
    out.dedup_by(|a, b| matches!((a, b), (Node::Empty, Node::Empty)));
    Some(one_or(out, Node::Any))
}

fn simplify(node: Node) -> Option<Vec<Find>> {
    Some(match node {
        Node::Empty | Node::Star => Vec::new(),
        Node::Plus => vec![Find::Something],
        Node::Text(text, folded) => vec![Find::Text { text, folded }],
        Node::Group(inner) => simplify(*inner)?,
        Node::Concat(nodes) => concat(nodes, None)?,
        Node::Any(legs) => {
            let mut finds = Vec::new();
            for leg in legs {
                finds.extend(simplify(leg)?);
            }
            finds
        }
    })
}

/// Simplifies one literal, optionally surrounded by `.*` or followed by alternatives. `before` is a prefix of the
/// whole.
fn concat(nodes: Vec<Node>, before: Option<&str>) -> Option<Vec<Find>> {
    let nodes: Vec<Node> =
        nodes.into_iter().map(Node::opened).filter(|n| !matches!(n, Node::Empty)).collect();
    let last = nodes.len().checked_sub(1).filter(|last| *last < 3)?;
    let (mut text, mut finds) = (before.map(str::to_owned), None);
    let (mut texts, mut folded) = (0, false);
    for (place, node) in nodes.into_iter().enumerate() {
        match (node, &mut text) {
            (Node::Text(more, folds), text) if texts == 0 && finds.is_none() => {
                texts = 1;
                folded = folds;
                text.get_or_insert_default().push_str(&more);
            }
            (Node::Any(legs), Some(text)) if finds.is_none() => {
                finds = Some(alternatives(legs, text, folded)?)
            }
            (Node::Star, text) if before.is_none() && (text.is_none() || place == last) => {}
            _ => return None,
        }
    }
    finds.or_else(|| Some(vec![Find::Text { text: text?, folded }]))
}

/// Simplifies alternatives that directly follow the literal `before`.
fn alternatives(legs: Vec<Node>, before: &str, folded: bool) -> Option<Vec<Find>> {
    let mut finds = Vec::new();
    for leg in legs {
        let text = match leg {
            Node::Text(_, true) if !folded => return None,
            Node::Text(text, _) => format!("{before}{text}"),
            Node::Empty | Node::Star => before.to_owned(),
            Node::Concat(nodes) => {
                finds.extend(concat(nodes, Some(before))?);
                continue;
            }
            _ => return None,
        };
        finds.push(Find::Text { text, folded });
    }
    Some(finds)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};
    use regex::bytes::Regex;

    use super::{Find, texts};

    fn expression(pattern: &str) -> Option<String> {
        Some(Vec::from_iter(texts(pattern)?.iter().map(Find::expression)).join("|"))
    }

    proptest! {
        #[test]
        fn the_texts_are_in_the_same_lines_as_their_expression(
            pattern in r"(\.\*)?[ab]{1,2}(\([ab]{2}\|([ab]{2,3}|a\(ab\|bb\)a?)\)){0,2}(\.\*|a)?",
            line in "[ab]{0,7}",
        ) {
            if let Some(simple) = expression(&pattern) {
                let [simple, whole] = [simple, pattern].map(|one| Regex::new(&one).unwrap().is_match(line.as_bytes()));
                prop_assert_eq!(simple, whole);
            }
        }
    }

    #[test]
    fn an_empty_alternative_counts_only_among_its_like() {
        for (pattern, expected) in [("disk|", "disk"), ("(|disk)", "disk"), (".*|disk", "disk"), ("|", "")] {
            assert_eq!(expression(pattern).as_deref(), Some(expected), "{pattern}");
        }
    }

    #[test]
    fn folded_texts_are_found_in_any_case_but_for_the_long_s() {
        assert_eq!(expression("(?i)disk").unwrap(), "(?i:di(?-i:[sS])k)");
    }

    #[test]
    fn what_is_more_than_texts_is_left_to_the_expression() {
        let patterns =
            r"di[sk]+ ^disk$ disk? disk.+ a|b 400|404 disk.*net (?s)disk.* [ \bdisk . x(ab|cd)(ef|gh)";

        for pattern in patterns.split(' ') {
            assert_eq!(texts(pattern), None, "{pattern}");
        }
    }
}
