//! File names that are not valid UTF-8.
//!
//! Paths are strings throughout the agent and in the positions file. Each invalid byte is represented by one of the last
//! 128 private-use code points, so the original name can always be restored.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

/// The byte 0x80 is represented by this code point plus 0x80, and so on.
const ESCAPE_BASE: u32 = 0x10_FF00;

fn escaped_byte(c: char) -> Option<u8> {
    u8::try_from(u32::from(c).checked_sub(ESCAPE_BASE)?).ok().filter(|byte| !byte.is_ascii())
}

fn has_escapes(name: &str) -> bool {
    !name.is_ascii() && name.chars().any(|c| escaped_byte(c).is_some())
}

/// Converts a name from the operating system to a string.
pub(super) fn from_os(name: &OsStr) -> String {
    let escape = |byte: &u8| char::from_u32(ESCAPE_BASE + u32::from(*byte));
    let mut text = String::with_capacity(name.len());
    for chunk in name.as_bytes().utf8_chunks() {
        for c in chunk.valid().chars() {
            match escaped_byte(c) {
                Some(_) => text.extend(c.encode_utf8(&mut [0; 4]).as_bytes().iter().filter_map(escape)),
                None => text.push(c),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(escape));
    }
    text
}

/// Reverses [`from_os`].
pub(super) fn to_os(name: &str) -> Cow<'_, Path> {
    if !has_escapes(name) {
        return Cow::Borrowed(Path::new(name));
    }
    let mut bytes = Vec::with_capacity(name.len());
    for c in name.chars() {
        match escaped_byte(c) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(OsString::from_vec(bytes).into())
}

/// The name as it appears in labels and log messages, with invalid bytes written as `%FC`.
pub(crate) fn display(name: &str) -> String {
    if !has_escapes(name) {
        return name.to_owned();
    }
    name.chars().map(|c| escaped_byte(c).map_or_else(|| c.into(), |byte| format!("%{byte:02X}"))).collect()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    use proptest::prelude::{any, proptest};

    use super::{display, from_os, to_os};

    #[test]
    fn only_invalid_bytes_are_displayed_as_escapes() {
        assert_eq!(display(&from_os(OsStr::from_bytes(b"pr\xfcfung.log"))), "pr%FCfung.log");
        assert_eq!(from_os(OsStr::new("prüfung 100%.log")), "prüfung 100%.log");
    }

    proptest! {
        #[test]
        fn every_name_is_restored(start in any::<Vec<u8>>(), end in "[a-zü\u{10FF7F}-\u{10FFFF}]*") {
            let bytes = [&start[..], end.as_bytes()].concat();
            assert_eq!(to_os(&from_os(OsStr::from_bytes(&bytes))).as_os_str().as_bytes(), bytes);
        }
    }
}
