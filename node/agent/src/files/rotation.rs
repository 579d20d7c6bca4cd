//! Which names a rotated file gets: `app.log` becomes `app.log.1`, `app.log-20240101.gz`, `app-2024-01-01.log`.

const SEPARATORS: [char; 3] = ['.', '-', '_'];
const COMPRESSED: [&str; 4] = ["gz", "bz2", "zst", "xz"];

/// Whether a name is one that rotation gives to a file of another name.
pub fn is_rotated_name(name: &str, original: &str) -> bool {
    if name == original {
        return false;
    }
    if let Some(added) = name.strip_prefix(original) {
        return is_added(added);
    }
    // Between the name and its ending: `app.1.log`, `app-20240101.log.gz`.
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

/// The same of whole paths.
pub(super) fn is_rotated_path(path: &str, original: &str) -> bool {
    path.len() > original.len() && {
        let ((directory, name), (home, original)) = (split(path), split(original));
        directory == home && is_rotated_name(name, original)
    }
}

/// Directory and name.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// A path without the ending of a compressed file, if it has one.
pub(super) fn uncompressed(path: &str) -> Option<&str> {
    path.rsplit_once('.').filter(|(_, ending)| COMPRESSED.contains(ending)).map(|(rest, _)| rest)
}

/// What no rotation changes of a path.
pub(super) fn stem(path: &str) -> String {
    let (directory, name) = split(path);
    [directory, "/"].into_iter().chain(name.split(SEPARATORS).filter(|part| !is_mark(part))).collect()
}

/// Whether two paths differ in nothing but numbers and compression.
pub(super) fn is_alike(one: &str, other: &str) -> bool {
    let shape = |path| uncompressed(path).unwrap_or(path).bytes().filter(|byte| !byte.is_ascii_digit());
    shape(one).eq(shape(other))
}

/// Marks, each behind a separator.
fn is_added(text: &str) -> bool {
    let mut parts = text.split(SEPARATORS);
    parts.next() == Some("") && parts.all(is_mark)
}

/// A number, a part of a date, or an ending that rotation gives.
fn is_mark(part: &str) -> bool {
    let is_number =
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'T' | b':' | b'Z'));
    is_number || COMPRESSED.contains(&part) || matches!(part, "old" | "bak" | "prev")
}

#[cfg(test)]
mod tests {
    use super::is_rotated_name;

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
