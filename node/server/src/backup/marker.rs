//! The file that exists from the beginning of a restore until its end.
//!
//! It has the scope of the restore, followed by its last day. Any other text, such as that of an interrupted write, stands for
//! a full restore of all days.

use std::io::{self, Write};
use std::path::Path;

use grapevine_querier::gaps::{Cause, Days, Gap};
use grapevine_storage::durable;
use grapevine_storage::index::Day;

pub(super) const RESTORE_MARKER: &str = "restore.incomplete";

/// Records that a restore has begun. Returns whether it includes the one that was interrupted, if any. It blocks.
pub(super) fn write(dir: &Path, scope: &str, last_day: Option<Day>) -> io::Result<bool> {
    let (earlier_scope, earlier_day) = read(dir)?.unwrap_or((scope.to_owned(), last_day));
    let needed = if earlier_scope == scope { scope } else { "" };
    let last_day = last_day.zip(earlier_day).map(|(one, other)| one.max(other).to_string());

    durable::create_dir_all(dir)?;
    let mut file = std::fs::File::create(dir.join(RESTORE_MARKER))?;
    file.write_all([needed, &last_day.unwrap_or_default()].concat().as_bytes())?;
    file.sync_all()?;
    durable::sync_dir(dir)?;

    Ok(needed == scope)
}

/// The gap that an interrupted restore has left. It blocks.
pub(super) fn gap(dir: &Path) -> Option<Gap> {
    if !dir.join(RESTORE_MARKER).exists() {
        return None;
    }

    let last_day = read(dir).ok().flatten().and_then(|(_, day)| day);
    Some(Gap::new(Cause::UnfinishedRestore, Days::Span(None, last_day.map(|day| day.0))))
}

fn read(dir: &Path) -> io::Result<Option<(String, Option<Day>)>> {
    let Some(bytes) = durable::read(&dir.join(RESTORE_MARKER), 4096)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let (scope, day) = text.split_at(text.rfind('\n').map_or(0, |end| end + 1));

    Ok(Some((scope.to_owned(), day.parse().ok())))
}

#[cfg(test)]
mod tests {
    use super::{Day, Days, RESTORE_MARKER, gap, write};

    #[test]
    fn only_the_same_or_a_full_restore_completes_an_interrupted_one() {
        for (scopes, expected) in [
            (["a\n", "a\n", ""], [true; 3]),
            (["", "a\n", "a\n"], [true, false, false]),
            (["a\n", "b\n", ""], [true, false, true]),
        ] {
            let dir = tempfile::tempdir().unwrap();

            assert_eq!(scopes.map(|scope| write(dir.path(), scope, Some(Day(1))).unwrap()), expected);
        }
    }

    #[test]
    fn neither_a_later_restore_nor_an_interrupted_write_shortens_the_gap() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(gap(dir.path()), None);

        for (day, last) in [(20, 20), (5, 20), (25, 25)] {
            write(dir.path(), "a\n", Some(Day(day))).unwrap();
            assert_eq!(gap(dir.path()).unwrap().days, Days::Span(None, Some(last)));
        }

        let path = dir.path().join(RESTORE_MARKER);
        let whole = std::fs::read(&path).unwrap();
        for length in 0..whole.len() {
            std::fs::write(&path, &whole[..length]).unwrap();
            write(dir.path(), "a\n", Some(Day(5))).unwrap();
            assert_eq!(gap(dir.path()).unwrap().days, Days::ALL, "{length}");
        }
    }
}
