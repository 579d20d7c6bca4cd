//! Finds the property tests in the sources, because their names do not tell them from other tests.

use anyhow::{Context, Result, anyhow, ensure};
use proc_macro2::{TokenStream, TokenTree};

use crate::run::{command, output, root};

/// The unit tests that `proptest!` defines, as a filterset of `cargo nextest`.
pub(super) fn filterset() -> Result<String> {
    let search = ["grep", "--untracked", "--files-with-matches", "proptest!", "--", "*.rs"];
    let (has_files, files) = output(&mut command("git", &search))?;
    ensure!(has_files, "git finds no property tests; run the check in a git clone");

    let mut names = Vec::new();
    for file in files.lines() {
        let source = std::fs::read_to_string(root().join(file)).with_context(|| format!("read `{file}`"))?;
        let tokens = source.parse().map_err(|error| anyhow!("parse `{file}`: {error}"))?;
        names.extend(property_tests(tokens, false));
    }

    Ok(format!("kind(lib) and test(/::({})$/)", names.join("|")))
}

/// The names of the functions within `proptest!`. `is_in_macro` says whether the tokens are its body.
fn property_tests(tokens: TokenStream, is_in_macro: bool) -> Vec<String> {
    let tokens = Vec::from_iter(tokens);
    let mut names = Vec::new();

    for end in 1..=tokens.len() {
        match &tokens[..end] {
            [.., TokenTree::Ident(word), TokenTree::Ident(name)] if is_in_macro && word == "fn" => {
                names.push(name.to_string());
            }
            [.., TokenTree::Ident(name), TokenTree::Punct(_), TokenTree::Group(body)]
                if name == "proptest" =>
            {
                names.extend(property_tests(body.stream(), true));
            }
            [.., TokenTree::Group(group)] => names.extend(property_tests(group.stream(), false)),
            _ => {}
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::property_tests;

    #[test]
    fn only_the_functions_in_the_macro_are_property_tests() {
        let source = "mod tests {
            use proptest::{prelude, strategy};
            #[test] fn example() {}
            proptest! { #[test] fn first(n: u8) { fn inner() {} } #[test] fn second(n in 0..9) {} }
            proptest::proptest! { #[test] fn third(n: u8) {} }
        }";

        assert_eq!(property_tests(source.parse().unwrap(), false), ["first", "second", "third"]);
    }
}
