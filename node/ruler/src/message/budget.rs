//! The size limit of a message.

/// The room that a service has for text.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// The limit, in the unit of `size`.
    pub(super) max: usize,
    /// The size of complete lines of text in the request. The sizes of two texts must add up.
    pub(super) size: fn(&str) -> usize,
}

impl Budget {
    /// Returns all parts if they fit beside `reserved`. Stops rendering at the first part that does not.
    pub(super) fn all(self, reserved: usize, parts: impl Iterator<Item = String>) -> Option<Vec<String>> {
        let mut used = reserved;
        let fitting = parts.map(|part| {
            used += (self.size)(&part);
            (used <= self.max).then_some(part)
        });
        fitting.collect()
    }
}
