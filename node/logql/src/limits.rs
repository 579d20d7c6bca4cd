//! Limits on the size and complexity of a query.

/// Maximum query length in bytes (128 KiB, like Loki's `maxInputSize`). A longer query is rejected before parsing.
pub const QUERY_BYTES_MAX: usize = 128 * 1024;

/// Deepest nesting of parentheses and aggregations. Parsing recurses once a level, so this bounds the stack;
/// no query written by a person or a dashboard comes near it.
pub const NESTING_MAX: usize = 96;

/// Deepest syntax tree. A chain (`a or b or c …`) does not recurse while it is parsed, but whatever walks the
/// tree later does, dropping it included.
pub(crate) const TREE_DEPTH_MAX: usize = 512;

const _: () = assert!(NESTING_MAX < TREE_DEPTH_MAX, "nesting alone must never exceed the tree's depth");
