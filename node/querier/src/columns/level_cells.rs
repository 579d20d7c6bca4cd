//! Remembers what the columns of levels and messages mean in similar streams. Starting on a stream costs more than reading the
//! lines of a quiet one.

use std::collections::BTreeMap;

use grapevine_storage::columns::ColumnKey;

use super::records::Needs;

/// The numbers of classes, and of the cells of each, that a worker remembers. Streams have few of either.
const CLASSES_MAX: usize = 256;
const CELLS_MAX: usize = 64;

/// The `detected_level` of a line, and whether it reports a crash without a level of its own.
pub(super) type Level = (&'static str, bool);

/// What a value in the column of levels means. `needs` must be those of a plan for messages.
pub(super) fn level_of(needs: &mut Needs<'_>, cell: &str) -> Option<Level> {
    Some((needs.stream.level_name(cell)?, needs.stream.is_crash(cell)))
}

/// The keys of the levels and the messages in such a stream.
pub(super) fn keys_of(needs: &Needs<'_>) -> [ColumnKey; 2] {
    [needs.keys[0], needs.keys[1]]
}

/// By the [class](grapevine_logql::columns::ColumnPlan::stream_class) of a stream.
#[derive(Debug, Default)]
pub(super) struct KnownCells(BTreeMap<u128, ClassCells>);

#[derive(Debug)]
pub(super) struct ClassCells {
    pub(super) keys: [ColumnKey; 2],
    levels: Vec<(String, Level)>,
}

impl KnownCells {
    /// `start` starts on a stream of the class. It is called only for what is not known.
    pub(super) fn of<'p>(&mut self, class: u128, start: impl FnOnce() -> Needs<'p>) -> &mut ClassCells {
        if self.0.len() >= CLASSES_MAX {
            self.0.clear();
        }

        self.0.entry(class).or_insert_with(|| ClassCells { keys: keys_of(&start()), levels: Vec::new() })
    }
}

impl ClassCells {
    pub(super) fn level<'p>(&mut self, cell: &str, start: impl FnOnce() -> Needs<'p>) -> Option<Level> {
        if let Some((_, level)) = self.levels.iter().find(|(known, _)| known == cell) {
            return Some(*level);
        }

        let level: Level = level_of(&mut start(), cell)?;
        if self.levels.len() < CELLS_MAX {
            self.levels.push((cell.to_owned(), level));
        }
        Some(level)
    }
}
