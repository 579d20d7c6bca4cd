//! Estimates the memory of a query's regular expressions before they are compiled.
//!
//! Each expression has a size limit, but a query can contain thousands of them, and `\pL{100}` compiles to megabytes.

use crate::ast::BinaryOp;
use crate::lex::{Kind, Lexer};

/// The estimate above which a query is rejected. A typical expression is estimated at 40 KB.
pub const QUERY_REGEX_BYTES_MAX: usize = 64 << 20;

/// Compilation of one expression stops at about this size.
const REGEX_BYTES_MAX: usize = 20 << 20;
const BASE_BYTES: usize = 32 << 10;
const CHARACTER_BYTES: usize = 64;
const CLASS_BYTES: usize = 1280;
const UNICODE_CLASS_BYTES: usize = 64 << 10;

/// The estimate for all strings of a query that may be regular expressions, or templates and searches that contain some.
pub fn of_query(query: &str) -> usize {
    let (mut lexer, mut total, mut is_literal) = (Lexer::new(query), 0_usize, false);
    while let Some(token) = lexer.next_token().ok().filter(|token| token.kind != Kind::End) {
        match token.kind {
            Kind::String
                if is_literal && !["{{", "=~", "!~"].iter().any(|sign| token.text.contains(sign)) => {}
            Kind::String => total = total.saturating_add(of_string(&token.text)),
            Kind::Symbol(symbol) => is_literal = matches!(symbol.as_str(), "=" | "|=" | "|>" | "!>"),
            // Alternatives have the operator of the first string.
            Kind::Binary(BinaryOp::Or) => {}
            Kind::Binary(BinaryOp::NotEqual) => is_literal = true,
            _ => is_literal = false,
        }
    }
    total
}

/// The estimate for one string.
pub fn of_string(text: &str) -> usize {
    if !text.contains(['.', '[', '\\', '{', '(', '*', '+', '?']) {
        return text.len() * CHARACTER_BYTES;
    }
    let bytes = expanded(text.as_bytes()).saturating_add(BASE_BYTES);
    let may_be_many =
        text.contains("{{") && text.to_ascii_lowercase().contains("regex") || text.contains("count ");
    if may_be_many { bytes } else { bytes.min(REGEX_BYTES_MAX) }
}

/// The size of an expression with its counted repetitions written out.
fn expanded(mut rest: &[u8]) -> usize {
    // The totals before the open groups, the total of the innermost group, and its last item.
    let (mut outer, mut total, mut last) = (Vec::new(), 0_usize, 0_usize);
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        let item = match byte {
            b'(' => {
                outer.push(std::mem::take(&mut total));
                0
            }
            b')' => std::mem::replace(&mut total, outer.pop().unwrap_or(0)),
            b'{' => last.saturating_mul(repetitions(&mut rest).saturating_sub(1)),
            b'[' => class(&mut rest),
            b'\\' => escape(&mut rest),
            b'.' => CLASS_BYTES,
            _ => CHARACTER_BYTES,
        };
        total = total.saturating_add(item);
        last = if byte == b'{' { last.saturating_add(item) } else { item };
    }
    outer.into_iter().fold(total, usize::saturating_add)
}

/// Reads `n}` or `n,m}` and returns the larger number, or 1 if something else follows.
fn repetitions(rest: &mut &[u8]) -> usize {
    let length = rest.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b',').count();
    if rest.get(length) != Some(&b'}') {
        return 1;
    }
    let numbers = rest[..length].split(|byte| *byte == b',');
    let most = numbers.filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok()).max();
    *rest = &rest[length + 1..];
    most.unwrap_or(1)
}

/// Reads what follows a backslash. In a template the backslash is doubled.
fn escape(rest: &mut &[u8]) -> usize {
    let (name, tail) = match *rest {
        [b'\\', name @ (b'p' | b'P'), tail @ ..] | [name, tail @ ..] => (*name, tail),
        [] => return 0,
    };
    *rest = tail;
    if !matches!(name, b'p' | b'P') {
        return if name.is_ascii_alphabetic() { CLASS_BYTES } else { CHARACTER_BYTES };
    }
    let braces = || tail.iter().take(64).position(|byte| *byte == b'}').map_or(1, |end| end + 1);
    *rest = tail.get(if tail.first() == Some(&b'{') { braces() } else { 1 }..).unwrap_or_default();
    UNICODE_CLASS_BYTES
}

/// Reads a class up to its closing bracket.
fn class(rest: &mut &[u8]) -> usize {
    let (mut bytes, mut is_first) = (CLASS_BYTES, true);
    while let Some((&byte, tail)) = rest.split_first() {
        *rest = tail;
        match byte {
            b']' if !is_first => break,
            b'[' if tail.first() == Some(&b':') => {
                let end = tail.iter().take(12).position(|byte| *byte == b']');
                *rest = &tail[end.map_or(0, |end| end + 1)..];
            }
            b'\\' => bytes = bytes.saturating_add(escape(rest)),
            _ if byte.is_ascii() => {}
            _ => bytes = bytes.saturating_add(CHARACTER_BYTES),
        }
        is_first &= byte == b'^';
    }
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{of_query, of_string};
    use crate::parse::parse;

    #[test]
    fn ordinary_expressions_are_cheap_and_repeated_unicode_classes_are_not() {
        let uuid = "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}";
        for cheap in ["error", "(?i)time.?out", uuid, r"\d{1,3}(\.\d{1,3}){3}", "{{.a}} {{.b}}"] {
            assert!(of_string(cheap) < 100 << 10, "{cheap}: {}", of_string(cheap));
        }
        for costly in [r"\pL{100}", r"(\p{Letter}{10}){10}", r"[]\pL]{1,100}", r"[[:digit:]\pL]{100}"] {
            assert!(of_string(costly) > 5 << 20, "{costly}: {}", of_string(costly));
        }
    }

    #[test]
    fn a_query_with_many_large_expressions_is_rejected_before_they_are_compiled() {
        let query = |count| format!(r#"{{a="b"}}{}"#, r" |~ `\pL{100}`".repeat(count));
        parse(&query(1)).unwrap();
        let addresses = format!(r#"{{a="b"}} |= "10.0.0.1"{}"#, r#" or "10.0.0.2""#.repeat(5000));
        assert_eq!(of_query(&addresses), 0);
        let error = parse(&query(5000)).unwrap_err().to_string();
        assert!(error.contains("regular expressions"), "{error}");
    }

    proptest! {
        #[test]
        fn no_text_makes_the_estimate_panic(text in r#"[\\pP{}()\[\]^:,.019aé"`]{0,40}"#) {
            let _ = (of_string(&text), of_query(&text));
        }
    }
}
