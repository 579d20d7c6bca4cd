//! Injected bugs that the simulator must find. They are only compiled with the feature `planted-bugs`.

/// An injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The position advances when lines are read instead of when they are acknowledged.
    MovesPositionsEarly,
    /// A file with a known inode is assumed to be the same file, regardless of its content.
    KnowsFilesByInode,
    /// A file with a rotated name is skipped as a copy if it only begins like another file.
    ComparesCopiesByHead,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Bug; 3] = [Bug::MovesPositionsEarly, Bug::KnowsFilesByInode, Bug::ComparesCopiesByHead];
}

static PLANTED: std::sync::OnceLock<Bug> = std::sync::OnceLock::new();

/// Injects a bug into all agents of this process, unless one is already injected.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Bug) {
    PLANTED.get_or_init(|| bug);
}

/// Whether this bug is injected.
pub(crate) fn is(bug: Bug) -> bool {
    cfg!(feature = "planted-bugs") && PLANTED.get() == Some(&bug)
}

static NAMED: std::sync::OnceLock<&'static str> = std::sync::OnceLock::new();

/// Like [`plant`], for a bug in the simulator's list.
#[cfg(feature = "planted-bugs")]
pub fn inject(name: &'static str) {
    NAMED.get_or_init(|| name);
}

/// Whether the bug with this name is injected.
pub(crate) fn is_named(name: &'static str) -> bool {
    cfg!(feature = "planted-bugs") && NAMED.get() == Some(&name)
}
