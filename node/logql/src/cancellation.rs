//! Lets the caller stop slow regular expressions once a query has been cancelled.
//!
//! After the cancellation, regular expressions and custom formats stop matching. The results of the remaining work are
//! therefore wrong: the caller must discard them, and must check [`is_cancelled`] before it caches one.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    static CURRENT: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
}

/// Applies a cancellation flag to the current thread until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct CancellationScope {
    outer: Option<Arc<AtomicBool>>,
}

impl CancellationScope {
    /// The flag must never be reset. Do not hold the scope across an await.
    pub fn enter(flag: Arc<AtomicBool>) -> Self {
        CancellationScope { outer: CURRENT.replace(Some(flag)) }
    }
}

impl Drop for CancellationScope {
    fn drop(&mut self) {
        CURRENT.set(self.outer.take());
    }
}

/// Whether the work of the current thread has been cancelled. It is always false outside a [`CancellationScope`].
pub fn is_cancelled() -> bool {
    CURRENT.with_borrow(|flag| flag.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::CancellationScope;
    use crate::formats::{Event, Formats};
    use crate::re2::Re2;

    /// Checks that something matches except between a cancellation and the end of its scope.
    fn check(is_match: impl Fn() -> bool) {
        let flag = Arc::new(AtomicBool::new(false));
        let scope = CancellationScope::enter(flag.clone());
        assert!(is_match());

        flag.store(true, Ordering::Relaxed);
        assert!(!is_match());

        drop(scope);
        assert!(is_match());
    }

    #[test]
    fn regular_expressions_do_not_run_after_a_cancellation() {
        let regex = Re2::new("a(.)c").unwrap();

        check(|| regex.is_match(b"abc"));
        check(|| regex.captures(b"abc", &mut regex.locations()).is_some());
    }

    #[test]
    fn custom_formats_do_not_run_after_a_cancellation() {
        let formats =
            Formats::with_custom(&["name = 'own'\n[[messages]]\npattern = 'door %{int:door}'"]).unwrap();

        check(|| formats.read(b"door 7", &mut Event::default()));
    }
}
