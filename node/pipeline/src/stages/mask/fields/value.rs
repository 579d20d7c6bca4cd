//! The position of a value that is to be masked.

use std::ops::Range;

#[derive(Debug)]
pub(super) struct Value {
    pub(super) range: Range<usize>,
    /// For a JSON literal, a quote of its key. The replacement needs quotes in the same encoding.
    pub(super) quote: Option<Range<usize>>,
}
