//! A value that can be replaced while it is read without a lock. Existing references stay valid.
//!
//! Replaced values are never freed, so this suits only values that an operator changes by hand.

use std::ops::Deref;
use std::sync::OnceLock;

/// How often a value can be replaced. More keeps more of what was replaced in memory: some KB each time.
const REPLACED_MAX: usize = 1000;

/// The latest of values that took each other's place.
#[derive(Debug, Default)]
pub struct Latest<T> {
    value: T,
    next: OnceLock<Box<Latest<T>>>,
}

/// A value that was replaced as often as it can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the limit of {REPLACED_MAX} changes since startup is reached; restart the node to apply this one")]
pub struct TooOften;

impl<T> Latest<T> {
    /// Puts another value in the place of this one.
    ///
    /// # Errors
    /// That was done too often.
    pub fn replace(&self, value: T) -> Result<(), TooOften> {
        let (mut link, mut next) = (self, Box::new(Latest::from(value)));
        for _ in 0..REPLACED_MAX {
            // If the value has already been replaced, append after the replacement.
            match link.next.set(next) {
                Ok(()) => return Ok(()),
                Err(refused) => next = refused,
            }
            link = link.next.get().ok_or(TooOften)?;
        }
        Err(TooOften)
    }
}

impl<T> From<T> for Latest<T> {
    fn from(value: T) -> Self {
        Latest { value, next: OnceLock::new() }
    }
}

impl<T> Deref for Latest<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let mut link = self;
        while let Some(next) = link.next.get() {
            link = next;
        }
        &link.value
    }
}

#[cfg(test)]
mod tests {
    use super::{Latest, REPLACED_MAX, TooOften};

    #[test]
    fn reads_return_the_latest_value_and_earlier_references_stay_valid() {
        let latest = Latest::from(0);
        let first: &usize = &latest;
        for value in 1..=REPLACED_MAX {
            latest.replace(value).unwrap();
            assert_eq!(*latest, value);
        }
        assert_eq!((latest.replace(7), *latest, *first), (Err(TooOften), REPLACED_MAX, 0));
    }
}
