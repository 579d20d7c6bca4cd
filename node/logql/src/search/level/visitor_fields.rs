//! Tells whether a place in a line of JSON or logfmt is in a value that a visitor chooses, such as the path of a request.

/// How the names of such fields end.
const ENDINGS: [&str; 14] = [
    "agent",
    "referer",
    "referrer",
    "uri",
    "url",
    "path",
    "query",
    "query_string",
    "args",
    "request",
    "cookie",
    "user",
    "username",
    "forwarded_for",
];

/// Follows the quotes of a line, so that each byte is read once.
#[derive(Debug, Default)]
pub(super) struct FieldCursor {
    at: usize,
    is_quoted: bool,
    /// Whether the current word follows a `|` that separates columns. The next one then ends its value.
    is_column: bool,
    /// Where the current value starts, with its quote.
    value: Option<usize>,
}

impl FieldCursor {
    /// Whether the end of `before` is in such a value. Each call needs a longer start of the same line.
    pub(super) fn is_chosen_by_visitor(&mut self, before: &[u8]) -> bool {
        while let Some(byte) = before.get(self.at) {
            match byte {
                b'\\' if self.is_quoted => self.at += 1,
                b'"' => {
                    self.is_quoted = !self.is_quoted;
                    self.value = self.is_quoted.then_some(self.at);
                }
                b'=' if !self.is_quoted => self.value = self.value.or(Some(self.at + 1)),
                b' ' | b'\t' | b'\n' if !self.is_quoted => (self.value, self.is_column) = (None, false),
                b'|' if !self.is_quoted && (self.is_column || self.value.is_none()) => {
                    (self.value, self.is_column) = (None, true)
                }
                _ => {}
            }
            self.at += 1;
        }

        let name = self.value.and_then(|start| {
            let head: &[u8] = &before[..start];
            head.strip_suffix(b"=").or_else(|| head.strip_suffix(b" ").unwrap_or(head).strip_suffix(b"\":"))
        });
        name.is_some_and(is_visitor_field)
    }
}

/// Whether a text ends with the name of such a field.
pub(super) fn is_visitor_field(name: &[u8]) -> bool {
    ENDINGS
        .iter()
        .any(|ending| name[name.len().saturating_sub(ending.len())..].eq_ignore_ascii_case(ending.as_bytes()))
}
