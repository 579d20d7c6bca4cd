//! Lends out large scratch space, and keeps only as many values as were ever in use at once.
//!
//! The pool of `regex-automata` keeps one for each of the many threads on which a scan may run.

use std::cell::Cell;
use std::sync::{LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::available_parallelism;

/// Beyond this many users at once, the others wait.
static SLOTS: LazyLock<usize> = LazyLock::new(|| 4 * available_parallelism().map_or(1, usize::from));

thread_local! {
    /// The slot that this thread found free last. Busy threads thus settle on different ones.
    static PREFERRED: Cell<usize> = const { Cell::new(0) };
}

pub(super) struct ScratchPool<T>(Box<[OnceLock<Box<Mutex<T>>>]>);

impl<T> ScratchPool<T> {
    pub(super) fn new() -> Self {
        ScratchPool((0..*SLOTS).map(|_| OnceLock::new()).collect())
    }

    pub(super) fn get(&self, create: impl Fn() -> T) -> MutexGuard<'_, T> {
        let slot = |number: usize| self.0[number].get_or_init(|| Box::new(Mutex::new(create())));
        let take = |number: usize| slot(number).try_lock().ok();

        take(PREFERRED.get())
            .or_else(|| (0..self.0.len()).find_map(|number| take(number).inspect(|_| PREFERRED.set(number))))
            .unwrap_or_else(|| slot(PREFERRED.get()).lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use std::thread::scope;

    use super::ScratchPool;

    #[test]
    fn threads_share_a_value_unless_it_is_in_use() {
        let pool = ScratchPool::new();
        let count_on_new_thread = || {
            let count = || {
                let mut uses = pool.get(|| 0);
                *uses += 1;
                *uses
            };
            scope(|threads| threads.spawn(count).join().unwrap())
        };

        assert_eq!([(); 3].map(|()| count_on_new_thread()), [1, 2, 3]);

        let _in_use = pool.get(|| 0);
        assert_eq!([(); 2].map(|()| count_on_new_thread()), [1, 2]);
    }
}
