//! Runs a regular expression byte by byte, so that a cancellation can stop it within a long text.
//!
//! A search by the library cannot be interrupted, and in the worst case takes time in proportion to the length of the text
//! times the width of the expression. It is usually faster, so it is still used wherever that product is small.
//! `storage/src/scan/stepping.rs` does the same for the line filters that search whole blocks.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::OnceLock;

use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind};

use crate::cancellation::is_cancelled;

/// The maximum product of text length and width in a search that cannot be interrupted. Such a search takes up to about
/// half a second. With a lower value, more searches lose the library's fast search for literals.
const WORK_MAX: usize = 1 << 26;
/// Texts up to this length go to the library, so that most expressions are never parsed a second time.
const SHORT_TEXT_BYTES: usize = 256;
/// The number of bytes between two checks for a cancellation.
const CHECK_INTERVAL_BYTES: usize = 256;

const NEVER_FAILS: &str = "the DFA has no quit bytes, and is configured never to give up";

/// Creates the state that a [`Pool`] keeps for each thread.
type Create<T> = Box<dyn Fn() -> T + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// The interruptible form of an expression, which is compiled when a text first needs it.
#[derive(Default)]
pub(crate) struct SteppedRegex {
    /// The length of the longest text that the library may search.
    text_bytes_max: OnceLock<usize>,
    compiled: OnceLock<Option<Box<Compiled>>>,
}

struct Compiled {
    dfa: DFA,
    caches: Pool<Cache, Create<Cache>>,
}

impl SteppedRegex {
    /// Whether the expression matches, or `None` if the library should decide. Each call must pass the same expression.
    pub(crate) fn is_match(&self, expression: &str, text: &[u8]) -> Option<bool> {
        let text_bytes_max = || parse(expression).map_or(usize::MAX, |hir| WORK_MAX / width(&hir).max(1));
        if text.len() <= SHORT_TEXT_BYTES || text.len() <= *self.text_bytes_max.get_or_init(text_bytes_max) {
            return None;
        }

        let Compiled { dfa, caches } = self.compiled.get_or_init(|| compile(expression)).as_deref()?;
        Some(find_end(dfa, &mut caches.get(), &Input::new(text).earliest(true), is_cancelled).is_some())
    }
}

impl fmt::Debug for SteppedRegex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SteppedRegex")
    }
}

fn parse(expression: &str) -> Option<Hir> {
    ParserBuilder::new().utf8(false).build().parse(expression).ok()
}

/// The library has already compiled the expression within a size limit.
fn compile(expression: &str) -> Option<Box<Compiled>> {
    let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
    let nfa = thompson::Compiler::new().configure(config).build_from_hir(&parse(expression)?).ok()?;
    let dfa =
        DFA::builder().configure(DFA::config().skip_cache_capacity_check(true)).build_from_nfa(nfa).ok()?;

    Some(Box::new(Compiled { dfa: dfa.clone(), caches: Pool::new(Box::new(move || dfa.create_cache())) }))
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

/// The end of the match in the whole haystack, or `None` if there is none or the search is cancelled.
pub(crate) fn find_end(
    dfa: &DFA,
    cache: &mut Cache,
    input: &Input<'_>,
    is_cancelled: impl Fn() -> bool,
) -> Option<usize> {
    let text = input.haystack();
    let mut state = dfa.start_state_forward(cache, input).expect(NEVER_FAILS);
    let mut end = None;

    for (at, byte) in text.iter().enumerate() {
        if at % CHECK_INTERVAL_BYTES == 0 && is_cancelled() {
            return None;
        }

        state = dfa.next_state(cache, state, *byte).expect(NEVER_FAILS);
        if !state.is_tagged() {
            continue;
        }

        // The DFA reports a match one byte after its end.
        if state.is_match() {
            end = Some(at);
        }
        if state.is_dead() || input.get_earliest() {
            return end;
        }
    }

    let last = dfa.next_eoi_state(cache, state).expect(NEVER_FAILS);
    last.is_match().then_some(text.len()).or(end)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use regex_automata::Input;

    use super::{CHECK_INTERVAL_BYTES, SteppedRegex, compile, find_end};
    use crate::re2::Re2;

    /// It is wide, but fast on a text without `#`.
    const WIDE: &str = "(?:#(?:a{1000}){20})?";

    #[test]
    fn a_cancellation_stops_a_search_within_a_line() {
        let dfa = compile("a.{1,9}b").unwrap().dfa;
        let text = "a".repeat(100 * CHECK_INTERVAL_BYTES) + "b";
        let checks = Cell::new(0);
        let is_third_check = || checks.replace(checks.get() + 1) == 2;

        assert_eq!(find_end(&dfa, &mut dfa.create_cache(), &Input::new(&text), is_third_check), None);
        assert_eq!(checks.get(), 3);
        assert_eq!(find_end(&dfa, &mut dfa.create_cache(), &Input::new(&text), || false), Some(text.len()));
    }

    #[test]
    fn only_a_wide_expression_on_a_long_text_is_stepped() {
        let is_stepped = |expression: &str, bytes: usize| {
            SteppedRegex::default().is_match(expression, &vec![b' '; bytes]).is_some()
        };
        let ids: Vec<String> = (0..2000).map(|id| format!("{}", id * 7919)).collect();

        assert!(is_stepped("a.{1,1000}b.{1,1000}c.{1,1000}d", 190_000));
        assert!(!is_stepped("a.{1,1000}b.{1,1000}c.{1,1000}d", 10_000));
        assert!(!is_stepped(r"(?i)error.*time.?out|\d{1,3}(\.\d{1,3}){3}", 256 << 10));
        assert!(!is_stepped(&ids.join("|"), 256 << 10));
    }

    #[test]
    fn a_stepped_search_has_the_same_result_as_the_library() {
        let padding = " ".repeat(4000);

        for pattern in ["^x", "x$", r"\bx\b", "x(.)y", "(?m)^y", "é"] {
            let plain = Re2::new(pattern).unwrap();
            let wide = Re2::new(&format!("(?:{pattern}){WIDE}")).unwrap();

            for word in [&b"x"[..], b"xx", b"x\ny", b"x\xffy", "xéy".as_bytes()] {
                for text in [[word, padding.as_bytes()].concat(), [padding.as_bytes(), word].concat()] {
                    assert!(SteppedRegex::default().is_match(wide.regex().as_str(), &text).is_some());
                    assert_eq!(wide.is_match(&text), plain.is_match(&text), "{pattern} {word:?}");
                    assert_eq!(wide.captures(&text, &mut wide.locations()).is_some(), plain.is_match(&text));
                }
            }
        }
    }
}
