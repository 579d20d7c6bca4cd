//! Matches a pattern as Grok does.
//!
//! Grok's types look at the text around them, which a DFA cannot do. Such a test is a *guard* here: an empty group with a
//! reserved name. The library ignores it and matches a superset, while `backtrack` and [`Compiled::simulate`] evaluate it.

use std::mem::{replace, take};
use std::ops::Range;
use std::rc::Rc;
use std::sync::OnceLock;

use regex_automata::PatternID;
use regex_automata::nfa::thompson::{self, NFA, State};
use regex_automata::util::look::LookMatcher;
use regex_automata::util::primitives::NonMaxUsize;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Dot, Hir, Repetition};

use crate::cancellation::is_cancelled;
use crate::formats::backtrack::CaptureScratch;
use crate::formats::pattern::{Role, group_name};
use crate::formats::program::{Guard, Program};

type Slots = Vec<Option<NonMaxUsize>>;

/// The guards, which a type writes as `%{?NAME}`.
const GUARDS: [(&str, Guard); 9] = [
    ("number_start", |text, at| !matches!(text[..at], [.., b'0'..=b'9' | b'.' | b'+' | b'-'])),
    ("no_fraction", |text, at| !matches!(text[at..], [b'.', b'0'..=b'9', ..])),
    ("no_digit_before", |text, at| !text[..at].last().is_some_and(u8::is_ascii_digit)),
    ("no_digit_after", |text, at| !text.get(at).is_some_and(u8::is_ascii_digit)),
    ("no_hex_before", |text, at| !text[..at].last().is_some_and(u8::is_ascii_hexdigit)),
    ("no_dot_before", |text, at| !text[..at].ends_with(b".")),
    ("no_escape", |text, at| !text[..at].ends_with(b"\\")),
    ("word_boundary", |text, at| LookMatcher::new().is_word_unicode(text, at).is_ok_and(|holds| holds)),
    ("letter", |text, at| LookMatcher::new().is_word_end_half_unicode(text, at).is_ok_and(|holds| !holds)),
];

/// The types that differ from those in [`super::TYPES`]. Where Grok cuts a value short or runs past it, as with the month `12`,
/// a path with an accent or the zone of an address, they take the value.
pub(super) const TYPES: &[(&str, &str)] = &[
    // Text
    ("GREEDYMULTILINE", "%{text}"),
    ("WORD", r"%{?word_boundary}(?:\w|%{?letter}[\xc2-\xf4][\x80-\xbf]+)+%{?word_boundary}"),
    ("QS QUOTEDSTRING", r#"%{?no_escape}(?:"%{quoted}"|'(?:[^'\\]|\\.)*'|`(?:[^`\\]|\\.)*`)"#),
    (
        "LOGLEVEL",
        "(?i:trace|debug|info?(?:rmation)?|notice|warn?(?:ing)?|err?(?:or)?|severe|crit?(?:ical)?|alert|fatal|emerg(?:ency)?)",
    ),
    // Numbers and identifiers
    ("NUMBER BASE10NUM", r"%{?number_start}[+-]?(?:\d*\.\d+|\d+%{?no_fraction})%{?no_digit_after}"),
    ("BASE16NUM", "%{?no_hex_before}[+-]?(?:0x)?[[:xdigit:]]+"),
    (
        "BASE16FLOAT",
        r"\b%{?no_hex_before}%{?no_dot_before}[+-]?(?:0x)?(?:[[:xdigit:]]+(?:\.[[:xdigit:]]*)?|\.[[:xdigit:]]+)\b",
    ),
    ("EMAILLOCALPART", r"[\w!#$%&'*+/=?^`{|}~-]+(?:\.[\w!#$%&'*+/=?^`{|}~-]+)*"),
    // Networks
    (
        "IPV4",
        r"%{?no_digit_before}(?:(?:25[0-5]|2[0-4]\d|[01]?\d\d?)\.){3}(?:25[0-5]|2[0-4]\d|[01]?\d\d?)%{?no_digit_after}",
    ),
    (
        "IPV6",
        concat!(
            r"(?:(?:[[:xdigit:]]{1,4}:){6}(?:%{ipv4}|[[:xdigit:]]{1,4}:[[:xdigit:]]{1,4})",
            r"|(?:(?:[[:xdigit:]]{1,4}:)+|:):(?:(?:[[:xdigit:]]{1,4}:)*(?:%{ipv4}|[[:xdigit:]]{1,4}))?)(?:%[\w.-]+)?",
        ),
    ),
    ("IPORHOST SYSLOGHOST", "%{IP}|%{HOSTNAME}"),
    ("HOSTPORT", "%{IPORHOST}:%{POSINT}"),
    // Paths and URLs
    ("WINPATH", r"(?:[[:alpha:]]+:|\\)\\[^?*]*"),
    ("TTY", r"/dev/(?:pts|tty)\w*/?\d+"),
    ("URIHOST", r"(?:%{IPORHOST}|\[%{IPV6}\])(?::%{POSINT:port})?"),
    ("URIPATH", r"/[\w\x80-\xff!#$%&'()*+,./:;=@{}~-]*"),
    ("URIQUERY", r"[\w\x80-\xff!#$%&'()*+,./:;<=>?@\[\]{|}~-]*"),
    // Dates and times
    (
        "MONTH",
        concat!(
            r"\b(?i:jan(?:uary?)?|feb(?:ruary?)?|m(?:a|\xc3\xa4)?r(?:ch|z)?|apr(?:il)?|ma[iy]?|jun[ei]?|jul[iy]?|aug(?:ust)?",
            r"|o[ck]?t(?:ober)?|(?:sept|nov|de[cz])ember|sep|nov|de[cz])\b",
        ),
    ),
    ("TIME", "%{HOUR}:%{MINUTE}:%{SECOND}%{?no_digit_after}"),
    ("ISO8601_TIMEZONE", r"Z|[+-](?:%{HOUR}:?%{MINUTE}|\d\d)"),
    ("DATESTAMP_EVENTLOG", r"\d{14}|\d{12}"),
    ("HTTPDATE", "%{MONTHDAY}/%{MONTH}/%{YEAR}:%{TIME} %{int}"),
    ("CISCOTIMESTAMP", "%{MONTH} +%{MONTHDAY} (?:%{YEAR} )?%{TIME}"),
    // Whole lines
    ("SYSLOGLINE", "%{SYSLOGBASE2} %{GREEDYDATA:message}"),
    ("HTTPDUSER", "%{EMAILADDRESS}|%{name}"),
    (
        "COMMONAPACHELOG HTTPD_COMMONLOG",
        concat!(
            r"%{IPORHOST:clientip} %{word:ident} %{word:auth} \[%{HTTPDATE:timestamp}\] ",
            r#""(?:(?<verb>\w+) %{word:request}(?: HTTP/%{number:httpversion})?|%{DATA:rawrequest})" "#,
            r"(?:%{number:response}|-) (?:%{number:bytes}|-)",
        ),
    ),
];

/// The guard that a group with this name stands for.
pub(in crate::formats) fn guard_of(group: &str) -> Option<Guard> {
    let (name, _) = group.split_once('.')?;

    GUARDS.iter().find(|(known, _)| *known == name).map(|(_, guard)| *guard)
}

/// A pattern with Grok's meaning.
#[derive(Debug)]
pub(in crate::formats) struct ExactPattern {
    pub(in crate::formats) hir: Hir,
    pub(in crate::formats) roles: Vec<Role>,
    compiled: OnceLock<Compiled>,
}

#[derive(Debug)]
struct Compiled {
    program: Option<Program>,
    nfa: NFA,
    /// For each group, the guard that it stands for.
    guards: Vec<Option<Guard>>,
    /// The index of each role's group.
    groups: Vec<Option<usize>>,
}

impl ExactPattern {
    /// In Grok, `.` ends at a line break, and `^` and `$` match at one.
    pub(in crate::formats) fn parse(expanded: &str, roles: Vec<Role>) -> Option<Self> {
        let mut parser =
            ParserBuilder::new().unicode(false).utf8(false).multi_line(true).nest_limit(96).build();

        Some(ExactPattern { hir: parser.parse(expanded).ok()?, roles, compiled: OnceLock::new() })
    }

    fn compiled(&self) -> &Compiled {
        self.compiled.get_or_init(|| {
            let config = thompson::Config::new().utf8(false).nfa_size_limit(None);
            let nfa = thompson::Compiler::new().configure(config).build_from_hir(&self.hir);
            let nfa = nfa.expect("only a size limit can fail");
            let info = nfa.group_info();

            // A program needs to know where its match ends.
            let rest = Repetition { min: 0, max: None, greedy: true, sub: Box::new(Hir::dot(Dot::AnyByte)) };
            let program = Program::compile(&Hir::concat(vec![self.hir.clone(), Hir::repetition(rest)]));

            let guards = info.pattern_names(PatternID::ZERO).map(|name| guard_of(name?)).collect();
            let groups =
                (0..self.roles.len()).map(|role| info.to_index(PatternID::ZERO, &group_name(role))).collect();
            Compiled { program, nfa, guards, groups }
        })
    }

    pub(in crate::formats) fn is_match(&self, text: &[u8]) -> bool {
        self.capture(text, &mut CaptureScratch::default())
    }

    /// Returns whether it matches at the start of a text, and adds its captures to [`CaptureScratch::exact`].
    pub(in crate::formats) fn capture(&self, text: &[u8], scratch: &mut CaptureScratch) -> bool {
        let compiled = self.compiled();
        scratch.slots.clear();
        scratch.slots.resize(compiled.nfa.group_info().slot_len(), None);

        if compiled.program.as_ref().and_then(|program| program.run(text, text.len(), scratch)).is_none() {
            let Some(slots) = compiled.simulate(text) else { return false };
            scratch.slots = slots;
        }

        let slots = &scratch.slots;
        let place = |group: usize| -> Option<Range<usize>> {
            Some(slots[2 * group]?.get()..slots[2 * group + 1]?.get())
        };
        let groups = compiled.groups.iter().enumerate();

        scratch.exact.extend(groups.filter_map(|(role, group)| Some((role, place((*group)?)?))));
        true
    }
}

impl Compiled {
    /// Follows all paths at once, in the order of their priority, so the time is linear in the text.
    fn simulate(&self, text: &[u8]) -> Option<Slots> {
        let nfa = &self.nfa;
        let mut visited_at = vec![usize::MAX; nfa.states().len()];
        let mut paths = vec![(nfa.start_anchored(), Rc::new(vec![None; nfa.group_info().slot_len()]))];
        let mut best: Option<Rc<Slots>> = None;

        for at in 0..=text.len() {
            let mut stack = take(&mut paths);
            if stack.is_empty() || is_cancelled() {
                break;
            }
            stack.reverse();

            while let Some((state, mut slots)) = stack.pop() {
                if replace(&mut visited_at[state.as_usize()], at) == at {
                    continue;
                }

                match nfa.state(state) {
                    State::ByteRange { trans } => {
                        paths.extend(trans.matches(text, at).then_some((trans.next, slots)))
                    }
                    State::Sparse(ranges) => paths.extend(ranges.matches(text, at).map(|next| (next, slots))),
                    State::Dense(table) => paths.extend(table.matches(text, at).map(|next| (next, slots))),
                    State::Look { look, next } => {
                        stack.extend(nfa.look_matcher().matches(*look, text, at).then_some((*next, slots)));
                    }
                    State::Union { alternates } => {
                        stack.extend(alternates.iter().rev().map(|next| (*next, slots.clone())))
                    }
                    State::BinaryUnion { alt1, alt2 } => {
                        stack.extend([(*alt2, slots.clone()), (*alt1, slots)])
                    }
                    State::Capture { next, group_index, slot, .. } => {
                        match self.guards[group_index.as_usize()] {
                            Some(holds) => stack.extend(holds(text, at).then_some((*next, slots))),
                            None => {
                                Rc::make_mut(&mut slots)[slot.as_usize()] = NonMaxUsize::new(at);
                                stack.push((*next, slots));
                            }
                        }
                    }
                    State::Fail => {}
                    State::Match { .. } => {
                        best = Some(slots);
                        break;
                    }
                }
            }
        }
        best.map(Rc::unwrap_or_clone)
    }
}
