//! Finds the modules that a source file refers to. It reads tokens, so it ignores comments and strings but
//! includes macros.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::vec::IntoIter;

use anyhow::{Result, anyhow};
use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};

/// The modules that a file refers to. Items under `#[cfg(test)]` are ignored.
#[derive(Debug, Default)]
pub(super) struct Imports {
    /// Paths that begin with `crate`, `super`, `self` or a module that the file declares.
    pub(super) paths: BTreeSet<Vec<String>>,
    /// Modules that are compiled only for tests.
    pub(super) tests: BTreeSet<String>,
    declared: BTreeSet<String>,
}

type Tokens = Peekable<IntoIter<TokenTree>>;

/// Reads a source file.
///
/// # Errors
/// Fails if the source is not valid Rust.
pub(super) fn read(source: &str) -> Result<Imports> {
    let tokens: TokenStream = source.parse().map_err(|error| anyhow!("{error}"))?;
    let mut found = Imports::default();
    walk(tokens, &mut found);
    let (is_ours, declared) = (["crate", "super", "self"], std::mem::take(&mut found.declared));
    found.paths.retain(|path| is_ours.contains(&path[0].as_str()) || declared.contains(&path[0]));
    Ok(found)
}

fn walk(tokens: TokenStream, found: &mut Imports) {
    let mut tokens = tokens.into_iter().collect::<Vec<_>>().into_iter().peekable();
    while let Some(token) = tokens.next() {
        match token {
            TokenTree::Punct(punct) if punct.as_char() == '#' && is_for_tests(&mut tokens) => {
                skip_item(&mut tokens, found);
            }
            TokenTree::Ident(word) if word == "mod" => {
                found.declared.extend(tokens.peek().map(ToString::to_string));
            }
            // The path in `pub(in path)` limits visibility, and imports nothing.
            TokenTree::Ident(word) if word == "pub" => {
                tokens.next_if(|next| matches!(next, TokenTree::Group(group) if group.stream().to_string().starts_with("in ")));
            }
            TokenTree::Ident(word) => path(vec![word.to_string()], &mut tokens, found),
            TokenTree::Group(group) => walk(group.stream(), found),
            _ => {}
        }
    }
}

/// Consumes `[cfg(test)]` after a `#`, and returns whether it was there.
fn is_for_tests(tokens: &mut Tokens) -> bool {
    let is_attribute = |token: &TokenTree| token.to_string().replace(' ', "") == "[cfg(test)]";
    tokens.next_if(is_attribute).is_some()
}

/// Skips the item after an attribute, and records its name if it declares a module in another file.
fn skip_item(tokens: &mut Tokens, found: &mut Imports) {
    let mut words = Vec::new();
    for token in tokens.by_ref() {
        match &token {
            TokenTree::Punct(punct) if punct.as_char() == ';' => break,
            // The braces of `use` are followed by a semicolon.
            TokenTree::Group(group)
                if group.delimiter() == Delimiter::Brace && !words.contains(&"use".to_owned()) =>
            {
                return;
            }
            _ => words.push(token.to_string()),
        }
    }
    let name = words.iter().position(|word| word == "mod").and_then(|at| words.get(at + 1));
    found.tests.extend(name.cloned());
}

/// Reads the rest of a path. A trailing brace group yields several paths.
fn path(mut so_far: Vec<String>, tokens: &mut Tokens, found: &mut Imports) {
    while is_next_colons(tokens) {
        match tokens.peek() {
            Some(TokenTree::Ident(word)) => {
                so_far.push(word.to_string());
                tokens.next();
            }
            Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                let mut parts = group.stream().into_iter().collect::<Vec<_>>().into_iter().peekable();
                tokens.next();
                while let Some(part) = parts.next() {
                    let TokenTree::Ident(word) = part else { continue };
                    let own = if word == "self" { Vec::new() } else { vec![word.to_string()] };
                    path([&so_far[..], &own].concat(), &mut parts, found);
                    // Skip an optional `as NAME`.
                    while parts.next_if(|token| token.to_string() != ",").is_some() {}
                }
                return;
            }
            _ => break,
        }
    }
    if so_far.len() > 1 {
        found.paths.insert(so_far);
    }
}

fn is_next_colons(tokens: &mut Tokens) -> bool {
    let is_colon = |token: &TokenTree| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ':');
    // The single colon in `name: Type` is not a path separator.
    let joint = |token: &TokenTree| {
        matches!(
            token,
            TokenTree::Punct(punct) if punct.as_char() == ':' && punct.spacing() == Spacing::Joint
        )
    };
    tokens.next_if(joint).is_some() && tokens.next_if(is_colon).is_some()
}

#[cfg(test)]
mod tests {
    use super::read;

    #[test]
    fn a_visibility_is_not_an_import() {
        let found = read("pub(in crate::a) struct S(pub (crate::b::T, u8));").unwrap();
        assert_eq!(Vec::from_iter(found.paths), [["crate", "b", "T"]]);
    }

    #[test]
    fn paths_are_found_wherever_they_stand_but_in_tests() {
        let found = read(
            r#"
            //! use crate::comment;
            mod child;
            pub mod other;
            #[cfg(test)]
            mod tests_elsewhere;
            #[cfg(test)]
            use crate::{unseen, hidden::X};
            use std::{fmt, io::Read as _};
            use crate::{a::{self, B as C}, d::*};
            pub(super) use super::e::F;
            fn f(x: crate::g::H) -> Result<(), crate::i::J<super::k::L>> {
                child::run(format!("crate::text {}", self::m::N), vec![crate::o::P; 2]);
                external::thing();
                other;
                x.child::<u8>()
            }
            #[cfg(test)]
            mod tests { use crate::not::This; }
            "#,
        )
        .unwrap();
        let paths: Vec<String> = found.paths.iter().map(|path| path.join("::")).collect();
        assert_eq!(
            paths,
            [
                "child::run",
                "crate::a",
                "crate::a::B",
                "crate::d",
                "crate::g::H",
                "crate::i::J",
                "crate::o::P",
                "self::m::N",
                "super::e::F",
                "super::k::L"
            ]
        );
        assert_eq!(found.tests.into_iter().collect::<Vec<_>>(), ["tests_elsewhere"]);
    }
}
