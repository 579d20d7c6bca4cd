//! Finds the first of many patterns that matches a text.
//!
//! The patterns form one lazy DFA that is anchored at the start. A foreign line leaves it within a few bytes, however many
//! patterns there are.
//!
//! If many patterns stay alive together, as they do with a leading `.*`, the DFA needs a state for each combination of their
//! progress, and spends its time building states. A thread that notices this tries the patterns one at a time from then on.
//! The result is the same, and the time and the number of states are proportional to the number of patterns.

use std::fmt;
use std::sync::MutexGuard;

use regex_automata::hybrid::dfa::{Cache, Config, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::{Anchored, Input};
use regex_syntax::hir::Hir;

use super::pattern::Pattern;
use super::scratch_pool::ScratchPool;
use crate::cancellation::is_cancelled;
use crate::digits;
use crate::regex_stepping::find_end;

/// The maximum size of the compiled patterns of a tenant. In the worst case, the time for each byte grows with it.
const NFA_BYTES_MAX: usize = 2 << 20;
/// The size of each thread's DFA states at which they are discarded.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// The same when the patterns are tried one at a time. It holds the states of several hundred patterns.
const SEPARATE_CACHE_BYTES_MAX: usize = 16 << 20;
/// The combined DFA gives up if its cache is full and it has read fewer bytes than this for each state. Building a state
/// takes about as long as reading a thousand bytes.
const BYTES_PER_STATE_MIN: usize = 256;

pub(super) struct Matcher {
    /// Matches all patterns in one pass.
    combined: DFA,
    /// Matches one pattern at a time. It shares its NFA with `combined`.
    separate: DFA,
    caches: ScratchPool<ThreadCache>,
}

/// The states of the DFA that a thread uses.
enum ThreadCache {
    Combined(Cache),
    Separate(Cache),
}

impl Matcher {
    pub(super) fn within_limit<'p>(
        patterns: impl Iterator<Item = &'p Pattern>,
    ) -> Result<Self, &'static str> {
        Self::build(
            patterns.map(|pattern| &pattern.hir),
            Some(NFA_BYTES_MAX),
            DFA::config().minimum_cache_clear_count(Some(0)),
        )
        .ok_or("the patterns are too large; replace counted repetitions such as `{1,1000}` with `+`")
    }

    /// For the built-in patterns, which have each been compiled before, and are always matched in one pass.
    pub(super) fn unlimited<'p>(expressions: impl Iterator<Item = &'p Hir>) -> Self {
        Self::build(expressions, None, DFA::config()).expect("only the limit can fail")
    }

    /// For the exact readings of Grok patterns that are within the limit. It ignores their guards.
    pub(super) fn of_exact<'p>(patterns: impl Iterator<Item = &'p Pattern>) -> Self {
        let expressions = patterns.flat_map(|pattern| &pattern.exact).map(|exact| &exact.hir);

        Self::build(expressions, None, DFA::config().minimum_cache_clear_count(Some(0)))
            .expect("only the limit can fail")
    }

    fn build<'p>(
        expressions: impl Iterator<Item = &'p Hir>,
        bytes_max: Option<usize>,
        combined: Config,
    ) -> Option<Self> {
        let hirs: Vec<_> = expressions.collect();
        let config =
            thompson::Config::new().utf8(false).which_captures(WhichCaptures::None).nfa_size_limit(bytes_max);
        let nfa = thompson::Compiler::new().configure(config).build_many_from_hir(&hirs).ok()?;

        let build = |config: Config| {
            DFA::builder().configure(config.skip_cache_capacity_check(true)).build_from_nfa(nfa.clone()).ok()
        };

        // A cache's capacity includes its scratch space, which grows with the patterns and is megabytes for the built-in ones.
        let scratch_bytes = build(DFA::config())?.create_cache().memory_usage();
        let combined = build(
            combined
                .cache_capacity(scratch_bytes + CACHE_BYTES_MAX)
                .minimum_bytes_per_state(Some(BYTES_PER_STATE_MIN)),
        )?;
        let separate =
            build(DFA::config().cache_capacity(SEPARATE_CACHE_BYTES_MAX).starts_for_each_pattern(true))?;

        Some(Matcher { combined, separate, caches: ScratchPool::new() })
    }

    fn cache(&self) -> MutexGuard<'_, ThreadCache> {
        self.caches.get(|| ThreadCache::Combined(self.combined.create_cache()))
    }

    /// The index of the pattern, and the end of its match.
    pub(super) fn find(&self, text: &[u8]) -> Option<(usize, usize)> {
        let mut cache = self.cache();
        if digits::is_recording() && self.report_digits(&mut cache, text).is_none() {
            digits::give_up();
        }

        loop {
            let searched = match &mut *cache {
                ThreadCache::Combined(cache) => {
                    self.combined.try_search_fwd(cache, &Input::new(text).anchored(Anchored::Yes))
                }
                ThreadCache::Separate(cache) => return self.find_separately(cache, text),
            };

            match searched {
                Ok(found) => return found.map(|found| (found.pattern().as_usize(), found.offset())),
                Err(_) => *cache = ThreadCache::Separate(self.separate.create_cache()),
            }
        }
    }

    /// Reports the digits in whose place another one would lead to another state.
    #[cold]
    fn report_digits(&self, cache: &mut ThreadCache, text: &[u8]) -> Option<()> {
        let ThreadCache::Combined(cache) = cache else { return None };
        let mut state =
            self.combined.start_state_forward(cache, &Input::new(text).anchored(Anchored::Yes)).ok()?;

        // Clearing the cache makes all earlier states invalid.
        let clears: usize = cache.clear_count();
        for byte in text {
            let mut next = |byte: u8| {
                (cache.clear_count() == clears).then(|| self.combined.next_state(cache, state, byte).ok())?
            };

            digits::classify(byte, &mut next);
            state = next(*byte)?;
            if state.is_dead() {
                break;
            }
        }
        (cache.clear_count() == clears).then_some(())
    }

    /// A single slow pattern also ends up here, so this search can be cancelled within a line.
    fn find_separately(&self, cache: &mut Cache, text: &[u8]) -> Option<(usize, usize)> {
        self.separate.get_nfa().patterns().find_map(|pattern| {
            let input = Input::new(text).anchored(Anchored::Pattern(pattern));

            find_end(&self.separate, cache, &input, is_cancelled).map(|end| (pattern.as_usize(), end))
        })
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Matcher({} patterns)", self.combined.pattern_len())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use regex_syntax::hir::Hir;
    use xxhash_rust::xxh3::xxh3_64;

    use super::{Matcher, ThreadCache};
    use crate::cancellation::CancellationScope;
    use crate::formats::built_in;
    use crate::formats::pattern::Pattern;

    const WORDS: [&str; 16] = [
        "error", "user", "from", "port", "failed", "session", "closed", "request", "timeout", "for", "host",
        "read", "write", "disk", "login", "retry",
    ];

    fn word(seed: usize) -> &'static str {
        WORDS[xxh3_64(&(seed as u64).to_le_bytes()) as usize % WORDS.len()]
    }

    fn parse(source: &str) -> Pattern {
        let mut bytes_left = usize::MAX;

        Pattern::parse(source, &BTreeMap::new(), &mut bytes_left).unwrap()
    }

    fn overlapping_patterns(count: usize) -> Vec<Pattern> {
        let source =
            |n: usize| format!(".*{} .*{} .*{} id={n} .*", word(3 * n), word(3 * n + 1), word(3 * n + 2));

        (0..count).map(|n| parse(&source(n))).collect()
    }

    fn line(n: usize) -> String {
        let words: Vec<&str> = (0..20).map(|place| word(1000 + 20 * n + place)).collect();

        format!("{} id={} done", words.join(" "), n % 100)
    }

    /// The size of the states for separate patterns, if the thread has switched to them and has never discarded them.
    fn separate_bytes(matcher: &Matcher) -> Option<usize> {
        match &*matcher.cache() {
            ThreadCache::Separate(cache) if cache.clear_count() == 0 => Some(cache.memory_usage()),
            _ => None,
        }
    }

    #[test]
    fn the_states_of_overlapping_patterns_grow_in_proportion_to_their_number() {
        let [few, many] = [50, 200].map(|count| {
            let matcher = Matcher::within_limit(overlapping_patterns(count).iter()).unwrap();
            for n in 0..500 {
                matcher.find(line(n).as_bytes());
            }

            separate_bytes(&matcher).unwrap()
        });

        assert!(many < 6 * few, "{few} {many}");
    }

    #[test]
    fn overlapping_patterns_have_the_same_results_before_and_after_the_switch() {
        let mut patterns = overlapping_patterns(100);
        patterns.extend([r".*disk %{message}", r".*?read%{message}", ".*7 done"].map(parse));
        let matcher = Matcher::within_limit(patterns.iter()).unwrap();
        let combined = Matcher::unlimited(patterns.iter().map(|pattern| &pattern.hir));

        for line in (0..500).map(line).chain([String::new()]) {
            assert_eq!(matcher.find(line.as_bytes()), combined.find(line.as_bytes()), "{line}");
        }
        assert!(separate_bytes(&matcher).is_some());
    }

    #[test]
    fn ordinary_patterns_stay_combined_and_have_the_same_results_separately() {
        for format in built_in() {
            let matcher =
                Matcher::within_limit(format.messages.iter().map(|message| &message.pattern)).unwrap();
            let mut cache = matcher.separate.create_cache();

            // The suffixes include the messages without their envelopes.
            for line in format.sample_lines().map(str::as_bytes) {
                for text in (0..line.len()).map(|start| &line[start..]) {
                    assert_eq!(matcher.find_separately(&mut cache, text), matcher.find(text));
                }
            }
            assert!(matches!(*matcher.cache(), ThreadCache::Combined(_)), "{}", format.name());
        }
    }

    #[test]
    fn many_patterns_leave_the_whole_cache_for_states() {
        let text = |n: u64| format!("{:016x}", xxh3_64(&n.to_le_bytes())).repeat(6);
        let literals: Vec<Hir> = (0..1600).map(|n| Hir::literal(text(n).into_bytes())).collect();
        let matcher = Matcher::unlimited(literals.iter());

        for n in 0..160 {
            assert_eq!(matcher.find(text(n).as_bytes()), Some((n as usize, 96)));
        }
        assert!(matches!(&*matcher.cache(), ThreadCache::Combined(cache) if cache.clear_count() == 0));
    }

    #[test]
    fn a_cancellation_stops_a_slow_pattern_within_a_line() {
        let matcher = Matcher::within_limit([parse(".*e.{1,1000}r.{1,1000}o.{1,1000}")].iter()).unwrap();
        let text: String = (0..100).map(line).collect();
        let _scope = CancellationScope::enter(Arc::new(true.into()));

        assert_eq!(matcher.find(text.as_bytes()), None);
        assert!(separate_bytes(&matcher).unwrap() < 1 << 20);
    }
}
