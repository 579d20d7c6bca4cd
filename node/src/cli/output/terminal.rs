//! Keeps untrusted text from controlling a terminal. Output to a pipe or a file is not changed.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, IsTerminal};

/// The maximum length of the parameters of a color sequence.
const SGR_BYTES_MAX: usize = 128;

/// Where a standard stream leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// A terminal, which interprets control characters.
    Terminal,
    /// A pipe or a file.
    Other,
}

impl Destination {
    pub(crate) fn stdout() -> Self {
        if io::stdout().is_terminal() { Self::Terminal } else { Self::Other }
    }

    pub(crate) fn stderr() -> Self {
        if io::stderr().is_terminal() { Self::Terminal } else { Self::Other }
    }

    fn is_safe(self, text: &str) -> bool {
        self == Self::Other || !text.contains(is_unsafe)
    }

    /// One row of text, with control characters shown as escapes such as `\n` and `\x1b`.
    pub(crate) fn row(self, text: &str) -> Cow<'_, str> {
        if self.is_safe(text) {
            return text.into();
        }
        let mut out = String::with_capacity(text.len());
        text.chars().for_each(|c| push_escaped(&mut out, c));
        out.into()
    }

    /// Like [`Self::row`], but colors are kept and end with the line, and a trailing line break is dropped.
    pub(crate) fn log_line(self, text: &str) -> Cow<'_, str> {
        self.styled(text, false)
    }

    /// Like [`Self::log_line`], but a line break starts an indented row, which cannot pass for another entry.
    pub(crate) fn log_entry(self, text: &str) -> Cow<'_, str> {
        self.styled(text, true)
    }

    fn styled(self, text: &str, is_multiline: bool) -> Cow<'_, str> {
        if self.is_safe(text) {
            return text.into();
        }
        let (mut out, mut has_style) = (String::with_capacity(text.len()), false);
        let mut rest = text.trim_end_matches(['\r', '\n']);
        while let Some(c) = rest.chars().next() {
            if let Some((attributes, after)) = sgr(rest) {
                if !attributes.is_empty() {
                    out.extend(["\x1b[", &attributes.join(";"), "m"]);
                    has_style = !matches!(attributes[..], ["" | "0"]);
                }
                rest = after;
            } else if is_multiline
                && let Some(after) = rest.strip_prefix("\r\n").or_else(|| rest.strip_prefix('\n'))
            {
                out.push_str("\n    | ");
                rest = after;
            } else {
                push_escaped(&mut out, c);
                rest = &rest[c.len_utf8()..];
            }
        }
        if has_style {
            out.push_str("\x1b[0m");
        }
        out.into()
    }

    /// A message of several rows. All but the first are indented, so that none can pass for another message.
    pub(crate) fn message(self, text: &str) -> Cow<'_, str> {
        if self.is_safe(text) {
            return text.into();
        }
        text.lines().map(|row| self.row(row)).collect::<Vec<_>>().join("\n  ").into()
    }

    /// Serialized JSON with the same meaning. The serializer escapes only the C0 control characters.
    pub(crate) fn json(self, text: &str) -> Cow<'_, str> {
        if self.is_safe(text) {
            return text.into();
        }
        let mut out = String::with_capacity(text.len());
        for c in text.chars() {
            if c != '\n' && is_unsafe(c) {
                // Writing to a String cannot fail.
                let _ = write!(out, "\\u{:04x}", u32::from(c));
            } else {
                out.push(c);
            }
        }
        out.into()
    }
}

/// Prints one row that contains text from the server on standard error.
pub(crate) fn eprint_row(text: &str) {
    eprintln!("{}", Destination::stderr().row(text));
}

/// C0 except tab, DEL, C1, Unicode line separators, and bidirectional embeddings, overrides and isolates.
fn is_unsafe(c: char) -> bool {
    (c.is_control() && c != '\t') || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn push_escaped(out: &mut String, c: char) {
    match c {
        c if !is_unsafe(c) => out.push(c),
        '\n' | '\r' => out.extend(c.escape_default()),
        // Writing to a String cannot fail.
        c if c.is_ascii() => drop(write!(out, "\\x{:02x}", u32::from(c))),
        c => out.extend(c.escape_unicode()),
    }
}

/// If `text` starts with a well-formed SGR sequence, returns its harmless parameters and the text after it.
fn sgr(text: &str) -> Option<(Vec<&str>, &str)> {
    let text = text.strip_prefix("\x1b[")?;
    let end = text.bytes().take(SGR_BYTES_MAX).position(|byte| !matches!(byte, b'0'..=b';'))?;
    let rest = text[end..].strip_prefix('m')?;
    let number = |text: &str| if text.is_empty() { Some(0) } else { text.parse::<u8>().ok() };
    let (mut parameters, mut kept) = (text[..end].split(';'), Vec::new());
    while let Some(parameter) = parameters.next() {
        if let Some((head, _)) = parameter.split_once(':') {
            // Colors and underline styles in the notation with colons.
            kept.extend(matches!(head, "4" | "38" | "48").then_some(parameter));
            continue;
        }
        match number(parameter)? {
            kind @ (38 | 48 | 58) => {
                let mode = parameters.next()?;
                let count = match mode {
                    "5" => 1,
                    "2" => 3,
                    _ => return None,
                };
                let values: Vec<&str> = parameters.by_ref().take(count).collect();
                if values.len() < count || values.iter().any(|value| number(value).is_none()) {
                    return None;
                }
                // A terminal without underline colors would read their values as attributes.
                if kind != 58 {
                    kept.extend([parameter, mode].into_iter().chain(values));
                }
            }
            // This leaves out blinking (5, 6), concealed text (8) and other fonts (10 to 20).
            0..=4 | 7 | 9 | 21..=37 | 39..=47 | 49 | 90..=97 | 100..=107 => kept.push(parameter),
            _ => {}
        }
    }
    Some((kept, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Destination::{Other, Terminal};

    #[test]
    fn a_log_line_keeps_its_colors_and_nothing_else() {
        for (text, shown) in [
            ("\x1b[1;31mred\x1b[0m\tok\r\n", "\x1b[1;31mred\x1b[0m\tok"),
            ("\x1b[38;5;8ma\x1b[48:2::1:2:3mb", "\x1b[38;5;8ma\x1b[48:2::1:2:3mb\x1b[0m"),
            ("\x1b[8ma\x1b[31;008mb\x1b[8:1m\x1b[m", "a\x1b[31mb\x1b[m"),
            ("\x1b[38;8ma\x1b[264m", r"\x1b[38;8ma\x1b[264m"),
            ("\x1b]0;title\x07\x1b[2J\x1b[>4;2m", r"\x1b]0;title\x07\x1b[2J\x1b[>4;2m"),
            ("a\r\nb\x7f\u{9b}2J\u{202e}", r"a\r\nb\x7f\u{9b}2J\u{202e}"),
        ] {
            assert_eq!(Terminal.log_line(text), shown);
        }
        assert_eq!(Terminal.row("\x1b[31ma\n"), r"\x1b[31ma\n");
        assert_eq!(Terminal.message("a\r\nb\x07"), "a\n  b\\x07");
    }

    #[test]
    fn a_stack_trace_is_indented_only_on_a_terminal() {
        let text = "failed\r\n\tat a\rb\n\tat c\n";
        assert_eq!(Terminal.log_entry(text), "failed\n    | \tat a\\rb\n    | \tat c");
        assert_eq!(Other.log_entry(text), text);
    }

    proptest! {
        #[test]
        fn only_colors_reach_a_terminal_and_a_pipe_gets_every_byte(
            text in "(\x1b\\[[0-9;:]{0,5}m|\x1b\\[|[\x00-\x1f\x7f-\u{9f}\u{202a}-\u{202e}\u{2066}]|[]0-9;mJé]){0,20}",
        ) {
            let is_plain = |text: &str| text.chars().all(|c| matches!(c, ' '..='~' | '\t' | 'é'));
            let line = Terminal.log_line(&text);
            let mut parts = line.split("\x1b[");
            prop_assert!(is_plain(parts.next().unwrap()));
            let mut last = "0";
            for part in parts {
                let (parameters, rest) = part.split_once('m').unwrap();
                prop_assert!(parameters.chars().all(|c| matches!(c, '0'..=';')) && is_plain(rest));
                prop_assert!(parameters.contains("38") || parameters.contains("48") || parameters.split(';').all(|p| p != "8"));
                last = parameters;
            }
            prop_assert!(["", "0"].contains(&last), "the color does not end: {:?}", line);
            prop_assert!(is_plain(&Terminal.row(&text)) && is_plain(&Terminal.message(&text).replace("\n  ", "")));
            let json = serde_json::to_string(&text).unwrap();
            let shown = Terminal.json(&json);
            prop_assert!(is_plain(&shown));
            prop_assert_eq!(&serde_json::from_str::<String>(&shown).unwrap(), &text);
            for piped in [Other.log_line(&text), Other.row(&text), Other.message(&text), Other.json(&text)] {
                prop_assert_eq!(&*piped, &text);
            }
        }
    }
}
