//! The names of rotated files: `app.log` becomes `app.log.1`, `app.log-20240101.gz` or `app-2024-01-01.log`.

use std::iter::successors;

const SEPARATORS: [char; 3] = ['.', '-', '_'];
const COMPRESSED: [&str; 4] = ["gz", "bz2", "zst", "xz"];

/// Whether `name` is a rotated form of `original`.
pub(crate) fn is_rotated_name(name: &str, original: &str) -> bool {
    if name == original {
        return false;
    }
    if let Some(added) = name.strip_prefix(original) {
        return is_added(added);
    }
    // The marker may come before the extension: `app.1.log`, `app-20240101.log.gz`.
    let Some((stem, ending)) = original.rsplit_once('.').filter(|(stem, _)| !stem.is_empty()) else {
        return false;
    };
    let Some(rest) = name.strip_prefix(stem) else { return false };
    let ending = format!(".{ending}");
    rest.rfind(&ending).is_some_and(|at| {
        let (added, behind) = (&rest[..at], &rest[at + ending.len()..]);
        !added.is_empty() && is_added(added) && (behind.is_empty() || is_added(behind))
    })
}

/// Like `is_rotated_name`, for full paths.
pub(super) fn is_rotated_path(path: &str, original: &str) -> bool {
    path.len() > original.len() && {
        let ((directory, name), (home, original)) = (split(path), split(original));
        directory == home && is_rotated_name(name, original)
    }
}

/// Splits a path into directory and file name.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Returns the path without its compression extension, if it has one.
pub(crate) fn uncompressed(path: &str) -> Option<&str> {
    path.rsplit_once('.').filter(|(_, ending)| COMPRESSED.contains(ending)).map(|(rest, _)| rest)
}

/// The part of a path that rotation does not change.
pub(super) fn stem(path: &str) -> String {
    let (directory, name) = split(path);
    [directory, "/"].into_iter().chain(name.split(SEPARATORS).filter(|part| !is_mark(part))).collect()
}

/// Whether two paths differ in nothing but numbers and compression.
pub(super) fn is_alike(one: &str, other: &str) -> bool {
    let shape = |path| uncompressed(path).unwrap_or(path).bytes().filter(|byte| !byte.is_ascii_digit());
    shape(one).eq(shape(other))
}

/// How strongly a file's name suggests that it was made from a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameMatch {
    /// The name extends the log's name: `app.log.1`, `app.log.bak`.
    Certain,
    /// The name could also belong to another log: `app-2.log`.
    Possible,
}

/// The names of the logs that a file with this name may be a rotated file or a copy of.
pub(super) fn original_names(name: &str) -> Vec<(String, NameMatch)> {
    /// Enough for a date, a time, a counter and a compression suffix.
    const MARKS_MAX: usize = 10;
    fn without_mark(name: &str) -> Option<&str> {
        let is_copy = |part| matches!(part, "copy" | "backup" | "orig" | "save" | "saved");
        let marked = name.rsplit_once(SEPARATORS).filter(|(_, part)| is_mark(part) || is_copy(part));
        name.strip_suffix('~').or(marked.map(|(rest, _)| rest)).filter(|rest| !rest.is_empty())
    }
    let shortened = |name| successors(without_mark(name), |name| without_mark(name)).take(MARKS_MAX);
    let mut names: Vec<_> = shortened(name).map(|log| (log.to_owned(), NameMatch::Certain)).collect();
    if let Some((stem, ending)) = shortened(name).last().unwrap_or(name).rsplit_once('.') {
        names.extend(shortened(stem).map(|stem| (format!("{stem}.{ending}"), NameMatch::Possible)));
    }
    names
}

/// Whether the name in `path` is derived from the name in `log`, in whichever directory.
pub(super) fn is_derived(path: &str, log: &str) -> bool {
    original_names(split(path).1).iter().any(|(name, _)| name == split(log).1)
}

/// Whether `name` adds a number or a date to the name `log`, or `old` or `prev`, as rotation does.
pub(super) fn is_numbered(name: &str, log: &str) -> bool {
    let digits = |name: &str| name.bytes().filter(u8::is_ascii_digit).count();
    let name = uncompressed(name).unwrap_or(name);
    digits(name) > digits(log)
        || name != log && name.split(SEPARATORS).any(|part| matches!(part, "old" | "prev"))
}

/// Whether a file has neither the name of the log nor one that rotation gives.
pub(super) fn is_backup(path: &str, log: &str) -> bool {
    path != log && !is_numbered(split(path).1, split(log).1)
}

/// Whether two paths are rotated files of one log, such as `app.log.1` and `app.log.2`.
pub(super) fn is_renumbered(one: &str, other: &str) -> bool {
    let log = |path| original_names(split(path).1).into_iter().rfind(|(_, how)| *how == NameMatch::Certain);
    split(one).0 == split(other).0 && log(one).is_some_and(|name| Some(name) == log(other))
}

/// Whether `directory` is inside `parent`, at any depth.
pub(super) fn is_below(directory: &str, parent: &str) -> bool {
    directory.strip_prefix(parent).is_some_and(|rest| rest.starts_with('/'))
}

/// For a path like those of rsync's temporary files, `.app.log.Xa3bQz`: the final path, and whether the suffix looks
/// random and not like a word.
pub(super) fn rsync_target(path: &str) -> Option<(String, bool)> {
    let (directory, name) = split(path);
    let (name, suffix) = name.strip_prefix('.')?.rsplit_once('.')?;
    let is_suffix = suffix.len() == 6 && suffix.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_suffix.then(|| (format!("{directory}/{name}"), suffix.bytes().any(|byte| byte.is_ascii_uppercase())))
}

/// Whether the text consists of rotation markers, each preceded by a separator.
fn is_added(text: &str) -> bool {
    let mut parts = text.split(SEPARATORS);
    parts.next() == Some("") && parts.all(is_mark)
}

/// Whether `part` is a rotation marker: a number, part of a date, or a suffix that rotation adds.
fn is_mark(part: &str) -> bool {
    let is_number =
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'T' | b':' | b'Z'));
    is_number || COMPRESSED.contains(&part) || matches!(part, "old" | "bak" | "prev")
}

#[cfg(test)]
mod tests {
    use super::{NameMatch, is_rotated_name, original_names};

    #[test]
    fn the_name_of_the_log_is_derived_from_that_of_a_copy() {
        let of_app =
            |name| original_names(name).into_iter().find(|(log, _)| log == "app.log").map(|(_, how)| how);
        for name in ["app.log.1", "app.log-20240101.gz", "app.log.bak", "app.log~", "app.log.orig.gz"] {
            assert_eq!(of_app(name), Some(NameMatch::Certain), "{name}");
        }
        for name in ["app-2.log", "app-2024-01-01.1.log.gz", "app_copy.log"] {
            assert_eq!(of_app(name), Some(NameMatch::Possible), "{name}");
        }
        for name in ["app.log", "app-error.log", "app2.log", "app.log.json", ".1", "~"] {
            assert_eq!(of_app(name), None, "{name}");
        }
    }

    #[test]
    fn names_that_rotation_gives_are_known() {
        for name in [
            "app.log.1",
            "app.log.2.gz",
            "app.log-20240101",
            "app.log-20240101.gz",
            "app.log.old",
            "app-2024-01-01.log",
            "app.1.log",
            "app-20240101.log.zst",
            "app.log_2024-01-01T10:00:00",
        ] {
            assert!(is_rotated_name(name, "app.log"), "{name}");
        }
        for name in
            ["app.log", "app2.log", "app.log.json", "app-error.log", "apple.log", "app.txt", "app.log."]
        {
            assert!(!is_rotated_name(name, "app.log"), "{name}");
        }
        assert!(is_rotated_name("syslog.1", "syslog") && !is_rotated_name("syslog-ng", "syslog"));
    }
}
