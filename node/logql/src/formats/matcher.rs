//! Finds the first of many patterns that matches a text.
//!
//! The patterns form one lazy DFA that is anchored at the start. A foreign line leaves it within a few bytes, however many
//! patterns there are.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};

use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_automata::{Anchored, Input};

use super::pattern::Pattern;

/// The maximum size of the compiled patterns of a tenant. In the worst case, the time for each byte grows with it.
const NFA_BYTES_MAX: usize = 2 << 20;
/// The size of each thread's DFA states at which they are discarded.
const CACHE_BYTES_MAX: usize = 4 << 20;

type NewCache = Box<dyn Fn() -> Cache + Send + Sync + UnwindSafe + RefUnwindSafe>;

pub(super) struct Matcher {
    dfa: DFA,
    caches: Pool<Cache, NewCache>,
}

impl Matcher {
    pub(super) fn within_limit<'p>(
        patterns: impl Iterator<Item = &'p Pattern>,
    ) -> Result<Self, &'static str> {
        Self::build(patterns, Some(NFA_BYTES_MAX))
            .ok_or("the patterns are too large; replace counted repetitions such as `{1,1000}` with `+`")
    }

    /// For patterns that have each been compiled before.
    pub(super) fn unlimited<'p>(patterns: impl Iterator<Item = &'p Pattern>) -> Self {
        Self::build(patterns, None).expect("only the limit can fail")
    }

    fn build<'p>(patterns: impl Iterator<Item = &'p Pattern>, bytes_max: Option<usize>) -> Option<Self> {
        let hirs: Vec<_> = patterns.map(|pattern| &pattern.hir).collect();
        let config =
            thompson::Config::new().utf8(false).which_captures(WhichCaptures::None).nfa_size_limit(bytes_max);
        let nfa = thompson::Compiler::new().configure(config).build_many_from_hir(&hirs).ok()?;

        let config = DFA::config().cache_capacity(CACHE_BYTES_MAX).skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;

        Some(Matcher { dfa: dfa.clone(), caches: Pool::new(Box::new(move || dfa.create_cache())) })
    }

    /// The index of the pattern, and the end of its match.
    pub(super) fn find(&self, text: &[u8]) -> Option<(usize, usize)> {
        let input = Input::new(text).anchored(Anchored::Yes);
        let found = self
            .dfa
            .try_search_fwd(&mut self.caches.get(), &input)
            .expect("the DFA is configured never to give up")?;

        Some((found.pattern().as_usize(), found.offset()))
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Matcher({} patterns)", self.dfa.pattern_len())
    }
}
