//! The cause of a structured error. Loggers put a fixed phrase into the message, and the text of the error into another field.

use super::{Definition, context, words};
use crate::digits;
use crate::exception::is_exception_type;

/// The normalized names of the fields that hold the text of an error, in order of preference. The web UI has a copy.
pub const CAUSE_FIELDS: [&str; 22] = [
    "err_message",
    "error_message",
    "exception_message",
    "err",
    "error",
    "Error",
    "errorMessage",
    "ErrorMessage",
    "err_msg",
    "error_msg",
    "errmsg",
    "fields_error",
    "fields_err",
    "thrown_message",
    "cause",
    "exception",
    "Exception",
    "_x",
    "exc_info",
    "err_stack",
    "error_stack_trace",
    "stack_trace",
];
/// What loggers write into such a field if there is no error, or if it is only a flag.
const EMPTY_VALUES: [&str; 8] = ["null", "nil", "<nil>", "none", "undefined", "true", "false", "ok"];
const TRACEBACK: &str = "Traceback (most recent call last)";
/// A longer phrase is cut at a space, so that the message has room for its cause.
const PHRASE_BYTES_MAX: usize = 100;
/// A message has room for this much of a cause, whatever its phrase is.
const CAUSE_BYTES_MIN: usize = 88;

/// The position of a name in [`CAUSE_FIELDS`].
pub(crate) fn cause_rank(name: &str) -> Option<usize> {
    CAUSE_FIELDS.iter().position(|field| *field == name)
}

/// The line of such a field's value that names the error, if there is one. Python writes it last.
pub fn cause_of(value: &str) -> Option<&str> {
    let value: &str = value.trim();
    let line: &str =
        if value.starts_with(TRACEBACK) { value.lines().last()? } else { value.lines().next()? };
    let is_empty: bool = EMPTY_VALUES.iter().any(|empty| line.eq_ignore_ascii_case(empty));

    (!is_empty && line.contains(char::is_alphabetic)).then_some(line.trim())
}

/// The type of the exception in a message, and the start of its text. They are the same after any phrase.
///
/// A type without a text is none, because unrelated faults share it.
pub fn cause(message: &str) -> Option<&str> {
    let mut start: usize = 0;

    for word in message.split(' ') {
        let (name, text) = (word.trim_end_matches(':'), &message[start + word.len()..]);
        let class: &str = name.rsplit(':').next().unwrap_or(name);
        let is_type: bool = is_exception_type(class.as_bytes()) && !matches!(name, "Error" | "Exception")
            || name.ends_with("_exception");
        // Rails puts the text in parentheses.
        let is_thrown: bool =
            is_type && word.ends_with(':') || (is_type || name.contains("::")) && text.starts_with(" (");

        if is_thrown && words::has_word(text.as_bytes()) {
            let cause: &str = &message[start..];
            return Some(&cause[..cause.floor_char_boundary(CAUSE_BYTES_MIN)]);
        }
        start += word.len() + 1;
    }
    None
}

/// Appends a cause to a finished message, after a colon. `type_name` is that of an exception, and may be empty.
pub(super) fn append(type_name: &[u8], text: &[u8], definition: Definition, out: &mut String) {
    if out.len() > PHRASE_BYTES_MAX
        && let Some(end) = memchr::memrchr(b' ', &out.as_bytes()[..PHRASE_BYTES_MAX])
    {
        out.truncate(end);
    }
    if !words::has_room(out, ": .".len() + 1) {
        return;
    }

    // The period keeps a placeholder at the start of the cause apart from one at the end of the phrase.
    out.push_str(match out.as_bytes() {
        [] => ".",
        [.., b':'] => " .",
        _ => ": .",
    });
    let period: usize = out.len() - 1;

    // A digit, as in `sqlite3.Error`, would turn the type into a placeholder.
    digits::read(type_name);
    for byte in type_name {
        out.extend(words::has_room(out, 1).then_some(char::from(*byte)));
    }

    let line: &[u8] = words::first_line(text);
    let line: &[u8] = if definition == Definition::Current { context::split(line).0 } else { line };
    words::push_line(line, definition, out);
    words::finish_end(out);
    out.remove(period);
}
