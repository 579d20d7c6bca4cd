//! Lets the caller stop a slow line filter once a query has been cancelled.
//!
//! A search by the library cannot be interrupted, and in the worst case takes time in proportion to the length of the text
//! times the width of the expression. A block is therefore searched in slices, and a line that is longer than a slice is
//! searched byte by byte. `node/logql/src/regex_stepping.rs` does the same for the stages of a pipeline.

use std::cell::RefCell;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_syntax::hir::{Hir, HirKind};

/// The maximum product of text length and width in a search that cannot be interrupted. Such a search takes up to about
/// half a second. With a lower value, more lines lose the library's fast search for literals.
const WORK_MAX: usize = 1 << 26;
/// The number of bytes of a long line between two checks for a cancellation.
const CHECK_INTERVAL_BYTES: usize = 256;

const NEVER_FAILS: &str = "the DFA has no quit bytes, and is configured never to give up";

thread_local! {
    static CURRENT: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
}

/// Applies a cancellation flag to the line filters on the current thread until it is dropped.
///
/// Once the flag is set, regular expressions stop matching, so the caller must discard the results.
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

pub(super) fn is_cancelled() -> bool {
    CURRENT.with_borrow(|flag| flag.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed)))
}

type NewCache = Box<dyn Fn() -> Cache + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// The interruptible form of an expression, which is compiled when a line first needs it.
pub(super) struct SteppedRegex {
    hir: Hir,
    /// The length of the longest text that the library may search.
    pub(super) slice_bytes: usize,
    compiled: OnceLock<Option<(DFA, Pool<Cache, NewCache>)>>,
}

impl SteppedRegex {
    /// The library must have compiled the expression within a size limit.
    pub(super) fn new(hir: &Hir) -> Self {
        SteppedRegex {
            hir: hir.clone(),
            slice_bytes: WORK_MAX / width(hir).max(1),
            compiled: OnceLock::new(),
        }
    }

    /// Whether a line matches, or `None` if the library should decide.
    pub(super) fn is_match(&self, line: &[u8], is_cancelled: impl Fn() -> bool) -> Option<bool> {
        if line.len() <= self.slice_bytes {
            return None;
        }

        let (dfa, caches) = self.compiled.get_or_init(|| compile(&self.hir)).as_ref()?;
        let cache = &mut *caches.get();
        let mut state = dfa.start_state_forward(cache, &Input::new(line)).expect(NEVER_FAILS);

        for bytes in line.chunks(CHECK_INTERVAL_BYTES) {
            if is_cancelled() {
                return Some(false);
            }

            for byte in bytes {
                state = dfa.next_state(cache, state, *byte).expect(NEVER_FAILS);
                if state.is_match() || state.is_dead() {
                    return Some(state.is_match());
                }
            }
        }
        Some(dfa.next_eoi_state(cache, state).expect(NEVER_FAILS).is_match())
    }
}

impl fmt::Debug for SteppedRegex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SteppedRegex(above {} bytes)", self.slice_bytes)
    }
}

/// Returns `None` for a Unicode word boundary, which a DFA does not support and LogQL does not have.
fn compile(hir: &Hir) -> Option<(DFA, Pool<Cache, NewCache>)> {
    let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
    let nfa = thompson::Compiler::new().configure(config).build_from_hir(hir).ok()?;
    let dfa =
        DFA::builder().configure(DFA::config().skip_cache_capacity_check(true)).build_from_nfa(nfa).ok()?;

    Some((dfa.clone(), Pool::new(Box::new(move || dfa.create_cache()))))
}

/// The number of positions in an expression that a search can be at simultaneously. The parser limits the recursion depth.
fn width(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => width(&group.sub),
        HirKind::Repetition(repetition) => {
            width(&repetition.sub).saturating_mul(repetition.max.unwrap_or(repetition.min).max(1) as usize)
        }
        // Literals are compiled into a trie.
        HirKind::Alternation(parts)
            if parts.iter().all(|part| matches!(part.kind(), HirKind::Literal(_))) =>
        {
            parts.iter().map(width).max().unwrap_or(1)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(width).fold(0, usize::saturating_add)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::ops::ControlFlow;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use regex::bytes::Regex;

    use super::{CancellationScope, SteppedRegex};
    use crate::scan::{LineFilter, Needle, Predicate};

    /// It is wide, but fast on a text without `#`.
    const WIDE: &str = "(?:#(?:a{1000}){20})?";

    fn filter(pattern: &str, negated: bool) -> LineFilter {
        LineFilter::new(&[Predicate { negated, any_of: vec![Needle::Regex(pattern.to_owned())] }]).unwrap()
    }

    #[test]
    fn a_cancellation_stops_a_search_between_lines() {
        let filter = filter("a.c", false);
        let flag = Arc::new(AtomicBool::new(false));
        let scope = CancellationScope::enter(flag.clone());
        let mut visited = 0;

        let _: ControlFlow<()> = filter.for_each_match(b"abc\nabc\nabc\n", None, |_, _| {
            visited += 1;
            flag.store(true, Ordering::Relaxed);
            ControlFlow::Continue(())
        });
        assert_eq!(visited, 1);
        assert!(!filter.is_match(b"abc"));

        drop(scope);
        assert!(filter.is_match(b"abc"));
    }

    #[test]
    fn a_cancellation_stops_a_search_within_a_line() {
        let regex = SteppedRegex::new(&regex_syntax::parse(&format!("x{WIDE}")).unwrap());
        let line = " ".repeat(10_000) + "x";
        let checks = Cell::new(0);

        assert_eq!(regex.is_match(line.as_bytes(), || checks.replace(checks.get() + 1) == 2), Some(false));
        assert_eq!(checks.get(), 3);
        assert_eq!(regex.is_match(line.as_bytes(), || false), Some(true));
    }

    #[test]
    fn a_search_in_slices_finds_the_same_lines_as_the_library() {
        let words = ["x", "", "xx", "xéy", "y"];
        let pad = |word: &&str| {
            [0, 1500, 3353, 3354, 3355, 5000]
                .map(|bytes| format!("{word}{0}\n{0}{word}\n", " ".repeat(bytes)))
                .concat()
        };
        let text: String = words.iter().map(pad).collect();

        for pattern in ["^x", "x$", "^$", r"(?-u:\b)x(?-u:\b)", r"\bx\b", "x.y", r"x\sx"] {
            let plain = Regex::new(pattern).unwrap();

            for negated in [false, true] {
                let filter = filter(&format!("{pattern}{WIDE}"), negated);
                let mut found = Vec::new();
                let _: ControlFlow<()> = filter.for_each_match(text.as_bytes(), None, |_, line| {
                    found.push(line.to_vec());
                    ControlFlow::Continue(())
                });

                let expected = text.lines().map(str::as_bytes).filter(|line| plain.is_match(line) != negated);
                assert!(found.iter().map(Vec::as_slice).eq(expected), "{pattern} {negated}");
            }
        }
    }
}
